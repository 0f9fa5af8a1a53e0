"""The command lines that run on hosts."""

import shlex
import subprocess

import pytest

from orchestrator.engine.host import format_command
from orchestrator.transport import commands
from orchestrator.transport.commands import Sudo, with_marks, with_timeout

MARK = "a-mark"


def test_every_command_has_its_locale_and_timeout():
    words = with_timeout(["ls", "-l"], timeout_s=30)

    assert words == ("env", "LC_ALL=C.UTF-8", "LANGUAGE=", "timeout", "-k", "5", "30.000", "ls", "-l")


def test_sudo_wraps_the_whole_command():
    free = with_marks(["ls"], timeout_s=1, mark=MARK, sudo=Sudo.PASSWORDLESS)
    password = with_marks(["ls"], timeout_s=1, mark=MARK, sudo=Sudo.PASSWORD)

    assert free[:8] == (*commands.LOCALE, "sudo", "-n", "--", "sh", "-c")
    assert password[:9] == (*commands.LOCALE, "sudo", "-k", "-S", "-p", "", "--")


@pytest.mark.parametrize("read_by_sudo", [True, False])
def test_a_password_never_reaches_the_command_whether_sudo_reads_it_or_not(read_by_sudo):
    _, inner = shlex.join(with_marks(["cat"], timeout_s=5, mark=MARK, sudo=Sudo.PASSWORD)).split(" -- ", 1)
    given = commands.password_lines("s3cret") + b"its own input"
    sudo = "IFS= read -r password; " if read_by_sudo else ""

    done = subprocess.run(["sh", "-c", sudo + inner], input=given, capture_output=True, check=True)

    assert done.stdout == b"its own input".join(commands.marks(MARK))


def test_root_has_the_proxies_of_a_login_by_sudo_too(tmp_path):
    (tmp_path / "environment").write_text(
        "# ours\nPATH=/x\nexport http_proxy=\"http://a:b c@p:1\"\nNO_PROXY='.svc,10.0.0.0/8'"
    )
    words = with_marks(["sh", "-c", 'echo "$http_proxy $NO_PROXY"'], timeout_s=5, mark=MARK, sudo=Sudo.PASSWORDLESS)
    after_sudo = [word.replace("/etc/environment", str(tmp_path / "environment")) for word in words[6:]]

    done = subprocess.run(after_sudo, capture_output=True, check=True)

    assert done.stdout == b"http://a:b c@p:1 .svc,10.0.0.0/8\n".join(commands.marks(MARK))


def test_settings_of_a_login_do_not_reach_a_command():
    words = with_marks(["sh", "-c", 'echo "$TMOUT$BASH_ENV$CDPATH"; echo "$PATH"'], timeout_s=5, mark=MARK)
    login = {"PATH": "/usr/bin:/bin", "TMOUT": "1", "BASH_ENV": "/etc/motd", "CDPATH": "/"}

    done = subprocess.run(words, env=login, capture_output=True, check=True)

    assert done.stdout.split(b"\n")[:2] == [
        commands.marks(MARK)[0],
        b"/usr/bin:/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/opt/bin",
    ]


@pytest.mark.parametrize(
    ("rc", "took_s", "expected"),
    [
        (124, 5.1, True),
        (124, 1.0, False),
        (137, 10.2, True),
        (137, 5.1, False),
        (143, 5.1, True),
        (125, 5.1, True),
        (125, 1.0, False),
    ],
)
def test_exit_status_means_a_timeout_only_after_the_deadline(rc, took_s, expected):
    assert commands.timed_out(rc, took_s, 5.0) is expected


def test_one_line_holds_the_words_for_any_shell():
    words = ["printf", "<%s>", "it's", "a\nb", "$HOME", "!x", "\\\\'", "ä"]

    line = commands.login_shell_line(words)

    # What is special between single quotes: to csh `!` and the end of a line, to fish a backslash before such a one.
    assert not {"!", "\n", "\\\\", "\\'", "ä"} & {line[i : i + size] for size in (1, 2) for i in range(len(line))}
    done = subprocess.run(["sh", "-c", line], capture_output=True, check=True)
    assert done.stdout.decode() == "<it's><a\nb><$HOME><!x><\\\\'><ä>"


def test_long_command_is_shortened_to_one_line():
    assert format_command(["echo", "a\nb"]) == "echo 'a b'"
    assert len(format_command(["x" * 500])) == 120
