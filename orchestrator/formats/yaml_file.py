"""Read YAML files that people write, and report the line of each mistake.

In PyYAML, a scalar's `style` is its quote or block character, and None for plain text.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Any, NoReturn

import yaml

from orchestrator.errors import BadUsage
from orchestrator.messages.spelling import near as near  # noqa: PLC0414  re-exported for the modules that parse these files
from orchestrator.messages.text import decode_text

#: A larger file is surely the wrong file.
MAX_BYTES = 1 << 20
#: Keys, values, lists and mappings. An alias counts like a copy, here and for `MAX_BYTES`.
MAX_NODES = 50_000
MAX_LEVELS = 50
#: Values become arguments and environment variables. Source: execve(2): each may have up to 128 KiB.
MAX_VALUE_BYTES = 120_000
#: Readers stop looking for more mistakes after this many.
MAX_MISTAKES = 100
#: Tags such as `!!str`, which nobody writes by accident.
_STANDARD_TAGS = {f"tag:yaml.org,2002:{name}" for name in ("str", "int", "float", "bool", "seq", "map", "merge")}
#: Look-alike and invisible spaces, which come with text copied from web pages and chats.
_SPACES = {**dict.fromkeys(map(ord, "\u00a0\u2007\u202f\u3000"), " "), 0x200B: None, 0xFEFF: None}
#: YAML allows a tab after the dash of a list item, but PyYAML does not.
_DASH_TAB = re.compile(r"(?m)^(\s*-)\t+")
#: What opens a block scalar: an optional anchor or tag, then `|` or `>` at the end of the line.
_BLOCK_HEADER = r"\s+(?:[&!]\S+\s+){0,2}[|>][-+0-9]*\s*(?:#.*)?$"
#: `- |` and `key: |`. The block consists of the lines that are indented further than this dash or key.
_BLOCK_ITEM = re.compile(rf"(?P<indent>\s*+(?:-\s+)*)-{_BLOCK_HEADER}")
_BLOCK_VALUE = re.compile(rf"(?P<indent>\s*+(?:-\s+)*+)(?!#).*:{_BLOCK_HEADER}")
#: A pattern near a syntax error -> the likely fix.
_HINTS_BY_PATTERN = {
    r"^ *\t": "indent with spaces, not tabs",
    "^```": "remove the lines with ```",
    "\uff1a": "replace the full-width colon with `:`",
    r":\s+\{\{": "`{{ }}` is Ansible's syntax; use `${NAME}`",
    r":\s+[^\s'\"|>&#][^'\"]*:(\s|$)": "quote the value, or put it below a line that ends with `|`",  # run: echo a: b
    r"(:|-)\s+[@`%!]": "quote the value",  # name: @x
}

#: What PyYAML raises. ValueError: a date that does not exist. LookupError: `!!bool maybe`.
#: OverflowError: an escape far beyond Unicode.
_ERRORS = (yaml.YAMLError, ValueError, LookupError, OverflowError, RecursionError)

#: How people write booleans, in lower case.
BOOLEANS = {**dict.fromkeys(("true", "yes", "on", "1"), True), **dict.fromkeys(("false", "no", "off", "0"), False)}

#: The line, counted from 0, and what is wrong there.
Mistake = tuple[int, str]


def read_text(path: Path, *, kind: str, remedy: str) -> str:
    """Read a file in any common encoding.

    `kind` is what the file should be, such as `settings file`, and `remedy` what to do if there is none.
    """
    try:
        with path.open("rb") as file:
            file_status = os.fstat(file.fileno())
            content = file.read(MAX_BYTES + 1)
    except OSError as err:
        raise BadUsage(f"cannot read {path}: {err.strerror or err}", remedy=remedy) from err
    if file_status.st_mode & stat.S_IWOTH and path != Path(os.devnull):
        # Anyone who can write to it decides what is done to a cluster, and where its secrets are sent.
        raise BadUsage(f"{path} is world-writable", remedy=f"check its contents, then run: chmod o-w {path}")
    if len(content) > MAX_BYTES:
        raise BadUsage(f"{path} is larger than {MAX_BYTES} bytes", remedy=f"pass a {kind}")
    try:
        return "".join(_clean_lines(decode_text(content)))
    except UnicodeDecodeError as err:
        line = content.count(b"\n", 0, err.start) + 1
        encoding = err.encoding.upper()
        raise BadUsage(f"{path}:{line}: not valid {encoding} text", remedy="save it as UTF-8") from err


def _clean_lines(text: str) -> Iterator[str]:
    """Yield lines without stray spaces. Block scalars (below `|` or `>`), such as scripts, are unchanged."""
    block_column: int | None = None  # the column of the key or dash that opened the current block scalar
    for line in text.splitlines(keepends=True):
        column = len(line) - len(line.lstrip())
        is_in_block_scalar = block_column is not None and (column > block_column or not line.strip())
        if is_in_block_scalar:
            yield line
            continue
        clean = _DASH_TAB.sub(r"\1 ", line.translate(_SPACES))
        opening = _BLOCK_ITEM.match(clean) or _BLOCK_VALUE.match(clean)
        block_column = opening.end("indent") if opening else None
        yield clean


class _LimitExceeded(yaml.MarkedYAMLError):
    """The file is valid YAML, but exceeds a limit."""


class _LimitedLoader(yaml.SafeLoader):
    """Builds the nodes of a file within the limits, and reports tags, which would be dropped from their values."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.mistakes: list[Mistake] = []
        self._levels = self._nodes = self._bytes = 0
        self._anchor_sizes: dict[str, tuple[int, int]] = {}  # anchor -> its nodes and bytes, once it is complete

    def compose_node(self, parent: yaml.Node | None, index: Any) -> yaml.Node:
        event = self.peek_event()  # type: ignore[no-untyped-call]
        if isinstance(event, yaml.AliasEvent):
            return self._compose_alias(event, parent, index)
        if event.tag and event.tag not in _STANDARD_TAGS:
            self.mistakes.append((event.start_mark.line, "YAML reads a leading `!` as a tag: put the value in quotes"))
            event.tag = None
        size = len(event.value.encode(errors="replace")) if isinstance(event, yaml.ScalarEvent) else 0
        if size > MAX_VALUE_BYTES:
            self._refuse(event, f"this value is longer than {MAX_VALUE_BYTES} bytes")
        if self._levels >= MAX_LEVELS:
            self._refuse(event, f"it is nested too deeply: the limit is {MAX_LEVELS} levels")
        nodes_before = self._nodes
        bytes_before = self._bytes
        self._count(event, nodes=1, size=size)
        self._levels += 1
        node = super().compose_node(parent, index)
        self._levels -= 1
        if event.anchor:
            self._anchor_sizes[event.anchor] = (self._nodes - nodes_before, self._bytes - bytes_before)
        return node

    def _compose_alias(self, event: Any, parent: yaml.Node | None, index: Any) -> yaml.Node:
        node = super().compose_node(parent, index)
        if event.anchor not in self._anchor_sizes:  # the anchor's own node is still being composed
            self._refuse(event, f"`{event.anchor}` contains an alias of itself")
        # PyYAML passes no index for a key, and the key as the index for its value.
        is_mapping_key = isinstance(parent, yaml.MappingNode) and index is None
        if is_mapping_key and not isinstance(node, yaml.ScalarNode):
            self._refuse(event, "a key must be a single value")
        self._count(event, *self._anchor_sizes[event.anchor])
        return node

    def _count(self, event: yaml.Event, nodes: int, size: int) -> None:
        self._nodes += nodes
        self._bytes += size
        if self._nodes > MAX_NODES:
            self._refuse(event, f"the file has more than {MAX_NODES} keys and values, counting each alias as a copy")
        if self._bytes > MAX_BYTES:
            self._refuse(event, f"the file has more than {MAX_BYTES} bytes, counting each alias as a copy")

    def _refuse(self, event: Any, why: str) -> NoReturn:
        raise _LimitExceeded(problem=why, problem_mark=event.start_mark)


