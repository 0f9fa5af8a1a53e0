"""Find the hosts that the options select.

A systemd service, such as an external etcd, may run on a host that is not a node, so the selection is only final once
the services are discovered.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cli.node_selection import known_nodes
from orchestrator.cluster.facts.services import API_SERVER, ETCD, ClusterServices
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.errors import BadUsage
from orchestrator.kube.model import Node


def select_hosts(known: tuple[str, ...], names: Sequence[str]) -> tuple[str, ...]:
    """Return the named hosts in the order of `known`; all hosts if there are no names."""
    chosen = known_nodes(names, known)  # raises BadUsage for an unknown name
    return tuple(name for name in known if name in chosen) if names else known


def selected_nodes(options: UpgradeOptions, nodes: Sequence[Node]) -> tuple[str, ...]:
    """Return the Kubernetes nodes to upgrade, always listed in full."""
    node_names = tuple(node.name for node in nodes)
    names = _requested_names(options, nodes)
    if options.files and names:
        # --files also upgrades systemd services, whose hosts are discovered later. So reject no name yet.
        return tuple(name for name in node_names if name in names)
    return select_hosts(node_names, names)


def selected_hosts(options: UpgradeOptions, nodes: Sequence[Node], services: ClusterServices) -> tuple[str, ...]:
    """Return the hosts to upgrade, including those that are not nodes. () means all."""
    names = _requested_names(options, nodes)
    if not options.skipped:
        return names
    others = non_node_hosts(services, nodes)
    known_nodes(options.skipped, [*(node.name for node in nodes), *others])  # raises BadUsage for an unknown name
    if options.nodes:
        return names
    # On its own, `--skip-node` selects all other hosts, not only the other nodes.
    return names + tuple(name for name in others if name not in options.skipped)


def non_node_hosts(services: ClusterServices, nodes: Sequence[Node]) -> list[str]:
    """Return the hosts that the upgrade covers although they are not nodes, such as those of an external etcd."""
    if services.units_by_host(API_SERVER):
        hosts = [*services.hosts, *services.unreached]
    else:
        hosts = list(services.units_by_host(ETCD))
    node_names = {node.name for node in nodes}
    return [name for name in dict.fromkeys(hosts) if name not in node_names]


def _requested_names(options: UpgradeOptions, nodes: Sequence[Node]) -> tuple[str, ...]:
    """Apply `--skip-node`, and add the control plane nodes that `upgrade finish` always includes. () means all."""
    if not options.nodes and not options.skipped:
        return ()
    names = [name for name in options.nodes or (node.name for node in nodes) if name not in options.skipped]
    if options.trial_phase is TrialPhase.FINISH:
        control_planes = [node.name for node in nodes if node.control_plane]
        if skipped := [name for name in control_planes if name in options.skipped]:
            raise BadUsage(
                f"cannot skip {', '.join(skipped)}: a trial has to end on all control plane nodes",
                remedy="use --skip-node only for workers",
            )
        names += control_planes
    if not names:
        raise BadUsage("--skip-node leaves no node to upgrade", remedy="skip fewer nodes")
    return tuple(dict.fromkeys(names))
