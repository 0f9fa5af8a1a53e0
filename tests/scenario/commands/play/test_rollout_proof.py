"""Production only gets what staging has soaked, and still has."""

import pytest

from orchestrator.commands.play.rollout.model import RunState
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from tests.fakes.fleet import HOUR_S, stage

STAGES = stage("staging", soak="1h"), stage("prod")


def later(fleet, **flags):
    fleet.clock.sleep(HOUR_S)
    return fleet.call(**flags)


def upgrading(fleet, to="1.35"):
    fleet.playbook = {"vars": {"to": to or "next"}, "steps": [{"upgrade apply": {"to": "${to}"} if to else None}]}


@pytest.mark.parametrize(
    "take_back", [lambda fleet: fleet.undo("staging"), lambda fleet: fleet.playbook["vars"].update(release="2")]
)
def test_staging_has_to_run_and_soak_again_after_an_undo_or_an_edit(fleet, take_back):
    fleet.call(*STAGES)
    take_back(fleet)

    assert (later(fleet), fleet.rows["staging"]["state"], fleet.started) == (20, "unproven", ["staging"])
    assert [fleet.call(retry=["staging"]), later(fleet, retry=["staging"])] == [4, 0]
    assert fleet.started == ["staging", "staging", "prod"]


def test_edit_that_changes_no_step_is_no_obstacle(fleet):
    fleet.call(*STAGES)
    fleet.playbook["name"] = "Monthly release"

    assert later(fleet) == 0


def test_accepting_an_edit_does_not_cover_the_next_one(fleet):
    fleet.call(*STAGES)
    fleet.playbook["steps"].append({"run": "notify"})
    assert fleet.call(accept=["PlaybookChanged"]) == 4
    fleet.playbook["steps"].append({"run": "reboot"})

    assert later(fleet) == 20


@pytest.mark.parametrize(("from_the_start", "code"), [(True, 0), (False, 20)])
def test_production_may_only_have_its_own_value_if_that_was_planned_or_accepted(fleet, from_the_start, code):
    own = {"vars": {"release": "2"}}
    fleet["prod"].entry = own if from_the_start else {}
    fleet.call(*STAGES)
    fleet["prod"].entry = own

    assert [later(fleet), fleet.call(accept=["VariableChanged=release"])] == [code, 0]


@pytest.mark.parametrize("to", ["1.35", "1.35.1", ""])
def test_all_clusters_get_the_patch_of_the_first(fleet, to):
    upgrading(fleet, to)
    fleet.call(*STAGES)
    fleet.newest_patch = 2

    assert (later(fleet), fleet["prod"].version) == (0, "v1.35.1")


@pytest.mark.parametrize("to", ["1.36", "1.35.2"])
def test_version_that_no_earlier_stage_runs_has_to_be_accepted(fleet, to):
    upgrading(fleet)
    fleet["prod"].entry = {"vars": {"to": to}}
    fleet.call(*STAGES)

    assert [later(fleet), fleet.call(accept=["UnprovenVersion"])] == [20, 0]


@pytest.mark.parametrize(
    "changed", [{"version": "v1.34.3"}, {"version": "v1.35.2"}, {"kubelet": "v1.34.3"}, {"identity": "new"}]
)
def test_staging_proves_nothing_with_another_version_or_identity(fleet, changed):
    upgrading(fleet)
    fleet.call(*STAGES)
    vars(fleet["staging"]).update(changed)

    assert (later(fleet), fleet.started) == (20, ["staging"])


@pytest.mark.parametrize("is_from_the_run", [True, False])
def test_restore_of_a_backup_from_before_the_change_is_noticed(fleet, is_from_the_run):
    backup = {}
    fleet.on_run = lambda *_: backup.update(fleet["staging"].records.stored)
    fleet.call(*STAGES)
    fleet["staging"].records.stored = backup if is_from_the_run else {}

    assert (later(fleet), fleet.rows["staging"]["state"]) == (20, "unproven")


@pytest.mark.parametrize(("damage", "name"), [({"is_failing": True}, "shop"), ({"ready_pods": 0}, "shop/web")])
def test_second_rollout_does_not_forget_what_the_first_one_broke(fleet, damage, name):
    fleet.call(*STAGES)
    vars(fleet["staging"]).update(damage)

    assert [fleet.call(release="2"), later(fleet, release="2")] == [20, 20]
    assert [fleet.call(release="2", accept=[f"Unhealthy={name}"]), later(fleet, release="2")] == [4, 0]


def test_accepting_old_alerts_does_not_hide_new_ones(fleet):
    firing = {"old": "firing"}
    fleet["staging"].alerts = CheckResult(HealthCheck("alerts", alertmanager="http://a"), firing)
    assert [fleet.call(*STAGES), fleet.call(accept=["Unhealthy=alerts"])] == [20, 4]
    firing["new"] = "firing"

    assert later(fleet) == 20


