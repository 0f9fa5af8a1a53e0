"""Defragmentation, compaction and clearing an alarm: the decisions and their order."""

import pytest

from orchestrator.commands.etcd import plan as planner
from orchestrator.commands.etcd.steps import Compact, Defragment, DisarmAlarms
from orchestrator.engine.plan import Blocked, Done, Needed
from tests.fakes import steps
from tests.fakes.steps import decision_of

MB = 1_000_000


def step(action="etcd.defragment", **params):
    given = {"share": 0.5, "bytes": 64 * MB, "always": False, "members": ["cp-1", "cp-2"], **params}
    return steps.step(action, step_id="1/cp-1/x", **given)


def sizes(size_mb, in_use_mb, *, troubles=(), at=None):
    return {"size": size_mb * MB, "in_use": in_use_mb * MB, "troubles": list(troubles), "at": at}


@pytest.mark.parametrize(
    ("size_mb", "in_use_mb", "needed"),
    [
        (100, 100, False),
        (100, 30, True),  # 70 of 100 are unused
        (100, 60, False),  # less than half
        (80, 20, False),  # 60 MB are too few to matter
        (1000, 400, True),
    ],
)
def test_a_member_is_defragmented_only_where_much_is_unused(size_mb, in_use_mb, needed):
    decision = decision_of(Defragment(), sizes(size_mb, in_use_mb), step(), {})

    assert isinstance(decision, Needed if needed else Done)


def test_a_member_is_not_touched_while_another_is_unhealthy():
    decision = decision_of(Defragment(), sizes(100, 10, troubles=["cp-2 does not answer"]), step(), {})

    assert isinstance(decision, Blocked)
    assert "cp-2" in decision.why


def test_health_is_not_required_if_there_is_nothing_to_do():
    assert isinstance(decision_of(Defragment(), sizes(100, 99, troubles=["cp-2 does not answer"]), step(), {}), Done)


def test_unresponsive_member_blocks_defragmentation():
    facts = {**sizes(0, 0), "size": None, "in_use": None}

    assert isinstance(decision_of(Defragment(), facts, step(), {}), Blocked)


def test_member_is_done_although_new_writes_have_freed_pages_since():
    eager = step(share=0.0, bytes=0)
    before, after = sizes(20, 10, at=None), sizes(11, 10, at=1_795_000_000.0)

    assert isinstance(decision_of(Defragment(), after, eager, {eager.id: before}), Done)


def test_forced_defragmentation_runs_once_per_run():
    always = step(always=True)
    before, after = sizes(11, 11, at=None), sizes(1, 1, at=1_795_000_000.0)

    assert isinstance(decision_of(Defragment(), before, always, {}), Needed)
    assert isinstance(decision_of(Defragment(), before, always, {always.id: before}), Needed)
    assert isinstance(decision_of(Defragment(), after, always, {always.id: before}), Done)
    assert isinstance(decision_of(Defragment(), after, always, {always.id: after}), Needed)  # done before this run


@pytest.mark.parametrize(("compacted", "kind"), [(99, Needed), (100, Done), (101, Done), (None, Blocked)])
def test_revisions_are_compacted_up_to_the_one_that_was_planned(compacted, kind):
    assert isinstance(decision_of(Compact(), {"compacted": compacted}, step("etcd.compact", revision=100), {}), kind)


ALARM = "NOSPACE on member 8e9e05c52164694d"


@pytest.mark.parametrize(
    ("alarms", "share", "kind"),
    [([], 0.1, Done), ([], 2.0, Done), ([ALARM], 0.5, Needed), ([ALARM], 0.96, Blocked), ([ALARM], 1.8, Blocked)],
)
def test_an_alarm_is_cleared_only_where_it_would_not_come_back_at_once(alarms, share, kind):
    decision = decision_of(
        DisarmAlarms(), {"alarms": alarms, "share": share}, step("etcd.disarm", after="1/cp-2/x"), {}
    )

    assert isinstance(decision, kind)
    if kind is Blocked:
        assert decision.unblocked_by == "1/cp-2/x"  # what makes room may clear it
        assert "--quota-backend-bytes" in decision.remedy


CORRUPT_ALARM = "CORRUPT on member 8e9e05c52164694d"


def test_disarm_keeps_a_corrupt_alarm_that_was_raised_after_planning():
    (disarm,) = planner.disarm(["cp-1"], revision=77).steps_of(DisarmAlarms.Params)

    decision = decision_of(DisarmAlarms(), {"alarms": [ALARM, CORRUPT_ALARM], "share": 0.1}, disarm, {})

    assert isinstance(decision, Blocked)
    assert CORRUPT_ALARM in decision.why
    assert isinstance(decision_of(DisarmAlarms(), {"alarms": [ALARM], "share": 0.1}, disarm, {}), Needed)


def test_corrupt_alarm_of_a_replaced_member_is_cleared_regardless_of_the_quota():
    decision = decision_of(DisarmAlarms(), {"alarms": [CORRUPT_ALARM], "share": 0.96}, step("etcd.disarm"), {})

    assert isinstance(decision, Needed)


def flat(plan):
    return [[(s.node, s.action) for lane in wave.lanes for s in lane.steps] for wave in plan.waves]


def test_members_are_defragmented_one_after_another_in_the_order_given():
    plan = planner.defragment(["cp-2", "cp-3", "cp-1"], share=0.5, min_bytes=64 * MB)

    assert flat(plan) == [[(node, "etcd.defragment")] for node in ("cp-2", "cp-3", "cp-1")]


def test_the_alarm_is_cleared_after_every_member_was_compacted_and_defragmented():
    plan = planner.disarm(["cp-2", "cp-1"], revision=77)

    assert flat(plan) == [
        [("cp-2", "etcd.compact")],
        [("cp-2", "etcd.defragment")],
        [("cp-1", "etcd.defragment")],
        [("cp-2", "etcd.disarm")],
    ]
    ids = [s.id for s in plan.steps()]
    assert list(plan.steps())[-1].params.after == ids[-2]
    assert len(set(ids)) == len(ids)
