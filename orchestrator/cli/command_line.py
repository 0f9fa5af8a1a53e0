"""The command line of this process, and the suggested commands that inherit its flags.

A pasted command must go to the same cluster as the one that suggested it. After `drain w1 --context prod`, for example,
the hint `orchestrator uncordon w1` also gets the `--context`. The global `process` holds the command line.
"""

from __future__ import annotations

import contextlib
import os
import shlex
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

from orchestrator.cli.parsed_command import Argument, ParsedCommand, parse_arguments, without_duplicates
from orchestrator.errors import OrchestratorError
from orchestrator.features import run_kind
from orchestrator.local.paths import exists
from orchestrator.messages import suggest
from orchestrator.messages.text import without_secrets
lazy from orchestrator.cli.step_hints import as_play_flags
lazy from orchestrator.engine import runs
lazy from orchestrator.kube import kubeconfig

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from orchestrator.engine.journal import Contents
    from orchestrator.kube.kubeconfig import Choice
    from orchestrator.operations import App

#: Options that apply only to the requests of this process's own connection.
REQUEST_OPTIONS = ("--as", "--as-group", "--as-uid", "--request-timeout")
_KUBECTL_OPTIONS = ("--kubeconfig", "--context", *REQUEST_OPTIONS)
#: Options that lead to the cluster, its hosts and backups. They are added to each command that has them.
CONNECTION_OPTIONS = (*_KUBECTL_OPTIONS, "--ssh", "--config", "--inventory", "--owner", "--from")
#: Options that only affect what a command prints.
DISPLAY_OPTIONS = frozenset({"--output", "--verbose", "--quiet", "--log-format"})
#: Options that select nodes. They are dropped if a suggestion lists its own nodes.
_SELECTION_OPTIONS = frozenset({"--selector", "--allow-empty", "--all", "--skip-node"})

#: Errors of an unreadable kubeconfig or home directory. They must not hide the error that is being reported.
_UNREADABLE = (OrchestratorError, OSError, RuntimeError)
#: For the dry run of a playbook step: which step it is, such as `step2`.
STEP_POSITION_VARIABLE = "ORCHESTRATOR_STEP_PLACE"
#: Set for such a dry run if earlier steps will change the cluster first.
AFTER_CHANGES_VARIABLE = "ORCHESTRATOR_STEP_AFTER_CHANGES"
#: A command with this option takes its value also as the words after `--`.
COMMAND_OPTION = "--command"


def find_command(root: Any, args: Sequence[str]) -> tuple[Any, tuple[str, ...]]:
    """Return the command or group that `args` begin with, and its path, such as `("etcd", "status")`.

    The search starts at `root`, Typer's tree of all commands.
    """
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
    is_given = any(arg.partition("=")[0] == COMMAND_OPTION for arg in args[:end])
    if is_given or COMMAND_OPTION not in option_names(command):
        return list(args)
    return [*args[:end], f"{COMMAND_OPTION}={shlex.join(args[end + 1 :])}"]


def parse(root: Any, args: Sequence[str]) -> ParsedCommand | None:
    """Parse a command line. Return None if there is no such command, or the command would refuse the words."""
    command, path = find_command(root, args)
    needs_subcommand = hasattr(command, "commands") and not command.invoke_without_command
    if not path or needs_subcommand:
        return None
    arguments = parse_arguments(command, args[len(path) :])
    if arguments is None:
        return None
    parsed = ParsedCommand(path, tuple(arguments), option_names(command))
    arities = [param.nargs for param in command.params if param.param_type_name == "argument"]
    is_variadic = -1 in arities
    return parsed if is_variadic or len(parsed.positional) <= sum(arities) else None


class MetricsTarget(TypedDict):
    """Where a command writes its metrics when it exits. Journals store these keys."""

    file: str
    labels: dict[str, str]
    began: float  # seconds since the epoch


@dataclass
class CommandLine:
    """What the user typed, and the state that the command leaves for hints and for the reports at exit."""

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
    typed: ParsedCommand | None = field(init=False)  # `args`, parsed; None if they are invalid

    def __post_init__(self) -> None:
        self.typed = parse(self.root, self.args)


