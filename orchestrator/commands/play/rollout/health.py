"""Decide whether a cluster of a rollout is healthy."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from orchestrator.commands.play.rollout.model import RolloutCluster
from orchestrator.errors import ApiForbidden, OrchestratorError
from orchestrator.maintenance.checks.ask import first_results
from orchestrator.maintenance.checks.model import MOST_PROBLEMS
from orchestrator.maintenance.fleet.connection import connected
from orchestrator.maintenance.verification.facts import ClusterHealth, RunScope, compare, crash_looping
from orchestrator.maintenance.verification.reading import check_problems, read_health
from orchestrator.text import names

#: Long enough for a restart of the API server, which should not restart a soak of several days.
PATIENCE_S = 60.0
#: A node may take this long to become Ready after an autoscaler has added it.
_JOINING_S = 900.0


@dataclass(frozen=True, slots=True)
class HealthSample:
    """The nodes, workloads and health checks of a cluster at one moment."""

    problems: Mapping[str, str] = field(default_factory=dict)  # a key that stays the same -> the problem
    errors: tuple[str, ...] = ()  # what could not be checked
    health: ClusterHealth | None = None  # None if the user may not read pods and workloads

    def regressions(self, baseline: ClusterHealth | None) -> list[str]:
        """Compare with the cluster before its run. A changed spec is no excuse, as it may be the playbook's work."""
        if baseline is None or self.health is None:
            return []
        expected = RunScope(changed_nodes=baseline.nodes, excuses_deployments=False)
        return [each.text for each in compare(baseline, self.health, expected) if not each.excuse]

    def failure(self, known: Collection[str], baseline: ClusterHealth | None) -> str:
        """Return why the cluster is not healthy, apart from the `known` problems; "" if it is."""
        new = (text for key, text in self.problems.items() if key not in known)
        return names([*self.errors, *new] or self.regressions(baseline), MOST_PROBLEMS)


def sample_health(cluster: RolloutCluster) -> HealthSample:
    """Read the nodes, and run the cluster's health checks."""
    try:
        with connected(cluster.entry, PATIENCE_S) as connection:
            joined_by = connection.clock.wall() - _JOINING_S
            nodes = [node for node in connection.read_only.nodes() if node.created < joined_by]
            results = first_results(connection.read_only, cluster.checks)
            health = None
            with suppress(ApiForbidden):
                health = read_health(connection.read_only, partial(crash_looping, now=connection.clock.wall()))
    except OrchestratorError as err:
        return HealthSample(errors=(str(err),))
    problems = {f"node/{node.name}": f"{node.name} is not Ready" for node in nodes if not node.ready}
    errors = (f"{r.check.name} cannot be checked: {why}" for r in results if (why := r.error or r.incomplete))
    return HealthSample(problems | check_problems(results), tuple(errors), health)
