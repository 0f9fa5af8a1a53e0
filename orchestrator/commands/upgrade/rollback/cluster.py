"""Prepare the rollback of one worker, or of all that the last upgrade has changed, on a cluster with kubeadm.

Without a node's name, no data is ever lost: etcd keeps its version if the older one could not read the data. Whatever
cannot be rolled back becomes a `Remainder`, and the rest is still planned.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NoReturn

from orchestrator.accepting import accept_flag
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import KubeadmBackup
from orchestrator.cluster.facts.manifest import value_at
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.chores.facts import NO_SOCKET_ANNOTATION_SINCE, SOCKET_ANNOTATION
from orchestrator.commands.upgrade.prepared import PreparedRollback, Remainder
from orchestrator.commands.upgrade.rollback import control_plane, history
from orchestrator.commands.upgrade.rollback.checks import (
    check_kubectl,
    check_kubelets,
    check_old_binaries,
    is_kubelet_down,
    read_host,
    with_broken_api_servers_first,
)
from orchestrator.commands.upgrade.rollback.cluster_plan import (
    ClusterRollback,
    ControlPlaneRollback,
    KubeletRollback,
    rollback,
)
from orchestrator.commands.upgrade.rollback.kubelet_steps import changed_kubelet_files, replaced_files_directory
from orchestrator.commands.upgrade.rollback.plan import KIND
from orchestrator.commands.upgrade.rollback.pod_steps import stuck_pods
from orchestrator.commands.upgrade.rollback.proxy_steps import has_proxy_of
from orchestrator.commands.upgrade.rollback.restore_point import (
    RestorePoint,
    check_backups,
    check_restore_point,
    choose_restore_point,
    find_manifests,
)
from orchestrator.commands.upgrade.rollback.settings import NodeManifests, SettingsChoice, read_manifests
from orchestrator.commands.upgrade.runtime.steps import SetPauseImage, UpgradeContainerd
from orchestrator.commands.upgrade.services.rollback_target import ROLLBACK_SKEW
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import attempt_all, merge_errors, run_all
from orchestrator.errors import BadUsage, FactUnreadable, HostError, Interrupted, OrchestratorError
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Skew, Version, kubelet_skew, minor
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm import shared_checks
from orchestrator.maintenance.kubeadm.edits import comparison_steps
from orchestrator.maintenance.kubeadm.edits.queries import read_host_settings
from orchestrator.maintenance.kubeadm.edits.settings import RUNTIME_ENDPOINT, UNITS
from orchestrator.maintenance.nodes.updates.package_steps import InstallUpdates, UpdateMachine
from orchestrator.maintenance.preflight import (
    CHECKS_STOPPED,
    CLUSTER,
    Check,
    Finding,
    Severity,
    accept_flags,
    findings_text,
    refuse_unaccepted,
    unaccepted,
)
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import count

FINISHED_UPGRADE = Check(
    "FinishedUpgrade",
    Severity.ERROR,
    "`upgrade rollback --yes` would revert an upgrade that has finished, or that changed a node over a day ago; "
    "the exit code is 2",
)
NO_OLDER_VERSION = Check("NoOlderVersion", Severity.FORBIDDEN, "nothing shows which version a node had before")
_RECENT_S = 24 * 3600.0
_COMMAND = "upgrade rollback"
#: What stays on a host after a rollback -> the steps that do it.
_HOST_CHANGES = {
    "the OS updates": (InstallUpdates.name, UpdateMachine.name),
    "the newer containerd": (UpgradeContainerd.name,),
    "containerd's new pause image": (SetPauseImage.name,),
}


@dataclass(frozen=True, slots=True)
class _Host:
    """A node whose host was read."""

    node: Node
    facts: HostFacts
    backups: tuple[KubeadmBackup, ...]
    copies: history.Copies

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def newest(self) -> Version | None:
        return max(history.versions_on(self.facts), default=None)

    def has_repository_of_newer(self, version: Version) -> bool:
        """Whether an upgrade has switched the repository, and has then failed to install anything."""
        is_switched = any(file.used and minor(version) in file.minors for file in self.facts.repository_files)
        return is_switched and self.newest is not None and self.newest.major_minor < version.major_minor


@dataclass(frozen=True, slots=True)
class _UpgradedCluster:
    """What a rollback is planned from."""

    nodes: tuple[Node, ...]
    hosts: Mapping[str, _Host]
    unreachable: Mapping[str, OrchestratorError]
    upgrades: Sequence[Contents]  # this machine's journals, the newest first

    @property
    def control_planes(self) -> list[_Host]:
        return [host for host in self.hosts.values() if host.node.control_plane]

    @property
    def stopped_upgrade(self) -> Contents | None:
        last = next((run for run in self.upgrades if run.history.has_started), None)
        return last if last and not last.ended else None


def prepare_worker(
    app: Connection, nodes: Sequence[Node], worker: str, options: MaintenanceOptions, say: Callable[[str], None]
) -> PreparedRollback:
    """Plan the rollback of a worker to the version before its last upgrade."""
    # Another node that a stopped upgrade has cordoned returns to service if its kubelet is unchanged.
    wanted = [node for node in nodes if node.name == worker or node.control_plane or _stopped_run_of(node)]
    cluster = _read_cluster(app, nodes, wanted)
    if worker in cluster.unreachable:
        raise cluster.unreachable[worker]
    host = cluster.hosts[worker]
    upgraded_to = _version_to_leave(cluster, [host])
    if not _was_changed(host, upgraded_to):
        raise _nothing_to_roll_back(f"{worker} does not have {upgraded_to}, the version of the last upgrade")
    target = _kubelet_rollback(cluster, host, upgraded_to)
    if target is None:
        raise _nothing_to_roll_back(f"there is no sign of an older version than {upgraded_to} on {worker}")
    refuse_unaccepted(_check_worker(cluster, host, target.to), options.accept, "the rollback")
    request = ClusterRollback(upgraded_to=upgraded_to, workers=(target,))
    return _prepared(app, cluster, request, options, say, remainders=[])


def prepare_last_upgrade(
    app: Connection,
    nodes: Sequence[Node],
    options: MaintenanceOptions,
    choice: SettingsChoice,
    say: Callable[[str], None],
) -> PreparedRollback:
    """Plan the rollback of all nodes that have the version of the last upgrade, as far as that is safe."""
    say(f"Checking {count(len(nodes), 'host')}")
    cluster = _read_cluster(app, nodes, nodes)
    if not cluster.hosts:
        raise merge_errors(list(cluster.unreachable.values()))
    upgraded_to = _version_to_leave(cluster, list(cluster.hosts.values()))
    changed = [host for host in cluster.hosts.values() if _was_changed(host, upgraded_to)]
    planes = [host for host in changed if _has_upgraded_control_plane(host, upgraded_to)]

    workers, of_nodes = _choose_workers(cluster, [host for host in changed if host not in planes], upgraded_to)
    request = ClusterRollback(upgraded_to=upgraded_to, workers=workers)
    request, of_control_plane = _with_control_plane(app, cluster, request, planes, options, choice, say)

    if not request.nodes:
        _refuse_everything(cluster, [*of_nodes, *of_control_plane])
    if app.settings.yes and not FINISHED_UPGRADE.is_accepted(choice.accept):
        _refuse_finished_upgrade(cluster, changed, upgraded_to, app.clock.wall())
    remainders = [
        *(_refused(finding.where, finding) for finding in (*_unreachable(cluster), *of_nodes)),
        *(_refused("the control plane", finding) for finding in of_control_plane),
        *_kept_components(cluster, request),
        *_earlier_changes(cluster, request),
    ]
    return _prepared(app, cluster, request, options, say, remainders=remainders)


# ---- what the upgrade has changed ------------------------------------------------------------------------------------


def _read_cluster(app: Connection, nodes: Sequence[Node], wanted: Sequence[Node]) -> _UpgradedCluster:
    def read(name: str) -> _Host:
        facts, backups = read_host(app.reader, name, queries.EXAMINE)
        return _Host(by_name[name], facts, backups, comparison_steps.read_all(app.reader, name))

    by_name = {node.name: node for node in wanted}
    outcomes = attempt_all(by_name, read)
    if errors := [each.error for each in outcomes if each.error and not isinstance(each.error, HostError)]:
        raise merge_errors(errors)
    return _UpgradedCluster(
        nodes=tuple(nodes),
        hosts={outcome.item: outcome.value for outcome in outcomes if outcome.value},
        unreachable={outcome.item: outcome.error for outcome in outcomes if outcome.error},
        upgrades=runs.journals_of("upgrade", app.session.server),
    )


def _version_to_leave(cluster: _UpgradedCluster, hosts: Sequence[_Host]) -> Version:
    """Return the newest version on the hosts, or that of their last upgrade if it has been rolled back already."""
    upgrades = [run for run in cluster.upgrades if any(host.name in run.plan.nodes() for host in hosts)]
    path = history.last_upgrade_versions((directory for host in hosts for directory in host.copies), upgrades)
    stopped = cluster.stopped_upgrade
    installed = [version for host in hosts for version in history.versions_to_leave(host.facts, stopped)]
    if not installed:
        raise _nothing_to_roll_back(f"kubeadm is not installed on {names([host.name for host in hosts])}")
    return max([*installed, *path[:1]])


def _was_changed(host: _Host, upgraded_to: Version) -> bool:
    return host.newest == upgraded_to or host.has_repository_of_newer(upgraded_to)


def _has_upgraded_control_plane(host: _Host, upgraded_to: Version) -> bool:
    versions = {host.facts.kubeadm, *history.control_plane_versions(host.facts)}
    return host.node.control_plane and upgraded_to in versions


def _stopped_run_of(node: Node) -> str:
    """Return the upgrade or rollback that has left the node cordoned; "" if there is none."""
    run = node.cordon.run if node.unschedulable and node.cordon else ""
    return run if run and runs.kind_of(run) in ("upgrade", KIND) else ""


def _refuse_finished_upgrade(
    cluster: _UpgradedCluster, changed: Sequence[_Host], upgraded_to: Version, now: float
) -> None:
    """Keep a script that means a trial, or one failed run, from also reverting work that was finished."""

    def is_old(host: _Host) -> bool:
        upgrades = [run for run in cluster.upgrades if host.name in run.plan.nodes()]
        return now - history.last_activity(host.copies, upgrades) > _RECENT_S

    if not cluster.stopped_upgrade and not any(map(_stopped_run_of, cluster.nodes)):
        why = f"there is no trial, and no upgrade to {upgraded_to} is known to have stopped"
    elif old := [host.name for host in changed if is_old(host)]:
        why = f"this would also roll back {names(old)}, which no upgrade has changed within a day"
    else:
        return
    raise BadUsage(
        f"{why}; nothing was changed",
        remedy=f"to see what the rollback would do: {suggest.orchestrator(_COMMAND, '--dry-run')}",
        with_flags=(accept_flag(FINISHED_UPGRADE.name),),
    )


def _nothing_to_roll_back(why: str) -> BadUsage:
    return BadUsage(f"nothing to roll back: {why}", remedy=f"to see the versions: {suggest.orchestrator('status')}")


def _no_older_version(where: str, why: str) -> Finding:
    """Return the same as a finding, because other nodes may have something to roll back."""
    err = _nothing_to_roll_back(why)
    return NO_OLDER_VERSION.finding(where, str(err), err.remedy)


# ---- workers ---------------------------------------------------------------------------------------------------------


def _choose_workers(
    cluster: _UpgradedCluster, hosts: Sequence[_Host], upgraded_to: Version
) -> tuple[tuple[KubeletRollback, ...], list[Finding]]:
    """Return the rollbacks of those hosts that pass their checks, and the findings that block the others."""
    workers, blocking = [], []
    for host in hosts:
        target = _kubelet_rollback(cluster, host, upgraded_to)
        if target is None:
            blocking.append(_no_older_version(host.name, f"there is no sign of an older version than {upgraded_to}"))
        elif findings := list(_check_worker(cluster, host, target.to)):
            blocking += findings
        else:
            workers.append(target)
    return tuple(workers), blocking


def _check_worker(cluster: _UpgradedCluster, host: _Host, to: Version) -> Iterator[Finding]:
    yield from check_old_binaries(host.facts, to)
    for plane in cluster.control_planes:
        server = plane.facts.api_server_version
        if kubelet_skew(str(to), str(server)) is Skew.TOO_OLD:
            yield ROLLBACK_SKEW.finding(
                host.name,
                f"kubelet {to} is too old for the API server on {plane.name} ({server})",
                f"roll back the control plane first: {suggest.orchestrator(_COMMAND)}",
            )
            return


def _kubelet_rollback(cluster: _UpgradedCluster, host: _Host, upgraded_to: Version) -> KubeletRollback | None:
    """Choose the version and the files that a node returns to; None if no older version is known."""
    kubelets = history.kubelet_versions(host.facts)
    originals, to = history.copy_before(upgraded_to, host.copies) or ("", None)
    to = to or _version_without_copy(cluster, host, upgraded_to)
    if to is None:
        return None
    announced = host.copies[originals].announced if originals else ()
    return KubeletRollback(
        host.name,
        to,
        changes_kubelet=kubelets != {to},
        uses_packages=host.facts.install_method != "files",
        originals=originals,
        units=tuple(each.path[0] for each in announced if each.target == UNITS and each.path),
    )


def _version_without_copy(cluster: _UpgradedCluster, host: _Host, upgraded_to: Version) -> Version | None:
    """Return the kubelet that the node still has, or had in a journal, or else the control plane's previous version."""
    if older := [version for version in history.kubelet_versions(host.facts) if version < upgraded_to]:
        return min(older)
    if in_journal := history.kubelet_before(upgraded_to, host.name, cluster.upgrades):
        return in_journal
    backed_up = (backup.kubernetes_version for plane in cluster.control_planes for backup in plane.backups)
    return max((version for version in backed_up if version and version < upgraded_to), default=None)


