"""The eviction queue, for workloads that have no PDB."""

from dataclasses import replace

import pytest

from orchestrator.kube.model import Budget, OwnerRef, Pod, PodChange
from orchestrator.kube.protocols import Evicted, Gone, TryLater
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import ApplicationKey, replicated_application
from orchestrator.maintenance.drain.accounts import ReplacementWaits
from orchestrator.maintenance.drain.eviction_queue import RETRY_MAX_S, EvictionQueue, State

WEB = OwnerRef("ReplicaSet", "web-5d4f", "apps/v1", "u")
RETRY_TIMEOUT_S = 300.0


def pod(number, *, owner=WEB, node="n1", ready=True, **fields):
    labels = {"app": "web", "pod-template-hash": "5d4f"}
    return Pod("default", f"web-{number}", f"web-{number}", node, "Running", ready, controller=owner, labels=labels,
               **fields)  # fmt: skip


def pods(*numbers, **fields):
    return [pod(n, **fields) for n in numbers]


def start(subjects, *budgets, **how):
    replacing = ReplacementWaits({p.uid for p in subjects}, **{"wait_limit_s": RETRY_TIMEOUT_S, **how})
    return EvictionQueue(subjects, budgets=budgets, parallel=16, replacing=replacing, now=0.0)


def due(queue, now=0.0):
    return [p.name for p in queue.pop_due(now)]


def look(queue, now, *all_pods):
    """The look that is due, and what it saw."""
    assert list(queue.pop_due_namespaces(now)) == ["default"]
    queue.namespace_read("default", all_pods, now)


def seen(queue, now, *others, gone=False):
    """The watch reported pods that are not on the node."""
    for other in others:
        assert not queue.pod_changed(PodChange(other, gone=gone), now)


def evicted(queue, *names, now=0.0):
    for name in names:
        queue.answered(name, Evicted(), now)


def test_none_of_its_pods_goes_before_the_others_were_listed():
    queue = start(pods(1, 2))

    assert due(queue) == []
    assert list(queue.pop_due_namespaces(0.0)) == ["default"]
    assert list(queue.pop_due_namespaces(0.0)) == []
    assert "other pods" in queue.progress().waiting[0].why


@pytest.mark.parametrize(("count", "first"), [(1, 1), (2, 1), (3, 2), (4, 2), (10, 5)])
def test_where_all_that_are_ready_are_on_the_node_half_of_them_go_first(count, first):
    subjects = pods(*range(count))
    queue = start(subjects)

    look(queue, 0.0, *subjects)

    assert len(due(queue)) == first


def test_the_others_go_as_their_replacements_become_ready():
    queue = start(pods(1, 2, 3, 4))
    look(queue, 0.0, *pods(1, 2, 3, 4))
    assert due(queue) == ["web-1", "web-2"]
    evicted(queue, "web-1", "web-2")
    assert due(queue) == []
    assert queue.needs_cluster_wide_watch

    seen(queue, 1.0, pod(5, node="n2", ready=False), pod(6, node="n2", ready=False), pod(5, node="n2"))

    assert due(queue, 1.0) == ["web-3"]
    (waiting,) = (w for w in queue.progress().waiting if w.unready)
    assert "new web pod" in waiting.why
    assert waiting.workload_key == "default/Deployment/web"
    assert (waiting.budget, waiting.pods) == ("", ("default/web-4",))
    assert [p.name for p in waiting.unready] == ["web-6"]


def test_all_go_at_once_where_others_are_ready_elsewhere():
    queue = start(pods(1, 2, 3))

    look(queue, 0.0, *pods(1, 2, 3), pod(4, node="n2"))

    assert due(queue) == ["web-1", "web-2", "web-3"]
    assert (queue.next_at(0.0), queue.needs_cluster_wide_watch) == (None, False)


def test_the_only_ready_pod_waits_for_one_that_is_starting():
    queue = start(pods(1))

    look(queue, 0.0, pod(1), pod(2, node="n2", ready=False))
    assert due(queue) == []
    seen(queue, 1.0, pod(2, node="n2"))

    assert due(queue, 1.0) == ["web-1"]


@pytest.mark.parametrize("end", [{"gone": True}, {"deleting_since": 1.0}, {"ready": False}])
def test_a_replacement_that_does_not_stay_ready_does_not_count(end):
    queue = start(pods(1))
    look(queue, 0.0, pod(1), pod(2, node="n2", ready=False))
    seen(queue, 1.0, pod(2, node="n2"))

    seen(queue, 2.0, pod(2, node="n2", **{k: v for k, v in end.items() if k != "gone"}), gone="gone" in end)

    assert due(queue, 2.0) == []


def test_each_namespace_is_listed_by_itself():
    queue = start([*pods(1), replace(pod(2), namespace="shop", uid="other")])
    assert list(queue.pop_due_namespaces(0.0)) == ["default", "shop"]

    queue.namespace_read("shop", pods(3, node="n2"), 0.0)

    assert len(due(queue)) == 1


def test_a_pod_whose_replacement_serves_already_waits_for_no_other():
    queue = EvictionQueue(
        pods(1, 2), budgets=(), parallel=16,
        replacing=ReplacementWaits({"web-1", "web-2"}, wait_limit_s=RETRY_TIMEOUT_S),
        initial_states={"web-1": State.MOVING}, now=0.0,
    )  # fmt: skip

    queue.release("web-1", 0.0, has_waited=True)

    assert due(queue) == ["web-1"]


