"""`make lab-full` continues where it stopped, as long as the code is the same."""

import os
import subprocess
import sys

import pytest

from lab.installation import CHECKOUT

TESTS = """
import os, pytest

@pytest.fixture(autouse=True)
def noted(request):
    name = request.node.name.removeprefix("test_")
    with open("ran", "a") as file:
        print(name, file=file)
    if name == os.environ.get("KILL"):
        os.kill(os.getpid(), 9)
    assert name != os.environ.get("FAIL")

def test_first(): pass
def test_second(): pass
class TestStory:
    def test_begin(self): pass
    def test_end(self): pass
"""


@pytest.fixture
def sitting(tmp_path):
    """Runs the tests of a small repository. Returns the exit code and the tests that started."""
    (tmp_path / "test_some.py").write_text(TESTS)
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false")
    for words in (("init",), ("add", "."), (*identity, "commit", "-m", "tests")):
        subprocess.run(["git", *words], cwd=tmp_path, capture_output=True, check=True)

    def run(**variables):
        (tmp_path / "ran").write_text("")
        env = {"PATH": os.environ["PATH"], "PYTHONPATH": str(CHECKOUT), **variables}
        argv = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "tests.resuming", "--resume", "all"]
        done = subprocess.run(argv, cwd=tmp_path, env=env, capture_output=True, check=False)
        return done.returncode, (tmp_path / "ran").read_text().split()

    return run


def test_failed_tests_and_unfinished_classes_are_repeated_until_everything_has_passed(sitting):
    assert sitting(FAIL="second", KILL="end") == (-9, ["first", "second", "begin", "end"])
    assert sitting() == (0, ["second", "begin", "end"])
    assert sitting() == (0, [])


def test_changed_code_starts_over(sitting, tmp_path):
    sitting()
    (tmp_path / "test_some.py").write_text(f"{TESTS}# changed\n")

    assert sitting() == (0, ["first", "second", "begin", "end"])
