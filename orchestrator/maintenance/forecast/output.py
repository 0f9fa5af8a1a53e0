"""A forecast as text and as a document."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from orchestrator.accepting import accept_flag
from orchestrator.engine.plan import Blocked
from orchestrator.maintenance.drain_rules.filters import EMPTY_DIR
from orchestrator.maintenance.drain_rules.params import AT_RISK
from orchestrator.maintenance.forecast.facts import ApplicationForecast, NodeForecast, Verdict
from orchestrator.maintenance.forecast.node_loss import NODE_MONITOR_GRACE_S
from orchestrator.output.text import columns, count, wrap_to_terminal
from orchestrator.suggest import Suggestion
from orchestrator.text import elapsed, names

#: How many workloads an error lists, and how many a hint accepts by name.
_MAX_LISTED = 10
_MAX_ACCEPTED = 5
#: The minimum width of the column of reasons.
_MIN_REASON_WIDTH = 32
#: Event -> the verb in the first line, and the noun in the last.
_EVENTS = {
    "drain": ("draining", "drain"),
    "reboot": ("rebooting", "reboot"),
    "remove": ("removing", "removal"),
    "lost": ("losing", "loss"),
}
#: Verdicts whose usual word does not read well after a number.
_COUNTED = {"data loss": "with data loss", "downtime": "with downtime", "stays": "left in place"}
#: With more workloads than this, those that are fine are only counted.
_MAX_ROWS = 8


class _Row(NamedTuple):
    verdict: str
    name: str
    pod_count: int | None  # None in the row of a single pod
    why: str

    def cells(self) -> tuple[str, str, str, str]:
        return self.verdict, self.name, str(self.pod_count or ""), self.why


def _why(application: ApplicationForecast, *, brief: bool = False) -> str:
    """Return the reason for the verdict, and any further reasons why a drain refuses the workload's pods."""
    impact = application.worst_impact
    details = []
    for reason in application.refusals:
        if not reason.flag:
            continue  # a refusal that no flag overrides has become the pod's verdict
        if reason.flag == "--force" and impact.verdict is Verdict.DATA_LOSS:
            continue  # the verdict already says that the pod has no controller
        if reason.text == EMPTY_DIR.text and (application.data_paths or impact.scratch_paths):
            continue  # the paths replace this reason; `brief` omits mere scratch space altogether
        details.append(reason.text)
    if impact.scratch_paths and not brief:
        details.append(f"scratch space in emptyDir: {', '.join(impact.scratch_paths)}")
    return "; ".join([application.why, *details])


def _is_fine(each: ApplicationForecast) -> bool:
    """Return whether the workload needs no attention, so that a long table can leave it out."""
    return (
        each.worst_impact.is_expected
        and each.worst_impact.has_mild_verdict
        and each.is_evictable
        and not each.has_side_effects
    )


def _summary_of_fine(fine: Sequence[ApplicationForecast], width: int | None) -> list[str]:
    lines = _wrap(
        f"No downtime or data loss is expected for {count(len(fine), 'other workload')}; -v lists them.",
        indent=2,
        is_terminal=bool(width),
    )
    if dropping := [each.name for each in fine if each.drops_requests]:
        lines += _wrap(f"A few requests may fail for {names(dropping, 2)}.", indent=2, is_terminal=bool(width))
    return lines


def _accept_flags(blocking: Sequence[ApplicationForecast]) -> list[str]:
    """Return the flags that accept these workloads: by name, or by verdict if there are many."""
    if len(blocking) <= _MAX_ACCEPTED:
        workloads = ",".join(dict.fromkeys(each.name for each in blocking))
        return [accept_flag(AT_RISK, workloads)] if workloads else []
    verdicts = {impact.verdict_to_accept for each in blocking for impact in each.impacts if impact.verdict_to_accept}
    return sorted(accept_flag(AT_RISK, verdict.shown.replace(" ", "-")) for verdict in verdicts)


def _remedies(applications: Sequence[ApplicationForecast]) -> list[str]:
    """Return each hint once, with the workloads that it applies to."""
    by_remedy: dict[str, list[str]] = defaultdict(list)
    for each in applications:
        if each.worst_impact.remedy:
            by_remedy[each.worst_impact.remedy].append(each.name)
    return [f"{names(workloads, 2)}: {remedy}" for remedy, workloads in by_remedy.items()][:_MAX_LISTED]


