"""Back up etcd: check everything that a backup needs, find the result of a run, prune and pin snapshots."""

from __future__ import annotations

import contextlib
import shlex
import shutil
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import cast

from orchestrator.cluster.connection import Connection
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
from orchestrator.etcd import restore_tool
from orchestrator.etcd import status as etcds
from orchestrator.etcd.backup import catalogue, keys, retention
from orchestrator.etcd.backup import plan as planner
from orchestrator.etcd.backup.catalogue import Catalogue, StoredSnapshot
from orchestrator.etcd.backup.destinations.url import match_node_path, missing_directory, open_store, parse_destination
from orchestrator.etcd.backup.plan import BackupRequest
from orchestrator.etcd.backup.records import Record
from orchestrator.etcd.backup.repository import Repository, default_directory
from orchestrator.etcd.backup.steps import STAGING, StoreParams, staged_files
from orchestrator.etcd.backup.take_snapshot import SnapshotParams
from orchestrator.etcd.hosts import Etcd, EtcdHost
from orchestrator.etcd.members import CORRUPT, keys_differ, serves
from orchestrator.etcd.offline import read_status_offline

#: Local space for the downloaded snapshot and its compressed copy, in sizes of the database.
_ROOM = 2.2
#: A compressed snapshot has at least this part of the space that the database uses.
_COMPRESSED = 10
#: Unfinished files that are older belong to killed runs.
_LEFTOVER_S = 86400.0


# ---- take a snapshot --------------------------------------------------------------------------------------------


def prepare(app: Connection, wanted: BackupRequest, log: Callable[[str], None]) -> Plan:
    """Plan a backup, after checking everything that could make it fail."""
    recipients, urls = keys.check_recipients(wanted.recipients), destinations(wanted.destinations)
    wanted = replace(wanted, recipients=recipients, destinations=urls)
    if wanted.keep:
        retention.parse(wanted.keep)
    for url in urls:  # checks the URLs only; no host is used
        open_store(parse_destination(url).url, host=lambda name: cast("Host", name))
    etcd, api_answers = _read_etcd(app, wanted, log)
    for name, why in etcd.unreached.items():
        log(f"{name} could not be asked: {why}")
    if wanted.node in etcd.unreached:
        raise HostUnreachable(etcd.unreached[wanted.node], remedy=f"orchestrator hosts check {wanted.node}")
    corrupt = _corrupt_nodes(etcd)
    node = _choose_node(etcd, wanted.node, corrupt)
    try:
        _check_hashes(app.reader, etcd, corrupt)
    except Refused as err:
        if not wanted.node:
            raise
        log(f"{err}; {node} was named")
    superseded = _superseded_plans(app.session.server) if wanted.reason == "scheduled" else ()
    _check_local_space(etcd, node, superseded)
    _check_destination_space(app.reader, wanted, etcd.hosts[node], log)
    for text in (*_warnings(etcd, node, wanted), *_restore_tool_warnings(app.reader, etcd)):
        log(text)
    servers = () if etcd.hosts[node].servers else tuple(name for name, host in etcd.hosts.items() if host.servers)
    lock = ""
    if etcd.facts.alarms or not api_answers:
        lock = min(etcd.hosts)  # all runs that have their lock on a disk use the first control plane that answers
        _check_no_other_run(app, api_answers=api_answers)
    request = replace(
        wanted,
        name=runs.plan_name(planner.KIND, app.clock.wall()),
        node=node,
        recovery=wanted.recovery and bool(recipients) and not _from_scratch(etcd),
        recovery_node=next(iter(servers), ""),
        hosts=etcds.recorded_hosts(app, etcd.hosts, etcd.unreached),
        servers=servers,
        unfinished=unfinished_runs(),
        superseded=superseded,
        used=_gone(urls),
        lock=lock,
    )
    return planner.backup(request)


def destinations(urls: Sequence[str]) -> tuple[str, ...]:
    """Return the URLs without duplicates; this user's directory if there are none."""
    return tuple(dict.fromkeys(urls)) or (str(default_directory()),)


def unfinished_runs() -> tuple[str, ...]:
    return tuple(run.id for run in runs.listing() if not run.over)


