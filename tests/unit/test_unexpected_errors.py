"""What is shown of errors that nobody expected: where they are, never what they say."""

import signal
import subprocess
import sys

import pytest

from orchestrator import __main__ as program

SECRET = "hunter2"


class Odd(Exception):
    def __str__(self):
        return SECRET

    __repr__ = __str__


def noted():
    err = RuntimeError()
    err.add_note(SECRET)
    raise err


def caused(kind):
    try:
        {}[SECRET]
    except KeyError as err:
        raise kind from err


def meanwhile(kind):
    try:
        {}[SECRET]
    finally:
        raise kind


def thrown(err):
    raise err


#: Each way in which a library can say too much.
RAISED = {
    "message": lambda: thrown(ValueError(SECRET)),
    "several values": lambda: thrown(OSError(5, SECRET, SECRET)),
    "key": lambda: {}[SECRET],
    "note": noted,
    "cause": lambda: caused(RuntimeError),
    "context": lambda: meanwhile(RuntimeError),
    "group": lambda: thrown(ExceptionGroup(SECRET, [ValueError(SECRET)])),
    "its own words": lambda: thrown(Odd()),
    "decoding": lambda: SECRET.encode().decode("utf-16"),
}


@pytest.fixture
def shown(monkeypatch, tmp_path, capsys):
    """What is printed of what a function raises."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def caught(raising):
        try:
            raising()
        except BaseException:  # noqa: BLE001
            program._show_unexpected_error(*sys.exc_info())
        return capsys.readouterr().err

    return caught


@pytest.mark.parametrize("raising", RAISED.values(), ids=RAISED)
def test_unexpected_error_shows_its_type_and_location_but_no_values(shown, tmp_path, raising):
    said = shown(raising)

    report = tmp_path / "state" / "orchestrator" / "last-error.txt"
    assert said.startswith("error: unexpected ")
    assert len(said.splitlines()) == 2
    assert str(report) in said
    assert "test_unexpected_errors:" in report.read_text()
    assert SECRET not in said + report.read_text()


def test_report_is_printed_if_it_cannot_be_written(shown, tmp_path):
    (tmp_path / "state").touch()

    said = shown(RAISED["cause"])

    assert "\norchestrator " in said
    assert "(caused)" in said
    assert SECRET not in said


@pytest.mark.parametrize("kind", [BrokenPipeError, KeyboardInterrupt])
def test_pythons_special_exceptions_are_shown_as_usual_without_their_context(shown, kind):
    said = shown(lambda: meanwhile(kind))

    assert said.splitlines()[-1] == kind.__name__
    assert SECRET not in said


def run_python(code, *args, state):
    env = {"PATH": "/usr/bin:/bin", "XDG_STATE_HOME": str(state)}
    return subprocess.run([sys.executable, "-c", code, *args], capture_output=True, text=True, check=False, env=env)


def test_no_error_escapes_the_handler_in_any_thread(tmp_path):
    code = f"""
import threading, orchestrator.__main__ as program, orchestrator.cli.main as command_line
def boom(*_):
    raise ValueError({SECRET!r})
class Late:
    __del__ = boom
def command():
    beside = threading.Thread(target=boom)
    beside.start(), beside.join(), Late(), boom()
command_line.main = command
program.main()
"""

    done = run_python(code, state=tmp_path)

    assert done.returncode == 1
    assert done.stderr.count("error: unexpected ValueError in orchestrator.__main__:") == 1
    assert done.stderr.count("error: unexpected ValueError in orchestrator\n") == 2
    assert len(done.stderr.splitlines()) == 6
    assert SECRET not in done.stderr


@pytest.mark.parametrize("module", ["typer", "orchestrator.commands.drain.cli"])
def test_ctrl_c_during_an_import_ends_the_command_without_a_traceback(tmp_path, module):
    code = f"""
import signal, sys, orchestrator.__main__ as program
def press_ctrl_c(event, args):
    if event == "exec" and getattr(args[0], "co_name", "") == "<module>" and {module!r} in sys.modules:
        signal.default_int_handler(signal.SIGINT, None)
sys.addaudithook(press_ctrl_c)
program.main()
"""

    done = run_python(code, "drain", "node-1", state=tmp_path)

    assert (done.returncode, done.stderr) == (-signal.SIGINT, "interrupted\n")
