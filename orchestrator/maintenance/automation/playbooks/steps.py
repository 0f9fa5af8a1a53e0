"""The steps of a playbook: orchestrator's own commands, and shell scripts.

Each command is a child process with a run of its own.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.cluster.user_commands import ON_END, local_environment, script_argv
from orchestrator.engine import journal, runs
from orchestrator.engine.actions import Converge, RunOnce, StepContext, Tools
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Plan,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.errors import CommandFailed, Interrupted, Paused
from orchestrator.local.child_process import own_command
from orchestrator.maintenance.automation.playbooks.held_output import program_output
from orchestrator.maintenance.runs.reports.saved import save
from orchestrator.maintenance.runs.stored.later_runs import must_start_over, why_repeated
from orchestrator.maintenance.runs.undo import has_only_irreversible_changes
from orchestrator.messages import suggest

#: Seconds between two checks on a running command.
_POLL_S = 0.2
#: The commands that discard data. Their runs get `--yes`, so an old playbook has to be confirmed for them.
_DISCARDING_COMMANDS = ("etcd restore", "etcd cleanup", "node remove", "upgrade rollback", "resources restore")
_CLUSTER_FLAGS = ("--kubeconfig=", "--context=")


class TaskParams(StepParams, frozen=True):
    """A step of a playbook."""

    NEEDS_CONFIRMATION = True  # the step can lose data, so the operator has to confirm the plan
    ON_NODE = False  # `Step.node` is the step's label, not a node

    name: str  # the step's label
    when: str  # `ok`, `failed` or `always`
    variables: dict[str, str]  # those of the playbook, for the environment


class _Task(RunOnce):
    """What both kinds of steps have in common: a program that runs on this machine."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        finished: bool = False  # the command's own run has finished
        resumable_run: str = msgspec.field(name="open", default="")  # the ID of that run, if it can be resumed

    def decide(self, facts: Facts, step: Step[TaskParams], history: History) -> Decision:
        """Done when the program succeeded, or when it is for failures only."""
        if step.params.when == "failed":
            # The plan only gets here if all went well. After a failure, `commands/play/after_failure.py` runs the step.
            return Done("nothing failed")
        if facts.finished:
            return Done("finished")
        return Needed(step.params.name)

    def _run_here(
        self,
        writer: ClusterWriter,
        argv: Sequence[str],
        step: Step[Any],
        run: StepContext,
        *,
        hide_output: bool,
        save_report: bool,
        may_pause: bool,
    ) -> None:
        """Run a program with this terminal. A request to stop reaches it through the terminal, or is passed on.

        `hide_output`: show its output only if it fails.
        `save_report`: let it read the run's report at $ORCHESTRATOR_REPORT.
        `may_pause`: the exit code of `Paused` pauses the playbook, instead of failing it.
        """
        variables = run_variables(step.params.variables, outcome="ok", run=run.run_id, save_report=save_report)
        variables |= _playbook_link(run, step)
        with (
            local_environment(writer.chosen_context(), variables) as env,
            program_output(quiet=hide_output) as output,
        ):
            exit_code = _run_program(self.tools, argv, env, run, output)
            check_exit(exit_code, step.params.name, run, may_pause=may_pause)

    def result(self, facts: Facts, step: Step[Any]) -> str:
        return "finished"


