"""docs/reference/checks.md lists every preflight finding."""

import re

from lab.installation import CHECKOUT
from orchestrator.commands.upgrade.preflight.all_checks import ACCEPTABLE


def test_every_finding_is_documented():
    sources = [
        path
        for name in ("commands/upgrade", "maintenance/nodes/updates")
        for path in (CHECKOUT / "orchestrator" / name).rglob("*.py")
    ]
    reported = {name for path in sources for name in re.findall(r'Finding\(\s*"(\w+)"', path.read_text())}

    documented = set(re.findall(r"`(\w+)`", (CHECKOUT / "docs/reference/checks.md").read_text()))

    assert reported
    assert {*reported, *ACCEPTABLE} - documented == set()
