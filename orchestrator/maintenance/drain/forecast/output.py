"""A forecast as text and as a document."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from orchestrator.engine.plan import Blocked
from orchestrator.maintenance.drain.forecast.facts import ApplicationForecast, NodeForecast, Verdict
from orchestrator.maintenance.drain.forecast.hints import MAX_LISTED, accept_flags, remedies
from orchestrator.maintenance.drain.forecast.table import explain_verdict, workload_table, wrap
from orchestrator.maintenance.drain.forecast.timeline import node_loss_timeline
from orchestrator.maintenance.drain.rules.filters import Reason
from orchestrator.messages.suggest import Suggestion
from orchestrator.messages.text import names, paragraphs
from orchestrator.output.text import count

#: Event -> the verb in the first line, and the noun in the last.
_EVENTS = {
    "drain": ("draining", "drain"),
    "reboot": ("rebooting", "reboot"),
    "remove": ("removing", "removal"),
    "lost": ("losing", "loss"),
}
#: Verdicts whose usual word does not read well after a number.
_LABELS_AFTER_COUNT = {"data loss": "with data loss", "downtime": "with downtime", "stays": "left in place"}
#: With more workloads than this, those that are fine are only counted.
_MAX_ROWS = 8
HIGHLIGHTS = {
    r"^ *(data loss|blocked)(?=:|  )|would be refused": "red",
    r"^ *(unknown|delayed|downtime|degraded)(?=:|  )": "yellow",
    r"^ *rescheduled(?=:|  )|would not be refused": "green",
}


def _is_fine(each: ApplicationForecast) -> bool:
    """Return whether the workload needs no attention, so that a long table can leave it out."""
    return (
        each.worst_impact.is_expected
        and each.worst_impact.has_mild_verdict
        and each.is_evictable
        and not each.has_side_effects
    )


def _summary_of_fine(fine: Sequence[ApplicationForecast], width: int | None) -> list[str]:
    lines = wrap(
        f"No downtime or data loss is expected for {count(len(fine), 'other workload')}; -v lists them.",
        indent=2,
        is_terminal=bool(width),
    )
    if dropping := [each.name for each in fine if each.drops_requests]:
        lines += wrap(f"A few requests may fail for {names(dropping, 2)}.", indent=2, is_terminal=bool(width))
    return lines


def _blocking_workloads(forecast: NodeForecast) -> list[ApplicationForecast]:
    return [each for each in forecast.applications if each.blocks_command]


def blocked(forecast: NodeForecast) -> Blocked:
    """Return the refusal of a command that would hang, leave a workload down, or lose data."""
    blocking = _blocking_workloads(forecast)
    verdicts = {impact.verdict_to_accept for each in blocking for impact in each.impacts}
    at_risk = f"{count(len(blocking), 'workload')} {'is' if len(blocking) == 1 else 'are'} at risk"
    lines = [f"cannot drain {names(forecast.nodes, 3)}: {at_risk}"]
    lines += [
        f"  {each.name} ({each.worst_impact.verdict.shown}): {each.worst_impact.why}" for each in blocking[:MAX_LISTED]
    ]
    if len(blocking) > MAX_LISTED:
        lines.append(f"  and {len(blocking) - MAX_LISTED} more")
    risks = {Verdict.BLOCKED: "the drain may hang or leave pods down", Verdict.DATA_LOSS: "data is lost"}
    effect = ", and ".join(risk for verdict, risk in risks.items() if verdict in verdicts)
    hints = [*remedies(blocking), f"--accept starts anyway, but {effect}"]
    return Blocked("\n".join(lines), "\n".join(hints), with_flags=tuple(accept_flags(blocking)))


def refusal(forecast: NodeForecast) -> tuple[str, str]:
    """Return the same refusal as `blocked`, as a message and a hint for a preflight finding.

    The hint spells out the `--accept` flags, because a finding cannot add them to the user's command line.
    """
    blocking = _blocking_workloads(forecast)
    hints = [*remedies(blocking), f"to continue anyway, add `{' '.join(accept_flags(blocking))}`"]
    return blocked(forecast).why, "\n".join(hints)


def text(
    forecast: NodeForecast, event: str, *, show_pods: bool, width: int | None = None, command: Suggestion | None = None
) -> str:
    """Return a summary, a line for each workload, and what to do. With a `width` of None, no line is wrapped.

    `event` is `drain`, `reboot`, `remove` or `lost`. With `show_pods`, each pod gets a line too. `command` is the real
    drain, reboot or removal, which is suggested at the end.
    """
    ordered = sorted(forecast.applications, key=_most_harmful_first)
    brief = not show_pods and len(ordered) > _MAX_ROWS
    listed = [each for each in ordered if not _is_fine(each)] if brief else ordered
    only_counted = [each for each in ordered if _is_fine(each)] if brief else []
    counts = Counter(each.label for each in ordered)
    summary = ", ".join(f"{number} {_LABELS_AFTER_COUNT.get(label, label)}" for label, number in counts.items())
    verb, noun = _EVENTS[event]
    headline = f"Impact of {verb} {names(forecast.nodes, 3)}: {summary or 'no workloads are affected'}"
    parts = [
        wrap(headline, indent=2, is_terminal=bool(width)),
        workload_table(listed, width, show_pods=show_pods, brief=brief) if listed else [],
        _summary_of_fine(only_counted, width) if only_counted else [],
        node_loss_timeline(forecast, width) if event == "lost" else [],
        _labeled_lines("hint", remedies(forecast.applications), width),
        _labeled_lines("note", forecast.notes, width),
        _conclusion(forecast, noun, command, width) if forecast.applications and event != "lost" else [],
    ]
    return paragraphs(*parts)


def _most_harmful_first(workload: ApplicationForecast) -> tuple[int, int]:
    loses_data = workload.label == Verdict.DATA_LOSS.shown
    is_serious = not workload.worst_impact.has_mild_verdict
    return (0 if loses_data else 1, 0 if is_serious else 1)


def _labeled_lines(label: str, messages: Sequence[str], width: int | None) -> list[str]:
    return [line for message in messages for line in wrap(f"{label}: {message}", indent=2, is_terminal=bool(width))]


def _conclusion(forecast: NodeForecast, noun: str, command: Suggestion | None, width: int | None) -> list[str]:
    """Return whether the command would start, and which flags it needs."""
    if not forecast.refused:
        conclusion = f"The {noun} would not be refused."
        return [conclusion, f"Next: {command}"] if command else [conclusion]
    kubectl_flags = sorted({reason.flag for each in forecast.applications for reason in each.refusals})
    has_refusal_without_flag = "" in kubectl_flags
    refusal_lines = [f"The {noun} would be refused:", *_refusal_causes(forecast, width)]
    if has_refusal_without_flag:
        return [*refusal_lines, "No flag overrides that."]
    flags = [*kubectl_flags, *accept_flags(_blocking_workloads(forecast))]
    if command:
        flag_words = " ".join(flags).split()  # `--accept NAME` is one flag, but two words
        accepting = replace(command, args=(*command.args, *flag_words))
        return [*refusal_lines, "To accept these risks, run:", f"  {accepting}"]
    return [*refusal_lines, "To accept these risks, it needs:", f"  {' '.join(flags)}"]


def _refusal_causes(forecast: NodeForecast, width: int | None) -> list[str]:
    """Return a line for each reason to refuse, with its pods or workloads, and the flag that overrides it."""
    pods_by_reason: dict[Reason, list[str]] = {}
    for impact in (impact for each in forecast.applications for impact in each.impacts):
        for reason in impact.refusals:
            pods_by_reason.setdefault(reason, []).append(impact.name)
    causes = [
        f"{names(pods, 2)}: {reason.text}" + (f" ({reason.flag})" if reason.flag else "")
        for reason, pods in pods_by_reason.items()
    ]
    if blocking := [each.name for each in _blocking_workloads(forecast)]:
        causes.append(f"{names(blocking, 3)}: at risk, as shown above (--accept)")
    return [line for cause in causes for line in wrap(f"  {cause}", indent=4, is_terminal=bool(width))]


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
        "why": explain_verdict(each),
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
