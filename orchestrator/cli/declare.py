"""The decorator that makes a function a command, with the options that commands share."""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import Annotated, Any, get_type_hints

import typer
from typer.core import TyperCommand

from orchestrator.cli import command_line
from orchestrator.cli.options import Common
from orchestrator.paths import user_directory

_CHANGES = ("owner", "dry_run", "yes")
_SHARED = {*(f.name for f in fields(Common)), "config", "help"}


def command(
    *examples: str,
    output: bool = True,
    ssh: bool = False,
    changes: bool = False,
    window: bool = False,
    settings: bool = True,
) -> Callable[[Callable[..., None]], typer.Typer]:
    """Make a function a command. Its parameters are the arguments and options.

    A parameter whose type is a dataclass stands for one option for each field. `common: Common` has the options that
    all commands share. `common` has `--output`, and those of `--ssh` and `--window` that are asked for; with `changes`
    also `--owner`, `--dry-run` and `--yes`. With `settings`, the settings file has defaults for the options. `examples`
    can be pasted.
    """
    left_out = {*(() if output else ["output"]), *(() if ssh else ["ssh"]), *(() if changes else _CHANGES)}
    left_out |= set() if window else {"window"}

    def declare(function: Callable[..., None]) -> typer.Typer:
        parameters: list[inspect.Parameter] = []
        groups: dict[str, tuple[Any, list[str]]] = {}
        for parameter in inspect.signature(function, eval_str=True).parameters.values():
            if is_dataclass(parameter.annotation):
                options = [p for p in _options_of(parameter.annotation) if p.name not in left_out]
                groups[parameter.name] = parameter.annotation, [p.name for p in options]
                parameters += options
            else:
                parameters.append(parameter.replace(kind=inspect.Parameter.KEYWORD_ONLY))
        files = [_CONFIG, _INVENTORY] if settings else []

        def called(**values: Any) -> None:
            for file in files:
                del values[file.name]
            for name, (kind, options) in groups.items():
                values[name] = kind(**{option: values.pop(option) for option in options})
            function(**values)

        called.__name__ = function.__name__
        called.__doc__ = function.__doc__
        _set_parameters(called, [*parameters, *files])
        app = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
        # \b: the lines are not folded, for they are there to be pasted.
        epilog = "\n  ".join(["\b\nExamples:", *examples])
        # Without a map of its own, the command `help` would get the default of the group's flag `--help`.
        app.command(cls=_Command, epilog=epilog, context_settings={"default_map": {}})(called)
        return app

    return declare


def _set_parameters(function: Callable[..., None], parameters: list[inspect.Parameter]) -> None:
    """Make a function that accepts `**values` look as if it were written with these parameters.

    Typer may read either the signature or the type hints, so both come from the same list. `functools.wraps` would
    expose the hints of the wrapped function, in which a dataclass can have the same name as an option.
    """
    function.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]  # see PEP 362
    function.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}


class _Command(TyperCommand):
    """A command whose help shows the options that commands share in a section of their own."""

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Return what follows the name of the command in its usage."""
        pieces = ["[OPTIONS]"]
        for parameter in self.get_params(ctx):
            if parameter.param_type_name == "argument":
                piece = _shown(parameter) if parameter.required else f"[{_shown(parameter)}]"
                pieces.append(f"{piece}..." if parameter.nargs < 0 else piece)
        return pieces

    def format_options(self, ctx: Any, formatter: Any) -> None:
        sections: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": [], "Common options": []}
        for parameter in self.get_params(ctx):
            name, text = parameter.get_help_record(ctx) or ("", "")
            if parameter.param_type_name == "argument":
                sections["Arguments"].append((_shown(parameter), text))
            elif name:
                sections["Common options" if parameter.name in _SHARED else "Options"].append((name, text))
        for title, rows in sections.items():
            if rows:
                with formatter.section(title):
                    formatter.write_dl(rows)


def _shown(argument: Any) -> str:
    return str(argument.metavar or argument.name.upper())


def settings_path() -> Path:
    """Return the settings file in force without `--config`. The file may be missing."""
    named = os.environ.get("ORCHESTRATOR_CONFIG") or os.environ.get("ORCHESTRATOR_INVENTORY")
    return Path(named) if named else user_directory("XDG_CONFIG_HOME", ".config") / "orchestrator.yaml"


def named_settings(context: typer.Context) -> Path | None:
    """Return the settings file that the command line or the environment names."""
    path: Path | None = context.meta.get(__name__)
    return path


def _read_settings(context: typer.Context, value: str | None) -> None:
    """Make the values of a settings file the defaults. Flags and environment variables win over the file."""
    if context.resilient_parsing or context.meta.get(__name__):
        return
    path = Path(value) if value else None
    context.meta[__name__] = path
    if path:
        _use(context, path)


def _read_own_settings(context: typer.Context, value: str | None) -> None:
    """Do the same for the old name of the option. Without either, use this user's own file."""
    _read_settings(context, value)
    path = settings_path()
    if not context.resilient_parsing and not context.meta[__name__] and path.exists():
        _use(context, path)


def _use(context: typer.Context, path: Path) -> None:
    from orchestrator.cli import settings_file  # noqa: PLC0415  slow to import; most users have no such file

    values = settings_file.settings(path)
    if command_line.process.line and context.parent:  # without a parent, it is the step of a playbook that is checked
        command_line.process.line.settings = values
    names = {str(p.envvar): str(p.name) for p in context.command.params if p.envvar}
    context.default_map = {names[variable]: value for variable, value in values.items() if variable in names}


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
            "--config", metavar="FILE", envvar="ORCHESTRATOR_CONFIG", is_eager=True, callback=_read_settings,
            help="Settings file, instead of ~/.config/orchestrator/orchestrator.yaml.",
        ),
    ],
)  # fmt: skip
_INVENTORY = _parameter(
    "inventory",
    Annotated[
        str | None,
        typer.Option(
            "--inventory", metavar="FILE", envvar="ORCHESTRATOR_INVENTORY", is_eager=True, hidden=True,
            callback=_read_own_settings, help="The old name of --config.",
        ),
    ],
)  # fmt: skip