class SuggestionRenderer:
    """Turns suggested commands into shell lines that lead to the same cluster as a command line."""

    def __init__(self, line: CommandLine) -> None:
        self._line = line

    def repeat_with(self, flags: Sequence[str]) -> str:
        """Return a hint on how to try again with these flags; "" if the command does not have them."""
        journal = self._resumed_journal
        if journal and journal.run:  # its plan is stored, so other flags need a new run
            return self._undo_and_start_again(journal.run, flags)
        return self._text_with_flags(self._line.typed, flags)

    @property
    def _resumed_journal(self) -> Contents | None:
        """The journal of the run that this command resumes or undoes."""
        return self._line.app.origin if self._line.app else None

    def _undo_and_start_again(self, run: str, flags: Sequence[str]) -> str:
        """Return the command that started a run with these flags added, after `undo RUN &&` if the run has an undo."""
        kind = run_kind(runs.kind_of(run))
        # If an undo cannot revert what the run installed, the run has to be given up.
        undo_flags = ["--abandon"] if kind.keeps_versions else []
        undo = self.render(suggest.orchestrator("undo", run, *undo_flags))
        original_command = self._original_command()
        if original_command is None:  # runs of 0.1.0 did not record their command
            if retry := self._text_with_flags(self._line.typed, flags):
                return retry
            return f"{undo}, then start it again with {' '.join(flags)}"
        start_again = self._text_with_flags(original_command, flags)
        if not start_again:
            return ""
        if not kind.undo:
            return start_again
        return f"{undo} && {start_again}"

    def _text_with_flags(self, command: ParsedCommand | None, flags: Sequence[str]) -> str:
        """Return a shell line for the command with these flags added; "" if it does not accept them."""
        if command is None:
            return ""
        parsed_flags = parse(self._line.root, (*command.path, *_split_flags(flags)))
        if parsed_flags is None:
            return ""
        extended = command.with_options([*self._connection_options(command.supported_options), *parsed_flags.arguments])
        return extended.text(self._kubeconfig_prefix(command.supported_options) + self._line.program)

    def render(self, suggestion: suggest.Suggestion) -> str:
        """Return a suggested command with the flags that lead it to the cluster of this command line."""
        if suggestion.program == suggest.KUBECTL:
            return f"{self._kubectl()} {shlex.join(suggestion.args)}"
        words = without_secrets(suggestion.args)
        click_command, path = find_command(self._line.root, words)
        if not path or "--help" in words:
            return f"{self._line.program} {shlex.join(words)}"
        supported_options = option_names(click_command)
        # An incomplete suggestion cannot be parsed, but still has to lead to this cluster.
        bare_command = ParsedCommand(path, arguments=(), supported_options=supported_options)
        command = parse(self._line.root, words) or bare_command
        added_words = _words_of(self._missing_options(suggestion, command))
        program = self._kubeconfig_prefix(supported_options) + self._line.program
        return f"{program} {shlex.join(_insert_before_separator(words, added_words))}"

    def _missing_options(self, suggestion: suggest.Suggestion, parsed: ParsedCommand) -> list[Argument]:
        """Return the options of this command line that a suggestion needs, and does not set itself."""
        inherited = self._inherited_options(parsed, suggestion.dropped_options) if suggestion.keeps_options else []
        needed = [*inherited, *self._connection_options(parsed.supported_options)]
        return [option for option in needed if not _is_already_given(option, parsed, suggestion.args)]

    def _kubectl(self) -> str:
        """Return `kubectl` with the flags that lead it to the cluster of this command line."""
        options = self._connection_options(_KUBECTL_OPTIONS)
        return self._kubeconfig_prefix(_KUBECTL_OPTIONS) + shlex.join(["kubectl", *_words_of(options)])

    def _inherited_options(self, suggested: ParsedCommand, dropped: Sequence[str]) -> list[Argument]:
        """Return the typed options that also belong to `suggested`, if `suggested` repeats the typed command.

        `--yes` is left out, because the user must confirm the new plan.
        """
        typed = self._original_command() or self._line.typed
        if typed is None or typed.path != suggested.path or not _has_same_targets(suggested, typed):
            return []
        excluded = {"--yes", *dropped, *(a.option for a in suggested.arguments)}
        if suggested.positional:
            excluded |= _SELECTION_OPTIONS
        return [a for a in typed.arguments if a.option and a.option not in excluded]

    def _original_command(self) -> ParsedCommand | None:
        """Return the command that started the run which is being resumed or undone, if the run recorded it."""
        journal = self._resumed_journal
        return parse(self._line.root, tuple(journal.meta.get("command") or ())) if journal else None

    def _connection_options(self, supported_options: Collection[str]) -> list[Argument]:
        """Return the supported options that lead to the cluster, the hosts and the backups of this command line."""
        typed = self._line.typed.arguments if self._line.typed else ()
        arguments = [a for a in typed if a.option in CONNECTION_OPTIONS]
        # What `etcd backup --to DIR` writes, other commands read with `--from DIR`.
        arguments += [Argument("--from", a.value, repeatable=True) for a in typed if _is_backup_destination(a)]
        # SSH may come from $ORCHESTRATOR_SSH or an earlier run. A pasted command can only rely on the settings file.
        ssh_is_in_settings_file = self._line.settings.get("ORCHESTRATOR_SSH")
        uses_ssh = self._line.app is not None and self._line.app.settings.ssh
        if uses_ssh and not ssh_is_in_settings_file:
            arguments.append(Argument("--ssh", value=True))
        if choice := self._kubeconfig_in_use():
            arguments += self._implicit_cluster_options(choice)
        ordered = sorted(without_duplicates(arguments), key=lambda a: CONNECTION_OPTIONS.index(a.option))
        return [a for a in ordered if a.option in supported_options]

    def _implicit_cluster_options(self, choice: Choice) -> list[Argument]:
        """Return `--kubeconfig` and `--context` if they were not typed, but another shell could choose differently."""
        arguments = []
        uses_one_other_file = len(choice.files) == 1 and _overrides_default_kubeconfig(choice)
        if uses_one_other_file and not self._typed_value("--kubeconfig"):
            arguments.append(Argument("--kubeconfig", str(choice.files[0])))
        if not self._typed_value("--context") and choice.files and self._has_several_contexts:
            arguments.append(Argument("--context", choice.context))
        return arguments

    def _kubeconfig_prefix(self, supported_options: Collection[str]) -> str:
        """Return `KUBECONFIG=… ` if several files are in use, which no flag accepts; otherwise ""."""
        choice = self._kubeconfig_in_use() if "--kubeconfig" in supported_options else None
        if choice is None or len(choice.files) < 2 or not _overrides_default_kubeconfig(choice):
            return ""
        return f"KUBECONFIG={shlex.quote(os.pathsep.join(map(str, choice.files)))} "

    def _typed_value(self, option: str) -> str:
        return self._line.typed.value_of(option) if self._line.typed else ""

    def _kubeconfig_in_use(self) -> Choice | None:
        """Return the kubeconfig and context in use. An open connection takes precedence: the files may have changed."""
        app = self._line.app
        return app.session.choice if app and app.connected else self._kubeconfig_on_disk

    @cached_property
    def _kubeconfig_on_disk(self) -> Choice | None:
        if self._line.typed is None or "--context" not in self._line.typed.supported_options:
            return None
        with contextlib.suppress(*_UNREADABLE):
            return kubeconfig.choose(self._typed_value("--kubeconfig") or None, self._typed_value("--context") or None)
        return None

    @cached_property
    def _has_several_contexts(self) -> bool:
        """Whether the kubeconfig has other contexts, so that the default may change."""
        with contextlib.suppress(*_UNREADABLE):
            return len(kubeconfig.contexts(self._typed_value("--kubeconfig") or None)) > 1
        return False