def _announce_kubelet_files(
    reader: ClusterReader, workers: Sequence[KubeletRollback], plan_name: str, say: Callable[[str], None]
) -> None:
    copies = {each.node: f"{each.originals}/files" for each in workers if each.originals}
    changed = run_all(copies, lambda node: changed_kubelet_files(reader, node, copies[node]))
    if files := sorted({file for found in changed.values() for file in found}):
        nodes = names([node for node, found in changed.items() if found])
        lines = [f"Restoring on {nodes}, as before the upgrade:", *(f"  {file}" for file in files)]
        say("\n".join([*lines, f"The replaced files stay in {replaced_files_directory(plan_name)}"]))


# ---- the control plane -----------------------------------------------------------------------------------------------


def _with_control_plane(
    app: Connection,
    cluster: _UpgradedCluster,
    request: ClusterRollback,
    planes: Sequence[_Host],
    options: MaintenanceOptions,
    choice: SettingsChoice,
    say: Callable[[str], None],
) -> tuple[ClusterRollback, tuple[Finding, ...]]:
    """Add all upgraded control plane nodes to the request, or else return the findings that block any of them."""
    if not planes:
        return request, ()
    reader = app.reader
    control_planes = tuple(node.name for node in cluster.nodes if node.control_plane)
    if unreachable := [name for name in control_planes if name in cluster.unreachable]:
        remedy = f"fix that, then: {suggest.orchestrator(_COMMAND)}"
        return request, (shared_checks.HOST_UNKNOWN.finding(CLUSTER, f"cannot reach {names(unreachable)}", remedy),)
    if not any(host.backups or host.copies or _has_mixed_versions(host) for host in planes):
        return request, (_no_older_version(CLUSTER, "no control plane node has kubeadm's backups of an upgrade"),)
    reverted = {*(each.node for each in request.workers), *(host.name for host in planes)}
    staying = [node for node in cluster.nodes if node.name not in reverted]
    etcd = read_members(reader, control_planes)
    order = with_broken_api_servers_first(reader, [host.name for host in planes])

    checked, blocking = _check_control_plane(app, [cluster.hosts[name] for name in order], staying, etcd, choice, say)
    if blocking:
        return request, blocking

    nodes: list[ControlPlaneRollback] = []
    for host, point, manifests in checked:
        node_request = replace(
            control_plane.describe(host.node, host.facts, point, manifests, options, choice, say),
            control_planes=control_planes,
            takes_snapshot=bool(etcd.statuses) and not nodes,
            updates_kubeadm_config=host.name == order[-1],
        )
        nodes.append(ControlPlaneRollback(host.name, point.version, point.target, node_request))
    try:
        reverts_proxy = has_proxy_of(reader, order[-1], str(request.upgraded_to))
    except FactUnreadable:
        reverts_proxy = True  # its step finds out, once the API server is back
    request = replace(
        request,
        control_plane_kubelets=tuple(_early_kubelets(cluster, nodes)),
        control_plane_nodes=tuple(nodes),
        reverts_proxy=reverts_proxy,
    )
    return request, ()


