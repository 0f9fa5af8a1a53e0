"""Read a playbook: a list of steps, each a command of this program with its flags as keys.

Values stay text, exactly as written, and the flag gives them their type. So `1.30` does not become a float, nor `no`
a boolean. Reading continues after a mistake, so that all are reported at once, each with its line.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import yaml

from orchestrator.cluster.user_commands import VARIABLE_PREFIX
from orchestrator.engine.window import check as check_window
from orchestrator.errors import BadUsage
from orchestrator.formats.yaml_file import Mistake, compose, is_blank, keys_misplaced_under_vars, near
from orchestrator.maintenance.automation.playbooks.foreign_syntax import foreign_keyword_hint, foreign_variables
from orchestrator.maintenance.automation.playbooks.shell_variables import (
    SHELL_FLAGS,
    is_one_variable,
    rewrite_for_shell,
)
from orchestrator.maintenance.health.custom import settings as roll_settings
from orchestrator.maintenance.health.custom.settings import RollSettings

#: When a step runs: after steps that succeeded, after one that failed, or both.
WHEN = ("ok", "failed", "always")
#: The key in `Task.flags` for what follows the command directly, as in `- drain: node-1`.
INLINE_VALUE = ""
_TOP_KEYS = ("name", "cluster", "vars", "window", *roll_settings.KEYS, "steps")
_STEP_KEYS = ("name", "run", "when")
_VARIABLE = re.compile(r"\$\{([^}]*)\}")
#: The names that variables can have.
NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
#: Limits in bytes, for one value and for all variables. Linux allows 128 KiB for one argument or variable.
MAX_VALUE_BYTES = 120_000
MAX_VARIABLES_BYTES = 400_000
#: Replaces a value that is past a limit.
_REJECTED_VALUE = "..."
#: Where a mistake is reported if it has no line of its own.
_FIRST_LINE = 0


@dataclass(frozen=True, slots=True)
class Text:
    """A value and its line, counted from 0."""

    text: str
    line: int


@dataclass(frozen=True, slots=True)
class Task:
    """A step of a playbook."""

    line: int  # its first line, counted from 0
    name: str  # the step's label; by default its command, or the line of its script
    command: str = ""  # such as `etcd backup`; "" for a `run` step
    flags: Mapping[str, tuple[Text, ...]] = field(default_factory=dict)  # key or `INLINE_VALUE` -> its values
    shell: str = ""  # the script of a `run` step
    when: str = "ok"


@dataclass(frozen=True, slots=True)
class Playbook:
    """A playbook, with its variables filled in."""

    name: str
    cluster: str
    window: str
    variables: Mapping[str, str]
    tasks: tuple[Task, ...]
    settings: RollSettings = field(default_factory=RollSettings)  # for all of its commands

    @property
    def environment(self) -> dict[str, str]:
        """The variables that its steps get in their environment."""
        # Each is also set with a prefix, so that a command can distinguish them from other environment variables.
        prefixed = {VARIABLE_PREFIX + name: value for name, value in self.variables.items()}
        environment = {**self.variables, **prefixed}
        if self.settings != RollSettings():
            environment[roll_settings.FROM_PLAYBOOK] = msgspec.json.encode(self.settings).decode()
        return environment


def parse(text: str, given: Mapping[str, str], path: Path = Path("playbook")) -> tuple[Playbook, list[Mistake]]:
    """Read a playbook. Return what could be read, and all mistakes.

    The variables of the command line, in `given`, win over the file's.
    """
    root, mistakes = compose(text)
    reader = _Reader(mistakes, path)
    is_unreadable = root is None and bool(mistakes)
    playbook = _empty_playbook() if is_unreadable else reader.playbook(root, given)
    reader.mistakes += _ignored_window_or_cluster(root, text)
    return playbook, sorted(set(reader.mistakes))


def _empty_playbook() -> Playbook:
    return Playbook(name="", cluster="", window="", variables={}, tasks=())


class _Reader:
    """Builds a playbook from YAML nodes, and collects the mistakes."""

    def __init__(self, mistakes: list[Mistake], path: Path) -> None:
        self.mistakes = mistakes
        self._path = path
        self._variables: dict[str, str] = {}

    def playbook(self, root: yaml.Node | None, given: Mapping[str, str]) -> Playbook:
        if isinstance(root, yaml.SequenceNode) and _is_ansible(root):
            self._report(root, "this is an Ansible playbook; here, `steps` lists orchestrator's commands")
            return _empty_playbook()
        keys = self._read_mapping(root, "a playbook must be a mapping with keys such as `steps:`")
        self._report_unknown_keys(keys, _TOP_KEYS)
        self._read_variables(keys.get("vars"), given)
        self._report_undeclared_variables(given)
        tasks = self._read_tasks(keys.get("steps"), root)
        name = self._read_text(keys["name"]) if "name" in keys else ""
        cluster = self._read_text(keys["cluster"]) if "cluster" in keys else ""
        window = self._read_window(keys["window"]) if "window" in keys else ""
        settings, mistakes = roll_settings.read(root, self._path, self._read_text)
        self.mistakes += mistakes
        return Playbook(name, cluster, window, self._variables, tasks, settings)

    def _report_undeclared_variables(self, given: Mapping[str, str]) -> None:
        for name in given:
            if name not in self._variables:
                message = f"the playbook has no variable `{name}`{near(name, self._variables)}"
                self.mistakes.append((_FIRST_LINE, message))

    def _read_tasks(self, steps: yaml.Node | None, root: yaml.Node | None) -> tuple[Task, ...]:
        if not isinstance(steps, yaml.SequenceNode) or not steps.value:
            self._report(steps or root, "`steps` is missing: it must be a list of commands")
            return ()
        return tuple(task for node in steps.value if (task := self._read_task(node)))

    def _read_window(self, node: yaml.Node) -> str:
        window = self._read_text(node)
        if window:
            try:
                check_window(window)
            except BadUsage as err:
                self._report(node, str(err))
        return window

    def _read_variables(self, variables: yaml.Node | None, given: Mapping[str, str]) -> None:
        total_bytes = 0
        nodes = self._read_mapping(variables, "`vars` must have a line `NAME: VALUE` for each variable")
        for name, node in nodes.items():
            if not NAME.fullmatch(name):
                self._report(node, f"`{name}` is not a valid variable name: use letters, digits and _")
            value = self._enforce_limits(node, given[name]) if name in given else self._read_text(node)
            if not value:
                self._report(node, f"`{name}` has no value: set it with -e {name}=VALUE")
                value = _reference(name)  # a placeholder, so that each use is not reported as empty too
            if total_bytes > MAX_VARIABLES_BYTES:  # already reported for an earlier variable
                self._variables[name] = _REJECTED_VALUE
                continue
            self._variables[name] = value
            total_bytes += _size(f"{VARIABLE_PREFIX}{name}={value}")
            if total_bytes > MAX_VARIABLES_BYTES:
                self._report(node, f"the variables are larger than {MAX_VARIABLES_BYTES // 1000} kB in total")

    def _enforce_limits(self, node: yaml.Node, text: str, added_bytes: int = 0) -> str:
        """Return the text. If it cannot be passed to a program, report that and return a placeholder.

        `added_bytes` is how much it will grow when its variables are filled in.
        """
        if _size(text) + added_bytes > MAX_VALUE_BYTES:
            self._report(node, f"the value is larger than {MAX_VALUE_BYTES // 1000} kB: put it in a file instead")
        elif "\0" in text:
            self._report(node, "the value contains a NUL character")
        else:
            return text
        return _REJECTED_VALUE

    def _read_task(self, node: yaml.Node) -> Task | None:
        if isinstance(node, yaml.ScalarNode):  # `- status`
            command = " ".join(self._read_text(node).split())
            return Task(node.start_mark.line, name=command, command=command)
        keys = self._read_mapping(node, "a step must be a command, such as `- drain: node-1`")
        when = self._read_text(keys["when"]).lower() if "when" in keys else "ok"
        if when not in WHEN:
            self._report(keys["when"], f"`when: {when}` must be one of {', '.join(WHEN)}")
        commands = [name for name in keys if name not in _STEP_KEYS]
        name = self._read_text(keys["name"]) if "name" in keys else ""
        line = node.start_mark.line
        if "run" in keys:
            for extra in commands:
                self._report(
                    keys[extra],
                    f"`{extra}` cannot be combined with `run`: a step has one command{foreign_keyword_hint(extra)}",
                )
            shell = self._read_script(keys["run"])
            # Errors, events and the cluster's lock show the name, and the script may contain a token.
            return Task(line, name or f"script at line {line + 1}", shell=shell, when=when)
        if len(commands) != 1:
            self._report_command_count(node, keys, commands)
            return None
        command = " ".join(commands[0].split())
        return Task(line, name or command, command, self._read_flags(keys[commands[0]]), when=when)

    def _report_command_count(self, step: yaml.Node, keys: Mapping[str, yaml.Node], commands: list[str]) -> None:
        """Report a step with no command, or with several."""
        if not commands:
            self._report(step, "this step has no command")
            return
        first, second = commands[:2]
        first_has_arguments = bool(keys[first].value)
        if first_has_arguments:
            hints = "".join(map(foreign_keyword_hint, commands))
            self._report(step, f"a step must have one command, but this one has {', '.join(commands)}{hints}")
        else:  # the second key is probably a flag of the first
            self._report(keys[second], f"indent `{second}`: it belongs below `{first}`")

    def _read_script(self, node: yaml.Node) -> str:
        """Return the script of a `run` step."""
        script = self._enforce_limits(node, str(node.value)) if isinstance(node, yaml.ScalarNode) else ""
        if isinstance(node, yaml.SequenceNode):
            self._report(node, "`run` must be a string: write several lines below `run: |`")
        elif not script.strip():
            self._report(node, "`run` has no command")
        # Report `{{ name }}` only for the playbook's variables: kubectl and docker use such templates, too.
        for why in foreign_variables(script, form="$NAME", only=self._variables):
            self._report(node, why)
        return script

    def _read_flags(self, node: yaml.Node) -> dict[str, tuple[Text, ...]]:
        if isinstance(node, yaml.MappingNode) and not _unquoted_template(node):  # `- drain: {node: node-1}`
            return {str(key.value).strip(): self._read_values(value, str(key.value)) for key, value in node.value}
        values = self._read_values(node)
        if not values:  # `- reboot: []` is kept, so that it can be reported instead of selecting all nodes
            return {INLINE_VALUE: ()}
        if any(value.text for value in values):  # `- drain: node-1`
            return {INLINE_VALUE: values}
        return {}  # `- status:`

    def _read_values(self, node: yaml.Node, key: str = "") -> tuple[Text, ...]:
        items = node.value if isinstance(node, yaml.SequenceNode) else [node]
        is_shell_command = option_name(key.strip()).removeprefix("--") in SHELL_FLAGS
        return tuple(
            Text(self._read_text(item, is_shell_command=is_shell_command), item.start_mark.line) for item in items
        )

    def _read_text(self, node: yaml.Node, *, is_shell_command: bool = False) -> str:
        """Return a value as written, with its variables filled in. Report variables in the wrong syntax."""
        text = self._read_scalar(node)
        self._report_missing_braces(node, text)
        if foreign_syntax := list(foreign_variables(text, form="${NAME}")):
            self._report(node, *foreign_syntax)
            return "".join(text.split())  # one word, so that it is not also reported as several values
        return self._fill_in_variables(node, text, is_shell_command=is_shell_command)

    def _fill_in_variables(self, node: yaml.Node, text: str, *, is_shell_command: bool) -> str:
        """Replace each `${NAME}` with its value. In a shell command, quote it so that the shell does that instead."""
        text = self._enforce_limits(node, text, self._bytes_added_by_variables(text))
        # In `command: ${NAME}`, the value is the command itself, so it is substituted like any other.
        if not is_shell_command or is_one_variable(text):
            return self._substitute_variables(node, text)

        command, mistakes = rewrite_for_shell(text, self._variables)
        self._report(node, *mistakes)
        return self._enforce_limits(node, command)

    def _read_scalar(self, node: yaml.Node) -> str:
        if isinstance(node, yaml.ScalarNode):
            return str(node.value)
        template = _unquoted_template(node)
        if not template:
            self._report(node, "expected a single value")
        return template

    def _report_missing_braces(self, node: yaml.Node, text: str) -> None:
        """Report a value that is `$NAME` instead of `${NAME}`."""
        name = text.removeprefix("$")
        if text.startswith("$") and name in self._variables:
            self._report(node, f"`{text}` only works in `run`; here, write `{_reference(name)}`")

    def _bytes_added_by_variables(self, text: str) -> int:
        """Return how much the text will grow, without building a result that may be huge."""
        value_bytes = {name: _size(self._variables.get(name.strip(), "")) for name in set(_VARIABLE.findall(text))}
        return sum(value_bytes[name] - len(_reference(name)) for name in _VARIABLE.findall(text))

    def _substitute_variables(self, node: yaml.Node, text: str) -> str:
        def value(match: re.Match[str]) -> str:
            name = match[1].strip()
            if name not in self._variables:
                self._report(node, f"unknown variable `{name}`{near(name, self._variables)}")
            return self._variables.get(name, "")

        return _VARIABLE.sub(value, text)

    def _read_mapping(self, node: yaml.Node | None, mistake: str) -> dict[str, yaml.Node]:
        if node is None or (isinstance(node, yaml.ScalarNode) and not node.value):
            return {}
        if not isinstance(node, yaml.MappingNode):
            self._report(node, mistake)
            return {}
        return {str(key.value).strip(): value for key, value in node.value}

    def _report_unknown_keys(self, keys: Mapping[str, yaml.Node], known: tuple[str, ...]) -> None:
        for name, node in keys.items():
            if name not in known:
                hint = foreign_keyword_hint(name) or near(name, known) or f": use {', '.join(known)}"
                self._report(node, f"unknown key `{name}`{hint}")

    def _report(self, node: yaml.Node | None, *messages: str) -> None:
        line = node.start_mark.line if node else _FIRST_LINE
        self.mistakes += [(line, message) for message in messages]


def _ignored_window_or_cluster(root: yaml.Node | None, text: str) -> Iterator[Mistake]:
    """Find a `window` or `cluster` that has no effect, because it is empty or was indented below `vars` by mistake."""
    keys = {str(key.value): value for key, value in root.value} if isinstance(root, yaml.MappingNode) else {}
    for name in ("window", "cluster"):
        if name in keys and is_blank(keys[name]):
            yield keys[name].start_mark.line, f"`{name}` has no value: set one, or remove the line"
        elif name not in keys and not _uses_variable(text, name):
            yield from keys_misplaced_under_vars(keys.get("vars"), [name])


def _uses_variable(text: str, name: str) -> bool:
    """Return whether the text contains `$NAME` or `${NAME}`."""
    return bool(re.search(rf"\$\{{?\s*{name}\b", text))


def option_name(key: str) -> str:
    """Return the flag that a key of a step stands for."""
    return f"--{key.lstrip('-').lower().replace('_', '-')}"


def _reference(name: str) -> str:
    return "${" + name + "}"


def _size(text: str) -> int:
    return len(text.encode(errors="replace"))


def _is_ansible(plays: yaml.SequenceNode) -> bool:
    keys = {str(key.value) for play in plays.value if isinstance(play, yaml.MappingNode) for key, _ in play.value}
    return bool(keys & {"hosts", "tasks", "import_playbook"})


def _unquoted_template(node: yaml.Node) -> str:
    """YAML parses an unquoted `{{ name }}` as nested mappings. Return its original text; "" for any other node."""
    name = _first_key(_first_key(node))
    return "" if name is None else "{{ " + str(name.value) + " }}"


def _first_key(node: yaml.Node | None) -> yaml.Node | None:
    if not isinstance(node, yaml.MappingNode) or not node.value:
        return None
    key: yaml.Node = node.value[0][0]
    return key
