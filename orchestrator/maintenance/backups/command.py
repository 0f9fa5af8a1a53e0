"""Back up etcd: check everything that a backup needs, find the result of a run, prune and pin snapshots.

- A recovery set is an archive of the cluster's keys and certificates. It is stored only if it can be encrypted, which
  needs recipients (age public keys).
- A stray member has lost its data, and now serves a new etcd cluster at its old address.
- A trial is an upgrade whose control plane still emulates the previous minor version, so it can be rolled back.
- A destination is a directory of backups, or a single uncompressed and unencrypted `FILE.db` (`Destination.file`).
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import cast

import msgspec

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import identifies_cluster
from orchestrator.engine import journal, runs
from orchestrator.engine.host import Host
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import (
    ApiError,
    ApiForbidden,
    ApiUnauthorized,
    BackupError,
    HostError,
    HostUnreachable,
    Locked,
    Refused,
)
from orchestrator.maintenance.backup_store import catalogue, keys, retention
from orchestrator.maintenance.backup_store.catalogue import Catalogue, StoredSnapshot
from orchestrator.maintenance.backup_store.destinations.url import (
    match_node_path,
    missing_directory,
    open_store,
    parse_destination,
)
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.backups import plan as planner
from orchestrator.maintenance.backups.offline_etcd import read_status_offline
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.repository import Repository, default_directory
from orchestrator.maintenance.backups.snapshot_steps import STAGING, TakeSnapshot, recorded_hosts
from orchestrator.maintenance.backups.steps import StoreSnapshot, staged_files
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.hosts import Etcd, EtcdHost
from orchestrator.maintenance.etcd.members import CORRUPT, STRAY, keys_differ, serves_reads_despite
from orchestrator.text import size

#: Local space for the downloaded snapshot and its compressed copy, as a multiple of the database size.
_LOCAL_SPACE_FACTOR = 2.2
#: The best compression ratio to expect, relative to the space that the database uses.
_BEST_COMPRESSION_RATIO = 10
#: Partial files older than this were left by killed runs.
_LEFTOVER_S = 86400.0


@dataclass(frozen=True, slots=True)
class _ScheduledBackup:
    """An earlier scheduled backup, which may have left temporary files."""

    plan: str
    node: str
    ended: bool


# ---- take a snapshot --------------------------------------------------------------------------------------------


def prepare(app: Connection, options: BackupRequest, log: Callable[[str], None]) -> Plan:
    """Plan a backup, after checking everything that could make it fail."""
    request = _resolve_options(options)
    etcd, api_is_up = _read_etcd(app, request, log)
    for name, why in etcd.unreached.items():
        log(f"{name} is unreachable: {why.removeprefix(f'{name}: ')}")
    if request.node in etcd.unreached:
        raise HostUnreachable(etcd.unreached[request.node], remedy=suggest.orchestrator("hosts check", request.node))
    node = _choose_consistent_node(app.reader, etcd, request.node, log)
    earlier = list(_earlier_scheduled(app.session.server)) if request.reason == "scheduled" else []
    obsolete_plans = _plans_with_local_files(earlier)
    _check_local_space(etcd, node, obsolete_plans)
    _check_destination_space(app.reader, request, etcd.hosts[node], log)
    for text in (*_warnings(etcd, node, request), *_restore_tool_warnings(app.reader, etcd)):
        log(text)
    api_server_hosts = _separate_api_server_hosts(etcd, node)
    lock_node = ""  # the node whose disk holds the run's lock; "" to use a Lease
    # A Lease cannot be written during an alarm or without the API, and a stray member's API server would not see it.
    if etcd.facts.alarms or etcd_status.stray_nodes(etcd) or not api_is_up:
        lock_node = min(etcd.hosts)  # every run with an on-disk lock uses the first reachable control plane node
        _check_no_other_run(app, api_is_up=api_is_up)
    request_with_facts = replace(
        request,
        name=runs.plan_name(planner.KIND, app.clock.wall()),
        node=node,
        recovery=request.recovery and bool(request.recipients) and not _api_servers_are_services(etcd),
        recovery_node=api_server_hosts[0] if api_server_hosts else "",  # "" means `node`
        hosts=recorded_hosts(app, etcd.hosts, etcd.unreached),
        api_server_hosts=api_server_hosts,
        unfinished=unfinished_runs(),
        superseded=obsolete_plans,
        leftovers_on_hosts=_plans_with_files_on_hosts(app, etcd, earlier),
        vanished_directories=_vanished_directories(request.destinations),
        lock_node=lock_node,
    )
    return planner.backup(request_with_facts)


def _separate_api_server_hosts(etcd: Etcd, node: str) -> tuple[str, ...]:
    """If `node` is a dedicated etcd host, return the API servers' hosts, which have the cluster's keys."""
    api_server_hosts = tuple(name for name, host in etcd.hosts.items() if host.api_server_etcd_urls)
    return () if node in api_server_hosts else api_server_hosts


def _resolve_options(options: BackupRequest) -> BackupRequest:
    """Check the options without using the cluster. Return them with recipients and destinations resolved."""
    recipients = keys.resolve_recipients(options.recipients)
    urls = destinations(options.destinations)
    _check_syntax(options.keep, urls)
    return replace(options, recipients=recipients, destinations=urls)


def _check_syntax(policy: str, urls: Sequence[str]) -> None:
    """Raise if the retention policy or a URL is invalid. Opening a store does not connect, so it needs no real host."""
    if policy:
        retention.parse(policy)
    for url in urls:
        open_store(parse_destination(url).url, host=lambda name: cast("Host", name))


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


def unfinished_runs() -> tuple[str, ...]:
    """Return the runs whose snapshots must be kept: those that have not completed, and those of open trials."""
    listed = runs.listing()
    upgrades = runs.journals(run for run in listed if run.id.startswith(("upgrade-", "rollback-")))
    return (*(run.id for run in listed if not run.nothing_to_resume), *_open_trials(upgrades))


def _open_trials(upgrades: Iterable[journal.Contents]) -> list[str]:
    """Return the runs that started an upgrade trial, unless a later run on this machine has ended it."""
    by_server: dict[str, list[str]] = {}
    for run in sorted(upgrades, key=lambda run: run.started):
        # The step's class is in `commands.upgrade`, which cannot be imported here. An empty `minor` stops emulating.
        emulated = [msgspec.to_builtins(s.params)["minor"] for s in run.plan.steps() if s.action == "kubeadm.emulate"]
        starts_trial = any(emulated)
        finalizes_trial = bool(emulated) and not starts_trial
        # Only the rollback of the last control plane node resets kubeadm's configuration.
        rolls_back_all = any(step.action == "kubeadm.settings" for step in run.plan.steps())
        trials = by_server.setdefault(str(run.meta.get("server")), [])
        has_completed = run.last == "ended"
        if starts_trial:
            trials.append(run.run)
        elif has_completed and (finalizes_trial or rolls_back_all):
            trials.clear()
    return [run for trials in by_server.values() for run in trials]


def _read_etcd(app: Connection, request: BackupRequest, log: Callable[[str], None]) -> tuple[Etcd, bool]:
    """Read the etcd members, and return whether the API server responded. A backup also works without the API."""
    try:
        return etcd_status.survey(app), True
    except ApiForbidden:
        raise  # the API is up
    except ApiError as err:
        if isinstance(err, ApiUnauthorized) and request.reason == "scheduled":
            raise  # otherwise the expired credentials go unnoticed, and all later runs ignore the cluster's lock
        if not identifies_cluster(app, err):
            raise  # the kubeconfig does not even say which cluster is meant
        named = (request.node,) if request.node else ()
        # Records of earlier snapshots list the hosts. A FILE.db has no record, and NODE:/DIR is on one of those hosts.
        urls = [u for u in request.destinations if not parse_destination(u).file and not match_node_path(u)]
        repository = Repository(app, [*urls, str(default_directory())])
        etcd = read_status_offline(app, repository, log, err, command="backup", named=named)
    if not etcd.hosts:
        raise HostUnreachable(
            f"cannot reach any control plane node: {'; '.join(etcd.unreached.values())}",
            remedy=f"try another host with --via HOST, or check the connection: {suggest.orchestrator('hosts check')}",
        )
    return etcd, False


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
        yield f"warning: etcd raised the alarm {alarm}{_alarm_advice(etcd, alarm)}"
    # `serves_reads_despite` is true for alarms, which were reported above.
    if problems := [problem for problem in etcd.problems if not serves_reads_despite(problem)]:
        status = suggest.orchestrator("etcd status")
        yield f"warning: etcd is not healthy: {'; '.join(problems)}; taking the snapshot from {node}; see `{status}`"
    for url in request.destinations:
        if request.recipients and parse_destination(url).file:
            yield f"warning: {url} will not be encrypted: --recipient does not apply to a FILE.db destination"
    if request.recovery and _api_servers_are_services(etcd):
        yield "warning: no recovery set, because this is not a kubeadm cluster: back up its keys yourself"
    elif request.recovery and request.destinations and all(parse_destination(url).file for url in request.destinations):
        yield "note: a FILE.db does not contain the cluster's keys and certificates"
    elif request.recovery and not request.recipients:
        yield "note: without --recipient, the cluster's keys and certificates are not backed up"


def _restore_tool_warnings(reader: ClusterReader, etcd: Etcd) -> Iterator[str]:
    """Warn about members that could not restore this snapshot, while there is still time to install the tool."""
    members = [host for _, host in etcd.running if host.managed]  # static pods and systemd services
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


def _alarm_advice(etcd: Etcd, alarm: str) -> str:
    """Return what an alarm means for a backup, and how to fix it."""
    if not alarm.startswith(CORRUPT):
        return f"; the snapshot will contain it too\nto clear it: {suggest.orchestrator('etcd disarm')}"
    member = next((m for m in etcd.facts.members if f"{m.id:x}" == _alarm_member_id(alarm)), None)
    if member is None:  # Source: etcd, `corrupt.go`: if no majority has the same hash, the alarm is for member 0
        return (
            ": the members' data differs, and none is known to be right; replace the wrong ones or restore a snapshot"
        )
    node = etcd.node_of(member)
    replace_member = suggest.orchestrator("etcd replace-member", node or "NODE")
    return f", whose data differs, so the snapshot will not come from {node}\nto replace it: {replace_member}"


def readable_nodes(etcd: Etcd, is_healthy: Callable[[str], bool]) -> tuple[str, ...]:
    """List the nodes of healthy members, followers before the leader. Learners cannot be read.

    `is_healthy` gets a member's problem ("" if it has none), and decides whether that is acceptable.
    """
    leaders = []
    followers = []
    for member in etcd.facts.members:
        status = etcd.facts.status_by_id.get(member.id)
        node = etcd.node_of(member)
        if not status or not node or member.learner or not is_healthy(etcd.facts.problem_of(member)):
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
    no_host_has_etcd = not any(host.start_method for host in etcd.hosts.values())
    return bool(etcd.queried_from or (etcd.external and no_host_has_etcd))


def _choose_client_node(etcd: Etcd, requested_node: str, corrupt: Sequence[str]) -> str:
    """Return the control plane node whose etcdctl reaches a healthy member of the external etcd, or refuse."""
    client_node = etcd.queried_from
    matches_request = not requested_node or requested_node == client_node
    voters = [m for m in etcd.facts.members if not m.learner and etcd.facts.status_by_id.get(m.id)]
    # etcdctl chooses the member, so none of them may be corrupt.
    if not corrupt and matches_request and any(serves_reads_despite(etcd.facts.problem_of(m)) for m in voters):
        return client_node
    raise Refused(
        f"no healthy member of the external etcd ({etcd.external}) "
        f"can be reached from {requested_node or 'a control plane node'}",
        remedy="install etcdctl on a control plane node, or run `etcdctl snapshot save` on an etcd host\n"
        f"to check such a snapshot: {suggest.orchestrator('etcd verify FILE')}",
    )


def _choose_member_node(etcd: Etcd, requested_node: str, corrupt: Sequence[str]) -> str:
    """Return the requested node, or else preferably a follower's. Refuse an unhealthy member."""
    # A member with a NOSPACE alarm counts as healthy: that is when a snapshot is needed most.
    nodes = [node for node in readable_nodes(etcd, serves_reads_despite) if node not in corrupt]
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
    running = [name for name, host in etcd.hosts.items() if host.runs and host.problem != STRAY and name not in corrupt]
    if len(running) < 2 or not revisions:
        return
    revision = min(revisions)
    hashes = {name: response for name, response in etcd_status.hashes(reader, running, revision).items() if response}
    if keys_differ(hashes.values()):
        listed = ", ".join(f"{name} {response.hash:x}" for name, response in sorted(hashes.items()))
        raise Refused(
            f"the etcd members have different data at revision {revision}: {listed}",
            remedy="one of them is corrupt: compare them with `etcdctl endpoint hashkv --cluster`, "
            "then choose a good one with --via HOST",
        )


