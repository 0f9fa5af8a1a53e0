"""docs/reference/checks.md lists every preflight finding."""

import re
from pathlib import Path

from orchestrator.commands.upgrade.preflight.all_checks import ACCEPTABLE

ROOT = Path(__file__).parents[3]


def test_every_finding_is_documented():
    sources = [path for name in ("upgrade", "system") for path in (ROOT / "orchestrator" / name).rglob("*.py")]
    reported = {name for path in sources for name in re.findall(r'Finding\(\s*"(\w+)"', path.read_text())}

    documented = set(re.findall(r"`(\w+)`", (ROOT / "docs/reference/checks.md").read_text()))

    assert {*reported, *ACCEPTABLE} - documented == set()
