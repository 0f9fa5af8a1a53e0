"""All commands, as features declare them. The module of a command is imported when it runs, or shows its help.

Click sets `ctx.resilient_parsing` during shell completion, when the command line is incomplete.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any

from typer.core import TyperCommand, TyperGroup
from typer.main import get_command

from orchestrator.cli.help_layout import HelpExtras, format_two_columns, write_description, write_parameters
from orchestrator.errors import BadUsage
from orchestrator.features import Command, features, load

#: Typer's own flags. If one has no default, typer imports pydantic to read it, which doubles the time of a help text.
_BUILTIN_FLAG_DEFAULTS = {"help": False, "install_completion": False, "show_completion": False}
#: The top-level help, with the most used commands first.
_HEADINGS = {
    "Everyday commands": ("status", "drain", "cordon", "uncordon", "upgrade", "os-upgrade", "reboot"),
    "Backup and recovery": ("etcd", "resources", "certificates"),
    "Nodes and clusters": ("node", "cluster"),
    "Check before you change": ("forecast", "unmanaged", "rehearse", "doctor"),
    "Runs and automation": ("runs", "resume", "undo", "hold", "continue", "abandon", "play", "schedule"),
    "Setup": ("hosts", "config", "completion", "version", "help"),
}
_EXAMPLES = ("orchestrator status", "orchestrator drain node-1 --ignore-daemonsets", "orchestrator help tutorial")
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
}


class Group(TyperGroup):
    """A group that imports a command when the command is used. Without a subcommand, it shows its help.

    `group` is its name, such as `etcd`; "" for the program.

    Source: Click, "Lazily Loading Subcommands".
    """

    def __init__(self, *, group: str = "", extras: HelpExtras | None = None, **settings: Any) -> None:
        super().__init__(**settings)
        self.context_settings = {**self.context_settings, "default_map": _BUILTIN_FLAG_DEFAULTS}
        self._group = group
        self.extras = extras or HelpExtras(examples=() if group else _EXAMPLES)
        self.commands = _Commands(group)  # type: ignore[assignment]  # a mapping that imports commands on use

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names of the commands, without the hidden aliases."""
        if not self._group:
            return [name for names in _HEADINGS.values() for name in names]
        return [_last_word(declaration) for declaration in _declarations_in(self._group) if not declaration.hidden]

    def format_help_text(self, ctx: Any, formatter: Any) -> None:
        """Write the description and the examples."""
        write_description(self, self.extras, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the commands under their headings, then the options."""
        summaries = {
            _last_word(declaration): declaration.summary
            for declaration in _declarations_in(self._group)
            if not declaration.hidden
        }
        longest = max(map(len, summaries))
        headings = {"Commands": tuple(summaries)} if self._group else _HEADINGS
        for heading, names in headings.items():
            rows = format_two_columns([(name.ljust(longest), summaries[name]) for name in names], formatter.width - 2)
            formatter.write(f"\n{heading}:\n" + "".join(f"  {row}\n" for row in rows))
        write_parameters(self, self.extras, ctx, formatter)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Return a stub for completion, without importing the command. `resolve_command` returns the real one."""
        declaration = _find_declaration(self._group, cmd_name)
        return TyperCommand(cmd_name, short_help=declaration.summary) if declaration else None

    def resolve_command(self, ctx: Any, args: list[str]) -> tuple[str | None, Any, list[str]]:
        """Return the command that is to run, and its arguments."""
        unknown = args[0] not in self.commands and not ctx.resilient_parsing
        if unknown and (similar := _similar_commands(self._group, args[0])):
            # Only the names: a line that could be pasted would lack the user's --context.
            choices = " or ".join(f'"{name}"' for name in similar)
            raise BadUsage(f'no such command "{args[0]}"', remedy=f"did you mean {choices}?")
        name, _, rest = super().resolve_command(ctx, args)
        return name, self.commands[name] if name else None, rest

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the arguments of the group. Without any, it shows its help, unless it is also a command."""
        can_run = args or ctx.resilient_parsing or self.invoke_without_command
        return super().parse_args(ctx, args if can_run else ["--help"])


class _Commands(Mapping[str, Any]):
    """The commands of a group. Each is imported when it is asked for."""

    def __init__(self, group: str) -> None:
        self._group = group

    def __getitem__(self, name: str) -> Any:
        declaration = _find_declaration(self._group, name)
        if declaration is None:
            raise KeyError(name)
        if declaration.function:
            click_command = _import_command(declaration.function)
        else:  # a group that cannot run by itself only has a help text
            click_command = TyperCommand(name, help=f"{declaration.summary}.")
        return _as_group(declaration, click_command) if declaration.has_subcommands else click_command

    def __contains__(self, name: object) -> bool:
        return _find_declaration(self._group, str(name)) is not None

    def __iter__(self) -> Iterator[str]:
        return (_last_word(declaration) for declaration in _declarations_in(self._group))

    def __len__(self) -> int:
        return sum(1 for _ in self)


def _as_group(declaration: Command, click_command: Any) -> Group:
    """Return a group with the declared subcommands, and with the help, options and function of `click_command`."""
    return Group(
        name=_last_word(declaration),
        group=declaration.name,
        help=click_command.help,
        extras=getattr(click_command, "extras", None),
        params=click_command.params,
        callback=click_command.callback,
        invoke_without_command=bool(declaration.function),
        rich_markup_mode=None,
    )


def _declarations_in(group: str) -> Iterator[Command]:
    """Yield the commands of a group; "" is the program."""
    declarations = (declaration for feature in features() for declaration in feature.commands)
    return (declaration for declaration in declarations if _parent_group(declaration) == group)


def _similar_commands(group: str, word: str) -> list[str]:
    """Return the commands within a group whose last word is this one or its synonym. Typer finds typos.

    Other groups are left out: someone who types `upgrade stop` does not mean `cluster stop`.
    """
    declarations = (declaration for feature in features() for declaration in feature.commands if not declaration.hidden)
    within = (declaration for declaration in declarations if not group or declaration.name.startswith(f"{group} "))
    return [declaration.name for declaration in within if _last_word(declaration) == _SYNONYMS.get(word, word)]


def _parent_group(declaration: Command) -> str:
    group, _, _ = declaration.name.rpartition(" ")
    return group


def _last_word(declaration: Command) -> str:
    return declaration.name.rpartition(" ")[2]


def _find_declaration(group: str, name: str) -> Command | None:
    return next((declaration for declaration in _declarations_in(group) if _last_word(declaration) == name), None)


@cache
def _import_command(function: str) -> Any:
    """Return the command that `module:function` declares."""
    return get_command(load(function))