def _check_control_plane(
    app: Connection,
    hosts: Sequence[_Host],
    staying: Sequence[Node],
    etcd: EtcdFacts,
    choice: SettingsChoice,
    say: Callable[[str], None],
) -> tuple[list[tuple[_Host, RestorePoint, NodeManifests]], tuple[Finding, ...]]:
    """Return what each host returns to, and the findings that block. The `staying` nodes keep their kubelets."""
    reader = app.reader
    checked = []
    findings: list[Finding] = []
    messages: list[str] = []  # they describe the rollback, so they are only shown if it can take place
    for host in hosts:
        if no_backups := list(check_backups(host.facts, host.backups)):
            findings += no_backups
            continue
        point = choose_restore_point(host.facts, host.backups, etcd, messages.append, keeps_data=True)
        remedy = f"fix or remove those nodes, then: {suggest.orchestrator(_COMMAND)}"
        findings += (
            replace(skew, remedy=remedy) for skew in check_kubelets(staying, point.version, "the control plane")
        )
        try:
            findings += check_restore_point(reader, host.facts, point, etcd)
            manifests = read_manifests(reader, host.name, point.version, point.manifest_paths)
            findings += control_plane.check_node(app, host.facts, manifests, choice, messages.append)
            if host is hosts[-1]:
                findings += check_kubectl(reader, host.name, point.version)
            checked.append((host, point, manifests))
        except OrchestratorError as err:
            # If the control plane stays anyway, an error in a further check must not stop the workers' rollback.
            if isinstance(err, Interrupted) or not unaccepted(findings, choice.accept):
                raise
            findings.append(CHECKS_STOPPED.finding(host.name, str(err).removeprefix(f"{host.name}: "), err.remedy))
    blocking = unaccepted(dict.fromkeys(findings), choice.accept)
    if not blocking:
        for message in messages:
            say(message)
    return checked, blocking