def _vanished_directories(urls: Sequence[str]) -> tuple[str, ...]:
    """Return the local directories that received a snapshot in an earlier backup, but no longer exist."""
    # Such a directory may be on a share that is not mounted, so the backup must not create it again.
    missing = {url for url in urls if missing_directory(url)} - {str(default_directory())}
    if not missing:
        return ()
    used_before: set[str] = set()
    for run in runs.journals():
        if run.plan.kind != planner.KIND:
            continue
        for step in run.plan.steps_of(StoreSnapshot.Params):
            if step.id in run.done:
                used_before.update(step.params.destinations)
    return tuple(sorted(missing & used_before))


def _earlier_scheduled(server: str) -> Iterator[_ScheduledBackup]:
    """Yield this cluster's scheduled backups that are no longer running."""
    # Steps of the new run delete their files under the cluster's lock, so a resumed run cannot interfere.
    for run in runs.journals():
        is_ours = run.plan.kind == planner.KIND and run.meta.get("server") == server
        if is_ours and not journal.locked(runs.directory(run.run)):
            for step in run.plan.steps_of(TakeSnapshot.Params):
                if step.params.reason == "scheduled":
                    yield _ScheduledBackup(step.params.plan, step.node, ended=bool(run.ended))


def _plans_with_local_files(earlier: Iterable[_ScheduledBackup]) -> tuple[str, ...]:
    """List the plans of earlier scheduled backups that left files on this machine."""
    plans = {backup.plan for backup in earlier}
    return tuple(sorted(plan for plan in plans if staged_files(default_directory() / STAGING, plan)))


