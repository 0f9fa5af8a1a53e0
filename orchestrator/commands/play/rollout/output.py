"""The plan and the result of a rollout."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from orchestrator.accepting import accept_flag
from orchestrator.commands.play.rollout.model import PLAYBOOK_CHANGED, ClusterRun, FleetRollout, RunState
from orchestrator.commands.play.rollout.proof import OUTDATED
from orchestrator.commands.play.rollout.record import ClusterRecord
from orchestrator.commands.play.rollout.schema import RolloutRow
from orchestrator.commands.play.rollout.soak import describe_samples
from orchestrator.commands.play.rollout.status import RolloutStatus
from orchestrator.engine import window
from orchestrator.errors import CommandFailed, Interrupted, Paused, Refused
from orchestrator.maintenance.runs.holds.model import HoldState
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names, printable_line
from orchestrator.output.bodies import build
from orchestrator.output.text import bullets, columns, wrap_to_terminal

_AGAIN = "run the same command again"
#: Each state in which a call can leave a rollout -> its outcome in the document.
OUTCOMES = {
    "finished": "finished",
    "waiting": "waiting",
    "approval": "waiting",
    "held": "waiting",
    "unhealthy": "unhealthy",
    "unproven": "unhealthy",
    "failed": "failed",
    "refused": "failed",
    "abandoned": "failed",
    "stopped": "stopped",
}


@dataclass(frozen=True, slots=True)
class RolloutVerdict:
    """How a call ended."""

    state: str  # one of `OUTCOMES`
    exit_code: int
    message: str
    hint: str = ""

    @property
    def outcome(self) -> str:
        """The state as scripts for earlier releases know it."""
        return OUTCOMES[self.state]

    @property
    def is_paused(self) -> bool:
        """Whether the rollout is unfinished although nothing has gone wrong."""
        return self.outcome in ("waiting", "stopped")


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
    location = f", as Jobs in {rollout.management_context}" if rollout.management_context else ""
    stages = columns(("STAGE", "AT ONCE", "SOAK", "APPROVAL", "CLUSTERS"), rows)
    return "\n".join([f"{rollout.title}{location}{risks}", *stages, "", *_safeguards(rollout)])


def _safeguards(rollout: FleetRollout) -> Iterator[str]:
    """Yield the window, checks and hooks of each cluster. Clusters with the same ones share their lines."""
    clusters_by_lines = defaultdict(list)
    for name, cluster in rollout.clusters.items():
        checks = ", ".join(f"{each.name} (if installed)" if each.optional else each.name for each in cluster.checks)
        hours = str(window.parse(cluster.window)) if cluster.window else "none, so it starts at any time"
        hooks = ", ".join(cluster.hooks)
        lines = (f"window: {hours}", f"checks: {checks or 'none'}", f"hooks: {hooks or 'none'}")
        clusters_by_lines[lines].append(name)
    for lines, clusters in clusters_by_lines.items():
        yield from wrap_to_terminal(f"{', '.join(clusters)}:", 0)
        yield from bullets(lines)


def rows_of(rollout: FleetRollout, status: RolloutStatus, records: Mapping[str, ClusterRecord]) -> list[RolloutRow]:
    """Return a row for each cluster."""
    rows = []
    for stage in rollout.stages:
        for name in stage.clusters:
            run = status.runs[name]
            edit_note = _edit_note(rollout, name, run, records.get(name))
            if name in status.lacking_change:
                state, why = "unproven", status.lacking_change[name]
            elif name in status.unhealthy:
                state, why = "unhealthy", status.unhealthy[name]
            elif name in status.blocked:
                state, why = "refused", status.blocked[name]
            else:
                state = run.state.value
                why = "; ".join(filter(None, (run.why, status.waiting.get(name), edit_note)))
            fields = {"name": name, "stage": stage.name, "state": state, "why": printable_line(why), "run": run.id}
            rows.append(build(RolloutRow, records.get(name), **fields))
    return rows


def _edit_note(rollout: FleetRollout, name: str, run: ClusterRun, record: ClusterRecord | None) -> str:
    """Explain how to use a playbook that was edited after the run failed: `--retry` resumes the old one."""
    cluster = rollout.clusters[name]
    can_be_retried = run.state is RunState.FAILED and not run.undone
    was_edited = record is not None and record.steps_digest != cluster.steps_digest
    if not (can_be_retried and was_edited):
        return ""
    undo = suggest.orchestrator("undo", run.id, "--abandon", *cluster.entry.flags).plain()
    remedy = "add --rollout NAME" if rollout.management_context else f"first run `{undo}`"
    return f"its run keeps the old playbook; to use your edit, {remedy}"


def table(rows: list[RolloutRow], records: Mapping[str, ClusterRecord], *, wide: bool) -> str:
    """Return the rows as text."""

    def details(row: RolloutRow) -> str:
        samples = describe_samples(records[row.name]) if row.state == RunState.FINISHED and row.samples else ""
        return f"{row.why or row.run}; {samples}" if samples else row.why or row.run

    cells = ((row.stage, row.name, row.state, details(row)) for row in rows)
    lines = columns(("STAGE", "CLUSTER", "STATE", "DETAILS"), cells, wide=wide)
    if accepted := sorted({each for record in records.values() for each in record.accepted}):
        lines += wrap_to_terminal(f"Accepted: {', '.join(accepted)}", 2)
    return "\n".join(lines)


def verdict(rollout: FleetRollout, status: RolloutStatus, *, stopped: bool) -> RolloutVerdict:
    """Say why the rollout is not finished, and what continues it."""
    if status.finished:
        return RolloutVerdict("finished", 0, "The rollout is finished.")
    if obstacle := _held_or_abandoned(status) or _unproven(status) or _failed(status):
        return obstacle
    if stopped:
        return _stopped(status)
    return _refused(status) or _unhealthy(status) or _waiting(rollout, status)


def _held_or_abandoned(status: RolloutStatus) -> RolloutVerdict | None:
    if (hold := status.rollout_hold) is None:
        return None
    if hold.state is HoldState.HELD:
        return RolloutVerdict(
            "held", Paused.exit_code, f"the rollout was {hold}", f"to lift the hold: {hold.unhold_command.plain()}"
        )
    hint = f"remove its timer; to start over, {_AGAIN} with --rollout NAME"
    return RolloutVerdict("abandoned", Refused.exit_code, f"the rollout was {hold}", hint)


def _retry_hint(clusters: Iterable[str]) -> str:
    return f"{_AGAIN} with " + " ".join(f"--retry {name}" for name in clusters)


def _unproven(status: RolloutStatus) -> RolloutVerdict | None:
    """Report the clusters whose runs do not vouch for the current playbook, as after an undo or an edit."""
    if not status.lacking_change:
        return None
    hints = [f"to run the playbook there again, {_retry_hint(status.lacking_change)}"]
    if OUTDATED in status.lacking_change.values():  # the playbook was edited
        hints.append(f"or revert the edit; if it is harmless, add {accept_flag(PLAYBOOK_CHANGED.name)}")
    message = f"no further cluster starts, because the change is not on {names(list(status.lacking_change))}"
    return RolloutVerdict("unproven", Refused.exit_code, message, "\n".join(hints))


def _failed(status: RolloutStatus) -> RolloutVerdict | None:
    if failed := [name for name, run in status.runs.items() if run.state is RunState.FAILED]:
        hint = f"fix the cause, then {_retry_hint(failed)}"
        return RolloutVerdict("failed", CommandFailed.exit_code, f"the run of {names(failed)} failed", hint)
    return None


def _stopped(status: RolloutStatus) -> RolloutVerdict:
    jobs = [run.id for run in status.runs.values() if run.state is RunState.RUNNING]
    message = "stopped on request" + (f"; still running: {names(jobs)}" if jobs else "")
    hint = f"the next call continues it; to prevent that: {suggest.orchestrator('hold rollout').plain()}"
    return RolloutVerdict("stopped", Interrupted.exit_code, message, hint)


def _refused(status: RolloutStatus) -> RolloutVerdict | None:
    """Report the clusters that were not allowed to start, or else the runs that ended without a failed step."""
    if status.blocked:
        message = f"the run of {names(list(status.blocked))} was refused"
    elif ended_early := [name for name in status.unsuccessful if name not in status.held_clusters]:
        message = f"the run of {names(ended_early)} was refused or killed"
    else:
        return None
    return RolloutVerdict("failed", Refused.exit_code, message, f"fix the cause, then {_AGAIN}")


def _unhealthy(status: RolloutStatus) -> RolloutVerdict | None:
    if status.unhealthy:
        hint = f"repair it, then {_AGAIN}; an unfinished soak starts over"
        return RolloutVerdict("unhealthy", Refused.exit_code, f"not healthy: {names(list(status.unhealthy))}", hint)
    return None


def _waiting(rollout: FleetRollout, status: RolloutStatus) -> RolloutVerdict:
    if stage := status.to_approve:
        hint = f"to approve it, {_AGAIN} with --approve {shlex.quote(stage)}"
        return RolloutVerdict("approval", Paused.exit_code, f"stage {stage} needs approval", hint)
    if held := sorted(status.held_clusters):
        commands = (suggest.orchestrator("unhold", *rollout.clusters[name].entry.flags).plain() for name in held)
        hint = "\n".join(f"to lift the hold: {command}" for command in commands)
        return RolloutVerdict("waiting", Paused.exit_code, f"maintenance of {names(held)} is on hold", hint)
    return RolloutVerdict("waiting", Paused.exit_code, "the rest has to wait", f"{_AGAIN} later, or from a timer")


def closing_lines(result: RolloutVerdict, run: str) -> str:
    """Return the last lines of the screen."""
    report = suggest.orchestrator("runs show", run)
    if not result.exit_code:
        return f"{result.message} Report: {report}"
    label = {"waiting": "paused: ", "stopped": ""}.get(result.outcome, "error: ")
    hints = (f"hint: {line}" for line in result.hint.splitlines())
    return "\n".join([f"{label}{result.message}", *hints, f"Report: {report}"])
