"""Check that a Ready node really works: its kubelet and pods are reachable, and it can reach pods on other nodes.

A firewall, or an update of the host's network, can leave a node Ready although its pods are unreachable. The check
creates nothing: hosts open TCP connections to existing pods.

A pod can be unreachable for good reasons: a NetworkPolicy, a port that nothing listens on, or a pod network that hosts
have no route to. So a failure only counts for workloads that are known to respond: they did when the run began, or they
respond to another host now. One workload that responds is enough to pass.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice

import msgspec

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_connections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.errors import ApiError, HostError
from orchestrator.kube.maintenance import NO_TUNNEL, is_tls_error
from orchestrator.kube.model import Pod
from orchestrator.messages import suggest

#: Workload -> the addresses and ports of one of its pods.
Endpoints = dict[str, tuple[tuple[str, int], ...]]
#: Workload -> `CONNECTED`, or the error of the connection.
Results = dict[str, str]

#: The result of a successful connection, as hosts report it and journals store it. Any other result is an error.
CONNECTED = ""
#: How many workloads to probe on a node, and how many endpoints of each: some pods declare 1,000 ports, and a control
#: plane node probes for 32 nodes at the same time.
MAX_WORKLOADS = 8
MAX_ENDPOINTS = 2
#: The pods of this many other nodes are probed. They are chosen from `MAX_CANDIDATE_NODES`.
MAX_PEER_NODES = 3
MAX_CANDIDATE_NODES = 10
#: Source: the default of the kubelet's `port`. It is only used if an error does not contain the port.
KUBELET_PORT = "10250"


# ---- the kubelet ----------------------------------------------------------------------------------------------------


class KubeletReach(msgspec.Struct, frozen=True):
    """Whether the API server reaches a node's kubelet."""

    #: `CONNECTED` or the error; None if the check is not permitted.
    result: str | None = msgspec.field(default=None, name="failure")
    #: The error counts even without a baseline: another node's kubelet is reachable, or the check has to be repeated.
    is_error_unexpected: bool = msgspec.field(default=False, name="others")
    #: Why `kubectl logs` fails although the kubelet is reachable; "" if it works. None if unknown, as in old journals.
    tls_error: str | None = None

    @property
    def is_forbidden(self) -> bool:
        """Whether the check is not permitted."""
        return self.result is None

    @property
    def error(self) -> str:
        """Why the kubelet is unreachable; "" if it is reachable, or was not checked."""
        return self.result or ""


def read_kubelet(reader: ClusterReader, node: str) -> KubeletReach:
    """Read whether the API server reaches the node's kubelet; if not, whether it reaches another one."""
    try:
        error = reader.kubelet_failure(node)
        if _is_connected(error):
            return KubeletReach(CONNECTED, tls_error=error)
        peers = _peer_nodes(reader, node)
        reaches_peer = bool(peers) and _is_connected(reader.kubelet_failure(peers[0]))
    except ApiError as err:
        if err.retryable:
            return KubeletReach(str(err), is_error_unexpected=True)
        return KubeletReach(result=None)  # no permission, or a proxy in front of the API server does not know the path
    return KubeletReach(error, is_error_unexpected=reaches_peer)


def _is_connected(failure: str) -> bool:
    return not failure or is_tls_error(failure)


def kubelet_problems(node: str, facts: KubeletReach, before: KubeletReach | None) -> Iterator[str]:
    """Yield why the kubelet is unreachable, if it was reachable `before`. Without a baseline, compare with a peer.

    A TLS error only counts if there was none `before`: a new node has no serving certificate until its CSR is approved.
    """
    if facts.tls_error and before and before.tls_error == "":
        yield _describe_tls_error(node, facts.tls_error)
    if not facts.error:
        return
    should_be_reachable = facts.is_error_unexpected if before is None else before.result == CONNECTED
    if should_be_reachable:
        yield _describe_kubelet_error(node, facts.error)