def _plans_with_files_on_hosts(
    app: Connection, etcd: Etcd, earlier: Iterable[_ScheduledBackup]
) -> tuple[tuple[str, str], ...]:
    """List the node and plan of earlier scheduled backups that left files on a reachable host."""
    abandoned = []
    for backup in earlier:
        if backup.ended or backup.node not in etcd.hosts:
            continue
        if backup.plan in app.reader.ask(backup.node, queries.JOB_PLANS).split():
            abandoned.append((backup.node, backup.plan))
    return tuple(abandoned)


def _check_local_space(etcd: Etcd, node: str, obsolete_plans: Sequence[str]) -> None:
    """Refuse if this machine has too little space. The files of `obsolete_plans` count as free."""
    status = etcd.hosts[node].status  # another member may never have been defragmented, and be many times as large
    size_bytes = status.db_size_bytes if status else max((s.db_size_bytes for s in etcd.facts.statuses), default=0)
    directory = default_directory()
    while not directory.exists():  # a dry run creates nothing
        directory = directory.parent
    free = shutil.disk_usage(directory).free
    for plan in obsolete_plans:
        free += sum(path.stat().st_size for path in staged_files(default_directory() / STAGING, plan))
    needed = _LOCAL_SPACE_FACTOR * size_bytes
    if free < needed:
        raise Refused(
            f"{directory} has {size(free)} free, but the backup needs {size(needed)} for temporary files",
            remedy="free up space there, or point XDG_STATE_HOME to another disk",
        )


