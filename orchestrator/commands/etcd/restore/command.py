"""Prepare a restore of etcd: verify the snapshot, check the cluster, run a test restore, and build the plan."""

from __future__ import annotations

import contextlib
import re
import secrets
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from orchestrator import suggest
from orchestrator.accepting import accept_flag, accepted_names
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.inventory import runs_on
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.etcd.drill import command as drills
from orchestrator.commands.etcd.preflight import check as preflight
from orchestrator.commands.etcd.restore import downtime
from orchestrator.commands.etcd.restore import plan as planner
from orchestrator.commands.etcd.restore.encryption import require_decryption
from orchestrator.commands.etcd.restore.hosts import (
    control_plane,
    members_without_host,
    read_hosts,
    refuse_hosts_of_other_cluster,
    skip_hint,
)
from orchestrator.commands.etcd.restore.kubeadm_version_steps import plan_version
from orchestrator.commands.etcd.restore.origin import OTHER_CLUSTER, origin_warnings, refuse_other_cluster
from orchestrator.commands.etcd.restore.steps import CompareStates, StageData, WaitForQuorum
from orchestrator.commands.etcd.restore.summary import restore_summary
from orchestrator.engine import journal, runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, BadUsage, Refused
from orchestrator.kube.versions import parse
from orchestrator.maintenance.backup_store import records
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.backups.decryption import check as decryption
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, default_directory, open_verified
from orchestrator.maintenance.backups.snapshot_steps import STAGING, recorded_hosts
from orchestrator.maintenance.backups.steps import staged_files
from orchestrator.maintenance.components.static_pod_steps import RESTORE, SERVERS
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import (
    OLD_ADDRESS,
    EtcdHost,
    manifests_to_put_back,
    refuse_foreign_data,
    refuse_services,
)
from orchestrator.maintenance.etcd.members import is_corrupt, quorum, serves
from orchestrator.maintenance.snapshot_format.contents import kubeadm_configuration
from orchestrator.maintenance.snapshot_format.snapshot import Snapshot

#: Added to the live revision if it is known, to cover what clients have seen since it was read.
MARGIN = 1_000_000

ONE_MEMBER = "one-member-lost"
ACCEPTABLE = (OTHER_CLUSTER, ONE_MEMBER, decryption.ACCEPT, preflight.ACCEPT)
#: The default of --data-dir. etcd's tutorials use this path.
NEW_PATH = "/var/lib/etcd-from-backup"
_PATH = re.compile(r"(/[A-Za-z0-9][A-Za-z0-9._-]*){2,}")


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    name: str  # a recorded snapshot, or a file
    dead: tuple[str, ...] = ()  # control plane nodes that are permanently gone
    accept: tuple[str, ...] = ()  # the values of --accept; see `ACCEPTABLE`
    target: str = ""  # a new directory for the restored data; "" to replace the old data


@dataclass(frozen=True, slots=True)
class PreparedPlan:
    """A plan that passed all checks."""

    name: str  # the plan's name, by which `clear` finds its files
    plan: Plan
    warnings: tuple[str, ...]  # what the operator needs to know before the run starts
    summary: str  # the text above the confirmation, without the cluster's name

    def summary_for(self, cluster: str) -> str:
        """Return the text above the confirmation."""
        return f"Cluster {cluster}: {self.summary}"