@pytest.mark.parametrize("broken", ["staging", "prod-1"])
def test_all_finished_clusters_are_checked_before_each_further_one(fleet, broken):
    fleet["prod-1"].outcomes = [lambda: vars(fleet[broken]).update(is_failing=True) or RunState.FINISHED]

    assert (fleet.call(stage("staging"), stage("prod-1", "prod-2")), fleet.started) == (20, ["staging", "prod-1"])


def test_result_shows_how_closely_the_soak_was_watched(fleet):
    for pause_s, is_failing in ((0, False), (60, True), (60, False), (600, False), (3000, False)):
        fleet.clock.sleep(pause_s)
        fleet["staging"].is_failing = is_failing
        fleet.call(*STAGES)

    row = fleet.rows["staging"]
    assert (row["samples"], row["longestGapS"], row["soakRestarts"]) == (3, 3000, 1)


def test_later_rollout_of_the_playbook_takes_the_change_back(fleet):
    fleet.call(*STAGES, release="2")
    later(fleet, release="1")

    assert (fleet.call(release="2"), fleet.started) == (20, ["staging", "staging"])


def test_undo_during_the_last_sample_is_not_missed(fleet):
    fleet.call(*STAGES)
    fleet.on_sample = lambda name: name == "prod" and fleet.undo("staging")

    assert (later(fleet), fleet.call(), fleet.started) == (4, 20, ["staging"])


@pytest.mark.parametrize("state", [RunState.PAUSED, RunState.STOPPED])
def test_run_does_not_resume_with_a_patch_that_staging_has_left(fleet, state):
    upgrading(fleet)
    fleet["prod"].outcomes = [state]
    fleet.call(stage("staging"), stage("prod"))
    fleet["staging"].version, fleet.newest_patch = "v1.34.3", 2

    assert [fleet.call(retry=["staging"]), fleet.call(retry=["prod"]), fleet["prod"].version] == [20, 0, "v1.35.2"]


def test_failure_outlives_its_job_and_an_edit_gets_a_hint(fleet):
    fleet["staging"].outcomes = [RunState.FAILED]
    fleet.call(*STAGES)
    fleet.journals.clear()
    fleet.playbook["steps"] = [{"run": "fixed"}]

    assert (fleet.call(), fleet.started, "--abandon" in fleet.rows["staging"]["why"]) == (11, ["staging"], True)


def test_rebuilt_cluster_is_only_planned_again_on_request(fleet):
    fleet.call(*STAGES)
    fleet["prod"].identity = "new"

    assert [later(fleet), fleet.call(retry=["prod"])] == [20, 0]


@pytest.mark.parametrize("parallel", [1, 3])
@pytest.mark.parametrize("to", ["1.35", ""])
def test_first_stage_waits_for_the_cluster_that_chooses_the_patch(fleet, to, parallel):
    upgrading(fleet, to)
    for name in "abc":
        fleet[name].outcomes = [RunState.PAUSED]

    assert (fleet.call(stage(*"abc", parallel=parallel)), len(fleet.started)) == (4, 1)
    assert (fleet.call(), set(fleet.started)) == (4, set("abc"))
    fleet.newest_patch = 2
    assert (fleet.call(), {fleet[name].version for name in "abc"}) == (0, {"v1.35.1"})


@pytest.mark.parametrize(("first", "second"), [("1.35.1", "1.35.1"), ("1.35", "1.34")])
def test_exact_or_different_versions_start_together(fleet, first, second):
    upgrading(fleet, first)
    fleet["b"].entry = {"vars": {"to": second}}
    fleet["a"].outcomes, fleet["b"].outcomes = [RunState.PAUSED], [RunState.PAUSED]

    assert (fleet.call(stage("a", "b", parallel=2)), set(fleet.started)) == (4, {"a", "b"})


@pytest.mark.parametrize(("first", "second"), [(None, None), ({"to": "1.35"}, None), (None, {"to": "1.36"})])
def test_two_upgrade_steps_reach_the_patch_of_staging(fleet, first, second):
    fleet.playbook = {"steps": [{"upgrade apply": first}, {"upgrade apply": second}]}
    fleet.call(*STAGES)
    fleet.newest_patch = 2

    assert (later(fleet), fleet["prod"].version) == (0, "v1.36.1")


@pytest.mark.parametrize("second", [None, {"to": "1.36"}])
@pytest.mark.parametrize("running", ["v1.35.1", "v1.36.1"])
def test_two_upgrade_steps_must_not_overtake_staging(fleet, running, second):
    fleet.playbook = {"steps": [{"upgrade apply": None}, {"upgrade apply": second}]}
    fleet["prod"].version = running
    fleet.call(*STAGES)

    assert (later(fleet), fleet.started) == (20, ["staging"])
    assert "UnprovenVersion" in fleet.rows["prod"]["why"]
