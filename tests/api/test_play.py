"""Playbooks against a real API server."""

import contextlib

import pytest
import yaml

from orchestrator.commands.schedule.manifest import cron_job_schedule
from orchestrator.errors import BadUsage
from tests.fakes.cron_expressions import random_expressions

pytestmark = pytest.mark.api


@pytest.mark.usefixtures("despite_never")
def test_playbook_killed_during_a_drain_resumes_within_that_drain(world, orchestrator, tmp_path):
    """Neither the drain's own run nor the finished steps start over."""
    world.deploy("db", 1, budget={"minAvailable": 1})
    (tmp_path / "night.yaml").write_text(
        f"steps:\n  - run: echo begun >> {tmp_path}/told\n  - drain: n1\n  - uncordon: n1\n"
    )
    playing = orchestrator.start("play", str(tmp_path / "night.yaml"), "--yes")
    world.until("the drain's wait", lambda: "PDB default/db" in orchestrator.stderr.partition("(drain): run")[2])
    playing.kill()  # the drain ends with it
    playing.wait()
    world.client.delete(["/apis/policy/v1/namespaces/default/poddisruptionbudgets/db"])

    orchestrator("resume", "last")

    assert (tmp_path / "told").read_text() == "begun\n"
    assert [path.name.partition("-")[0] for path in sorted(orchestrator.runs.iterdir())] == [
        "drain",
        "play",
        "uncordon",
    ]
    assert world.pods("n1") == []
    assert not world.cordoned("n1")
    assert world.lease() is None


@pytest.mark.usefixtures("despite_never")
@pytest.mark.lab_full
def test_another_run_gets_the_cluster_right_after_a_playbook_is_killed_and_nothing_keeps_running(
    world, orchestrator, tmp_path
):
    world.deploy("db", 1, budget={"minAvailable": 1})
    (tmp_path / "night.yaml").write_text("steps: [{drain: n1}]\n")
    playing = orchestrator.start("play", str(tmp_path / "night.yaml"), "--yes")
    world.until("the drain's wait", lambda: "PDB default/db" in orchestrator.stderr.partition("(drain): run")[2])
    playing.kill()
    playing.wait()

    orchestrator("cordon", "n2")

    states = {run["id"].partition("-")[0]: run["state"] for run in orchestrator.json("runs")["runs"]}
    assert states == {"play": "stopped", "drain": "stopped", "cordon": "finished"}
    assert len(world.pods("n1")) == 1
    assert world.lease() is None


@pytest.mark.usefixtures("despite_never")
@pytest.mark.lab_full
def test_undo_reverts_the_running_command_of_a_playbook(world, orchestrator, tmp_path):
    world.deploy("db", 1, budget={"minAvailable": 1})
    (tmp_path / "night.yaml").write_text("steps:\n  - cordon: n2\n  - drain: {nodes: n1, timeout: 2s}\n")
    orchestrator("play", str(tmp_path / "night.yaml"), "--yes", code=11)

    orchestrator("undo", "last", "--yes")

    assert not world.cordoned("n1")
    assert world.cordoned("n2")  # that command was finished


@pytest.mark.lab_full
def test_steps_in_one_line_are_different_commands(world, orchestrator, tmp_path):
    (tmp_path / "night.yaml").write_text("steps: [{cordon: n1}, {cordon: n2}]\n")
    orchestrator("play", str(tmp_path / "night.yaml"), "--yes")

    assert world.cordoned("n1")
    assert world.cordoned("n2")


@pytest.mark.essential
def test_the_api_server_accepts_the_schedule_of_every_cron_job(load, orchestrator):
    words = ("schedule", "manifest", "nightly-etcd-backup", "--image", "x", "-n", "default", "--at", "hourly")
    *_, cron_job = yaml.safe_load_all(orchestrator(*words).stdout)
    schedules = {cron_job["spec"]["schedule"], "0 3 * * 7"}
    for at in [*random_expressions(60), "5/15 * ? * 5-7", "03:00, 15:00"]:
        with contextlib.suppress(BadUsage):
            schedules.add(str(cron_job_schedule(at)))

    def is_accepted(schedule):
        body = {**cron_job, "spec": {**cron_job["spec"], "schedule": schedule}}
        return load.attempt("POST", "/apis/batch/v1/namespaces/default/cronjobs?dryRun=All", body)[0] == 201

    assert len(schedules) > 40
    assert [schedule for schedule in schedules if not is_accepted(schedule)] == ["0 3 * * 7"]