class PlayCommand(_Task):
    """Run a command of this program. Its own run is resumed if it stopped."""

    name = "playbook.command"
    label = "run"
    progress_label = "running"

    class Params(TaskParams, frozen=True):
        """A command of this program, as it would be typed, without the program's name."""

        args: tuple[str, ...] = msgspec.field(name="words")
        connection: tuple[str, ...] = ()  # the flags that lead any command to the same cluster
        asks: bool = False  # it would ask for confirmation
        can_be_quiet: bool = False  # it decides for itself what `--quiet` prints

        def data_loss(self) -> str:
            """Return what the step discards."""
            command = " ".join(self.args[:2])
            return f"whatever `{command}` replaces or deletes" if command in _DISCARDING_COMMANDS else ""

        def line(self, *flags: str) -> list[str]:
            """Return the command line with more flags, which go before the arguments."""
            end_of_flags = self.args.index("--") if "--" in self.args else len(self.args)
            return [*self.args[:end_of_flags], *self.connection, *flags, *self.args[end_of_flags:]]

        def args_without_prompt(self, *, quiet: bool) -> list[str]:
            """Return the command line without a question: the playbook was confirmed as a whole."""
            flags = []
            if self.asks:
                flags.append("--yes")
            if quiet and self.can_be_quiet:
                flags.append("--quiet")
            return self.line(*flags)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> _Task.Facts:
        """Read whether the command has a run, and how that ended."""
        child = run_of(step.params.plan, step.id)
        if child is None:
            return self.Facts()
        if child.open and child.state != "running" and why_repeated(journal.read(runs.directory(child.id))):
            return self.Facts(finished=True)  # the operator has run the command by hand
        if child.state in ("failed", "finished") and must_start_over(journal.read(runs.directory(child.id))):
            return self.Facts()
        return self.Facts(finished=child.state == "finished", resumable_run=child.id if child.open else "")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: _Task.Facts, run: StepContext) -> None:
        run.guard()
        args = step.params.args_without_prompt(quiet=self.tools.quiet)
        if facts.resumable_run:
            # The run recorded its other flags, such as its owner and window. `resume` accepts none of them.
            cluster_flags = [flag for flag in step.params.connection if flag.startswith(_CLUSTER_FLAGS)]
            args = ["resume", facts.resumable_run, *cluster_flags, "--yes"]  # the playbook is confirmed as a whole
            if self.tools.quiet:
                args.append("--quiet")
        # A command with its own --quiet stays visible: it only prints what matters, such as an ignored check.
        hide_output = self.tools.quiet and not step.params.can_be_quiet
        argv = own_command(*args)
        self._run_here(writer, argv, step, run, hide_output=hide_output, save_report=False, may_pause=True)


class RunShell(_Task):
    """Run a shell script on this machine. After a crash in the middle of it, it runs again."""

    name = "playbook.shell"
    label = "run"
    progress_label = "running"

    class Params(TaskParams, frozen=True):
        """A shell script for this machine."""

        script: str

    def probe(self, reader: ClusterReader, step: Step[Params]) -> _Task.Facts:
        """Read nothing: only the script knows what it changes."""
        return self.Facts(finished=False)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: _Task.Facts, run: StepContext) -> None:
        run.guard()
        argv = script_argv(step.params.script)
        # A script may exit with the code for "paused" by accident: wget uses 4 for a failure. A rollout to several
        # clusters would then resume the run by itself, so there it counts as a failure.
        rollout_key, _ = runs.rollout_member()
        may_pause = not rollout_key  # the key is "" outside a rollout
        self._run_here(writer, argv, step, run, hide_output=self.tools.quiet, save_report=True, may_pause=may_pause)