def prepare(
    app: Connection, library: Repository, options: RestoreOptions, say: Callable[[str], None], *, drill: bool
) -> PreparedPlan:
    """Run all safety checks, and build the plan. With `drill`, also test the snapshot on a temporary etcd.

    An unreachable control plane node blocks the restore, because it would come back with its old data.
    """
    options = replace(options, accept=accepted_names(options.accept, ACCEPTABLE))
    if options.target and not _PATH.fullmatch(options.target):
        raise BadUsage(f'invalid --data-dir "{options.target}"', remedy=f"use a path such as {NEW_PATH}")
    name = runs.new_id(planner.KIND, app.clock.wall())
    with cleared_after_error(name):
        # The snapshot comes first: while the API is down, its record lists the control plane nodes.
        say("Verifying the snapshot")
        file = f"{STAGING}/{name}{records.DATA}"
        verified = _stage_locally(library, options.name, default_directory() / file)
        snapshot, record = verified.snapshot, verified.record
        everyone, api_answers = read_hosts(app, verified, options.dead, say)
        everyone = etcds.mark_strays(everyone)  # an undo must never start from a stray's data
        refuse_unfinished(app.reader, "etcd restore", everyone)
        # Every host that does not use an external etcd must have a member.
        hosts = {name: host for name, host in everyone.items() if not host.external}

        # All checks come before the test restore, which takes longest.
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
            warnings += require_decryption(app, verified, everyone, say, drill=drill)
        if drill:
            say(f"Testing the snapshot on {names[0]}")
            drills.try_restore(app, default_directory() / file, snapshot, names[0], trailer=verified.trailer)

        # Checked after the test restore: if an API server is down, the plan stops static pods differently.
        static = [name for name, host in everyone.items() if host.servers and SERVERS[0] not in host.units]
        serving = run_all(static, lambda node: parse_api(reader.ask(node, queries.API, "0"))[1] is not None)
        places, apart = app.machines.places(), not any(host.stacked for host in hosts.values())
        control_planes = [
            control_plane(host, places[name], api_serves=serving.get(name, False), apart=apart)
            for name, host in everyone.items()
        ]
        configuration = kubeadm_configuration(verified.path, trailer=verified.trailer)
        version, about_version = plan_version(reader, everyone, configuration)
        warnings += about_version
        bump = _revision_bump(hosts, snapshot, _highest_restored_revision(app))
        source = _healthiest(hosts)
        restored = StageData.Params(
            plan=name,
            cluster_name=_cluster_name(app, record, configuration, api_answers=api_answers),
            file=file,
            cluster=planner.initial_cluster(control_planes),
            token=f"restored-{secrets.token_hex(8)}",
            bump=bump,
            trailer=verified.trailer,
            target=options.target,
        )
        comparison = CompareStates.Params(
            before=f"{name}-before.db" if source else "",
            file=file,
            trailer=verified.trailer,
            snapshot=record.name if record else Path(options.name).name,
            shown=_diff_arguments(verified, library),
            dead=options.dead,
        )
        revision, around = snapshot.revision + bump, recorded_hosts(app, everyone)
        plan = planner.restore(
            control_planes,
            restored,
            comparison,
            revision=revision,
            source=source,
            hosts=around,
            moved=moved,
            version=version,
        )
        interrupted = downtime.workload_downtime(reader, verified) if api_answers else downtime.UNKNOWN
        summary = restore_summary(plan, verified, interrupted, accepted=options.accept, now=app.clock.wall())
        return PreparedPlan(name, plan, (*_warnings(options, source, snapshot, record, everyone), *warnings), summary)


@contextlib.contextmanager
def cleared_after_error(plan: str) -> Iterator[None]:
    """Delete a plan's staged files if the plan cannot be built."""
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
    """Return what to add to the snapshot's revision, so that it exceeds any revision that clients have seen.

    A kubelet that watches from a higher revision gets no events, and so starts and stops no pods.
    """
    live = [host.status.revision for host in hosts.values() if host.status]
    highest = max(snapshot.revision, restored_before, *live)
    # An etcd that lost its data starts again at revision 1, so its revision says nothing about the clients.
    is_current = len(live) == len(hosts) and max(live) == highest
    return highest - snapshot.revision + (MARGIN if is_current else planner.RAISED)


def _highest_restored_revision(app: Connection) -> int:
    """Return the highest revision that a restore from this machine gave the cluster; 0 if there was none."""
    steps = (step for run in runs_on(app.session) for step in run.plan.steps_of(WaitForQuorum.Params))
    return max((step.params.revision for step in steps), default=0)


def _healthiest(hosts: Mapping[str, EtcdHost]) -> str:
    """Return a node with a working member, preferably without a CORRUPT alarm; "" if there is none."""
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
    """Return the arguments that `etcd diff` needs to find the snapshot; none if it cannot read the file."""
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


