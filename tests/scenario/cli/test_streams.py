"""Standard streams as shells leave them: closed, full, and of another encoding."""

import subprocess
import sys

import pytest

from orchestrator.cli import output


def shell(line, tmp_path):
    """What a shell makes of the command `orchestrator` in `line`."""
    command = f'orchestrator() {{ "{sys.executable}" -m orchestrator "$@"; }}; {line}'
    places = {"HOME": str(tmp_path), "XDG_STATE_HOME": str(tmp_path), "PATH": "/usr/bin:/bin"}
    return subprocess.run(["/bin/bash", "-c", command], capture_output=True, text=True, check=False, env=places)


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        ("orchestrator runs >&-", 0, ""),
        ("orchestrator resume nothing <&-", 2, '"nothing"'),
        ("orchestrator resume nothing 2>/dev/full", 2, ""),
        ("orchestrator runs >/dev/full", 1, "No space left on device"),
    ],
)
@pytest.mark.slow
def test_exit_code_is_correct_whatever_happens_to_the_streams(line, code, said, tmp_path):
    done = shell(line, tmp_path)

    assert done.returncode == code
    assert said in done.stderr if said else done.stderr == ""


def test_command_does_not_depend_on_its_output_being_read():
    class Gone:
        def write(self, text):
            raise BrokenPipeError

    before, sys.stderr = sys.stderr, Gone()
    try:
        output.say("on it goes")
    finally:
        sys.stderr = before
