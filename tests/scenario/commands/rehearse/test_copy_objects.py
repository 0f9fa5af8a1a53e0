"""A copy gets its workloads only after all of its nodes have started."""

import math

import pytest

from orchestrator.commands.rehearse import copy_plan
from orchestrator.commands.rehearse.copy import ClusterCopy
from orchestrator.commands.rehearse.production import CONTROL_PLANE, Production, ProductionNode
from orchestrator.errors import GoalNotReached
from tests.fakes.time import FakeClock

PDB = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"namespace": "shop", "name": "web"}}


class NewCluster:
    """The API of a kind cluster whose second worker starts late. It records when each write arrives."""

    def __init__(self, late_s):
        self.clock = FakeClock()
        self.ready_at = self.clock.now() + late_s
        self.written_at = []

    def get_or_none(self, path):
        starting = path.endswith("/copy-worker2") and self.clock.now() < self.ready_at
        return {"status": {"conditions": [{"type": "Ready", "status": str(not starting)}]}}

    def merge(self, path, body):
        self.written_at.append(self.clock.now())

    create_if_missing = merge


def copy_objects_to(api):
    workers = [ProductionNode(name, "1.36.3") for name in ("w-1", "w-2")]
    known = Production("prod", [ProductionNode("cp-1", "1.36.3", {CONTROL_PLANE: ""}), *workers], budgets=[PDB])
    ClusterCopy(None, api, known, copy_plan.plan(known, "copy", 5), api.clock).copy_objects()


def test_objects_are_created_after_the_last_worker_is_ready():
    api = NewCluster(late_s=20)

    copy_objects_to(api)

    assert min(api.written_at) >= api.ready_at


def test_worker_that_never_becomes_ready_is_named():
    api = NewCluster(late_s=math.inf)

    with pytest.raises(GoalNotReached, match="waiting for node copy-worker2 on the copy"):
        copy_objects_to(api)

    assert api.written_at == []
