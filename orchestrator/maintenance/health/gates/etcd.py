"""The health condition `etcd`: check etcd's members, alarms and versions before a run continues."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from orchestrator.cluster.facts.emulation import trial_in_manifests
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.etcd.members import EtcdFacts, absent_members, find_problems, without_absent
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm.packages.steps import host_facts


def etcd_problems(
    reader: ClusterReader, node: str, control_planes: tuple[str, ...], wanted: Version | None
) -> list[str]:
    """Query every etcd member. Return the problems of those that respond.

    Absent members are left to `find_absent_members`, because they only count if they were running before the change.
    `node` is the node being changed. `wanted` is the Kubernetes version of an upgrade, or None.
    """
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
    version_by_member = {names.get(status.id, ""): status.version for status in etcd.statuses}
    is_mixed = len(set(version_by_member.values())) > 1
    # With one version everywhere, the manifest of this node is enough.
    nodes = control_planes if is_mixed else [node]
    hosts = run_all(nodes, lambda name: host_facts(reader, name)).values()
    yield from _manifest_mismatches(hosts, version_by_member)
    if is_mixed and wanted and _are_all_upgraded(hosts, wanted):
        versions = ", ".join(sorted(version_by_member.values()))
        yield f"all control plane nodes are at {wanted}, but the etcd members run {versions}"


def _manifest_mismatches(hosts: Iterable[HostFacts], version_by_member: Mapping[str, str]) -> Iterator[str]:
    for host in hosts:
        manifest = host.manifests.get("etcd")
        if manifest is None:
            continue
        member_name = manifest.flag("name") or host.node
        version = version_by_member.get(member_name)
        if version and not matches_image_tag(manifest.version, parse(version)):
            yield f"etcd on {host.node} is running {version}, but its manifest has {manifest.version}"


def _are_all_upgraded(hosts: Iterable[HostFacts], wanted: Version) -> bool:
    api_server_manifests = [manifest for host in hosts if (manifest := host.manifests.get("kube-apiserver"))]
    have_new_version = all(manifest.version == wanted for manifest in api_server_manifests)
    # In a trial (the new binaries emulate the old version), a node has the new API server but still the old etcd.
    return have_new_version and not trial_in_manifests(api_server_manifests)


def matches_image_tag(manifest: Version | None, running: Version | None) -> bool:
    """Compare the version in an image's tag with the running one. Assume a match if they cannot be compared."""
    if manifest is None or running is None:
        return True
    is_custom_tag = manifest.major != running.major  # it is probably not an etcd version at all
    if is_custom_tag:
        return True
    # A private registry may serve a newer patch under the tag that kubeadm asks for. A pod that has not restarted since
    # a downgrade looks the same, but `outdated_static_pods` finds that by its hash.
    # Source: kubeadm's `performEtcdStaticPodUpgrade` reads the current version from the tag, not from the member.
    return running.minor == manifest.minor and running.patch >= manifest.patch
