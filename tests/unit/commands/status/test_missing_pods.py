"""Missing pods and unschedulable nodes: problems in a cluster in which nothing is unready."""

from dataclasses import replace

import pytest

from orchestrator.commands.status import output
from orchestrator.commands.status.attention import FindingKind, findings
from orchestrator.kube.model import MoveRecord, OwnerRef, Taint, Workload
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
    return {kind: names for kind, names in findings(cluster.overview).items() if names}


def attention(cluster):
    section = output.status(cluster, everything=True).partition("\nATTENTION\n")[2].partition("\n\n")[0]
    return " ".join(section.split())


def test_an_application_whose_pods_cannot_be_created_is_listed_with_the_api_servers_reason():
    cluster = status([node()], [member()], workloads=[workload(failure=WEBHOOK, pods=1)])

    assert found(cluster) == {FindingKind.PODS_MISSING: ("shop/db",)}
    assert "StatefulSet shop/db" in attention(cluster)
    assert 'failed calling webhook "policy.example.com"' in attention(cluster)
    assert output.cluster_status(cluster).missing_pods[0].why == WEBHOOK


def test_a_pod_that_a_drain_left_detached_has_the_command_to_reattach_it():
    record = MoveRecord("web-5d9c", {"pod-template-hash": "5d9c", "app": "web"}, 1, "drain-7", NOW - 3600)
    cluster = status([node()], [pod(move_record=record)])
    cluster = replace(cluster, overview=replace(cluster.overview, left_behind=(pod(move_record=record),)))

    assert found(cluster) == {FindingKind.POD_LEFT_BEHIND: ("shop/web-1",)}
    assert "drain-7" in attention(cluster)
    assert attention(cluster).endswith("web-1 app=web pod-template-hash=5d9c")


def test_a_pdb_is_not_blamed_for_pods_that_are_missing():
    needs = budget("db")
    needs = replace(needs, healthy=1, needed=1, expected=1, rule="minAvailable: 1")
    cluster = status([node()], [member()], [needs], workloads=[workload(failure=WEBHOOK, pods=1)])

    [blocking_budgets] = cluster.overview.blocking_budgets

    assert not blocking_budgets.is_permanent
    assert "missing" in blocking_budgets.why


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"])
def test_an_application_without_any_pod_is_listed(kind):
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
def test_temporarily_missing_pods_are_not_findings(pods, workloads):
    assert found(status([node()], pods, workloads=workloads)) == {}


def test_a_pod_that_holds_up_the_next_ones_is_the_only_finding():
    cluster = status([node()], [member(ready=False, waiting_reason="CrashLoopBackOff")], workloads=[workload(pods=1)])

    assert found(cluster) == {FindingKind.POD_NOT_READY: ("shop/db-0",)}


def test_a_lost_node_that_has_returned_suggests_node_found():
    cluster = status([node(taints=(OUT_OF_SERVICE,), ready_since=NOW - 15)])

    assert found(cluster) == {FindingKind.NODE_TAKES_NO_PODS: ("n1",)}
    assert "orchestrator node found n1" in attention(cluster)


def test_a_half_stopped_cluster_suggests_cluster_start():
    cluster = status([node(taints=(Taint("kube-orchestrator.io/stopped", "", "NoSchedule", since=NOW),))])

    assert found(cluster) == {FindingKind.NODE_TAKES_NO_PODS: ("n1",)}
    assert "orchestrator cluster start" in attention(cluster)


def test_a_node_with_a_full_disk_is_listed():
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
def test_intended_and_temporary_taints_are_not_findings(fields):
    assert found(status([node(**fields)])) == {}


def test_the_schedulers_message_follows_the_reason():
    says = "0/2 nodes are available: 2 Insufficient cpu."
    waits = pod(node="", ready=False, ready_since=NOW - 41, waiting_reason="Unschedulable", waiting_message=says)

    assert "Unschedulable: 2 Insufficient cpu" in attention(status([node()], [waits]))


@pytest.mark.parametrize("rule", ["maxUnavailable: 0", "minAvailable: 100%"])
def test_missing_pods_do_not_excuse_a_pdb_that_needs_all_pods(rule):
    strict = replace(budget("db"), healthy=1, needed=3, expected=3, rule=rule)
    cluster = status([node()], [member()], [strict], workloads=[workload(failure=WEBHOOK, pods=1)])

    [blocking] = cluster.overview.blocking_budgets

    assert blocking.is_permanent
