"""What each action decides on the facts that it may find."""

import pytest

from orchestrator.drain.cordon import Cordon, RestoreScheduling, Uncordon, describe_cordon
from orchestrator.drain.steps import Drain
from orchestrator.engine.plan import Blocked, Done, Needed
from tests.fakes.steps import step

CORDON, UNCORDON, RESTORE = Cordon(), Uncordon(), RestoreScheduling()
SCHEDULABLE = {"unschedulable": False, "owner": None, "reason": None, "run": None}
UNOWNED = {**SCHEDULABLE, "unschedulable": True}
ANNS = {"unschedulable": True, "owner": "ann@pc", "reason": "disk", "run": "run-7"}
WITHOUT_REASON = {**ANNS, "reason": ""}


def drain(*, previous=(), unschedulable=True, **found):
    action = Drain(make_workers=None, clock=None)
    nothing = {
        "evict": [],
        "refused": {},
        "waits": {},
        "returning": {},
        "flags": [],
        "remedies": [],
        "notes": [],
        "without": {},
    }
    now = {"unschedulable": unschedulable, **nothing, **found}
    return action.decide(now, step("node.drain", "n1", cordon="0/n1/node.cordon"), {key: {} for key in previous})


@pytest.mark.parametrize(
    ("now", "decision"),
    [
        (SCHEDULABLE, Needed("no new pods from then on")),
        (UNOWNED, Done("already cordoned by another tool, no owner recorded")),
        (ANNS, Done("already cordoned by ann@pc (disk)")),
        (WITHOUT_REASON, Done("already cordoned by ann@pc")),
    ],
)
def test_a_cordon_is_needed_only_where_there_is_none_whoever_made_it(now, decision):
    assert CORDON.decide(now, step("node.cordon", "n1", owner="bob@pc", reason=""), {}) == decision


@pytest.mark.parametrize(
    ("now", "owner", "force", "decision"),
    [
        (SCHEDULABLE, "bob@pc", False, Done("takes new pods already")),
        ({**ANNS, "unschedulable": False}, "bob@pc", False, Done("takes new pods already")),
        (UNOWNED, "bob@pc", False, Needed("cordoned by another tool, no owner recorded")),
        (ANNS, "ann@pc", False, Needed("cordoned by ann@pc (disk)")),
        (ANNS, "bob@pc", True, Needed("cordoned by ann@pc (disk)")),
        (
            ANNS,
            "bob@pc",
            False,
            Blocked("n1 is cordoned by ann@pc (disk)", "ask them, or `orchestrator uncordon n1 --force-owner`"),
        ),
    ],
)
def test_another_owners_cordon_is_undone_only_by_force(now, owner, force, decision):
    assert UNCORDON.decide(now, step("node.uncordon", "n1", owner=owner, force_owner=force), {}) == decision


@pytest.mark.parametrize(
    ("now", "found_unschedulable", "decision"),
    [
        (SCHEDULABLE, False, Done("takes new pods already")),
        (ANNS, False, Needed("cordoned by that run")),
        (ANNS, True, Done(f"that run found it {describe_cordon(ANNS)}; `orchestrator uncordon n1` undoes that")),
        ({**ANNS, "run": "run-8"}, False, Done("left alone: cordoned by ann@pc (disk), not by that run")),
        (UNOWNED, False, Done("left alone: cordoned by another tool, no owner recorded, not by that run")),
    ],
)
def test_only_the_runs_own_cordon_is_put_back(now, found_unschedulable, decision):
    asked = step("node.restore_scheduling", "n1", of_run="run-7", found_unschedulable=found_unschedulable)

    assert RESTORE.decide(now, asked, {}) == decision


def test_a_drain_is_done_when_nothing_is_left_to_evict():
    assert drain() == Done("0 pods to evict")


@pytest.mark.parametrize(("evict", "why"), [(["a/p"], "1 pod to evict"), (["a/p", "a/q"], "2 pods to evict")])
def test_a_drain_that_left_pods_is_applied_again(evict, why):
    assert drain(evict=evict) == Needed(why, again=True)


def test_a_drain_waits_for_the_cordon_of_its_own_plan():
    found = drain(evict=["a/p"], unschedulable=False)

    assert isinstance(found, Blocked)
    assert (found.until, found.then) == ("0/n1/node.cordon", "1 pod to evict")
    assert "orchestrator cordon n1" in found.remedy


def test_a_node_without_pods_that_takes_new_ones_is_not_drained():
    assert isinstance(drain(unschedulable=False), Blocked)


@pytest.mark.parametrize("unschedulable", [True, False])
def test_one_pod_that_may_not_go_blocks_the_drain_and_no_step_clears_it(unschedulable):
    found = drain(
        evict=["a/p"],
        refused={"b/y": ["no controller"], "a/x": ["has local data", "no controller"]},
        flags=["--delete-emptydir-data", "--force"],
        unschedulable=unschedulable,
    )

    assert isinstance(found, Blocked)
    assert found.until == ""
    assert found.why.splitlines() == [
        "n1 cannot be drained: 2 pods forbid it",
        "  a/x: has local data; no controller",
        "  b/y: no controller",
    ]
    assert found.remedy == "if that is meant, add --delete-emptydir-data --force"


def test_what_somebody_can_mend_forbids_the_start_of_a_drain_and_not_its_end():
    trouble = {"waits": {"a/x": ["covered by 2 budgets"]}, "remedies": ["leave each pod to one budget"]}

    before, meanwhile = drain(**trouble), drain(**trouble, previous=["0/n1/node.cordon"])

    assert isinstance(before, Blocked)
    assert before.remedy == "leave each pod to one budget"
    assert meanwhile == Needed("1 pod to evict", again=True)


def test_a_drain_tells_beforehand_what_will_hold_it_up():
    found = drain(evict=["a/x"], notes=["budget a/x can never allow one"], without={"its kubelet": "it is away"})

    assert found.why == "1 pod to evict; without its kubelet: it is away; budget a/x can never allow one"
