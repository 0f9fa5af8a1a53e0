"""Show, along with a plan, which of the user's commands it will run: `Hooks: before-node, after-node, on-end`.

Node hooks are steps of the plan. `on-end` runs when the command exits, and comes from the environment or the settings.
"""

from __future__ import annotations

import os

from orchestrator.cli import command_line
from orchestrator.cli.output import say, warn
from orchestrator.cluster.user_commands import ON_END
from orchestrator.engine.plan import Plan
from orchestrator.maintenance.hook_steps import hook_names, hooks_overlap


def show_hooks(plan: Plan) -> None:
    """List the hooks, if there are any, and warn if those of several nodes overlap."""
    hooks = hook_names(plan)
    line = command_line.process.line
    on_end_in_settings = line.settings.get(ON_END) if line else ""
    if os.environ.get(ON_END, on_end_in_settings):
        hooks.append("on-end")
    if hooks:
        say(f"Hooks: {', '.join(hooks)}")
    if hooks_overlap(plan):
        warn(
            "warning: the hooks overlap: --after-node runs while other nodes are still down.\n"
            "If it clears a cluster-wide flag, such as noout, use --max-unavailable 1."
        )
