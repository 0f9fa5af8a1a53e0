"""Find the hosts that cannot join the cluster."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import parse_clock
from orchestrator.cluster.facts.limits import CLOCK_ERROR_S
from orchestrator.cluster.facts.queries import CLOCK
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.maintenance.nodes.membership.add.facts import (
    ENDPOINT,
    HOST_IN_USE,
    HOST_NETWORK,
    HOST_REQUIREMENTS,
    NODE_NAME,
    ClusterToJoin,
    HostState,
    NodeRequirements,
    Route,
    machine_findings,
    parse_endpoint,
)
from orchestrator.maintenance.nodes.membership.add.inheritance import (
    etcd_directory_problem,
    read_etcd_directory,
)
from orchestrator.maintenance.preflight import Finding
from orchestrator.messages.text import elapsed


def new_host_findings(
    app: Connection,
    states: Mapping[str, HostState],
    routes: Mapping[str, Route],
    needs: NodeRequirements,
    cluster: ClusterToJoin,
    *,
    source_node: str,
    names_taken: Sequence[str],
) -> Iterator[Finding]:
    """Report the problems of each host. Clocks are compared with that of `source_node`."""
    offsets_s = run_all((source_node, *states), lambda host: _read_clock_offset_s(app, host))
    first_host_by_name: dict[str, str] = {}
    for host, state in states.items():
        first_host = first_host_by_name.setdefault(state.name, host)
        findings = list(machine_findings(state, names_taken, cluster, needs))
        yield from findings
        if any(finding.check == HOST_IN_USE.name for finding in findings):
            continue  # it may be the wrong host
        if first_host != host:
            text = f"it has the same hostname as {first_host}: {state.name}"
            yield NODE_NAME.finding(host, text, "give each host a unique name")
        if not routes[host].is_reachable:
            text = f"it cannot reach the API server at {cluster.endpoint}"
            yield HOST_NETWORK.finding(host, text, "check its DNS, routes and firewalls")
        if not needs.control_plane:
            yield from _missing_local_proxy(app.reader, host, cluster)
        elif problem := etcd_directory_problem(host, *read_etcd_directory(app.reader, host)):
            yield problem
        yield from _clock_skew(host, source_node, behind_s=offsets_s[source_node] - offsets_s[host])


def _missing_local_proxy(reader: ClusterReader, host: str, cluster: ClusterToJoin) -> Iterator[Finding]:
    """Report it if kube-proxy needs a load balancer on each worker, and the host has none."""
    # Source: Kubespray, `kubeadm/tasks/main.yml`: kube-proxy connects to the static pod `nginx-proxy` of its node.
    if cluster.local_proxy and not read_route(reader, host, cluster.local_proxy).is_reachable:
        yield HOST_NETWORK.finding(
            host,
            f"kube-proxy connects to the API server at {cluster.local_proxy}, and nothing listens there",
            "first start the local load balancer that the other workers have, "
            "or add the node with the cluster's installer",
        )


def read_route(reader: ClusterReader, host: str, endpoint: str) -> Route:
    """Return whether a host can connect to `HOST[:PORT]`, and its own address on that route."""
    url = urlsplit(f"//{endpoint}")
    return parse_endpoint(reader.ask(host, ENDPOINT, url.hostname or "", str(url.port or 443)))


def _read_clock_offset_s(app: Connection, host: str) -> float:
    before = app.clock.wall()
    return parse_clock(host, app.reader.ask(host, CLOCK), (before, app.clock.wall()))


def _clock_skew(host: str, source_node: str, *, behind_s: float) -> Iterator[Finding]:
    if abs(behind_s) > CLOCK_ERROR_S:
        direction = "behind" if behind_s > 0 else "ahead of"
        text = f"its clock is {elapsed(abs(behind_s))} {direction} {source_node}'s"
        yield HOST_REQUIREMENTS.finding(host, text, "on that host: timedatectl set-ntp true")
