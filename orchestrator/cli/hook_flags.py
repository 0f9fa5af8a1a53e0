"""The options for commands that run before and after each node."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.cluster.user_commands import command_argv, used_variables
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks

#: The heading of these options in the help.
HOOKS = "Hooks"
_TIMEOUT_S = 600.0

Before = Annotated[
    str,
    typer.Option(
        "--before-node", metavar="COMMAND", envvar="ORCHESTRATOR_BEFORE_NODE", rich_help_panel=HOOKS,
        help="Run this command before each node.",
    ),
]  # fmt: skip
After = Annotated[
    str,
    typer.Option(
        "--after-node", metavar="COMMAND", envvar="ORCHESTRATOR_AFTER_NODE", rich_help_panel=HOOKS,
        help="Run this command after each node.",
    ),
]  # fmt: skip
OnNode = Annotated[
    bool,
    typer.Option(
        "--hooks-on-node", envvar="ORCHESTRATOR_HOOKS_ON_NODE", rich_help_panel=HOOKS,
        help="Run the hooks on the node, as root, not locally.",
    ),
]  # fmt: skip
HookTimeout = Annotated[
    str, typer.Option("--hook-timeout", metavar="DURATION", rich_help_panel=HOOKS, help="Timeout for each hook.")
]


@dataclass(frozen=True, slots=True, kw_only=True)
class HookFlags:
    """The options of commands that take nodes out of service."""

    before_node: Before = ""
    after_node: After = ""
    hooks_on_node: OnNode = False
    hook_timeout: HookTimeout = "10m"


def read_hooks(flags: HookFlags) -> NodeHooks:
    """Return the hooks. Raise BadUsage for an invalid one."""
    timeout_s = duration(flags.hook_timeout, "--hook-timeout") or _TIMEOUT_S  # 0 means the default

    def hook(option: str, text: str) -> HookCommand | None:
        if not text.strip():
            return None
        try:
            argv = command_argv(text)
            playbook_variables = used_variables(text)
            return HookCommand(argv, timeout_s, on_node=flags.hooks_on_node, variables=playbook_variables)
        except ValueError as err:
            remedy = "quote the command as you would in a shell"
            raise BadUsage(f"invalid {option}: {err}", remedy=remedy) from err

    return NodeHooks(hook("--before-node", flags.before_node), hook("--after-node", flags.after_node))
