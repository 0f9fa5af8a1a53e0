"""The root of the command line. Errors become text and exit codes here, and nowhere else."""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer.main import get_command

from orchestrator import __version__
from orchestrator.cli import command_line, help_pages, kubectl_syntax
from orchestrator.cli.commands import Group
from orchestrator.cli.output import OutputClosed, OutputFailed, flush_streams, prepare_streams, write, write_stderr
from orchestrator.cli.usage_errors import as_bad_usage
from orchestrator.errors import (
    Abandoned,
    ApiUnreachable,
    BadUsage,
    Interrupted,
    OrchestratorError,
    Paused,
    Refused,
    describe_error,
)
from orchestrator.messages import suggest
lazy from orchestrator.cli import github, on_end, run_metrics
lazy from orchestrator.cli.outage import explain_outage
lazy from orchestrator.cli.refusal import is_refusal
lazy from orchestrator.engine import runs
lazy from orchestrator.maintenance.runs import state_lines, undo
lazy from orchestrator.output.console import describe_failure_location

if TYPE_CHECKING:
    from orchestrator.operations import App

typer_app = typer.Typer(
    name="orchestrator",
    cls=Group,
    help="Drain, upgrade, back up and restore Kubernetes clusters.",
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)
#: Ctrl-C while no run was in progress.
INTERRUPTED = 130
#: stdout was closed: the code that shells report for a command killed by SIGPIPE.
BROKEN_PIPE = 141
#: The result could not be written.
WRITE_FAILED = 1


def _version(value: bool) -> None:  # noqa: FBT001  typer passes it by position
    if value:
        typer.echo(f"orchestrator {__version__}")
        raise typer.Exit


@typer_app.callback()
def root(
    version: Annotated[
        bool, typer.Option("--version", help="Show the version.", callback=_version, is_eager=True)
    ] = False,
) -> None:
    """Drain, upgrade, back up and restore Kubernetes clusters."""


def main(argv: Sequence[str] | None = None, *, make_app: Callable[..., App] | None = None) -> None:
    """Run the command line and exit with its code. Tests pass `make_app`, which is called instead of `App`."""
    prepare_streams()
    try:
        code, error = _run(list(sys.argv[1:] if argv is None else argv), make_app)
    except Exception as err:
        _report_exit(1, describe_error(err))
        raise
    _report_exit(code, error)
    flush_streams()
    sys.exit(code)


def _report_exit(code: int, error: str) -> None:
    """Report the exit to monitoring and GitHub Actions, and run the `on-end` hook after a run or a refusal."""
    line = command_line.process.line
    if line is None:  # the process failed before it had parsed its command line
        _report_to_github(code, error)
        return
    journal = line.app.started_journal if line.app else None  # None unless the command began a run
    ran_or_refused = bool(journal) or _is_refusal(line, code, error)
    _update_metrics(line, code, ran_or_refused=ran_or_refused)
    _report_to_github(code, error, run=journal.run if journal else "")
    if ran_or_refused:
        _run_on_end_hook(line, code, error)


def _update_metrics(line: command_line.CommandLine, code: int, *, ran_or_refused: bool) -> None:
    if line.reports_own_result:
        # A rollout writes its own metrics, so only remove those of an earlier call that failed to start.
        run_metrics.clear_refusal(line)
    elif line.metrics or ran_or_refused:
        run_metrics.write(line, code)


def _report_to_github(code: int, error: str, *, run: str = "") -> None:
    if os.environ.get("GITHUB_STEP_SUMMARY"):
        github.report_exit(run, code, error)


def _run_on_end_hook(line: command_line.CommandLine, code: int, error: str) -> None:
    if line.app and line.app.started_journal:
        on_end.report_exit(line.app, line.app.started_journal, line.settings, code, error)
    else:
        on_end.report_refusal(line, code, error)


def _is_refusal(line: command_line.CommandLine, code: int, error: str) -> bool:
    """Return whether a command that began no run was meant to begin one, and failed before that."""
    if code in (0, BROKEN_PIPE):
        return False
    return is_refusal(line, code, error)


def _run(typed_args: list[str], make_app: Callable[..., App] | None) -> tuple[int, str]:
    """Run a command line. Return the exit code and the error, "" without one."""
    program = "kubectl orchestrator" if os.path.basename(sys.argv[0]) == "kubectl-orchestrator" else "orchestrator"  # noqa: PTH119
    tree = _command_tree()
    if help_page := _requested_help(program, typed_args):
        command_line.process.use(None)
        return _write_help(help_page), ""
    typed_args = command_line.with_trailing_command(tree, kubectl_syntax.normalized(tree, typed_args))
    command_line.process.use(command_line.CommandLine(program, tree, tuple(typed_args), make_app=make_app))
    return _run_command(tree, program, typed_args)


