"""Read what a forecast needs, and look at a plan before it runs. Nothing is changed."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, Protocol

from orchestrator.cluster.connection import Connection
from orchestrator.drain.filters import PodAction
from orchestrator.drain.moves.candidates import deployment_of
from orchestrator.drain.steps import DrainParams, judge_pods
from orchestrator.engine.events import Event
from orchestrator.engine.plan import Blocked, Plan
from orchestrator.errors import ApiForbidden
from orchestrator.forecast import drains, node_loss, output
from orchestrator.forecast.facts import ClusterFacts, NodeForecast, Verdict
from orchestrator.forecast.plan import stages_of
from orchestrator.kube.model import Budget, Deployment, Node, PersistentVolume, Pod, Service, Webhook, Workload

#: So many applications are named before a run. `forecast` shows all.
SHOWN = 10


class FactSource(Protocol):
    """A cluster, or files that were saved from one. `kube.protocols.KubeReader` describes the methods."""

    def nodes(self) -> tuple[Node, ...]: ...
    def pods(self) -> tuple[Pod, ...]: ...
    def budgets(self) -> tuple[Budget, ...]: ...
    def workloads(self) -> tuple[Workload, ...]: ...
    def deployments(self, namespace: str) -> tuple[Deployment, ...]: ...
    def services(self, namespace: str) -> tuple[Service, ...]: ...
    def volumes(self) -> tuple[PersistentVolume, ...]: ...
    def webhooks(self) -> tuple[Webhook, ...]: ...
    def namespaces(self) -> Mapping[str, Mapping[str, str]]: ...
    def autoscaled(self) -> bool: ...
    def may_patch_pods(self, namespace: str) -> bool: ...


def read_facts(
    source: FactSource, nodes: tuple[Node, ...], now: float, *, drained: Collection[str], removed: bool = False
) -> ClusterFacts:
    """Read the rest of a cluster with these nodes. What the user may not read is left out, but for pods and budgets.

    Volumes are read only if pods of the `drained` nodes have claims, or if these nodes are `removed`.
    """
    pods, budgets = source.pods(), source.budgets()
    readers: dict[str, Callable[[], Any]] = {
        "workloads": source.workloads,
        "deployments": lambda: source.deployments(""),
        "services": lambda: source.services(""),
        "webhooks": source.webhooks,
        "namespaces": source.namespaces,
        "autoscaled": source.autoscaled,
    }
    if removed or any(pod.claims and pod.node in drained for pod in pods):
        readers["volumes"] = source.volumes
    found = {}
    for name, read in readers.items():
        try:
            found[name] = read()
        except ApiForbidden:
            continue
    # Each namespace costs a request. So ask only where pods may get through by moving first, and in no other way.
    moving = {pod.namespace for pod in pods if pod.node in drained and deployment_of(pod)}
    needy = {each.namespace for each in (*(b for b in budgets if not b.allowed), *found.get("webhooks", ()))}
    unpatchable = frozenset(name for name in sorted(moving & needy) if not source.may_patch_pods(name))
    unread = frozenset(readers.keys() - found.keys())
    return ClusterFacts(nodes, pods, budgets, **found, unread=unread, now=now, unpatchable=unpatchable)


def read_for_plan(source: FactSource, nodes: tuple[Node, ...], plan: Plan, now: float) -> ClusterFacts:
    """Read what the forecast of a plan needs."""
    drained = {step.node for step in plan.steps_of(DrainParams)}
    return read_facts(source, nodes, now, drained=drained, removed=any(stage.removed for stage in stages_of(plan)))


def of_plan(facts: ClusterFacts, plan: Plan) -> NodeForecast:
    """Forecast the drains of a plan."""
    if (first := next(plan.steps_of(DrainParams), None)) is None:
        return NodeForecast((), ())
    known = {node.name for node in facts.nodes}  # without those that join
    return drains.forecast(facts, [stage.among(known) for stage in stages_of(plan)], first.params)


def _read_and_forecast(app: Connection, plan: Plan) -> NodeForecast:
    """Forecast a plan. The whole cluster is read only if the plan evicts a pod, or removes a node that it drains."""
    steps, now = list(plan.steps_of(DrainParams)), app.clock.wall()
    removed = any(stage.removed for stage in stages_of(plan))
    judged = (v for step in steps for v in judge_pods(app.reader, step.node, step.params, now).verdicts)
    if not steps or not (removed or any(verdict.outcome is not PodAction.LEAVE for verdict in judged)):
        return NodeForecast((), ())
    try:
        return of_plan(read_for_plan(app.reader, app.reader.nodes(), plan, now), plan)
    except ApiForbidden as err:
        return NodeForecast((), (), (f"there is no forecast: {err}",))


def look(app: Connection, plan: Plan) -> tuple[Blocked, ...]:
    """Say what the drains of a plan will do to applications, and return what stops the command."""
    forecast = _read_and_forecast(app, plan)
    _report(app, forecast)
    return (Blocked(*output.refusal(forecast)),) if any(each.stops for each in forecast.applications) else ()


def look_at_loss(app: Connection, plan: Plan) -> tuple[Blocked, ...]:
    """Say what becomes of the applications of a node that is given up. Nothing stops that: the harm is done."""
    try:
        facts = read_facts(app.reader, app.reader.nodes(), app.clock.wall(), drained=plan.nodes())
    except ApiForbidden:
        return ()
    _report(app, node_loss.forecast(facts, plan.nodes(), fenced=True))
    return ()


def _report(app: Connection, forecast: NodeForecast) -> None:
    """Name the applications that somebody will miss. Those that stop the command are in its error."""
    noticed = [
        each
        for each in forecast.applications
        if each.fate.verdict.rank < Verdict.MOVES.rank and not each.stops and not each.refusals
    ]
    for each in noticed[:SHOWN]:
        name, node, verdict, why = each.name, each.fate.node, each.fate.verdict.value, each.fate.why
        app.sink.emit(
            Event(
                "forecast.application", {"application": name, "node": node, "verdict": verdict, "why": why}, "warning"
            )
        )
    more = (
        [f"and {len(noticed) - SHOWN} more: `orchestrator help forecast` says how to list them"]
        if len(noticed) > SHOWN
        else []
    )
    for note in (*more, *forecast.notes):
        app.sink.emit(Event("forecast.note", {"why": note}))
