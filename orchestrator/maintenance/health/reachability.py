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
from orchestrator.kube.maintenance import NO_TUNNEL
from orchestrator.kube.model import Pod

#: Application -> where one of its pods accepts connections.
Endpoints = Mapping[str, tuple[tuple[str, int], ...]]

#: The most workloads to probe on a node, and the most endpoints of each: some pods declare 1,000 ports, and a control
#: plane node probes for 32 nodes at the same time.
MAX_APPLICATIONS, MAX_ENDPOINTS = 8, 2
#: How many other nodes with pods are enough for a comparison, and among how many nodes they are looked for.
OTHER_NODES, NODES = 3, 10
#: Source: the kubelet's `port`. If it is another port, the error has it.
KUBELET_PORT = "10250"


# ---- the kubelet ----------------------------------------------------------------------------------------------------


class KubeletReach(msgspec.Struct, frozen=True):
    """Whether the API server reaches a node's kubelet."""

    failure: str | None = None  # the error; "" without one, and None if the API server may not be asked
    others: bool = False  # after a failure: it reaches another kubelet


class PodReach(msgspec.Struct, frozen=True):
    """Which workloads respond to connections from hosts. The mappings have each workload's error, or ""."""

    asker: str = ""  # a control plane node other than the node itself
    here: dict[str, str] = {}  # pods on the node, asked from `asker`
    elsewhere: dict[str, str] = {}  # pods on other nodes, asked from the node
    answering: list[str] = []  # workloads elsewhere that respond to `asker`; only read if nothing else responds


def read_kubelet(reader: ClusterReader, node: str) -> KubeletReach:
    """Read whether the API server reaches the node's kubelet; if not, whether it reaches another one."""
    try:
        failure = reader.kubelet_failure(node)
        others = failure and any(not reader.kubelet_failure(other) for other in islice(_other_nodes(reader, node), 1))
    except ApiError as err:  # no permission, or a proxy in front of the API server that does not know the path
        return KubeletReach(str(err) if err.retryable else None, others=err.retryable)
    return KubeletReach(failure, others=bool(others))


def kubelet_problems(node: str, facts: KubeletReach, before: KubeletReach | None) -> Iterator[str]:
    """Yield why the API server does not reach the kubelet, unless it did not when the run began, or reaches none."""
    failure = facts.failure
    if failure and (facts.others if before is None else before.failure == ""):
        if NO_TUNNEL in failure:
            why = failure[failure.index(NO_TUNNEL) :]
            yield f"{node} has no tunnel to the API server: check that its agent can reach all servers ({why})"
            return
        dialed = re.search(r"dial tcp \S+:(\d+): (?:connect: )?(.+)", failure)
        port, why = dialed.groups() if dialed else (KUBELET_PORT, failure)
        yield f"port {port} of {node} is not reachable from the API server: check the firewall ({why})"


# ---- pods -----------------------------------------------------------------------------------------------------------


class PodConnections:
    """Tries connections from hosts to pods. Thread-safe."""

    def __init__(self) -> None:
        self._silent: set[str] = set()  # hosts that could not be asked
        self._mutex = threading.Lock()

    def read(self, reader: ClusterReader, node: str, control_planes: Sequence[str]) -> PodReach:
        """Read whether pods of the node answer another host, and whether pods elsewhere answer the node's host."""
        with self._mutex:
            asker = next((name for name in control_planes if name != node and name not in self._silent), "")
        here = _endpoints(reader.pods_on(node).pods)
        elsewhere, comparable = _pods_elsewhere(reader, node, asker)
        asked = {asker: here, node: elsewhere}
        answers = run_all(asked, lambda host: self._connect(reader, host, asked[host]))
        if asker in self._silent:
            return self.read(reader, node, control_planes)
        silent = any(found and all(found.values()) for found in answers.values())
        answering = self._connect(reader, asker, comparable) if silent else {}
        responding = [workload for workload, error in answering.items() if not error]
        return PodReach(asker, here=answers[asker], elsewhere=answers[node], answering=responding)

    def _connect(self, reader: ClusterReader, host: str, pods: Endpoints) -> dict[str, str]:
        """Return application -> "" if a connection from the host succeeds, else an error. Unknown ones are left out."""
        words = [str(word) for endpoints in pods.values() for endpoint in endpoints for word in endpoint]
        if not host or not words:
            return {}
        try:
            tried = parse_connections(reader.ask(host, queries.CONNECT, *words))
        except HostError:  # other checks decide whether hosts must respond
            with self._mutex:
                self._silent.add(host)
            return {}
        found = {}
        for application, endpoints in pods.items():
            errors = {f"{address} port {port}": tried.get((address, port)) for address, port in endpoints}
            if None not in errors.values():
                found[application] = "" if "" in errors.values() else "{}: {}".format(*next(iter(errors.items())))
        return found


def pod_problems(node: str, facts: PodReach, before: PodReach | None) -> Iterator[str]:
    """Yield each direction in which no pod responds, although at least one workload is known to respond."""
    before = before or PodReach()
    inbound = f"pods on {node} are unreachable from {facts.asker}: check the firewall and routes"
    outbound = f"pods on other nodes are unreachable from {node}: check its routes"
    for errors, earlier, text in ((facts.here, before.here, inbound), (facts.elsewhere, before.elsewhere, outbound)):
        usual = {**dict.fromkeys(facts.answering, ""), **earlier}
        known = [workload for workload in errors if usual.get(workload) == ""]
        if known and all(errors.values()):
            yield f"{text} ({known[0]}: {errors[known[0]]})"


def _other_nodes(reader: ClusterReader, node: str) -> Iterator[str]:
    return (other.name for other in reader.schedulable(NODES) if other.ready and other.name != node)


def _pods_elsewhere(reader: ClusterReader, node: str, asker: str) -> tuple[Endpoints, Endpoints]:
    """Return pods of other nodes, and those of them that a comparison may ask from the host `asker`."""
    # A host reaches its own pods, whatever the network between hosts is like.
    found: dict[str, tuple[tuple[str, int], ...]] = {}
    comparable: Endpoints = {}
    names = sorted(_other_nodes(reader, node), key=lambda name: name == asker)
    pods = ((name, _endpoints(reader.pods_on(name).pods)) for name in names)
    for name, there in islice((found_there for found_there in pods if found_there[1]), OTHER_NODES):
        found = {**there, **found}
        comparable = comparable if name == asker else found
    return found, comparable


def _endpoints(pods: Iterable[Pod]) -> Endpoints:
    """Return the endpoints of one Ready pod of each workload.

    DaemonSets come first: they stay when a node is drained, and other nodes have them, too.
    """
    found: dict[str, tuple[tuple[str, int], ...]] = {}
    asked = [pod for pod in pods if pod.ready and pod.deleting_since is None and pod.endpoints]
    for pod in sorted(asked, key=lambda pod: (not pod.controller or pod.controller.kind != "DaemonSet", pod.key)):
        owner = pod.controller
        application = f"{owner.kind} {pod.namespace}/{owner.name}" if owner else f"Pod {pod.key}"
        found.setdefault(application, pod.endpoints[:MAX_ENDPOINTS])
    return dict(islice(found.items(), MAX_APPLICATIONS))
