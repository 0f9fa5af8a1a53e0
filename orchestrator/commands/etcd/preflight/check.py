"""Check the hosts, and refuse a run whose later steps cannot work."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from orchestrator.accepting import accept_flag
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.preflight import facts
from orchestrator.engine.parallel import run_all
from orchestrator.errors import Refused
from orchestrator.maintenance.etcd.hosts import EtcdHost

#: The value of --accept that skips these checks.
ACCEPT = "failed-preflight"


def require_prerequisites(
    reader: ClusterReader, hosts: Mapping[str, EtcdHost], *, restarted: Collection[str], members: int, now: float
) -> None:
    """Raise Refused with all obstacles. An API server or etcd that is down is not an obstacle.

    The run checks the API servers of all `hosts`, and restarts components on those that are `restarted`. `members` is
    the size of the etcd cluster afterwards. `now` is in seconds since the epoch.
    """

    def find_obstacles(node: str) -> list[facts.PreflightFailure]:
        answer = reader.ask(node, facts.PREREQUISITES, *facts.BINARIES)
        obstacles: list[facts.PreflightFailure] = []
        if node in restarted:
            obstacles += facts.host_obstacles(hosts[node], answer, members=members, now=now)
        if hosts[node].servers:
            error, _ = parse_api(reader.ask(node, queries.API, "0"))
            obstacles += facts.api_check_obstacles(node, answer, error, now=now)
        return obstacles

    if found := [obstacle for of_node in run_all(list(hosts), find_obstacles).values() for obstacle in of_node]:
        lines = [f"  {obstacle.name}: {obstacle.text}" for obstacle in found]
        remedies = dict.fromkeys(obstacle.remedy for obstacle in found)
        raise Refused(
            "\n".join(("the run would fail after stopping etcd; nothing was changed", *lines)),
            remedy="\n".join((*remedies, "to continue anyway, run:")),
            with_flags=[accept_flag(ACCEPT)],
        )
