"""`make demo`: a real control plane with simulated nodes, whoever runs it."""

import os
import re
import shlex
import subprocess
import sys

import pytest

from lab import cache
from lab.api import cli as api
from lab.demo import places
from tests.api.command import Command

pytestmark = pytest.mark.api
DEMO = (sys.executable, "-m", "lab", "demo")


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def told(home):
    """What the demo prints. Its control plane goes with the tests, unless somebody had it before."""
    there_before = places.NAME in api.names()
    env = {**os.environ, "HOME": str(home), "XDG_CACHE_HOME": str(cache.root().parent)}
    try:
        done = subprocess.run(DEMO, env=env, capture_output=True, text=True, check=False, timeout=900)
        assert done.returncode == 0, done.stdout + done.stderr
        yield done
    finally:
        if not there_before:
            api.down(places.NAME)


def test_demo_says_that_its_nodes_are_simulated_and_runs_every_step(told):
    commands = re.findall(r"^\$ orchestrator (\w+)", told.stdout, re.MULTILINE)

    assert "its 3 nodes are simulated" in told.stderr
    assert commands == ["status", "forecast", "drain", "drain", "drain", "resume", "status", "undo"]
    assert "make demo-upgrade" in told.stdout.split("\n\n")[-1]


def test_demo_writes_nothing_into_the_home_directory(told, home):
    assert list(home.iterdir()) == []


def test_one_application_blocks_the_drain_until_its_pdb_is_relaxed(told):
    before, _, after = told.stdout.partition("$ kubectl -n orchestrator-demo patch pdb search")

    assert re.search(r"blocked +orchestrator-demo/search|orchestrator-demo/search +blocked", before)
    assert "ApplicationsAtRisk" not in after


def exported(told, home):
    """Return the command as it runs after the demo's `export` lines."""
    variables = dict(re.findall(r"^  export (\w+)=(\S+)", told.stdout, re.MULTILINE))
    return Command(variables["KUBECONFIG"], home, extra=variables)


def test_run_of_the_demo_can_be_shown_afterwards(told, tmp_path):
    run = re.search(r"Undid run (\S+)", told.stdout)[1]

    assert run in exported(told, tmp_path)("runs", "show", run).stdout


def test_every_suggested_command_works_in_the_demo(told, tmp_path):
    commands = re.findall(r"^  (orchestrator .+)$", told.stdout.partition("To try next")[2], re.MULTILINE)
    command = exported(told, tmp_path)

    codes = []
    for line in commands:
        done = subprocess.run(
            [sys.executable, "-m", "orchestrator", *shlex.split(line)[1:]],
            env=command.environ, cwd=tmp_path, capture_output=True, text=True, check=False,
        )  # fmt: skip
        codes.append((line.split()[1], done.returncode, done.stderr if done.returncode not in (0, 3) else ""))

    assert codes == [("forecast", 0, ""), ("drain", 3, ""), ("resources", 0, ""), ("resources", 0, "")]
