"""kubeadm with etcd as a service on three hosts of its own."""

import re
import time

import pytest

from lab.state import Shape
from tests.journeys import etcd, journals, services, stages
from tests.journeys.interruptions import (
    RESUME,
    in_step,
    kill,
)
from tests.journeys.journey import Setup
from tests.journeys.services import NEW_ETCD
from tests.lab.real import lab
from tests.lab.upgrading import NEW

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 1), form={"scratch": "mixed", "own_etcd_hosts": 3})
RESTORE = "orchestrator etcd restore last"


def undo_a_restore_that_was_killed_and_resumed(journey):
    journey.run("orchestrator etcd backup --drill")
    journey.site.real.kubectl("create", "configmap", "later")

    with services.keeping_settings(journey), journey.discarding_writes():
        kill(journey, RESTORE, in_step(journey, "restore.swap"))
        journey.run(RESUME)
        assert not journey.site.real.kubectl("get", "configmap", "later", "--ignore-not-found")
        journey.run("orchestrator undo last")

    assert journey.site.real.read("configmap", "later")


def replace_a_member_by_its_name(journey):
    before = etcd.member_ids(journey)

    with services.keeping_settings(journey):
        journey.run("orchestrator etcd replace-member etcd2 --accept HealthyMember")

    assert [host for host, member in etcd.member_ids(journey).items() if member != before[host]] == [
        journey.etcd_hosts[1]
    ]


def renew_only_kubeadms_certificates(journey):
    def of_etcd():
        listed = journey.read("orchestrator certificates")["certificates"]
        return {(each["node"], each["path"]): each["ends"] for each in listed if "etcd" in each["usedBy"]}

    before, served = of_etcd(), stages.served_expiries(journey)

    screen = journey.run("orchestrator certificates renew")
    plan = journey.run("orchestrator certificates replace-ca --dry-run", codes=(3,))

    stages.assert_renewed(journey, served)
    assert {host for host, _ in before} == set(journey.etcd_hosts)
    assert of_etcd() == before
    assert "not renewed" in screen.unwrapped
    assert "cluster, front-proxy, service-accounts" in plan.unwrapped


def upgrade_etcd_before_the_rest(journey):
    started = time.time()

    journey.run(f"orchestrator upgrade apply --to 1.34 {services.etcd_files()}")

    changes = re.findall(
        r"etcd\.snapshot|service\.switch|kubeadm\.upgrade", " ".join(journals.steps_since(journey, started))
    )
    assert changes == ["etcd.snapshot", *["service.switch"] * 3, "etcd.snapshot", *["kubeadm.upgrade"] * 2]
    assert services.running_versions(journey) == {"etcd": {NEW_ETCD}, "kubelet": {NEW}}
    stages.assert_version(journey, NEW)


def restore_without_a_dead_member(journey):
    journey.back_up("orchestrator etcd backup")
    dead = journey.state.own_etcd_hosts.pop()
    lab("power", dead, "off")

    unreachable = journey.run(f"{RESTORE} --accept OneMemberLost", codes=(11,))
    journey.restore(f"{RESTORE} --accept OneMemberLost --skip-node {dead}")

    assert f"--skip-node {dead}" in unreachable.unwrapped


STAGES = (
    undo_a_restore_that_was_killed_and_resumed,
    replace_a_member_by_its_name,
    renew_only_kubeadms_certificates,
    upgrade_etcd_before_the_rest,
    restore_without_a_dead_member,
)


def test_stage(travel, stage):
    travel(stage)
