"""Parse the command line as it was typed, and render suggested commands with its flags.

A pasted command must go to the same cluster as the one that suggested it. `root` is typer's tree of all commands.
In `resume` and `undo`, `app.origin` is the journal of the run that they work on.
"""

from __future__ import annotations

import contextlib
import os
import shlex
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

from orchestrator import suggest
from orchestrator.errors import OrchestratorError
from orchestrator.features import run_kind
from orchestrator.text import without_passwords

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from orchestrator.kube.kubeconfig import Choice
    from orchestrator.operations import App

#: Options that lead to the cluster, its hosts and backups. They are added to each command that has them.
CONNECTION = ("--kubeconfig", "--context", "--ssh", "--config", "--inventory", "--owner", "--from")
#: Options that only affect what a command prints.
DISPLAY = frozenset({"--output", "--verbose", "--log-format"})
#: Options that select nodes. They are dropped if a suggestion lists its own nodes.
_SELECTION_OPTIONS = frozenset({"--selector", "--allow-empty", "--all", "--skip-node"})

#: Errors of an unreadable kubeconfig or home directory. They must not hide the error that is being reported.
_UNREADABLE = (OrchestratorError, OSError, RuntimeError)
#: For the dry run of a playbook step: which step it is, such as `step2`.
STEP_POSITION = "ORCHESTRATOR_STEP_PLACE"
#: A command with this option takes its value also as the words after `--`.
TRAILING_COMMAND = "--command"


@dataclass(frozen=True, slots=True)
class Argument:
    """An argument, or an option with its value."""

    option: str  # the first name of the option, such as `--context`; "" for an argument without an option
    value: str | bool  # True or False for a flag
    name: str = field(default="", compare=False)  # the name of the option as it was typed, such as `-l`
    repeatable: bool = field(default=False, compare=False)

    @property
    def args(self) -> tuple[str, ...]:
        """The words on a command line."""
        if not self.option:
            return (str(self.value),)
        name = self.name or self.option
        if name == "--dry-run":  # as in kubectl, it means `client` on its own, and any other value needs `=`
            return (name if self.value == "client" else f"{name}={self.value}",)
        return (name,) if isinstance(self.value, bool) else (name, self.value)


@dataclass(frozen=True, slots=True)
class ParsedCommand:
    """A command with its arguments."""

    path: tuple[str, ...]  # the names of the command, such as `etcd`, `status`
    arguments: tuple[Argument, ...]
    options: frozenset[str]  # the names of all options that the command has

    @property
    def positional(self) -> tuple[str, ...]:
        """The arguments without an option."""
        return tuple(str(a.value) for a in self.arguments if not a.option)

    def value_of(self, option: str) -> str:
        """Return the value of an option; "" if it was not given."""
        return next((str(a.value) for a in self.arguments if a.option == option), "")

    def with_options(self, added: Sequence[Argument]) -> ParsedCommand:
        """Return the command with more options."""
        return replace(self, arguments=_merge_options(self.arguments, added))

    def text(self, program: str) -> str:
        """Return a line for a shell, without passwords."""
        args: list[str] = []
        after_separator: list[str] = []  # positional arguments that would be mistaken for options
        for argument in self.arguments:
            if not argument.option and _looks_like_option(str(argument.value)):
                after_separator += argument.args
            else:
                args += argument.args
        if after_separator:
            args += ["--", *after_separator]
        quoted = [shlex.quote(without_passwords(arg)) for arg in args]
        return " ".join([program, *self.path, *quoted])


def _merge_options(existing: Sequence[Argument], added: Sequence[Argument]) -> tuple[Argument, ...]:
    """Append options, without duplicates. Unless an option is repeatable, its new value replaces the old one."""
    merged = list(existing)
    for new in added:
        if new not in merged:
            merged = [old for old in merged if old.repeatable or old.option != new.option]
            merged.append(new)
    return tuple(merged)


def _looks_like_option(arg: str) -> bool:
    return arg.startswith("-") and arg != "-"


def find_command(root: Any, args: Sequence[str]) -> tuple[Any, tuple[str, ...]]:
    """Return the command or group that `args` begin with, and its path, such as `("etcd", "status")`."""
    command = root
    path: list[str] = []
    for arg in args:
        if arg not in getattr(command, "commands", ()):
            break
        command = command.commands[arg]
        path.append(arg)
    return command, tuple(path)


def option_names(command: Any) -> frozenset[str]:
    """Return the first name of each option of a command."""
    return frozenset(p.opts[0] for p in command.params if p.param_type_name == "option")


