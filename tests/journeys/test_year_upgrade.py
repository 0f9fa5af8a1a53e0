"""The first half of a year on a customized cluster: an upgrade, and recovery from what goes wrong after it."""

import pytest

from tests.journeys import customized, stages
from tests.journeys.terminal import KILLED
from tests.lab.upgrading import NEW

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


def refuse_to_overwrite_the_edits(journey):
    screen = journey.refused("orchestrator upgrade plan")

    assert "EditedManifests" in screen.text


def follow_the_hints(journey):
    customized.follow_upgrade_hints(journey.site)

    journey.run(f"orchestrator upgrade plan --patches {customized.PATCHES}", codes=(0, 3))


def start_a_trial(journey):
    screen = journey.run(f"orchestrator upgrade apply --trial --patches {customized.PATCHES}", codes=(0, 20))
    if screen.code == 20:  # the previous stage reports that
        screen = journey.run(screen.command_after("upgrade anyway with this command:"))
    journey.remember(screen, "To finish:")


def finish_the_upgrade_despite_a_kill(journey):
    journey.follow("To finish:", kill_at="replacing etcd", codes=(KILLED,))
    journey.run("orchestrator resume last")

    assert {version for version, _ in journey.site.kubelets().values()} == {f"v{NEW}"}


STAGES = (
    stages.check_the_setup,
    stages.take_an_encrypted_backup,
    refuse_to_overwrite_the_edits,
    follow_the_hints,
    start_a_trial,
    finish_the_upgrade_despite_a_kill,
    stages.restore_the_backup,
    stages.delete_the_old_data,
    stages.replace_a_member_that_lost_its_disk,
)


def test_stage(travel, stage):
    travel(stage)
