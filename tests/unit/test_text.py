"""Passwords in URLs are hidden."""

import pytest

from orchestrator.text import without_passwords


@pytest.mark.parametrize("password", ["secret", "pa:ss", "pa@ss", "p@a:s@s"])
def test_whole_password_is_hidden(password):
    assert without_passwords(f"https://me:{password}@host:443/a@b") == "https://me:***@host:443/a@b"


def test_next_item_of_a_list_is_kept():
    assert without_passwords("https://me:secret@host,jo@example.org") == "https://me:***@host,jo@example.org"
