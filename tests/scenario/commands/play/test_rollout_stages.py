"""What a rollout starts, and when. The runs of its clusters are scripted."""

import shutil
import threading

import pytest

from orchestrator.cli.options import Output
from orchestrator.commands.play.rollout.model import ClusterRun, RunState
from orchestrator.errors import ApiUnreachable
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from tests.fakes.crash import Crash
from tests.fakes.fleet import HOUR_S, stage
from tests.fakes.screens import stable


def test_soak_starts_over_after_a_problem(fleet):
    stages, codes = (stage("a", soak="2h"), stage("b")), []

    for is_failing in (False, True, False, False, False):
        assert "b" not in fleet.started
        fleet["a"].is_failing = is_failing
        codes.append(fleet.call(*stages))
        fleet.clock.sleep(HOUR_S)

    assert (codes, fleet.started) == ([4, 20, 4, 4, 0], ["a", "b"])


def test_workload_without_ready_pods_holds_the_soak(fleet):
    stages, codes = (stage("a", soak="1h"), stage("b")), []

    for ready in (2, 1, 0):
        fleet["a"].ready_pods = ready
        codes.append(fleet.call(*stages))

    assert (codes, fleet.started) == ([4, 4, 20], ["a"])


def test_problem_from_before_the_run_only_counts_after_it_has_recovered(fleet):
    stages, codes = (stage("a", soak="1h"),), []

    for is_failing in (True, False, True):
        fleet["a"].is_failing = is_failing
        codes.append(fleet.call(*stages))

    assert codes == [4, 4, 20]


def test_earlier_stage_must_still_be_healthy_when_the_approval_comes(fleet):
    stages = stage("a"), stage("b", approval=True)
    assert fleet.call(*stages) == 4
    fleet["a"].is_failing = True

    assert (fleet.call(*stages, approve=["b"]), fleet.started) == (20, ["a"])


def test_failure_starts_nothing_new_and_interrupts_nothing(fleet):
    both_run = threading.Barrier(2, timeout=60)

    def ends(state):
        def run():
            both_run.wait()
            return state

        return run

    stages = (stage("a", "b", parallel=2), stage("c"))
    fleet["a"].outcomes, fleet["b"].outcomes = [ends(RunState.FAILED)], [ends(RunState.FINISHED)]

    assert [fleet.call(*stages), fleet.call(*stages)] == [11, 11]
    assert [row["state"] for row in fleet.rows.values()] == ["failed", "finished", "pending"]
    assert (fleet.call(*stages, retry=["a"]), fleet.started[2:]) == (0, ["a", "c"])


def unreachable():
    raise ApiUnreachable("no route", remedy="wait")


@pytest.mark.parametrize("outcome", [RunState.REFUSED, RunState.STOPPED, unreachable])
def test_run_that_did_not_fail_is_tried_again_before_any_other_starts(fleet, outcome):
    fleet["a"].outcomes = [outcome, outcome]

    codes = [fleet.call(stage("a", "b")) for _ in range(3)]

    assert (codes, fleet.started) == ([20, 20, 0], ["a", "a", "a", "b"])


def test_closed_window_holds_up_only_its_cluster_and_the_later_stages(fleet, screen):
    stages = stage("a", "b", "c"), stage("d")
    fleet["a"].entry, fleet["b"].entry = {"window": "sat 22:00-04:00 UTC"}, {"window": "daily 11:00-13:00 UTC"}
    fleet["b"].outcomes = [lambda: fleet.clock.sleep(HOUR_S) or RunState.PAUSED]

    assert fleet.call(*stages, output=Output.TABLE) == 4
    first = fleet.said
    assert fleet.call() == 4

    assert fleet.started == ["b", "c"]
    assert stable(first) == screen


