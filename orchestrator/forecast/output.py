"""A forecast as text and as a document."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from orchestrator.forecast.facts import ApplicationForecast, NodeForecast, Verdict
from orchestrator.forecast.node_loss import NOTICED_S
from orchestrator.output.text import columns, count, wrapped
from orchestrator.text import names

#: So many applications are named in an error, and in a flag.
_MOST = 10
#: The least width of the column of reasons.
_REASON = 32


def _why(application: ApplicationForecast) -> str:
    """Return the reason of the verdict, and further reasons for which a drain refuses pods."""
    fate = application.fate
    more = [
        r.text for r in application.refusals if r.flag and not (r.flag == "--force" and fate.verdict is Verdict.LOST)
    ]
    return "; ".join([fate.why, *more])


def _despite(stopping: Sequence[ApplicationForecast]) -> str:
    """Return the flag that accepts these applications: by name, or by verdict if there are many."""
    verdicts = sorted({fate.stops for each in stopping for fate in each.fates if fate.stops})
    values = dict.fromkeys(each.name for each in stopping) if len(stopping) <= _MOST // 2 else verdicts
    return f"--despite {','.join(values)}"


def _remedies(applications: Sequence[ApplicationForecast]) -> list[str]:
    """Return each remedy once, with the applications that it is for."""
    found: dict[str, list[str]] = defaultdict(list)
    for each in applications:
        if each.fate.remedy:
            found[each.fate.remedy].append(each.name)
    return [f"{names(whose, 2)}: {remedy}" for remedy, whose in found.items()][:_MOST]


def refusal(forecast: NodeForecast) -> tuple[str, str]:
    """Return the message and the remedy of a command that the forecast stops."""
    stopping = [each for each in forecast.applications if each.stops]
    lines = [f"  {each.name}: {each.fate.verdict}: {each.fate.why}" for each in stopping[:_MOST]]
    lines += [f"  and {len(stopping) - _MOST} more"] if len(stopping) > _MOST else []
    head = f"{count(len(stopping), 'application')} would not get through the drain of {names(forecast.nodes, 3)}"
    remedies = [*_remedies(stopping), f"to go on all the same, add {_despite(stopping)}"]
    return "\n".join([head, *lines]), "\n".join(remedies)


def text(forecast: NodeForecast, event: str, *, pods: bool, width: int | None = None) -> str:
    """Return the answer first, then a line for each application, then what to do. `width` is None for a pipe."""
    counts = Counter(each.fate.verdict for each in forecast.applications)
    summary = ", ".join(f"{number} {verdict}" for verdict, number in counts.items()) or "no application is there"
    what = "loss" if event == "lost" else "removal" if event == "remove" else event
    parts = [
        wrapped(f"{what} of {names(forecast.nodes, 3)}: {summary}", 2),
        _table([*_rows(forecast, pods=pods)], width) if counts else [],
        [*_time_line(forecast)] if event == "lost" else [],
        [line for remedy in _remedies(forecast.applications) for line in _lines(f"hint: {remedy}", 2, width)],
        [*(line for note in forecast.notes for line in wrapped(note, 2)), *_verdict(forecast, what)],
    ]
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def _table(rows: Sequence[tuple[str, str, str, str]], width: int | None) -> list[str]:
    """Return the rows as a table. Where long names leave the reasons no room, each reason stands below its name."""
    header = "VERDICT", "APPLICATION", "PODS", "WHY"
    taken = sum(max(len(row[column]) for row in (header, *rows)) + 2 for column in range(3))
    if width is None or taken + _REASON <= width:
        return columns(header, rows, width)
    lines = []
    for verdict, name, pods, why in rows:
        lines.append(f"{verdict}: {name.strip()}" + (f", {count(int(pods), 'pod')}" if pods else ""))
        lines += _lines(f"    {why}", 4, width)
    return lines


def _lines(text: str, indent: int, width: int | None) -> list[str]:
    """Break a text for a terminal. In a pipe it stays one line."""
    return wrapped(text, indent) if width else [text]


def _rows(forecast: NodeForecast, *, pods: bool) -> Iterator[tuple[str, str, str, str]]:
    for each in forecast.applications:
        yield each.fate.verdict, each.name, str(len(each.fates)), _why(each)
        for fate in each.fates if pods else ():
            yield f"  {fate.verdict}", f"  {fate.name.partition('/')[2]}", "", f"on {fate.node}: {fate.why}"


def _verdict(forecast: NodeForecast, what: str) -> Iterator[str]:
    """Say whether the command would start, and with which flags it would."""
    if not forecast.refused:
        return
    reasons = [reason for each in forecast.applications for reason in each.refusals]
    stopping = [each for each in forecast.applications if each.stops]
    flags = [*sorted({reason.flag for reason in reasons}), *([_despite(stopping)] if stopping else [])]
    stops = f"The {what} would stop before it changes anything."
    if "" in flags:
        yield from wrapped(f"{stops} No flag changes that", 2)
    elif len(one_line := wrapped(f"{stops} It would go on with {' '.join(flags)}", 2)) == 1:
        yield from one_line
    else:  # flags to paste are never broken
        yield from (*wrapped(f"{stops} It would go on with", 2), f"  {' '.join(flags)}")


def _time_line(forecast: NodeForecast) -> Iterator[str]:
    """Say what happens when, if nobody helps."""
    fates = [(each, fate) for each in forecast.applications for fate in each.fates]
    given_up: dict[float, dict[str, None]] = defaultdict(dict)
    for each, fate in fates:
        if fate.given_up_s is not None:
            given_up[fate.given_up_s][each.name] = None
    hanging = [each.name for each in forecast.applications if any(fate.hangs for fate in each.fates)]
    returning = [each.name for each in forecast.applications if any(fate.returns for fate in each.fates)]
    later = f"the node has only {names(returning)}" if returning else "the node is empty"
    soon = "pods start again in place, but fail with restartPolicy: Never"
    first = min(given_up, default=None)
    rows = [
        ("at once", "Kubernetes notices nothing; Services still send requests to the pods"),
        (_clock(NOTICED_S), "the pods are not ready; Services leave them out"),
        *((_clock(at), f"given up: {names([*whose])}") for at, whose in sorted(given_up.items())),
        *([("from then on", f"hanging until the node is back or given up: {names(hanging)}")] if hanging else []),
        *([("back soon", f"within {_clock(first)}: {soon}")] if first else []),
        ("back later", f"{later}; hanging pods end, and their new pods may start there" if hanging else later),
    ]
    yield from columns(("WITHOUT POWER", "WHAT HAPPENS"), rows)


def _clock(seconds: float) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return " ".join([*([f"{minutes} min"] if minutes else []), *([f"{rest} s"] if rest or not minutes else [])])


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
    fate = each.fate
    return {
        "namespace": each.identity.namespace,
        "kind": each.identity.kind,
        "name": each.identity.name,
        "verdict": fate.verdict.value,
        "why": _why(each),
        "remedy": fate.remedy or None,
        "gapSeconds": fate.gap_s,
        "rounds": fate.rounds or None,
        "stops": each.stops or bool(each.refusals),
        "flags": list(each.flags),
        "pods": [
            {
                "name": f.name,
                "node": f.node,
                "verdict": f.verdict.value,
                "why": f.why,
                "givenUpSeconds": f.given_up_s,
                "hangs": f.hangs,
                "returns": f.returns,
            }
            for f in each.fates
        ],
    }