def _describe_tls_error(node: str, error: str) -> str:
    why = error.removeprefix("error trying to reach service: ")
    # Source: kubelet, `InitializeTLS` and `ListenAndServeKubeletServer`: with `serverTLSBootstrap`, it ends handshakes
    # with this alert until its CSR is approved. kube-controller-manager never approves serving certificates.
    if "tls: internal error" in why:
        cause = f"its kubelet has no serving certificate ({why}); look for a pending CSR: {suggest.kubectl('get csr')}"
    else:
        cause = f"the API server rejects its kubelet's serving certificate ({why})"
    return f"`kubectl logs` no longer works on {node}: {cause}"


def _describe_kubelet_error(node: str, error: str) -> str:
    if NO_TUNNEL in error:
        why = error[error.index(NO_TUNNEL) :]
        return f"{node} has no tunnel to the API server: check that its agent can reach all servers ({why})"
    dialed = re.search(r"dial tcp \S+:(?P<port>\d+): (?:connect: )?(?P<why>.+)", error)
    port = dialed["port"] if dialed else KUBELET_PORT
    why = dialed["why"] if dialed else error
    return f"port {port} of {node} is not reachable from the API server: check the firewall ({why})"


# ---- pods -----------------------------------------------------------------------------------------------------------


class PodReach(msgspec.Struct, frozen=True):
    """The results of connections to and from one node."""

    #: A control plane node other than the node itself; "" if none is reachable.
    source_host: str = msgspec.field(default="", name="asker")
    #: From `source_host` to pods on the node.
    inbound: Results = msgspec.field(default_factory=dict, name="here")
    #: From the node to pods on other nodes.
    outbound: Results = msgspec.field(default_factory=dict, name="elsewhere")
    #: The workloads that `source_host` reaches on other nodes. Only checked if one direction fails completely.
    reachable_elsewhere: list[str] = msgspec.field(default_factory=list, name="answering")


class PodConnections:
    """Tries connections from hosts to pods. Thread-safe."""

    def __init__(self) -> None:
        self._unreachable_hosts: set[str] = set()
        self._mutex = threading.Lock()

    def read(self, reader: ClusterReader, node: str, control_planes: Sequence[str]) -> PodReach:
        """Connect from a control plane node to pods on `node`, and from `node` to pods on other nodes."""
        for source_host in control_planes:
            if source_host == node or self._is_unreachable(source_host):
                continue
            reach = self._read_both_directions(reader, source_host, node)
            if reach is not None:
                return reach
        return self._read_outbound_only(reader, node)

    def _read_outbound_only(self, reader: ClusterReader, node: str) -> PodReach:
        """Connect only from `node`, because no other control plane node is reachable."""
        by_peer = _endpoints_by_peer(reader, node)
        return PodReach(outbound=self._connect(reader, node, _merge(by_peer.values())))

    def _read_both_directions(self, reader: ClusterReader, source_host: str, node: str) -> PodReach | None:
        """Connect in both directions. Return None if `source_host` turns out to be unreachable."""
        on_node = _endpoints(reader.pods_on(node).pods)
        by_peer = _endpoints_by_peer(reader, node, last_choice=source_host)
        targets = {source_host: on_node, node: _merge(by_peer.values())}
        results = run_all(targets, lambda host: self._connect(reader, host, targets[host]))
        if self._is_unreachable(source_host):  # `_connect` has just found out, in this thread or another
            return None

        inbound = results[source_host]
        outbound = results[node]
        reachable_elsewhere = []
        if _all_failed(inbound) or _all_failed(outbound):
            # Tell a broken node from workloads that never respond.
            by_peer.pop(source_host, None)  # a host reaches its own pods even if the network between hosts is broken
            results_elsewhere = self._connect(reader, source_host, _merge(by_peer.values()))
            reachable_elsewhere = [workload for workload, result in results_elsewhere.items() if result == CONNECTED]
        return PodReach(source_host, inbound, outbound, reachable_elsewhere)

    def _is_unreachable(self, host: str) -> bool:
        """Return whether `_connect` has ever failed to run its query on the host."""
        with self._mutex:
            return host in self._unreachable_hosts

    def _connect(self, reader: ClusterReader, host: str, targets: Endpoints) -> Results:
        """Connect from `host` to each workload. If the host itself is unreachable, record that instead."""
        if not targets:
            return {}
        args = []
        for endpoints in targets.values():
            for address, port in endpoints:
                args += [address, str(port)]
        try:
            attempts = parse_connections(reader.ask(host, queries.CONNECT, *args))
        except HostError:  # other checks decide whether hosts must respond
            with self._mutex:
                self._unreachable_hosts.add(host)
            return {}
        return _results_by_workload(targets, attempts)


