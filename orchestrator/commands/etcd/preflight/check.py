"""Check the hosts before `etcd restore` or `etcd replace-member` stops etcd.

A missing binary or an expired certificate would otherwise fail the run while etcd is down.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.preflight import facts
from orchestrator.engine.parallel import run_all
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.preflight import Finding


def find_obstacles(
    reader: ClusterReader, hosts: Mapping[str, EtcdHost], *, restarted: Collection[str], members: int, now: float
) -> list[Finding]:
    """Return why the run would fail after stopping etcd. An API server or etcd that is down is not an obstacle.

    The run checks the API servers of all `hosts`, and restarts components on those that are `restarted`. `members` is
    the size of the etcd cluster afterwards. `now` is in seconds since the epoch.
    """

    def of_host(node: str) -> list[Finding]:
        output = reader.ask(node, facts.PREREQUISITES, *facts.BINARIES)
        obstacles: list[Finding] = []
        if node in restarted:
            obstacles += facts.host_obstacles(hosts[node], output, member_count=members, now=now)
        has_api_server = bool(hosts[node].api_server_etcd_urls)
        if has_api_server:
            error, _ = parse_api(reader.ask(node, queries.API, queries.CHECK_ONCE))
            obstacles += facts.api_check_obstacles(node, output, error, now=now)
        return obstacles

    by_host = run_all(list(hosts), of_host)
    return [obstacle for obstacles in by_host.values() for obstacle in obstacles]
