"""Turn Typer's errors about a command line into ours."""

from __future__ import annotations

import difflib
import re
from typing import TYPE_CHECKING, Any

from orchestrator.cli import command_line
from orchestrator.cli.kubectl_syntax import KUBECONFIG_OVERRIDES
from orchestrator.errors import BadUsage

if TYPE_CHECKING:
    import typer

#: pydantic, which typer uses, words these.
_PYDANTIC_PHRASES = {
    r": Value error, ": ": ",
    r": Input should be a valid integer.*": ": must be a whole number",
    r": Input should be a valid number.*": ": must be a number",
    r": Input should be ": ": must be ",
}
_ENVIRONMENT_VARIABLE = re.compile(r" \(env var: '\w+'\)")


def as_bad_usage(err: typer.TyperException, name: str) -> BadUsage:
    """Convert an error of typer. `name` is the command, for errors that do not include it."""
    context = getattr(err, "ctx", None)
    usage = f"for usage: {context.command_path if context else name} --help"
    if context and hasattr(err, "possibilities"):  # Click's NoSuchOption
        return _unknown_option(getattr(err, "option_name", ""), context, usage)
    message = err.format_message().rstrip(".")
    for pattern, replacement in _PYDANTIC_PHRASES.items():
        message = re.sub(pattern, replacement, message, count=1)
    option = getattr(err, "param", None)
    if option and any(typed.option == option.opts[0] for typed in command_line.typed_arguments()):
        message = _ENVIRONMENT_VARIABLE.sub("", message)  # the value did not come from there
    return BadUsage(message[:1].lower() + message[1:], remedy=usage)


def _unknown_option(option: str, context: Any, usage: str) -> BadUsage:
    """Suggest only the names that the help shows. Click would also suggest retired ones."""
    message = f"no such option: {option}"
    if option in KUBECONFIG_OVERRIDES:
        return BadUsage(message, remedy="put this setting into a kubeconfig, and pass --kubeconfig or --context")
    visible = [each for each in context.command.get_params(context) if not each.hidden]
    names = [names[0] for each in visible for names in (each.opts, each.secondary_opts) if names]
    similar = difflib.get_close_matches(option, [name for name in names if name.startswith("--")], n=2, cutoff=0.7)
    return BadUsage(message, remedy=f"did you mean {' or '.join(similar)}?\n{usage}" if similar else usage)