def _run_command(tree: Any, program: str, typed_args: Sequence[str]) -> tuple[int, str]:
    # Click needs a value for `--dry-run`. Hints and journals keep the flag as it was typed.
    expanded_args = [_expand_dry_run(a) for a in typed_args]
    try:
        code: int = tree(args=expanded_args, prog_name=program, standalone_mode=False) or 0
    except typer.TyperException as err:
        _, path = command_line.find_command(tree, expanded_args)
        mistake = as_bad_usage(err, " ".join([program, *path]))
        write_stderr(explain(mistake))
        return BadUsage.exit_code, str(mistake)
    except OrchestratorError as err:
        _add_outage_cause(err)
        write_stderr(explain(err))
        return err.exit_code, str(err)
    except OutputClosed:
        return BROKEN_PIPE, ""
    except OutputFailed as err:
        return _write_failed(f"cannot write the result: {err}", "free some disk space, or write it somewhere else")
    except OSError as err:
        if err.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        hint = f"free some disk space, then look for an unfinished run: {program} runs"
        return _write_failed(f"cannot write {err.filename or 'a file'} on this machine: {err.strerror}", hint)
    if code == INTERRUPTED:  # Typer turns Ctrl-C into this code
        write_stderr("interrupted\n")
    elif not typed_args:  # the help was shown instead
        code = BadUsage.exit_code
    return code, "stopped" if code == INTERRUPTED else ""


def _requested_help(program: str, args: Sequence[str]) -> str:
    """Return the help if the words are only a command and `-h` or `--help`; else "". Click would import the command."""
    if not args or args[-1] not in (help_pages.SHORT, help_pages.FULL):
        return ""
    return help_pages.page(program, args[:-1], short=args[-1] == help_pages.SHORT)


def _write_help(page: str) -> int:
    try:
        write(page)
    except OutputClosed, OutputFailed:
        return BROKEN_PIPE
    return 0


def _write_failed(message: str, hint: str) -> tuple[int, str]:
    write_stderr(f"error: {message}\nhint: {hint}\n")
    return WRITE_FAILED, message


def _add_outage_cause(err: OrchestratorError) -> None:
    """Add to the error why the API is down, if that kept a command from starting and the hosts know the reason."""
    line = command_line.process.line
    run_has_started = bool(err.run)
    if run_has_started or not isinstance(err, ApiUnreachable):
        return
    if line is None or not line.typed:
        return
    if line.app and line.app.connected:
        with contextlib.suppress(KeyboardInterrupt):  # the error is still worth printing
            explain_outage(line.app, line.typed, err)


def usage_mistake(args: Sequence[str]) -> str:
    """Return why a command line would be refused, or "". Nothing is run."""
    command, path = command_line.find_command(_command_tree(), args)
    try:
        # A command caches the help option of its first context, so pass the root's names, or it loses -h.
        command.make_context(path[-1], list(args[len(path) :]), help_option_names=["-h", "--help"])
    except typer.TyperException as err:
        return str(as_bad_usage(err, " ".join(path)))
    except BadUsage as err:
        return str(err)
    return ""


@functools.cache
def _command_tree() -> Any:
    """Build the tree of commands, once per process: tests run hundreds of command lines."""
    return get_command(typer_app)


def _expand_dry_run(argument: str) -> str:
    """Expand `--dry-run` to `--dry-run=client`, as kubectl does."""
    return "--dry-run=client" if argument == "--dry-run" else argument


def explain(err: OrchestratorError) -> str:
    """Return an error as text: what is wrong, where, and what to do."""
    lines = [f"{_error_label(err)}{err}"]
    lines += [f"  {describe_failure_location(note)}" for note in getattr(err, "__notes__", ())]
    if _was_refused_before_any_change(err):
        lines.append("The cluster was not changed.")
    lines += [f"hint: {line}" for line in _hint_lines(err)]
    next_steps = _resume_and_undo_lines(err, already_shown=lines)
    retry = command_line.retry_command(err)
    retry_hint = [f"hint: {retry}"] if retry else []
    return "\n".join([*lines, *retry_hint, *next_steps, ""])


def _was_refused_before_any_change(err: OrchestratorError) -> bool:
    """Return whether a command that makes changes was refused before it began a run, and does not say so itself."""
    line = command_line.process.line
    if not isinstance(err, Refused | Paused) or not line or not line.app or not line.typed:
        return False
    makes_changes = {"--dry-run", "--detach"} <= line.typed.supported_options
    is_dry_run = line.app.settings.dry_run != "none"
    is_stated = "nothing was" in f"{err} {err.remedy}".lower()
    return makes_changes and not (is_dry_run or is_stated or line.app.started_journal or line.reports_own_result)


def _error_label(err: OrchestratorError) -> str:
    if isinstance(err, Paused):
        return "paused: "
    return "" if isinstance(err, Interrupted) else "error: "


def _resume_and_undo_lines(err: OrchestratorError, already_shown: Sequence[str]) -> list[str]:
    """Return the state of the failed run, and the commands that resume and undo it, unless a hint offers them."""
    playbook_run, _ = runs.playbook_step()  # a playbook resumes and undoes its commands itself
    has_resumable_run = bool(err.run) and not isinstance(err, Abandoned)
    if playbook_run or not has_resumable_run:
        return []
    commands = [each for each in undo.next_commands(err.run) if not _is_offered(each[1], already_shown)]
    return undo.aligned([*state_lines.describe_state(err.run), *commands])


def _is_offered(command: str, lines: Sequence[str]) -> bool:
    """Return whether a hint offers the command on its own. `undo RUN && RETRY` is not a way to only undo."""
    return any(line.startswith(f"hint: {command}") and " && " not in line for line in lines)


def _hint_lines(err: OrchestratorError) -> list[str]:
    """Return the lines of the remedy. After an interruption, leave `resume` to `_resume_and_undo_lines`."""
    lines = err.remedy.splitlines()
    if err.run and isinstance(err, Interrupted):
        resume = str(suggest.orchestrator("resume", err.run))
        return [line for line in lines if resume not in line]
    return lines