def compose(text: str) -> tuple[yaml.Node | None, list[Mistake]]:
    """Return the nodes of the text, with their line numbers, and the syntax errors."""
    try:
        loader = _LimitedLoader(text)
        root = loader.get_single_node()
        mistakes = [*loader.mistakes, *_keys_given_twice(root, seen=set())]
        _expand_merge_keys(root, yaml.SafeLoader(""), seen=set())
    except _ERRORS as err:
        return None, [_mistake(err, text)]
    return root, mistakes


def _expand_merge_keys(node: yaml.Node | None, loader: yaml.SafeLoader, seen: set[int]) -> None:
    """Put the keys of `<<: *anchor` into the mappings that have such a line. Their own keys come last."""
    if id(node) in seen or not isinstance(node, yaml.CollectionNode):
        return
    seen.add(id(node))
    if isinstance(node, yaml.MappingNode):
        loader.flatten_mapping(node)
        for key, value in node.value:
            _expand_merge_keys(key, loader, seen)
            _expand_merge_keys(value, loader, seen)
    else:
        for item in node.value:
            _expand_merge_keys(item, loader, seen)


def load(text: str) -> tuple[yaml.Node | None, Any, list[Mistake]]:
    """Return the nodes of the text, their values as Python types, and the syntax errors."""
    root, mistakes = compose(text)
    try:
        return root, yaml.SafeLoader("").construct_document(root) if root else None, mistakes
    except _ERRORS as err:
        return root, None, [*mistakes, _mistake(err, text)]


