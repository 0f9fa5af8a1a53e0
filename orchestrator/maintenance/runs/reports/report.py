"""What is known about a run, from its journal, its saved events and the output of its commands.

`load` returns the model that all formats render, and that `-o json` prints as it is. Runs can have child runs: a
playbook has one for each command, and a rollout one for each cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec

from orchestrator.engine import event_log, journal, runs
from orchestrator.engine.host import format_command
from orchestrator.engine.journal import Contents, Record
from orchestrator.engine.plan import Step
from orchestrator.formats.decoding import convert
from orchestrator.maintenance.hook_steps import RunHook, hook_name
from orchestrator.maintenance.runs.reports.availability import api_downtime, availability, moved_workloads, unwatched_s
from orchestrator.maintenance.runs.reports.sanitize import printable
from orchestrator.maintenance.runs.reports.schema import (
    RunCommand,
    RunDetails,
    RunInterruption,
    RunNode,
    RunStep,
)
from orchestrator.maintenance.runs.reports.version_changes import component_versions, package_versions
from orchestrator.maintenance.runs.reports.waits import collect_waits
from orchestrator.messages.text import without_secrets
from orchestrator.output.bodies import utc

#: How much of a command's output a report keeps, from the end.
OUTPUT_CHARACTERS = 4000
#: Kinds of records that end one attempt of a run. `ended` means success. An attempt begins with `plan` or `resumed`.
_END_KINDS = ("ended", "failed", "stopped")
#: The steps that run `--create-machine` and `--destroy-machine`.
_MACHINE_ACTIONS = ("replace.create", "replace.destroy")


def load(run: str) -> RunDetails:
    """Return what is known about a run. For a playbook, that includes the runs of its commands."""
    directory = runs.directory(run)
    events = event_log.read(directory)
    running = bool(journal.locked(directory))
    contents = journal.read(directory)
    details = build(contents, journal.records(directory), events, running=running)
    details.commands = [_with_output(command, directory) for command in details.commands]
    details.runs = [load(child.id) for child in reversed(_child_runs(run, contents))]
    is_rollout = contents.plan.kind == runs.ROLLOUT_KIND
    if details.error and not is_rollout:
        # A playbook's error only says which command failed, so add that command's own error.
        causes = [f"{child.title}: {child.error}" for child in details.runs if child.state == "failed"]
        details.error = "\n".join([*causes, details.error])
    return printable_run(details)


def printable_run(details: RunDetails) -> RunDetails:
    """Return a copy of a run without colors, control characters and passwords in URLs."""
    return convert(printable(msgspec.to_builtins(details)), RunDetails)


def _child_runs(run: str, contents: Contents) -> Sequence[runs.RunSummary]:
    """Return the runs that a rollout or a playbook has started, newest first."""
    if contents.plan.kind == runs.ROLLOUT_KIND:
        rollout_key, _cluster = contents.meta[runs.ROLLOUT]
        return runs.of_rollout(rollout_key)
    parent_playbook, _step = contents.meta.get(runs.PLAYBOOK) or ("", "")
    if parent_playbook:
        return []  # a playbook's command has no children, so avoid `runs.listing()`, which reads every journal
    return [child for child in runs.listing() if child.playbook == run]


def build(
    contents: Contents, records: Sequence[Record], events: Sequence[Mapping[str, Any]], *, running: bool
) -> RunDetails:
    """Return what the records and events say about a run. Pure.

    `RunCommand.output` holds a file name here. `load` replaces it with the file's text.
    """
    end_record = {} if running else _end_record(records)
    ended_at = None if running else _last_activity(records)
    meta = contents.meta
    steps = _Steps(contents, records, events, running=running)
    unwatched = unwatched_s(events)
    commands = [
        RunCommand(
            host=record["host"],
            words=record["argv"],
            start_s=round(max(0.0, record["at"] - record["took_s"] - contents.started), 3),
            took_s=record["took_s"],
            exit_code=record["rc"],
            output=record["output"],
        )
        for record in records
        if "argv" in record
    ]
    return RunDetails(
        id=contents.run,
        title=contents.plan.title,
        state="running" if running else contents.state,
        exit_code=0 if end_record.get("kind") == "ended" else end_record.get("exit_code"),
        error=end_record.get("message", ""),
        remedy=end_record.get("remedy", ""),
        owner=meta.get("owner") or "",
        machine=meta.get(runs.MACHINE) or "",
        server=meta.get("server") or "",
        context=meta.get("context") or "",
        started=utc(contents.started),
        ended=None if ended_at is None else utc(ended_at),
        took_s=None if ended_at is None else round(ended_at - contents.started, 3),
        interruptions=list(_interruptions(records)),
        nodes=[steps.of_node(node) for node in contents.plan.nodes()],
        availability=None if unwatched is None else list(availability(events, contents.started)),
        unwatched_s=unwatched,
        commands=commands,
        runs=[],
        api_downtime=None if unwatched is None else api_downtime(events, contents.started),
        moved=[] if unwatched is None else moved_workloads(events),
    )


def _end_record(records: Sequence[Record]) -> Record:
    """Return the record with which the run's latest attempt ended; an empty one if its process was killed."""
    latest = next(record for record in reversed(records) if record["kind"] in (*_END_KINDS, "resumed", "plan"))
    return latest if latest["kind"] in _END_KINDS else {}


def _last_activity(records: Sequence[Record]) -> float:
    """Return the time of the run's last record. A later undo does not count."""
    times: list[float] = [record["at"] for record in records if record["kind"] != "released"]
    return times[-1]


