"""Work on a cluster's only control plane node while its API server is down."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import SAVED, nodes_of_run, runs_on, saved_nodes
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiUnreachable, Locked
from orchestrator.features import run_kind
from orchestrator.kube.kubeconfig import reaching
from orchestrator.kube.model import Node

#: An older run may not know all current control plane nodes.
RECENT_S = 86400.0


def use_ssh_like(app: Connection, run: Contents) -> None:
    """Reach hosts by SSH if the run did."""
    if run.meta.get("ssh"):
        app.settings = replace(app.settings, ssh=True)


@dataclass(frozen=True, slots=True)
class CachedCluster:
    """A cluster with one control plane node, whose API server is down."""

    nodes: tuple[Node, ...]  # the control plane node, and the nodes whose kubelet version is known
    unreachable: tuple[str, ...]  # nodes whose hosts did not respond
    source: str  # where the node list comes from, for messages
    no_upgrade_in_progress: bool  # no upgrade is in progress, so control plane nodes may have joined since


def load_cached_cluster(app: Connection, node: str, why: ApiUnreachable, say: Callable[[str], None]) -> CachedCluster:
    """Return the cluster whose only control plane node is `node`. Kubelet versions are read from the hosts.

    Raise `why`, the error of the API request, if the nodes are unknown, if there are other control plane nodes, or if
    the API server is not down.
    """
    from orchestrator.cluster.facts import queries  # noqa: PLC0415  slow to import, and each command saves its nodes
    from orchestrator.cluster.facts.host import parse_api, parse_host  # noqa: PLC0415

    run = _run_that_recorded(node, runs_on(app.session))
    nodes = saved_nodes(app.session)
    source = SAVED
    control_planes = {n.name for n in nodes if n.control_plane}
    if run and node not in {n.name for n in nodes}:
        nodes = nodes_of_run(run)
        source = run.run
        control_planes = set(run.plan.control_planes)
    if control_planes != {node}:
        why.add_note(_why_not_only_control_plane(node, {n.name for n in nodes}, control_planes))
        raise why
    if active_run := runs.active_run(app.session.server):
        raise Locked(f"run {active_run} is in progress on that cluster", remedy="stop it with Ctrl-C, then try again")
    if run:
        use_ssh_like(app, run)
    app.session.answered = True  # so that an API server that comes back gets its time to start
    app.machines.add_nodes([n for n in nodes if n.addresses])
    _, served_version = parse_api(app.reader.ask(node, queries.API, queries.CHECK_ONCE))
    if served_version:
        why.add_note(f"the API server responds on {node} itself; check the network path to {app.session.server}")
        raise why
    say(f"the API is down ({why}); using the nodes from {source}: {', '.join(n.name for n in nodes)}")
    say("no node will be drained, cordoned or uncordoned")

    def kubelet_version(other_node: Node) -> str:
        host = parse_host(other_node.name, app.reader.ask(other_node.name, queries.HOST_VERSIONS))
        running_and_installed = (host.running, host.kubelet)
        return str(max((v for v in running_and_installed if v), default=""))

    answers = attempt_all([n for n in nodes if n.name != node], kubelet_version)
    reachable = [replace(a.item, kubelet_version=a.value) for a in answers if a.value is not None]
    unreachable = tuple(a.item.name for a in answers if a.error)
    control_plane = next(n for n in nodes if n.name == node)
    return CachedCluster(
        (control_plane, *reachable),
        unreachable,
        source,
        no_upgrade_in_progress=run is None or not _in_progress(app, run, node),
    )


def _run_that_recorded(node: str, among: Iterable[Contents]) -> Contents | None:
    """Return the first run that recorded all nodes of its cluster, including this one."""
    complete = (run for run in among if run_kind(run.plan.kind).knows_all_nodes)
    return next((run for run in complete if node in run.meta.get(runs.HOSTS, {})), None)


def _in_progress(app: Connection, run: Contents, node: str) -> bool:
    """Whether a recent run started to change that control plane node, and has not finished."""
    begun = any(s.node == node and s.action.startswith("kubeadm.") and s.id in run.history for s in run.plan.steps())
    return begun and not run.ended and app.clock.wall() - run.started < RECENT_S


def _why_not_only_control_plane(node: str, nodes: Collection[str], control_planes: Collection[str]) -> str:
    """Explain why `node` is not known to be the only control plane node."""
    if node in control_planes:
        others = ", ".join(sorted(set(control_planes) - {node}))
        return f"there are other control plane nodes: {others}; find out why their API servers are down"
    if node in nodes:
        return f"{node} is not a control plane node; those are: {', '.join(sorted(control_planes))}"
    other = _run_that_recorded(node, runs.journals())
    if other is None:
        manual = suggest.orchestrator("help rollback")
        return f"this machine has no saved address for {node}; to roll back manually, see: {manual}"
    instruction = reaching(other.meta.get("kubeconfig") or (), other.meta.get("context") or "")
    return (
        f"run {other.run} used {node} in the cluster at {other.meta.get('server')}; to use that cluster, {instruction}"
    )
