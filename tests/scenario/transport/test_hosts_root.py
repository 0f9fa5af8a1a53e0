"""Becoming root, with a fake sudo."""

import os
import shutil

import pytest

from orchestrator.errors import HostAuthFailed
from orchestrator.transport.commands import Sudo
from orchestrator.transport.local import LocalTransport
from orchestrator.transport.secrets import Secrets
from tests.fakes.hosts import machine

LONG_S = 30.0
#: Reads a password byte by byte when it is to, tries three times, and notes what it was called with.
SUDO = """#!/bin/sh
echo "$@" >> "$LOG"
reads=no
while :; do case "$1" in -S) reads=yes; shift;; -n) reads=never; shift;; -k) shift;; -p) shift 2;; --) shift; break;;
*) break;; esac; done
[ "$KIND" = tty ] && { echo "sudo: sorry, you must have a tty to run sudo" >&2; exit 1; }
[ "$KIND" = free ] && exec "$@"
[ "$reads" = never ] && { echo "sudo: a password is required" >&2; exit 1; }
for i in 1 2 3; do IFS= read -r said; [ "$said" = "$PASSWORD" ] && exec "$@"; done
echo "sudo: 3 incorrect password attempts" >&2; exit 1
"""


class Ann(LocalTransport):
    """This machine, as a user who is not root."""

    user = "ann"


@pytest.fixture
def sudo(tmp_path, monkeypatch):
    """Puts a sudo of a kind on PATH, and an id that says we are not root; gives what it was called with."""
    log = tmp_path / "log"
    log.touch()
    for name, text in (("sudo", SUDO), ("id", "#!/bin/sh\necho 1000\n")):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("LOG", str(log))
    monkeypatch.setenv("PASSWORD", "s3cret")

    def of(kind):
        monkeypatch.setenv("KIND", kind)
        return log

    return of


def asking(answer):
    asked = []
    return Secrets(lambda prompt: asked.append(prompt) or answer), asked


def test_passwordless_sudo_does_not_prompt(sudo):
    sudo("free")
    host = machine(Ann())

    assert host.run(["cat"], stdin=b"input", timeout_s=LONG_S).stdout == b"input"
    assert host.sudo() is Sudo.PASSWORDLESS


def test_a_password_is_asked_for_once_and_is_in_no_argument_and_no_input(sudo):
    log = sudo("password")
    secrets, asked = asking("s3cret")
    host = machine(Ann(), secrets=secrets)

    assert host.run(["cat"], stdin=b"input", timeout_s=LONG_S).stdout == b"input"
    assert host.run(["cat"], timeout_s=LONG_S).stdout == b""

    assert asked == ["sudo password for ann"]
    assert "s3cret" not in log.read_text()


class Greeted(Ann):
    """As ann, whose login shell greets her on both streams."""

    def execute(self, argv, **how):
        return super().execute(["sh", "-c", 'echo "sudo root"; echo welcome >&2; "$@"', "sh", *argv], **how)


@pytest.mark.parametrize("kind", ["free", "password"])
def test_login_banner_does_not_hide_sudo(sudo, kind):
    sudo(kind)

    done = machine(Greeted(), secrets=asking("s3cret")[0]).run(["cat"], stdin=b"input", timeout_s=LONG_S)

    assert (done.stdout, done.stderr) == (b"input", b"")


def test_a_password_that_was_mistyped_is_asked_for_again(sudo):
    sudo("password")
    answers = iter(["s3crte", "s3cret"])

    assert machine(Ann(), secrets=Secrets(lambda _: next(answers))).sudo() is Sudo.PASSWORD


def test_a_wrong_password_is_asked_for_three_times_and_not_again_for_each_host(sudo):
    sudo("password")
    secrets, asked = asking("wrong")

    for _ in range(3):
        with pytest.raises(HostAuthFailed, match=r"sudo failed.*ann"):
            machine(Ann(), secrets=secrets).sudo()

    assert len(asked) == 3


