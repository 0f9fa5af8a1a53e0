"""All commands, as features declare them. The module of a command is imported only when it runs.

Click sets `ctx.resilient_parsing` during shell completion, when the command line is incomplete.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from typer.core import TyperCommand, TyperGroup
from typer.main import get_command

from orchestrator.cli import command_line, help_pages
from orchestrator.cli.help_pages import HEADINGS, declarations_in
from orchestrator.cli.kubectl_syntax import split_global_flags
from orchestrator.errors import BadUsage
from orchestrator.features import Command, features, load
lazy from orchestrator.cli.completion import stand_in

#: Typer's own flags. If one has no default, typer imports pydantic to read it, which doubles the time of a help text.
_BUILTIN_FLAG_DEFAULTS = {"help": False, "install_completion": False, "show_completion": False}
#: What other tools call a command -> the last word of ours.
_SYNONYMS = {
    "abort": "abandon",
    "cancel": "abandon",
    "cert": "certificates",
    "certs": "certificates",
    "downgrade": "rollback",
    "join": "add",
    "patch": "os-upgrade",
    "pause": "hold",
    "shutdown": "stop",
    "snapshot": "backup",
    "unpause": "unhold",
}
#: What people type to list nodes.
_MEANS_STATUS = ("get", "nodes", "node list", "node ls", "node status", "cluster status", "cluster info")


class HelpFromIndex:
    """Gives a Click command the pages of `help_pages`."""

    def get_help(self, ctx: Any) -> str:
        """Return the short help if the user typed `-h`, and otherwise the full help."""
        program = ctx.find_root().command_path
        typed = command_line.process.line.args if command_line.process.line else ()
        path = ctx.command_path.removeprefix(program).split()
        return help_pages.page(program, path, short=help_pages.SHORT in typed).rstrip("\n")


class Group(HelpFromIndex, TyperGroup):
    """A group that imports a command when the command is used. Without a subcommand, it shows its help.

    `group` is its name, such as `etcd`; "" for the program.

    Source: Click, "Lazily Loading Subcommands".
    """

    def __init__(self, *, group: str = "", **settings: Any) -> None:
        super().__init__(**settings)
        self.context_settings = {**self.context_settings, "default_map": _BUILTIN_FLAG_DEFAULTS}
        self._group = group
        self.commands = _Commands(group)  # type: ignore[assignment]  # a mapping that imports commands on use

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names of the commands, without the hidden aliases."""
        if not self._group:
            return [name for names in HEADINGS.values() for name in names]
        return [declaration.last_word for declaration in declarations_in(self._group) if not declaration.hidden]

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Return a stub for completion, without importing the command. `resolve_command` returns the real one."""
        declaration = _find_declaration(self._group, cmd_name)
        return TyperCommand(cmd_name, short_help=declaration.summary) if declaration else None

    def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
        """Return the command that is to run, and its arguments."""
        declaration = _find_declaration(self._group, args[0])
        if declaration and ctx.resilient_parsing:
            global_flags = [word for flag in ctx.meta[__name__] for word in flag]
            rest = args[1:] if declaration.has_subcommands else [*global_flags, *args[1:]]
            return args[0], _build(declaration, for_completion=True), rest
        unknown = declaration is None and not ctx.resilient_parsing
        if unknown and (similar := _similar_commands(self._group, args[0])):
            # Only the names: a line that could be pasted would lack the user's --context.
            choices = " or ".join(f'"{name}"' for name in similar)
            raise BadUsage(f'no such command "{args[0]}"', remedy=f"did you mean {choices}?")
        name, _, rest = super().resolve_command(ctx, args)
        return name, self.commands[name] if name else None, rest

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments of the group. Without any, it shows its help, unless it is also a command."""
        if ctx.resilient_parsing:  # completion starts at Click, so `kubectl_syntax.normalized` has not moved these
            global_flags, args = split_global_flags(args)
            ctx.meta.setdefault(__name__, []).extend(global_flags)
        can_run = args or ctx.resilient_parsing or self.invoke_without_command
        return super().parse_args(ctx, args if can_run else [help_pages.FULL])


class _Commands(Mapping[str, Any]):
    """The commands of a group. Each is imported when it is asked for."""

    def __init__(self, group: str) -> None:
        self._group = group

    def __getitem__(self, name: str) -> Any:
        declaration = _find_declaration(self._group, name)
        if declaration is None:
            raise KeyError(name)
        return _build(declaration)

    def __contains__(self, name: object) -> bool:
        return _find_declaration(self._group, str(name)) is not None

    def __iter__(self) -> Iterator[str]:
        return (declaration.last_word for declaration in declarations_in(self._group))

    def __len__(self) -> int:
        return sum(1 for _ in self)


def _build(declaration: Command, *, for_completion: bool = False) -> Any:
    """Return the Click command or group for a declaration."""
    click_command: Any
    if not declaration.function:
        click_command = TyperCommand(declaration.last_word, help=f"{declaration.summary}.")
    elif for_completion:
        click_command = stand_in(declaration.name)
    else:
        click_command = _import_command(declaration.function)
    if not declaration.has_subcommands:
        return click_command
    return Group(
        name=declaration.last_word,
        group=declaration.name,
        help=click_command.help,
        params=click_command.params,
        callback=click_command.callback,
        invoke_without_command=bool(declaration.function),
        rich_markup_mode=None,
    )


def _similar_commands(group: str, word: str) -> list[str]:
    """Return the commands within a group whose last word is this one or its synonym. Typer finds typos.

    Other groups are left out: someone who types `upgrade stop` does not mean `cluster stop`.
    """
    if f"{group} {word}".strip() in _MEANS_STATUS:
        return ["status"]
    declarations = (declaration for feature in features() for declaration in feature.commands if not declaration.hidden)
    within = (declaration for declaration in declarations if not group or declaration.name.startswith(f"{group} "))
    return [declaration.name for declaration in within if declaration.last_word == _SYNONYMS.get(word, word)]


def _find_declaration(group: str, name: str) -> Command | None:
    return next((declaration for declaration in declarations_in(group) if declaration.last_word == name), None)


@cache
def _import_command(function: str) -> Any:
    """Return the command that `module:function` declares."""
    return get_command(load(function))
