"""Tables and paragraphs that fit the terminal."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import TextIO

from orchestrator.messages.text import wrap

#: Rows of cells. The first row is the header.
_Table = list[tuple[str, ...]]

#: Paragraphs are never wider than this, even on a wider terminal.
MAX_PARAGRAPH_WIDTH = 100
_DEFAULT_TERMINAL_WIDTH = 80
_MIN_TERMINAL_WIDTH = 20
#: The longest label, such as `hint:`, that is not worth a line of its own.
_MAX_LABEL_WIDTH = 16

#: The indent of continued rows, and the room that the last column needs next to the others.
_ROW_INDENT = "    "
_MIN_LAST_COLUMN_WIDTH = 20


def short_duration(seconds: float) -> str:
    """Format a time span in the largest unit that fits twice, such as `41s`, `12m`, `5h` or `3d`."""
    for unit, size in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f}{unit}"
    return f"{max(0.0, seconds):.0f}s"


def day(at: float) -> str:
    """Format the date in UTC."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%d")


def count(number: int, noun: str) -> str:
    """Format a number with its noun: `1 pod`, `2 pods`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def terminal_width(stream: TextIO | None = None) -> int | None:
    """Return the width of the terminal on stdout or `stream`; None for a pipe or a file, which get whole lines."""
    stream = stream or sys.stdout
    try:
        if not stream.isatty():
            return None
    except AttributeError, ValueError:  # the stream is closed
        return None
    # Source: POSIX.1-2024, 8.3: COLUMNS overrides the terminal's own width.
    with contextlib.suppress(KeyError, ValueError):
        return max(_MIN_TERMINAL_WIDTH, int(os.environ["COLUMNS"]))
    with contextlib.suppress(OSError, ValueError):
        return max(_MIN_TERMINAL_WIDTH, os.get_terminal_size(stream.fileno()).columns or _DEFAULT_TERMINAL_WIDTH)
    return _DEFAULT_TERMINAL_WIDTH


def wrap_long_lines(text: str, width: int | None) -> str:
    """Wrap the lines of a text that are longer than `width`. A line of `LABEL: COMMAND` stays whole."""
    lines = []
    for line in text.split("\n"):
        if width is None or len(line) <= width:
            lines.append(line)
            continue
        pieces = wrap(line, width, indent=len(line) - len(line.lstrip()) + 2)
        lines += _keep_label_with_command(line, pieces)
    return "\n".join(lines)


def _keep_label_with_command(line: str, pieces: list[str]) -> list[str]:
    """Undo the break in `["hint:", "  kubectl get nodes"]`, with the spacing of the original line."""
    starts_with_lone_label = len(pieces) > 1 and len(pieces[0]) <= _MAX_LABEL_WIDTH and pieces[0].endswith(":")
    if not starts_with_lone_label:
        return pieces
    command = pieces[1].strip()  # `wrap` keeps a command in one piece
    after_label = line[len(pieces[0]) :]
    gap = " " * (len(after_label) - len(after_label.lstrip())) or " "
    return [pieces[0] + gap + command, *pieces[2:]]


def columns(
    header: Sequence[str],
    rows: Iterable[Sequence[str]],
    max_width: int | None = None,
    *,
    optional: Sequence[str] = (),
    wide: bool = False,
) -> list[str]:
    """Return the lines of a table that fits into `max_width` columns, by default those of the terminal.

    The `optional` columns are dropped in that order until the table fits. If it still does not, the last column is
    wrapped. With `wide`, and in a pipe, each row is one line with all columns.
    """
    table = [tuple(header), *map(tuple, rows)]
    if wide:
        return _aligned(table)
    max_width = max_width or terminal_width()
    if max_width is None:  # a pipe or a file
        return _aligned(table)

    table = _drop_optional_columns(table, optional, max_width)
    widths = _leading_widths(table)
    lines = []
    for row, full_line in zip(table, _aligned(table), strict=True):
        if len(full_line) <= max_width:
            lines.append(full_line)
        else:
            lines += _wrap_row(row, widths, max_width)
    return lines


def _drop_optional_columns(table: _Table, optional: Sequence[str], max_width: int) -> _Table:
    for name in optional:
        header = table[0]
        if max(map(len, _aligned(table))) <= max_width:
            break
        if name in header:
            dropped = header.index(name)
            table = [row[:dropped] + row[dropped + 1 :] for row in table]
    return table


def _leading_widths(table: _Table) -> list[int]:
    """Return the width of each column but the last, which is never padded."""
    return [max(len(row[i]) for row in table) for i in range(len(table[0]) - 1)]


def _aligned(table: _Table) -> list[str]:
    widths = _leading_widths(table)
    lines = []
    for row in table:
        leading_cells = [row[column].ljust(width) for column, width in enumerate(widths)]
        lines.append("  ".join([*leading_cells, row[-1]]).rstrip())
    return lines


def _wrap_row(row: Sequence[str], leading_widths: Sequence[int], max_width: int) -> list[str]:
    """Break a row into several lines. Only the last cell is broken between its words."""
    lines = []
    current = ""
    for column, width in enumerate(leading_widths):
        if current and len(current) + width > max_width:
            lines.append(current)
            current = _ROW_INDENT
        current += row[column].ljust(width) + "  "

    # The last cell stays next to the others if there is room for its longest word.
    last_cell = row[-1]
    needed_width = max([_MIN_LAST_COLUMN_WIDTH, *map(len, last_cell.split())])
    if len(current) + needed_width > max_width:
        lines.append(current)
        current = _ROW_INDENT
    first, *continued = wrap(last_cell, max_width - len(current)) or [""]
    lines.append(current + first)
    lines += [" " * len(current) + piece for piece in continued]
    return [line.rstrip() for line in lines if line.strip()]


def wrap_to_terminal(text: str, indent: int) -> list[str]:
    """Break text between words into lines of at most MAX_PARAGRAPH_WIDTH columns. Later lines are indented."""
    width = min(MAX_PARAGRAPH_WIDTH, terminal_width() or MAX_PARAGRAPH_WIDTH)
    return wrap(text, width, min(indent, width // 2))


def limited(items: Sequence[str], max_items: int | None) -> list[str]:
    """Return the first `max_items` items, then a line with the number of the others. None: all items."""
    if max_items is None or len(items) <= max_items:
        return list(items)
    return [*items[:max_items], f"... and {len(items) - max_items} more (--all shows them)"]


def bullets(items: Iterable[str]) -> list[str]:
    """Return a list, one item on a line. Long items are wrapped."""
    return [line for item in items for line in wrap_to_terminal(f"  {item}", indent=4)]
