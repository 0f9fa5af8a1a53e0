"""Skip the workers that were deleted while they waited for their turn, as by an autoscaler."""

from __future__ import annotations

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, StepFacts
from orchestrator.errors import ApiError, ApiNotFound
from orchestrator.maintenance.health.gates.excuses import accepted_in
from orchestrator.maintenance.health.verification import notes
from orchestrator.maintenance.health.verification.plan import deletes_node
from orchestrator.maintenance.health.verification.soak_steps import Soak


def why_obsolete(reader: ClusterReader, plan: Plan, journal: Journal, lane: Lane) -> str:
    """Return why the rest of a lane is skipped; "" unless its node is gone.

    If a node disappears during its own maintenance, or while it is watched afterwards (the soak), the run may be the
    cause. Its lane is then only skipped if the user has passed `--accept NODE`.
    """
    history = journal.history
    node = lane.node
    only_verifies = all(step.params.ONLY_VERIFIES for step in lane.steps)
    if only_verifies or node in plan.control_planes:
        return ""
    baseline = notes.baseline_of(history)
    if baseline is None or baseline.health is None or node not in baseline.health.nodes:  # not known at the start
        return ""
    if deletes_node(lane.steps):
        return ""
    has_soak = any(step.action == Soak.name for step in lane.steps)
    may_be_our_fault = has_soak or any(
        step.params.takes_node_out_of_service and step.id in history for step in lane.steps
    )
    if may_be_our_fault and node not in accepted_in(history):
        return ""
    if not _is_deleted(reader, node):
        return ""
    journal.note(notes.DELETED + node, StepFacts())  # for the summary at the end of the run
    return "the node was deleted"


def _is_deleted(reader: ClusterReader, node: str) -> bool:
    try:
        reader.node(node)
    except ApiError as err:  # the lane's own steps report any other error
        return isinstance(err, ApiNotFound)
    return False
