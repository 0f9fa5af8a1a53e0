"""docs/reference/commands.md is made from the declarations of the commands."""

from lab import commands_page


def test_the_page_is_current():
    """If not: `make docs`."""
    assert commands_page.page() == commands_page.PAGE.read_text()


def test_the_page_fits_in_a_terminal():
    assert [line for line in commands_page.page().splitlines() if len(line) > commands_page.WIDTH] == []
