"""Prepare a restore of etcd: verify the snapshot, check the cluster, rehearse, and make the plan."""

from __future__ import annotations

import contextlib
import re
import secrets
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.inventory import runs_on
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.engine import journal, runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, BadUsage, Refused
from orchestrator.etcd import restore_tool
from orchestrator.etcd import status as etcds
from orchestrator.etcd.backup import records
from orchestrator.etcd.backup.records import Record
from orchestrator.etcd.backup.repository import Repository, VerifiedSnapshot, default_directory, open_verified
from orchestrator.etcd.backup.snapshot.contents import kubeadm_configuration
from orchestrator.etcd.backup.snapshot.snapshot import Snapshot
from orchestrator.etcd.backup.steps import STAGING, staged_files
from orchestrator.etcd.decryption import check as decryption
from orchestrator.etcd.drill import command as drills
from orchestrator.etcd.hosts import (
    OLD_ADDRESS,
    EtcdHost,
    manifests_to_put_back,
    refuse_services,
)
from orchestrator.etcd.members import is_corrupt, quorum, serves
from orchestrator.etcd.preflight import check as preflight
from orchestrator.etcd.restore import plan as planner
from orchestrator.etcd.restore.encryption import require_decryption
from orchestrator.etcd.restore.hosts import (
    control_plane,
    members_without_host,
    read_hosts,
    refuse_hosts_of_other_cluster,
)
from orchestrator.etcd.restore.kubeadm_version import plan_version
from orchestrator.etcd.restore.origin import OTHER_CLUSTER, origin_warnings, refuse_other_cluster
from orchestrator.etcd.restore.steps import CompareParams, QuorumParams, StageParams
from orchestrator.kube.versions import parse
from orchestrator.output.bodies import iso
from orchestrator.steps.static_pod_steps import RESTORE, SERVERS

#: Added to the live revision if it is known: for what clients have seen since it was read.
MARGIN = 1_000_000

ONE_MEMBER = "one-member-lost"
ACCEPTABLE = (OTHER_CLUSTER, ONE_MEMBER, decryption.ACCEPT, preflight.ACCEPT)
#: The default of --data-dir. etcd's tutorials use this path.
NEW_PATH = "/var/lib/etcd-from-backup"
_BY_HAND = "restore it by hand: etcdutl snapshot restore; orchestrator etcd drill tests the snapshot"
_PATH = re.compile(r"(/[A-Za-z0-9][A-Za-z0-9._-]*){2,}")


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    name: str  # a recorded snapshot, or a file
    dead: tuple[str, ...] = ()  # control planes that are gone for good
    accept: tuple[str, ...] = ()  # some of `ACCEPTABLE`
    target: str = ""  # a new directory for the restored data; "" if they replace the old ones


@dataclass(frozen=True, slots=True)
class PreparedPlan:
    """A plan that passed all checks."""

    name: str  # the plan's name, by which `clear` finds its files
    plan: Plan
    warnings: tuple[str, ...]  # what the operator has to know before the start


