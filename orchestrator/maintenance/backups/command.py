"""Back up etcd: check everything that a backup needs, find the result of a run, prune and pin snapshots."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.stores import Store
from orchestrator.cluster.topology import go_offline_and_identify_cluster
from orchestrator.engine import runs
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import (
    ApiError,
    ApiForbidden,
    ApiUnauthorized,
    BackupError,
    HostUnreachable,
    Locked,
    Refused,
)
from orchestrator.maintenance.backup_store import catalogue, keys, retention
from orchestrator.maintenance.backup_store.catalogue import Catalogue, StoredSnapshot
from orchestrator.maintenance.backup_store.destinations.url import (
    match_node_path,
    parse_destination,
    validate_destination,
)
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.backups import earlier_runs, free_space
from orchestrator.maintenance.backups import plan as planner
from orchestrator.maintenance.backups.offline_etcd import read_status_offline
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.repository import Repository, default_directory
from orchestrator.maintenance.backups.snapshot_steps import recorded_hosts
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.maintenance.etcd.members import CORRUPT, STRAY_MESSAGE, keys_differ, serves_reads_despite

#: Partial files older than this were left by killed runs.
_LEFTOVER_S = 86400.0


class _EtcdSurvey(NamedTuple):
    etcd: Etcd
    api_is_up: bool


# ---- take a snapshot --------------------------------------------------------------------------------------------


def prepare(app: Connection, request: BackupRequest, log: Callable[[str], None]) -> Plan:
    """Plan a backup, after checking everything that could make it fail."""
    request = _resolve_request(request)
    etcd, api_is_up = _read_etcd(app, request, log)
    for name, why in etcd.unreached.items():
        log(f"{name} is unreachable: {why.removeprefix(f'{name}: ')}")
    if request.node in etcd.unreached:
        raise HostUnreachable(etcd.unreached[request.node], remedy=suggest.orchestrator("hosts check", request.node))
    node = _choose_consistent_node(app.reader, etcd, request.node, log)

    # A scheduled backup first removes the temporary files that earlier ones left behind, which frees their space.
    is_scheduled = request.reason == "scheduled"
    earlier_scheduled_runs = list(earlier_runs.scheduled_backups(app.session.server)) if is_scheduled else []
    superseded_plans = earlier_runs.plans_with_local_files(earlier_scheduled_runs)
    free_space.check_local(etcd, node, superseded_plans)
    free_space.check_destinations(app.reader, request, etcd.hosts[node], log)
    for text in (*_warnings(etcd, node, request), *_restore_tool_warnings(app.reader, etcd)):
        log(text)

    api_server_hosts = _separate_api_server_hosts(etcd, node)
    lock_node = _choose_lock_node(etcd, api_is_up=api_is_up)
    if lock_node:  # a lock on a node's disk does not keep out runs that use the usual lock, a Lease
        _check_no_other_run(app, api_is_up=api_is_up)
    # A recovery set contains the cluster's keys and certificates, so it is only stored if it can be encrypted.
    stores_recovery_set = request.with_recovery_set and bool(request.recipients) and not _api_servers_are_services(etcd)
    request = replace(
        request,
        name=runs.plan_name(planner.KIND, app.clock.wall()),
        node=node,
        with_recovery_set=stores_recovery_set,
        recovery_node=api_server_hosts[0] if api_server_hosts else "",  # "" means `node`
        hosts=recorded_hosts(app, etcd.hosts, etcd.unreached),
        api_server_hosts=api_server_hosts,
        unfinished_runs=earlier_runs.unfinished_runs(),  # retention keeps their snapshots
        superseded_plans=superseded_plans,
        leftovers_on_hosts=earlier_runs.plans_with_files_on_hosts(app, etcd, earlier_scheduled_runs),
        # These may be on a share that is not mounted, so the run must not create them again.
        vanished_directories=earlier_runs.vanished_directories(request.destinations),
        lock_node=lock_node,
    )
    return planner.backup(request)


def _separate_api_server_hosts(etcd: Etcd, node: str) -> tuple[str, ...]:
    """If `node` is a dedicated etcd host, return the API servers' hosts, which have the cluster's keys."""
    api_server_hosts = tuple(name for name, host in etcd.hosts.items() if host.api_server_etcd_urls)
    return () if node in api_server_hosts else api_server_hosts


def _resolve_request(request: BackupRequest) -> BackupRequest:
    """Check the request without using the cluster. Return it with recipients and destinations resolved."""
    recipients = keys.resolve_recipients(request.recipients)
    urls = destinations(request.destinations)
    if request.keep:
        retention.parse(request.keep)  # raises if it is invalid
    for url in urls:
        validate_destination(url)
    return replace(request, recipients=recipients, destinations=urls)


def _choose_consistent_node(reader: ClusterReader, etcd: Etcd, requested_node: str, log: Callable[[str], None]) -> str:
    """Choose the node of the snapshot. If it is unclear which member has the right data, the user must choose."""
    if not requested_node:
        _refuse_lone_member(etcd)
    corrupt = _corrupt_nodes(etcd)
    if _is_etcd_on_other_hosts(etcd):
        node = _choose_client_node(etcd, requested_node, corrupt)
    else:
        node = _choose_member_node(etcd, requested_node, corrupt)
    try:
        _check_hashes(reader, etcd, corrupt)
    except Refused as err:
        if not requested_node:
            raise
        log(f"{err}; using {node} because of --via")
    return node


def destinations(urls: Sequence[str]) -> tuple[str, ...]:
    """Return the URLs without duplicates; this user's directory if there are none."""
    return tuple(dict.fromkeys(urls)) or (str(default_directory()),)


