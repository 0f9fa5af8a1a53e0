"""Decide whether a cluster of a rollout is healthy."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from orchestrator.commands.play.rollout.model import RolloutCluster
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.checks.ask import first_results
from orchestrator.maintenance.checks.model import MOST_PROBLEMS
from orchestrator.maintenance.fleet.connection import connected
from orchestrator.text import names

#: Long enough for a restart of the API server, which should not restart a soak of several days.
PATIENCE_S = 60.0
#: A node may take this long to become Ready after an autoscaler has added it.
_JOINING_S = 900.0


@dataclass(frozen=True, slots=True)
class HealthSample:
    """The nodes and the health checks of a cluster at one moment."""

    problems: Mapping[str, str] = field(default_factory=dict)  # a key that stays the same -> the problem
    errors: tuple[str, ...] = ()  # what could not be checked

    def failure(self, known: Collection[str]) -> str:
        """Return why the cluster is not healthy, apart from the `known` problems; "" if it is."""
        new = (text for key, text in self.problems.items() if key not in known)
        return names([*self.errors, *new], MOST_PROBLEMS)


def sample_health(cluster: RolloutCluster) -> HealthSample:
    """Read the nodes, and run the cluster's health checks."""
    try:
        with connected(cluster.entry, PATIENCE_S) as connection:
            joined_by = connection.clock.wall() - _JOINING_S
            nodes = [node for node in connection.read_only.nodes() if node.created < joined_by]
            results = first_results(connection.read_only, cluster.checks)
    except OrchestratorError as err:
        return HealthSample(errors=(str(err),))
    problems = {f"node/{node.name}": f"{node.name} is not Ready" for node in nodes if not node.ready}
    errors = []
    for result in results:
        name = result.check.name
        problems |= {f"{name}: {subject}": f"{name}: {text}" for subject, text in result.problems.items()}
        if why := result.error or result.incomplete:
            errors.append(f"{name} cannot be checked: {why}")
    return HealthSample(problems, tuple(errors))
