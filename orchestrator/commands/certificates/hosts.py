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
from orchestrator.commands.certificates.facts import (
    CaKind,
    CertificateFile,
    HostCertificates,
    PemCertificate,
    parse_certificates,
)
from orchestrator.commands.certificates.steps import read_host
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiError, BadUsage, OrchestratorError, OtherMachine, Refused
from orchestrator.formats.decoding import decoder
from orchestrator.kube import wire
from orchestrator.kube.model import Node
from orchestrator.maintenance.kubeadm.site.survey import read_pods
from orchestrator.messages.text import names
from orchestrator.transport.locate import destination_of


@dataclass(slots=True)
class Survey:
    """The hosts of a cluster."""

    nodes: dict[str, Node] = field(default_factory=dict)  # every known machine, including external etcd hosts
    hosts: dict[str, HostCertificates] = field(default_factory=dict)  # the certificates of those that were read
    unreached: dict[str, OrchestratorError] = field(default_factory=dict)
    skipped: set[str] = field(default_factory=set)
    has_all_nodes: bool = False  # an API server has listed the nodes, so none is missing

    @property
    def control_planes(self) -> list[HostCertificates]:
        """The reachable kubeadm control plane nodes."""
        return [host for _, host in sorted(self.hosts.items()) if host.is_control_plane]

    @property
    def files(self) -> list[CertificateFile]:
        """The certificate files of all reachable hosts."""
        return [file for host in self.hosts.values() for file in host.files]

    def read(self, app: Connection, nodes: Iterable[Node], skip: Collection[str]) -> None:
        """Read the hosts that have not been read yet."""
        new = {node.name: node for node in nodes if node.name not in self.nodes}
        self.nodes |= new
        self.skipped |= new.keys() & set(skip)
        asked = [node for node in new.values() if node.name not in skip]
        for outcome in attempt_all(asked, lambda node: _read_and_verify(app, node)):
            if outcome.value:
                self.hosts[outcome.item.name] = outcome.value
            elif outcome.error:
                self.unreached[outcome.item.name] = outcome.error


def _read_and_verify(app: Connection, node: Node) -> HostCertificates:
    """Read a host. Without a boot ID or an explicit destination, its kubelet's certificate has to identify it."""
    app.machines.add_nodes([node])
    host = read_host(app.reader, node.name)
    is_identified = node.boot_id or destination_of(node)  # a boot ID is verified when the host is first contacted
    has_other_name = host.kubelet_name and host.kubelet_name != node.name
    if has_other_name and not is_identified:
        raise OtherMachine(
            f"the address of {node.name} leads to {host.kubelet_name}",
            remedy=f"check `Host {node.name}` in ~/.ssh/config",
        )
    return host


def _without_boot_ids(nodes: Iterable[Node]) -> tuple[Node, ...]:
    """Make `_read_and_verify` identify these hosts by their certificates.

    Their boot IDs may be stale: a kubelet that the API server rejects cannot report a reboot.
    """
    return tuple(replace(node, boot_id="") for node in nodes)


def survey_hosts(app: Connection, via: Sequence[str], skip: Collection[str], say: Callable[[str], None]) -> Survey:
    """Read all hosts except those to `skip`. `via` only matters without the API."""
    cluster = discover(app, via)
    survey = Survey()
    if cluster.api_error:
        _read_without_api(cluster, survey, skip, cluster.api_error, say)
    else:
        survey.has_all_nodes = True
        survey.read(app, cluster.nodes, skip)
        if not _has_stacked_etcd(survey):
            _read_external_hosts(cluster, survey, skip)
    if unknown := sorted(set(skip) - survey.skipped):
        raise BadUsage(
            f'invalid --skip-node "{unknown[0]}": not found', remedy=f"the nodes are {names(list(survey.nodes), 20)}"
        )
    return survey


def _read_external_hosts(cluster: Topology, survey: Survey, skip: Collection[str]) -> None:
    """Add the hosts that run etcd or an API server, but are not nodes. If the API fails, continue without them."""
    with contextlib.suppress(ApiError):
        systemd_services = cluster.services(include_workers=False)
        survey.read(cluster.app, systemd_services.nodes_by_host.values(), skip)


def _has_stacked_etcd(survey: Survey) -> bool:
    """Return whether etcd runs on the control plane nodes, so that no other host has certificates."""
    # `rancher_distribution` is set on k3s and RKE2, which bring their own control plane.
    return any("etcd" in host.static_pod_flags or host.rancher_distribution for host in survey.hosts.values())


def _read_without_api(
    cluster: Topology, survey: Survey, skip: Collection[str], api_error: ApiError, say: Callable[[str], None]
) -> None:
    """Read the control plane nodes from `--via` and the saved list, and then find the other hosts through them."""
    app = cluster.app
    saved = _without_boot_ids(cluster.nodes)  # without the API, these are the nodes that this machine has saved
    if not cluster.hosts:  # nothing is saved, and there is no --via
        api_error.remedy = "to continue over SSH, pass a control plane node with --via [USER@]HOST"
        raise api_error
    say(f"the API is unavailable ({api_error}); continuing over SSH")

    via_nodes = [_with_node_name(app, host) for host in _without_boot_ids(cluster.via_hosts)]
    saved_control_planes = [node for node in saved if node.control_plane]
    survey.read(app, via_nodes, skip)  # first, so that the address in --via wins over a saved one
    survey.read(app, saved_control_planes, skip)
    _refuse_other_cluster(app, survey)  # a host of another cluster would list that cluster's nodes

    _read_remaining_nodes(app, survey, saved, skip)
    survey.read(app, cluster.other_hosts, skip)  # saved hosts that are not nodes, such as external etcd
    _refuse_other_cluster(app, survey)  # again, for the hosts that were added