def _read_etcd(app: Connection, request: BackupRequest, log: Callable[[str], None]) -> _EtcdSurvey:
    """Read the etcd members. A backup also works without the API."""
    try:
        return _EtcdSurvey(etcd_status.survey(app), api_is_up=True)
    except ApiError as err:
        if not _may_continue_offline(app, request, err):
            raise
        return _EtcdSurvey(_read_etcd_offline(app, request, log, err), api_is_up=False)


def _may_continue_offline(app: Connection, request: BackupRequest, err: ApiError) -> bool:
    if isinstance(err, ApiForbidden):
        return False  # the API is up
    if isinstance(err, ApiUnauthorized) and request.reason == "scheduled":
        return False  # otherwise the expired credentials go unnoticed, and all later runs ignore the cluster's lock
    return go_offline_and_identify_cluster(app, err)  # the kubeconfig must at least say which cluster is meant


def _read_etcd_offline(app: Connection, request: BackupRequest, log: Callable[[str], None], err: ApiError) -> Etcd:
    requested_hosts = (request.node,) if request.node else ()
    # Without the API, the records of earlier snapshots say which hosts exist. Skip a FILE.db, which has no record, and
    # a NODE:/DIR, which is itself on one of those hosts.
    urls = [url for url in request.destinations if not parse_destination(url).file and not match_node_path(url)]
    repository = Repository(app, [*urls, str(default_directory())])
    etcd = read_status_offline(app, repository, log, err, command="backup", via_hosts=requested_hosts)
    if not etcd.hosts:
        raise HostUnreachable(
            f"cannot reach any control plane node: {'; '.join(etcd.unreached.values())}",
            remedy=f"try another host with --via HOST, or check the connection: {suggest.orchestrator('hosts check')}",
        )
    return etcd


def _choose_lock_node(etcd: Etcd, *, api_is_up: bool) -> str:
    """Return the node whose disk holds the run's lock; "" to use a Lease."""
    # A Lease cannot be written during an alarm or without the API. A stray member has lost its data and started a new
    # etcd cluster, so its API server would not see the Lease.
    if etcd.facts.alarms or etcd_status.stray_nodes(etcd) or not api_is_up:
        return min(etcd.hosts)  # every run with an on-disk lock uses the first reachable control plane node
    return ""


def _check_no_other_run(app: Connection, *, api_is_up: bool) -> None:
    """Refuse if a run on this machine is active (it may have stopped the API servers), or if one holds the Lease."""
    if busy := runs.active_run(app.session.server):
        raise Locked(
            f"{busy} is active on this cluster", remedy=f"wait for it to finish: {suggest.orchestrator('runs')}"
        )
    if api_is_up:
        with contextlib.suppress(ApiError):  # an API that rejects writes also stops other runs
            app.check_not_locked()


