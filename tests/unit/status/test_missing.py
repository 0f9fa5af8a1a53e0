"""Pods that do not exist, and nodes that get none: nothing is unready, and something is missing."""

from dataclasses import replace

import pytest

from orchestrator.kube.model import MoveRecord, OwnerRef, Taint, Workload
from orchestrator.status import output
from orchestrator.status.attention import FindingKind, findings
from tests.fakes.statuses import NOW, budget, node, pod, status

WEBHOOK = (
    'Internal error occurred: failed calling webhook "policy.example.com": failed to call webhook: Post'
    ' "https://hook.default.svc:8080/?timeout=2s": dial tcp 10.96.0.7:8080: connect: connection refused'
)
OUT_OF_SERVICE = Taint("node.kubernetes.io/out-of-service", "nodeshutdown", "NoExecute")


def workload(kind="StatefulSet", name="db", wanted=3, **fields):
    return Workload(kind, "shop", name, "u1", None, **{"wanted": wanted, "ready": 0, "created": NOW - 9000, **fields})


def member(name="db-0", *, kind="StatefulSet", age_s=9000, **fields):
    return pod(name, controller=OwnerRef(kind, "db", "apps/v1", "u1"), created=NOW - age_s, **fields)


def found(cluster):
    return {kind: names for kind, names in findings(cluster.seen).items() if names}


def attention(cluster):
    section = output.status(cluster, everything=True).partition("\nATTENTION\n")[2].partition("\n\n")[0]
    return " ".join(section.split())


def test_an_application_whose_pods_cannot_be_created_is_named_with_the_api_servers_reason():
    cluster = status([node()], [member()], workloads=[workload(failure=WEBHOOK, pods=1)])

    assert found(cluster) == {FindingKind.PODS_MISSING: ("shop/db",)}
    assert attention(cluster).startswith(
        'StatefulSet shop/db has 1 of 3 pods: failed calling webhook "policy.example.com"'
    )
    assert output.cluster_status(cluster).missing_pods[0].why == WEBHOOK


def test_a_pod_that_a_drain_left_without_its_replica_set_is_named_with_the_way_back():
    record = MoveRecord("web-5d9c", {"pod-template-hash": "5d9c", "app": "web"}, 1, "drain-7", NOW - 3600)
    moving = replace(record, at=NOW - 60)
    cluster = status([node()], [pod(move=record), pod("web-2", move=moving)])

    assert found(cluster) == {FindingKind.POD_LEFT_BEHIND: ("shop/web-1",)}
    assert attention(cluster) == (
        "pod shop/web-1 on n1 left its ReplicaSet in run drain-7, which did not end; back: "
        "kubectl label --overwrite pod -n shop web-1 app=web pod-template-hash=5d9c"
    )


def test_a_budget_is_not_blamed_for_pods_that_are_missing():
    needs = budget("db")
    needs = replace(needs, healthy=1, needed=1, expected=1, rule="minAvailable: 1")
    cluster = status([node()], [member()], [needs], workloads=[workload(failure=WEBHOOK, pods=1)])

    [shut] = cluster.seen.shut

    assert (shut.never, shut.why) == (False, "needs 1 healthy, has 1 of 1; pods are missing")


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"])
def test_an_application_without_any_pod_is_named(kind):
    assert found(status([node()], workloads=[workload(kind)])) == {FindingKind.PODS_MISSING: ("shop/db",)}


@pytest.mark.parametrize(
    ("pods", "workloads"),
    [
        pytest.param([member(age_s=5)], [workload()], id="pods are created one after another"),
        pytest.param([], [workload(created=NOW - 5)], id="the application is new"),
        pytest.param([member()], [workload(pods=3)], id="its controller has counted more since"),
        pytest.param([], [workload(wanted=0)], id="nothing is wanted"),
        pytest.param([], [workload("Job", wanted=1)], id="a job has ended"),
        pytest.param([member()], [workload(wanted=None)], id="no number is known"),
    ],
)
def test_what_passes_by_itself_wakes_nobody(pods, workloads):
    assert found(status([node()], pods, workloads=workloads)) == {}


def test_a_pod_that_holds_up_the_next_ones_is_the_only_finding():
    cluster = status([node()], [member(ready=False, waiting_reason="CrashLoopBackOff")], workloads=[workload(pods=1)])

    assert found(cluster) == {FindingKind.POD_NOT_READY: ("shop/db-0",)}


def test_a_lost_node_that_has_returned_is_named_with_the_way_back():
    cluster = status([node(taints=(OUT_OF_SERVICE,), ready_since=NOW - 15)])

    assert found(cluster) == {FindingKind.NODE_TAKES_NO_PODS: ("n1",)}
    assert "orchestrator node found n1" in attention(cluster)


def test_a_cluster_that_is_half_stopped_is_named_with_the_way_back():
    cluster = status([node(taints=(Taint("kube-orchestrator.io/stopped", "", "NoSchedule", since=NOW),))])

    assert found(cluster) == {FindingKind.NODE_TAKES_NO_PODS: ("n1",)}
    assert "node n1 was stopped with the cluster: orchestrator cluster start" in attention(cluster)


def test_a_node_with_a_full_disk_is_named():
    pressure = Taint("node.kubernetes.io/disk-pressure", "", "NoSchedule", since=NOW - 600)

    assert found(status([node(taints=(pressure,))])) == {FindingKind.NODE_TAKES_NO_PODS: ("n1",)}


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"taints": (Taint("dedicated", "gpu", "NoSchedule"),)}, id="a taint of its owner"),
        pytest.param(
            {"taints": (Taint("node.kubernetes.io/purpose", "gpu", "NoSchedule"),)},
            id="a taint of its owner that looks like one of Kubernetes",
        ),
        pytest.param(
            {"taints": (Taint("node.kubernetes.io/network-unavailable", "", "NoSchedule"),), "created": NOW - 9},
            id="a new node",
        ),
        pytest.param(
            {"taints": (Taint("node.kubernetes.io/not-ready", "", "NoSchedule"),), "ready_since": NOW - 1},
            id="a node that has just become ready",
        ),
    ],
)
def test_a_node_that_is_meant_to_be_free_or_is_so_for_a_moment_wakes_nobody(fields):
    assert found(status([node(**fields)])) == {}


def test_what_the_scheduler_says_of_a_pod_stands_behind_its_reason():
    says = "0/2 nodes are available: 2 Insufficient cpu."
    waits = pod(node="", ready=False, ready_since=NOW - 41, waiting_reason="Unschedulable", waiting_message=says)

    assert "for 41 s (Unschedulable: 2 Insufficient cpu)" in attention(status([node()], [waits]))
