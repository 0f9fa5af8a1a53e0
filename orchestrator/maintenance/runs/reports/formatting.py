"""Text that the report formats share. Times are in UTC, because reports get sent to other time zones."""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import datetime, timedelta

from orchestrator.engine import runs
from orchestrator.engine.actions import Wait, action_type
from orchestrator.engine.host import format_command
from orchestrator.kube.replicas import BUDGET
from orchestrator.maintenance.runs.reports.run_state import process_id, rollout_state
from orchestrator.maintenance.runs.reports.schema import (
    RunCommand,
    RunDetails,
    RunInterruption,
    RunNode,
    RunShortage,
    RunStep,
    RunWait,
)
from orchestrator.maintenance.runs.state_lines import describe_state
from orchestrator.maintenance.runs.undo import next_commands
from orchestrator.messages.text import elapsed, shorten
from orchestrator.output.console import step_label
from orchestrator.output.text import count

_MAX_INTERRUPTION_LENGTH = 90
#: How many waits of a step the text lists without -v.
_MAX_WAITS = 3
#: Steps that check, but run only once.
_CHECKS = ("cluster.soak", "cluster.note")
#: How many workloads the text and Markdown reports list.
MAX_SHORTAGES = 20
#: How many characters of a command a line shows.
_MAX_COMMAND_LENGTH = 100
SHORTAGE_COLUMNS = ("FEWEST READY", "DURATION", "KIND", "NAME")
#: States of runs that can be resumed.
_RESUMABLE_STATES = ("stopped", "failed")


def format_duration(seconds: float) -> str:
    """Format a duration, such as `0.2s`, `41s`, `3m12s` or `2h5m`."""
    return f"{seconds:.1f}s" if seconds < 10 else elapsed(seconds)


def state(stored: str, run: str = "") -> str:
    """Return the state of a run for the screen. Journals and JSON call an undone run `released`."""
    if runs.kind_of(run) == runs.ROLLOUT_KIND:
        return rollout_state(run, stored)
    if run and stored in _RESUMABLE_STATES and runs.is_abandoned(run):
        return "abandoned"
    return "undone" if stored == "released" else stored


def time_of_day(run: RunDetails, after_s: float) -> str:
    """Return the time of day `after_s` seconds after the start of the run."""
    return (datetime.fromisoformat(run.started) + timedelta(seconds=after_s)).strftime("%H:%M:%S")


def start_time(run: RunDetails) -> str:
    """Return when the run started."""
    return run.started.replace("T", " ").replace("Z", " UTC")


def facts(run: RunDetails) -> list[tuple[str, str]]:
    """Return the labels and values at the top of a report. Unknown values are left out."""
    by = " on ".join(part for part in (run.owner, run.machine) if part)
    rows = [
        ("run", run.id),
        ("state", state(run.state, run.id)),
        ("process ID", process_id(run.id, run.state)),
        ("exit code", "" if run.exit_code is None else str(run.exit_code)),
        ("started", start_time(run)),
        ("took", "" if run.took_s is None else format_duration(run.took_s)),
        *(("interrupted", _describe_interruption(each)) for each in run.interruptions),
        ("API down", f"about {format_duration(api_downtime_s(run))}" if run.api_downtime else ""),
        ("workloads", availability_summary(run)),
        ("by", by),
        ("cluster", f"{run.server} (context {run.context})" if run.context else run.server),
    ]
    return [(label, value) for label, value in rows if value]


def _describe_interruption(interruption: RunInterruption) -> str:
    stopped = datetime.fromisoformat(interruption.at)
    resumed = datetime.fromisoformat(interruption.resumed)
    why = re.sub(r"^run \S+ ", "", interruption.why).rstrip(":")  # the first line of an error
    return f"{stopped:%H:%M:%S} to {resumed:%H:%M:%S}, {shorten(why, _MAX_INTERRUPTION_LENGTH)}"