class UndoCommand(Converge):
    """Undo what the run of a step changed, if that run is unfinished."""

    name = "playbook.release"
    label = "undo"
    progress_label = "undoing"

    class Params(StepParams, frozen=True):
        """The step of a playbook whose command is undone."""

        ON_NODE = False  # `Step.node` is the step's label, not a node

        step: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        resumable_run: str = msgspec.field(name="open")  # the ID of the command's unfinished run, or ""
        irreversible: bool = msgspec.field(name="stays", default=False)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        child = run_of(step.params.plan, step.params.step)
        if child is None or not child.open:
            return self.Facts(resumable_run="")
        return self.Facts(resumable_run=child.id, irreversible=has_only_irreversible_changes(child.id))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the command has no run left that could be resumed."""
        if facts.irreversible:
            resume = suggest.orchestrator("resume", step.params.undone_run)
            abandon = suggest.orchestrator("undo", facts.resumable_run, "--abandon")
            return Blocked(
                f"the changes of run {facts.resumable_run} cannot be reverted; nothing was undone",
                f"to continue: {resume}\nto give up, run `{abandon}`, then undo the playbook again",
            )
        return Needed(f"undo {facts.resumable_run}") if facts.resumable_run else Done("no command was running")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        # `--abandon` closes the run even if nothing is left to undo, because somebody has reverted its changes by hand.
        argv = own_command("undo", facts.resumable_run, "--yes", "--abandon")
        # The `on-end` hook runs once for the whole playbook, so the child must not inherit it.
        with local_environment(writer.chosen_context(), {ON_END: "", runs.PLAYBOOK_RUN_ENV: run.run_id}) as env:
            code = _run_program(self.tools, argv, env, run, {"stdout": sys.stderr})
        check_exit(code, f"undoing {facts.resumable_run}", run)


def _playbook_link(run: StepContext, step: Step[Any]) -> dict[str, str]:
    """Return the variables with which a child command shares the playbook's lock, and records its step for `run_of`."""
    return {runs.PLAYBOOK_RUN_ENV: run.run_id, runs.PLAYBOOK_STEP_ENV: f"{step.params.plan} {step.id}"}


def run_of(plan: str, step: str) -> runs.RunSummary | None:
    """Return the newest run of a command that is this step of a playbook. A restore's own undo does not count."""
    of_step = (run for run in runs.listing() if run.step == f"{plan} {step}")
    return next((run for run in of_step if runs.kind_of(run.id) != "release" or run.open), None)


def playbook_variables(plan: Plan) -> dict[str, str]:
    """Return the variables of a playbook's run; none for other runs."""
    steps: list[Step[Any]] = [*plan.steps_of(PlayCommand.Params), *plan.steps_of(RunShell.Params)]
    return dict(steps[0].params.variables) if steps else {}


def run_variables(
    variables: Mapping[str, str], outcome: str, *, run: str, error: str = "", save_report: bool = True
) -> dict[str, str]:
    """Return the variables of a program that a run starts here, or of the `on-end` hook.

    `outcome` is the run's result so far. With `save_report`, the run's report is saved for the program to read.
    """
    result = {"ORCHESTRATOR_RUN": run, "ORCHESTRATOR_OUTCOME": outcome, "ORCHESTRATOR_ERROR": error}
    not_inherited = {ON_END: "", runs.ROLLOUT_MEMBER_ENV: ""}
    report_path = save(run) if save_report else ""
    return {**variables, **result, "ORCHESTRATOR_REPORT": report_path, **not_inherited}


def check_exit(code: int, what: str, run: StepContext, *, may_pause: bool = True) -> None:
    """Raise the error that corresponds to a program's exit code."""
    if code == Paused.exit_code and may_pause:
        raise Paused(f"{what} paused", remedy="resume the playbook when you are ready")
    if run.is_stop_requested() and code:
        raise Interrupted(f"{what} was stopped", remedy="resume the playbook when you are ready")
    if code:
        raise CommandFailed(
            f"{what} exited with code {code}; see its output above",
            remedy="fix the cause, then resume the playbook",
        )


def _run_program(
    tools: Tools, argv: Sequence[str], env: Mapping[str, str], run: StepContext, output: Mapping[str, Any]
) -> int:
    """Return the program's exit code. Pass SIGTERM on to it, and stop it if the run cannot continue."""
    stop_forwarded = False
    with tools.start_process(argv, env=env, **output) as program:
        try:
            while True:
                try:
                    return program.wait(_POLL_S)
                except subprocess.TimeoutExpired:
                    run.guard()
                    if run.got_sigterm() and not stop_forwarded:
                        program.stop()
                        stop_forwarded = True
        except BaseException:
            program.stop()
            raise
