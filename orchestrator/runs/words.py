"""The words that the reports for people share. Times are in UTC, because reports are read elsewhere, too."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta

from orchestrator.engine.host import format_command
from orchestrator.kube.replicas import BUDGET
from orchestrator.output.console import verb
from orchestrator.output.text import count
from orchestrator.runs.schema import RunCommand, RunDetails, RunNode, RunShortage, RunStep, RunWait
from orchestrator.steps.release import next_commands
from orchestrator.text import names

#: Names of pods in a line.
PODS = 3
#: Applications in reports that are read from top to bottom.
SHORTAGES = 20
#: Characters of a command in a line.
COMMAND = 100
SHORTAGE_COLUMNS = ("LOWEST", "BELOW FOR", "KIND", "NAME")
#: States of runs that can be resumed.
_OPEN = ("stopped", "failed")


def span(seconds: float) -> str:
    """Format a time span, such as `0.2 s`, `41 s`, `3 min 12 s` or `2 h 5 min`."""
    if seconds < 10:
        return f"{seconds:.1f} s"
    whole = round(seconds)
    if whole < 60:
        return f"{whole} s"
    minutes, rest = divmod(whole, 60)
    return f"{minutes} min {rest} s" if minutes < 60 else f"{minutes // 60} h {minutes % 60} min"


def moment(run: RunDetails, after_s: float) -> str:
    """Return the time of day so many seconds after the start of the run."""
    return (datetime.fromisoformat(run.started) + timedelta(seconds=after_s)).strftime("%H:%M:%S")


def facts(run: RunDetails) -> list[tuple[str, str]]:
    """Return what stands at the top of a report: label and value. What is not known is left out."""
    by = " on ".join(part for part in (run.owner, run.machine) if part)
    started = run.started.replace("T", " ").replace("Z", " UTC")
    rows = [
        ("run", run.id),
        ("state", run.state),
        ("exit code", "" if run.exit_code is None else str(run.exit_code)),
        ("started", started),
        ("took", "" if run.took_s is None else span(run.took_s)),
        ("interrupted", "; ".join(f"{i.at[11:16]} to {i.resumed[11:16]}, {i.why}" for i in run.interruptions)),
        ("available", available(run)),
        ("by", by),
        ("cluster", f"{run.server} (context {run.context})" if run.context else run.server),
    ]
    return [(label, value) for label, value in rows if value]


def available(run: RunDetails) -> str:
    """Return in a line whether the applications kept their replicas during the run; "" if nobody watched."""
    if run.availability is None or run.unwatched_s is None:
        return ""
    fell = [row.kind == BUDGET for row in run.availability if not row.before]
    numbers = ((fell.count(False), "application"), (fell.count(True), "budget"))
    short = " and ".join(count(number, noun) for number, noun in numbers if number)
    text = f"{short} fell below what is wanted" if short else "no application fell below its replicas"
    return text + (f"; for {span(run.unwatched_s)} not all were watched" if run.unwatched_s >= 1 else "")


def shortage(row: RunShortage) -> tuple[str, str, str, str, str]:
    """Describe an application that was below its replicas: how far, how long, its kind, its name, and notes."""
    notes = [f"budget {row.budget}" if row.budget else "", "as low before the run" if row.before else ""]
    return (
        f"{row.lowest} of {row.wanted}",
        span(row.below_s),
        "budget" if row.kind == BUDGET else row.kind,
        row.name,
        ", ".join(note for note in notes if note),
    )


def shortages(found: Sequence[RunShortage]) -> tuple[list[tuple[str, str, str, str]], str]:
    """Return the first of `found`, with the notes behind the names, and in a line how many more there are."""
    rows = [
        (lowest, took, kind, f"{name} ({notes})" if notes else name)
        for lowest, took, kind, name, notes in map(shortage, found[:SHORTAGES])
    ]
    left = len(found) - len(rows)
    return rows, f"… and {left} more: `-o json` has all" if left else ""


def remedies(run: RunDetails) -> list[tuple[str, str]]:
    """Return what to do about a run that is not finished: label and text, as the error of the command has them."""
    said = [("remedy", line) for line in run.remedy.splitlines() if line.strip()]
    ways = next_commands(run.id) if run.id and run.state in _OPEN else []
    return [*said, *((label, line) for label, line in ways if line.partition("    #")[0] not in run.remedy)]


def step_name(step: RunStep) -> str:
    """Return the name of a step, such as `drain`, or `run: orchestrator drain node-1`."""
    what = step.what.partition("\n")[0]
    if len(what) > COMMAND:
        what = what[: COMMAND - 1] + "…"
    name = verb(step.action, step.id)
    return f"{name}: {what}" if what else name


def packages(node: RunNode) -> list[str]:
    """Describe the packages that a node got, such as `curl 7.88.1 → 7.88.2`."""
    return [f"{p.component} {p.before or 'new'} → {p.after or 'not installed'}" for p in node.packages]


def step_times(run: RunDetails, step: RunStep) -> tuple[str, str]:
    """Return when a step started and how long it took; "" for what is not known."""
    return (
        "" if step.start_s is None else moment(run, step.start_s),
        "" if step.took_s is None else span(step.took_s),
    )


def wait(waited: RunWait) -> str:
    """Describe what a step waited for: `waited 2 min 3 s: budget shop/web allows 0 … (shop/web-1)`."""
    pods = names(waited.pods, PODS, waited.count)
    return f"waited {span(waited.took_s)}: {waited.why}{f' ({pods})' if pods else ''}"


def versions(node: RunNode) -> str:
    """Describe the versions of a node: `kubelet v1.36.3 → v1.37.2`."""
    return ", ".join(f"{v.component} {v.before} → {v.after or 'not upgraded'}" for v in node.versions)


def command(ran: RunCommand) -> str:
    """Return a command as one line."""
    return format_command(ran.words, COMMAND)


def command_end(ran: RunCommand) -> str:
    """Describe how a command ended."""
    end = "did not end" if ran.exit_code is None else f"exit code {ran.exit_code}"
    return f"{end}, {span(ran.took_s)}"


def failed_commands(run: RunDetails) -> list[RunCommand]:
    """Return the last command that failed on each host where a step failed."""
    hosts = {node.name for node in run.nodes if any(step.state == "failed" for step in node.steps)}
    last = {ran.host: ran for ran in run.commands if ran.host in hosts and ran.exit_code != 0}
    return list(last.values())