def prepare(
    app: Connection, library: Repository, options: RestoreOptions, say: Callable[[str], None], *, rehearse: bool
) -> PreparedPlan:
    """Check everything that can forbid the restore, rehearse it, and make the plan.

    A control plane that cannot be reached forbids it, too: it would come back with its old data.
    """
    refuse_unknown(options.accept, ACCEPTABLE, "restore")
    if options.target and not _PATH.fullmatch(options.target):
        raise BadUsage(f'invalid --data-dir "{options.target}"', remedy=f"use a path such as {NEW_PATH}")
    name = runs.new_id(planner.KIND, app.clock.wall())
    with cleared_after_error(name):
        # The snapshot comes first: while the API is down, the record beside it names the control planes.
        say("reading the snapshot")
        file = f"{STAGING}/{name}{records.DATA}"
        verified = _stage_locally(library, options.name, default_directory() / file)
        snapshot, record = verified.snapshot, verified.record
        everyone, api_answers = read_hosts(app, verified, options.dead, say)
        refuse_unfinished(app.reader, "etcd restore", everyone)
        # Where all have a member or should have one, a host without one is an error.
        hosts = {name: host for name, host in everyone.items() if not host.external}

        # All that forbids the restore comes before the rehearsal, which takes longest.
        reader, names = app.reader, list(hosts)
        moved = {node: manifests_to_put_back(host) for node, host in everyone.items()}
        _check_servers(everyone)
        _check_hosts(hosts, snapshot)  # the other checks need the names and directories that this one requires
        if preflight.ACCEPT not in options.accept:
            preflight.require_prerequisites(
                reader, everyone, restarted=everyone, members=len(hosts), now=app.clock.wall()
            )
        run_all(names, lambda node: restore_tool.require_for_member(reader, hosts[node]))
        gone = _gone_members(reader, everyone, options)
        if OTHER_CLUSTER not in options.accept:
            refuse_other_cluster(everyone, verified, options.dead)
            if not api_answers:
                refuse_hosts_of_other_cluster(app, everyone)
        _refuse_needless(hosts, gone, options)
        if options.target:
            _refuse_path(reader, name, hosts, options.target)
        warnings = origin_warnings(everyone, verified, options.accept)
        if decryption.ACCEPT not in options.accept:
            warnings += require_decryption(app, verified, everyone, say, rehearse=rehearse)
        if rehearse:
            say(f"rehearsing it on {names[0]}")
            drills.rehearse(app, default_directory() / file, snapshot, names[0], trailer=verified.trailer)

        # Asked after the rehearsal: where an API server does not serve, the plan stops static pods in another way.
        static = [name for name, host in everyone.items() if host.servers and SERVERS[0] not in host.units]
        serving = run_all(static, lambda node: parse_api(reader.ask(node, queries.API, "0"))[1] is not None)
        places, apart = app.machines.places(), not any(host.stacked for host in hosts.values())
        planes = [
            control_plane(host, places[name], api_serves=serving.get(name, False), apart=apart)
            for name, host in everyone.items()
        ]
        configuration = kubeadm_configuration(verified.path, trailer=verified.trailer)
        version, about_version = plan_version(reader, everyone, configuration)
        warnings += about_version
        bump = _revision_bump(hosts, snapshot, _highest_restored_revision(app))
        source = _healthiest(hosts)
        restored = StageParams(
            plan=name,
            cluster_name=_cluster_name(reader, record, configuration, api_answers=api_answers),
            file=file,
            cluster=planner.initial_cluster(planes),
            token=f"restored-{secrets.token_hex(8)}",
            bump=bump,
            trailer=verified.trailer,
            target=options.target,
        )
        comparison = CompareParams(
            before=f"{name}-before.db" if source else "",
            file=file,
            trailer=verified.trailer,
            snapshot=record.name if record else Path(options.name).name,
            shown=_diff_arguments(verified, library),
            dead=options.dead,
        )
        revision, around = snapshot.revision + bump, etcds.recorded_hosts(app, everyone)
        plan = planner.restore(
            planes, restored, comparison, revision=revision, source=source, hosts=around, moved=moved, version=version
        )
        return PreparedPlan(name, plan, (*_warnings(options, source, snapshot, record, everyone), *warnings))


def refuse_unknown(accept: Collection[str], acceptable: Sequence[str], command: str) -> None:
    """Raise BadUsage for a value of --accept that the command does not have."""
    if unknown := set(accept) - set(acceptable):
        raise BadUsage(
            f'invalid --accept "{min(unknown)}": must be {" or ".join(acceptable)}',
            remedy=f"orchestrator etcd {command} --help",
        )


@contextlib.contextmanager
def cleared_after_error(plan: str) -> Iterator[None]:
    """Delete the files that are staged for a plan, if it cannot be made."""
    try:
        yield
    except BaseException:
        clear(plan)
        raise


def clear(plan: str) -> None:
    """Delete the files that were staged here for a plan that was not started."""
    for path in staged_files(default_directory() / STAGING, plan):
        path.unlink(missing_ok=True)


def _revision_bump(hosts: Mapping[str, EtcdHost], snapshot: Snapshot, restored_before: int) -> int:
    """Return what to add to the snapshot's revision, so that it is above all that clients have seen.

    A kubelet that watches from a higher revision gets no events, and so starts and stops no pods.
    """
    live = [host.status.revision for host in hosts.values() if host.status]
    highest = max(snapshot.revision, restored_before, *live)
    # An etcd that lost its data starts again at revision 1, so its revision says nothing about the clients.
    is_current = len(live) == len(hosts) and max(live) == highest
    return highest - snapshot.revision + (MARGIN if is_current else planner.RAISED)


def _highest_restored_revision(app: Connection) -> int:
    """Return the highest revision that a restore from this machine gave the cluster; 0 if there was none."""
    steps = (step for run in runs_on(app.session) for step in run.plan.steps_of(QuorumParams))
    return max((step.params.revision for step in steps), default=0)


def _healthiest(hosts: Mapping[str, EtcdHost]) -> str:
    """Return a node whose member serves, if possible one without the alarm CORRUPT; "" if there is none."""
    corrupt = {name: is_corrupt(host.status) for name, host in hosts.items() if host.status and serves(host.health)}
    return min(corrupt, key=lambda node: corrupt[node], default="")


# ---- what is read -----------------------------------------------------------------------------------------------


def _stage_locally(library: Repository, name: str, target: Path) -> VerifiedSnapshot:
    """Verify the snapshot, and keep the decrypted file at `target`, where a resume finds it."""
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open_verified(library, name) as verified:
        if verified.stored:
            verified.path.replace(target)
        else:
            target.touch(mode=0o600)
            shutil.copyfile(verified.path, target)
        return replace(verified, path=target)


