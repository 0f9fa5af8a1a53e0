"""Find the files of this machine that `node run` copies to each host."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from orchestrator.errors import BadUsage
from orchestrator.maintenance.packages.files.checksums import digest
from orchestrator.maintenance.system.host_command import LocalFile

_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_HEAD_BYTES = 256
_RELATIVE = re.compile(r"(?<![\w./])\./([\w.-]+)")


def with_files(argv: Sequence[str], others: Iterable[Path]) -> tuple[tuple[str, ...], tuple[LocalFile, ...]]:
    """Return the command line for the host, and its files. A program with a relative path is one of them."""
    program, *arguments = argv
    paths = list(others)
    is_local = "/" in program and not program.startswith("/")
    if is_local:
        paths.insert(0, Path(program))
    files: dict[str, LocalFile] = {}
    for file in map(_read, paths):
        if files.setdefault(file.name, file).sha256 != file.sha256:
            raise BadUsage(f"two files are named {file.name}", remedy="rename one: they go to the same directory")
    for name in _RELATIVE.findall(" ".join(arguments)):
        if name not in files and Path(name).is_file():
            raise BadUsage(
                f"the command uses ./{name}, which is not copied to the hosts",
                remedy="add --file",
                with_flags=("--file", name),
            )
    if is_local:
        _check_script(Path(program))
        program = f"./{Path(program).name}"
    return (program, *arguments), tuple(files.values())


def _read(path: Path) -> LocalFile:
    if re.search(r"[\\\x00-\x1f]", path.name):
        raise BadUsage(f"{path.name!r} has a backslash or a control character in its name", remedy="rename it")
    if not path.is_file():
        problem = "is not a regular file" if path.exists() else "does not exist on this machine"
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
    if head.startswith(_MARKS):
        raise BadUsage(f"{path} begins with a byte order mark", remedy="save it as UTF-8 without one")
    if b"\0" not in head and b"\r\n" in head:
        raise BadUsage(f"{path} has Windows line endings", remedy="save it with LF line endings")