def _read_remaining_nodes(app: Connection, survey: Survey, saved: Sequence[Node], skip: Collection[str]) -> None:
    """Read the nodes that a host's own API server lists, or else the saved ones, or else etcd's members."""
    if nodes := _list_nodes_through_any(app, survey.control_planes):
        _read_listed_nodes(app, survey, nodes, skip)
    elif saved:
        survey.read(app, saved, skip)
    else:
        survey.read(app, _find_etcd_members(app, survey), skip)


def _read_listed_nodes(app: Connection, survey: Survey, nodes: Sequence[Node], skip: Collection[str]) -> None:
    """Complete the survey with the nodes that an API server has listed, and forget the errors of all other hosts."""
    listed_names = {node.name for node in nodes}
    survey.unreached = {name: err for name, err in survey.unreached.items() if name in listed_names}
    survey.read(app, nodes, skip)
    for node in nodes:  # those that were read earlier have neither a status nor labels yet
        survey.nodes[node.name] = replace(survey.nodes[node.name], ready=node.ready, labels=node.labels)
    survey.has_all_nodes = True


def _with_node_name(app: Connection, host: Node) -> Node:
    """Return a `--via` host under its node name, which is in its kubelet's certificate."""
    return replace(host, name=_read_and_verify(app, host).kubelet_name or host.name)


def list_nodes(app: Connection, control_plane: str) -> tuple[Node, ...]:
    """List the nodes with a control plane node's API server and admin.conf; none if those do not work."""
    answer = sections(app.reader.ask(control_plane, queries.NODES))
    try:
        listed = decoder(wire.ListObject[wire.NodeObject]).decode(answer.text("nodes"))
    except msgspec.MsgspecError:
        return ()
    return _without_boot_ids(node.fact() for node in listed.items or ())


def _list_nodes_through_any(app: Connection, control_planes: Iterable[HostCertificates]) -> tuple[Node, ...]:
    for host in control_planes:
        if nodes := list_nodes(app, host.node):
            return nodes
    return ()


def _find_etcd_members(app: Connection, survey: Survey) -> list[Node]:
    """Find the control plane nodes in etcd's database file. kubeadm names each member after its node."""
    if not survey.control_planes:
        return []
    source = survey.control_planes[0].node
    lines = []
    for pod in read_pods(app.reader, source):
        if pod.path.endswith("/etcd.yaml"):
            answer = sections(app.reader.ask(source, queries.MEMBERS, pod.data_dir))
            lines += answer.text("members").splitlines()
    members = []
    for fields in map(str.split, lines):
        if len(fields) >= 2:  # a member that has never started has no name
            peer_url, name = fields[:2]
            members.append(node_at(name, urlsplit(peer_url).hostname or "", control_plane=True))
    return members


def _refuse_other_cluster(app: Connection, survey: Survey) -> None:
    """Raise unless all nodes trust the kubeconfig's CA or, without one, the CA of the first control plane node."""
    cluster_cas, ca_origin = _expected_cas(app, survey)
    if not cluster_cas:
        return
    for host in survey.hosts.values():
        is_node = host.kubelet_name or host.is_control_plane  # an external etcd host need not trust the cluster CA
        if is_node and not host.trusts(cluster_cas):
            raise Refused(
                f"{host.node} does not trust the CA of {ca_origin}: it belongs to a different cluster, or the CA was "
                "replaced",
                remedy=f"check --context and --via, get a new kubeconfig, or pass --skip-node {host.node}",
            )


def _expected_cas(app: Connection, survey: Survey) -> tuple[tuple[PemCertificate, ...], str]:
    """Return the CAs that identify the cluster, and the context or node that they come from."""
    cluster_cas: tuple[PemCertificate, ...] = ()
    ca_origin = f"context {app.session.choice.context}"
    with contextlib.suppress(ApiError):
        cluster_cas = parse_certificates(app.session.identities.ca_pem.decode(errors="replace"))
    if not cluster_cas and survey.control_planes:
        first = survey.control_planes[0]
        if file := first.file(first.in_pki(CaKind.CLUSTER.public_file)):
            cluster_cas = file.chain
            ca_origin = first.node
    return _with_staged_cas(cluster_cas, survey.control_planes), ca_origin


def _with_staged_cas(
    cluster_cas: tuple[PemCertificate, ...], control_planes: Iterable[HostCertificates]
) -> tuple[PemCertificate, ...]:
    """While one of these CAs is part of a CA replacement, add both the old and the new CA: a host may trust either."""
    for host in control_planes:
        staged_pems = host.replacement.pems
        staged_cas = parse_certificates(staged_pems.get("cluster.old", "") + staged_pems.get("cluster.new", ""))
        if any(certificate.shares_key_with_any(cluster_cas) for certificate in staged_cas):
            cluster_cas += staged_cas
    return cluster_cas
