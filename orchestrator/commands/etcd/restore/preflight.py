"""Find everything that blocks a restore, so that the operator can fix it all at once."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.checks import SEPARATE_WAL, UNKNOWN_HOST, UNMANAGED_COMPONENT
from orchestrator.commands.etcd.preflight import check as prerequisites
from orchestrator.commands.etcd.preflight.facts import FAILED_PREFLIGHT
from orchestrator.commands.etcd.restore.encryption import KeyCheck
from orchestrator.commands.etcd.restore.hosts import (
    foreign_host_findings,
    members_without_host,
    skip_hint,
)
from orchestrator.commands.etcd.restore.options import DEFAULT_NEW_DATA_DIR
from orchestrator.commands.etcd.restore.origin import origin_findings
from orchestrator.commands.etcd.restore.situation import RestoreSituation
from orchestrator.engine.parallel import run_all
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.hosts import (
    OLD_ADDRESS_HINT,
    EtcdHost,
    foreign_data_findings,
    moved_manifest_findings,
    service_findings,
)
from orchestrator.maintenance.etcd.members import is_too_old_for, quorum
from orchestrator.maintenance.kubeadm.components.static_pod_steps import STATIC_POD_FACTS
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

NO_ETCD_HOST = Check("NoEtcdHost", Severity.FORBIDDEN, "no etcd host was found")
NO_API_SERVER = Check("NoApiServer", Severity.FORBIDDEN, "no API server was found, and a restore has to stop them all")
CHANGED_ADDRESS = Check("ChangedAddress", Severity.FORBIDDEN, "a host no longer has the address that etcd listens on")
UNKNOWN_MEMBER = Check("UnknownMember", Severity.FORBIDDEN, "a member's name, address or data directory is unknown")
NEWER_SNAPSHOT = Check("NewerSnapshot", Severity.FORBIDDEN, "a member's etcd is too old to read the snapshot")
NEW_DATA_DIR = Check("NewDataDir", Severity.FORBIDDEN, "a member cannot use `--data-dir-mode new-path`, or this path")
ONE_MEMBER_LOST = Check(
    "OneMemberLost", Severity.ERROR, "etcd has quorum, so replacing the lost member is enough, and loses no writes"
)


def find_blockers(app: Connection, situation: RestoreSituation, key_check: KeyCheck | None) -> Iterator[Finding]:
    """Yield the findings of all checks. Checks that lack their facts are skipped."""
    reader = app.reader
    options = situation.options
    members = situation.member_hosts

    yield from situation.missing_members
    yield from _topology_findings(situation)
    for host in situation.hosts.values():
        yield from _component_findings(host)
    for host in members.values():
        yield from member_findings(host, situation.verified.snapshot.data_version)
    if not FAILED_PREFLIGHT.is_accepted(options.accept):  # its queries may be what fails
        yield from prerequisites.find_obstacles(
            reader, situation.hosts, restarted=situation.hosts, members=len(members), now=app.clock.wall()
        )
    identified = {node: host for node, host in members.items() if _is_identified(host)}
    for findings in run_all(
        list(identified), lambda node: restore_tool.member_findings(reader, members[node])
    ).values():
        yield from findings
    if key_check:
        yield from key_check.missing_keys()
    if not members or len(identified) < len(members):
        return  # reported above; the remaining checks need every member's name, address and directory

    yield from origin_findings(situation.hosts, situation.verified, options.skipped_nodes)
    if not situation.is_api_up:
        yield from foreign_host_findings(app, situation.hosts)
    if not situation.missing_members:  # otherwise the number of members is unknown
        yield from _membership_findings(reader, situation)
    if options.target:
        yield from new_directory_findings(reader, situation.plan_name, members, options.target)


def _manual_restore_hint() -> str:
    return f"restore by hand with `etcdutl snapshot restore`: {suggest.orchestrator('help manual-restore')}"


def _is_identified(host: EtcdHost) -> bool:
    """Return whether it is known how the member runs, where its data is, and its name and address."""
    return bool(host.is_static_pod_or_service and host.data_path and host.member_name and host.peer_urls)


def _topology_findings(situation: RestoreSituation) -> Iterator[Finding]:
    """Check that both etcd and API servers were found."""
    hosts = situation.hosts
    if not situation.member_hosts:
        text = f"no etcd host was found ({next(iter(hosts.values())).api_server_etcd_urls})"
        yield NO_ETCD_HOST.finding(CLUSTER, text, f"{etcd_status.LIST_HOSTS_HINT}\nor {_manual_restore_hint()}")
    only_etcd_hosts = all(host.is_static_pod_or_service and not host.api_server_etcd_urls for host in hosts.values())
    if only_etcd_hosts:
        text = f"no API server was found on {', '.join(hosts)}, and a restore has to stop the API servers"
        yield NO_API_SERVER.finding(CLUSTER, text, f"for the control plane, {etcd_status.LIST_HOSTS_HINT}")


def _component_findings(host: EtcdHost) -> Iterator[Finding]:
    """Check that the host's components can be stopped and started again."""
    yield from moved_manifest_findings(host)
    yield from service_findings(host)
    for component in host.unmanaged_components:
        text = f"{component} is neither a static pod nor a systemd service"
        yield UNMANAGED_COMPONENT.finding(host.node, text, _manual_restore_hint())