def _has_mixed_versions(host: _Host) -> bool:
    return len(history.versions_on(host.facts)) > 1


def _early_kubelets(cluster: _UpgradedCluster, nodes: Sequence[ControlPlaneRollback]) -> Iterator[KubeletRollback]:
    """Yield the kubelets that would be newer than an API server that they use, once the first node is rolled back."""
    for each in nodes[1:]:
        facts = cluster.hosts[each.node].facts
        is_newer = any(version.major_minor > each.to.major_minor for version in history.kubelet_versions(facts))
        if is_newer and not facts.uses_own_api_server:
            yield KubeletRollback(each.node, each.to, changes_kubelet=True, uses_packages=each.request.uses_packages)


# ---- where the rollback ends -----------------------------------------------------------------------------------------


def _unreachable(cluster: _UpgradedCluster) -> Iterator[Finding]:
    for name, err in cluster.unreachable.items():
        text = str(err).removeprefix(f"{name}: ")
        yield shared_checks.HOST_UNKNOWN.finding(name, text, err.remedy, override_flags=err.with_flags)


def _refuse_everything(cluster: _UpgradedCluster, blocking: Sequence[Finding]) -> NoReturn:
    """Raise an error with the problems of all nodes, none of which can be rolled back."""
    if cluster.unreachable:  # it keeps the exit code of a host's error
        err = merge_errors(list(cluster.unreachable.values()))
        if others := [finding for finding in blocking if finding.check != shared_checks.HOST_UNKNOWN.name]:
            err.add_note("The other nodes cannot be rolled back either:")
            for line in findings_text(others, accepted=()).splitlines():
                err.add_note(line)
        raise err
    if any(finding.check != NO_OLDER_VERSION.name for finding in blocking):
        refuse_unaccepted(blocking, accepted=(), what="the rollback")
    raise _nothing_to_roll_back("there is no trial, and no upgrade is known to be in place")


