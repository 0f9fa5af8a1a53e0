"""Whatever operators and timers do, no later stage gets a change that the earlier ones have not soaked and still have.

The clusters keep their own account of what they run and when they were seen healthy. It never uses the records.
"""

import itertools
import re
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule, run_state_machine_as_test

from orchestrator.commands.play.rollout.model import RunState
from orchestrator.errors import ApiUnreachable
from orchestrator.maintenance.runs.holds.model import HoldState
from tests.fakes.crash import Crash
from tests.fakes.fleet import HOUR_S, FakeFleet, stage
from tests.fakes.matrix import WHOLE

STAGES = stage("dev", soak="1h"), stage("staging", soak="1h"), stage("prod-1", "prod-2", approval=True)
EARLIER = {"dev": [], "staging": ["dev"], "prod-1": ["dev", "staging"], "prod-2": ["dev", "staging"]}
CLUSTERS = st.sampled_from(list(EARLIER))
OPERATORS = st.sampled_from(["ann", "ann", "ann", "bob", "fresh"])


class Rollouts(RuleBasedStateMachine):
    def __init__(self):
        super().__init__()
        self.fleet = fleet = FakeFleet(Path(tempfile.mkdtemp()))
        fleet.on_run, fleet.on_sample = self.check_run, self.note_sample
        self.has, self.release_of, self.healthy_since, self.soaked = {}, {}, {}, set()
        self.faults, self.requests_left, self.runners = {}, None, itertools.count()
        self.is_held = self.is_approved = False
        for name in EARLIER:
            fleet[name].records.before = self.count_request
        fleet.call(*STAGES)

    def count_request(self):
        if self.requests_left is not None:
            self.requests_left -= 1
            if self.requests_left < 0:
                raise self.breakage

    def note_sample(self, name):
        now = self.fleet.clock.wall()
        # A call that is about to die cannot record what it sees.
        if self.fleet[name].is_failing and self.requests_left is None:
            self.healthy_since.pop(name, None)
        elif name in self.has and now - self.healthy_since.setdefault(name, now) >= HOUR_S:
            self.soaked.add(name)

    def check_run(self, cluster, run):
        name = cluster.name
        release = self.release_of.setdefault(run, cluster.environment["release"])  # a run keeps its playbook
        assert not self.is_held
        assert self.is_approved or not name.startswith("prod")
        for earlier in EARLIER[name]:
            assert (self.has.get(earlier), earlier in self.soaked) == (release, True)
            assert not self.fleet[earlier].is_failing
        self.forget(name)
        outcome = self.faults.pop(name, RunState.FINISHED)
        if outcome is Crash:
            raise Crash
        self.fleet[name].outcomes = [outcome]
        if outcome is RunState.FINISHED:
            self.has[name] = release

    def forget(self, name):
        self.has.pop(name, None)
        self.healthy_since.pop(name, None)
        self.soaked.discard(name)

    def call(self, by, **flags):
        with suppress(Crash):
            return self.fleet.call(by=f"ci-{next(self.runners)}" if by == "fresh" else by, **flags)

    @rule(by=OPERATORS, pause_s=st.sampled_from([HOUR_S, HOUR_S, 60]), approves=st.booleans())
    def timer(self, by, pause_s, approves):
        self.fleet.clock.sleep(pause_s)
        self.is_approved |= approves
        self.call(by, approve=["prod-1"] if approves else [])

    @rule(
        by=OPERATORS,
        requests=st.integers(0, 25),
        breakage=st.sampled_from([Crash(), ApiUnreachable("down", remedy="wait")]),
    )
    def call_that_is_killed_or_loses_the_network(self, by, requests, breakage):
        self.requests_left, self.breakage = requests, breakage
        self.timer(by, HOUR_S, approves=False)
        self.requests_left = None

    @rule(by=OPERATORS, name=CLUSTERS)
    def retry(self, by, name):
        self.call(by, retry=[name])

    @rule(name=CLUSTERS, outcome=st.sampled_from([RunState.FAILED, RunState.PAUSED, RunState.STOPPED, Crash]))
    def next_run_does_not_finish(self, name, outcome):
        self.faults[name] = outcome
        self.timer("ann", HOUR_S, approves=True)

    @precondition(lambda self: "prod-2" not in self.has)  # after that, an edit may be a new rollout
    @rule(release=st.sampled_from("12"))
    def edit(self, release):
        self.fleet.playbook["vars"]["release"] = release

    @rule(name=CLUSTERS)
    def undo(self, name):
        if name in self.has:
            self.fleet.undo(name)
            self.forget(name)

    @rule(name=CLUSTERS)
    def break_or_repair(self, name):
        self.fleet[name].is_failing ^= True

    @rule(name=CLUSTERS)
    def hold_or_continue(self, name):
        self.is_held ^= True
        self.fleet.decide(name, HoldState.HELD if self.is_held else HoldState.CONTINUED)

    def teardown(self):
        """Once everything is repaired, the hints lead to the end. A rollout that never starts anything fails here."""
        self.faults, self.is_held, self.is_approved, self.requests_left = {}, False, True, None
        self.fleet.decide("dev", HoldState.CONTINUED)
        for member in self.fleet.values():
            member.is_failing = False
        try:
            for _ in range(8):
                self.fleet.clock.sleep(HOUR_S)
                hinted = re.findall(r"--retry\s+([\w-]+)", self.fleet.said)
                if self.call("ann", approve=["prod-1"], retry=hinted) == 0:
                    return
            pytest.fail(self.fleet.said)
        finally:
            shutil.rmtree(self.fleet.directory)


@pytest.mark.matrix
def test_later_stages_only_get_what_the_earlier_ones_have_soaked_and_still_have():
    how = settings(
        max_examples=150 if WHOLE else 3,
        stateful_step_count=25,
        deadline=None,
        derandomize=True,
        suppress_health_check=list(HealthCheck),
    )
    run_state_machine_as_test(Rollouts, settings=how)
