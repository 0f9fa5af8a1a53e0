"""Prepare the rollback of a trial: restore the old version, and keep all data in etcd.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.emulation import Trial
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import KubeadmBackup
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.prepared import PreparedRollback
from orchestrator.commands.upgrade.rollback.checks import (
    check_kubectl,
    check_kubelets,
    read_host,
    with_broken_api_servers_first,
)
from orchestrator.commands.upgrade.rollback.control_plane import check_node
from orchestrator.commands.upgrade.rollback.settings import SettingsChoice, read_manifests
from orchestrator.commands.upgrade.rollback.trial_plan import TrialRollback, rollback
from orchestrator.commands.upgrade.trial import facts, record
from orchestrator.commands.upgrade.trial.facts import TrialRollbackNode
from orchestrator.engine.parallel import attempt_all, merge_errors
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.preflight import (
    Finding,
    refuse_unaccepted,
)
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.transport.locate import network_address, provider_of


def prepare(
    app: Connection,
    nodes: Sequence[Node],
    only_node: str,
    options: MaintenanceOptions,
    *,
    detour: bool | None,
    choice: SettingsChoice,
    say: Callable[[str], None],
) -> PreparedRollback | None:
    """Plan the rollback of `only_node`, or else of all control plane nodes. Return None if there is no trial.

    `detour` redirects new connections while an API server restarts. If it is None, the trial's own option applies.
    """
    reader = app.reader
    control_planes = tuple(each.name for each in nodes if each.control_plane)
    configuration = reader.kubeadm_configuration()
    outcomes = attempt_all(control_planes, lambda control_plane: read_host(reader, control_plane, queries.EXAMINE))
    hosts_and_backups = {outcome.item: outcome.value for outcome in outcomes if outcome.value}
    hosts = {control_plane: host for control_plane, (host, _) in hosts_and_backups.items()}
    trial = facts.find_trial(configuration, hosts.values())
    if trial is None:
        return None
    if errors := [outcome.error for outcome in outcomes if outcome.error]:
        raise merge_errors(errors)

    selected = (only_node,) if only_node else control_planes
    order = with_broken_api_servers_first(reader, selected)
    nodes_to_roll_back = _rollback_targets(order, nodes, hosts_and_backups, trial)
    to = min(each.version for each in nodes_to_roll_back)

    others_are_rolled_back = all(_runs_minor_version(host, to) for name, host in hosts.items() if name not in selected)

    def findings() -> Iterator[Finding]:
        yield from check_kubelets(nodes, to, "the cluster")
        for each in nodes_to_roll_back:
            if each.without_backup:
                say(f"{each.name}: kubeadm's backup is missing; using the current manifests with {each.version} images")
            manifests = read_manifests(reader, each.name, each.version, each.manifests, each.without_backup)
            yield from check_node(app, hosts[each.name], manifests, choice, say)
        if others_are_rolled_back:
            yield from check_kubectl(reader, nodes_to_roll_back[0].name, to)

    refuse_unaccepted(findings(), choice.accept, "the rollback")

    if detour is None:
        detour = _trial_used_detour(reader, control_planes, trial)
    request = TrialRollback(
        options.name,
        control_planes,
        tuple(nodes_to_roll_back),
        snapshot_node=_snapshot_node(reader, [hosts[each.name] for each in nodes_to_roll_back]),
        ends_trial=others_are_rolled_back,
        detour=detour and len(control_planes) > 1,
        keep_settings=choice.keeps,
        api_address=options.api_address,
    )
    return PreparedRollback(to, rollback(request), losses=(), api_address=options.api_address)


def _trial_used_detour(reader: ClusterReader, control_planes: tuple[str, ...], trial: Trial) -> bool:
    """Return whether the trial redirected API clients; True if it recorded no options."""
    options = record.read_options(reader, control_planes, trial)
    return options.redirect_api_clients if options else True


def _rollback_targets(
    names: Sequence[str],
    nodes: Sequence[Node],
    hosts_and_backups: Mapping[str, tuple[HostFacts, Sequence[KubeadmBackup]]],
    trial: Trial,
) -> list[TrialRollbackNode]:
    """Choose the old version and the manifests for each of the named nodes."""
    nodes_by_name = {node.name: node for node in nodes}
    targets = []
    for name in names:
        host, backups = hosts_and_backups[name]
        target = facts.rollback_target(host, backups, trial.emulated)
        targets.append(_with_location(target, nodes_by_name[name]))
    return targets


def _snapshot_node(reader: ClusterReader, hosts: Sequence[HostFacts]) -> str:
    """Return the first of these hosts that runs etcd; "" if there is none, or etcd does not respond."""
    etcd_nodes = [host.node for host in hosts if "etcd" in host.components]
    return etcd_nodes[0] if etcd_nodes and read_members(reader, etcd_nodes).statuses else ""


def _with_location(target: TrialRollbackNode, node: Node) -> TrialRollbackNode:
    return replace(target, address=network_address(node), provider=provider_of(node))


def _runs_minor_version(host: HostFacts, to: Version) -> bool:
    return host.api_server_version is not None and host.api_server_version.major_minor == to.major_minor
