"""Prepare the way back for a host whose components are services: the programs that its upgrade kept."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_at_work
from orchestrator.cluster.facts.services import API_SERVER, COMPONENTS, ETCD, ClusterServices
from orchestrator.cluster.inventory import runs_on, use_ssh_like
from orchestrator.cluster.topology import Topology, discover_offline
from orchestrator.engine import runs
from orchestrator.errors import ApiUnreachable, Locked, Refused
from orchestrator.upgrade.services import facts
from orchestrator.upgrade.services import plan as planner
from orchestrator.upgrade.services.command import read_layout, with_leaders
from orchestrator.upgrade.services.steps import SwitchParams
from orchestrator.upgrade.services.way_back import way_back
from orchestrator.upgrade.situation import select_hosts

if TYPE_CHECKING:
    from orchestrator.cluster.connection import Connection
    from orchestrator.drain.maintenance_plan import MaintenanceOptions
    from orchestrator.engine.plan import Plan
    from orchestrator.kube.model import Node
    from orchestrator.kube.versions import Version


def prepare(
    app: Connection, host: str, nodes: Sequence[Node] | None, options: MaintenanceOptions, say: Callable[[str], None]
) -> tuple[Version, Plan] | None:
    """Return the version that a host goes back to, and the plan; None if this is a matter for kubeadm's backups.

    `nodes` is None if no API server answers.
    """
    reader, found = app.reader, _find(app, host, nodes)
    by_kubeadm = not found.of(API_SERVER)
    if by_kubeadm and host not in found.of(ETCD):
        return None
    if host in found.unreached:
        raise Refused(f"{host} cannot be asked: {found.unreached[host][0]}", remedy=found.unreached[host][1])
    select_hosts(tuple(found.hosts), [host])
    layout, etcd = read_layout(reader, found, [host], (ETCD,) if by_kubeadm else COMPONENTS)
    # On a control plane of kubeadm, etcd is meant only while its own upgrade is not complete.
    versions = {placed.service.running for placed in layout.of(ETCD)}
    if by_kubeadm and found.hosts[host].node and len(versions) == 1 and None not in versions:
        return None
    if running := parse_at_work(reader.ask(host, queries.KEPT)):
        raise Refused(
            f"{host}: commands still run there: {', '.join(running)}",
            remedy="wait; or find their run with `orchestrator runs`, and continue it: `orchestrator resume RUN`",
        )
    if nodes is None:
        say("no API server answers: nothing is drained, and cordons stay as they are")
    else:
        layout = with_leaders(reader, layout)
    back = way_back(layout, host, etcd, nodes or ())
    if back.note:
        say(back.note)
    paths = [path for placed in back.services for path in placed.tools.values()]
    tools = facts.parse_programs(reader.ask(host, facts.PROGRAMS, *paths))
    kept = [path for path, tool in tools.items() if back.to in tool.kept]
    return back.to, planner.rollback(layout, back.services, back.to, kept, options, away=nodes is None)


def _find(app: Connection, host: str, nodes: Sequence[Node] | None) -> ClusterServices:
    """Find the services if the cluster is not kubeadm's, or the last upgrade from this machine switched some there."""
    run = next((run for run in runs_on(app.session) if run.plan.kind == "upgrade"), None)
    switched = run is not None and any(step.node == host for step in run.plan.steps_of(SwitchParams))
    if nodes is not None:
        has_services = switched or not app.reader.kubeadm_configuration()
        return Topology(app, tuple(nodes)).services() if has_services else ClusterServices()
    if run is None or not switched:
        return ClusterServices()
    if busy := runs.active_run(app.session.server):
        raise Locked(f"{busy} is at work on that cluster", remedy="stop it with Ctrl-C, and try again")
    use_ssh_like(app, run)
    app.session.answered = True  # so that an API server that comes back gets its time to start
    return discover_offline(app, ApiUnreachable("no API server answers", remedy="")).services()
