"""Several operators and machines work on one rollout, and hear about it."""

import pytest

from orchestrator.commands.play.rollout.model import RunState
from orchestrator.commands.play.rollout.sharing import record_in
from orchestrator.commands.status import decisions
from orchestrator.errors import ApiForbidden, ApiUnreachable
from orchestrator.maintenance.automation.fleet.marks import marks_in
from orchestrator.maintenance.runs.holds.model import CLUSTER, HoldState
from tests.fakes.fleet import HOUR_S, stage

STAGES = stage("staging", soak="1h"), stage("prod", approval=True)


def failing_with(kind):
    def fail():
        raise kind("no", remedy="none")

    return fail


def test_each_call_may_come_from_a_fresh_machine(fleet):
    assert [fleet.call(*STAGES, by="ci-1"), fleet.call(by="bob", approve=["prod"])] == [4, 4]
    assert "approved by bob" in dict(decisions.labeled_lines(fleet["prod"].records.read()))["rollout"]
    fleet.clock.sleep(HOUR_S)

    assert [fleet.call(by=name) for name in ("ci-2", "ci-1", "ci-3")] == [0, 0, 0]
    assert (fleet.started, decisions.open_rollouts(fleet["prod"].records.read())) == (["staging", "prod"], [])


def test_approval_never_starts_a_rollout(fleet):
    fleet.call(*STAGES)

    assert (fleet.call(approve=["prod"], release="2"), fleet.started) == (20, ["staging"])


@pytest.mark.parametrize(("state", "code"), [(RunState.FAILED, 11), (RunState.PAUSED, 4)])
def test_run_of_another_machine_is_only_repeated_on_request(fleet, state, code):
    fleet["staging"].outcomes = [state]
    fleet.call(*STAGES)

    assert (fleet.call(by="bob"), fleet.started) == (code, ["staging"])
    assert [fleet.call(by="bob", retry=["staging"]), fleet.call()] == [4, 4]
    assert fleet.started == ["staging", "staging"]


@pytest.mark.parametrize(("where", "subject"), [("staging", None), ("prod", None), ("prod", CLUSTER)])
def test_timer_respects_a_hold(fleet, where, subject):
    fleet.call(stage("staging", soak="1h"), stage("prod"))
    fleet.decide(where, HoldState.HELD, subject)
    fleet.clock.sleep(HOUR_S)

    assert (fleet.call(), fleet.started, "held by bob" in fleet.said) == (4, ["staging"], True)
    fleet.decide("prod", HoldState.CONTINUED, subject)
    assert fleet.call() == 0


def test_stopped_run_in_a_held_cluster_waits_instead_of_failing(fleet):
    fleet["staging"].outcomes = [RunState.STOPPED]
    fleet.call(*STAGES)
    fleet.decide("staging", HoldState.HELD, CLUSTER)

    assert (fleet.call(), "unhold --context=staging" in fleet.said) == (4, True)


def test_abandoned_rollout_only_starts_over_under_a_new_name(fleet):
    fleet.call(*STAGES)
    fleet.decide("staging", HoldState.ABANDONED)
    fleet.decide("prod", HoldState.CONTINUED)
    fleet.clock.sleep(HOUR_S)

    assert [fleet.call(approve=["prod"]), fleet.call(), fleet.call(by="bob"), fleet.call(label="2")] == [20, 20, 20, 4]
    assert fleet.started == ["staging", "staging"]


@pytest.mark.parametrize("name", ["staging", "prod"])
def test_nothing_starts_while_a_hold_could_be_hidden(fleet, name):
    fleet.call(*STAGES)
    fleet.clock.sleep(HOUR_S)
    fleet[name].records.before = failing_with(ApiUnreachable)

    assert (fleet.call(approve=["prod"]), fleet.started) == (20, ["staging"])


def test_role_of_an_earlier_release_still_works_on_one_machine(fleet):
    fleet["a"].records.before = fleet["b"].records.before = failing_with(ApiForbidden)

    assert (fleet.call(stage("a"), stage("b")), "--for hold" in fleet.said) == (0, True)


def test_values_of_variables_stay_out_of_the_clusters(fleet):
    fleet.call(*STAGES, release="hunter2")

    [mark] = marks_in(fleet["staging"].records.read())
    assert "hunter2" not in f"{mark} {record_in(mark)}"


def test_hook_hears_of_each_change_once_and_of_success_only_at_the_end(fleet, tmp_path, monkeypatch):
    monkeypatch.setenv(
        "ORCHESTRATOR_ON_END",
        f"test $KUBECONFIG = /dev/null\necho $ORCHESTRATOR_ROLLOUT_STATE:$ORCHESTRATOR_OUTCOME >> {tmp_path}/told",
    )
    fleet.stages = STAGES
    assert [fleet.call(approve=["prod"]), fleet.call(approve=["prod"])] == [20, 20]

    for is_failing, approve in ((False, []), (True, []), (False, []), (False, []), (False, ["prod"])):
        fleet["staging"].is_failing = is_failing
        fleet.call(approve=approve)
        fleet.call(by="bob")
        fleet.clock.sleep(HOUR_S)

    assert (tmp_path / "told").read_text().split() == [
        "refused:failed", "waiting:paused", "unhealthy:failed", "waiting:paused", "approval:paused", "finished:ok",
    ]  # fmt: skip
    metrics = (tmp_path / "ann/rollout.prom").read_text().splitlines()
    assert [line.rpartition(",")[2] for line in metrics if line.endswith("} 1")] == ['state="finished"} 1']


def test_fresh_machines_report_the_same_refusal_once_and_then_the_recovery(fleet, tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRATOR_ON_END", f"echo $ORCHESTRATOR_ROLLOUT_STATE >> {tmp_path}/told")
    fleet.call(*STAGES)
    fleet["prod"].records.before = failing_with(ApiUnreachable)

    assert [fleet.call(by="ci-1"), fleet.call(by="ci-2")] == [20, 20]
    fleet["prod"].records.before = lambda: None
    fleet.call(by="ci-3")

    assert (tmp_path / "told").read_text().split() == ["waiting", "refused", "waiting"]


def test_stopped_run_resumes_once_the_earlier_records_are_readable_again(fleet):
    def restore_access():
        fleet["staging"].records.before = lambda: None

    fleet["a"].outcomes = [RunState.PAUSED, RunState.STOPPED]
    fleet["b"].outcomes = [RunState.PAUSED]
    fleet.call(stage("staging"), stage("a", "b"))
    fleet["b"].outcomes = [RunState.RUNNING]
    fleet.call()
    fleet["staging"].records.before = failing_with(ApiUnreachable)
    fleet.on_sample = lambda _: restore_access()  # too late for `a`, but attaching to `b` reads the records again
    fleet.started.clear()

    assert (fleet.call(), fleet.started) == (0, ["b", "a"])
