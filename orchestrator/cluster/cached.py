"""Work on a cluster's only control plane node while its API server is down.

`upgrade rollback` needs this after an upgrade has broken that server. The nodes cannot be listed, so they come from
what this machine has kept: the node list that an earlier command saved, or the journal of a run.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import SAVED, nodes_of_run, runs_on, saved_nodes
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiUnreachable, Locked
from orchestrator.features import run_kind
from orchestrator.kube.kubeconfig import selection_hint
from orchestrator.kube.model import Node
from orchestrator.messages import suggest
lazy from orchestrator.cluster.facts import host, queries

#: An older run may not know all current control plane nodes.
MAX_TRUSTED_RUN_AGE_S = 86400.0


def reuse_ssh_settings(app: Connection, run: Contents) -> None:
    """Reach hosts by SSH if the run did."""
    if run.meta.get("ssh"):
        app.settings = replace(app.settings, ssh=True)


@dataclass(frozen=True, slots=True)
class CachedCluster:
    """A cluster with one control plane node, whose API server is down."""

    nodes: tuple[Node, ...]  # the control plane node, and the nodes whose kubelet version is known
    unreachable: tuple[str, ...]  # nodes whose hosts did not respond
    source: str  # where the node list comes from, for messages
    node_list_may_be_stale: bool  # control plane nodes may have joined since the list was saved


@dataclass(frozen=True, slots=True)
class _KnownNodes:
    nodes: tuple[Node, ...]
    control_planes: set[str]
    source: str

    @property
    def names(self) -> list[str]:
        return [node.name for node in self.nodes]


def load_cached_cluster(
    app: Connection, control_plane: str, api_error: ApiUnreachable, say: Callable[[str], None]
) -> CachedCluster:
    """Return the cluster whose only control plane node has this name. Kubelet versions are read from the hosts.

    Raise `api_error` if the nodes are unknown, if there are other control plane nodes, or if the API server is up.
    """
    run = _run_that_recorded(control_plane, runs_on(app.session))
    known = _known_nodes(app, control_plane, run)
    if known.control_planes != {control_plane}:
        api_error.add_note(_why_not_only_control_plane(control_plane, known.names, known.control_planes))
        raise api_error
    if active_run := runs.active_run(app.session.server):
        raise Locked(f"run {active_run} is in progress on that cluster", remedy="stop it with Ctrl-C, then try again")

    if run:
        reuse_ssh_settings(app, run)
    app.session.expects_api = True  # so that an API server that comes back gets its time to start
    app.machines.add_nodes([node for node in known.nodes if node.addresses])
    if _api_responds_on(app, control_plane):
        api_error.add_note(
            f"the API server responds on {control_plane} itself; check the network path to {app.session.server}"
        )
        raise api_error

    say(f"the API is down ({api_error}); using the nodes from {known.source}: {', '.join(known.names)}")
    say("no node will be drained, cordoned or uncordoned")
    return _read_cluster(app, known, control_plane, run)


def _known_nodes(app: Connection, control_plane: str, run: Contents | None) -> _KnownNodes:
    """Return the saved node list, or the run's if only that one includes the control plane node."""
    saved = saved_nodes(app.session)
    if run and not any(node.name == control_plane for node in saved):
        return _KnownNodes(nodes_of_run(run), set(run.plan.control_planes), source=run.run)
    return _KnownNodes(saved, {node.name for node in saved if node.control_plane}, source=SAVED)


def _read_cluster(app: Connection, known: _KnownNodes, control_plane: str, run: Contents | None) -> CachedCluster:
    """Complete the known nodes with the kubelet versions of the workers."""
    workers = [node for node in known.nodes if node.name != control_plane]
    reads = attempt_all(workers, lambda worker: _read_kubelet_version(app, worker.name))
    reachable = [replace(read.item, kubelet_version=read.value) for read in reads if read.value is not None]
    control_plane_node = next(node for node in known.nodes if node.name == control_plane)
    # An upgrade lists the nodes when it starts, so the list counts as current while a recent one is unfinished.
    is_upgrading = run is not None and _is_upgrading(app, run, control_plane)
    return CachedCluster(
        nodes=(control_plane_node, *reachable),
        unreachable=tuple(read.item.name for read in reads if read.error),
        source=known.source,
        node_list_may_be_stale=not is_upgrading,
    )


def _api_responds_on(app: Connection, node: str) -> bool:
    _, served_version = host.parse_api(app.reader.ask(node, queries.API, queries.CHECK_ONCE))
    return bool(served_version)


def _read_kubelet_version(app: Connection, node: str) -> str:
    """Return the newer of the running and the installed version; "" if the host has neither."""
    facts = host.parse_host(node, app.reader.ask(node, queries.HOST_VERSIONS))
    versions = [version for version in (facts.running_kubelet_version, facts.kubelet) if version]
    return str(max(versions, default=""))


def _run_that_recorded(node: str, among: Iterable[Contents]) -> Contents | None:
    """Return the first run that recorded all nodes of its cluster, including this one."""
    complete = (run for run in among if run_kind(run.plan.kind).records_all_hosts)
    return next((run for run in complete if node in run.meta.get(runs.HOSTS, {})), None)


def _is_upgrading(app: Connection, run: Contents, node: str) -> bool:
    """Whether a recent run started to change that control plane node, and has not finished."""
    kubeadm_steps = (step for step in run.plan.steps() if step.node == node and step.action.startswith("kubeadm."))
    has_started = any(step.id in run.history for step in kubeadm_steps)
    if not has_started or run.ended:
        return False
    return app.clock.wall() - run.started < MAX_TRUSTED_RUN_AGE_S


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
    instruction = selection_hint(other.meta.get("kubeconfig") or (), other.meta.get("context") or "")
    return (
        f"run {other.run} used {node} in the cluster at {other.meta.get('server')}; to use that cluster, {instruction}"
    )