def seconds_into(run: RunDetails, time: str) -> float:
    """Return the seconds from the start of the run until a time."""
    return (datetime.fromisoformat(time) - datetime.fromisoformat(run.started)).total_seconds()


def api_downtime_s(run: RunDetails) -> float:
    """Return for how long the run could not reach the API server."""
    return sum(outage.took_s for outage in run.api_downtime or ())


def is_check(step: RunStep) -> bool:
    """Return whether a step only checks something, or waits for it."""
    kind = action_type(step.action)
    return kind is not None and (issubclass(kind, Wait) or kind.Params.ONLY_VERIFIES or step.action in _CHECKS)


def step_state(step: RunStep) -> str:
    """Return the state for people. A check that had nothing to wait for is stored as `skipped`, but it has passed."""
    has_passed = step.state == "skipped" and step.start_s is not None and is_check(step)
    return "passed" if has_passed else step.state


def node_state(node: RunNode) -> str:
    """Sum up a node's steps in a word or two."""
    states = {step.state for step in node.steps}
    if worst := next((state for state in ("failed", "stopped", "running") if state in states), ""):
        return worst
    if "pending" in states:
        return "not started" if len(states) == 1 else "unfinished"
    return next((version.after for version in node.versions if version.after), "done")


def recorded_s(run: RunDetails) -> float:
    """Return the duration of the run. If it has no recorded end, the last step's end stands in for it."""
    ends_s = ((step.start_s or 0.0) + (step.took_s or 0.0) for node in run.nodes for step in node.steps)
    return run.took_s or max(ends_s, default=0.0)


def was_hardly_watched(run: RunDetails) -> bool:
    """Return whether the workloads were unobserved for most of the time in which the API was up."""
    down_s = api_downtime_s(run)
    unwatched_s = (run.unwatched_s or 0.0) - down_s
    return unwatched_s >= 1 and unwatched_s > (recorded_s(run) - down_s) / 2


def availability_summary(run: RunDetails) -> str:
    """Summarize whether the workloads kept their replicas during the run; "" if they were not watched."""
    if run.availability is None or run.unwatched_s is None:
        return ""
    if not run.availability and was_hardly_watched(run):
        return "workloads were not watched for most of the run"
    kinds = [row.kind for row in run.availability if not row.before]  # `before`: already low before the run
    pdbs = kinds.count(BUDGET)
    workloads = len(kinds) - pdbs
    affected = []
    if workloads:
        affected.append(count(workloads, "workload"))
    if pdbs:
        affected.append(count(pdbs, "PDB"))
    if affected:
        text = f"{' and '.join(affected)} had fewer Ready pods than desired"
    else:
        text = "no workload dropped below its replica count"
    if run.unwatched_s >= 1:
        text += f" (not watched for {format_duration(run.unwatched_s)})"
    return text


def shortage(row: RunShortage) -> tuple[str, str, str, str, str]:
    """Describe a workload with too few Ready pods: a cell for each of `SHORTAGE_COLUMNS`, and then notes."""
    notes = []
    if row.budget:
        notes.append(f"PDB {row.budget}")
    if row.before:
        notes.append("already low before the run")
    return (
        f"{row.lowest} of {row.wanted}",
        format_duration(row.below_s),
        "PDB" if row.kind == BUDGET else row.kind,
        row.name,
        ", ".join(notes),
    )


def shortages(all_shortages: Sequence[RunShortage]) -> tuple[list[tuple[str, str, str, str]], str]:
    """Return rows for the first shortages, with notes after the names, and a line that counts the rest."""
    rows = [
        (lowest, took, kind, f"{name} ({notes})" if notes else name)
        for lowest, took, kind, name, notes in map(shortage, all_shortages[:MAX_SHORTAGES])
    ]
    omitted = len(all_shortages) - len(rows)
    footer = f"… and {omitted} more (`-o json` lists all)" if omitted else ""
    return rows, footer


