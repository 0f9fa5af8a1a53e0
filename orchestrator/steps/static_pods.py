"""The static pods of a control plane: their versions, how to stop them, and what to do when they fail."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import HostFacts, parse_static_pods
from orchestrator.cluster.facts.kubeadm import BACKUPS, STATIC, OtherData, data_dir, keep_data, parse_other_data
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Step
from orchestrator.errors import HostError
from orchestrator.steps.packages import host_facts, target_version


def static_pod_versions(host: HostFacts) -> dict[str, Any]:
    """Return the versions of static pods, by manifest and by process, as JSON values."""
    return {
        "manifests": {name: str(m.version) for name, m in host.manifests.items() if name in STATIC},
        "components": {name: str(v) for name, v in host.components.items() if name in STATIC},
    }


def outdated_static_pods(reader: ClusterReader, node: str) -> tuple[str, ...]:
    """Return the components whose pod, or mirror pod in the API, does not match the manifest."""
    return parse_static_pods(reader.ask(node, queries.STATIC_PODS, node))


def find_other_data(reader: ClusterReader, host: HostFacts, then: str) -> OtherData | None:
    """Return the data on which a new manifest would start etcd, if these are not its present data.

    `then` is the data directory in the new manifest, or the path of that manifest.
    """
    now = host.manifests["etcd"].data_dir if "etcd" in host.manifests else ""
    if not now or not then or now == then:
        return None
    return parse_other_data(reader.ask(host.node, queries.OTHER_DATA, now, then), now)


def find_misplaced_data(
    reader: ClusterReader, hosts: Mapping[str, HostFacts], configuration: str
) -> dict[str, tuple[str, str]]:
    """Return each control plane whose etcd kubeadm would start on other data: where these are, and the way out.

    `hosts` has all control planes, `configuration` is kubeadm's ClusterConfiguration.
    """
    then = data_dir(configuration)
    found = run_all(tuple(hosts), lambda name: find_other_data(reader, hosts[name], then))
    directories = [host.manifests["etcd"].data_dir for host in hosts.values() if "etcd" in host.manifests]
    return {
        name: (str(data), keep_data(name, data, configuration, directories)) for name, data in found.items() if data
    }


def describe_static_pods(reader: ClusterReader, node: str) -> str:
    """Describe what runs on a control plane, for an error."""
    try:
        versions = static_pod_versions(host_facts(reader, node))
    except HostError as err:
        return f"what {node} runs now is not known: {err}"
    manifests, components = versions["manifests"], versions["components"]
    pods = []
    for name in STATIC:
        if name in manifests or name in components:
            manifest, process = manifests.get(name, "none"), components.get(name, "does not run")
            pods.append(f"{name} {process}" + ("" if manifest.startswith(process) else f" (manifest {manifest})"))
    return f"now on {node}: {'; '.join(pods) or 'no static pods'}; kubeadm keeps copies in {BACKUPS}"


def recovery_commands(step: Step[Any], run: str, *, control_plane: bool) -> str:
    """Return the commands that continue or undo an upgrade, or a rollback, whose step failed.

    A plain `release` is not among them: the end of every error offers it if it would undo something.
    """
    only = control_plane and len(step.params.control_planes) == 1
    resume = f"orchestrator resume {run}    # continue, with the same options"
    if not step.params.version:  # no upgrade: nothing has another version than before
        return resume
    rollback = f"orchestrator upgrade rollback {step.node}    # "
    if not getattr(step.params, "rollback", False):
        version = str(target_version(step)).removeprefix("v")
        emulated = getattr(step.params, "emulated", None)
        command = "apply" if emulated is None else "apply --trial" if emulated else "finish"
        again = (
            f"orchestrator release {run} --abandon && orchestrator upgrade {command} --to {version}    "
            "# with other options: --no-certificate-renewal, --patches DIR, --kubeadm-timeout 1h, --accept CHECK"
        )
        rollback += "take this control plane back to the version before"
        rollback += "; works from this machine while the API server is down" if only else ""
        return "\n".join([resume, again, *([rollback] if control_plane else [])])
    lines = [resume]
    if only and not step.params.without_api:
        lines.append(f"{rollback}if the API server stays down: start again without it")
    if only:
        lines.append(
            f"ls -d {BACKUPS}/kubeadm-backup-*    # on {step.node}, as root: what kubeadm replaced; if the API server"
            " stays down, restore that as `orchestrator help upgrade` says"
        )
    return "\n".join(lines)
