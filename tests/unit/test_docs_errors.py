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


@pytest.fixture(scope="module")
def literals():
    return "\n".join(texts())


def test_the_page_has_messages():
    assert len(MESSAGES) > 30


@pytest.mark.parametrize("message", MESSAGES)
def test_quoted_message_is_in_the_code(literals, message):
    """If this fails, the message was reworded or removed. `…` matches one or more values."""
    parts = [re.escape(part) for part in message.split("…")]

    assert re.search(r"[^\n]*?".join(parts), literals)
