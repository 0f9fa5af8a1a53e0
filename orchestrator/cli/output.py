"""Write results to stdout, everything else to stderr. Either may be closed or full."""

from __future__ import annotations

import contextlib
import io
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any
lazy import json

lazy import msgspec
lazy import yaml

from orchestrator.output import API_VERSION
from orchestrator.output.colours import WARNING, Highlights, for_stream
from orchestrator.output.text import terminal_width

if TYPE_CHECKING:
    from orchestrator.cli.options import Output
    from orchestrator.output.schema import Shape

_STDERR = 2
_ERROR_LABEL: Highlights = {"^error:": "red"}


class OutputClosed(Exception):
    """stdout was closed, as by `head`."""


class OutputFailed(Exception):
    """The result could not be written, as to a full disk."""


class _Held:
    """The messages and results that `--quiet` keeps back, each with the function that writes it."""

    texts: list[tuple[Callable[[str], None], str]] | None = None  # None unless output is being held


_held = _Held()


@contextlib.contextmanager
def holding_output() -> Iterator[None]:
    """Keep back messages and results for people, and drop what `release_output` has not written by the end.

    Documents, such as those of `-o json`, and whatever a command passes to `write` are not held.
    """
    outer = _held.texts  # a command may run another one
    _held.texts = []
    try:
        yield
    finally:
        _held.texts = outer


def is_holding_output() -> bool:
    """Return whether `holding_output` is in effect."""
    return _held.texts is not None


def release_output() -> None:
    """Write what has been held so far, because the command has failed or is about to ask a question."""
    while _held.texts:
        writer, text = _held.texts.pop(0)
        with contextlib.suppress(OutputClosed, OutputFailed):  # they must not replace the command's own error
            writer(text)


def _write_or_hold(writer: Callable[[str], None], text: str) -> None:
    if _held.texts is None:
        writer(text)
    else:
        _held.texts.append((writer, text))


def prepare_streams() -> None:
    """Make sure that all standard streams are open and can encode any text."""
    _fill_closed_standard_descriptors()
    devnull = Path(os.devnull)
    sys.stdin = sys.stdin or devnull.open(encoding="utf-8")
    sys.stdout = sys.stdout or devnull.open("w", encoding="utf-8")
    sys.stderr = sys.stderr or devnull.open("w", encoding="utf-8")
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.isatty():
        sys.stdout.reconfigure(errors="backslashreplace")  # characters that the terminal lacks become escapes
    elif isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(encoding="utf-8")  # like kubectl, whatever the locale


def _fill_closed_standard_descriptors() -> None:
    """Open /dev/null on each of the descriptors 0 to 2 that is closed, as after `>&-`.

    open() returns the lowest free descriptor, so a file such as a journal would otherwise become stdout.
    """
    descriptor = os.open(os.devnull, os.O_RDWR)
    while descriptor <= _STDERR:  # it has filled a gap, so it stays open
        descriptor = os.open(os.devnull, os.O_RDWR)
    os.close(descriptor)


def flush_streams() -> None:
    """Flush the streams. If one is closed, Python would otherwise exit with 120."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError, ValueError:
            with contextlib.suppress(OSError, ValueError):
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def say(text: str) -> None:
    """Write a line to stderr."""
    write_stderr(f"{text}\n")


def write_stderr(text: str, highlights: Highlights = _ERROR_LABEL) -> None:
    """Write text to stderr, wrapped for a terminal. A closed stderr is not an error."""
    _write_or_hold(_write_stderr_now, for_stream(text, sys.stderr, highlights))


def _write_stderr_now(text: str) -> None:
    with contextlib.suppress(OSError, ValueError):
        sys.stderr.write(text)


def warn(text: str) -> None:
    """Write a warning to stderr."""
    write_stderr(f"{text}\n", WARNING)


def prompt(question: str) -> str:
    """Ask on the terminal, after all that `--quiet` has held back. Return the answer."""
    release_output()
    sys.stderr.write(for_stream(question, sys.stderr, wrap=False))
    sys.stderr.flush()
    return sys.stdin.readline().strip()


def discard(text: str) -> None:
    """Write nothing: `say` for `--quiet`."""
    del text


def show(
    output: Output,
    document: Shape | dict[str, Any],
    table: str,
    *,
    verbatim: bool = False,
    highlights: Highlights | None = None,
) -> None:
    """Write the result to stdout: `table` for people, or else the document. A `verbatim` text is never wrapped."""
    if output.for_people:
        if table and not table.endswith("\n"):
            table += "\n"
        _write_or_hold(_write_now, for_stream(table, sys.stdout, highlights, wrap=not verbatim and output != "wide"))
        return
    values = {"apiVersion": API_VERSION, **msgspec.to_builtins(document)}
    if output == "yaml":
        write(yaml.safe_dump(values, sort_keys=False, allow_unicode=True))
    else:
        write(f"{json.dumps(values, indent=2)}\n")


def write(text: str) -> None:
    """Write text to stdout; to a pipe or a file, byte for byte.

    Raise OutputClosed if stdout is closed, and OutputFailed if the disk is full.
    """
    _write_now(for_stream(text, sys.stdout, wrap=False) if terminal_width() else text)


def _write_now(text: str) -> None:
    try:
        sys.stdout.write(text)
        sys.stdout.flush()
    except BrokenPipeError as err:
        raise OutputClosed from err
    except OSError as err:
        raise OutputFailed(err.strerror or str(err)) from err
