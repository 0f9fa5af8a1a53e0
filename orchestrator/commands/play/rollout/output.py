"""The plan and the result of a rollout."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.commands.play.rollout.model import FleetRollout, RunState
from orchestrator.commands.play.rollout.schema import RolloutRow
from orchestrator.commands.play.rollout.stages import Standing
from orchestrator.errors import CommandFailed, Interrupted, Paused, Refused
from orchestrator.output.text import columns
from orchestrator.text import elapsed, names, printable_line


@dataclass(frozen=True, slots=True)
class RolloutVerdict:
    """How a call ended."""

    outcome: str  # as in the document
    exit_code: int
    message: str
    hint: str = ""


def plan_text(rollout: FleetRollout, risks: str) -> str:
    """Return the stages, for the confirmation."""
    rows = (
        (
            stage.name,
            str(stage.parallel),
            elapsed(stage.soak_s),
            "yes" if stage.approval else "no",
            names(stage.clusters),
        )
        for stage in rollout.stages
    )
    place = f", as Jobs in {rollout.on}" if rollout.on else ""
    return "\n".join(
        [f"{rollout.title}{place}{risks}", *columns(("STAGE", "AT ONCE", "SOAK", "APPROVAL", "CLUSTERS"), rows)]
    )


def rows_of(rollout: FleetRollout, standing: Standing) -> list[RolloutRow]:
    """Return a row for each cluster."""
    rows = []
    for stage in rollout.stages:
        for name in stage.clusters:
            run = standing.runs[name]
            state = "unhealthy" if name in standing.unhealthy else run.state.value
            why = standing.unhealthy.get(name) or "; ".join(filter(None, (run.why, standing.waiting.get(name))))
            rows.append(RolloutRow(name, stage.name, state, printable_line(why), run.id))
    return rows


def table(rows: list[RolloutRow], *, wide: bool) -> str:
    """Return the rows as text."""
    cells = ((row.stage, row.name, row.state, row.why or row.run) for row in rows)
    return "\n".join(columns(("STAGE", "CLUSTER", "STATE", "DETAILS"), cells, wide=wide))


def verdict(standing: Standing, *, stopped: bool) -> RolloutVerdict:
    """Say why the rollout is not finished, and what continues it."""
    again = "run the same command again"
    if standing.finished:
        return RolloutVerdict("finished", 0, "The rollout is finished.")
    if failed := [name for name, run in standing.runs.items() if run.state is RunState.FAILED]:
        retry = " ".join(f"--retry {name}" for name in failed)
        hint = f"fix the cause, then {again} with {retry}"
        return RolloutVerdict("failed", CommandFailed.exit_code, f"the run of {names(failed)} failed", hint)
    if stopped:
        jobs = [run.id for run in standing.runs.values() if run.state is RunState.RUNNING]
        message = "stopped on request" + (f"; still running: {names(jobs)}" if jobs else "")
        return RolloutVerdict("stopped", Interrupted.exit_code, message, f"to continue, {again}")
    if standing.failed:
        message = f"the run of {names(standing.failed)} was refused or killed"
        return RolloutVerdict("failed", Refused.exit_code, message, f"fix the cause, then {again}")
    if standing.unhealthy:
        hint = f"repair it, then {again}; its soak time starts over"
        return RolloutVerdict("unhealthy", Refused.exit_code, f"not healthy: {names(list(standing.unhealthy))}", hint)
    return _waiting(standing, again)


def _waiting(standing: Standing, again: str) -> RolloutVerdict:
    if stage := standing.to_approve:
        hint = f"to approve it, {again} with --approve {shlex.quote(stage)}"
        return RolloutVerdict("waiting", Paused.exit_code, f"stage {stage} needs approval", hint)
    return RolloutVerdict("waiting", Paused.exit_code, "the rest has to wait", f"{again} later, or from a timer")


def closing_lines(result: RolloutVerdict, run: str) -> str:
    """Return the last lines of the screen."""
    report = suggest.orchestrator("runs show", run)
    if not result.exit_code:
        return f"{result.message} Report: {report}"
    label = {"waiting": "paused: ", "stopped": ""}.get(result.outcome, "error: ")
    return f"{label}{result.message}\nhint: {result.hint}\nReport: {report}"
