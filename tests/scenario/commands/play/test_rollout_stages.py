"""What a rollout starts, and when. The runs of its clusters are scripted."""

import threading
from dataclasses import replace
from pathlib import Path

import pytest

from orchestrator.commands.play.rollout import output
from orchestrator.commands.play.rollout.health import HealthSample, build_sample
from orchestrator.commands.play.rollout.model import ClusterRun, FleetRollout, RolloutCluster, RunState
from orchestrator.commands.play.rollout.record import ClusterRecord, locked_record, open_journal
from orchestrator.commands.play.rollout.stages import StageRunner
from orchestrator.engine import runs
from orchestrator.engine.stopping import Stop
from orchestrator.errors import ApiUnreachable
from orchestrator.maintenance.checks.model import CheckResult, HealthCheck
from orchestrator.maintenance.fleet.model import FleetCluster, FleetStage
from orchestrator.maintenance.verification.facts import ClusterHealth, WorkloadHealth
from tests.fakes.crash import Crash
from tests.fakes.time import FakeClock

HOUR_S = 3600.0


class Clusters:
    """The executor and the health of a rollout's clusters. `outcomes` has what the next runs of a cluster do."""

    def __init__(self):
        self.on_sample = lambda: None
        self.ready_pods = 2
        self.clock, self.stop = FakeClock(wall=1_795_003_200.0), Stop()  # a Wednesday, 12:00 UTC
        self.found, self.outcomes, self.problems, self.windows, self.started = {}, {}, {}, {}, []

    def sample(self, cluster):
        self.on_sample()
        health = ClusterHealth(workloads={"Deployment shop/web": WorkloadHealth(self.ready_pods, 2)})
        return HealthSample(dict(self.problems.get(cluster.name, {})), health=health)

    def states(self):
        return dict(self.found)

    def run(self, cluster, identity, show, stop):
        self.started.append(cluster.name)
        self.found[cluster.name] = ClusterRun(RunState.STOPPED)
        outcome = (self.outcomes.get(cluster.name) or [RunState.FINISHED]).pop(0)
        self.found[cluster.name] = ClusterRun(outcome() if callable(outcome) else outcome, f"run-{cluster.name}")
        return self.found[cluster.name]

    def call(self, *stages, retried=(), approved=()):
        """Return the exit code of one call."""
        names = [name for stage in stages for name in stage.clusters]
        clusters = {
            name: RolloutCluster(FleetCluster(name, name), {}, self.windows.get(name, ""), ()) for name in names
        }
        rollout = FleetRollout("key", "roll out", Path(), clusters, stages, ())
        with locked_record("key") as file:
            for name in names:
                record = file.record.clusters.setdefault(name, ClusterRecord(identity=name))
                record.approved_by = "ops" if name in approved else record.approved_by
            with open_journal(rollout, file, {runs.ROLLOUT: ("key", "")}, self.clock.wall) as journal:
                runner = StageRunner(
                    rollout=rollout, executor=self, file=file, journal=journal, clock=self.clock, stop=self.stop,
                    sample_health=self.sample, log=lambda *_: None,
                )  # fmt: skip
                self.standing = runner.advance(retried)
        self.rows = output.rows_of(rollout, self.standing)
        return output.verdict(self.standing, stopped=self.stop.soft).exit_code