def _refused(what: str, finding: Finding) -> Remainder:
    """Say that a finding keeps a node, or the control plane, at the new version."""
    subject = what if finding.where in (what, CLUSTER) else f"{what}: {finding.where}"
    lines = [f"{subject}: {finding.text}", *(f"  {line}" for line in finding.detail.splitlines())]
    flags = accept_flags([finding])
    with_flags = f"\nor add {' '.join(flags)}" if flags else ""
    return Remainder("\n".join(lines), advice=finding.remedy + with_flags, is_refused=True)


def _kept_components(cluster: _UpgradedCluster, request: ClusterRollback) -> Iterator[Remainder]:
    """Yield etcd and CoreDNS, if they keep a version that the upgrade has given them."""
    etcd_versions = {host.name: _etcd_version(host) for host in cluster.control_planes}
    oldest = min(filter(None, etcd_versions.values()), default=None)
    for each in request.control_plane_nodes:
        host, current = cluster.hosts[each.node], etcd_versions[each.node]
        if current is None or each.request.etcd_version:
            continue
        target = find_manifests(host.facts, host.backups)
        advice = f"no action is needed: Kubernetes {each.to} works with it"
        if target and target.etcd_version:
            if len(etcd_versions) == 1:
                advice += f"\nto go back to its old data instead, see: {suggest.orchestrator('help rollback')}"
            yield Remainder(f"etcd stays at {current}, because {target.etcd_version} cannot read its data", advice)
            break
        if current != oldest:
            yield Remainder(f"etcd stays at {current} on {each.node}: its old manifest is gone", advice)
    if request.reverts_proxy:
        yield Remainder("CoreDNS keeps its version")


