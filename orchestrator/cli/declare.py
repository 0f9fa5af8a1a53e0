"""The decorator that makes a function a command, with the options that commands share."""

from __future__ import annotations

import contextlib
import inspect
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, is_dataclass
from pathlib import Path
from typing import Annotated, Any, get_type_hints

import typer
from typer.core import TyperCommand

from orchestrator.cli import command_line
from orchestrator.cli.command_index import COMMON
from orchestrator.cli.commands import HelpFromIndex
from orchestrator.cli.completion import set_parameters
from orchestrator.cli.exit_codes import exit_codes
from orchestrator.cli.options import Common
from orchestrator.cli.output import holding_output, release_output
from orchestrator.local.paths import exists, user_directory
lazy from orchestrator.cli import settings_file
lazy from orchestrator.cli.detach import run_detached

#: Key of click's `context.meta`: the settings file that the user chose, if any.
_EXPLICIT_SETTINGS_KEY = __name__


@dataclass(frozen=True, slots=True)
class _OptionGroup:
    """A dataclass parameter of a command, whose fields are options."""

    dataclass_type: Any
    field_names: list[str]

    def build(self, values: Mapping[str, Any]) -> Any:
        """Create the dataclass from the values of all options."""
        return self.dataclass_type(**{name: values[name] for name in self.field_names})


@dataclass(frozen=True, slots=True)
class Declaration:
    """What `@command` knows about a command, for the index from which its help is shown."""

    examples: Sequence[str]
    usual: Sequence[str]
    exit_codes: Mapping[int, str]
    parameters: Mapping[str, inspect.Parameter]


def command(
    *examples: str,
    usual: Sequence[str] = (),
    output: bool = True,
    ssh: bool = False,
    makes_changes: bool = False,
    window: bool = False,
    detach: bool = False,
    cordons: bool = False,
    own_requests: bool = True,
    reads_settings: bool = True,
    exits: Mapping[int, str | None] | None = None,
) -> Callable[[Callable[..., None]], typer.Typer]:
    """Make a function a command. Its parameters are the arguments and options.

    A parameter whose type is a dataclass stands for one option for each field. Parameters and fields with the same name
    share one option. `common: Common` holds the options that all commands have, plus `--ssh` and `--window` on request;
    with `makes_changes`, also `--owner`, `--dry-run`, `--yes` and `--detach`; with `cordons`, also `--reason`. Without
    `own_requests`, other processes or connections send its requests, so it has no `--as` and `--request-timeout`. With
    `reads_settings`, the settings file supplies defaults.

    With `--quiet`, a command's output is held, and only shown if it fails or asks. A command that has to print some
    things even on success declares its own `quiet` parameter, and decides for itself.

    `exits` adds to the exit codes that follow from these flags; None removes one. An option's `rich_help_panel` is its
    heading in the help, and its long names after the first are hidden aliases. `-h` lists the `usual` options first; by
    default, those in the examples. Help and completion only change with `make docs` (see `command_index.py`).
    """
    has_option = {
        "output": output,
        "ssh": ssh,
        "owner": makes_changes,
        "dry_run": makes_changes,
        "yes": makes_changes,
        "window": window,
        "detach": makes_changes or detach,
        "cordon_reason": cordons,
        **dict.fromkeys(("as_user", "as_groups", "as_uid", "request_timeout"), own_requests),
    }

    def declare(function: Callable[..., None]) -> typer.Typer:
        signature = inspect.signature(function, eval_str=True)
        parameters, groups = _flatten_parameters(signature, has_option)
        if reads_settings:
            parameters |= {option.name: option for option in _SETTINGS_OPTIONS}
        handles_quiet = _declares_quiet(signature)

        def wrapper(**values: Any) -> None:
            if values.get("detach"):
                run_detached()  # returns only in the background process
            values |= {name: group.build(values) for name, group in groups.items()}
            holds_output = values.get("quiet") and not handles_quiet
            with _output_only_on_failure() if holds_output else contextlib.nullcontext():
                function(**{name: values[name] for name in signature.parameters})

        wrapper.__name__ = function.__name__
        wrapper.__doc__ = function.__doc__
        set_parameters(wrapper, list(parameters.values()))
        app = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
        codes = exit_codes(parameters, changes=makes_changes, overrides=exits or {})

        class DeclaredCommand(HelpFromIndex, TyperCommand):
            declaration = Declaration(examples, usual, codes, parameters)
            has_own_quiet = handles_quiet

        # Click looks up a subcommand's default map by its name, so `help` would inherit the group's `help: False`.
        app.command(cls=DeclaredCommand, context_settings={"default_map": {}})(wrapper)
        return app

    return declare


def has_own_quiet(args: Sequence[str]) -> bool:
    """Return whether the command that the first words name decides for itself what `--quiet` prints."""
    found, _ = command_line.find_command(command_line.root_command(), args)
    return getattr(found, "has_own_quiet", False)


