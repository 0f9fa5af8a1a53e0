"""The control plane's static pods: their versions, their data, and what to do when they fail."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from orchestrator.cluster.facts import pod_logs, queries
from orchestrator.cluster.facts.host import HostFacts, parse_outdated_static_pods
from orchestrator.cluster.facts.kubeadm import (
    BACKUPS,
    STATIC_PODS,
    DataDirMismatch,
    data_dir,
    data_dir_remedy,
    parse_data_dir_mismatch,
)
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader, JobStatus
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Step, StepFacts
from orchestrator.errors import HostError
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.messages import suggest


class StaticPodVersions(StepFacts, frozen=True, kw_only=True):
    """The versions of a host's static pods, and the state of the step's command that changes them."""

    manifest_versions: dict[str, str] = msgspec.field(default_factory=dict, name="manifests")  # by component
    running_versions: dict[str, str] = msgspec.field(default_factory=dict, name="components")  # by component
    job_state: str = msgspec.field(default="absent", name="trace")  # the `JobStatus.state` of the command
    rc: int = -1  # its exit code; -1 until it has exited

    @property
    def succeeded(self) -> bool:
        """Whether the command exited with code 0."""
        return self.job_state == "ended" and self.rc == 0


def static_pod_versions(host: HostFacts, job: JobStatus) -> StaticPodVersions:
    """Return the versions of static pods, by manifest and by process."""
    return StaticPodVersions(
        manifest_versions=_manifest_versions(host),
        running_versions=_running_versions(host),
        job_state=job.state,
        rc=job.rc,
    )


def _manifest_versions(host: HostFacts) -> dict[str, str]:
    return {name: str(manifest.version) for name, manifest in host.manifests.items() if name in STATIC_PODS}


def _running_versions(host: HostFacts) -> dict[str, str]:
    return {name: str(version) for name, version in host.components.items() if name in STATIC_PODS}


def outdated_static_pods(reader: ClusterReader, node: str, *, mirrors_may_lag: bool = False) -> tuple[str, ...]:
    """Return the components whose pod, or mirror pod in the API, does not match the manifest.

    With `mirrors_may_lag`, mirror pods count only if the kubelet does not respond.
    """
    return parse_outdated_static_pods(reader.ask(node, queries.STATIC_PODS, node), mirrors_may_lag=mirrors_may_lag)


def data_dir_mismatch(reader: ClusterReader, host: HostFacts, new_dir: str) -> DataDirMismatch | None:
    """Return a mismatch if a new manifest would start etcd on different data than it uses now.

    `new_dir` is the data directory in the new manifest.
    """
    current_dir = host.manifests["etcd"].data_dir if "etcd" in host.manifests else ""
    if not current_dir or not new_dir or current_dir == new_dir:
        return None
    return parse_data_dir_mismatch(reader.ask(host.node, queries.ETCD_DATA_MISMATCH, current_dir, new_dir), current_dir)


def data_dir_mismatches(
    reader: ClusterReader, hosts: Mapping[str, HostFacts], configuration: str
) -> dict[str, tuple[str, str]]:
    """Find the nodes on which kubeadm would start etcd with a different data directory than it uses now.

    Return node -> (a description of both directories, instructions for keeping the current data).
    `hosts` has all control plane nodes, and `configuration` is kubeadm's ClusterConfiguration.
    """
    new_dir = data_dir(configuration)
    mismatches = run_all(tuple(hosts), lambda name: data_dir_mismatch(reader, hosts[name], new_dir))
    directories = [host.manifests["etcd"].data_dir for host in hosts.values() if "etcd" in host.manifests]
    return {
        name: (str(mismatch), data_dir_remedy(name, mismatch, configuration, directories))
        for name, mismatch in mismatches.items()
        if mismatch
    }


def describe_static_pods(reader: ClusterReader, node: str) -> str:
    """Describe what is running on a control plane node, and why components have recently exited, for an error."""
    try:
        host = host_facts(reader, node)
        fatal_errors = pod_logs.fatal_errors(sections(reader.ask(node, pod_logs.RECENT_LOGS)))
    except HostError as err:
        return f"cannot determine what is running on {node}: {err}"
    manifest_versions = _manifest_versions(host)
    running_versions = _running_versions(host)
    pods = []
    for name in STATIC_PODS:
        if name in manifest_versions or name in running_versions:
            manifest_version = manifest_versions.get(name, "none")
            running_version = running_versions.get(name, "not running")
            # An image tag may have a suffix that the process does not report, as in etcd's 3.6.4-0.
            versions_match = manifest_version.startswith(running_version)
            mismatch_note = "" if versions_match else f" (manifest {manifest_version})"
            pods.append(f"{name} {running_version}{mismatch_note}")
    exits = [f"{name} recently exited: {error}" for name, error in fatal_errors.items()]
    state = f"current state of {node}: {'; '.join(pods) or 'no static pods'}; kubeadm's backups are in {BACKUPS}"
    return "\n".join([*exits, state])


def recovery_commands(step: Step[Any], run: str, *, control_plane: bool) -> str:
    """Return the hints for a failed step of an upgrade or a rollback.

    `resume` and a plain `undo` are not among them: every error of a run ends with those.
    """
    fix_and_resume = "fix the cause, then resume the run"
    if not step.params.version or getattr(step.params, "new_node", False):  # not an upgrade: no version has changed
        return fix_and_resume
    if getattr(step.params, "rollback", False):  # not all kinds of steps have this field
        hints = _failed_rollback_hints(step, control_plane=control_plane)
    else:
        hints = _failed_upgrade_hints(step, run, control_plane=control_plane)
    return "\n".join([fix_and_resume, *hints])


def _failed_upgrade_hints(step: Step[Any], run: str, *, control_plane: bool) -> list[str]:
    hints = [_retry_hint(run)]
    # The run adds the command that rolls back the whole upgrade, but that needs the API.
    if control_plane and len(step.params.control_planes) == 1:
        hints.append(f"if the API server is down, roll back: {suggest.orchestrator('upgrade rollback', step.node)}")
    return hints


def _failed_rollback_hints(step: Step[Any], *, control_plane: bool) -> list[str]:
    is_only_control_plane = control_plane and len(step.params.control_planes) == 1
    if not is_only_control_plane:
        return []
    hints = []
    if not step.params.without_api:
        rollback = suggest.orchestrator("upgrade rollback", step.node)
        hints.append(f"if the API server stays down, start the rollback again without it: {rollback}")
    hints.append(
        f"as a last resort, restore kubeadm's backups in {BACKUPS}/kubeadm-backup-* on {step.node} by hand: "
        f"{suggest.orchestrator('help rollback')}"
    )
    return hints


def _retry_hint(run: str) -> str:
    """Return how to start again. Only the user's own command has all of its flags, such as the selected nodes."""
    return f"to start again with other flags, first close this run: {suggest.orchestrator('undo', run, '--abandon')}"
