"""Find the hosts of a cluster and read their certificates, even if the API server rejects all clients."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from urllib.parse import urlsplit

import msgspec

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.inventory import node_at
from orchestrator.cluster.topology import Topology, discover
from orchestrator.commands.certificates import queries
from orchestrator.commands.certificates.facts import CaKind, HostCertificates, PemCertificate, parse_certificates
from orchestrator.commands.certificates.steps import read_host
from orchestrator.decoding import decoder
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiError, BadUsage, OrchestratorError, OtherMachine, Refused
from orchestrator.kube import wire
from orchestrator.kube.model import Node
from orchestrator.maintenance.site.survey import read_pods
from orchestrator.text import names
from orchestrator.transport.locate import destination_of


@dataclass(slots=True)
class Survey:
    """The hosts of a cluster."""

    nodes: dict[str, Node] = field(default_factory=dict)  # including hosts that are not nodes
    hosts: dict[str, HostCertificates] = field(default_factory=dict)
    unreached: dict[str, OrchestratorError] = field(default_factory=dict)
    skipped: set[str] = field(default_factory=set)
    listed: bool = False  # an API server has listed the nodes, so none is missing

    @property
    def control_planes(self) -> list[HostCertificates]:
        """The reachable kubeadm control plane nodes."""
        return [host for _, host in sorted(self.hosts.items()) if host.is_control_plane]

    def read(self, app: Connection, nodes: Iterable[Node], skip: Collection[str]) -> None:
        """Read the hosts that have not been read yet."""
        new = {node.name: node for node in nodes if node.name not in self.nodes}
        self.nodes |= new
        self.skipped |= new.keys() & set(skip)
        asked = [node for node in new.values() if node.name not in skip]
        for outcome in attempt_all(asked, lambda node: _read(app, node)):
            if outcome.value:
                self.hosts[outcome.item.name] = outcome.value
            elif outcome.error:
                self.unreached[outcome.item.name] = outcome.error


def _read(app: Connection, node: Node) -> HostCertificates:
    app.machines.add_nodes([node])
    host = read_host(app.reader, node.name)
    if not node.boot_id and not destination_of(node) and host.kubelet_name not in ("", node.name):
        raise OtherMachine(
            f"the address of {node.name} leads to {host.kubelet_name}",
            remedy=f"check `Host {node.name}` in ~/.ssh/config",
        )
    return host


def _in_any_boot(nodes: Iterable[Node]) -> tuple[Node, ...]:
    """Drop the boot IDs, which locked-out kubelets cannot update. Hosts are then identified by their certificates."""
    return tuple(replace(node, boot_id="") for node in nodes)


def survey(app: Connection, named: Sequence[str], skip: Collection[str], say: Callable[[str], None]) -> Survey:
    """Read all hosts except those to `skip`. `named` is `--via`, which only matters without the API."""
    cluster, found = discover(app, named), Survey()
    if cluster.api_error:
        _read_without_api(cluster, found, skip, cluster.api_error, say)
    else:
        found.listed = True
        found.read(app, cluster.nodes, skip)
        if not _has_only_static_pods(found):
            with contextlib.suppress(ApiError):
                found.read(app, cluster.services(all_nodes=False).places.values(), skip)
    if unknown := sorted(set(skip) - found.skipped):
        raise BadUsage(
            f'invalid --skip-node "{unknown[0]}": not found', remedy=f"the nodes are {names(list(found.nodes), 20)}"
        )
    return found


def _has_only_static_pods(found: Survey) -> bool:
    """Return whether API servers and etcd are on the nodes, so that no other host has certificates."""
    return any("etcd" in host.flags or host.rancher for host in found.hosts.values())


def _read_without_api(
    cluster: Topology, found: Survey, skip: Collection[str], why: ApiError, say: Callable[[str], None]
) -> None:
    """Start with the control plane nodes from `--via` and the saved list. They know the nodes, or etcd's members."""
    app, saved = cluster.app, _in_any_boot(cluster.nodes)
    if not cluster.hosts:
        why.remedy = "to continue over SSH, pass a control plane node with --via [USER@]HOST"
        raise why
    say(f"the API is unavailable ({why}); continuing over SSH")
    found.read(app, [_identify(app, host) for host in _in_any_boot(cluster.named)], skip)
    found.read(app, (node for node in saved if node.control_plane), skip)
    _refuse_other_cluster(app, found)
    if nodes := next(filter(None, (list_nodes(app, host.node) for host in found.control_planes)), ()):
        gone = found.unreached.keys() - {node.name for node in nodes}
        found.unreached = {name: err for name, err in found.unreached.items() if name not in gone}
        found.read(app, nodes, skip)
        for node in nodes:
            found.nodes[node.name] = replace(found.nodes[node.name], ready=node.ready, labels=node.labels)
        found.listed = True
    else:
        found.read(app, saved, skip)
        if not saved:
            found.read(app, _members(app, found), skip)
    found.read(app, cluster.other_hosts, skip)
    _refuse_other_cluster(app, found)


def _identify(app: Connection, host: Node) -> Node:
    """Return a `--via` host under its node name, which is in its kubelet's certificate."""
    return replace(host, name=_read(app, host).kubelet_name or host.name)


def list_nodes(app: Connection, control_plane: str) -> tuple[Node, ...]:
    """List the nodes with a control plane node's API server and admin.conf; none if those do not work."""
    answer = sections(app.reader.ask(control_plane, queries.NODES))
    try:
        listed = decoder(wire.ListObject[wire.NodeObject]).decode(answer.text("nodes"))
    except msgspec.MsgspecError:
        return ()
    return _in_any_boot(node.fact() for node in listed.items or ())


def _members(app: Connection, found: Survey) -> list[Node]:
    """Find the control plane nodes in etcd's database file. kubeadm names each member after its node."""
    answers = (
        sections(app.reader.ask(host.node, queries.MEMBERS, pod.data_dir))
        for host in found.control_planes[:1]
        for pod in read_pods(app.reader, host.node)
        if pod.path.endswith("/etcd.yaml")
    )
    lines = [line.split() for answer in answers for line in answer.text("members").splitlines()]
    return [node_at(words[1], urlsplit(words[0]).hostname or "", control_plane=True) for words in lines if words[1:]]


def _refuse_other_cluster(app: Connection, found: Survey) -> None:
    """Raise unless all nodes trust the kubeconfig's CA or, without one, the CA of the first control plane node."""
    known: tuple[PemCertificate, ...] = ()
    whose = f"context {app.session.choice.context}"
    with contextlib.suppress(ApiError):
        known = parse_certificates(app.session.identities.ca_pem.decode(errors="replace"))
    for first in found.control_planes[:1]:
        if not known and (file := first.file(first.in_pki(CaKind.CLUSTER.public))):
            known, whose = file.chain, first.node
    for host in found.control_planes:  # during a replacement, the cluster has two
        both = parse_certificates("".join(host.replacement.public.get(f"cluster.{age}", "") for age in ("old", "new")))
        known += both if any(certificate.is_among(known) for certificate in both) else ()
    for host in found.hosts.values():
        if known and (host.kubelet_name or host.is_control_plane) and not host.trusts(known):
            raise Refused(
                f"{host.node} does not trust the CA of {whose}: it belongs to a different cluster, or the CA was "
                "replaced",
                remedy=f"check --context and --via, get a new kubeconfig, or pass --skip-node {host.node}",
            )
