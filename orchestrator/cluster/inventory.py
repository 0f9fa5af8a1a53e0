"""What this machine remembers about a cluster's hosts, for when the API server is down. See `topology`.

Each command that reads the node list saves it in `clusters/ID.json` of the state directory. Runs record their hosts
in their journals.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orchestrator import suggest
from orchestrator.decoding import decoder
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiUnreachable, Locked
from orchestrator.features import run_kind
from orchestrator.hosts.locate import network_address, provider_of
from orchestrator.kube.kubeconfig import reaching
from orchestrator.kube.model import Node
from orchestrator.paths import replace_file

if TYPE_CHECKING:
    from orchestrator.cluster.connection import Connection
    from orchestrator.kube.session import Session

SAVED = "the saved node list"
CONTROL_PLANE, WORKER = "control-plane", "worker"
#: An older run may not know all current control plane nodes.
RECENT_S = 86400.0
_OTHER_HOSTS = ".hosts"


class SavedNode(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node in the file."""

    name: str
    address: str
    role: str
    provider_id: str
    boot_id: str = ""  # older files have none


class SavedCluster(msgspec.Struct, frozen=True):
    """The contents of the file. `server` identifies the cluster for a human reader."""

    server: str
    nodes: tuple[SavedNode, ...]


def path_of(session: Session) -> Path:
    """Return a cluster's file. The cluster ID is derived from the server URL and the CA in the kubeconfig."""
    identity = hashlib.sha256(f"{session.server}\n{session.ca_sha256}".encode()).hexdigest()
    return runs.root().parent / "clusters" / f"{identity[:16]}.json"


def save_nodes(session: Session, nodes: Sequence[Node], suffix: str = ".json") -> None:
    """Save the node list if it has changed. A file that cannot be written does not fail the command."""
    saved = [
        SavedNode(n.name, network_address(n), CONTROL_PLANE if n.control_plane else WORKER, provider_of(n), n.boot_id)
        for n in nodes
    ]
    content = msgspec.json.format(msgspec.json.encode(SavedCluster(session.server, tuple(saved))))
    with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: this user has no home directory
        path = path_of(session).with_suffix(suffix)
        if path.is_file() and path.read_bytes() == content:
            return
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(path, content)


def saved_nodes(session: Session, suffix: str = ".json") -> tuple[Node, ...]:
    """Return the saved node list. It is empty if there is none, or if it is damaged."""
    if not session.server:
        return ()
    try:
        saved = decoder(SavedCluster).decode(path_of(session).with_suffix(suffix).read_bytes())
    except (OSError, RuntimeError, msgspec.MsgspecError):
        return ()
    return tuple(
        replace(node_at(n.name, n.address, n.provider_id, control_plane=n.role == CONTROL_PLANE), boot_id=n.boot_id)
        for n in saved.nodes
    )


def save_other_hosts(session: Session, hosts: Sequence[Node]) -> None:
    """Save the hosts that run part of the control plane but are not nodes. Most clusters need no such file."""
    if hosts or saved_other_hosts(session):
        save_nodes(session, hosts, _OTHER_HOSTS)


def saved_other_hosts(session: Session) -> tuple[Node, ...]:
    """Return the saved hosts that are not nodes."""
    return saved_nodes(session, _OTHER_HOSTS)


def node_at(name: str, host: str, provider_id: str = "", *, control_plane: bool) -> Node:
    """Return a node of which only the address and the role are known."""
    return replace(Node.at(name, host, provider_id), roles=(CONTROL_PLANE,) if control_plane else ())


def is_of_cluster(run: Contents, session: Session) -> bool:
    """Return whether a run belongs to this cluster, not to an earlier one at its URL. Old runs have only the URL."""
    run_ca, session_ca = run.meta.get(runs.CA_SHA256), session.ca_sha256
    same_ca = not run_ca or not session_ca or run_ca == session_ca
    return run.meta.get("server") == session.server and same_ca


def runs_on(session: Session) -> Iterator[Contents]:
    """Yield the runs on this cluster that recorded its hosts, the newest first."""
    return (
        run for run in runs.journals() if session.server and run.meta.get(runs.HOSTS) and is_of_cluster(run, session)
    )


def nodes_of_run(run: Contents) -> tuple[Node, ...]:
    """Return the nodes that a run recorded."""
    planes = run.plan.control_planes
    return tuple(node_at(name, *at, control_plane=name in planes) for name, at in run.meta[runs.HOSTS].items())