def _check_destination_space(
    reader: ClusterReader, request: BackupRequest, host: EtcdHost, log: Callable[[str], None]
) -> None:
    """Refuse if no destination has enough space. Log the full ones; the run reports unreachable ones."""
    shortages = []
    for url in request.destinations:
        destination = parse_destination(url)
        uncompressed = bool(destination.file) or request.level is None
        needed = 0
        if host.status:
            needed = host.status.db_size_bytes if uncompressed else host.status.in_use_bytes // _BEST_COMPRESSION_RATIO
        try:
            free = reader.read_store(destination.url, host.node, open_store).free_bytes()
        except (BackupError, HostError, ApiError):
            continue
        if free is not None and free < needed:
            qualifier = "" if uncompressed else "at least "
            shortages.append(f"{url} has {size(free)} free, but the snapshot needs {qualifier}{size(needed)}")
    if len(shortages) == len(request.destinations):
        raise Refused(
            "; ".join(shortages),
            remedy="choose another destination with --to, or free up space\n"
            f"to see what could be deleted: {suggest.orchestrator('etcd prune --keep last=7 --dry-run')}",
        )
    for line in shortages:
        log(line)


@dataclass(frozen=True, slots=True)
class BackupResult:
    record: Record
    catalogues: tuple[Catalogue, ...]  # the destinations that have it, listing only this snapshot
    copies: tuple[StoredSnapshot, ...]  # its complete copies


