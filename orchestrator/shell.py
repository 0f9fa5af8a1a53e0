"""Load the shell scripts that run on hosts. Each is a file next to the module that runs it.

Three kinds of lines in a script are read here:

    . ./cluster/facts/frame.sh                     sources a library, which only defines functions and constants
    # Parameters: plan version? packages...        names the arguments; `?` marks an optional one, and `...` a list
    # Runs after: maintenance/etcd/with_member.sh  names wrappers, which prepare something, and then run this one

A wrapper is a script that works like `env` or `timeout`: it has its own shell, consumes its own parameters, and runs
the rest of its arguments as a command. With `$0` set to `sh`, the whole command line is:

    sh -c WRAPPER sh WRAPPER_ARGUMENTS... sh -c SCRIPT sh SCRIPT_ARGUMENTS...
"""

import re
from collections.abc import Iterable, Sequence
from functools import cache
from pathlib import Path

_ROOT = Path(__file__).parent
_ARG0 = "sh"
_SOURCE = re.compile(r"^\. \./(\S+)\n", re.MULTILINE)
_PARAMETERS = re.compile(r"^# Parameters: (.+)$", re.MULTILINE)
_WRAPPERS = re.compile(r"^# Runs after: (.+)$", re.MULTILINE)
#: Does not match the two declarations above, which are read from the loaded script later.
_COMMENT_OR_BLANK = re.compile(r"^ *(#(?! Parameters: | Runs after: ).*)?\n", re.MULTILINE)
#: The scripts that were loaded, for error messages.
_NAME_BY_TEXT: dict[str, str] = {}


@cache
def script(module: str, *names: str) -> str:
    """Read a script next to `module`, which is `__file__`. With several names, all but the last are libraries.

    The result contains the libraries. Comments and blank lines are left out, because a command line has a size limit.
    """
    included = set()

    def read(path: Path) -> str:
        path = path.resolve()
        if path in included:
            return ""
        included.add(path)
        return _SOURCE.sub(lambda line: read(_ROOT / line[1]), path.read_text(encoding="utf-8"))

    paths = [Path(module).parent / name for name in names]
    text = _COMMENT_OR_BLANK.sub("", "".join(read(path) for path in paths))
    _NAME_BY_TEXT[text] = f"{paths[-1].parent.name}/{paths[-1].name}"
    return text


def script_name(argv: Sequence[str]) -> str | None:
    """Return the name of the script that a command line runs after any wrappers; None if `script` did not load it."""
    return next((_NAME_BY_TEXT[word] for word in reversed(argv) if word in _NAME_BY_TEXT), None)


def chain(text: str) -> list[str]:
    """Return the texts of a script's wrappers, followed by its own."""
    wrappers = _declared_words(_WRAPPERS, text)
    return [*(script(__file__, name) for name in wrappers), text]


def invocation(text: str, /, **values: str | Iterable[str]) -> list[str]:
    """Return the command line that runs a script with arguments that are given by name.

    On the host they are positional: a resumed run identifies a running job by its arguments, so these must stay the
    same across releases. An omitted optional parameter leaves no gap, so any later arguments move up.
    """
    argv: list[str] = []
    unknown = set(values)
    for script_text in chain(text):
        argv += ["sh", "-c", script_text, _ARG0]
        for parameter in parameters(script_text):
            is_optional = parameter.endswith(("?", "..."))
            name = parameter.removesuffix("?").removesuffix("...")
            unknown.discard(name)
            if name in values:
                value = values[name]
                argv += [value] if isinstance(value, str) else value
            elif not is_optional:
                raise TypeError(f"the script needs the parameter {name}")
    if unknown:
        raise TypeError(f"the script has no parameter {', '.join(sorted(unknown))}")
    if not values:
        argv.pop()  # omit the final `_ARG0`, as earlier releases did
    return argv


def command_line(text: str, args: Sequence[str] = ()) -> list[str]:
    """Like `invocation`, but with arguments by position. Each wrapper consumes as many as it declares."""
    argv: list[str] = []
    *wrappers, _ = chain(text)
    for wrapper in wrappers:
        count = len(parameters(wrapper))
        argv += ["sh", "-c", wrapper, _ARG0, *args[:count]]
        args = args[count:]
    return [*argv, "sh", "-c", text, _ARG0, *args]


def with_whole_input(argv: Sequence[str], size_bytes: int) -> Sequence[str]:
    """Return a command line that only starts `argv` once its standard input has ended with this size."""
    if not size_bytes:
        return argv
    return invocation(script(__file__, "whole_input.sh"), size_bytes=str(size_bytes), command=argv)


def parameters(text: str) -> list[str]:
    """Return the names of the arguments of a script, as it declares them."""
    return list(_declared_words(_PARAMETERS, text))


@cache
def _declared_words(header: re.Pattern[str], text: str) -> tuple[str, ...]:
    return tuple(" ".join(header.findall(text)).split())