def _etcd_version(host: _Host) -> Version | None:
    version = host.facts.manifests["etcd"].version if "etcd" in host.facts.manifests else None
    return replace(version, vendor="") if version else None


def _earlier_changes(cluster: _UpgradedCluster, request: ClusterRollback) -> Iterator[Remainder]:
    """Yield what else the last run has changed: earlier minor versions on its path, and the operating system."""
    last = next((run for run in cluster.upgrades if run.history.has_started), None)
    if last is None:
        return
    if earlier := [version for version in history.last_upgrade_versions((), [last]) if version < request.upgraded_to]:
        advice = f"to go back further, repeat this afterwards: {suggest.orchestrator(_COMMAND)}"
        yield Remainder(f"the upgrade to {earlier[-1]}: a rollback goes back one version", advice)
    for change, actions in _HOST_CHANGES.items():
        changed = (step.node for step in last.plan.steps() if step.action in actions and step.id in last.history)
        if nodes := list(dict.fromkeys(changed)):
            yield Remainder(f"{change} on {names(nodes)}")


def _removed_annotations(reader: ClusterReader, request: ClusterRollback) -> Iterator[Remainder]:
    """Yield the nodes that return to a kubeadm which reads their runtime's socket from an annotation."""
    affected = [each.node for each in request.nodes if each.to.major_minor < NO_SOCKET_ANNOTATION_SINCE]
    if request.upgraded_to.major_minor < NO_SOCKET_ANNOTATION_SINCE:
        return
    nodes_by_socket = defaultdict(list)
    for node, settings in run_all(affected, lambda name: read_host_settings(reader, name)).items():
        if socket := value_at(settings.instance_config, *RUNTIME_ENDPOINT):
            nodes_by_socket[socket].append(node)
    for socket, nodes in nodes_by_socket.items():
        annotate = suggest.kubectl("annotate --overwrite node", *nodes, f"{SOCKET_ANNOTATION}={socket}")
        text = "the annotation that kubeadm 1.34 has removed from the nodes. Before you run an older kubeadm there:"
        yield Remainder(text, str(annotate))