def _read_etcd(app: Connection, wanted: BackupRequest, log: Callable[[str], None]) -> tuple[Etcd, bool]:
    """Read the members of etcd, and return whether the API answered. A backup is possible without the API."""
    try:
        return etcds.survey(app), True
    except ApiForbidden:
        raise  # the API is up
    except ApiError as err:
        if isinstance(err, ApiUnauthorized) and wanted.reason == "scheduled":
            raise  # or nobody would notice the expired credentials, and all later runs would ignore the cluster's lock
        if not identifies_cluster(app, err):
            raise
        named = (wanted.node,) if wanted.node else ()
        urls = [u for u in wanted.destinations if not parse_destination(u).file and not match_node_path(u)]
        repository = Repository(app, [*urls, str(default_directory())])
        etcd = read_status_offline(app, repository, log, err, "backup", named)
    if not etcd.hosts:
        raise HostUnreachable(
            f"no control plane could be asked: {'; '.join(etcd.unreached.values())}",
            remedy="orchestrator hosts check NODE; --node names another one",
        )
    return etcd, False


def _check_no_other_run(app: Connection, *, api_answers: bool) -> None:
    """Refuse if a run of this machine is active, which may have stopped API servers, or one holds the Lease."""
    if busy := runs.active_run(app.session.server):
        raise Locked(f"{busy} is at work on that cluster", remedy="wait for it: orchestrator runs")
    if api_answers:
        with contextlib.suppress(ApiError):  # an API that takes no writes stops other runs, too
            app.check_not_locked()


def _warnings(etcd: Etcd, node: str, wanted: BackupRequest) -> Iterator[str]:
    for alarm in etcd.facts.alarms:
        yield f"etcd raised the alarm {alarm}{_alarm_advice(etcd, alarm)}"
    if troubles := [trouble for trouble in etcd.troubles if not serves(trouble)]:  # the others repeat an alarm
        yield f"etcd is not all well: {'; '.join(troubles)}; the snapshot is of {node}: orchestrator etcd status"
    for url in (u for u in wanted.destinations if wanted.recipients and parse_destination(u).file):
        yield f"{url} gets one plain file, which is not encrypted, whatever --recipient says"
    if wanted.recovery and _from_scratch(etcd):
        yield "no recovery set is stored, for kubeadm did not make this cluster: back up its keys yourself"
    elif wanted.recovery and not wanted.recipients:
        yield "no --recipient: the cluster's keys and certificates are not backed up"


def _restore_tool_warnings(reader: ClusterReader, etcd: Etcd) -> Iterator[str]:
    """Warn about members that could not restore this snapshot, while there is still time to install the tool."""
    members = [host for _, host in etcd.running if host.managed]
    for outcome in attempt_all(members, lambda host: restore_tool.require_for_member(reader, host)):
        if isinstance(outcome.error, Refused):
            yield f"warning: {outcome.error}\nhint: {outcome.error.remedy}"


def _from_scratch(etcd: Etcd) -> bool:
    """Whether API servers are services. A recovery set has the files of kubeadm."""
    return any("kube-apiserver" in (*host.units, *host.loose) for host in etcd.hosts.values())


def _corrupt_nodes(etcd: Etcd) -> tuple[str, ...]:
    """Return the nodes of members whose data differ, by the alarm CORRUPT; "" for a member on an unknown node."""
    ids = {alarm.rpartition(" ")[2] for alarm in etcd.facts.alarms if alarm.startswith(CORRUPT)}
    return tuple(etcd.node_of(member) for member in etcd.facts.members if f"{member.id:x}" in ids)


def _alarm_advice(etcd: Etcd, alarm: str) -> str:
    """Return what an alarm means for a backup, and the remedy."""
    if not alarm.startswith(CORRUPT):
        return "; it is in the snapshot, too: orchestrator etcd disarm"
    member = next((m for m in etcd.facts.members if f"{m.id:x}" == alarm.rpartition(" ")[2]), None)
    if member is None:  # Source: etcd, `corrupt.go`: if no majority has the same hash, the alarm is of member 0
        return ": members differ, and none is known to be right; replace those that are wrong, or restore a snapshot"
    node = etcd.node_of(member)
    return f", whose data differ: none is taken of {node}; orchestrator etcd replace-member {node}"


def readable_nodes(etcd: Etcd, is_healthy: Callable[[str], bool]) -> tuple[str, ...]:
    """List the nodes of healthy members, followers before the leader. Learners cannot be read."""
    nodes = []
    for member in etcd.facts.members:
        status, node = etcd.facts.answered.get(member.id), etcd.node_of(member)
        asked = node and (not etcd.hosts[node].service or "etcdctl" in etcd.hosts[node].tools)
        if status and asked and not member.learner and is_healthy(etcd.facts.health_of(member)):
            nodes.append((status.leader == status.id, node))
    return tuple(node for _, node in sorted(nodes))