def result_of_run(app: Connection, urls: Sequence[str], run: str, node: str = "") -> BackupResult:
    """Find the snapshot of a run at its destinations. The literal `node:` in a URL stands for the given node."""
    repository = Repository(app, urls, node)
    contents, _ = repository.catalogues()
    with_snapshot = []
    for content in contents:
        copies = tuple(copy for copy in content.snapshots if copy.record.run == run)
        if copies:
            with_snapshot.append(Catalogue(content.url, copies))
    complete = [copy for copy in catalogue.all_copies(with_snapshot) if copy.is_complete]
    if not complete:
        text = f"the snapshot from run {run} was not found in {', '.join(repository.urls)}"
        raise BackupError(text, remedy="find out what deleted it, then run the backup again")
    return BackupResult(complete[0].record, tuple(with_snapshot), tuple(complete))


# ---- prune and pin ----------------------------------------------------------------------------------------------


def prune(
    repository: Repository, policy: retention.RetentionPolicy, now: float, *, dry_run: bool, automatic: bool = False
) -> tuple[tuple[str, tuple[retention.RetentionResult, ...]], ...]:
    """Delete what the policy does not keep, at one destination after another. A dry run deletes nothing.

    With `automatic`, also prune the snapshots that were taken before changes, which are in this user's directory.
    Return what is kept and deleted at each destination.
    """
    results = []
    urls = repository.urls
    local = str(default_directory())
    if automatic and local not in urls and default_directory().is_dir():
        urls = (*urls, local)
    for url in urls:
        store = repository.store(url)
        stored = catalogue.read(store).snapshots
        if url not in repository.urls:  # added for `automatic`: only snapshots such as `pre-upgrade` count
            stored = tuple(copy for copy in stored if copy.record.reason.startswith("pre-"))
            if not stored:
                continue
        complete = {copy.record.name for copy in stored if copy.is_complete}
        decisions = retention.evaluate(
            [copy.record for copy in stored], policy, now, unfinished=unfinished_runs(), complete_names=complete
        )
        if not dry_run:
            store.tidy(_LEFTOVER_S, now)
            expired = {result.record.name for result in decisions if not result.keep}
            for copy in stored:
                if copy.record.name in expired:
                    for file in copy.files:
                        store.remove(file)
        results.append((store.url, decisions))
    return tuple(results)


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