def _results_by_workload(targets: Endpoints, attempts: Mapping[tuple[str, int], str]) -> Results:
    """Count a workload as connected if any of its endpoints is. Leave out those that the host has not fully tried."""
    results = {}
    for workload, endpoints in targets.items():
        if any(endpoint not in attempts for endpoint in endpoints):
            continue
        if any(attempts[endpoint] == CONNECTED for endpoint in endpoints):
            results[workload] = CONNECTED
        else:
            address, port = endpoints[0]
            results[workload] = f"{address} port {port}: {attempts[address, port]}"
    return results


def pod_problems(node: str, facts: PodReach, before: PodReach | None) -> Iterator[str]:
    """Yield each direction in which no pod responds, although at least one workload is known to respond."""
    before = before or PodReach()
    if error := _unexpected_error(facts.inbound, before.inbound, facts.reachable_elsewhere):
        yield f"pods on {node} are unreachable from {facts.source_host}: check the firewall and routes ({error})"
    if error := _unexpected_error(facts.outbound, before.outbound, facts.reachable_elsewhere):
        yield f"pods on other nodes are unreachable from {node}: check its routes ({error})"


def _unexpected_error(results: Results, baseline: Results, reachable_elsewhere: Sequence[str]) -> str | None:
    """If all connections failed, return the error of the first workload that should have responded."""
    if not _all_failed(results):
        return None
    for workload, error in results.items():
        responded_before = baseline.get(workload) == CONNECTED
        is_new = workload not in baseline
        if responded_before or (is_new and workload in reachable_elsewhere):
            return f"{workload}: {error}"
    return None


def _all_failed(results: Results) -> bool:
    return bool(results) and CONNECTED not in results.values()


def _peer_nodes(reader: ClusterReader, node: str) -> list[str]:
    return [other.name for other in reader.schedulable_nodes(MAX_CANDIDATE_NODES) if other.ready and other.name != node]


def _endpoints_by_peer(reader: ClusterReader, node: str, *, last_choice: str = "") -> dict[str, Endpoints]:
    """Return the endpoints on a few other nodes. The node `last_choice` is only used if there are too few."""
    by_peer = {}
    for peer in sorted(_peer_nodes(reader, node), key=lambda name: name == last_choice):
        if endpoints := _endpoints(reader.pods_on(peer).pods):
            by_peer[peer] = endpoints
        if len(by_peer) == MAX_PEER_NODES:
            break
    return by_peer


def _merge(of_nodes: Iterable[Endpoints]) -> Endpoints:
    """Combine the endpoints of several nodes. For a workload that runs on more than one, the first node wins."""
    merged: Endpoints = {}
    for endpoints in of_nodes:
        merged = endpoints | merged
    return merged


def _endpoints(pods: Iterable[Pod]) -> Endpoints:
    """Return the endpoints of one Ready pod of each workload."""
    endpoints: Endpoints = {}
    serving = [pod for pod in pods if pod.ready and pod.deleting_since is None and pod.endpoints]
    for pod in sorted(serving, key=_daemon_sets_first):
        owner = pod.controller
        workload = f"{owner.kind} {pod.namespace}/{owner.name}" if owner else f"Pod {pod.key}"
        endpoints.setdefault(workload, pod.endpoints[:MAX_ENDPOINTS])
    return dict(islice(endpoints.items(), MAX_WORKLOADS))


def _daemon_sets_first(pod: Pod) -> tuple[bool, str]:
    """Prefer DaemonSets: they stay when a node is drained, and other nodes have them too."""
    is_daemon = pod.controller is not None and pod.controller.kind == "DaemonSet"
    return not is_daemon, pod.key
