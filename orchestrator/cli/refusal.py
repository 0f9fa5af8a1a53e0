"""Recognize and describe a refusal: a command that should have started a run, but ended before it.

An example is a nightly `os-upgrade` that fails a safety check. The `on-end` hook and the metrics file still have to
report it, but there is no journal, so its title and cluster come from the command line.
"""

from __future__ import annotations

from contextlib import suppress

from orchestrator.cli.command_line import CommandLine, find_command, option_names
from orchestrator.cli.context import has_terminal
from orchestrator.engine import runs
from orchestrator.errors import Interrupted, OrchestratorError
from orchestrator.kube import kubeconfig
from orchestrator.messages.text import without_passwords


def is_refusal(line: CommandLine, exit_code: int, error: str) -> bool:
    """Return whether this process has to report that its command failed without a run."""
    playbook_run, _ = runs.playbook_step()
    rollout_key, _ = runs.rollout_member()
    is_reported_elsewhere = line.reports_own_result or playbook_run or rollout_key
    if not _starts_run(line) or is_reported_elsewhere:
        return False
    declined_with_ctrl_c = exit_code == Interrupted.exit_code and has_terminal()
    if line.declined or declined_with_ctrl_c:
        return False
    # With --detach, the child reports its own failure. The parent only passes on the exit code, so it has neither
    # an error message nor an App.
    is_detach_parent = "--detach" in line.args and not error and line.app is None
    return not is_detach_parent


def _starts_run(line: CommandLine) -> bool:
    """Return whether the command is meant to make changes. This also works if its arguments are invalid."""
    command, path = find_command(line.root, line.args)
    is_dry_run = any(word.partition("=")[0] == "--dry-run" and word != "--dry-run=none" for word in line.args)
    if is_dry_run:
        return False
    if path == ("resume",):  # it has no --dry-run, because its run keeps its options
        return True
    # Commands that make changes are recognized by having both of these options.
    return {"--yes", "--dry-run"} <= option_names(command)


def title_of(line: CommandLine) -> str:
    """Return the command with its arguments. Options are left out, because their values can be secrets."""
    _, path = find_command(line.root, line.args)
    arguments = line.typed.positional if line.typed else ()
    return without_passwords(" ".join([*path, *arguments]))


def kubeconfig_of(line: CommandLine) -> kubeconfig.Choice | None:
    """Return the kubeconfig and context that the command was meant for; None for a fleet, or if they are unknown."""
    if line.typed and not line.typed.value_of("--fleet"):
        with suppress(OrchestratorError, OSError, RuntimeError):  # the kubeconfig or the home directory is unreadable
            return kubeconfig.choose(
                line.typed.value_of("--kubeconfig") or None, line.typed.value_of("--context") or None
            )
    return None


def context_of(line: CommandLine) -> str:
    """Return the context that the command was meant for. If the kubeconfig does not say, use `--context` as typed."""
    if choice := kubeconfig_of(line):
        return choice.context or "in-cluster"
    return line.typed.value_of("--context") if line.typed else ""