def _is_backup_destination(argument: Argument) -> bool:
    """Whether this is a backup's `--to`, which is repeatable, and not an upgrade's `--to VERSION`."""
    return argument.option == "--to" and argument.repeatable


def _is_already_given(argument: Argument, command: ParsedCommand, words: Sequence[str]) -> bool:
    """Whether a suggested command has this option. If it could not be parsed, only its `words` show that."""
    if argument.option in words or any(given.option == argument.option for given in command.arguments):
        return True
    return argument.option == "--from" and argument.value in command.positional  # the same backup location


def _words_of(options: Sequence[Argument]) -> list[str]:
    """Return options as words of a command line, without duplicates or secrets."""
    return without_secrets([word for option in without_duplicates(options) for word in option.args])


def _insert_before_separator(words: Sequence[str], added: Sequence[str]) -> list[str]:
    """Insert words before `--`, or at the end if there is none."""
    end = words.index("--") if "--" in words else len(words)
    return [*words[:end], *added, *words[end:]]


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
        return bool(choice.files) and choice.files != (usual,) and exists(usual)
    return False


def _split_flags(flags: Sequence[str]) -> list[str]:
    """Split flags such as `--accept no-spare` into words."""
    return [word for flag in flags for word in (flag.split(" ", 1) if flag.startswith("-") else [flag])]


class Process:
    """Holds the command line of this process, for code that suggests commands or reads settings."""

    line: CommandLine | None = None  # None in tests of single parts
    renderer: SuggestionRenderer | None = None

    def use(self, line: CommandLine | None) -> None:
        """Set the command line, and with it how suggested commands are rendered."""
        self.line = line
        self.renderer = SuggestionRenderer(line) if line else None
        suggest.rendering.render = self.renderer.render if self.renderer else suggest.Suggestion.plain


process = Process()


def root_command() -> Any:
    """Return the tree of commands of this process."""
    return process.line.root if process.line else None


def options_of(args: Sequence[str]) -> frozenset[str]:
    """Return the options of the command that the first words name."""
    command, _ = find_command(root_command(), args)
    return option_names(command)


def typed_arguments() -> Sequence[Argument]:
    """Return the arguments that the user typed, without those from the settings."""
    line = process.line
    return line.typed.arguments if line and line.typed else ()


def retry_command(err: OrchestratorError) -> str:
    """Return the typed command with the flags that the error asks for; "" if it asks for none."""
    line = process.line
    if not line or not process.renderer or not err.with_flags:
        return ""
    if step := os.environ.get(STEP_POSITION_VARIABLE):
        command, _ = find_command(line.root, line.args)
        return f"add to the play command: {as_play_flags(err.with_flags, step, command)}"
    return process.renderer.repeat_with(err.with_flags)
