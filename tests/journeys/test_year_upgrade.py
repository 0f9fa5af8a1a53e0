"""The first half of a year on a customized cluster: an upgrade, and recovery from what goes wrong after it."""

import re

import pytest

from lab.state import Shape
from tests.journeys import customized, stages
from tests.journeys.interruptions import kill, shows
from tests.journeys.journey import Setup
from tests.lab.upgrading import NEW

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1), customized=True, form={"ordinary": True})


def refuse_to_overwrite_the_edits(journey):
    screen = journey.refused("orchestrator upgrade plan")
    journey.refused("orchestrator upgrade apply --accept EditedManifests,EditedAddons,ManifestsNotCompared")

    assert "DataSettings" in screen.text
    assert screen.text.count("--audit-log-path") == 1


def tell_kubeadm_about_some_edits(journey):
    customized.move_some_edits_to_kubeadm(journey.site)

    screen = journey.refused(f"orchestrator upgrade plan --trial --patches {customized.PATCHES}")

    assert "--leader-elect" not in screen.text
    journey.remember(screen, "To keep the edits:")


def start_a_trial(journey):
    journey.remember(journey.follow("To keep the edits:"), "To finish:")


def finish_the_upgrade_despite_a_kill(journey):
    kill(journey, journey.state.next_commands["To finish:"], shows(journey, "replacing etcd"))
    journey.run("orchestrator resume last")

    assert {version for version, _ in journey.site.kubelets().values()} == {f"v{NEW}"}


def upgrade_the_restored_addons(journey):
    status = journey.run("orchestrator status --check", codes=(20,))
    refused = journey.run(re.search("orchestrator upgrade apply .*", status.text)[0], codes=(20,))
    journey.run(refused.command_after("upgrade with this command:"))

    journey.site.real.kubectl("-n", "kube-system", "rollout", "status", "daemonset/kube-proxy")
    proxy = journey.site.real.read("-n", "kube-system", "daemonset/kube-proxy")
    assert proxy["spec"]["template"]["spec"]["containers"][0]["image"].endswith(f":v{NEW}")


STAGES = (
    stages.check_the_setup,
    stages.take_an_encrypted_backup,
    refuse_to_overwrite_the_edits,
    tell_kubeadm_about_some_edits,
    start_a_trial,
    finish_the_upgrade_despite_a_kill,
    stages.restore_the_backup,
    stages.delete_the_old_data,
    upgrade_the_restored_addons,
    stages.replace_a_member_that_lost_its_disk,
)


def test_stage(travel, stage):
    travel(stage)
