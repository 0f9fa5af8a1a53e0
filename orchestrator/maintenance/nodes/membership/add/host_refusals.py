"""Refuse the hosts that cannot join the cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from urllib.parse import urlsplit

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import parse_clock
from orchestrator.cluster.facts.limits import CLOCK_ERROR_S
from orchestrator.cluster.facts.queries import CLOCK
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.errors import Refused
from orchestrator.maintenance.nodes.membership.add.facts import (
    ENDPOINT,
    ClusterToJoin,
    HostProblem,
    HostState,
    NodeRequirements,
    Route,
    machine_problem,
    parse_endpoint,
)
from orchestrator.maintenance.nodes.membership.add.inheritance import (
    etcd_directory_problem,
    read_etcd_directory,
)
from orchestrator.messages.text import elapsed


def refuse_unsuitable_hosts(
    app: Connection,
    states: Mapping[str, HostState],
    routes: Mapping[str, Route],
    needs: NodeRequirements,
    cluster: ClusterToJoin,
    *,
    source_node: str,
    names_taken: Sequence[str],
) -> None:
    """Raise one error with the first problem of each host. Clocks are compared with that of `source_node`."""
    offsets_s = run_all((source_node, *states), lambda host: _read_clock_offset_s(app, host))
    first_host_by_name: dict[str, str] = {}
    for host, state in states.items():
        first_host_by_name.setdefault(state.name, host)

    def first_problem(host: str, state: HostState) -> HostProblem | None:
        if problem := machine_problem(state, names_taken, cluster, needs):
            return problem
        first_host = first_host_by_name[state.name]
        if first_host != host:
            return HostProblem(
                f"it has the same hostname as {first_host}: {state.name}", "give each host a unique name"
            )
        if not routes[host].is_reachable:
            text = f"it cannot reach the API server at {cluster.endpoint}"
            return HostProblem(text, "check its DNS, routes and firewalls")
        if problem := _role_problem(app.reader, host, cluster, needs):
            return problem
        return _clock_problem(source_node, behind_s=offsets_s[source_node] - offsets_s[host])

    remedy_by_problem: dict[str, str] = {}
    for host, state in states.items():
        if problem := first_problem(host, state):
            remedy_by_problem[f"{host}: {problem.text}"] = problem.remedy
    if remedy_by_problem:
        raise Refused("\n".join(remedy_by_problem), remedy="\n".join(dict.fromkeys(remedy_by_problem.values())))


def _role_problem(
    reader: ClusterReader, host: str, cluster: ClusterToJoin, needs: NodeRequirements
) -> HostProblem | None:
    if needs.control_plane:
        return etcd_directory_problem(*read_etcd_directory(reader, host))
    return _local_proxy_problem(reader, host, cluster)


def _local_proxy_problem(reader: ClusterReader, host: str, cluster: ClusterToJoin) -> HostProblem | None:
    """Return the problem and its remedy if kube-proxy needs a load balancer on each worker, and the host has none."""
    # Source: Kubespray, `kubeadm/tasks/main.yml`: kube-proxy connects to the static pod `nginx-proxy` of its node.
    if not cluster.local_proxy or read_route(reader, host, cluster.local_proxy).is_reachable:
        return None
    return HostProblem(
        f"kube-proxy connects to the API server at {cluster.local_proxy}, and nothing listens there",
        "first start the local load balancer that the other workers have, or add the node with the cluster's installer",
    )


def read_route(reader: ClusterReader, host: str, endpoint: str) -> Route:
    """Return whether a host can connect to `HOST[:PORT]`, and its own address on that route."""
    url = urlsplit(f"//{endpoint}")
    return parse_endpoint(reader.ask(host, ENDPOINT, url.hostname or "", str(url.port or 443)))


def _read_clock_offset_s(app: Connection, host: str) -> float:
    before = app.clock.wall()
    return parse_clock(host, app.reader.ask(host, CLOCK), (before, app.clock.wall()))


def _clock_problem(source_node: str, *, behind_s: float) -> HostProblem | None:
    if abs(behind_s) <= CLOCK_ERROR_S:
        return None
    direction = "behind" if behind_s > 0 else "ahead of"
    return HostProblem(
        f"its clock is {elapsed(abs(behind_s))} {direction} {source_node}'s", "on that host: timedatectl set-ntp true"
    )
