"""docs/how-to/troubleshooting.md quotes only messages that exist in the code."""

import ast
import re

import pytest

from lab.installation import CHECKOUT

MESSAGES = re.findall(r"^- `(.+?)`: ", (CHECKOUT / "docs" / "how-to/troubleshooting.md").read_text(), re.MULTILINE)


def shown(node):
    """Return a string literal, with `…` for each interpolated value."""
    if isinstance(node, ast.Constant):
        return node.value if isinstance(node.value, str) else ""
    return "".join(part.value if isinstance(part, ast.Constant) else "…" for part in node.values)


def texts():
    for path in (CHECKOUT / "orchestrator").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Constant | ast.JoinedStr):
                yield shown(node)


def pattern(message):
    """`…` matches one or more values."""
    return r"[^\n]*?".join(map(re.escape, message.strip("…").split("…")))


@pytest.mark.scans_source
def test_quoted_messages_are_in_the_code():
    literals = "\n".join(texts())

    reworded_or_removed = [message for message in MESSAGES if not re.search(pattern(message), literals)]

    assert reworded_or_removed == []
    assert len(MESSAGES) > 30