def _cluster_name(app: Connection, record: Record | None, in_snapshot: str, *, api_answers: bool) -> str:
    """Return the name that the operator types to confirm: the kubeconfig context, as in other commands.

    Without one, it is kubeadm's name of the cluster, or else of the snapshot, whose configuration is `in_snapshot`.
    """
    if app.session.choice and app.session.choice.context:
        return app.session.choice.context
    if api_answers:
        with contextlib.suppress(ApiError):
            if configuration := app.reader.kubeadm_configuration():
                return cluster_name(configuration)
    if record:
        return record.cluster
    return cluster_name(in_snapshot) if in_snapshot else "this cluster"


# ---- safety checks ----------------------------------------------------------------------------------------------


def _by_hand() -> str:
    return f"restore by hand with `etcdutl snapshot restore`: {suggest.orchestrator('help disaster-recovery')}"


def _check_servers(hosts: Mapping[str, EtcdHost]) -> None:
    """Refuse unless both etcd and API servers were found, and this program can stop them."""
    for name, host in hosts.items():
        refuse_services(host)
        if host.loose:
            raise Refused(f"{name}: {host.loose[0]} is neither a static pod nor a systemd service", remedy=_by_hand())
    if all(host.external for host in hosts.values()):
        servers = next(iter(hosts.values())).servers
        raise Refused(f"no etcd host was found ({servers})", remedy=f"{etcds.NAME_HOSTS}\nor {_by_hand()}")
    if all(host.managed and not host.servers for host in hosts.values()):
        raise Refused(
            f"no API server was found on {', '.join(hosts)}, and a restore has to stop the API servers",
            remedy=f"for the control plane, {etcds.NAME_HOSTS}",
        )


def _gone_members(reader: ClusterReader, hosts: Mapping[str, EtcdHost], options: RestoreOptions) -> Sequence[str]:
    """Return the members that are permanently gone. Refuse if another has no known host: it would keep its old data."""
    if any(host.stacked for host in hosts.values()):
        return options.dead
    gone = members_without_host(reader, hosts)
    # --skip-node may be the name of the member's host, and a host that is gone cannot report its member's name.
    unnamed = [name for name in gone if name not in options.dead]
    if len(gone) > len(options.dead):
        raise Refused(
            f"the host of etcd member {unnamed[0]} ({gone[unnamed[0]]}) is unknown, so it would keep its old data",
            remedy=f"{etcds.NAME_HOSTS}\n{skip_hint(unnamed[0])}",
        )
    return list(gone)


def _check_hosts(hosts: Mapping[str, EtcdHost], snapshot: Snapshot) -> None:
    """Refuse if etcd on a host cannot be restored by this program."""
    for name, host in hosts.items():
        if not host.managed:
            what = "is neither a static pod nor a systemd service" if host.how else "was not found"
            raise Refused(f"{name}: etcd {what}", remedy=_by_hand())
        if host.moved:
            raise Refused(host.moved, remedy=OLD_ADDRESS)
        if not host.data or not host.name or not host.peer_urls:
            raise Refused(
                f"{name}: etcd's data directory or member name is unknown", remedy=f"check {host.settings} on {name}"
            )
        refuse_foreign_data(host)
        if host.flags.get("wal-dir"):
            raise Refused(f"{name}: etcd has a separate --wal-dir {host.flags['wal-dir']}", remedy=_by_hand())
        if host.service and "etcdctl" not in host.tools:
            raise Refused(f"{name} has no etcdctl, which a restore needs", remedy=host.install("etcdctl"))
        storage, version = parse(snapshot.storage or "3.5.0"), host.program
        if storage and version and version.line < storage.line:
            raise Refused(
                f"{name}: etcd {version} cannot read a snapshot with storage version {snapshot.storage}",
                remedy="upgrade the control plane first, or use an older snapshot",
            )


