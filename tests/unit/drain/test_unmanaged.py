"""Pods that no controller would bring back."""

import pytest

from orchestrator.drain.unmanaged import PodOutcome, UnmanagedKind, unmanaged
from orchestrator.kube.model import Budget, MoveRecord, OwnerRef, Pod, Workload
from orchestrator.kube.selectors import Selector

NOW = 1_000_000.0
SETS = (
    Workload("ReplicaSet", "default", "web", "r1", None, 1, 1),
    Workload("DaemonSet", "default", "agent", "s1", None, 1, 1),
)
EMPTY_DIR_REFUSAL = "has emptyDir volumes, whose contents are lost (--delete-emptydir-data allows it)"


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
def test_pods_that_come_back_or_have_ended_are_left_out(subject):
    assert judged(subject) == ()


@pytest.mark.parametrize(
    ("subject", "kind", "why"),
    [
        (pod(), UnmanagedKind.NAKED, "no controller"),
        (
            pod(move=MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "drain-7", 0.0)),
            UnmanagedKind.NAKED,
            (
                "left ReplicaSet web-5d9c in run drain-7; "
                "back: kubectl label --overwrite pod -n default p pod-template-hash=5d9c"
            ),
        ),
        (
            pod(mirror=True, controller=owner("Node", "n1", "v1")),
            UnmanagedKind.STATIC,
            "static pod: its kubelet runs it from a file on the node",
        ),
        (
            pod(controller=owner("ReplicaSet", "old")),
            UnmanagedKind.ORPHAN,
            "its ReplicaSet old does not exist any more",
        ),
        (
            pod(controller=owner("DaemonSet", "agent")),
            UnmanagedKind.ORPHAN,
            "its DaemonSet agent does not exist any more",
        ),
        (pod(controller=owner("Job", "x", "batch/v1")), UnmanagedKind.ORPHAN, "its Job x does not exist any more"),
        (
            pod(controller=owner("ReplicationController", "x", "v1")),
            UnmanagedKind.ORPHAN,
            "its ReplicationController x does not exist any more",
        ),
        (
            pod(controller=owner("CloneSet", "x", "apps.example.org/v1")),
            UnmanagedKind.CUSTOM,
            "run by CloneSet x (apps.example.org/v1), which alone knows whether it comes back",
        ),
        (
            pod(controller=owner("DaemonSet", "x", "apps.example.org/v1")),
            UnmanagedKind.CUSTOM,
            "run by DaemonSet x (apps.example.org/v1), which alone knows whether it comes back",
        ),
    ],
)
def test_each_is_told_apart(subject, kind, why):
    (found,) = judged(subject)

    assert (found.kind, found.why) == (kind, why)


@pytest.mark.parametrize(
    ("subject", "drain", "forced", "lost"),
    [
        (
            pod(),
            (PodOutcome.REFUSED, "refused: no controller would bring it back (--force allows it)", False),
            (PodOutcome.DELETED, "deleted for good", False),
            (PodOutcome.LOST, "lost for good", False),
        ),
        (
            pod(empty_dir=True),
            (
                PodOutcome.REFUSED,
                f"refused: {EMPTY_DIR_REFUSAL}; no controller would bring it back (--force allows it)",
                False,
            ),
            (PodOutcome.REFUSED, f"refused: {EMPTY_DIR_REFUSAL}", False),
            (PodOutcome.LOST, "lost for good, and the contents of its emptyDir volumes are lost", True),
        ),
        (
            pod(mirror=True, empty_dir=True, controller=owner("Node", "n1", "v1")),
            (PodOutcome.STAYS, "stays: only its kubelet can remove it", False),
            (PodOutcome.STAYS, "stays: only its kubelet can remove it", False),
            (PodOutcome.WITH_NODE, "lost with the node; its kubelet brings it back if the node comes back", False),
        ),
        (
            pod(controller=owner("ReplicaSet", "old")),
            (PodOutcome.DELETED, "deleted for good", False),
            (PodOutcome.DELETED, "deleted for good", False),
            (PodOutcome.LOST, "lost for good", False),
        ),
        (
            pod(controller=owner("DaemonSet", "gone")),
            (PodOutcome.REFUSED, "refused: its DaemonSet does not exist (not found) (--force allows it)", False),
            (PodOutcome.DELETED, "deleted for good", False),
            (PodOutcome.LOST, "lost for good", False),
        ),
        (
            pod(controller=owner("CloneSet", "x", "apps.example.org/v1"), empty_dir=True),
            (PodOutcome.REFUSED, f"refused: {EMPTY_DIR_REFUSAL}", False),
            (PodOutcome.REFUSED, f"refused: {EMPTY_DIR_REFUSAL}", False),
            (
                PodOutcome.OWNER_DECIDES,
                "lost, and the contents of its emptyDir volumes are lost; its owner decides whether a new one is made",
                True,
            ),
        ),
        (
            pod(controller=owner("CloneSet", "x", "apps.example.org/v1")),
            (PodOutcome.OWNER_DECIDES, "evicted; its owner decides whether it comes back", False),
            (PodOutcome.OWNER_DECIDES, "evicted; its owner decides whether it comes back", False),
            (PodOutcome.OWNER_DECIDES, "lost; its owner decides whether a new one is made", False),
        ),
    ],
)
def test_what_becomes_of_each_is_the_drains_own_verdict(subject, drain, forced, lost):
    (found,) = judged(subject)

    assert [(c.fate, c.text, c.data_lost) for c in (found.drain, found.forced, found.lost)] == [drain, forced, lost]


def test_a_pod_under_two_budgets_is_refused_even_with_force():
    budgets = [Budget("default", n, Selector(), allowed=1, healthy=1, needed=0, expected=1) for n in "ab"]

    (found,) = judged(pod(), budgets=budgets)

    assert found.forced.fate is PodOutcome.REFUSED
    assert (found.forced.flags, found.drain.flags) == ((), ())


def test_they_come_by_node_and_kind():
    static = pod("a", mirror=True, controller=owner("Node", "n1", "v1"))

    found = judged(pod("c", node="n2"), static, pod("b"))

    assert [u.pod.name for u in found] == ["b", "a", "c"]


def test_a_drain_ends_a_pod_that_an_earlier_one_took_from_its_replica_set():
    moved = pod(move=MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "drain-7", 0.0))

    [found] = judged(moved)

    assert (found.drain.fate, found.drain.text) == (PodOutcome.DELETED, "deleted, because its ReplicaSet has a new pod")
