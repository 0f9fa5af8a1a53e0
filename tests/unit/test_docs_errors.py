"""docs/how-to/troubleshooting.md explains messages that the code has."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
MESSAGES = re.findall(r"^- `(.+?)`: ", (ROOT / "docs" / "how-to/troubleshooting.md").read_text(), re.MULTILINE)


def shown(node):
    """A text of the code, with `…` for each value in it."""
    if isinstance(node, ast.Constant):
        return node.value if isinstance(node.value, str) else ""
    return "".join(part.value if isinstance(part, ast.Constant) else "…" for part in node.values)


def texts():
    for path in (ROOT / "orchestrator").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Constant | ast.JoinedStr):
                yield shown(node)


TEXTS = "\n".join(texts())


def test_the_page_has_messages():
    assert len(MESSAGES) > 30


@pytest.mark.parametrize("message", MESSAGES)
def test_a_message_of_the_page_is_in_the_code(message):
    """If not: the message has changed, or is gone. `…` stands for one value or several."""
    parts = [re.escape(part) for part in message.split("…")]

    assert re.search(r"[^\n]*?".join(parts), TEXTS)
