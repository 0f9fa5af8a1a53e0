"""Commands and daemons of the lab."""

import fcntl
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from lab import testtools
from lab.errors import LabError
from lab.processes import Daemon, attempt, run, start_by_ps, wait_for

BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def started(pid="self"):
    """Source: proc(5): the 22nd field of stat, counted behind the command's bracket."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]


def command(pid):
    return Path(f"/proc/{pid}/cmdline").read_text().split("\0")[:-1]


def over(pid):
    """Whether a process has exited, reaped or not."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except FileNotFoundError, ProcessLookupError:
        return True


@pytest.fixture
def daemon(tmp_path):
    made = Daemon("the sleeper", tmp_path / "run" / "sleeper.pid", tmp_path / "sleeper.log")
    yield made
    made.stop(timeout_s=5)


def recorded(daemon, text):
    daemon.record.parent.mkdir(exist_ok=True)
    daemon.record.write_text(text)
    found = daemon.pid()
    daemon.record.unlink()
    return found


def test_a_daemon_does_not_keep_the_lock_under_which_it_was_started(daemon, tmp_path):
    with (tmp_path / "lock").open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        os.set_inheritable(held.fileno(), True)  # noqa: FBT003 - as flock(1) hands it on

        daemon.start(["sleep", "60"])

    with (tmp_path / "lock").open("w") as free:
        fcntl.flock(free, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_record_of_a_running_process_is_trusted(daemon):
    assert recorded(daemon, f"{os.getpid()} {started()} {BOOT}\n") == os.getpid()


@pytest.mark.parametrize(
    "text",
    [
        f"{os.getpid()} 1 {BOOT}",
        f"{os.getpid()} {started()} another-boot",
        f"999999999 {started()} {BOOT}",
        f"{os.getpid()}",
        "",
    ],
    ids=["started at another time", "another boot", "no such process", "cut short", "empty"],
)
def test_process_with_a_reused_pid_is_never_mistaken_for_ours(daemon, text):
    assert recorded(daemon, text) is None


def test_zombie_process_does_not_count_as_running(daemon):
    ended = subprocess.Popen(["true"])
    os.waitid(os.P_PID, ended.pid, os.WEXITED | os.WNOWAIT)

    found = recorded(daemon, f"{ended.pid} {started(ended.pid)} {BOOT}")

    ended.wait()
    assert found is None


def test_ps_knows_when_a_process_started_until_it_ends(monkeypatch):
    monkeypatch.setenv("PATH", str(testtools.procps()), prepend=os.pathsep)
    sleeper = subprocess.Popen(["sleep", "60"])
    first, second = start_by_ps(sleeper.pid), start_by_ps(sleeper.pid)
    sleeper.kill()
    os.waitid(os.P_PID, sleeper.pid, os.WEXITED | os.WNOWAIT)
    ended = start_by_ps(sleeper.pid)
    sleeper.wait()

    assert first == second
    assert re.fullmatch(r"\w{3} \w{3} +\d+ \d\d:\d\d:\d\d \d{4}", first)
    assert (ended, start_by_ps(sleeper.pid)) == (None, None)


def test_a_daemon_without_a_record_does_not_count_as_running(daemon):
    assert daemon.pid() is None


def test_a_daemon_is_started_once_and_stopped(daemon):
    daemon.start(["sleep", "60"])
    first = daemon.pid()
    daemon.start(["sleep", "60"])
    second = daemon.pid()
    wait_for("the command", lambda: command(first) == ["sleep", "60"], timeout_s=5, pause_s=0.01, remedy="")

    daemon.stop(timeout_s=5)

    assert first == second
    assert daemon.pid() is None
    assert not daemon.record.exists()


def test_daemon_that_ignores_the_stop_request_is_still_stopped(daemon):
    daemon.start(["sh", "-c", "trap '' TERM; echo deaf; exec sleep 60"])
    wait_for("it to be deaf", lambda: daemon.last_words() == "deaf", timeout_s=5, pause_s=0.01, remedy="")

    daemon.stop(timeout_s=0)

    assert daemon.pid() is None


def test_a_daemons_last_output_is_the_end_of_its_log(daemon):
    nothing = daemon.last_words()
    daemon.log.write_text("".join(f"line {n}\n" for n in range(100)))

    words = daemon.last_words().splitlines()

    assert nothing == ""
    assert words[-1] == "line 99"
    assert "line 0" not in words


def test_command_receives_its_input_and_returns_its_output():
    assert run(["cat"], stdin="hello") == "hello"


def test_failed_command_is_reported_with_its_last_output():
    with pytest.raises(LabError, match="ended with 3") as caught:
        run(["sh", "-c", "echo out; echo err >&2; exit 3"])

    assert {"out", "err"} <= set(str(caught.value).splitlines())


def test_failure_is_returned_as_a_result_on_request():
    assert attempt(["sh", "-c", "exit 3"]).returncode == 3


def test_a_command_that_takes_too_long_is_killed():
    with pytest.raises(LabError, match=r"did not end within 0\.05 s"):
        attempt(["sleep", "60"], timeout_s=0.05)


def test_wait_ends_at_its_timeout():
    with pytest.raises(LabError, match="waited 0 s for rain") as caught:
        wait_for("rain", lambda: False, timeout_s=0, pause_s=0, remedy="dance")

    assert caught.value.remedy == "dance"


def test_a_command_exits_with_the_lab_that_started_it(tmp_path):
    script = (
        "import os, sys; from lab.processes import run;"
        f"run(['sh', '-c', 'echo $$ > {tmp_path}/pid; kill -9 {{}}; exec sleep 60'.format(os.getpid())])"
    )

    ended = subprocess.run([sys.executable, "-c", script], check=False)
    pid = int((tmp_path / "pid").read_text())
    wait_for("it to end", lambda: over(pid), timeout_s=5, pause_s=0.01, remedy="")

    assert ended.returncode == -9
