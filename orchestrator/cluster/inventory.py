"""What this machine remembers about a cluster's hosts, for when the API server is down. See `topology`.

Each command that reads the node list saves it in `clusters/ID.json` of the state directory. Hosts that are not nodes,
such as those of an external etcd, are saved in `clusters/ID.hosts`. Runs also record their hosts in their journals.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.formats.decoding import decoder
from orchestrator.kube.model import Node
from orchestrator.local.paths import is_file, replace_file
from orchestrator.transport.locate import network_address, provider_of

if TYPE_CHECKING:
    from orchestrator.kube.session import Session

SAVED = "the saved node list"  # what messages call the file
CONTROL_PLANE = "control-plane"
WORKER = "worker"
_NODES_SUFFIX = ".json"
_OTHER_HOSTS_SUFFIX = ".hosts"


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


def save_nodes(session: Session, nodes: Sequence[Node]) -> None:
    """Save the node list if it has changed. A file that cannot be written does not fail the command."""
    if not nodes:  # an API server whose etcd lost its data lists none, and that is when the saved list is needed
        return
    _write(session, nodes, _NODES_SUFFIX)


def _write(session: Session, nodes: Sequence[Node], suffix: str) -> None:
    saved = map(_to_saved, nodes)
    content = msgspec.json.format(msgspec.json.encode(SavedCluster(session.server, tuple(saved))))
    with contextlib.suppress(OSError, RuntimeError):  # RuntimeError: this user has no home directory
        path = path_of(session).with_suffix(suffix)
        if is_file(path) and path.read_bytes() == content:
            return
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(path, content)


def _to_saved(node: Node) -> SavedNode:
    role = CONTROL_PLANE if node.control_plane else WORKER
    return SavedNode(node.name, network_address(node), role, provider_of(node), node.boot_id)


class NodeListSaver:
    """Saves the node lists that one process reads, except those that would not change the file."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._last: Sequence[Node] = ()
        self._ca_sha256 = ""  # a new CA means a new file

    def save(self, nodes: Sequence[Node]) -> None:
        """Save the list, unless it is the same as the last one."""
        ca_sha256 = self._session.ca_sha256
        if ca_sha256 != self._ca_sha256 or not _same_nodes(self._last, nodes):
            save_nodes(self._session, nodes)
        self._last, self._ca_sha256 = nodes, ca_sha256


def _same_nodes(old_nodes: Sequence[Node], new_nodes: Sequence[Node]) -> bool:
    if len(old_nodes) != len(new_nodes):
        return False
    # During a run, unchanged nodes are the same objects, and need no comparison.
    return all(old is new or _to_saved(old) == _to_saved(new) for old, new in zip(old_nodes, new_nodes, strict=True))


def saved_nodes(session: Session) -> tuple[Node, ...]:
    """Return the saved node list. It is empty if there is none, or if it is damaged."""
    return _read(session, _NODES_SUFFIX)


def _read(session: Session, suffix: str) -> tuple[Node, ...]:
    if not session.server:
        return ()
    try:
        saved = decoder(SavedCluster).decode(path_of(session).with_suffix(suffix).read_bytes())
    except OSError, RuntimeError, msgspec.MsgspecError:
        return ()
    return tuple(map(_from_saved, saved.nodes))


def _from_saved(saved: SavedNode) -> Node:
    node = node_at(saved.name, saved.address, saved.provider_id, control_plane=saved.role == CONTROL_PLANE)
    return replace(node, boot_id=saved.boot_id)


def save_other_hosts(session: Session, hosts: Sequence[Node]) -> None:
    """Save the hosts that run part of the control plane but are not nodes. Most clusters need no such file."""
    if hosts or saved_other_hosts(session):
        _write(session, hosts, _OTHER_HOSTS_SUFFIX)


def saved_other_hosts(session: Session) -> tuple[Node, ...]:
    """Return the saved hosts that are not nodes."""
    return _read(session, _OTHER_HOSTS_SUFFIX)


def node_at(name: str, host: str, provider_id: str = "", *, control_plane: bool) -> Node:
    """Return a node of which only the address and the role are known."""
    return replace(Node.at(name, host, provider_id), roles=(CONTROL_PLANE,) if control_plane else ())


def is_of_cluster(run: Contents, session: Session) -> bool:
    """Return whether a run belongs to this cluster, not to an earlier one at its URL. Old runs have only the URL."""
    run_ca = run.meta.get(runs.CA_SHA256)
    session_ca = session.ca_sha256
    has_other_ca = run_ca and session_ca and run_ca != session_ca
    return run.meta.get("server") == session.server and not has_other_ca


def runs_on(session: Session) -> Iterator[Contents]:
    """Yield the runs on this cluster that recorded its hosts, the newest first."""
    with_hosts = (run for run in runs.journals() if run.meta.get(runs.HOSTS))
    return (run for run in with_hosts if session.server and is_of_cluster(run, session))


def nodes_of_run(run: Contents) -> tuple[Node, ...]:
    """Return the nodes that a run recorded."""
    control_planes = run.plan.control_planes
    return tuple(
        node_at(name, *address_and_provider, control_plane=name in control_planes)
        for name, address_and_provider in run.meta[runs.HOSTS].items()
    )


def nodes_of_runs(session: Session) -> dict[str, Node]:
    """Return each node that a run on this cluster recorded, from the newest such run."""
    nodes: dict[str, Node] = {}
    oldest_first = reversed(list(runs_on(session)))
    for run in oldest_first:
        for node in nodes_of_run(run):
            nodes[node.name] = node
    return nodes
