"""Three minor versions: two in one rolling run, and the third on all workers at once."""

from itertools import pairwise

import pytest

from lab import versions
from lab.state import Shape
from lab.upgrades.askers import ServiceClient
from tests.journeys import stages
from tests.journeys.interruptions import (
    kill_in_each_step,
)
from tests.journeys.journey import Setup
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
VERSIONS = (versions.OLDEST, "1.32.3", OLD, NEW)
SETUP = Setup(Shape(1, 2), version=versions.OLDEST, offered=VERSIONS)


def plan_and_refuse_to_start_with_a_worker(journey):
    refused = journey.refused(f"orchestrator upgrade apply --to 1.32 {journey.site.workers[0]}")
    plan = journey.read("orchestrator upgrade plan --to 1.33")

    assert "SkewOnTheWay" in refused.text
    assert [hop["to"] for hop in plan["hops"]] == [f"v{version}" for version in VERSIONS[1:3]]


def upgrade_by_two_versions(journey):
    _, with_one_replica = journey.state.applications

    with ServiceClient(journey.site.access, with_one_replica, every_s=0.05) as client:
        journey.run("orchestrator upgrade apply --to 1.33")
        answers = client.stop()

    assert answers.failures == (), str(answers)
    stages.assert_version(journey, OLD)
    assert [cordon.node for cordon in journey.cordons] == journey.nodes * 2
    assert all(earlier.until <= later.since for earlier, later in pairwise(journey.cordons))
    for node in journey.nodes:
        stages.assert_packages(journey, node, OLD)
    assert {each["reason"] for each in journey.read("orchestrator etcd list")["snapshots"]} == {"pre-upgrade"}
    journey.run("orchestrator etcd verify last")
    assert "Nothing to do" in journey.run("orchestrator upgrade apply --to 1.33").text


def upgrade_the_control_plane_despite_a_kill_in_each_step(journey):
    plane = journey.site.plane

    kill_in_each_step(journey, f"orchestrator upgrade apply {plane}")

    assert stages.control_plane_versions(journey) == {NEW}
    # Once for each minor version: no resume has repeated any work.
    assert [journey.site.installs(plane, package) for package in ("kubeadm", "kubelet")] == [3, 3]
    assert len(journey.ssh(plane, "ls -d /etc/kubernetes/tmp/kubeadm-backup-manifests-*").split()) == 3


def upgrade_all_workers_at_once(journey):
    journey.run("orchestrator upgrade apply --to 1.34 --strategy all-at-once")

    stages.assert_version(journey, NEW)
    first, second = journey.cordons
    assert second.since < first.until


STAGES = (
    plan_and_refuse_to_start_with_a_worker,
    upgrade_by_two_versions,
    upgrade_the_control_plane_despite_a_kill_in_each_step,
    upgrade_all_workers_at_once,
)


def test_stage(travel, stage):
    travel(stage)
