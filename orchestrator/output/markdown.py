"""Render Markdown as plain text for a terminal.

rich's renderer is not used: it wraps code blocks, so that commands cannot be pasted, and it truncates table cells.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from markdown_it import MarkdownIt
from markdown_it.tree import SyntaxTreeNode

from orchestrator.messages.text import wrap
from orchestrator.output.text import columns

_UNDERLINES = {"h1": "=", "h2": "-"}
_INDENT = "    "
_UNLIMITED = 10_000


def render_markdown(markdown: str, width: int) -> str:
    """Return the text wrapped at `width`. Only code can be wider."""
    tree = SyntaxTreeNode(MarkdownIt().enable("table").parse(markdown))
    return "\n".join(_blocks(tree.children, width)) + "\n"


def _blocks(nodes: Iterable[SyntaxTreeNode], width: int) -> list[str]:
    lines: list[str] = []
    for node in nodes:
        if block := _block(node, width):
            lines += ["", *block] if lines else block
    return lines


def _block(node: SyntaxTreeNode, width: int) -> list[str]:
    match node.type:
        case "heading":
            title = _inline(node).replace("`", "")
            return [*wrap(title, width), _UNDERLINES.get(node.tag, "~") * min(len(title), width)]
        case "paragraph":
            return wrap(_inline(node), width)
        case "code_block" | "fence":
            return [f"{_INDENT}{line}".rstrip() for line in node.content.splitlines()]
        case "bullet_list" | "ordered_list":
            return [line for item in node.children for line in _list_item(item, width)]
        case "table":
            rows: list[list[str]] = []
            for head_or_body in node.children:
                rows += [list(map(_inline, row.children)) for row in head_or_body.children]
            return _table(rows[0], rows[1:], width)
        case _:
            return _blocks(node.children, width)


def _list_item(item: SyntaxTreeNode, width: int) -> list[str]:
    marker = f"{item.info}. " if item.info else "- "  # `info` is the number in an ordered list
    first, *rest = _blocks(item.children, width - len(marker)) or [""]
    return [marker + first, *((" " * len(marker) + line).rstrip() for line in rest)]


def _table(header: Sequence[str], rows: Sequence[Sequence[str]], width: int) -> list[str]:
    """Return aligned columns if they fit. Otherwise each row is its first cell, with the other cells below it."""
    aligned = columns([name.upper() for name in header], rows, _UNLIMITED)
    if max(map(len, aligned)) <= width:
        return aligned
    lines: list[str] = []
    for first, *cells in rows:
        lines += wrap(first, width, indent=2)
        for name, cell in zip(header[1:], cells, strict=True):
            labelled = f"{name}: {cell}" if cell and len(cells) > 1 else cell
            lines += [_INDENT + line for line in wrap(labelled, width - len(_INDENT), indent=2)]
    return lines


def _inline(node: SyntaxTreeNode) -> str:
    match node.type:
        case "text":
            return node.content
        case "code_inline":
            return f"`{node.content}`"
        case "softbreak" | "hardbreak":
            return " "
        case "link":
            return f"{''.join(map(_inline, node.children))} <{node.attrs['href']}>"
        case _:
            return "".join(map(_inline, node.children))
