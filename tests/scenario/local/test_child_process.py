"""What becomes of programs when the process that started them is killed: real processes, really killed."""

import subprocess
import sys

import pytest

from orchestrator.local.child_process import ChildProcess, run

#: Fails a test that would wait forever.
RETRY_TIMEOUT_S = 60
PARENT = "import sys; from orchestrator.local.child_process import ChildProcess; ChildProcess(sys.argv[1:]).wait()"


def killed(script):
    """What a line of the shell says whose parent is killed after the first word, when nobody is left to say more."""
    argv = [sys.executable, "-c", PARENT, "sh", "-c", script]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as parent:
        first = parent.stdout.readline()
        parent.kill()
        rest, _ = parent.communicate(timeout=RETRY_TIMEOUT_S)
    return first + rest


def test_program_is_terminated_with_its_descendants():
    """A line such as `./one.sh && ./two.sh`, and what runs in its background."""
    assert killed("(sleep 600; echo late) & (echo begun; sleep 600) && echo late") == "begun\n"


def test_the_program_can_clean_up():
    """Helm needs this, or it considers its release still in progress."""
    assert killed("trap 'echo unlocked; exit' TERM; echo begun; sleep 600 & wait") == "begun\nunlocked\n"


@pytest.mark.lab_full
def test_a_program_that_ignores_the_request_is_killed():
    assert killed("trap '' TERM; echo begun; sleep 600; echo late") == "begun\n"


def test_a_service_that_the_program_has_started_stays(tmp_path):
    """It has a session of its own, as commands on hosts have that outlive their connection."""
    (tmp_path / "stays").write_text(f"echo begun; read -r word < {tmp_path}/fifo; echo $word\n")
    subprocess.run(["mkfifo", tmp_path / "fifo"], check=True)
    argv = [sys.executable, "-c", PARENT, "sh", "-c", f"setsid sh {tmp_path}/stays 2> {tmp_path}/err & exec sleep 600"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as parent:
        parent.stdout.readline()
        parent.kill()
        ended = parent.stderr.read()  # only the program itself has it
        (tmp_path / "fifo").write_text("still here\n")
        out, _ = parent.communicate(timeout=RETRY_TIMEOUT_S)

    assert (ended, out) == ("", "still here\n")


def test_missing_program_raises_like_subprocess():
    with pytest.raises(FileNotFoundError):
        run(["no-such-program"])


def test_a_program_that_takes_too_long_is_killed():
    with pytest.raises(subprocess.TimeoutExpired):
        run(["sleep", "600"], timeout=0.01)


def test_input_and_output_behave_as_in_subprocess():
    done = run(["sh", "-c", "cat; exit 3"], input="text", stdout=subprocess.PIPE, encoding="utf-8")

    assert (done.returncode, done.stdout, done.stderr) == (3, "text", None)


def test_killed_watcher_does_not_affect_the_program():
    with ChildProcess(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        program._watcher.kill()

        assert program.communicate(b"text") == (b"text", None)