def test_a_host_with_a_password_of_its_own_is_asked_about_by_name(sudo, monkeypatch):
    sudo("password")
    asked, answers = [], {"sudo password for ann": "s3cret", "sudo password for ann on worker-2": "another"}
    secrets = Secrets(lambda prompt: asked.append(prompt) or answers[prompt])
    first, second = machine(Ann(), secrets=secrets), machine(Ann(), name="worker-2", secrets=secrets)

    assert first.sudo() is Sudo.PASSWORD
    monkeypatch.setenv("PASSWORD", "another")
    second.run(["true"], timeout_s=LONG_S)
    machine(Ann(), name="worker-2", secrets=secrets).run(["true"], timeout_s=LONG_S)
    monkeypatch.setenv("PASSWORD", "s3cret")
    first.run(["true"], timeout_s=LONG_S)

    assert asked == [*answers]


def test_a_password_of_one_host_is_asked_for_three_times(sudo, monkeypatch):
    sudo("password")
    secrets, asked = asking("s3cret")
    assert machine(Ann(), secrets=secrets).sudo() is Sudo.PASSWORD
    monkeypatch.setenv("PASSWORD", "another")

    with pytest.raises(HostAuthFailed, match=r"sudo failed.*ann"):
        machine(Ann(), name="worker-2", secrets=secrets).sudo()

    assert len(asked) == 1 + 3


def test_wrong_password_does_not_consume_the_commands_input(sudo):
    sudo("password")
    secrets, _ = asking("wrong")

    with pytest.raises(HostAuthFailed, match="ann: sudo: 3 incorrect") as caught:
        machine(Ann(), secrets=secrets).run(["cat"], stdin=b"input", timeout_s=LONG_S)

    assert "wrong" not in str(caught.value)


def test_empty_sudo_password_is_reported(sudo):
    sudo("password")

    with pytest.raises(HostAuthFailed, match="none was entered"):
        machine(Ann(), secrets=Secrets(lambda _: "")).sudo()


def test_sudo_password_without_a_terminal_is_reported(sudo):
    sudo("password")

    with pytest.raises(HostAuthFailed, match=r"password.*terminal"):
        machine(Ann()).run(["true"], timeout_s=LONG_S)
    assert not machine(Ann()).has_sudo()


def test_requiretty_is_reported_with_the_sudoers_line_that_fixes_it(sudo):
    sudo("tty")

    with pytest.raises(HostAuthFailed, match="requiretty") as caught:
        machine(Ann()).run(["true"], timeout_s=LONG_S)

    assert "Defaults:ann !requiretty" in caught.value.remedy


def test_later_sudo_failure_is_not_a_failed_command(sudo):
    sudo("free")
    host = machine(Ann())
    host.run(["true"], timeout_s=LONG_S)
    sudo("tty")

    with pytest.raises(HostAuthFailed, match="ann: sudo: sorry, you must have a tty"):
        host.run(["true"], timeout_s=LONG_S)


def test_missing_sudo_is_an_error(sudo, tmp_path, monkeypatch):
    sudo("free")
    for tool in ("sh", "env", "timeout"):
        (tmp_path / tool).symlink_to(shutil.which(tool))
    (tmp_path / "sudo").unlink()
    monkeypatch.setenv("PATH", str(tmp_path))

    with pytest.raises(HostAuthFailed, match=r"sudo.*installed"):
        machine(Ann()).run(["true"], timeout_s=LONG_S)


def test_command_without_sudo_does_not_prompt(sudo):
    log = sudo("password")

    assert machine(Ann()).run(["echo", "mine"], timeout_s=LONG_S, sudo=False).text == "mine"
    assert log.read_text() == ""


def test_user_with_uid_0_needs_no_sudo(sudo, tmp_path):
    sudo("password")
    (tmp_path / "id").write_text("#!/bin/sh\necho 0\n")

    assert machine(Ann()).sudo() is Sudo.NONE