def test_pods_of_others_and_those_that_come_before_the_look_are_passed_over():
    queue = start(pods(1, 2))
    seen(queue, 0.0, pod(3, node="n2"))
    look(queue, 0.0, *pods(1, 2))
    seen(queue, 0.0, pod(4, node="n2", owner=OwnerRef("ReplicaSet", "db-1", "apps/v1")))

    assert due(queue) == ["web-1"]


def test_pods_that_another_drain_asks_to_go_do_not_count():
    evicted = set()
    queue = start(pods(1), evicted=evicted)
    look(queue, 0.0, pod(1), pod(2, node="n2"))

    evicted.add("web-2")

    assert due(queue) == []


def test_a_failed_pod_list_is_retried():
    queue = start(pods(1, 2))
    list(queue.pop_due_namespaces(0.0))

    queue.namespace_read("default", None, 0.0)

    assert due(queue) == []
    assert queue.next_at(0.0) == RETRY_MAX_S
    look(queue, RETRY_MAX_S, *pods(1, 2))
    assert due(queue, RETRY_MAX_S) == ["web-1"]


def test_it_waits_for_each_next_replacement_as_long_again_and_then_no_more():
    queue = start(pods(1, 2, 3, 4))
    look(queue, 0.0, *pods(1, 2, 3, 4))
    evicted(queue, *due(queue))
    due(queue)
    seen(queue, 200.0, pod(5, node="n2"))
    seen(queue, 250.0, pod(5, node="n2"))
    evicted(queue, *due(queue, 250.0))

    assert due(queue, 200.0 + RETRY_TIMEOUT_S - 1) == []
    assert list(queue.pop_unreplaced()) == []
    assert due(queue, 200.0 + RETRY_TIMEOUT_S) == ["web-4"]
    assert [a.name for a in queue.pop_unreplaced()] == ["Deployment default/web"]


def test_no_workload_waits_past_the_shared_deadline():
    queue = start(pods(1, 2), hard_deadline=50.0)
    look(queue, 0.0, *pods(1, 2))
    due(queue)

    assert due(queue, 49.0) == []
    assert due(queue, 50.0) == ["web-2"]


def test_a_pod_that_was_refused_counts_as_ready_again():
    queue = start(pods(1, 2))
    look(queue, 0.0, *pods(1, 2))
    assert due(queue) == ["web-1"]

    queue.answered("web-1", TryLater("busy", retry_after_s=5.0), 0.0)

    assert due(queue) == ["web-2"]


def test_a_pod_that_stops_being_ready_goes_immediately_and_is_not_counted_on():
    queue = start(pods(1, 2, 3))
    look(queue, 0.0, *pods(1, 2, 3))
    queue.pod_changed(PodChange(pod(1, ready=False), gone=False), 0.0)

    assert due(queue) == ["web-2", "web-1"]


def test_a_pod_that_is_gone_is_not_counted_on():
    queue = start(pods(1, 2))
    look(queue, 0.0, *pods(1, 2))
    assert due(queue) == ["web-1"]

    queue.answered("web-1", Gone(), 0.0)

    assert due(queue) == []


def test_a_workload_with_a_pdb_is_left_to_it():
    budget = Budget("default", "web", Selector({"app": "web"}), allowed=2, healthy=2, needed=0, expected=2)
    queue = start(pods(1, 2), budget)

    assert list(queue.pop_due_namespaces(0.0)) == []
    assert due(queue) == ["web-1", "web-2"]


def test_a_pdb_that_comes_up_in_the_meantime_counts_too():
    queue = start(pods(1, 2, 3, 4))
    look(queue, 0.0, *pods(1, 2, 3, 4))

    queue.budget_changed(Budget("default", "web", Selector({"app": "web"}), 1, healthy=4, needed=3, expected=4))

    assert due(queue) == ["web-1"]


@pytest.mark.parametrize(
    ("owner", "labels", "identity"),
    [
        (None, {}, None),
        (OwnerRef("DaemonSet", "proxy", "apps/v1"), {}, None),
        (OwnerRef("Job", "sums", "batch/v1"), {}, None),
        (OwnerRef("StatefulSet", "db", "apps/v1"), {"app": "db"}, ApplicationKey("default", "StatefulSet", "db")),
        (OwnerRef("ReplicationController", "old", "v1"), {}, ApplicationKey("default", "ReplicationController", "old")),
        (OwnerRef("ReplicaSet", "web-a1", "apps/v1"), {}, ApplicationKey("default", "ReplicaSet", "web-a1")),
        (
            OwnerRef("ReplicaSet", "web-a1", "apps/v1"),
            {"pod-template-hash": "a1"},
            ApplicationKey("default", "Deployment", "web"),
        ),
        (
            OwnerRef("ReplicaSet", "web-a1", "apps/v1"),
            {"rollouts-pod-template-hash": "a1"},
            ApplicationKey("default", "Deployment", "web"),
        ),
    ],
)
def test_a_workload_is_known_by_its_pods_alone(owner, labels, identity):
    assert replicated_application(replace(pod(1, owner=owner), labels=labels)) == identity


def test_all_remaining_pods_are_evicted_when_the_wait_has_expired():
    queue = start(pods(1, 2, 3, 4))
    look(queue, 0.0, *pods(1, 2, 3, 4))
    evicted(queue, *due(queue))

    assert due(queue, RETRY_TIMEOUT_S) == ["web-3", "web-4"]
