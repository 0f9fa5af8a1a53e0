"""The health of etcd, as the condition `etcd` checks it."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.cluster.facts.emulation import running_trial
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.etcd.members import EtcdFacts, absent_members, find_problems, without_absent
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.packages.steps import host_facts


def etcd_problems(
    reader: ClusterReader, node: str, control_planes: tuple[str, ...], wanted: Version | None
) -> list[str]:
    """Query every etcd member. Return the problems, except for members that `find_absent_members` returns."""
    facts = read_members(reader, control_planes)
    if not facts.members:
        # Only a stacked etcd has members on the control plane nodes.
        return ["no etcd member responds"] if facts.stacked else []
    return [
        *find_problems(without_absent(facts)),
        *facts.alarms,
        *_check_versions(reader, node, control_planes, wanted, facts),
    ]


def find_absent_members(reader: ClusterReader, control_planes: tuple[str, ...]) -> dict[str, str]:
    """Return each etcd member that never started or does not respond, with its problems."""
    return absent_members(read_members(reader, control_planes))


def _check_versions(
    reader: ClusterReader, node: str, control_planes: tuple[str, ...], wanted: Version | None, etcd: EtcdFacts
) -> Iterator[str]:
    """Check that members match their manifests, and have the same version once the control plane is upgraded."""
    names = {member.id: member.name for member in etcd.members}
    running = {names.get(status.id, ""): status.version for status in etcd.statuses}
    mixed = len(set(running.values())) > 1
    # With one version everywhere, the manifest of this node is enough.
    nodes = control_planes if mixed else [node]
    hosts = run_all(nodes, lambda name: host_facts(reader, name)).values()
    for host in hosts:
        manifest = host.manifests.get("etcd")
        version = running.get(manifest.flag("name") or host.node, "") if manifest else ""
        if manifest and version and not _versions_match(manifest.version, parse(version)):
            yield f"etcd on {host.node} is running {version}, but its manifest has {manifest.version}"
    servers = [server for host in hosts if (server := host.manifests.get("kube-apiserver"))]
    # In a trial (the new binaries emulate the old version), a node has the new API server but still the old etcd.
    if mixed and wanted and all(server.version == wanted for server in servers) and not running_trial(servers):
        versions = ", ".join(sorted(running.values()))
        yield f"all control plane nodes are at {wanted}, but the etcd members run {versions}"


def _versions_match(manifest: Version | None, running: Version | None) -> bool:
    """Compare the version in an image's tag with the running one. A custom tag may not be an etcd version."""
    if manifest is None or running is None or manifest.major != running.major:
        return True
    return (manifest.minor, manifest.patch) == (running.minor, running.patch)