def _interruptions(records: Sequence[Record]) -> Iterator[RunInterruption]:
    """Yield when the run stopped, why, and when it was resumed."""
    # `resume --accept` writes a note between the stop and the resume.
    without_notes = [record for record in records if record["kind"] != "noted"]
    for before, record in pairwise(without_notes):
        if record["kind"] == "resumed":
            why = before["message"].partition("\n")[0] if before["kind"] in _END_KINDS else "its process was killed"
            yield RunInterruption(at=utc(before["at"]), why=why, resumed=utc(record["at"]))


def _errors_since_resume(
    records: Iterable[Record], events: Iterable[Mapping[str, Any]]
) -> dict[str, tuple[float, str]]:
    """Return step ID -> when and why it failed in the run's latest attempt. The journal wins over the events."""
    errors: dict[str, tuple[float, str]] = {}
    resumed_at = 0.0
    for record in records:
        if record["kind"] == "failed" and record["step"]:
            errors[record["step"]] = (record["at"], record["message"])
        elif record["kind"] == "resumed":
            resumed_at = record["at"]
            errors.clear()
    for event in events:
        if event["event"] == "step.failed" and _timestamp(event["at"]) >= resumed_at:
            errors.setdefault(event["step"], (_timestamp(event["at"]), event["why"]))
    return errors


class _Steps:
    """The steps of a run, according to its records and events."""

    def __init__(
        self, contents: Contents, records: Sequence[Record], events: Iterable[Mapping[str, Any]], *, running: bool
    ) -> None:
        self._contents = contents
        self._running = running
        self._events = [event for event in events if "step" in event]
        self._started_at: dict[str, float] = {}
        self._finish_records: dict[str, Record] = {}
        self._errors = _errors_since_resume(records, self._events)
        for record in records:
            if record["kind"] == "started":
                self._started_at.setdefault(record["step"], record["at"])
            elif record["kind"] == "finished":
                self._finish_records[record["step"]] = record
        # Some steps, such as the check for a reboot, decide whether later ones run. They record the fact `needed`.
        # Only their reasons are worth showing: other steps just say that they are done.
        self._decision_reasons = {
            event["step"]: event["why"]
            for event in self._events
            if event["event"] == "step.finished" and "needed" in contents.history.get(event["step"], {})
        }

    def of_node(self, node: str) -> RunNode:
        """Return a node with its steps, in the order of the plan."""
        steps = [step for step in self._contents.plan.steps() if step.node == node]
        return RunNode(
            name=node,
            versions=component_versions(self._contents, steps, finished_ids=self._finish_records),
            packages=package_versions(
                self._contents, steps, started_ids=self._started_at, finished_ids=self._finish_records
            ),
            steps=[self._step(step) for step in steps],
        )

    def _step(self, step: Step[Any]) -> RunStep:
        start = self._started_at.get(step.id)
        finished = self._finish_records.get(step.id)
        ended_at, error = self._errors.get(step.id, (None, ""))
        if finished:
            state = "skipped" if finished["outcome"] == "skipped" else "finished"
            ended_at = finished["at"]
            error = ""
        elif error:
            state = "failed"
        elif start is None:
            state = "pending"
        else:
            state = "running" if self._running else "stopped"
        step_events = [event for event in self._events if event["step"] == step.id]
        return RunStep(
            id=step.id,
            action=step.action,
            state=state,
            what=_command_line(step),
            result=self._result(step, finished) if finished else "",
            start_s=None if start is None else round(start - self._contents.started, 3),
            took_s=None if start is None or ended_at is None else round(ended_at - start, 3),
            error=error,
            waits=collect_waits(step_events, self._contents.started),
        )

    def _result(self, step: Step[Any], finish_record: Record) -> str:
        if step.id in self._decision_reasons:
            return str(self._decision_reasons[step.id])
        if "result" in finish_record:
            return str(finish_record["result"])
        return _passed_checks(step)


def _command_line(step: Step[Any]) -> str:
    """Return the command that a step runs, or "". Scripts and hooks are left out: they can contain secrets."""
    if step.action == RunHook.name:
        return hook_name(step)
    if step.action in _MACHINE_ACTIONS:
        return ""
    is_playbook_command = "words" in step.params
    args = ["orchestrator", *without_secrets(step.params["words"])] if is_playbook_command else step.params.get("argv")
    if not args:
        return ""
    return format_command([arg for arg in args if arg != "--"], OUTPUT_CHARACTERS)


def _passed_checks(step: Step[Any]) -> str:
    """Return the user's health checks that a finished step has waited for; "" for other steps."""
    names = ", ".join(check["name"] for check in step.params.get("custom", ()))
    return f"passed: {names}" if names else ""


def _with_output(command: RunCommand, directory: Path) -> RunCommand:
    """Return a command with the end of its output instead of the file's name; "" if the file is gone.

    The first line of the file is the command, and the last one its exit code: see `transport/recorded.py`.
    """
    try:
        text = (directory / command.output).read_text(encoding="utf-8", errors="replace")
    except OSError:
        text = ""
    output = "\n".join(text.split("\n")[1:-2])  # -2, because the final newline adds an empty item
    left_out = len(output) - OUTPUT_CHARACTERS
    shown = f"… {left_out} characters …\n{output[left_out:]}" if left_out > 0 else output
    return msgspec.structs.replace(command, output=shown)


def _timestamp(time: str) -> float:
    return datetime.fromisoformat(time).timestamp()
