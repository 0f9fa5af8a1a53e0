"""Inspect a playbook's commands for the access that its pod needs: SSH, and RBAC rules for drains."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from orchestrator.cli.command_line import find_command, option_names
from orchestrator.cli.drain_settings import DRAIN_VARIABLES
from orchestrator.cli.pod_settings import LocalSettings


def uses_ssh(root: Any, args: Sequence[str]) -> bool:
    """Return whether the command in `args` can connect to hosts. `root` is the CLI's top-level command."""
    click_command, _ = find_command(root, args)
    return "--ssh" in option_names(click_command)


def with_drain_settings(args: tuple[str, ...], settings: LocalSettings, root: Any) -> tuple[str, ...]:
    """Turn drain settings into flags, unless the step sets them. This only serves to compute the RBAC rules."""
    click_command, command_words = find_command(root, args)
    given = {arg.partition("=")[0] for arg in args}
    flags = []
    for option in click_command.params:
        if option.envvar not in DRAIN_VARIABLES.values():
            continue
        is_overridden = given & {*option.opts, *option.secondary_opts}
        if is_overridden:
            continue
        flags += [f"{option.opts[0]}={each}" for each in settings.items_of(option.envvar)]
    return (*command_words, *flags, *args[len(command_words) :])
