"""Why budgets keep pods from being evicted."""

import pytest

from orchestrator.drain.budgets import OVERLAP_S, closed, explained, hopeless
from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.selectors import Selector

POD = Pod("shop", "web-1", "u", "n1", "Running", ready=True)
FAILED = "jobs.batch does not implement the scale subresource"


def budget(name="web", **fields):
    return Budget("shop", name, Selector(), **{"allowed": 0, "healthy": 3, "needed": 3, "expected": 3, **fields})


def unready(**fields):
    return Pod("shop", "web-1", "u", "n1", "Running", ready=False, **fields)


def test_a_budget_without_pods_or_with_room_is_not_closed():
    assert closed(budget(allowed=1)) is None
    assert closed(budget(expected=0, healthy=0)) is None


def test_a_budget_with_room_that_somebody_waits_for_is_told_with_its_numbers():
    assert explained(budget(allowed=1, rule="maxUnavailable: 1")) == (
        "budget shop/web (maxUnavailable: 1) allows 1: needs 3 healthy, has 3 of 3"
    )


def test_a_pod_whose_budget_cannot_be_worked_out_is_never_evicted():
    found = hopeless(POD, [budget(failed=FAILED, observed=False)], 0.0)

    assert found.why == (
        f"covered by budget web: its controller cannot work it out, so it can never allow an eviction: {FAILED}"
    )
    assert found.remedy.startswith("budget shop/web: let its selector cover")


def test_budgets_that_have_overlapped_for_long_are_meant_to_and_others_are_not():
    both = [budget("a", created=0.0), budget("b", created=100.0)]

    assert hopeless(POD, both, 100.0 + OVERLAP_S) is None
    assert hopeless(POD, both, 101.0 + OVERLAP_S).why == "covered by 2 budgets (a, b): the API evicts no such pod"


@pytest.mark.parametrize(
    "pod",
    [
        Pod("shop", "web-1", "u", "n1", "Pending", ready=False),
        Pod("shop", "web-1", "u", "n1", "Succeeded", ready=False),
        Pod("shop", "web-1", "u", "n1", "Running", ready=True, deleting_since=1.0),
    ],
)
def test_pods_that_bypass_budgets_go_whatever_these_say(pod):
    assert hopeless(pod, [budget("a"), budget("b", failed=FAILED)], 1e9) is None


def test_a_pod_that_is_not_ready_goes_where_its_budget_always_lets_it():
    assert hopeless(unready(), [budget(failed=FAILED, always_allow_unhealthy=True)], 1e9) is None
    assert hopeless(unready(), [budget(failed=FAILED)], 1e9)


@pytest.mark.parametrize(
    ("rule", "remedy"),
    [
        ("minAvailable: 3", "run one more replica, or let it allow one of its pods to be away; then resume"),
        ("minAvailable: 100%", "let it allow one of its pods to be away; then resume"),
        ("maxUnavailable: 0", "let it allow one of its pods to be away; then resume"),
    ],
)
def test_more_replicas_are_advised_only_where_they_help(rule, remedy):
    assert closed(budget(rule=rule)).remedy == remedy
