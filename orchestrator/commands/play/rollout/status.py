"""What one round of `play --fleet` has found out about its clusters. The next round starts with an empty status."""

from __future__ import annotations

from dataclasses import dataclass, field

from orchestrator.commands.play.rollout.model import ClusterRun, RunState
from orchestrator.maintenance.runs.holds.model import OperatorDecision

#: While a run is in one of these states, no new one starts in its stage.
FAILURES = (RunState.FAILED, RunState.REFUSED, RunState.STOPPED)


@dataclass(slots=True)
class RolloutStatus:
    """Where a rollout is, as far as this process has seen."""

    runs: dict[str, ClusterRun]  # by cluster
    unhealthy: dict[str, str] = field(default_factory=dict)  # cluster -> why
    #: Cluster -> why it lacks what the playbook does now: its run was undone, for example, or the playbook was edited.
    lacking_change: dict[str, str] = field(default_factory=dict)
    blocked: dict[str, str] = field(default_factory=dict)  # cluster -> why it must not start
    rollout_hold: OperatorDecision | None = None  # if the rollout is held or abandoned
    held_clusters: set[str] = field(default_factory=set)  # the clusters whose own maintenance is on hold
    waiting: dict[str, str] = field(default_factory=dict)  # cluster -> for what
    to_approve: str = ""  # the stage that only waits for approval
    finished: bool = False
    #: The clusters whose runs were started, resumed or attached to.
    executed_this_round: set[str] = field(default_factory=set)
    #: The clusters whose runs belong to another process or machine.
    owned_elsewhere: set[str] = field(default_factory=set)

    @property
    def unsuccessful(self) -> list[str]:
        """The clusters that keep others from starting."""
        return [name for name, run in self.runs.items() if run.state in FAILURES]