def _declares_quiet(signature: inspect.Signature) -> bool:
    """Return whether a command has a `quiet` option besides that of `Common`."""
    own = [parameter for parameter in signature.parameters.values() if parameter.annotation is not Common]
    parameters, _ = _flatten_parameters(inspect.Signature(own), has_option={})
    return "quiet" in parameters


@contextlib.contextmanager
def _output_only_on_failure() -> Iterator[None]:
    with holding_output():
        try:
            yield
        except BaseException as err:
            succeeded = isinstance(err, typer.Exit) and err.exit_code == 0
            if not succeeded:
                release_output()
            raise


def _flatten_parameters(
    signature: inspect.Signature, has_option: Mapping[str, bool]
) -> tuple[dict[str, inspect.Parameter], dict[str, _OptionGroup]]:
    """Return the parameters with each dataclass replaced by its fields, and the groups that rebuild the dataclasses."""
    parameters: dict[str, inspect.Parameter] = {}
    groups: dict[str, _OptionGroup] = {}
    for parameter in signature.parameters.values():
        if is_dataclass(parameter.annotation):
            options = [p for p in _options_of(parameter.annotation) if has_option.get(p.name, True)]
            groups[parameter.name] = _OptionGroup(parameter.annotation, [p.name for p in options])
        else:
            options = [parameter.replace(kind=inspect.Parameter.KEYWORD_ONLY)]
        for option in options:
            parameters.setdefault(option.name, option)
    return parameters, groups


def settings_path() -> Path:
    """Return the settings file that is used without `--config`. The file may be missing."""
    return settings_path_from_environment() or user_directory("XDG_CONFIG_HOME", ".config") / "orchestrator.yaml"


def settings_path_from_environment() -> Path | None:
    """Return the settings file that an environment variable selects, if any."""
    named = os.environ.get("ORCHESTRATOR_CONFIG") or os.environ.get("ORCHESTRATOR_INVENTORY")
    return Path(named) if named else None


def explicit_settings_path(context: typer.Context) -> Path | None:
    """Return the settings file from the command line or the environment."""
    path: Path | None = context.meta.get(_EXPLICIT_SETTINGS_KEY)
    return path


def _needs_settings(context: typer.Context) -> bool:
    """Return whether a settings file is still to be applied. Shell completion uses none."""
    is_shell_completion = context.resilient_parsing
    return not is_shell_completion and explicit_settings_path(context) is None


def _apply_explicit_settings(context: typer.Context, value: str | None) -> None:
    """Apply the settings file that the user chose, unless `--config` or `--inventory` has applied one already."""
    if value and _needs_settings(context):
        path = Path(value)
        context.meta[_EXPLICIT_SETTINGS_KEY] = path
        _apply_settings(context, path)


def _apply_inventory_or_default_settings(context: typer.Context, value: str | None) -> None:
    """Apply the file of `--inventory`, the old name of `--config`. Without either option, apply the default file."""
    _apply_explicit_settings(context, value)
    default_path = settings_path()
    if _needs_settings(context) and exists(default_path):
        _apply_settings(context, default_path)


def _apply_settings(context: typer.Context, path: Path) -> None:
    """Make the values of a settings file the defaults. Flags and environment variables override the file."""
    values = settings_file.read_settings(path)
    line = command_line.process.line
    if line and context.parent:  # without a parent, it is a playbook step being checked
        line.settings = values
        line.settings_file = path.absolute() if explicit_settings_path(context) else None
    parameter_by_variable = {str(p.envvar): str(p.name) for p in context.command.params if p.envvar}
    context.default_map = {
        parameter_by_variable[variable]: value
        for variable, value in values.items()
        if variable in parameter_by_variable
    }


def _parameter(name: str, annotation: Any, default: Any = None) -> inspect.Parameter:
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


def _options_of(kind: Any) -> list[inspect.Parameter]:
    """Return the parameters that the fields of a dataclass stand for."""
    hints = get_type_hints(kind, include_extras=True)
    return [_parameter(f.name, hints[f.name], f.default) for f in fields(kind)]


# Eager: the other options are read with the defaults that the file has.
_CONFIG = _parameter(
    "config",
    Annotated[
        str | None,
        typer.Option(
            "--config", metavar="FILE", envvar="ORCHESTRATOR_CONFIG", is_eager=True, callback=_apply_explicit_settings,
            rich_help_panel=COMMON, help="Use this settings file, not ~/.config/orchestrator/orchestrator.yaml.",
        ),
    ],
)  # fmt: skip
_INVENTORY = _parameter(
    "inventory",
    Annotated[
        str | None,
        typer.Option(
            "--inventory", metavar="FILE", envvar="ORCHESTRATOR_INVENTORY", is_eager=True, hidden=True,
            callback=_apply_inventory_or_default_settings, help="The old name of --config.",
        ),
    ],
)  # fmt: skip
#: Click calls the callbacks of the given options first, and then those of the others, in this order. So `--config` has
#: had its turn by the time that the callback of `--inventory` falls back to the default file.
_SETTINGS_OPTIONS = (_CONFIG, _INVENTORY)
