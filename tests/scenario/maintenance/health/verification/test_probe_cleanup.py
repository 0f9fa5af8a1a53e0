"""The step of an undo that deletes what an interrupted probe has left."""

from types import SimpleNamespace

import pytest

from orchestrator.errors import LeaseLost
from orchestrator.maintenance.health.probe.cleanup_steps import RemoveProbe
from tests.fakes.steps import step


def test_probe_objects_stay_after_the_lock_is_lost(site):
    site.probe_services.add("run-1")

    def lose_the_lock():
        raise LeaseLost("another run has the lock", remedy="wait for it")

    with pytest.raises(LeaseLost):
        RemoveProbe().apply(
            site.writer(), step("probe.remove", owner="run-1"), None, SimpleNamespace(guard=lose_the_lock)
        )

    assert site.probe_services == {"run-1"}