def remedies(run: RunDetails) -> list[tuple[str, str]]:
    """Return what to do about a run that is not finished, as the labels and texts that its error printed."""
    hints = run.remedy.splitlines()
    rows = [("hint", line) for line in hints if line.strip()]
    if run.id and run.state in _RESUMABLE_STATES:
        rows += describe_state(run.id, cordon_label="Left cordoned")
        rows += [(label, line) for label, line in next_commands(run.id) if line not in hints]
    return rows


def step_name(step: RunStep) -> str:
    """Return the name of a step, such as `drain`, or `run: orchestrator drain node-1`."""
    command_line = step.what.partition("\n")[0]
    if len(command_line) > _MAX_COMMAND_LENGTH:
        command_line = command_line[: _MAX_COMMAND_LENGTH - 1] + "…"
    label = step_label(step.action, step.id)
    name = label.removeprefix("rollout.")
    return f"{name}: {command_line}" if command_line else name


def step_notes(run: RunDetails, step: RunStep) -> list[str]:
    """Return a step's result and waits, and its error unless the run's error already contains it."""
    notes = [step.result] if step.result else []
    notes += describe_waits(step)
    if step.error and step.error not in run.error:
        notes.append(step.error)
    return notes


def packages(node: RunNode) -> list[str]:
    """Describe the packages that a node got, such as `curl 7.88.1 → 7.88.2`."""
    return [f"{p.component} {p.before or 'new'} → {p.after or 'not installed'}" for p in node.packages]


def step_times(run: RunDetails, step: RunStep) -> tuple[str, str]:
    """Return when a step started and how long it took; "" for what is not known."""
    return (
        "" if step.start_s is None else time_of_day(run, step.start_s),
        "" if step.took_s is None else format_duration(step.took_s),
    )


def describe_waits(step: RunStep) -> list[str]:
    """Describe each wait of a step, the longest first. The details only matter if the step has not finished."""
    longest_first = sorted(step.waits, key=lambda each: -each.took_s)
    return [describe_wait(each, details=step.state != "finished") for each in longest_first]


def describe_wait(waited: RunWait, *, details: bool) -> str:
    """Describe what a step waited for: `waited 2m3s for PDB shop/web to allow an eviction (shop/web-1)`."""
    why = waited.why if details else waited.why.partition("; ")[0]
    text = f"waited {format_duration(waited.took_s)}{_reason_suffix(why)}"
    if not waited.count:
        return text
    return f"{text} ({waited.pods[0] if waited.count == 1 else count(waited.count, 'pod')})"


def _reason_suffix(why: str) -> str:
    """Return what follows `waited 2m`: ` for X` if the reason is `waiting for X`, or else `: REASON`."""
    return why.removeprefix("waiting") if why.startswith("waiting for ") else f": {why}"


def wait_summary(step: RunStep) -> list[str]:
    """Describe the longest waits of a step, and count the others."""
    lines = describe_waits(step)
    others = len(lines) - _MAX_WAITS
    return [*lines[:_MAX_WAITS], f"and {count(others, 'shorter wait')}; -v lists them"] if others > 0 else lines


def versions(node: RunNode) -> str:
    """Describe the versions of a node: `kubelet v1.36.3 → v1.37.2`."""
    return ", ".join(f"{v.component} {v.before} → {v.after or 'not upgraded'}" for v in node.versions)


def command(executed: RunCommand) -> str:
    """Return a command as one line."""
    return format_command(executed.words, _MAX_COMMAND_LENGTH)


def command_outcome(executed: RunCommand) -> str:
    """Describe how a command exited."""
    end = "did not exit" if executed.exit_code is None else f"exit code {executed.exit_code}"
    return f"{end}, {format_duration(executed.took_s)}"


def failed_commands(run: RunDetails) -> list[RunCommand]:
    """Return the last command that failed on each host where a step failed."""
    hosts = {node.name for node in run.nodes if any(step.state == "failed" for step in node.steps)}
    failed = [executed for executed in run.commands if executed.host in hosts and executed.exit_code != 0]
    last_by_host = {executed.host: executed for executed in failed}
    return list(last_by_host.values())
