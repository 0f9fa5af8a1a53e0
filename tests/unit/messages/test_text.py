"""Passwords in URLs are hidden."""

import pytest

from orchestrator.messages.text import paragraphs, without_passwords


@pytest.mark.parametrize("password", ["secret", "pa:ss", "pa@ss", "p@a:s@s"])
def test_whole_password_is_hidden(password):
    assert without_passwords(f"https://me:{password}@host:443/a@b") == "https://me:***@host:443/a@b"


def test_next_item_of_a_list_is_kept():
    assert without_passwords("https://me:secret@host,jo@example.org") == "https://me:***@host,jo@example.org"


def test_password_after_an_email_address_is_hidden():
    assert without_passwords("http://jo@example.org:secret@proxy:3128") == "http://jo@example.org:***@proxy:3128"


def test_port_after_a_user_is_no_password():
    assert without_passwords("sftp://me@host:22,jo@example.org") == "sftp://me@host:22,jo@example.org"


def test_paragraphs_have_one_blank_line_between_them():
    assert paragraphs(["a", "b", ""], [], [""], ["c"]) == "a\nb\n\nc"
