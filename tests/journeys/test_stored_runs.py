"""Restores that are left behind while the cluster is used, and resumed or undone later."""

import json

import pytest

from lab.state import Shape
from tests.journeys import journals, outcome, stages
from tests.journeys.interruptions import in_step, kill
from tests.journeys.journey import Setup

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 1))
BACKUP, RESTORE = "orchestrator etcd backup", "orchestrator etcd restore last"
SPARE = "journey-spare"
MONTH_S = 30 * 86400


def _kill_before_anything_stops(journey):
    """Return the run."""
    kill(journey, RESTORE, in_step(journey, "restore.stage"))
    return journals.latest_run(journey)


def _leave_for_a_month(run):
    """Only its progress is moved back, because the cluster's nodes must stay older than the run."""
    plan, *progress = run.records()
    records = [plan, *({**record, "at": record["at"] - MONTH_S} for record in progress)]
    run.journal.write_text("".join(f"{json.dumps(record)}\n" for record in records))


def resume_an_old_restore_during_a_hold(journey):
    kubectl = journey.site.real.kubectl
    journey.back_up(BACKUP)
    _leave_for_a_month(_kill_before_anything_stops(journey))
    kubectl("create", "configmap", "written-meanwhile")
    journey.run("orchestrator hold --reason incident")

    unattended = journey.run("orchestrator resume last < /dev/null", codes=(20,))
    with journey.restoring():
        screen = journey.run("orchestrator resume last")
    journey.remember(screen, "To undo the restore:")
    journey.remember(screen, "To delete the old data:")
    report = journey.read("orchestrator resume last")["restore"]
    journey.run(f"orchestrator drain {journey.site.workers[0]} --ignore-daemonsets", codes=(4,))
    journey.run("orchestrator unhold")

    assert "--yes" in unattended.unwrapped
    assert "Data loss" in screen.text
    # Only a backup of the present state can know about this object.
    assert any(group["fate"] == "lost" and "written-meanwhile" in group["names"] for group in report["groups"])


def refuse_both_restores_after_a_member_has_joined(journey):
    journey.run(BACKUP)
    killed = _kill_before_anything_stops(journey).directory.name
    journey.site.real.kubectl("create", "configmap", "must-survive")
    journey.add_machine(SPARE)
    journey.run(f"orchestrator node add {SPARE} --role control-plane {stages.CGROUP_V1}")
    journey.state.control_plane_nodes.append(SPARE)
    before = outcome.fingerprint(journey)

    screens = [journey.run(f"orchestrator {line}", codes=(20,)) for line in ("resume last", f"undo {killed}")]
    screens.append(journey.follow("To undo the restore:", codes=(20,)))
    after = outcome.fingerprint(journey)
    journey.run(screens[0].command_after("to clean up what it left:"))
    journey.follow("To delete the old data:")

    assert after == before
    assert all("etcd has 2 members now, not 1" in screen.unwrapped for screen in screens)
    assert stages.old_etcd_data(journey) == set()
    assert journey.site.real.read("configmap", "must-survive")


def remove_the_new_node(journey):
    journey.ssh(SPARE, "mkdir -p /root/.kube; cp /etc/kubernetes/admin.conf /root/.kube/config")

    screen = journey.run(f"orchestrator node remove {SPARE}")
    journey.state.control_plane_nodes.remove(SPARE)

    stages.assert_removed(journey, SPARE)
    assert journey.ssh(SPARE, "ls /root/.kube/config").strip() in screen.unwrapped


STAGES = (
    resume_an_old_restore_during_a_hold,
    refuse_both_restores_after_a_member_has_joined,
    remove_the_new_node,
)


def test_stage(travel, stage):
    travel(stage)
