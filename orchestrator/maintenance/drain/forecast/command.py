"""Report the forecast of a plan before it runs. Nothing is changed.

The forecast simulates the plan's drains, and gives each workload a verdict, such as rescheduled, downtime or blocked.
"""

from __future__ import annotations

from orchestrator.cluster.connection import Connection
from orchestrator.engine.events import Event
from orchestrator.engine.plan import Blocked, Plan
from orchestrator.errors import ApiForbidden
from orchestrator.maintenance.drain.forecast import node_loss, output
from orchestrator.maintenance.drain.forecast.facts import ApplicationForecast, NodeForecast, Verdict
from orchestrator.maintenance.drain.forecast.plan import stages_of
from orchestrator.maintenance.drain.forecast.survey import read_facts, survey_plan
from orchestrator.maintenance.drain.rules.classification import classify_pods
from orchestrator.maintenance.drain.rules.filters import PodAction
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.messages import suggest

#: How many workloads are listed before a run. `forecast` shows all of them.
SHOWN = 10


def read_and_forecast(app: Connection, plan: Plan) -> NodeForecast:
    """Forecast a plan. The whole cluster is read only if the plan affects workloads."""
    now = app.clock.wall()
    if not _affects_workloads(app, plan, now):
        return NodeForecast(nodes=(), applications=())
    try:
        return survey_plan(app.reader, plan, now).forecast
    except ApiForbidden as err:
        return NodeForecast(nodes=(), applications=(), notes=(f"cannot forecast the impact on workloads: {err}",))


def _affects_workloads(app: Connection, plan: Plan, now: float) -> bool:
    """Return whether the plan evicts a pod, or drains and removes a node."""
    drain_steps = list(plan.steps_of(DrainParams))
    if drain_steps and _removes_nodes(plan):
        return True
    for step in drain_steps:
        verdicts = classify_pods(app.reader, step.node, step.params, now).verdicts
        all_pods_stay = all(verdict.outcome is PodAction.LEAVE for verdict in verdicts)
        if not all_pods_stay:
            return True
    return False


def _removes_nodes(plan: Plan) -> bool:
    return any(stage.removed for stage in stages_of(plan))


def precheck(app: Connection, plan: Plan) -> tuple[Blocked, ...]:
    """Report the impact of a plan's drains on workloads, and return what blocks the command."""
    forecast = read_and_forecast(app, plan)
    _report(app, forecast)
    return (output.blocked(forecast),) if any(each.blocks_command for each in forecast.applications) else ()


def displaced_workloads(app: Connection, plan: Plan) -> tuple[str, ...]:
    """Return the workloads that are not simply rescheduled, if the plan removes nodes.

    The verification after the run uses this list.
    """
    if not _removes_nodes(plan):
        return ()
    applications = read_and_forecast(app, plan).applications
    return tuple(each.name for each in applications if each.worst_impact.verdict.is_worse_than(Verdict.RESCHEDULED))


def precheck_node_loss(app: Connection, plan: Plan) -> tuple[Blocked, ...]:
    """Report the impact of fencing a node. This never blocks the command, because the node is already down."""
    try:
        facts = read_facts(app.reader, app.clock.wall(), drained=plan.nodes())
    except ApiForbidden:
        return ()
    _report(app, node_loss.forecast(facts, plan.nodes(), fenced=True))
    return ()


def _needs_warning(workload: ApplicationForecast) -> bool:
    impact = workload.worst_impact
    is_serious = not impact.has_mild_verdict
    # Degraded is a mild verdict, and side effects are not part of the verdict, but users notice both.
    is_noticeable = is_serious or impact.is_degraded or workload.has_side_effects
    is_reported_as_error = workload.blocks_command or not workload.is_evictable
    return is_noticeable and not is_reported_as_error


def _report(app: Connection, forecast: NodeForecast) -> None:
    """Warn about the impacts that users will notice."""
    noticed = [each for each in forecast.applications if _needs_warning(each)]
    noticed.sort(key=lambda each: not each.data_paths)  # those that lose data come first
    for each in noticed[:SHOWN]:
        impact = each.worst_impact
        app.sink.emit(
            Event(
                "forecast.application",
                {
                    "application": each.name,
                    "node": impact.node,
                    "verdict": impact.verdict.value,
                    "verdict_text": each.label,
                    "why": each.why,
                },
                "warning",
            )
        )
    notes = list(forecast.notes)
    if len(noticed) > SHOWN:
        notes.insert(
            0, f"and {len(noticed) - SHOWN} more; to list them, see `{suggest.orchestrator('forecast --help')}`"
        )
    for note in notes:
        app.sink.emit(Event("forecast.note", {"why": note}))
