"""docs/reference/checks.md is made from the declarations of the checks."""

from collections import Counter

from lab import checks_page
from orchestrator.features import features
from orchestrator.maintenance.declared_checks import acceptable_checks


def test_the_page_is_current():
    """If not: `make docs`."""
    assert checks_page.page() == checks_page.PAGE.read_text()


def test_a_name_is_declared_once():
    names = Counter(check.name.lower() for check in checks_page.declared_checks())

    assert "diskspace" in names
    assert [name for name, count in names.items() if count > 1] == []


def test_every_name_that_a_command_accepts_has_a_row():
    commands = [command.name for feature in features() for command in feature.commands]
    names = {check.name for command in commands for check in acceptable_checks(command)}
    page = checks_page.PAGE.read_text()

    assert "ForeignCordon" in names
    assert [name for name in names if f"\n| `{name}` |" not in page] == []