@pytest.fixture
def clusters(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return Clusters()


def stage(*names, **more):
    return FleetStage(names[0], names, **more)


def test_soak_starts_over_after_a_problem(clusters):
    stages, codes = (stage("a", soak_s=2 * HOUR_S), stage("b")), []

    for problems in ({}, {"alert": "firing"}, {}, {}, {}):
        assert "b" not in clusters.started
        clusters.problems["a"] = problems
        codes.append(clusters.call(*stages))
        clusters.clock.sleep(HOUR_S)

    assert (codes, clusters.started) == ([4, 20, 4, 4, 0], ["a", "b"])


def test_workload_without_ready_pods_holds_the_soak(clusters):
    stages, codes = (stage("a", soak_s=HOUR_S), stage("b")), []

    for ready in (2, 1, 0):
        clusters.ready_pods = ready
        codes.append(clusters.call(*stages))

    assert (codes, clusters.started) == ([4, 4, 20], ["a"])


def test_problem_from_before_the_run_only_counts_after_it_has_recovered(clusters):
    stages, codes = (stage("a", soak_s=HOUR_S),), []

    for problems in ({"alert": "firing"}, {}, {"alert": "firing"}):
        clusters.problems["a"] = problems
        codes.append(clusters.call(*stages))

    assert codes == [4, 4, 20]


def test_earlier_stage_must_still_be_healthy_when_the_approval_comes(clusters):
    stages = stage("a"), stage("b", approval=True)
    assert clusters.call(*stages) == 4
    clusters.problems["a"] = {"alert": "firing"}

    assert (clusters.call(*stages, approved=["b"]), clusters.started) == (20, ["a"])


def test_failure_starts_nothing_new_and_interrupts_nothing(clusters):
    both_run = threading.Barrier(2, timeout=60)

    def ends(state):
        def run():
            both_run.wait()
            return state

        return run

    stages = (stage("a", "b", parallel=2), stage("c"))
    clusters.outcomes = {"a": [ends(RunState.FAILED)], "b": [ends(RunState.FINISHED)]}

    assert [clusters.call(*stages), clusters.call(*stages)] == [11, 11]
    assert [row.state for row in clusters.rows] == ["failed", "finished", "pending"]
    assert (clusters.call(*stages, retried=["a"]), clusters.started[2:]) == (0, ["a", "c"])


def unreachable():
    raise ApiUnreachable("no route", remedy="wait")


@pytest.mark.parametrize("outcome", [RunState.REFUSED, RunState.STOPPED, unreachable])
def test_run_that_did_not_fail_is_tried_again_before_any_other_starts(clusters, outcome):
    clusters.outcomes["a"] = [outcome, outcome]

    codes = [clusters.call(stage("a", "b")) for _ in range(3)]

    assert (codes, clusters.started) == ([20, 20, 0], ["a", "a", "a", "b"])


def test_closed_window_holds_up_only_its_cluster_and_the_later_stages(clusters, screen):
    stages = stage("a", "b", "c"), stage("d")
    clusters.windows = {"a": "sat 22:00-04:00 UTC", "b": "daily 11:00-13:00 UTC"}
    clusters.outcomes["b"] = [lambda: clusters.clock.sleep(HOUR_S) or RunState.PAUSED]

    assert [clusters.call(*stages), clusters.call(*stages)] == [4, 4]

    assert clusters.started == ["b", "c"]
    assert output.table(clusters.rows, wide=False) == screen


def test_killed_call_resumes_its_run_even_outside_the_window(clusters):
    def crash():
        raise Crash

    clusters.windows["a"], clusters.outcomes["a"] = "daily 11:00-13:00 UTC", [crash]
    with pytest.raises(Crash):
        clusters.call(stage("a"))
    clusters.clock.sleep(2 * HOUR_S)

    assert (clusters.call(stage("a")), clusters.started) == (0, ["a", "a"])


def test_request_to_stop_starts_nothing_new(clusters):
    clusters.outcomes["a"] = [lambda: clusters.stop.request() or RunState.FINISHED]

    assert (clusters.call(stage("a", "b")), clusters.started) == (130, ["a"])


def test_finished_cluster_is_not_repeated_after_its_run_was_removed(clusters):
    clusters.call(stage("a"))
    clusters.found.clear()
    runs.retain(0)

    assert (clusters.call(stage("a")), clusters.started) == (0, ["a"])


def test_clusters_can_be_removed_and_added_during_a_rollout(clusters):
    first, last = stage("a", "b"), stage("c", approval=True)
    clusters.outcomes["a"] = [RunState.FAILED]
    assert clusters.call(first, last) == 11

    assert clusters.call(stage("b"), last, approved=["c"]) == 0
    assert clusters.call(stage("b"), replace(last, clusters=("c", "d"))) == 4

    assert (clusters.started, clusters.standing.to_approve) == (["a", "b", "c"], "c")


def test_request_to_stop_during_the_health_sample_starts_nothing(clusters):
    clusters.on_sample = clusters.stop.request

    assert (clusters.call(stage("a")), clusters.started) == (130, [])


def test_refused_start_does_not_end_the_soak_of_the_earlier_stage(clusters):
    clusters.outcomes["b"] = [RunState.REFUSED]
    clusters.call(stage("a"), stage("b"))
    clusters.problems["a"] = {"alert": "firing"}

    assert (clusters.call(stage("a"), stage("b")), clusters.started) == (20, ["a", "b"])


@pytest.mark.parametrize("state", [RunState.REFUSED, RunState.PAUSED])
def test_failure_also_holds_up_runs_that_were_refused_or_paused(clusters, state):
    clusters.found = {"a": ClusterRun(state, "run-a"), "b": ClusterRun(RunState.FAILED, "run-b")}

    assert (clusters.call(stage("a", "b")), clusters.started) == (11, [])


def test_run_that_somebody_has_resumed_by_hand_holds_up_the_next(clusters):
    clusters.found["a"], clusters.outcomes["a"] = ClusterRun(RunState.RUNNING, "run-a"), [RunState.RUNNING]

    assert (clusters.call(stage("a", "b")), clusters.started) == (4, ["a"])


def test_failed_run_can_be_retried_behind_a_cluster_that_was_added(clusters):
    clusters.outcomes["b"] = [RunState.FAILED]
    clusters.call(stage("a"), stage("b"))

    codes = [clusters.call(stage("a", "new"), stage("b"), retried=["b"]) for _ in range(2)]

    assert (codes, clusters.started) == ([4, 0], ["a", "b", "b", "new"])


def soak_with_alerts(clusters, **found):
    result = CheckResult(HealthCheck("alerts", alertmanager="http://a"), **found)
    clusters.sample = lambda _: build_sample({}, [result], None)
    return clusters.call(stage("a", soak_s=HOUR_S))


def test_alert_that_was_recorded_by_fingerprint_stays_known_across_a_gap(clusters):
    assert soak_with_alerts(clusters, problems={"f1": "firing"}) == 4
    assert soak_with_alerts(clusters, problems={"job": "firing"}, fingerprints={"f1": "job"}) == 4
    assert soak_with_alerts(clusters) == 4
    assert soak_with_alerts(clusters, problems={"job": "firing"}, fingerprints={"f2": "job"}) == 4


def test_dead_prometheus_holds_the_soak(clusters):
    codes = [soak_with_alerts(clusters, has_watchdog=firing) for firing in (True, False, False, True)]

    assert codes == [4, 20, 20, 4]