def format_mistakes(path: Path, mistakes: Iterable[Mistake]) -> str:
    """List each mistake once as `FILE:LINE: message`, in the order of the file."""
    return "\n".join(f"{path}:{line + 1}: {what}" for line, what in sorted(set(mistakes)))


def is_blank(node: yaml.Node) -> bool:
    """Return whether nothing follows a key, not even `""` or `null`."""
    return isinstance(node, yaml.ScalarNode) and not node.value and not node.style


def keys_misplaced_under_vars(vars_node: yaml.Node | None, top_level_keys: Collection[str]) -> Iterator[Mistake]:
    """Find top-level keys that are indented below `vars` by mistake. A name in quotes is meant as a variable."""
    if not isinstance(vars_node, yaml.MappingNode):
        return
    for key, _ in vars_node.value:
        if isinstance(key, yaml.ScalarNode) and key.value in top_level_keys and not key.style:
            remedy = f'indent it like `vars`, or write `"{key.value}":` if you mean a variable'
            yield key.start_mark.line, f"below `vars`, `{key.value}` is only a variable: {remedy}"


def _mistake(err: Exception, text: str) -> Mistake:
    """Return a PyYAML error with its line."""
    if isinstance(err, yaml.MarkedYAMLError):
        mark = err.problem_mark or err.context_mark
        line = mark.line if mark else 0
        hint = "" if isinstance(err, _LimitExceeded) else _hint(text, line)
        return line, f"{err.problem or err.context}{hint}"
    line = text.count("\n", 0, err.position) if isinstance(err, yaml.reader.ReaderError) else 0
    return line, "it is nested too deeply" if isinstance(err, RecursionError) else " ".join(str(err).split())


def _hint(text: str, line: int) -> str:
    """Point out what an editor or a web page inserted, if PyYAML's message does not."""
    nearby = "\n".join(text.splitlines()[max(0, line - 1) : line + 1])
    for pattern, hint in _HINTS_BY_PATTERN.items():
        if re.search(pattern, nearby, re.MULTILINE):
            return f": {hint}"
    return ""


def _keys_given_twice(node: yaml.Node | None, seen: set[int]) -> Iterator[Mistake]:
    """Find keys that are given twice. PyYAML would silently use the last one."""
    if id(node) in seen:
        return  # an alias leads to the same node again
    seen.add(id(node))
    if isinstance(node, yaml.SequenceNode):
        for item in node.value:
            yield from _keys_given_twice(item, seen)
    if not isinstance(node, yaml.MappingNode):
        return
    lines: dict[str, int] = {}
    for key, value in node.value:
        name = str(key.value)
        line = key.start_mark.line
        if name in lines:
            yield line, f"`{name}` is already set in line {lines[name] + 1}"
        lines[name] = line
        yield from _keys_given_twice(value, seen)
