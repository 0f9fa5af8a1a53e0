"""Back up etcd: check everything that a backup needs, find the result of a run, prune and pin snapshots."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import BackupError, HostUnreachable, OrchestratorError, Refused, StoreError
from orchestrator.local.paths import is_dir
from orchestrator.maintenance.backups import earlier_runs, free_space
from orchestrator.maintenance.backups import plan as planner
from orchestrator.maintenance.backups.backup_warnings import (
    api_servers_are_services,
    restore_tool_warnings,
    snapshot_warnings,
)
from orchestrator.maintenance.backups.consistency import (
    corrupt_nodes,
    hash_findings,
    lone_member_findings,
)
from orchestrator.maintenance.backups.locking import check_no_other_run, choose_lock_node
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.repository import DESTINATION_ERRORS, Repository, default_directory
from orchestrator.maintenance.backups.snapshot_steps import recorded_hosts
from orchestrator.maintenance.backups.store import catalogue, keys, pruning, retention
from orchestrator.maintenance.backups.store.catalogue import Catalogue, StoredSnapshot
from orchestrator.maintenance.backups.store.clusters import key_of
from orchestrator.maintenance.backups.store.destinations.url import validate_destination
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.backups.survey import survey_etcd
from orchestrator.maintenance.backups.verify import find_unusable
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.maintenance.etcd.members import serves_reads_despite
from orchestrator.maintenance.preflight import Finding, refuse_unaccepted
from orchestrator.messages import suggest

#: Partial files older than this were left by killed runs.
_LEFTOVER_S = 86400.0
_REFUSED = "could not be deleted"
_UNREAD = "could not be read"


# ---- take a snapshot --------------------------------------------------------------------------------------------


def prepare(app: Connection, request: BackupRequest, log: Callable[[str], None]) -> Plan:
    """Plan a backup, after checking everything that could make it fail."""
    request = _resolve_request(request)
    etcd, api_is_up = survey_etcd(app, request, log)
    for name, why in etcd.unreached.items():
        log(f"{name} is unreachable: {why.removeprefix(f'{name}: ')}")
    if request.node in etcd.unreached:
        raise HostUnreachable(etcd.unreached[request.node], remedy=suggest.orchestrator("hosts check", request.node))
    corrupt = corrupt_nodes(etcd)
    if _is_etcd_on_other_hosts(etcd):
        node = _choose_client_node(etcd, request.node, corrupt)
    else:
        node = _choose_member_node(etcd, request.node, corrupt)

    # A scheduled backup first removes the temporary files that earlier ones left behind, which frees their space.
    is_scheduled = request.reason == "scheduled"
    earlier_scheduled_runs = list(earlier_runs.scheduled_backups(app.session.server)) if is_scheduled else []
    superseded_plans = earlier_runs.plans_with_local_files(earlier_scheduled_runs)
    refuse_unaccepted(_findings(app.reader, etcd, request, node, superseded_plans, log), (), "the backup")
    for text in (*snapshot_warnings(etcd, node, request), *restore_tool_warnings(app.reader, etcd)):
        log(text)

    api_server_hosts = _separate_api_server_hosts(etcd, node)
    lock_node = choose_lock_node(etcd, api_is_up=api_is_up)
    if lock_node:  # a lock on a node's disk does not keep out runs that use the usual lock, a Lease
        check_no_other_run(app, api_is_up=api_is_up)
    # A recovery set contains the cluster's keys and certificates, so it is only stored if it can be encrypted.
    stores_recovery_set = request.with_recovery_set and bool(request.recipients) and not api_servers_are_services(etcd)
    request_with_facts = replace(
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
    return planner.backup(request_with_facts)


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


def _findings(
    reader: ClusterReader,
    etcd: Etcd,
    request: BackupRequest,
    node: str,
    superseded_plans: Sequence[str],
    log: Callable[[str], None],
) -> Iterator[Finding]:
    """Check a backup from `node`. If it is unclear which member has the right data, the user must choose one."""
    different_keys = hash_findings(reader, etcd, corrupt_nodes(etcd))
    if request.node:
        for finding in different_keys:
            log(f"{finding.text}; using {node} because of --via")
    else:
        yield from lone_member_findings(etcd)
        yield from different_keys
    yield from free_space.local_findings(etcd, node, superseded_plans)
    yield from free_space.destination_findings(reader, request, etcd.hosts[node], log)


def destinations(urls: Sequence[str]) -> tuple[str, ...]:
    """Return the URLs without duplicates; this user's directory if there are none."""
    return tuple(dict.fromkeys(urls)) or (str(default_directory()),)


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
    complete = [copy for copy in catalogue.all_copies(with_snapshot) if copy.is_intact]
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
    on_partial_result: Callable[[tuple[PruneResult, ...]], None] = lambda _results: None,
    warn: Callable[[str], None] = lambda _text: None,
) -> tuple[PruneResult, ...]:
    """Delete what the policy does not keep, at one destination after another. A dry run deletes nothing.

    An error is raised only after everything else was pruned, and passed to `on_partial_result`.
    With `include_pre_change`, also prune the snapshots taken before changes, which are in this user's directory.
    """
    results = []
    errors: list[OrchestratorError] = []
    for url, only_pre_change in _destinations_to_prune(repository, include_pre_change=include_pre_change):
        try:
            store = repository.store(url)
            copies = catalogue.read(store).snapshots
            if only_pre_change and not (copies := tuple(c for c in copies if c.record.reason.startswith("pre-"))):
                continue
            copies = _check_last_good(repository, copies, policy, now, warn)
            errors += _unchecked_clusters(copies)
            decisions = _evaluate_checked(copies, policy, now)
            if not dry_run:
                store.tidy(_LEFTOVER_S, now)
                deleted: list[str] = []
                expired = {each.record.name for each in decisions if not each.keep}
                errors += pruning.delete(store, copies, expired, on_deleted=deleted.append)
                decisions = tuple(
                    each if each.keep or each.record.name in deleted else replace(each, keep=True, reasons=(_REFUSED,))
                    for each in decisions
                )
            results.append(PruneResult(store.url, decisions))
        except DESTINATION_ERRORS as err:
            errors.append(err)
    if errors:
        if results:
            on_partial_result(tuple(results))
        raise pruning.combined(errors)
    return tuple(results)


