"""Warn about problems that do not prevent a backup, but may matter when it is restored."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiError, BackupError, HostError
from orchestrator.maintenance.backups.consistency import alarm_member_id
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.store.destinations.url import open_store, parse_destination
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.maintenance.etcd.members import CORRUPT, serves_reads_despite
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed


def snapshot_warnings(etcd: Etcd, node: str, request: BackupRequest) -> Iterator[str]:
    """Warn about etcd's health, and about what will not be encrypted or stored. The snapshot comes from `node`."""
    for name in etcd_status.stray_nodes(etcd):
        yield f"warning: {etcd_status.describe_stray(etcd, name)}"
    for alarm in etcd.facts.alarms:
        yield _alarm_warning(etcd, alarm)
    problems_other_than_alarms = "; ".join(problem for problem in etcd.problems if not serves_reads_despite(problem))
    if problems_other_than_alarms:
        status = suggest.orchestrator("etcd status")
        yield (
            f"warning: etcd is not healthy: {problems_other_than_alarms}; "
            f"taking the snapshot from {node}; see `{status}`"
        )
    for url in request.destinations:
        if request.recipients and parse_destination(url).file:
            yield f"warning: {url} will not be encrypted: --recipient does not apply to a FILE.db destination"
    if request.with_recovery_set and (note := _recovery_set_note(etcd, request)):
        yield note


def replaced_file_warnings(app: Connection, urls: Iterable[str], node: str) -> Iterator[str]:
    """Yield a warning for each FILE.db that exists. After a disaster, it may be the only good snapshot."""
    for url in urls:
        destination = parse_destination(url)
        if not destination.file:
            continue
        try:
            files = app.reader.read_store(destination.url, node, open_store).list_files()
        except BackupError, HostError, ApiError:  # the run reports it
            continue
        for file in (each for each in files if each.name == destination.file):
            age = elapsed(max(0.0, app.clock.wall() - file.modified))
            yield f"warning: this replaces {url}, which was written {age} ago"


def _alarm_warning(etcd: Etcd, alarm: str) -> str:
    """Return what an alarm means for a backup, and how to fix it."""
    raised = f"warning: etcd raised the alarm {alarm}"
    if not alarm.startswith(CORRUPT):
        return f"{raised}; the snapshot will contain it too\nto clear it: {suggest.orchestrator('etcd disarm')}"
    member = next((m for m in etcd.facts.members if f"{m.id:x}" == alarm_member_id(alarm)), None)
    if member is None:  # Source: etcd, `corrupt.go`: if no majority has the same hash, the alarm is for member 0
        return (
            f"{raised}: the members' data differs, and none is known to be right; "
            "replace the wrong ones or restore a snapshot"
        )
    node = etcd.node_of(member)
    replace_member = suggest.orchestrator("etcd replace-member", node or "NODE")
    return f"{raised}, whose data differs, so the snapshot will not come from {node}\nto replace it: {replace_member}"


def _recovery_set_note(etcd: Etcd, request: BackupRequest) -> str:
    """Return why the requested recovery set will not be stored; "" if it will."""
    if api_servers_are_services(etcd):
        return "warning: no recovery set, because this is not a kubeadm cluster: back up its keys yourself"
    if request.destinations and all(parse_destination(url).file for url in request.destinations):
        return (
            "note: a FILE.db does not contain the cluster's keys and certificates, which a rebuild on new machines "
            "needs; to include them, back up to a directory with --recipient"
        )
    if not request.recipients:
        return "note: without --recipient, the cluster's keys and certificates are not backed up"
    return ""


def api_servers_are_services(etcd: Etcd) -> bool:
    """Whether an API server is a systemd unit or a bare process. A recovery set only covers kubeadm's files."""
    return any("kube-apiserver" in (*host.units, *host.unmanaged_components) for host in etcd.hosts.values())


def restore_tool_warnings(reader: ClusterReader, etcd: Etcd) -> Iterator[str]:
    """Warn about members that could not restore this snapshot, while there is still time to install the tool."""
    members = [host for _, host in etcd.running if host.is_static_pod_or_service]
    for outcome in attempt_all(members, lambda host: restore_tool.member_findings(reader, host)):
        for finding in outcome.value or ():
            yield f"warning: {finding.where}: {finding.text}\nhint: {finding.remedy}"