def _choose_node(etcd: Etcd, wanted: str, corrupt: Sequence[str]) -> str:
    """Return the node whose member is read: the wanted one, or a follower if possible. Refuse if it is not healthy."""
    if etcd.through or (etcd.external and not any(host.how for host in etcd.hosts.values())):
        voters = [m for m in etcd.facts.members if not m.learner and etcd.facts.answered.get(m.id)]
        # etcdctl chooses the member, so none of them may be corrupt.
        if not corrupt and wanted in ("", etcd.through) and any(serves(etcd.facts.health_of(m)) for m in voters):
            return etcd.through
        raise Refused(
            f"etcd is on other machines ({etcd.external}), and "
            f"{wanted or 'no control plane'} reaches no member that is well",
            remedy="have etcdctl on a control plane, or back it up there: etcdctl snapshot save; "
            "`orchestrator etcd verify FILE` proves it",
        )
    # A member with the alarm NOSPACE counts as healthy: its snapshot is needed most.
    nodes = [node for node in readable_nodes(etcd, serves) if node not in corrupt]
    if wanted and wanted not in nodes:
        known = ", ".join(sorted(nodes)) or "none"
        raise Refused(f"{wanted} has no healthy member of etcd", remedy=f"those that have one: {known}")
    if not nodes:
        raise Refused(
            "no member of etcd is well: " + ("; ".join(etcd.troubles) or "none answers"),
            remedy="orchestrator etcd status; a copy of member/snap/db can be read with --no-trailer",
        )
    return wanted or nodes[0]


def _check_hashes(reader: ClusterReader, etcd: Etcd, corrupt: Sequence[str]) -> None:
    """Refuse if members have different keys at one revision: no snapshot of one would be one of the cluster."""
    revisions = [s.revision for s in etcd.facts.statuses if not s.learner]
    running = [name for name, host in etcd.hosts.items() if host.runs and name not in corrupt]
    if len(running) < 2 or not revisions:
        return
    revision = min(revisions)
    hashes = {name: known for name, known in etcds.hashes(reader, running, revision).items() if known}
    if keys_differ(hashes.values()):
        listed = ", ".join(f"{name} {known.hash:x}" for name, known in sorted(hashes.items()))
        raise Refused(
            f"members of etcd differ at revision {revision}: {listed}",
            remedy="one of them is corrupt: etcdctl endpoint hashkv --cluster; name a sound one with --node",
        )


def _gone(urls: Sequence[str]) -> tuple[str, ...]:
    """Return the directories of this machine that got a snapshot from an earlier backup of this user, and are gone."""
    gone = {url for url in urls if missing_directory(url)} - {str(default_directory())}
    stored: set[str] = set()
    for run in runs.journals() if gone else ():
        steps = run.plan.steps_of(StoreParams) if run.plan.kind == planner.KIND else ()
        stored |= {url for step in steps if step.id in run.done for url in step.params.destinations}
    return tuple(sorted(gone & stored))


def _superseded_plans(server: str) -> tuple[str, ...]:
    """List the plans of scheduled backups of this cluster that no process works on, and that left files here."""
    # A step of the new run deletes the files under the cluster's lock, which a resumed run would have, too.
    plans: set[str] = set()
    for run in runs.journals():
        snapshots = run.plan.steps_of(SnapshotParams) if run.plan.kind == planner.KIND else ()
        scheduled = {step.params.plan for step in snapshots if step.params.reason == "scheduled"}
        if run.meta.get("server") == server and not journal.locked(runs.directory(run.run)):
            plans |= {plan for plan in scheduled if staged_files(default_directory() / STAGING, plan)}
    return tuple(sorted(plans))


def _check_local_space(etcd: Etcd, node: str, superseded: Sequence[str]) -> None:
    """Refuse if this machine has too little space. The files of superseded plans count as free."""
    own = etcd.hosts[node].status  # another member may never have been defragmented, and be many times as large
    size_bytes = own.db_size_bytes if own else max((s.db_size_bytes for s in etcd.facts.statuses), default=0)
    directory = default_directory()
    while not directory.exists():  # a dry run creates nothing
        directory = directory.parent
    old = (path for plan in superseded for path in staged_files(default_directory() / STAGING, plan))
    free = shutil.disk_usage(directory).free + sum(path.stat().st_size for path in old)
    if free < _ROOM * size_bytes:
        raise Refused(
            f"{directory} has {free} bytes free; a snapshot on its way needs {_ROOM * size_bytes:.0f}",
            remedy="make room there, or set XDG_STATE_HOME to another disk",
        )