def test_killed_call_resumes_its_run_even_outside_the_window(fleet):
    def crash():
        raise Crash

    fleet["a"].entry["window"], fleet["a"].outcomes = "daily 11:00-13:00 UTC", [crash]
    with pytest.raises(Crash):
        fleet.call(stage("a"))
    fleet.clock.sleep(2 * HOUR_S)

    assert (fleet.call(stage("a")), fleet.started) == (0, ["a", "a"])


def test_request_to_stop_starts_nothing_new(fleet):
    fleet["a"].outcomes = [lambda: fleet.stop.request() or RunState.FINISHED]

    assert (fleet.call(stage("a", "b")), fleet.started) == (130, ["a"])


def test_finished_cluster_is_not_repeated_after_its_run_was_removed(fleet):
    fleet.call(stage("a"))
    fleet.journals.clear()
    shutil.rmtree(fleet.directory / "ann/orchestrator/runs")

    assert (fleet.call(stage("a")), fleet.started) == (0, ["a"])


def test_clusters_can_be_removed_and_added_during_a_rollout(fleet):
    first, last = stage("a", "b"), stage("c", approval=True)
    fleet["a"].outcomes = [RunState.FAILED]
    assert fleet.call(first, last) == 11

    assert fleet.call(stage("b"), last, approve=["c"]) == 0
    assert fleet.call(stage("b"), stage("c", "d", approval=True)) == 4

    assert (fleet.started, fleet.result["state"]) == (["a", "b", "c"], "approval")


def test_request_to_stop_during_the_health_sample_starts_nothing(fleet):
    fleet.on_sample = lambda name: name == "b" and fleet.started and fleet.stop.request()

    assert (fleet.call(stage("a", "b")), fleet.started) == (130, ["a"])


def test_refused_start_does_not_end_the_soak_of_the_earlier_stage(fleet):
    fleet["b"].outcomes = [RunState.REFUSED]
    fleet.call(stage("a"), stage("b"))
    fleet["a"].is_failing = True

    assert (fleet.call(stage("a"), stage("b")), fleet.started) == (20, ["a", "b"])


@pytest.mark.parametrize("state", [RunState.REFUSED, RunState.PAUSED])
def test_failure_also_holds_up_runs_that_were_refused_or_paused(fleet, state):
    fleet.call(stage("a", "b", approval=True))
    fleet.journals["ann", fleet.key] = {"a": ClusterRun(state, "run-a"), "b": ClusterRun(RunState.FAILED, "run-b")}

    assert (fleet.call(stage("a", "b")), fleet.started) == (11, [])


def test_run_that_somebody_has_resumed_by_hand_holds_up_the_next(fleet):
    fleet["a"].outcomes = [RunState.RUNNING]

    assert (fleet.call(stage("a", "b")), fleet.started) == (4, ["a"])


def test_failed_run_can_be_retried_behind_a_cluster_that_was_added(fleet):
    fleet["b"].outcomes = [RunState.FAILED]
    fleet.call(stage("a"), stage("b"))

    codes = [fleet.call(stage("a", "new"), stage("b"), retry=["b"]) for _ in range(2)]

    assert (codes, fleet.started) == ([4, 0], ["a", "b", "b", "new"])


def soak_with_alerts(fleet, **found):
    fleet["a"].alerts = CheckResult(HealthCheck("alerts", alertmanager="http://a"), **found)
    return fleet.call(stage("a", soak="1h"))


def test_alert_that_was_recorded_by_fingerprint_stays_known_across_a_gap(fleet):
    assert soak_with_alerts(fleet, problems={"f1": "firing"}) == 4
    assert soak_with_alerts(fleet, problems={"job": "firing"}, fingerprints={"f1": "job"}) == 4
    assert soak_with_alerts(fleet) == 4
    assert soak_with_alerts(fleet, problems={"job": "firing"}, fingerprints={"f2": "job"}) == 4


def test_dead_prometheus_holds_the_soak(fleet):
    codes = [soak_with_alerts(fleet, has_watchdog=firing) for firing in (True, False, False, True)]

    assert codes == [4, 20, 20, 4]
