"""The environment of hooks and other user-supplied commands: a shell, the run's cluster, and a playbook's variables.

Values may be secret. They travel in the environment, on standard input or in a private file, never as arguments.
"""

from __future__ import annotations

import os
import re
import shlex
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from orchestrator.errors import CommandFailed
from orchestrator.kube import kubeconfig
from orchestrator.local.child_process import USER_SCRIPT_ARGV
from orchestrator.messages.text import MASK
from orchestrator.shell import invocation, script

#: The variable of the hook `on-end`, which runs once when a run ends. A playbook clears it for its steps.
ON_END = "ORCHESTRATOR_ON_END"
#: Names and values, as a step stores them for a resume.
Variables = tuple[tuple[str, str], ...]
#: A playbook exports each variable a second time with this prefix, which tells it from the rest of the environment.
VARIABLE_PREFIX = "ORCHESTRATOR_VAR_"
#: These describe a machine, so a playbook's value must not replace a host's.
MACHINE_VARIABLES = frozenset({"PATH", "HOME", "USER", "TMPDIR", "KUBECONFIG"})
#: The program of a command, with its quotes: `'/opt/my tools'/check` in `'/opt/my tools'/check --all`.
FIRST_WORD = re.compile(r"""\s*(?:'[^']*'|"[^"]*"|\\.|[^\s'"])*""")

#: `$NAME`, `${NAME` or `${#NAME`.
_REFERENCE = re.compile(r"\$(?:\{#?)?(\w+)")
_QUOTED = re.compile(
    r"""
      '[^']*'                                # 'a b'
    | "(?P<double_quoted>(?:\\.|[^"\\])*)"   # "a \" b"
    | \\.                                    # \;
    """,
    re.VERBOSE,
)
#: The ? and & of an unquoted URL do not count as shell syntax.
#: Hooks of earlier releases had no shell, so their URLs may lack quotes: `curl https://host/path?a=1&b=2`.
_URL_WITH_QUERY = re.compile(
    r"""
    ://[^\s?|&;<>$`]*              # ://host/path
    \?(?:[^\s|&;<>$`]|&(?=\w))*    # ?a=1&b=2
    """,
    re.VERBOSE,
)
_SHELL_SYNTAX = re.compile(
    r"""
      [\n|&;<>$`*?~]                                     # an operator, expansion or glob: ls *.log
    | ^\w+=                                              # an assignment: DEBUG=1 check
    | ^\(                                                # a subshell: (check)
    | ^(?:[!.:]|cd|command|eval|exec|exit|type)(?:\s|$)  # a builtin: exit 1
    """,
    re.VERBOSE,
)
#: A newline, a backtick, a comment, `$(` or `$'`. With these, `shlex` may pair quotes differently than a shell.
_UNSUPPORTED_BY_SHLEX = re.compile(r"[\n`#]|\$[(']")


def needs_shell(text: str) -> bool:
    """Return whether a command is more than a program and its arguments.

    On a single line, `#` alone does not call for a shell: `notify #ops` has the argument `#ops`.
    """
    if _expands_in_double_quotes(text):
        return True
    command = text.strip()
    if _is_multiline_with_comment(command):
        return True
    masked = _URL_WITH_QUERY.sub("x", _mask_quoted(command))
    return bool(_SHELL_SYNTAX.search(masked))


def _expands_in_double_quotes(command: str) -> bool:
    """Return whether double quotes contain a variable or a command substitution, as in `echo "$HOME"`."""
    double_quoted = "".join(match["double_quoted"] or "" for match in _QUOTED.finditer(command))
    return "$" in double_quoted or "`" in double_quoted


def _is_multiline_with_comment(command: str) -> bool:
    """Recognize a script whose newlines `_mask_quoted` may hide, because `# don't` seems to open a quote."""
    return "\n" in command and "#" in _mask_quoted(command)


def _mask_quoted(command: str) -> str:
    """Replace quoted and escaped text with an ordinary letter: `grep 'a|b'` becomes `grep x`."""
    return _QUOTED.sub("x", command)


def script_argv(text: str) -> tuple[str, ...]:
    """Return the command line that runs a script on this machine, until its first failure."""
    return (*USER_SCRIPT_ARGV, text)


def command_argv(text: str) -> tuple[str, ...]:
    """Return the command line for a flag's value. Raise ValueError if a quote is not closed, or it is masked.

    Without shell syntax, no shell is used, so a plan can check that the program exists.
    """
    if text == MASK:  # pasted from a hint
        raise ValueError(f"replace {MASK} with your command")
    if not needs_shell(text):
        return tuple(shlex.split(text))
    _check_quotes_are_closed(text)
    return ("sh", "-ec", text)  # `script_argv` is only for this machine, and a hook may run on a node


def _check_quotes_are_closed(text: str) -> None:
    """Raise ValueError for an unclosed quote, unless only a shell could tell."""
    if not _UNSUPPORTED_BY_SHLEX.search(text.strip()):
        shlex.split(text)


def used_variables(text: str, environment: Mapping[str, str] = os.environ) -> Variables:
    """Return the variables of the enclosing playbook that a command refers to."""
    names = sorted(set(_REFERENCE.findall(text)) - MACHINE_VARIABLES)
    # A command may refer to a variable with or without the prefix.
    keys = {name: VARIABLE_PREFIX + name.removeprefix(VARIABLE_PREFIX) for name in names}
    return tuple((name, environment[key]) for name, key in keys.items() if key in environment)


@contextmanager
def local_environment(choice: kubeconfig.Choice | None, variables: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Return the environment of a command on this machine, in which kubectl uses the chosen context."""
    environment = dict(os.environ)
    with ExitStack() as stack:
        if choice and kubeconfig.is_only_context(choice):  # there is nothing to select
            environment["KUBECONFIG"] = str(choice.files[0].absolute())
        elif choice and choice.files:
            environment["KUBECONFIG"] = _write_context_override(choice, stack)
        yield {**environment, **variables}


def _write_context_override(choice: kubeconfig.Choice, stack: ExitStack) -> str:
    """Write a temporary kubeconfig that selects the context, and return the value for $KUBECONFIG.

    The file has no credentials. Each command gets its own, because `kubectl config use-context` writes to it.
    """
    try:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        file = Path(directory, kubeconfig.CONTEXT_FILE)
        content, kubeconfig_value = kubeconfig.context_override(choice, file)
        file.touch(mode=0o600)
        file.write_text(content, encoding="utf-8")
    except OSError as err:
        raise CommandFailed(
            f"cannot write a temporary kubeconfig: {err}", remedy="set TMPDIR to a writable directory"
        ) from err
    return kubeconfig_value


def exports(variables: Variables) -> bytes:
    """Return a line `export NAME=VALUE` for each variable, for with_variables.sh."""
    return os.fsencode("".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables))


def with_variables(argv: Sequence[str], file: str = "-") -> list[str]:
    """Return a command line for a host that first reads `export` lines from a file, by default from stdin."""
    return invocation(script(__file__, "with_variables.sh"), file=file, command=argv)
