"""What `runs` and `runs show` say about rollouts and running processes."""

import json
import os

import pytest

from orchestrator.engine import runs
from orchestrator.maintenance.runs.holds.local import save_local_hold
from orchestrator.maintenance.runs.holds.model import HoldState, OperatorDecision
from tests.fakes.fleet import stage


@pytest.fixture(autouse=True)
def _waiting_rollout(desk, fleet, monkeypatch):
    fleet.call(stage("staging", soak="1h"), stage("prod"))
    monkeypatch.setenv("XDG_STATE_HOME", str(desk.path / "ann"))


def states(desk):
    """The state in the list, in the report and in JSON."""
    return (
        desk.run("runs").out.splitlines()[1].split()[1],
        desk.run("runs", "show", "rollout", "-o", "markdown").out.splitlines()[0].split()[-1],
        json.loads(desk.run("runs", "-o", "json").out)["runs"][0]["state"],
    )


def test_rollout_is_waiting_and_then_abandoned(desk, fleet):
    assert states(desk) == ("waiting", "waiting", "stopped")

    fleet.decide("staging", HoldState.ABANDONED)
    fleet.call()

    assert states(desk) == ("abandoned", "abandoned", "released")


@pytest.mark.parametrize("state", [HoldState.HELD, HoldState.ABANDONED])
def test_decision_on_this_machine_shows_before_the_next_call(desk, fleet, state):
    save_local_hold(OperatorDecision(fleet.key, state, "ann", 1.0))

    assert states(desk) == (state, state, "stopped")


def test_only_a_running_run_has_a_process_id(desk, fleet):
    with runs.open_journal(runs.resolve("rollout"), fleet.clock.wall):
        assert f"running (PID {os.getpid()})" in desk.run("runs").out
        assert f"process ID  {os.getpid()}" in desk.run("runs", "show", "rollout").out

    assert "PID" not in desk.run("runs").out