def _check_destination_space(
    reader: ClusterReader, wanted: BackupRequest, host: EtcdHost, log: Callable[[str], None]
) -> None:
    """Refuse if no destination has enough space. Log those without; the run reports those that do not answer."""
    short = []
    for url in wanted.destinations:
        destination = parse_destination(url)
        plain = destination.file or wanted.level is None
        needed = 0
        if host.status:
            needed = host.status.db_size_bytes if plain else host.status.in_use_bytes // _COMPRESSED
        try:
            free = reader.read_store(destination.url, host.node, open_store).free_bytes()
        except (BackupError, HostError, ApiError):
            continue
        if free is not None and free < needed:
            short.append(f"{url} has {free} bytes free; the snapshot needs {'' if plain else 'at least '}{needed}")
    if len(short) == len(wanted.destinations):
        raise Refused(
            "; ".join(short),
            remedy="make room there (see `orchestrator etcd prune --keep … --dry-run`), or name another one: --to",
        )
    for line in short:
        log(line)


@dataclass(frozen=True, slots=True)
class BackupResult:
    record: Record
    catalogues: tuple[Catalogue, ...]  # the destinations that have it, with no other snapshot
    copies: tuple[StoredSnapshot, ...]  # its complete copies


def result_of_run(app: Connection, urls: Sequence[str], run: str, node: str = "") -> BackupResult:
    """Find the snapshot of a run at its destinations. `node:` in a URL stands for `node`."""
    repository = Repository(app, urls, node)
    contents, _ = repository.catalogues()
    own = [Catalogue(c.url, tuple(s for s in c.snapshots if s.record.run == run)) for c in contents]
    whole = [s for c in own for s in c.snapshots if not s.wrong]
    if not whole:
        text = f"the snapshot of {run} is at none of {', '.join(repository.urls)}"
        raise BackupError(text, remedy="find out who deleted it, then take another: orchestrator etcd backup")
    return BackupResult(whole[0].record, tuple(c for c in own if c.snapshots), tuple(whole))


# ---- prune and pin ----------------------------------------------------------------------------------------------


def prune(
    repository: Repository, policy: retention.RetentionPolicy, now: float, *, dry_run: bool
) -> tuple[tuple[str, tuple[retention.RetentionResult, ...]], ...]:
    """Delete what the policy does not keep, at one destination after another. A dry run deletes nothing.

    Return for each destination what stays and what goes.
    """
    results = []
    for url in repository.urls:
        store = repository.store(url)
        stored = catalogue.read(store).snapshots
        whole = {s.record.name for s in stored if not s.wrong}
        judged = retention.judge([s.record for s in stored], policy, now, unfinished=unfinished_runs(), good=whole)
        if not dry_run:
            store.tidy(_LEFTOVER_S, now)
            expired = {result.record.name for result in judged if not result.keep}
            for file in (file for s in stored if s.record.name in expired for file in s.files):
                store.remove(file)
        results.append((store.url, judged))
    return tuple(results)


def pin(repository: Repository, name: str, why: str) -> tuple[str, tuple[str, ...]]:
    """Keep a snapshot for ever at every destination that has it, or with `why` "" no longer. Return its name and where.

    If a destination cannot be read or written, a later prune may delete the snapshot there: notes on the error list
    these destinations, and those that were changed.
    """
    record = repository.find(name).record
    done, failed = repository.rewrite(record, pin=why)
    if failed:
        first = failed[0][1]
        for url, err in failed:
            first.add_note(f"nothing was changed at {url}" + ("" if err is first else f": {err}"))
        if done:
            first.add_note(f"{'pinned' if why else 'no longer pinned'} at {', '.join(done)}")
        urls = " ".join(f"--from {shlex.quote(url)}" for url, _ in failed)
        again = f"orchestrator etcd pin {record.name} --reason {shlex.quote(why)} {urls}"
        first.remedy = f"{first.remedy}\nwhen they are back, repeat it for them: {again}"
        raise first
    return record.name, done