def _warnings(etcd: Etcd, node: str, request: BackupRequest) -> Iterator[str]:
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


def _recovery_set_note(etcd: Etcd, request: BackupRequest) -> str:
    """Return why the requested recovery set will not be stored; "" if it will."""
    if _api_servers_are_services(etcd):
        return "warning: no recovery set, because this is not a kubeadm cluster: back up its keys yourself"
    if request.destinations and all(parse_destination(url).file for url in request.destinations):
        return "note: a FILE.db does not contain the cluster's keys and certificates"
    if not request.recipients:
        return "note: without --recipient, the cluster's keys and certificates are not backed up"
    return ""


def _restore_tool_warnings(reader: ClusterReader, etcd: Etcd) -> Iterator[str]:
    """Warn about members that could not restore this snapshot, while there is still time to install the tool."""
    members = [host for _, host in etcd.running if host.is_static_pod_or_service]  # static pods and systemd services
    for outcome in attempt_all(members, lambda host: restore_tool.require_for_member(reader, host)):
        if isinstance(outcome.error, Refused):
            yield f"warning: {outcome.error}\nhint: {outcome.error.remedy}"


def _api_servers_are_services(etcd: Etcd) -> bool:
    """Whether an API server is a systemd unit or a bare process. A recovery set only covers kubeadm's files."""
    return any("kube-apiserver" in (*host.units, *host.unmanaged_components) for host in etcd.hosts.values())


def _alarm_member_id(alarm: str) -> str:
    """Return the hex ID at the end of an alarm such as `CORRUPT on member 8e9e05c52164694d`."""
    return alarm.rpartition(" ")[2]


def _corrupt_nodes(etcd: Etcd) -> tuple[str, ...]:
    """Return the nodes of members with a CORRUPT alarm; "" for a member on an unknown node."""
    ids = {_alarm_member_id(alarm) for alarm in etcd.facts.alarms if alarm.startswith(CORRUPT)}
    return tuple(etcd.node_of(member) for member in etcd.facts.members if f"{member.id:x}" in ids)


def _alarm_warning(etcd: Etcd, alarm: str) -> str:
    """Return what an alarm means for a backup, and how to fix it."""
    raised = f"warning: etcd raised the alarm {alarm}"
    if not alarm.startswith(CORRUPT):
        return f"{raised}; the snapshot will contain it too\nto clear it: {suggest.orchestrator('etcd disarm')}"
    member = next((m for m in etcd.facts.members if f"{m.id:x}" == _alarm_member_id(alarm)), None)
    if member is None:  # Source: etcd, `corrupt.go`: if no majority has the same hash, the alarm is for member 0
        return (
            f"{raised}: the members' data differs, and none is known to be right; "
            "replace the wrong ones or restore a snapshot"
        )
    node = etcd.node_of(member)
    replace_member = suggest.orchestrator("etcd replace-member", node or "NODE")
    return f"{raised}, whose data differs, so the snapshot will not come from {node}\nto replace it: {replace_member}"


def readable_nodes(etcd: Etcd, tolerates_problem: Callable[[str], bool]) -> tuple[str, ...]:
    """List the nodes of healthy members, followers before the leader. Learners cannot be read.

    `tolerates_problem` gets a member's problem ("" if it has none), and decides whether that is acceptable.
    """
    leaders = []
    followers = []
    for member in etcd.facts.members:
        status = etcd.facts.status_by_id.get(member.id)
        node = etcd.node_of(member)
        if not status or not node or member.learner or not tolerates_problem(etcd.facts.problem_of(member)):
            continue
        if etcd.hosts[node].service and "etcdctl" not in etcd.hosts[node].tools:
            continue  # a systemd service has no container that would provide etcdctl
        if status.is_leader:
            leaders.append(node)
        else:
            followers.append(node)
    return (*sorted(followers), *sorted(leaders))