def blocked(forecast: NodeForecast) -> Blocked:
    """Return the refusal of a command that would hang, leave a workload down, or lose data."""
    blocking = [each for each in forecast.applications if each.blocks_command]
    verdicts = {impact.verdict_to_accept for each in blocking for impact in each.impacts}
    at_risk = f"{count(len(blocking), 'workload')} {'is' if len(blocking) == 1 else 'are'} at risk"
    lines = [f"cannot drain {names(forecast.nodes, 3)}: {at_risk}"]
    lines += [
        f"  {each.name} ({each.worst_impact.verdict.shown}): {each.worst_impact.why}" for each in blocking[:_MAX_LISTED]
    ]
    if len(blocking) > _MAX_LISTED:
        lines.append(f"  and {len(blocking) - _MAX_LISTED} more")
    risks = {Verdict.BLOCKED: "the drain may hang or leave pods down", Verdict.DATA_LOSS: "data is lost"}
    effect = ", and ".join(risk for verdict, risk in risks.items() if verdict in verdicts)
    hints = [*_remedies(blocking), f"--accept starts anyway, but {effect}"]
    return Blocked("\n".join(lines), "\n".join(hints), with_flags=tuple(_accept_flags(blocking)))


def refusal(forecast: NodeForecast) -> tuple[str, str]:
    """Return the message and the hint of `blocked` for a finding, which has no command line to add flags to."""
    blocking = [each for each in forecast.applications if each.blocks_command]
    hints = [*_remedies(blocking), f"to continue anyway, add `{' '.join(_accept_flags(blocking))}`"]
    return blocked(forecast).why, "\n".join(hints)


def text(
    forecast: NodeForecast, event: str, *, show_pods: bool, width: int | None = None, command: Suggestion | None = None
) -> str:
    """Return a summary, a line for each workload, and what to do. With a `width` of None, no line is wrapped.

    `event` is `drain`, `reboot`, `remove` or `lost`. With `show_pods`, each pod gets a line too. `command` would carry
    out what was forecast.
    """
    ordered = sorted(forecast.applications, key=_most_harmful_first)
    brief = not show_pods and len(ordered) > _MAX_ROWS
    listed = [each for each in ordered if not _is_fine(each)] if brief else ordered
    only_counted = [each for each in ordered if _is_fine(each)] if brief else []
    counts = Counter(each.label for each in ordered)
    summary = ", ".join(f"{number} {_COUNTED.get(label, label)}" for label, number in counts.items())
    verb, noun = _EVENTS[event]
    headline = f"Impact of {verb} {names(forecast.nodes, 3)}: {summary or 'no workloads are affected'}"
    parts = [
        _wrap(headline, indent=2, is_terminal=bool(width)),
        _table([*_rows(listed, show_pods=show_pods, brief=brief)], width) if listed else [],
        _summary_of_fine(only_counted, width) if only_counted else [],
        _timeline(forecast, width) if event == "lost" else [],
        _labeled_lines("hint", _remedies(forecast.applications), width),
        _labeled_lines("note", forecast.notes, width),
        _conclusion(forecast, noun, command) if forecast.applications and event != "lost" else [],
    ]
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def _most_harmful_first(workload: ApplicationForecast) -> tuple[int, int]:
    loses_data = workload.label == Verdict.DATA_LOSS.shown
    is_serious = not workload.worst_impact.has_mild_verdict
    return (0 if loses_data else 1, 0 if is_serious else 1)


def _labeled_lines(label: str, messages: Sequence[str], width: int | None) -> list[str]:
    return [line for message in messages for line in _wrap(f"{label}: {message}", indent=2, is_terminal=bool(width))]


def _table(rows: Sequence[_Row], width: int | None) -> list[str]:
    """Return the rows as a table. If long names leave too little room, each reason goes below its name."""
    header = "IMPACT", "WORKLOAD", "PODS", "REASON"
    cells = [row.cells() for row in rows]
    *leading_columns, _reasons = zip(header, *cells, strict=True)
    width_before_reason = sum(max(map(len, column)) + len("  ") for column in leading_columns)
    if width is None or width_before_reason + _MIN_REASON_WIDTH <= width:
        return columns(header, cells, width, wide=width is None)
    lines = []
    for row in rows:
        pods_suffix = f", {count(row.pod_count, 'pod')}" if row.pod_count else ""
        lines.append(f"{row.verdict}: {row.name.strip()}{pods_suffix}")
        lines += _wrap(f"    {row.why}", indent=4, is_terminal=bool(width))
    return lines


def _wrap(text: str, indent: int, *, is_terminal: bool) -> list[str]:
    return wrap_to_terminal(text, indent) if is_terminal else [text]


def _rows(listed: Sequence[ApplicationForecast], *, show_pods: bool, brief: bool) -> Iterator[_Row]:
    for each in listed:
        yield _Row(each.label, each.name, len(each.impacts), _why(each, brief=brief))
        if not show_pods:
            continue
        for impact in each.impacts:
            pod_name = impact.name.partition("/")[2]
            yield _Row(f"  {impact.label}", f"  {pod_name}", pod_count=None, why=f"on {impact.node}: {impact.why}")


