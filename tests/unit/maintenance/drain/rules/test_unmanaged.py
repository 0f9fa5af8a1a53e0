"""Pods that no controller would bring back."""

import pytest

from orchestrator.kube.model import Budget, MoveRecord, OwnerRef, Pod, Workload
from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.rules.unmanaged import PodOutcome, UnmanagedKind, unmanaged

NOW = 1_000_000.0
SETS = (
    Workload("ReplicaSet", "default", "web", "r1", None, 1, 1),
    Workload("DaemonSet", "default", "agent", "s1", None, 1, 1),
)


def pod(name="p", **fields):
    known = {"namespace": "default", "uid": f"uid-{name}", "node": "n1", "phase": "Running", "ready": True}
    return Pod(name=name, **{**known, **fields})


def owner(kind, name, version="apps/v1", uid="other"):
    return OwnerRef(kind, name, version, uid)


def judged(*pods, budgets=()):
    return unmanaged(pods, SETS, budgets, now=NOW)


@pytest.mark.parametrize(
    "subject",
    [
        pod(controller=owner("ReplicaSet", "web", uid="r1")),
        pod(controller=owner("DaemonSet", "agent", uid="s1")),
        pod(phase="Succeeded"),
        pod(phase="Failed", controller=owner("ReplicaSet", "gone")),
    ],
)
def test_pods_that_come_back_or_have_finished_are_left_out(subject):
    assert judged(subject) == ()


@pytest.mark.parametrize(
    ("subject", "kind", "why"),
    [
        (pod(), UnmanagedKind.NAKED, "no controller"),
        (
            pod(move_record=MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "drain-7", 0.0)),
            UnmanagedKind.NAKED,
            "kubectl label --overwrite pod -n default p pod-template-hash=5d9c",
        ),
        (
            pod(mirror=True, controller=owner("Node", "n1", "v1")),
            UnmanagedKind.STATIC,
            "static pod",
        ),
        (
            pod(controller=owner("ReplicaSet", "old")),
            UnmanagedKind.ORPHAN,
            "ReplicaSet old",
        ),
        (
            pod(controller=owner("DaemonSet", "agent")),
            UnmanagedKind.ORPHAN,
            "DaemonSet agent",
        ),
        (pod(controller=owner("Job", "x", "batch/v1")), UnmanagedKind.ORPHAN, "Job x"),
        (
            pod(controller=owner("ReplicationController", "x", "v1")),
            UnmanagedKind.ORPHAN,
            "ReplicationController x",
        ),
        (
            pod(controller=owner("CloneSet", "x", "apps.example.org/v1")),
            UnmanagedKind.CUSTOM,
            "CloneSet x (apps.example.org/v1)",
        ),
        (
            pod(controller=owner("DaemonSet", "x", "apps.example.org/v1")),
            UnmanagedKind.CUSTOM,
            "DaemonSet x (apps.example.org/v1)",
        ),
    ],
)
def test_each_kind_of_unmanaged_pod_is_recognized(subject, kind, why):
    (found,) = judged(subject)

    assert found.kind is kind
    assert why in found.why


REFUSED, DELETED, STAYS = PodOutcome.REFUSED, PodOutcome.DELETED, PodOutcome.STAYS
LOST, OWNER_DECIDES = PodOutcome.LOST, PodOutcome.OWNER_DECIDES
CLONE_SET = owner("CloneSet", "x", "apps.example.org/v1")
EMPTY_DIR = "--delete-emptydir-data"


@pytest.mark.parametrize(
    ("subject", "outcomes", "flags", "data_lost"),
    [
        (pod(), (REFUSED, DELETED, LOST), ("--force",), False),
        (pod(empty_dir=True), (REFUSED, REFUSED, LOST), (EMPTY_DIR, "--force"), True),
        (
            pod(mirror=True, empty_dir=True, controller=owner("Node", "n1", "v1")),
            (STAYS, STAYS, PodOutcome.WITH_NODE),
            (),
            False,
        ),
        (pod(controller=owner("ReplicaSet", "old")), (DELETED, DELETED, LOST), (), False),
        (pod(controller=owner("DaemonSet", "gone")), (REFUSED, DELETED, LOST), ("--force",), False),
        (pod(controller=CLONE_SET, empty_dir=True), (REFUSED, REFUSED, OWNER_DECIDES), (EMPTY_DIR,), True),
        (pod(controller=CLONE_SET), (OWNER_DECIDES, OWNER_DECIDES, OWNER_DECIDES), (), False),
    ],
)
def test_outcomes_of_a_drain_a_forced_drain_and_a_node_loss(subject, outcomes, flags, data_lost):
    (found,) = judged(subject)

    assert (found.drain.outcome, found.forced.outcome, found.on_node_loss.outcome) == outcomes
    assert found.drain.flags == flags
    assert all(flag in found.drain.text for flag in flags)
    assert (found.drain.data_lost, found.forced.data_lost, found.on_node_loss.data_lost) == (False, False, data_lost)
    assert ("emptyDir" in found.on_node_loss.text) is data_lost


def test_a_pod_under_two_pdbs_is_refused_even_with_force():
    budgets = [Budget("default", n, Selector(), allowed=1, healthy=1, needed=0, expected=1) for n in "ab"]

    (found,) = judged(pod(), budgets=budgets)

    assert found.forced.outcome is PodOutcome.REFUSED
    assert (found.forced.flags, found.drain.flags) == ((), ())


def test_pods_are_sorted_by_node_and_kind():
    static = pod("a", mirror=True, controller=owner("Node", "n1", "v1"))

    found = judged(pod("c", node="n2"), static, pod("b"))

    assert [u.pod.name for u in found] == ["b", "a", "c"]


def test_a_drain_ends_a_pod_that_an_earlier_one_took_from_its_replica_set():
    moved = pod(move_record=MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "drain-7", 0.0))

    [found] = judged(moved)

    assert found.drain.outcome is PodOutcome.DELETED
    assert "ReplicaSet" in found.drain.text