def _diff_arguments(verified: VerifiedSnapshot, library: Repository) -> tuple[str, ...]:
    """Return the arguments by which `etcd diff` finds the snapshot; none for a file that it cannot read."""
    if not verified.trailer:
        return ()
    # The snapshot of the previous state is in the local directory, which any --from replaces.
    local, stored = str(default_directory()), verified.stored
    sources = [] if library.urls == (local,) else [local]
    if stored and stored.url != local:
        sources.append(stored.url)
    arguments = [stored.record.name if stored else verified.location]
    for url in sources:
        arguments += ["--from", url]
    if stored is None or stored.record.encrypted:
        for path in library.identities:
            arguments += ["-i", str(path.absolute())]
    return tuple(arguments)


def _cluster_name(reader: ClusterReader, record: Record | None, in_snapshot: str, *, api_answers: bool) -> str:
    """Return the name that the operator types to confirm: the cluster's own, or else the snapshot's.

    `in_snapshot` is the snapshot's ClusterConfiguration.
    """
    if api_answers:
        with contextlib.suppress(ApiError):
            if configuration := reader.kubeadm_configuration():
                return cluster_name(configuration)
    if record:
        return record.cluster
    return cluster_name(in_snapshot) if in_snapshot else "this cluster"


# ---- what forbids a restore -------------------------------------------------------------------------------------


def _check_servers(hosts: Mapping[str, EtcdHost]) -> None:
    """Refuse unless both etcd and API servers were found, and this program can stop them."""
    for name, host in hosts.items():
        refuse_services(host)
        if host.loose:
            raise Refused(f"{name}: {host.loose[0]} is neither a static pod nor a service of systemd", remedy=_BY_HAND)
    if all(host.external for host in hosts.values()):
        servers = next(iter(hosts.values())).servers
        raise Refused(f"no host of etcd was found ({servers})", remedy=f"{etcds.NAME_HOSTS}; or {_BY_HAND}")
    if all(host.managed and not host.servers for host in hosts.values()):
        raise Refused(
            f"no API server was found: {', '.join(hosts)} have only etcd, and API servers have to stop for a restore",
            remedy=f"for the control plane, {etcds.NAME_HOSTS}",
        )


def _gone_members(reader: ClusterReader, hosts: Mapping[str, EtcdHost], options: RestoreOptions) -> Sequence[str]:
    """Return the members that are gone for good. Refuse any other without a host: it would keep its old data."""
    if any(host.stacked for host in hosts.values()):
        return options.dead
    gone = members_without_host(reader, hosts)
    # --dead may have the name of the member's host, which a host that is gone cannot tell.
    unnamed = [name for name in gone if name not in options.dead]
    if len(gone) > len(options.dead):
        raise Refused(
            f"the host of the member {unnamed[0]} ({gone[unnamed[0]]}) is unknown: it would keep its old data",
            remedy=f"{etcds.NAME_HOSTS}; or, if it is gone for good: --dead {unnamed[0]}",
        )
    return list(gone)


def _check_hosts(hosts: Mapping[str, EtcdHost], snapshot: Snapshot) -> None:
    """Refuse if etcd on a host cannot be restored by this program."""
    for name, host in hosts.items():
        if not host.managed:
            what = "and no unit of systemd starts it" if host.how else "there is none"
            raise Refused(f"{name}: etcd is no static pod there ({what})", remedy=_BY_HAND)
        if host.moved:
            raise Refused(host.moved, remedy=OLD_ADDRESS)
        if not host.data or not host.name or not host.peer_urls:
            raise Refused(f"{name}: etcd's data directory or name is unknown", remedy=f"see {host.settings} on {name}")
        if host.flags.get("wal-dir"):
            raise Refused(f"{name}: etcd has a separate --wal-dir {host.flags['wal-dir']}", remedy="restore it by hand")
        if host.service and "etcdctl" not in host.tools:
            raise Refused(f"{name} has no etcdctl, which a restore needs", remedy=host.install("etcdctl"))
        storage, version = parse(snapshot.storage or "3.5.0"), host.program
        if storage and version and version.line < storage.line:
            raise Refused(
                f"{name}: etcd {version} cannot read data of {snapshot.storage}",
                remedy="upgrade the control planes first, or use an older snapshot",
            )