def nodes_of_runs(session: Session) -> dict[str, Node]:
    """Return each node that a run on this cluster recorded, from the newest such run."""
    nodes: dict[str, Node] = {}
    for run in runs_on(session):
        nodes = {node.name: node for node in nodes_of_run(run)} | nodes
    return nodes


def use_ssh_like(app: Connection, run: Contents) -> None:
    """Reach hosts by SSH if the run did."""
    if run.meta.get("ssh"):
        app.settings = replace(app.settings, ssh=True)


@dataclass(frozen=True, slots=True)
class CachedCluster:
    """A cluster with one control plane node, whose API server is down."""

    nodes: tuple[Node, ...]  # the control plane node, and the nodes whose kubelet version is known
    unseen: tuple[str, ...]  # nodes whose hosts did not respond
    source: str  # where the node list comes from, for messages
    over: bool  # no upgrade is in progress, so control plane nodes may have joined since


def load_cached_cluster(app: Connection, node: str, why: ApiUnreachable, say: Callable[[str], None]) -> CachedCluster:
    """Return the cluster whose only control plane node is `node`. Kubelet versions are read from the hosts.

    Raise `why`, the error of the API request, if the nodes are unknown, if there are other control plane nodes, or if
    the API server is not down.
    """
    from orchestrator.cluster.facts import queries  # noqa: PLC0415  slow to import, and each command saves its nodes
    from orchestrator.cluster.facts.host import parse_api, parse_host  # noqa: PLC0415

    run = _run_that_knows(node, runs_on(app.session))
    nodes, source = saved_nodes(app.session), SAVED
    planes = {n.name for n in nodes if n.control_plane}
    if run and node not in {n.name for n in nodes}:
        nodes, source, planes = nodes_of_run(run), run.run, set(run.plan.control_planes)
    if planes != {node}:
        why.add_note(_why_not_alone(node, {n.name for n in nodes}, planes))
        raise why
    if busy := runs.active_run(app.session.server):
        raise Locked(f"run {busy} is in progress on that cluster", remedy="stop it with Ctrl-C, then try again")
    if run:
        use_ssh_like(app, run)
    app.session.answered = True  # so that an API server that comes back gets its time to start
    app.machines.add_nodes([n for n in nodes if n.addresses])
    if parse_api(app.reader.ask(node, queries.API, "0"))[1]:
        why.add_note(f"the API server responds on {node} itself; check the network path to {app.session.server}")
        raise why
    say(f"the API is down ({why}); using the nodes from {source}: {', '.join(n.name for n in nodes)}")
    say("no node will be drained, cordoned or uncordoned")

    def kubelet_version(one: Node) -> str:
        host = parse_host(one.name, app.reader.ask(one.name, queries.LOOK))
        return str(max((v for v in (host.running, host.kubelet) if v), default=""))

    answers = attempt_all([n for n in nodes if n.name != node], kubelet_version)
    seen = [replace(a.item, kubelet_version=a.value) for a in answers if a.value is not None]
    unseen = tuple(a.item.name for a in answers if a.error)
    plane = next(n for n in nodes if n.name == node)
    return CachedCluster((plane, *seen), unseen, source, over=run is None or not _in_progress(app, run, node))


def _run_that_knows(node: str, among: Iterable[Contents]) -> Contents | None:
    """Return the first run that recorded all nodes of its cluster, including this one."""
    complete = (run for run in among if run_kind(run.plan.kind).knows_all_nodes)
    return next((run for run in complete if node in run.meta.get(runs.HOSTS, {})), None)


def _in_progress(app: Connection, run: Contents, node: str) -> bool:
    """Whether a recent run started to change that control plane node, and has not finished."""
    begun = any(s.node == node and s.action.startswith("kubeadm.") and s.id in run.previous for s in run.plan.steps())
    return begun and not run.ended and app.clock.wall() - run.started < RECENT_S


def _why_not_alone(node: str, nodes: Collection[str], planes: Collection[str]) -> str:
    """Explain why `node` is not known to be the only control plane node."""
    if node in planes:
        others = ", ".join(sorted(set(planes) - {node}))
        return f"there are other control plane nodes: {others}; find out why their API servers are down"
    if node in nodes:
        return f"{node} is not a control plane node; those are: {', '.join(sorted(planes))}"
    other = _run_that_knows(node, runs.journals())
    if other is None:
        manual = suggest.orchestrator("help rollback")
        return f"this machine has no saved address for {node}; to roll back manually, see: {manual}"
    way = reaching(other.meta.get("kubeconfig") or (), other.meta.get("context") or "")
    return f"run {other.run} used {node} in the cluster at {other.meta.get('server')}; to use that cluster, {way}"
