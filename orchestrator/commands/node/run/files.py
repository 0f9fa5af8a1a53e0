"""Find the files of this machine that `node run` copies to each host."""

from __future__ import annotations

import codecs
import re
import shlex
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from orchestrator.cluster.user_commands import FIRST_WORD, Variables, command_argv, needs_shell
from orchestrator.errors import BadUsage
from orchestrator.local.paths import exists, is_file
from orchestrator.maintenance.kubeadm.packages.files.checksums import digest
from orchestrator.maintenance.nodes.updates.host_command import LocalFile

_BYTE_ORDER_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_HEAD_BYTES = 256
#: Replaces a variable while a command is split into words. It is not shell syntax, and no command can contain it.
_VARIABLE_PLACEHOLDER = "\0"
#: Matches `./NAME`, unless it is the end of a longer path.
_RELATIVE = re.compile(r"(?<![\w./])\./([\w.-]+)")


class CommandArguments(NamedTuple):
    """The arguments of a command, on this machine and on the host."""

    local_argv: tuple[str, ...] = ()  # with this machine's paths; never run, only searched for files to copy
    host_argv: tuple[str, ...] = ()  # what the host runs; may start with a shell


def read_command(text: str, variables: Variables) -> CommandArguments:
    """Parse a command. If it is a step of a playbook, it may use the playbook's `variables`.

    Raise ValueError if a quote is not closed.
    """
    argv = command_argv(text)  # first, because it checks the quotes
    masked = _mask_variables(text, variables)
    has_variables = masked != text
    needs_shell_only_for_variables = has_variables and _is_plain_program_call(masked)
    if not needs_shell_only_for_variables:
        return CommandArguments(local_argv=argv, host_argv=on_host(argv))
    # For `bin/install.sh $version`, the script must still be copied, and the host's shell gets `./install.sh $version`.
    argv_without_shell = command_argv(masked)
    program_on_host = on_host(argv_without_shell)[0]
    host_text = _replace_program(text, program_on_host)
    return CommandArguments(local_argv=argv_without_shell, host_argv=command_argv(host_text))


def _is_plain_program_call(masked: str) -> bool:
    if needs_shell(masked):
        return False
    program = command_argv(masked)[0]
    return _VARIABLE_PLACEHOLDER not in program


def _replace_program(text: str, program: str) -> str:
    arguments = FIRST_WORD.sub("", text, count=1)
    return shlex.quote(program) + arguments


def _mask_variables(text: str, variables: Variables) -> str:
    """Replace `${NAME}` and `$NAME` with `_VARIABLE_PLACEHOLDER`, for each variable of the playbook."""
    for name, _ in variables:
        text = re.sub(rf"\$\{{{name}\}}|\${name}\b", _VARIABLE_PLACEHOLDER, text)
    return text


def files_of(commands: Sequence[Sequence[str]], extra_files: Iterable[Path]) -> tuple[LocalFile, ...]:
    """Return the files to copy for these command lines. A program with a relative path is one of them."""
    executables = [Path(argv[0]) for argv in commands if _is_local(argv)]
    arguments = [arg for argv in commands for arg in argv[1:]]
    files: dict[str, LocalFile] = {}
    for file in map(_read, [*executables, *extra_files]):
        first_with_name = files.setdefault(file.name, file)
        if first_with_name.sha256 != file.sha256:
            raise BadUsage(f"two files are named {file.name}", remedy="rename one: they go to the same directory")
    for name in _RELATIVE.findall(" ".join(arguments)):
        if name not in files and is_file(Path(name)):
            raise BadUsage(
                f"the command uses ./{name}, which is not copied to the hosts",
                remedy="add --file",
                with_flags=("--file", name),
            )
    for executable in executables:
        _check_script(executable)
    return tuple(files.values())


def on_host(argv: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command line for the host, where a copied program is in the working directory."""
    return (f"./{Path(argv[0]).name}", *argv[1:]) if _is_local(argv) else argv


def _is_local(argv: Sequence[str]) -> bool:
    """Return whether the program is on this machine: `bin/install.sh` is, but `apt` and `/usr/bin/apt` are not."""
    return bool(argv) and "/" in argv[0] and not argv[0].startswith("/")


def _read(path: Path) -> LocalFile:
    if re.search(r"[\\\x00-\x1f]", path.name):
        raise BadUsage(f"{path.name!r} has a backslash or a control character in its name", remedy="rename it")
    if not is_file(path):
        problem = "is not a regular file" if exists(path) else "does not exist on this machine"
        raise BadUsage(
            f"{path} {problem}", remedy="relative paths are copied from here; on the host, use an absolute one"
        )
    try:
        return LocalFile(str(path.absolute()), path.name, digest(path))
    except OSError as err:
        raise BadUsage(f"cannot read {path}: {err.strerror}", remedy="check its permissions") from err


def _check_script(path: Path) -> None:
    """Refuse a script that an editor has saved in a form that Linux cannot run, before a node is drained for it."""
    with path.open("rb") as file:
        head = file.read(_HEAD_BYTES)
    if head.startswith(_BYTE_ORDER_MARKS):
        raise BadUsage(f"{path} begins with a byte order mark", remedy="save it as UTF-8 without one")
    is_text = b"\0" not in head
    if is_text and b"\r\n" in head:
        raise BadUsage(f"{path} has Windows line endings", remedy="save it with LF line endings")