def member_findings(host: EtcdHost, storage_version: str) -> Iterator[Finding]:
    """Check that the host's member can be restored from a snapshot with this storage version."""
    node = host.node
    if not host.is_static_pod_or_service:
        text = "etcd is neither a static pod nor a systemd service" if host.start_method else "etcd was not found"
        yield UNMANAGED_COMPONENT.finding(node, text, _manual_restore_hint())
        return
    if host.address_problem:
        yield CHANGED_ADDRESS.finding(node, host.address_problem, OLD_ADDRESS_HINT)
    if not _is_identified(host):
        text = "etcd's data directory or member name is unknown"
        yield UNKNOWN_MEMBER.finding(node, text, f"check {host.config_source} on {node}")
    yield from foreign_data_findings(host)
    if wal_dir := host.flags.get("wal-dir"):
        yield SEPARATE_WAL.finding(node, f"etcd has a separate --wal-dir {wal_dir}", _manual_restore_hint())
    if host.service and "etcdctl" not in host.tools:
        text = "the host has no etcdctl, which a restore needs"
        yield restore_tool.RESTORE_TOOL_MISSING.finding(node, text, host.install_hint("etcdctl"))
    if is_too_old_for(host.binary_version, storage_version):
        text = f"etcd {host.binary_version} cannot read a snapshot with storage version {storage_version}"
        yield NEWER_SNAPSHOT.finding(node, text, "upgrade the control plane first, or use an older snapshot")


def _membership_findings(reader: ClusterReader, situation: RestoreSituation) -> Iterator[Finding]:
    """Check that every member is either restored or skipped, and that replacing a member would not be enough."""
    skipped = situation.options.skipped_nodes
    if any(host.stacked for host in situation.hosts.values()):
        skipped_members = skipped  # each control plane node has a member
    else:  # the list of nodes does not show all members, so ask etcd
        without_host = members_without_host(reader, situation.hosts)
        # A skipped host need not have its member's name, so assume that each accounts for one of these members.
        all_are_skipped = len(without_host) <= len(skipped)
        if not all_are_skipped:
            yield from _unknown_host_findings(without_host, skipped)
            return
        skipped_members = tuple(without_host)
    yield from _quorum_findings(situation.member_hosts, skipped_members)


def _unknown_host_findings(peer_urls: Mapping[str, str], skipped: Sequence[str]) -> Iterator[Finding]:
    """Report the members without a host, except those that are skipped by their own name."""
    for name in sorted(peer_urls.keys() - set(skipped)):
        text = f"the host of etcd member {name} ({peer_urls[name]}) is unknown, so it would keep its old data"
        yield UNKNOWN_HOST.finding(CLUSTER, text, f"{etcd_status.LIST_HOSTS_HINT}\n{skip_hint(name)}")


def _quorum_findings(hosts: Mapping[str, EtcdHost], skipped_members: Sequence[str]) -> Iterator[Finding]:
    """Advise against a restore if only a minority of the members is unhealthy or skipped."""
    members = len(hosts) + len(skipped_members)
    lost = [name for name, host in hosts.items() if not _is_healthy(host)] + list(skipped_members)
    healthy = members - len(lost)
    if lost and healthy >= quorum(members):
        text = (
            f"etcd has quorum and needs no restore: {healthy} of {members} members are healthy, only {', '.join(lost)} "
            f"{'is' if len(lost) == 1 else 'are'} lost. A restore would lose all later writes"
        )
        remedy = f"replace the lost member instead: {suggest.orchestrator('etcd replace-member', lost[0])}"
        yield ONE_MEMBER_LOST.finding(CLUSTER, text, remedy)


def _is_healthy(host: EtcdHost) -> bool:
    health_error = host.problem
    return host.status is not None and not health_error


def new_directory_findings(
    reader: ClusterReader, plan: str, hosts: Mapping[str, EtcdHost], target: str
) -> Iterator[Finding]:
    """Check that every member can use `target` as its new data directory."""
    use_swap = "remove --data-dir-mode: the restore then swaps the data directory, and keeps the old one"
    unusable = f"{target} cannot be the new data directory"
    for node, host in hosts.items():
        # The manifest's path may be a symlink to `host.data_path`.
        on_host = host.manifest.data_dir if host.manifest else host.data_path
        in_container = host.flags.get("data-dir", on_host)
        if host.service:
            text = f"etcd is a systemd service, and a restore does not change {host.service.unit}"
            yield NEW_DATA_DIR.finding(node, text, use_swap)
        elif in_container != on_host:
            text = f"etcd's container mounts {on_host} at {in_container}, unlike in kubeadm's manifest"
            yield NEW_DATA_DIR.finding(node, text, use_swap)
        elif Path(target).is_relative_to(host.data_path) or Path(host.data_path).is_relative_to(target):
            text = f"{unusable}: it overlaps the current one, {host.data_path}"
            yield NEW_DATA_DIR.finding(node, text, f"choose another path, such as --data-dir {DEFAULT_NEW_DATA_DIR}-2")
        elif _target_exists(reader, node, plan, host.data_path, target):
            text = f"{unusable}: it already exists"
            yield NEW_DATA_DIR.finding(node, text, f"choose another path, such as --data-dir {target}-2")
    # The plan updates kubeadm-config from the first host.
    first = next(iter(hosts))
    if not hosts[first].service and not reader.layout(first).kubectl:
        text = "the restore needs kubectl to write the new directory to kubeadm-config"
        yield NEW_DATA_DIR.finding(first, text, f"install kubectl on {first}, or remove --data-dir-mode")


def _target_exists(reader: ClusterReader, node: str, plan: str, data_dir: str, target: str) -> bool:
    return "target_exists" in sections(reader.ask(node, STATIC_POD_FACTS, plan, data_dir, target))