def _is_etcd_on_other_hosts(etcd: Etcd) -> bool:
    """Return whether etcd is external, and can only be reached through its client URLs."""
    if etcd.queried_from:  # a control plane node had to query it as a client
        return True
    return bool(etcd.external) and not any(host.has_etcd for host in etcd.hosts.values())


def _choose_client_node(etcd: Etcd, requested_node: str, corrupt: Sequence[str]) -> str:
    """Return the control plane node whose etcdctl reaches a healthy member of the external etcd, or refuse."""
    client_node = etcd.queried_from  # "" if no node has reached it. Then no member is known, and this refuses
    matches_request = not requested_node or requested_node == client_node
    # etcdctl chooses the member, so none of them may be corrupt.
    if not corrupt and matches_request and _has_readable_voter(etcd):
        return client_node
    raise Refused(
        f"no healthy member of the external etcd ({etcd.external}) "
        f"can be reached from {requested_node or 'a control plane node'}",
        remedy="install etcdctl on a control plane node, or run `etcdctl snapshot save` on an etcd host\n"
        f"to check such a snapshot: {suggest.orchestrator('etcd verify FILE')}",
    )


def _has_readable_voter(etcd: Etcd) -> bool:
    facts = etcd.facts
    voters = [member for member in facts.members if not member.learner and facts.status_by_id.get(member.id)]
    return any(serves_reads_despite(facts.problem_of(member)) for member in voters)


def _choose_member_node(etcd: Etcd, requested_node: str, corrupt: Sequence[str]) -> str:
    """Return the requested node, or else preferably a follower's. Refuse an unhealthy member."""
    # A member with a NOSPACE alarm counts as healthy: that is when a snapshot is needed most.
    nodes = [node for node in readable_nodes(etcd, tolerates_problem=serves_reads_despite) if node not in corrupt]
    if requested_node and requested_node not in nodes:
        known = ", ".join(sorted(nodes)) or "none"
        raise Refused(f"{requested_node} has no healthy etcd member", remedy=f"nodes with a healthy member: {known}")
    if not nodes:
        raise Refused(
            "no etcd member is healthy: " + ("; ".join(etcd.problems) or "none responds"),
            remedy=f"check the members: {suggest.orchestrator('etcd status')}\n"
            "as a last resort, copy member/snap/db, and read it with --skip-hash-check",
        )
    return requested_node or nodes[0]


def _refuse_lone_member(etcd: Etcd) -> None:
    """Refuse a member that lists only itself, while other members exist that cannot be asked: it may be a stray."""
    if len(etcd.facts.members) != 1:
        return
    node = etcd.node_of(etcd.facts.members[0])
    unresponsive = [name for name, host in etcd.hosts.items() if host.stacked and not host.status]
    others = [*unresponsive, *etcd.unreached]
    if node and etcd.hosts[node].stacked and others:
        raise Refused(
            f"etcd on {node} does not list {', '.join(others)} as members: it may have lost its data, and started a "
            "new cluster",
            remedy=f"check the members: {suggest.orchestrator('etcd status')}\nif {node} has the cluster's data, run:",
            with_flags=[f"--via {node}"],
        )


def _check_hashes(reader: ClusterReader, etcd: Etcd, corrupt: Sequence[str]) -> None:
    """Refuse if members have different keys at one revision, because no snapshot would represent the cluster."""
    revisions = [s.revision for s in etcd.facts.statuses if not s.learner]
    in_other_cluster = {name for name, host in etcd.hosts.items() if host.problem == STRAY_MESSAGE}
    known_to_differ = {*in_other_cluster, *corrupt}
    comparable_nodes = [name for name, host in etcd.hosts.items() if host.is_running and name not in known_to_differ]
    if len(comparable_nodes) < 2 or not revisions:
        return
    revision = min(revisions)
    hashes = {
        name: response for name, response in etcd_status.hashes(reader, comparable_nodes, revision).items() if response
    }
    if keys_differ(hashes.values()):
        listed = ", ".join(f"{name} {response.hash:x}" for name, response in sorted(hashes.items()))
        raise Refused(
            f"the etcd members have different data at revision {revision}: {listed}",
            remedy="one of them is corrupt: compare them with `etcdctl endpoint hashkv --cluster`, "
            "then choose a good one with --via HOST",
        )


