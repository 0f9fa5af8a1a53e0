"""A control plane host that is not a node is upgraded despite kills, and rolled back without the API."""

import json

import pytest

from lab import releasefiles
from lab.state import Shape
from tests.journeys import services, stages
from tests.journeys.interruptions import (
    kill_in_each_step,
)
from tests.journeys.journey import Setup
from tests.lab import planted_data
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 2), form={"scratch": "hard-way", "packages": "none"})


def _files():
    return f"--files {releasefiles.directory([NEW])}"


def check_the_data_with_the_binary_from_the_files(journey):
    kubectl = journey.site.real.kubectl
    kubectl("create", "namespace", planted_data.NAMESPACE)
    kubectl("create", "-f", "-", stdin=json.dumps(planted_data.AUTOSCALER.value))

    [result] = journey.read(f"orchestrator upgrade plan --try-data {_files()}")["triedData"]

    planted_data.check_named(result, [planted_data.AUTOSCALER])


def upgrade_despite_a_kill_in_each_step(journey):
    kill_in_each_step(journey, f"orchestrator upgrade apply {_files()}")

    stages.assert_version(journey, NEW)


def roll_back_the_workers_and_then_a_dead_api_server(journey):
    plane = journey.site.plane
    partly = journey.run(f"orchestrator upgrade rollback {plane}")
    assert services.running_versions(journey)["kube-apiserver"] == {NEW}

    for worker in journey.state.workers:
        journey.run(f"orchestrator upgrade rollback {worker}")
    journey.ssh(plane, "systemctl kill -s KILL kube-apiserver; systemctl stop kube-apiserver")
    journey.run(f"orchestrator upgrade rollback {plane}")

    assert journey.state.workers[0] in partly.text
    stages.assert_version(journey, OLD)
    assert "older binaries" in journey.refused(f"orchestrator upgrade rollback {plane}").unwrapped


STAGES = (
    check_the_data_with_the_binary_from_the_files,
    upgrade_despite_a_kill_in_each_step,
    roll_back_the_workers_and_then_a_dead_api_server,
    stages.take_an_encrypted_backup,
    stages.restore_the_backup,
)


def test_stage(travel, stage):
    travel(stage)