def _refuse_path(reader: ClusterReader, plan: str, hosts: Mapping[str, EtcdHost], target: str) -> None:
    """Refuse if a host cannot use the new data directory."""
    for name, host in hosts.items():
        if host.service:
            raise Refused(
                f"{name}: etcd is a systemd service, and a restore does not change {host.service.unit}",
                remedy="remove --data-dir-mode: the restore then swaps the data directory, and keeps the old one",
            )
        data = host.data
        on_host = host.manifest.data_dir if host.manifest else data  # this may be a symlink to `data`
        in_container = host.flags.get("data-dir", on_host)
        if in_container != on_host:
            raise Refused(
                f"{name}: etcd's container mounts {on_host} at {in_container}, unlike in kubeadm's manifest",
                remedy="remove --data-dir-mode: the restore then swaps the data directory, and keeps the manifest",
            )
        nested = f"{target}/".startswith(f"{data}/") or f"{data}/".startswith(f"{target}/")
        if nested or "occupied" in sections(reader.ask(name, RESTORE, plan, data, target)):
            why = f"it overlaps the current one, {data}" if nested else "it already exists"
            raise Refused(
                f"{name}: {target} cannot be the new data directory: {why}",
                remedy=f"choose another path, such as --data-dir {NEW_PATH if nested else target}-2",
            )
    first = next(iter(hosts))
    if not reader.layout(first).kubectl:
        raise Refused(
            f"{first} has no kubectl, which the restore needs to write the new directory to kubeadm-config",
            remedy=f"install kubectl on {first}, or remove --data-dir-mode",
        )


def _refuse_needless(hosts: Mapping[str, EtcdHost], gone: Sequence[str], options: RestoreOptions) -> None:
    """Refuse if a quorum is healthy and one member is lost: that member can be replaced, without a restore."""
    members = len(hosts) + len(gone)
    lost = [name for name, host in hosts.items() if not host.status or host.health] + list(gone)
    healthy = members - len(lost)
    if members >= 3 and quorum(members) <= healthy < members and ONE_MEMBER not in options.accept:
        raise Refused(
            f"etcd has quorum and needs no restore: {healthy} of {members} members are healthy, only {', '.join(lost)} "
            f"{'is' if len(lost) == 1 else 'are'} lost",
            remedy=f"replace the lost member instead: {suggest.orchestrator('etcd replace-member', lost[0])}\n"
            "or, to restore anyway and lose all later writes, run:",
            with_flags=[accept_flag(ONE_MEMBER)],
        )


# ---- warnings ---------------------------------------------------------------------------------------------------


def _warnings(
    options: RestoreOptions, source: str, snapshot: Snapshot, record: Record | None, hosts: Mapping[str, EtcdHost]
) -> list[str]:
    warnings = _version_warnings(record, hosts)
    warnings += [
        f"{node}: {manifest.component}.yaml is missing; the restore moves it back from {manifest.path}"
        " (cancel if that is an old copy)"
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
        warnings.append("no etcd member responds, so the current state cannot be backed up; the old data is kept")
    warnings += [f"{name} is skipped: it must never come back with its old etcd data" for name in options.dead]
    warnings += [f"the snapshot contains an alarm, which the restore clears: {alarm}" for alarm in snapshot.alarms]
    return warnings


def _version_warnings(record: Record | None, hosts: Mapping[str, EtcdHost]) -> list[str]:
    """Warn if the snapshot is from another minor version, whose objects the API server may be unable to read."""
    old = parse(record.kubernetes) if record else None
    for name, host in hosts.items():
        new = host.kubernetes
        if old and new and old.line != new.line:
            versions = f"the snapshot is from Kubernetes {old}, but {name} runs {new}"
            return [f"{versions}: objects in API versions that {new} does not support will be unreadable"]
    return []


# ---- afterwards -------------------------------------------------------------------------------------------------


def failed_early(run: str) -> bool:
    """Return whether a restore failed before etcd started on the restored data, so that it can be undone right away."""
    contents = journal.read(runs.directory(run))
    return contents.plan.kind == planner.KIND and not planner.begun(contents.plan, contents.history)