@dataclass(frozen=True, slots=True)
class BackupResult:
    record: Record
    catalogues: tuple[Catalogue, ...]  # the destinations that have it, listing only this snapshot
    copies: tuple[StoredSnapshot, ...]  # its complete copies


def result_of_run(app: Connection, urls: Sequence[str], run: str, node: str = "") -> BackupResult:
    """Find the snapshot of a run at its destinations. With `node="cp-1"`, the URL `node:/DIR` means `cp-1:/DIR`."""
    repository = Repository(app, urls, node)
    catalogues, _ = repository.catalogues()
    with_snapshot = []
    for destination in catalogues:
        copies = tuple(copy for copy in destination.snapshots if copy.record.run == run)
        if copies:
            with_snapshot.append(Catalogue(destination.url, copies))
    complete = [copy for copy in catalogue.all_copies(with_snapshot) if copy.is_complete]
    if not complete:
        text = f"the snapshot from run {run} was not found in {', '.join(repository.urls)}"
        raise BackupError(text, remedy="find out what deleted it, then run the backup again")
    return BackupResult(complete[0].record, tuple(with_snapshot), tuple(complete))


# ---- prune and pin ----------------------------------------------------------------------------------------------


class PruneResult(NamedTuple):
    """What is kept and deleted at one destination."""

    url: str
    decisions: tuple[retention.RetentionResult, ...]


def prune(
    repository: Repository,
    policy: retention.RetentionPolicy,
    now: float,
    *,
    dry_run: bool,
    include_pre_change: bool = False,
) -> tuple[PruneResult, ...]:
    """Delete what the policy does not keep, at one destination after another. A dry run deletes nothing.

    With `include_pre_change`, also prune the snapshots taken before changes, which are in this user's directory.
    """
    results = []
    for url in repository.urls:
        store = repository.store(url)
        results.append(_prune_destination(store, catalogue.read(store).snapshots, policy, now, dry_run=dry_run))

    local_url = str(default_directory())
    already_pruned = local_url in repository.urls
    if include_pre_change and not already_pruned and default_directory().is_dir():
        store = repository.store(local_url)
        pre_change = [copy for copy in catalogue.read(store).snapshots if copy.record.reason.startswith("pre-")]
        if pre_change:
            results.append(_prune_destination(store, pre_change, policy, now, dry_run=dry_run))
    return tuple(results)


def _prune_destination(
    store: Store, copies: Sequence[StoredSnapshot], policy: retention.RetentionPolicy, now: float, *, dry_run: bool
) -> PruneResult:
    records = [copy.record for copy in copies]
    complete = {copy.record.name for copy in copies if copy.is_complete}
    unfinished = earlier_runs.unfinished_runs()
    decisions = retention.evaluate(records, policy, now, unfinished=unfinished, complete_names=complete)
    if not dry_run:
        store.tidy(_LEFTOVER_S, now)
        expired = {result.record.name for result in decisions if not result.keep}
        for copy in copies:
            if copy.record.name in expired:
                for file in copy.files:
                    store.remove(file)
    return PruneResult(store.url, decisions)


def pin(repository: Repository, name: str, reason: str) -> tuple[str, tuple[str, ...]]:
    """Pin a snapshot everywhere, or unpin it if `reason` is "". Return its name and destinations.

    If a destination cannot be read or written, a later prune may delete the snapshot there. Notes on the error list
    those destinations, and the ones that were updated.
    """
    record = repository.find(name).record
    updated, failed = repository.rewrite(record, pin=reason)
    if failed:
        first_error = failed[0].error
        for url, err in failed:
            first_error.add_note(f"nothing was changed at {url}" + ("" if err is first_error else f": {err}"))
        if updated:
            first_error.add_note(f"{'pinned' if reason else 'no longer pinned'} at {', '.join(updated)}")
        sources = []
        for failure in failed:
            sources += ["--from", failure.url]
        again = suggest.orchestrator("etcd pin", record.name, "--reason", reason, *sources)
        first_error.remedy = f"{first_error.remedy}\nonce they are available, run: {again}"
        raise first_error
    return record.name, updated