# ---- the plan --------------------------------------------------------------------------------------------------------


def _prepared(
    app: Connection,
    cluster: _UpgradedCluster,
    request: ClusterRollback,
    options: MaintenanceOptions,
    say: Callable[[str], None],
    *,
    remainders: Sequence[Remainder],
) -> PreparedRollback:
    """Say what is unusual about the rollback, and build its plan."""
    request = _with_state_of_nodes(app, cluster, request, options)
    for name in sorted(request.down):
        say(f"{name} is not drained: its kubelet is down, so its pods cannot terminate")
    for name, pods in request.stuck_pods.items():
        say(f"These pods fail on {name}, and are deleted despite their PDBs: {names(pods)}")
    safeguards = read_safeguards(app.reader, options.settings, cluster.nodes)
    for finding in safeguards.findings:
        say(f"warning: {finding.text}")
    _announce_kubelet_files(app.reader, request.workers, options.name, say)
    if no_copy := [each.node for each in request.workers if not each.originals]:
        remainders = [*remainders, Remainder(f"the kubelet's configuration on {names(no_copy)}: there is no old copy")]
    remainders = [*remainders, *_removed_annotations(app.reader, request)]
    plan = rollback(request, replace(options, safeguards=safeguards))
    to = max(each.to for each in request.nodes)
    return PreparedRollback(to, plan, losses=(), api_address=options.api_address, remainders=tuple(remainders))


def _with_state_of_nodes(
    app: Connection, cluster: _UpgradedCluster, request: ClusterRollback, options: MaintenanceOptions
) -> ClusterRollback:
    """Add the nodes and pods that the upgrade has broken, and the cordons that the rollback removes."""
    reader = app.reader
    is_down = run_all(request.out_of_service, lambda name: is_kubelet_down(reader, cluster.hosts[name].node))
    drained = [name for name, down in is_down.items() if not down]
    stuck = run_all(drained, lambda name: stuck_pods(reader, name, options.drain_params, app.clock.wall()))
    cordons = {}
    for name, host in cluster.hosts.items():
        ends_with_old_kubelet = name in is_down or request.upgraded_to not in history.kubelet_versions(host.facts)
        if ends_with_old_kubelet and (run := _stopped_run_of(host.node)):
            cordons[name] = run
    return replace(
        request,
        # The broken ones first, because each drain needs room on the others.
        workers=tuple(sorted(request.workers, key=lambda each: (not is_down.get(each.node), each.node not in cordons))),
        control_planes=tuple(node.name for node in cluster.nodes if node.control_plane),
        down=frozenset(is_down).difference(drained),
        stuck_pods={name: pods for name, pods in stuck.items() if pods},
        inherited_cordons=cordons,
        stopped_upgrade=cluster.stopped_upgrade,
        reachable=frozenset(cluster.hosts),
    )
