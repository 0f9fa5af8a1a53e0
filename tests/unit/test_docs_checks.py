"""docs/reference/checks.md is made from the declarations of the checks."""

from collections import Counter

from lab import checks_page


def test_the_page_is_current():
    """If not: `make docs`."""
    assert checks_page.page() == checks_page.PAGE.read_text()


def test_a_name_is_declared_once():
    names = Counter(check.name.lower() for check in checks_page.declared_checks())

    assert "diskspace" in names
    assert [name for name, count in names.items() if count > 1] == []