def _check_last_good(
    repository: Repository,
    copies: Sequence[StoredSnapshot],
    policy: retention.RetentionPolicy,
    now: float,
    warn: Callable[[str], None],
) -> tuple[StoredSnapshot, ...]:
    """Read the last good snapshot of each cluster that would lose some. Return all copies, with what was found."""
    unfinished = earlier_runs.unfinished_runs()
    expiring = {key_of(each.record) for each in pruning.evaluate(copies, policy, now, unfinished) if not each.keep}
    checked = {copy.record_file: copy for copy in copies}
    for key in sorted(expiring):
        managed = [copy for copy in copies if key_of(copy.record) == key and not copy.is_plain_file]
        for copy in find_unusable(repository, managed):
            warn(f"{copy.url}: {copy.problem}; it does not count as a good snapshot")
            checked[copy.record_file] = copy
    return tuple(checked.values())


def _unchecked_clusters(copies: Sequence[StoredSnapshot]) -> list[StoreError]:
    """Return an error for each cluster that is not pruned, because none of its good snapshots could be read."""
    with_good_copy = {key_of(copy.record) for copy in copies if copy.is_good and not copy.is_plain_file}
    unread = {key_of(copy.record): copy.url for copy in copies if copy.download_error}
    return [
        StoreError(
            f"{url}: no snapshot of {key} was deleted, because none could be read",
            remedy="fix the cause in the warnings, and try again",
        )
        for key, url in unread.items()
        if key not in with_good_copy
    ]


def _evaluate_checked(
    copies: Sequence[StoredSnapshot], policy: retention.RetentionPolicy, now: float
) -> tuple[retention.RetentionResult, ...]:
    """Decide what to delete. A copy that could not be read is kept: it may well be the last good one."""
    unread = {copy.record.name for copy in copies if copy.download_error}
    decisions = pruning.evaluate(copies, policy, now, earlier_runs.unfinished_runs())
    return tuple(
        replace(each, keep=True, reasons=(_UNREAD,)) if each.record.name in unread else each for each in decisions
    )


def _destinations_to_prune(repository: Repository, *, include_pre_change: bool) -> Iterator[tuple[str, bool]]:
    """Yield each URL, and whether only its snapshots from before changes are pruned."""
    yield from ((url, False) for url in repository.urls)
    if include_pre_change and str(default_directory()) not in repository.urls and is_dir(default_directory()):
        yield str(default_directory()), True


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
