"""Each release starts a drain on a real control plane and is killed. Today's program resumes or undoes it."""

import pytest

from lab.installation import RELEASES

pytestmark = [pytest.mark.api, pytest.mark.parametrize("commit", RELEASES)]


@pytest.fixture
def killed_run(world, orchestrator, commit):
    """The ID of a drain that has evicted one pod. A PDB holds the other, because n2 is cordoned."""
    world.deploy("web", 2, budget={"maxUnavailable": 1})
    world.client.patch("/api/v1/nodes/n2", {"spec": {"unschedulable": True}})
    orchestrator.extra["ORCHESTRATOR_DESPITE"] = "never"
    drain = orchestrator.release(commit).start("drain", "n1")
    world.until("the first eviction", lambda: len(world.pods("n1")) == 1 or drain.poll() is not None)
    assert drain.poll() is None, orchestrator.stderr
    drain.kill()
    drain.wait()
    world.client.patch("/api/v1/nodes/n2", {"spec": {"unschedulable": None}})
    [run] = orchestrator.json("runs")["runs"]
    assert run["state"] == "stopped"
    return run["id"]


def test_drain_of_a_release_is_resumed(world, orchestrator, killed_run):
    orchestrator("resume", killed_run)

    assert (world.pods("n1"), world.cordoned("n1"), world.lease()) == ([], True, None)


def test_drain_of_a_release_is_undone(world, orchestrator, killed_run):
    orchestrator("undo", killed_run)

    assert (len(world.pods("n1")), world.cordoned("n1"), world.lease()) == (1, False, None)
