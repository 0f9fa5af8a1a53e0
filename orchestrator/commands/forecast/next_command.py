"""The command that a forecast suggests at its end.

It repeats what the user typed. For example, `forecast node-1 --reboot --force` suggests `reboot node-1 --force`.
The event is what was simulated: `drain`, `reboot`, `remove`, or `lost`, which no command causes.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cli.command_line import CONNECTION_OPTIONS, DISPLAY_OPTIONS, options_of, typed_arguments
from orchestrator.maintenance.drain.forecast.facts import NodeForecast
from orchestrator.maintenance.drain.rules.waves import WaveSize
from orchestrator.messages import suggest
from orchestrator.output.text import count, wrap_to_terminal

#: Event -> the command that causes it, and the flags that the forecast takes for granted.
_COMMANDS = {"drain": ("drain", ("--ignore-daemonsets",)), "reboot": ("reboot", ()), "remove": ("node remove", ())}
#: Options that are not passed on as they were typed.
_NOT_REPEATED = frozenset(
    {*CONNECTION_OPTIONS, *DISPLAY_OPTIONS, "--drain", "--reboot", "--remove", "--pods", "--max-unavailable"}
)


def command_for_event(event: str, nodes: Sequence[str], size: WaveSize) -> suggest.Suggestion | None:
    """Return the command that does what was forecast; None if no command accepts all typed options."""
    if event not in _COMMANDS:
        return None
    command, implied = _COMMANDS[event]
    repeated = [argument for argument in typed_arguments() if argument.option not in _NOT_REPEATED]
    repeated_options = {argument.option for argument in repeated if argument.option}
    if not repeated_options <= options_of(command.split()):
        return None
    args = [word for argument in repeated for word in argument.args]
    max_unavailable = size.of(len(nodes))
    if max_unavailable > 1:
        args += ["--max-unavailable", str(max_unavailable)]
    return suggest.orchestrator(command, *args, *implied)


def suggest_rolling_forecast(forecast: NodeForecast) -> str:
    """Return the screen for a drain of all workers, which users rarely mean. Nearly all rows would say the same."""
    blocked = count(sum(each.blocks_command for each in forecast.applications), "workload")
    typed = (word for argument in typed_arguments() for word in argument.args)
    why = f"A drain leaves every worker cordoned, so it would be refused for {blocked}; -v lists them."
    rolling = suggest.orchestrator("forecast", *typed, "--reboot")
    return "\n".join([*wrap_to_terminal(why, 2), "To forecast one node at a time, as in an upgrade:", f"  {rolling}"])