def _refuse_path(reader: ClusterReader, plan: str, hosts: Mapping[str, EtcdHost], target: str) -> None:
    """Refuse if a host cannot have the new data directory."""
    for name, host in hosts.items():
        if host.service:
            raise Refused(
                f"{name}: etcd is a service, and a restore does not change {host.service.unit}",
                remedy="leave --data-dir-mode out: the data are swapped then, and the old ones are kept",
            )
        data, in_container = host.data, host.flags.get("data-dir", host.data)
        if in_container != data:
            raise Refused(
                f"{name}: etcd's container has {data} at {in_container}: kubeadm made no such manifest",
                remedy="leave --data-dir-mode out: the data are swapped then, and the manifest stays as it is",
            )
        nested = f"{target}/".startswith(f"{data}/") or f"{data}/".startswith(f"{target}/")
        if nested or "occupied" in sections(reader.ask(name, RESTORE, plan, data, target)):
            why = f"its data are at {data}" if nested else "it exists already"
            raise Refused(f"{name}: {target} cannot be the new directory: {why}", remedy=f"--data-dir {target}-2")
    first = next(iter(hosts))
    if not reader.layout(first).kubectl:
        raise Refused(
            f"{first} has no kubectl, which the restore needs to write the new directory to kubeadm-config",
            remedy=f"install kubectl on {first}, or leave --data-dir-mode out",
        )


def _refuse_needless(hosts: Mapping[str, EtcdHost], gone: Sequence[str], options: RestoreOptions) -> None:
    """Refuse if a quorum is healthy and one member is lost: that member can be replaced, without a restore."""
    members = len(hosts) + len(gone)
    lost = [name for name, host in hosts.items() if not host.status or host.health] + list(gone)
    healthy = members - len(lost)
    if members >= 3 and quorum(members) <= healthy < members and ONE_MEMBER not in options.accept:
        raise Refused(
            f"{healthy} of {members} members are healthy, a quorum: only {', '.join(lost)} "
            f"{'is' if len(lost) == 1 else 'are'} lost, and a restore would take the whole cluster back",
            remedy=f"orchestrator etcd replace-member {lost[0]}; or, if you want the state of the snapshot, "
            "--accept one-member-lost",
        )


# ---- warnings ---------------------------------------------------------------------------------------------------


def _warnings(
    options: RestoreOptions, source: str, snapshot: Snapshot, record: Record | None, hosts: Mapping[str, EtcdHost]
) -> list[str]:
    taken = f" ({iso(record.at)})" if record else ""
    warnings = [
        f"the cluster goes back to revision {snapshot.revision}{taken}: everything written since is lost",
        "the API will be down for about half a minute, on a busy machine longer; pods keep running",
    ]
    warnings += _version_warnings(record, hosts)
    warnings += [
        f"{node}: {manifest.component}.yaml is missing; the restore moves it back from {manifest.path}"
        " (stop if that is an old copy)"
        for node, host in hosts.items()
        for manifest in manifests_to_put_back(host)
    ]
    warnings += [
        f"{node}: {component}.yaml is missing and was not found; {component} stays down until you put it back"
        for node, host in hosts.items()
        for component, candidates in host.absent.items()
        if not candidates
    ]
    if not source:
        warnings.append("no member answers: the present state cannot be saved as a snapshot; the old data are kept")
    warnings += [f"{name} counts as gone for good: it must never come back with its old data" for name in options.dead]
    warnings += [f"the snapshot has the alarm {alarm}; it is cleared" for alarm in snapshot.alarms]
    return warnings


def _version_warnings(record: Record | None, hosts: Mapping[str, EtcdHost]) -> list[str]:
    """Warn of objects that another minor version of the API server has stored, and this one may not read."""
    old = parse(record.kubernetes) if record else None
    for name, host in hosts.items():
        new = host.kubernetes
        if old and new and old.line != new.line:
            unknown = "any more" if old.line < new.line else "yet"
            versions = f"the snapshot is of Kubernetes {old}, the API server of {name} is {new}"
            return [f"{versions}: it cannot read objects in API versions that {new} does not know {unknown}"]
    return []


# ---- afterwards -------------------------------------------------------------------------------------------------


def failed_early(run: str) -> bool:
    """Whether a restore failed before etcd was started on the restored data, so that it can be undone at once."""
    contents = journal.read(runs.directory(run))
    return contents.plan.kind == planner.KIND and not planner.begun(contents.plan, contents.previous)


def cleanup_plan(app: Connection, name: str, kind: str, confirm: Callable[[str, Plan], Plan]) -> Plan:
    """Return the plan that deletes the old data of a run, and use its cluster. Refuse a run that has not succeeded.

    `kind` is the command that started it, and `confirm` makes the plan.
    """
    run = journal.read(runs.directory(runs.resolve(name)))
    if run.plan.kind != kind:
        raise BadUsage(f"{run.run} is no run of `etcd {kind}`", remedy="orchestrator runs")
    if run.last == "released" or not run.ended:
        raise Refused(f"{run.run} has not succeeded, so its old data are still needed", remedy="orchestrator runs")
    app.use_cluster_of_run(run)
    return confirm(run.run, run.plan)