def _conclusion(forecast: NodeForecast, noun: str, command: Suggestion | None) -> list[str]:
    """Return whether the command would start, and which flags it needs."""
    if not forecast.refused:
        conclusion = f"The {noun} would not be refused."
        return [conclusion, f"Next: {command}"] if command else [conclusion]
    kubectl_flags = sorted({reason.flag for each in forecast.applications for reason in each.refusals})
    has_refusal_without_flag = "" in kubectl_flags
    if has_refusal_without_flag:
        return [f"The {noun} would be refused, and no flag overrides that."]
    flags = [*kubectl_flags, *_accept_flags([each for each in forecast.applications if each.blocks_command])]
    if command:
        flag_words = " ".join(flags).split()
        accepting = replace(command, args=(*command.args, *flag_words))
        return [f"The {noun} would be refused. To accept these risks, run:", f"  {accepting}"]
    return [f"The {noun} would be refused. To accept these risks, it needs:", f"  {' '.join(flags)}"]


def _timeline(forecast: NodeForecast, width: int | None) -> list[str]:
    """Return what happens when, if nobody intervenes."""
    evicted = _workloads_by_eviction_time(forecast)
    stuck = [each.name for each in forecast.applications if any(impact.hangs for impact in each.impacts)]
    rows = [
        ("0s", "Kubernetes has not noticed; Services still send requests to the pods"),
        (elapsed(NODE_MONITOR_GRACE_S), "the pods are marked not Ready and removed from their Services"),
        *((elapsed(at), f"evicted: {names(workloads)}") for at, workloads in sorted(evicted.items())),
    ]
    if stuck:
        rows.append(("after that", f"stuck until the node is back or fenced: {names(stuck)}"))
    rows += _node_return_rows(forecast, first_eviction_s=min(evicted, default=None), has_stuck_pods=bool(stuck))
    return columns(("AFTER POWER LOSS", "WHAT HAPPENS"), rows, width, wide=width is None)


def _workloads_by_eviction_time(forecast: NodeForecast) -> dict[float, list[str]]:
    evicted: dict[float, list[str]] = defaultdict(list)
    for workload in forecast.applications:
        for impact in workload.impacts:
            if impact.deleted_after_s is not None:
                evicted[impact.deleted_after_s].append(workload.name)
    return {after_s: list(dict.fromkeys(workloads)) for after_s, workloads in evicted.items()}


def _node_return_rows(
    forecast: NodeForecast, *, first_eviction_s: float | None, has_stuck_pods: bool
) -> Iterator[tuple[str, str]]:
    """Yield what happens if the node comes back before the first eviction, and if it comes back later."""
    if first_eviction_s:
        yield f"back within {elapsed(first_eviction_s)}", "pods restart in place; those with restartPolicy: Never fail"
    returning = [
        each.name for each in forecast.applications if any(impact.returns_with_node for impact in each.impacts)
    ]
    outcome = f"the node runs only {names(returning)}" if returning else "the node is empty"
    if has_stuck_pods:
        outcome += "; stuck pods are replaced, possibly on this node"
    yield "back later", outcome


def document(forecast: NodeForecast, event: str) -> dict[str, Any]:
    """Return the document `Forecast`."""
    return {
        "kind": "Forecast",
        "event": event,
        "nodes": list(forecast.nodes),
        "stops": forecast.refused,
        "applications": [_application(each) for each in forecast.applications],
        "notes": list(forecast.notes),
    }


def _application(each: ApplicationForecast) -> dict[str, Any]:
    impact = each.worst_impact
    return {
        "namespace": each.identity.namespace,
        "kind": each.identity.kind,
        "name": each.identity.name,
        "verdict": impact.verdict.value,
        "why": _why(each),
        "remedy": impact.remedy or None,
        "gapSeconds": impact.gap_s,
        "rounds": impact.eviction_rounds or None,
        "stops": each.blocks_command or bool(each.refusals),
        "flags": list(each.flags),
        "degraded": impact.is_degraded,
        "dataPaths": list(each.data_paths),
        "changesRevision": each.changes_revision,
        "dropsRequests": each.drops_requests,
        "manualStep": each.manual_step or None,
        "pods": [
            {
                "name": pod.name,
                "node": pod.node,
                "verdict": pod.verdict.value,
                "why": pod.why,
                "givenUpSeconds": pod.deleted_after_s,
                "hangs": pod.hangs,
                "returns": pod.returns_with_node,
            }
            for pod in each.impacts
        ],
    }