def with_trailing_command(root: Any, args: Sequence[str]) -> list[str]:
    """Turn the words after `--` into the value of `--command`, if the command has that option and it is not given.

    The parser would mix them up with the arguments before `--`.
    """
    if "--" not in args:
        return list(args)
    end = args.index("--")
    command, _ = find_command(root, args)
    is_given = any(arg.partition("=")[0] == TRAILING_COMMAND for arg in args[:end])
    if is_given or TRAILING_COMMAND not in option_names(command):
        return list(args)
    return [*args[:end], f"{TRAILING_COMMAND}={shlex.join(args[end + 1 :])}"]


def root_command() -> Any:
    """Return the tree of commands of this process."""
    return process.line.root if process.line else None


def options_of(args: Sequence[str]) -> frozenset[str]:
    """Return the options of the command that the first words name."""
    command, _ = find_command(root_command(), args)
    return option_names(command)


def parse(root: Any, args: Sequence[str]) -> ParsedCommand | None:
    """Parse a command line. Return None if there is no such command, or the command would refuse the words."""
    command, path = find_command(root, args)
    needs_subcommand = hasattr(command, "commands") and not command.invoke_without_command
    if not path or needs_subcommand:
        return None
    arguments = _parse_arguments(command, args[len(path) :])
    if arguments is None:
        return None
    parsed = ParsedCommand(path, tuple(arguments), option_names(command))
    arities = [param.nargs for param in command.params if param.param_type_name == "argument"]
    is_variadic = -1 in arities
    return parsed if is_variadic or len(parsed.positional) <= sum(arities) else None


def _parse_arguments(command: Any, args: Sequence[str]) -> list[Argument] | None:
    """Parse what follows the command's name. Return None if an option is unknown or lacks its value."""
    options = _options_by_name(command)
    arguments: list[Argument] = []
    remaining = list(args)
    while remaining:
        arg = remaining.pop(0)
        if arg == "--":
            arguments += [Argument(option="", value=value) for value in remaining]
            break
        if not _looks_like_option(arg):
            arguments.append(Argument(option="", value=arg))
            continue
        name, *attached = _split_option(arg, options)
        remaining = attached + remaining
        option = options.get(name)
        if option is None:
            return None
        value: str | bool
        if option.is_flag:
            value = name in option.opts  # False for the `--no-…` form
        elif remaining:
            value = remaining.pop(0)
        else:
            return None
        arguments.append(Argument(option.opts[0], value, name, repeatable=option.multiple))
    return arguments


def _options_by_name(command: Any) -> dict[str, Any]:
    options = {}
    for param in command.params:
        for name in (*param.opts, *param.secondary_opts):
            if name.startswith("-"):
                options[name] = param
    return options


def _split_option(arg: str, options: dict[str, Any]) -> list[str]:
    """Separate an option from what is attached to it, as in `--to=1.37`, `-ojson` and `-vy`."""
    if arg == "--dry-run":
        return [arg, "client"]
    if arg.startswith("--"):
        return arg.split("=", 1)
    name, attached = arg[:2], arg[2:]
    if not attached:
        return [name]
    if name in options and options[name].is_flag:
        return [name, f"-{attached}"]
    return [name, attached]


class MetricsTarget(TypedDict):
    """Where a command writes its metrics when it exits. Journals store these keys."""

    file: str
    labels: dict[str, str]
    began: float  # seconds since the epoch


