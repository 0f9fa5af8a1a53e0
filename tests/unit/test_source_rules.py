"""Rules for the source that ruff cannot check."""

import re
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_a_class_name_is_used_once_in_the_program():
    sources = [path.read_text() for path in (ROOT / "orchestrator").rglob("*.py")]

    names = Counter(name for source in sources for name in re.findall(r"^ *class (\w+)[(:\[]", source, re.MULTILINE))

    assert names
    assert [name for name, count in names.items() if count > 1] == []
