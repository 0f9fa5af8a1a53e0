"""Pods with an EvictionRequest in the eviction queue."""

from dataclasses import replace

import pytest

from orchestrator.kube.model import Budget, Pod, PodChange
from orchestrator.kube.protocols import TryLater
from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.eviction_queue import EvictionQueue, State

A, B = (Pod("shop", name, name, "n1", "Running", ready=True) for name in "ab")
ENDING = PodChange(replace(A, deleting_since=1.0), gone=False)


@pytest.fixture
def queue():
    """The PDB allows one eviction, which `A` has taken."""
    budget = Budget("shop", "all", Selector(), allowed=1, healthy=2, needed=1, expected=2)
    made = EvictionQueue([A, B], budgets=[budget], parallel=16, now=0.0)
    assert list(made.pop_due(0.0)) == [A]
    return made


def test_a_requested_pod_counts_for_its_pdb_and_holds_up_no_stop(queue):
    queue.eviction_request_created("a", 0.0)
    queue.set_wait_reason("a", "its responder")

    assert list(queue.pop_due(1.0)) == []
    assert (tuple(queue.pods_in(State.REQUESTED)), queue.is_evicting) == ((A,), False)
    assert queue.progress().waiting[0].why == "its responder"


def test_a_requested_pod_waits_no_more_once_it_terminates(queue):
    queue.eviction_request_created("a", 0.0)

    queue.pod_changed(ENDING, 1.0)

    assert (tuple(queue.pods_in(State.REQUESTED)), queue.progress().terminating) == ((), ("shop/a",))


@pytest.mark.parametrize("gone", [False, True])
def test_a_pod_may_end_before_the_answer_to_its_request_is_there(queue, gone):
    queue.pod_changed(replace(ENDING, gone=gone), 1.0)

    queue.eviction_request_created("a", 1.0)

    assert (tuple(queue.pods_in(State.REQUESTED)), queue.progress().gone) == ((), gone)


def test_a_pod_that_is_taken_back_frees_its_place_in_the_pdb(queue):
    queue.eviction_request_created("a", 0.0)

    queue.answered("a", TryLater("its turn", retry_after_s=0.0), 1.0)

    assert len(list(queue.pop_due(1.0))) == 1