@dataclass
class CommandLine:
    """The command line of this process."""

    program: str  # `orchestrator` or `kubectl orchestrator`
    root: Any  # the tree of commands
    args: tuple[str, ...] = ()  # the words after the name of the program
    app: App | None = None  # the application of the command, as soon as there is one
    make_app: Callable[..., App] | None = None  # creates the application; None for `App`
    #: The values of the settings file, keyed by the equivalent environment variables.
    settings: dict[str, Any] = field(default_factory=dict)
    settings_file: Path | None = None  # the file of `--config` or its variable, as an absolute path
    metrics: MetricsTarget | None = None
    reports_own_result: bool = False  # the command runs the `on-end` hook and writes its metrics, as a rollout does
    declined: bool = False  # the user answered no, which is not a failure to report
    typed: ParsedCommand | None = field(init=False)

    def __post_init__(self) -> None:
        self.typed = parse(self.root, self.args)

    def repeat_with(self, flags: Sequence[str]) -> str:
        """Return the typed command with these flags added; "" if the command does not have them.

        For `resume` and `undo`, this is the command that started the run.
        """
        from orchestrator.engine import runs  # noqa: PLC0415  not for help

        run = self.app.origin.run if self.app and self.app.origin else ""
        if not run:
            return self._text_with_flags(self.typed, flags)

        kind = run_kind(runs.kind_of(run))
        # If an undo cannot revert what the run installed, the run has to be given up.
        undo_flags = ["--abandon"] if kind.keeps_versions else []
        undo = self.render(suggest.orchestrator("undo", run, *undo_flags))
        original_command = self._original_command()
        if original_command is None:  # runs of 0.1.0 did not record their command
            return self._text_with_flags(self.typed, flags) or f"{undo}, then start it again with {' '.join(flags)}"
        start_again = self._text_with_flags(original_command, flags)
        can_be_undone = bool(kind.undo)
        return f"{undo} && {start_again}" if start_again and can_be_undone else start_again

    def _text_with_flags(self, command: ParsedCommand | None, flags: Sequence[str]) -> str:
        """Return a shell line for the command with these flags added; "" if it does not accept them."""
        if command is None:
            return ""
        parsed_flags = parse(self.root, (*command.path, *_split_flags(flags)))
        if parsed_flags is None:
            return ""
        extended = command.with_options([*self._connection_options(command), *parsed_flags.arguments])
        return extended.text(self._kubeconfig_prefix(command) + self.program)

    def render(self, suggestion: suggest.Suggestion) -> str:
        """Return a suggested command with the flags that lead it to the cluster of this command line."""
        if suggestion.program == suggest.KUBECTL:
            return f"{self._kubectl()} {shlex.join(suggestion.args)}"
        args = [without_passwords(word) for word in suggestion.args]
        command, path = find_command(self.root, args)
        if not path or "--help" in args:
            return f"{self.program} {shlex.join(args)}"
        parsed = parse(self.root, args) or ParsedCommand(path, arguments=(), options=option_names(command))
        added = self._options_to_add(suggestion, parsed, args)
        end = args.index("--") if "--" in args else len(args)
        added_args = [without_passwords(word) for argument in added for word in argument.args]
        all_args = [*args[:end], *added_args, *args[end:]]
        return f"{self._kubeconfig_prefix(parsed)}{self.program} {shlex.join(all_args)}"

    def _options_to_add(
        self, suggestion: suggest.Suggestion, parsed: ParsedCommand, args: Sequence[str]
    ) -> tuple[Argument, ...]:
        """Return the options of this command line that a suggestion, with the words `args`, does not have yet."""
        inherited = self._inherited_options(parsed, suggestion.dropped_options) if suggestion.keeps_options else []
        present = {argument.option for argument in parsed.arguments}.union(args)
        missing = []
        for argument in (*inherited, *self._connection_options(parsed)):
            repeats_backup_location = argument.option == "--from" and argument.value in parsed.positional
            if argument.option not in present and not repeats_backup_location:
                missing.append(argument)
        return _merge_options((), missing)

    def _kubectl(self) -> str:
        """Return `kubectl` with the flags that lead it to the cluster of this command line."""
        plain = ParsedCommand(path=(), arguments=(), options=frozenset({"--kubeconfig", "--context"}))
        return plain.with_options(self._connection_options(plain)).text(self._kubeconfig_prefix(plain) + "kubectl")

    def _inherited_options(self, suggested: ParsedCommand, dropped: Sequence[str]) -> list[Argument]:
        """Return the typed options that also belong to `suggested`, if `suggested` repeats the typed command.

        `--yes` is left out, because the question is a different one now.
        """
        typed = self._original_command() or self.typed
        if typed is None or typed.path != suggested.path or not _has_same_targets(suggested, typed):
            return []
        excluded = {"--yes", *dropped, *(a.option for a in suggested.arguments)}
        if suggested.positional:
            excluded |= _SELECTION_OPTIONS
        return [a for a in typed.arguments if a.option and a.option not in excluded]

    def _original_command(self) -> ParsedCommand | None:
        """Return the command that started the run which is being resumed or undone, if the run recorded it."""
        origin = self.app.origin if self.app else None
        return parse(self.root, tuple(origin.meta.get("command") or ())) if origin else None

    def _connection_options(self, command: ParsedCommand) -> list[Argument]:
        """Return the options that lead `command` to the cluster, the hosts and the backups of this command line."""
        typed = self.typed.arguments if self.typed else ()
        arguments = [a for a in typed if a.option in CONNECTION]
        # A repeatable --to is a backup destination, which other commands read with --from.
        arguments += [
            Argument("--from", a.value, repeatable=True) for a in typed if a.option == "--to" and a.repeatable
        ]
        ssh_is_in_settings_file = self.settings.get("ORCHESTRATOR_SSH")
        if self.app and self.app.settings.ssh and not ssh_is_in_settings_file:
            arguments.append(Argument("--ssh", value=True))
        if choice := self._kubeconfig_in_use():
            arguments += self._implicit_cluster_options(choice)
        ordered = sorted(dict.fromkeys(arguments), key=lambda a: CONNECTION.index(a.option))
        return [a for a in ordered if a.option in command.options]

    def _implicit_cluster_options(self, choice: Choice) -> list[Argument]:
        """Return `--kubeconfig` and `--context` if they were not typed, but another shell could choose differently."""
        arguments = []
        if not self._typed_value("--kubeconfig") and len(choice.files) == 1 and _overrides_default_kubeconfig(choice):
            arguments.append(Argument("--kubeconfig", str(choice.files[0])))
        if not self._typed_value("--context") and choice.files and self._has_several_contexts:
            arguments.append(Argument("--context", choice.context))
        return arguments

    def _kubeconfig_prefix(self, command: ParsedCommand) -> str:
        """Return `KUBECONFIG=… ` if several files are in use, which no flag accepts; otherwise ""."""
        choice = self._kubeconfig_in_use() if "--kubeconfig" in command.options else None
        if choice is None or len(choice.files) < 2 or not _overrides_default_kubeconfig(choice):
            return ""
        return f"KUBECONFIG={shlex.quote(os.pathsep.join(map(str, choice.files)))} "

    def _typed_value(self, option: str) -> str:
        return self.typed.value_of(option) if self.typed else ""

    def _kubeconfig_in_use(self) -> Choice | None:
        """Return the kubeconfig and context in use. An open connection takes precedence: the files may have changed."""
        return self.app.session.choice if self.app and self.app.connected else self._kubeconfig_on_disk

    @cached_property
    def _kubeconfig_on_disk(self) -> Choice | None:
        from orchestrator.kube import kubeconfig  # noqa: PLC0415  only for suggested commands

        if self.typed is None or "--context" not in self.typed.options:
            return None
        with contextlib.suppress(*_UNREADABLE):
            return kubeconfig.choose(self._typed_value("--kubeconfig") or None, self._typed_value("--context") or None)
        return None

    @cached_property
    def _has_several_contexts(self) -> bool:
        """Whether the kubeconfig has other contexts, so that the default may change."""
        from orchestrator.kube import kubeconfig  # noqa: PLC0415  only for suggested commands

        with contextlib.suppress(*_UNREADABLE):
            return len(kubeconfig.contexts(self._typed_value("--kubeconfig") or None)) > 1
        return False


