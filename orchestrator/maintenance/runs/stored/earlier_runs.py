"""Carry an unfinished run's baseline, the cluster's health before it began, into the next run.

Otherwise the next run would mistake the earlier one's damage for preexisting problems, and ignore it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from orchestrator.cluster.connection import Connection
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import Plan, StepParams
from orchestrator.errors import Refused
from orchestrator.maintenance.drain.cordon_steps import UncordonAfterMaintenance
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.verification import notes
from orchestrator.maintenance.health.verification.addon_steps import ProbeAddons
from orchestrator.maintenance.health.verification.notes import RunBaseline
from orchestrator.maintenance.health.verification.real_pod_steps import (
    AwaitMovedPods,
    RestartSpareReplica,
    nodes_where_pods_failed,
)
from orchestrator.maintenance.health.verification.soak_steps import Soak
from orchestrator.maintenance.health.verification.steps import ProbeNode, VerifyCluster
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.maintenance.runs.stored import validity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

BROKEN_SINCE_EARLIER_RUN = Check(
    "BrokenSinceEarlierRun",
    Severity.ERROR,
    "one of your health checks has failed since an unfinished run of the same command began",
    also=(Severity.WARNING,),
)
_CHECK_ACTIONS = frozenset(
    step.name for step in (HealthGate, ProbeNode, ProbeAddons, AwaitMovedPods, RestartSpareReplica, VerifyCluster, Soak)
)
_REVERTING_ACTIONS = frozenset({"packages.downgrade", "service.switch"})
_BASELINE_VALID_S = 24 * 3600.0


def unfinished_run(kind: str, app: Connection) -> Contents | None:
    """Return the cluster's last run of this kind, if it stopped in the middle of a step, or failed.

    A superseded run does not count. After a day, only a failed health check does: other things break meanwhile.
    """
    # The first step records the baseline, so a run that has finished no step has nothing to carry over.
    last = next(filter(_has_finished_a_step, runs.journals_of(kind, app.session.server)), None)
    if last is None or last.ended or last.superseded:
        return None
    stopped_within_step = bool(_unfinished_actions(last))
    is_recent = app.clock.wall() - last.active_at <= _BASELINE_VALID_S
    if not _has_failed_a_check(last) and not (is_recent and (stopped_within_step or last.state == "failed")):
        return None
    return None if validity.check(app, last).reasons else last


def _has_failed_a_check(run: Contents) -> bool:
    return run.state == "failed" and bool(_unfinished_actions(run) & _CHECK_ACTIONS)


def _has_finished_a_step(run: Contents) -> bool:
    return bool(run.done)


def _unfinished_actions(run: Contents) -> set[str]:
    """Return the actions of the steps that have begun, and have not finished."""
    begun = (step for step in run.plan.steps() if step.id in run.history)
    finished_step_ids = run.done
    return {step.action for step in begun if step.id not in finished_step_ids}


def unfinished_upgrade(rollback: Plan, app: Connection) -> Contents | None:
    """Return the unfinished upgrade, if this rollback can be expected to restore the health from before it."""
    upgrade = unfinished_run("upgrade", app)
    if upgrade is None:
        return None
    stopped_in_verification = bool(_unfinished_actions(upgrade) & {VerifyCluster.name, ProbeAddons.name, Soak.name})
    if not stopped_in_verification and not takes_over_cordons(rollback):
        return None  # a node may still be drained. The rollback keeps its cordon, so some pods may have no node
    baseline = inherited_baseline(upgrade)
    if baseline is None:
        return None
    # A node that stays upgraded may also stay broken.
    reverted_nodes = {step.node for step in rollback.steps() if step.action in _REVERTING_ACTIONS}
    return upgrade if reverted_nodes.issuperset(baseline.changed_nodes) else None


def takes_over_cordons(rollback: Plan) -> bool:
    """Return whether the rollback returns the nodes to service that a stopped run has left cordoned."""
    return any(step.params.inherited_from for step in rollback.steps_of(UncordonAfterMaintenance.Params))


def inherited_baseline(run: Contents) -> RunBaseline | None:
    """Return a run's baseline, with all nodes that the run has begun to change."""
    baseline = notes.baseline_of(run.history)
    begun = (step.with_typed_params(StepParams) for step in run.plan.steps() if step.id in run.history)
    changed = notes.changed_nodes(run.history).union(
        step.node for step in begun if step.params.takes_node_out_of_service
    )
    evicted = notes.evicted_workloads(run.history)
    return replace(baseline, changed_nodes=tuple(sorted(changed)), evicted=tuple(sorted(evicted))) if baseline else None


def refuse_if_unverified(run: Contents) -> None:
    """Raise Refused if a run has changed nodes and then failed a check. For a command that finds no work left."""
    baseline = inherited_baseline(run)
    if _has_failed_a_check(run) and baseline and baseline.changed_nodes:
        raise Refused(
            f"run {run.run} left the cluster unhealthy, and has not been verified since",
            remedy=f"to check again: {suggest.orchestrator('resume', run.run)}\n"
            f"to drop that run: {suggest.orchestrator('undo', run.run, '--abandon')}",
        )


def refuse_if_pods_failed(run: Contents, plan: Plan, app: Connection) -> None:
    """Raise Refused if the unfinished run has cordoned a node where pods failed, and the plan works on others."""
    if _unfinished_actions(run).isdisjoint((AwaitMovedPods.name, RestartSpareReplica.name)):
        return
    failed = nodes_where_pods_failed(app.reader, sorted(notes.changed_nodes(run.history)))
    if failed and not set(plan.nodes()) <= set(failed):
        raise Refused(
            f"run {run.run} has cordoned {names(failed)}, because new pods failed there",
            remedy=f"before other nodes are changed, repair and uncordon: {suggest.orchestrator('uncordon', *failed)}\n"
            f"to drop that run: {suggest.orchestrator('undo', run.run, '--abandon')}",
        )


def broken_since(run: Contents, results: Iterable[CheckResult]) -> Iterator[Finding]:
    """Report the user's checks that passed before an unfinished run, and fail now."""
    earlier = {
        check.name: check for step in run.plan.steps_of(HealthGate.Params) for check in step.params.custom_checks
    }
    for result in results:
        name = result.check.name
        if name not in earlier:  # that run did not use this check, so there is nothing to compare with
            continue
        if failure := _new_failure(earlier[name], result):
            text = f"health check {name} has failed since run {run.run} began, which has not finished: {failure}"
            remedy = f"fix that, then continue that run: {suggest.orchestrator('resume', run.run)}"
            yield BROKEN_SINCE_EARLIER_RUN.finding(CLUSTER, text, remedy)


def _new_failure(stored: HealthCheck, result: CheckResult) -> str:
    """Describe the problems in `result`, except for those that an earlier run `stored` as preexisting."""
    # Older releases stored preexisting alerts by fingerprint, not by subject.
    subjects = tuple(result.fingerprints.get(key, key) for key in stored.preexisting_subjects)
    check = replace(stored, preexisting_subjects=subjects)
    return CheckResult(check, result.problems).failure
