"""Resume a playbook or a rollout. feature.py registers the handlers that `orchestrator resume` calls."""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

from orchestrator.cli.context import create_app
from orchestrator.cli.options import Common
from orchestrator.cli.output import say
from orchestrator.cli.perform import run_command_and_exit
from orchestrator.commands.play.after_failure import handle_failure
from orchestrator.engine import journal, runs
from orchestrator.errors import OrchestratorError
from orchestrator.operations import App, RunOutcome


def resume_with_failure_steps(app: App, run: str, resume_run: Callable[[str], RunOutcome]) -> RunOutcome:
    """Resume a playbook with `resume_run`. If it fails again, run its failure steps (`RunKind.resume_wrapper`)."""
    try:
        return resume_run(run)
    except OrchestratorError as err:
        if app.origin:  # the journal of the resumed run, once it has been read
            handle_failure(app, app.origin.plan, err, quiet=app.settings.quiet)
        raise


def resume_rollout(app: App, run: str, _resume_run: object) -> NoReturn:
    """Resume a rollout: call the command that started it again.

    `orchestrator resume` calls this with the arguments of a `RunKind.resume_wrapper`; see feature.py.
    """
    args = journal.read(runs.directory(run)).meta["command"]
    switches = {"--yes": app.settings.yes, "--quiet": app.settings.quiet}
    run_command_and_exit([*args, *(flag for flag, given in switches.items() if given)])


def continue_earlier_run(earlier: runs.RunSummary, common: Common, *, quiet: bool) -> None:
    """Keep the playbook from running twice when a rollout starts `play` again for the same cluster."""
    app = create_app(common, quiet=quiet, live=False, yes=True)  # the rollout is confirmed as a whole
    if earlier.state == "finished":
        say(f"Run {earlier.id} had already finished.")
        _require_readable_journal(earlier.id)
    else:
        say(f"Resuming run {earlier.id}")
        resume_with_failure_steps(app, earlier.id, resume_run=app.resume)


def _require_readable_journal(run: str) -> None:
    journal.read(runs.directory(run))
