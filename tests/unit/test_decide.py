"""What each action decides on the facts that it may find."""

import pytest

from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.maintenance.drain.cordon_steps import Cordon, Uncordon, UndoCordon
from orchestrator.maintenance.drain.steps import Drain
from tests.fakes.steps import decision_of, step

CORDON, UNCORDON, RESTORE = Cordon(), Uncordon(), UndoCordon()
SCHEDULABLE = {"unschedulable": False, "owner": None, "reason": None, "run": None}
UNOWNED = {**SCHEDULABLE, "unschedulable": True}
ANNS = {"unschedulable": True, "owner": "ann@pc", "reason": "disk", "run": "run-7"}
WITHOUT_REASON = {**ANNS, "reason": ""}


def drain(*, previous=(), unschedulable=True, **found):
    action = Drain()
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
    facts = {"unschedulable": unschedulable, **nothing, **found}
    return decision_of(
        action, facts, step("node.drain", "n1", cordon="0/n1/node.cordon"), {key: {} for key in previous}
    )


@pytest.mark.parametrize(
    ("facts", "decision"),
    [
        (SCHEDULABLE, Needed),
        (UNOWNED, Done),
        (ANNS, Done),
        (WITHOUT_REASON, Done),
    ],
)
def test_cordon_is_only_needed_if_the_node_has_none_from_any_owner(facts, decision):
    assert isinstance(decision_of(CORDON, facts, step("node.cordon", "n1", owner="bob@pc", reason=""), {}), decision)


@pytest.mark.parametrize(
    ("facts", "owner", "force", "decision"),
    [
        (SCHEDULABLE, "bob@pc", False, Done),
        ({**ANNS, "unschedulable": False}, "bob@pc", False, Done),
        (UNOWNED, "bob@pc", False, Needed),
        (ANNS, "ann@pc", False, Needed),
        (ANNS, "bob@pc", True, Needed),
        (
            ANNS,
            "bob@pc",
            False,
            Blocked,
        ),
    ],
)
def test_another_owners_cordon_is_undone_only_by_force(facts, owner, force, decision):
    assert isinstance(
        decision_of(UNCORDON, facts, step("node.uncordon", "n1", owner=owner, force_owner=force), {}), decision
    )


@pytest.mark.parametrize(
    ("facts", "found_unschedulable", "decision"),
    [
        (SCHEDULABLE, False, Done),
        (ANNS, False, Needed),
        (ANNS, True, Done),
        ({**ANNS, "run": "run-8"}, False, Done),
        (UNOWNED, False, Done),
    ],
)
def test_undo_only_removes_the_runs_own_cordon(facts, found_unschedulable, decision):
    asked = step("node.restore_scheduling", "n1", of_run="run-7", found_unschedulable=found_unschedulable)

    assert isinstance(decision_of(RESTORE, facts, asked, {}), decision)


def test_cordon_of_another_owner_is_reported_with_its_owner_and_the_override():
    blocked = decision_of(UNCORDON, ANNS, step("node.uncordon", "n1", owner="bob@pc", force_owner=False), {})

    assert "ann@pc (disk)" in blocked.why
    assert blocked.with_flags == ("--accept ForeignCordon",)


def test_cordon_from_before_the_run_stays_with_the_command_that_removes_it():
    undo = step("node.restore_scheduling", "n1", of_run="run-7", found_unschedulable=True)

    assert "orchestrator uncordon n1" in decision_of(RESTORE, ANNS, undo, {}).why


def test_a_drain_is_done_when_nothing_is_left_to_evict():
    assert drain() == Done("0 pods to evict")


@pytest.mark.parametrize(("evict", "why"), [(["a/p"], "1 pod to evict"), (["a/p", "a/q"], "2 pods to evict")])
def test_a_drain_that_left_pods_is_applied_again(evict, why):
    assert drain(evict=evict) == Needed(why, again=True)


def test_a_drain_waits_for_the_cordon_of_its_own_plan():
    found = drain(evict=["a/p"], unschedulable=False)

    assert isinstance(found, Blocked)
    assert (found.unblocked_by, found.preview_reason) == ("0/n1/node.cordon", "1 pod to evict")
    assert "orchestrator cordon n1" in found.remedy


def test_empty_node_is_not_drained_until_it_is_cordoned():
    assert isinstance(drain(unschedulable=False), Blocked)


@pytest.mark.parametrize("unschedulable", [True, False])
def test_pod_that_cannot_be_evicted_blocks_the_drain(unschedulable):
    found = drain(
        evict=["a/p"],
        refused={"b/y": ["no controller"], "a/x": ["has local data", "no controller"]},
        flags=["--delete-emptydir-data", "--force"],
        unschedulable=unschedulable,
    )

    assert isinstance(found, Blocked)
    assert found.unblocked_by == ""
    assert found.why.splitlines()[1:] == ["  a/x: has local data; no controller", "  b/y: no controller"]
    assert found.with_flags == ("--delete-emptydir-data", "--force")


def test_fixable_problem_blocks_only_the_start_of_a_drain():
    trouble = {"waits": {"a/x": ["covered by 2 budgets"]}, "remedies": ["leave each pod to one budget"]}

    before, meanwhile = drain(**trouble), drain(**trouble, previous=["0/n1/node.cordon"])

    assert isinstance(before, Blocked)
    assert before.remedy == "leave each pod to one budget"
    assert meanwhile == Needed("1 pod to evict", again=True)


def test_drain_preview_lists_what_will_delay_it():
    found = drain(evict=["a/x"], notes=["budget a/x can never allow one"], without={"its kubelet": "it is away"})

    assert found.why == "1 pod to evict; without its kubelet: it is away; budget a/x can never allow one"
