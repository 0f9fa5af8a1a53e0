"""The undo step that cleans up the unfinished moves of a drain.

To *move* a pod is to detach it from its ReplicaSet, so that its replacement starts before the eviction. If the run is
killed in between, the pod is left without a controller.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.engine.actions import Converge
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import ApiError, FactUnreadable
from orchestrator.maintenance.drain.forecast.survey import survey_node
from orchestrator.maintenance.drain.moves.give_back import finish_or_revert_moves, moving_pods
from orchestrator.maintenance.drain.rules.params import DrainParams

if TYPE_CHECKING:
    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.protocols import KubeReader, KubeWriter

#: `survey_node` requires the flags of a drain, although this step only looks up the pods' eviction strategies.
#: `move_first` is left out, so that no further pod starts to move.
_SURVEY_FLAGS = DrainParams(
    force=False,
    ignore_daemonsets=True,
    delete_emptydir_data=False,
    disable_eviction=False,
    skip_wait_for_delete_timeout_s=0,
    pod_selector="",
    grace_period_s=None,
    parallel=1,
)


class EndMoves(Converge):
    """Return the pods that a run took out of their ReplicaSets, or evict them if they have been replaced."""

    name = "node.end_moves"
    label = "return pods to their ReplicaSets"

    class Params(StepParams, frozen=True):
        """Clean up the moves that a drain has started."""

        grace_period_s: int | None = None  # the drain's `--grace-period`; None for each pod's own

    class Facts(StepFacts, frozen=True, kw_only=True):
        moving: list[str]  # the pods that have left their ReplicaSets

    def probe(self, reader: KubeReader, step: Step[Params]) -> Facts:
        return self.Facts(moving=[pod.key for pod in moving_pods(reader, step.node)])

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Return Needed while a pod is without its ReplicaSet."""
        count = len(facts.moving)
        if not count:
            return Done("no pod has left its ReplicaSet")
        left = "1 pod has left its ReplicaSet" if count == 1 else f"{count} pods have left their ReplicaSets"
        return Needed(left, again=True)

    def apply(self, writer: KubeWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        try:
            strategies = survey_node(writer, step.node, _SURVEY_FLAGS, run.clock.wall()).strategies_on(step.node)
        except ApiError, FactUnreadable:  # without strategies, none is evicted: all go back to their ReplicaSets
            strategies = {}
        finish_or_revert_moves(writer, step.node, strategies, run, grace_s=step.params.grace_period_s)
