"""How shell scripts clean up when they are terminated, with real shells and signals."""

import os
import signal
import subprocess

from orchestrator.transport.commands import write_file
from tests.fakes import scripts


def with_library(code):
    return scripts.using("at_exit.sh", code)


#: Fails a test that would wait forever.
RETRY_TIMEOUT_S = 60


def started(*argv):
    """A process with a group of its own, as timeout(1) gives to every command."""
    return subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)


def test_second_signal_does_not_interrupt_the_cleanup():
    script = "at_exit 'echo cleaning; cat'; echo begun; while :; do :; done"
    with started("sh", "-c", with_library(script)) as shell:
        said = []
        for _ in range(2):
            said.append(shell.stdout.readline())
            os.killpg(shell.pid, signal.SIGTERM)
        rest, _ = shell.communicate(b"to its end", timeout=RETRY_TIMEOUT_S)

    assert (said, rest, shell.returncode) == ([b"begun\n", b"cleaning\n"], b"to its end", 143)


def test_shell_cleans_up_when_its_reader_is_gone(tmp_path):
    (tmp_path / "secret").touch()
    with started("sh", "-c", with_library("at_exit 'rm \"$0\"'; while :; do echo; done"), tmp_path / "secret") as shell:
        shell.stdout.close()
        shell.wait(RETRY_TIMEOUT_S)

    assert list(tmp_path.iterdir()) == []


def test_a_file_that_was_half_written_is_removed(tmp_path):
    """It can have keys."""
    with started(*write_file(str(tmp_path / "keys.yaml"), mode=0o600, owner="", sha256="")) as shell:
        shell.stdin.write(bytes(1 << 20))  # more than a pipe holds
        os.killpg(shell.pid, signal.SIGTERM)
        shell.wait(RETRY_TIMEOUT_S)

    assert list(tmp_path.iterdir()) == []