def _has_same_targets(suggested: ParsedCommand, typed: ParsedCommand) -> bool:
    """Whether a suggestion is for the nodes or objects that the typed command selects, or for some of them."""
    if not suggested.positional:
        return not typed.positional
    uses_selector = any(argument.option in _SELECTION_OPTIONS for argument in typed.arguments)
    return uses_selector or set(suggested.positional) <= set(typed.positional)


def _overrides_default_kubeconfig(choice: Choice) -> bool:
    """Whether a command without `--kubeconfig` could go to the cluster of ~/.kube/config instead."""
    with contextlib.suppress(*_UNREADABLE):
        usual = Path.home() / ".kube" / "config"
        return bool(choice.files) and choice.files != (usual,) and usual.exists()
    return False


def _split_flags(flags: Sequence[str]) -> list[str]:
    """Split flags such as `--accept no-spare` into words."""
    return [word for flag in flags for word in (flag.split(" ", 1) if flag.startswith("-") else [flag])]


class Process:
    """Holds the command line of this process, for code that suggests commands or reads settings."""

    line: CommandLine | None = None  # None in tests of single parts

    def use(self, line: CommandLine | None) -> None:
        """Set the command line, and with it how suggested commands are rendered."""
        self.line = line
        suggest.rendering.render = line.render if line else suggest.Suggestion.plain


process = Process()


def typed_arguments() -> Sequence[Argument]:
    """Return the arguments that the user typed, without those from the settings."""
    line = process.line
    return line.typed.arguments if line and line.typed else ()


def retry_command(err: OrchestratorError) -> str:
    """Return the typed command with the flags that the error asks for; "" if it asks for none."""
    flags = err.with_flags
    if flags and process.line and (step := os.environ.get(STEP_POSITION)):
        from orchestrator.cli.step_hints import as_play_flags  # noqa: PLC0415  only in playbooks

        command, _ = find_command(process.line.root, process.line.args)
        return f"add to the play command: {as_play_flags(flags, step, command)}"
    return process.line.repeat_with(flags) if process.line and flags else ""
