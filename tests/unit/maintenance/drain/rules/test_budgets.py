"""Why PDBs keep pods from being evicted."""

import pytest

from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.rules.budgets import OVERLAP_S, describe_wait, misconfigured_pdb_blocker, why_closed

POD = Pod("shop", "web-1", "u", "n1", "Running", ready=True)
FAILED = "jobs.batch does not implement the scale subresource"


def budget(name="web", **fields):
    return Budget("shop", name, Selector(), **{"allowed": 0, "healthy": 3, "needed": 3, "expected": 3, **fields})


def unready(**fields):
    return Pod("shop", "web-1", "u", "n1", "Running", ready=False, **fields)


def test_a_pdb_without_pods_or_with_room_is_not_closed():
    assert why_closed(budget(allowed=1)) is None
    assert why_closed(budget(expected=0, healthy=0)) is None


def test_a_pdb_with_room_that_somebody_waits_for_is_reported_with_its_numbers():
    text = describe_wait(budget(allowed=1, rule="maxUnavailable: 1"))

    assert all(part in text for part in ("shop/web", "maxUnavailable: 1", "allows 1", "3 of 3"))


def test_a_pod_whose_pdb_cannot_be_computed_is_never_evicted():
    found = misconfigured_pdb_blocker(POD, [budget(failed=FAILED, observed=False)], 0.0)

    assert found.is_permanent
    assert FAILED in found.why
    assert "shop/web" in found.remedy
    assert "selector" in found.remedy


def test_pdbs_that_have_overlapped_for_long_are_meant_to_and_others_are_not():
    both = [budget("a", created=0.0), budget("b", created=100.0)]

    assert misconfigured_pdb_blocker(POD, both, 100.0 + OVERLAP_S) is None
    assert "(a, b)" in misconfigured_pdb_blocker(POD, both, 101.0 + OVERLAP_S).why


@pytest.mark.parametrize(
    "pod",
    [
        Pod("shop", "web-1", "u", "n1", "Pending", ready=False),
        Pod("shop", "web-1", "u", "n1", "Succeeded", ready=False),
        Pod("shop", "web-1", "u", "n1", "Running", ready=True, deleting_since=1.0),
    ],
)
def test_pods_that_bypass_pdbs_go_whatever_these_say(pod):
    assert misconfigured_pdb_blocker(pod, [budget("a"), budget("b", failed=FAILED)], 1e9) is None


def test_a_pod_that_is_not_ready_goes_where_its_pdb_always_lets_it():
    assert misconfigured_pdb_blocker(unready(), [budget(failed=FAILED, always_allow_unhealthy=True)], 1e9) is None
    assert misconfigured_pdb_blocker(unready(), [budget(failed=FAILED)], 1e9)


@pytest.mark.parametrize(
    ("rule", "helps"), [("minAvailable: 3", True), ("minAvailable: 100%", False), ("maxUnavailable: 0", False)]
)
def test_more_replicas_are_advised_only_where_they_help(rule, helps):
    blocking = why_closed(budget(rule=rule))

    assert blocking.is_permanent
    assert ("replica" in blocking.remedy) is helps
