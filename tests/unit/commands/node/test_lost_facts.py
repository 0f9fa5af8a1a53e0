"""When a node counts as lost or returned, and what has to move away from it."""

from dataclasses import replace

import pytest

from orchestrator.commands.node.lost.facts import applications, signs_of_life, unready, why_not_returned
from orchestrator.kube.model import Answer, LeaseRenewal, Node, OwnerRef, Pod, Taint, Toleration, Workload
from orchestrator.maintenance.drain.rules.fencing import OUT_OF_SERVICE, out_of_service, pods_evicted_by_taint

SILENT = (Answer(alive=False, text="ssh: no route"), Answer(alive=False, text="kubelet: timeout"))
OLD, FRESH = LeaseRenewal(100.0, 400.0), LeaseRenewal(395.0, 400.0)


def node(*, ready=False, reason="NodeStatusUnknown", taints=()):
    return Node("n", "u", "1", unschedulable=False, ready=ready, ready_reason=reason, taints=taints)


def pod(name, owner=None, **facts):
    return Pod("web", name, f"uid-{name}", "n", **{"phase": "Running", "ready": True, "controller": owner, **facts})


def owner(kind, name):
    return OwnerRef(kind, name, "apps/v1", f"uid-{name}")


def workload(kind, name, wanted, ready, controller=None):
    return Workload(kind, "web", name, f"uid-{name}", controller, wanted, ready)


def test_a_node_is_lost_when_nothing_answers_its_lease_is_old_and_it_is_not_ready():
    assert signs_of_life(node(), OLD, SILENT) == ()
    assert signs_of_life(node(), None, SILENT) == ()


@pytest.mark.parametrize(
    ("facts", "sign"),
    [
        ((node(), OLD, (Answer(alive=True, text="ssh runs commands"), SILENT[1])), "ssh runs commands"),
        ((node(), FRESH, SILENT), " 5s"),
        ((node(), LeaseRenewal(401.0, 400.0), SILENT), " 0s"),
        ((node(ready=True), OLD, SILENT), "is Ready"),
        ((node(reason="KubeletNotReady"), OLD, SILENT), "KubeletNotReady"),
    ],
    ids=["ssh", "lease", "a clock ahead", "ready", "a kubelet that reports"],
)
def test_anything_that_answers_is_a_sign_of_life(facts, sign):
    assert [sign in text for text in signs_of_life(*facts)] == [True]


@pytest.mark.parametrize(
    ("facts", "absence"),
    [
        ((node(ready=True), FRESH), ()),
        ((node(), FRESH), ("NodeStatusUnknown",)),
        ((node(ready=True), OLD), ("5m",)),
        ((node(ready=True), None), ("lease",)),
    ],
)
def test_a_node_has_returned_when_it_is_ready_and_its_lease_is_fresh(facts, absence):
    assert all(word in text for word, text in zip(absence, why_not_returned(*facts), strict=True))


def test_a_node_is_out_of_service_whatever_the_value_of_its_taint():
    other = Taint(OUT_OF_SERVICE.key, "by-hand", "NoExecute")

    assert out_of_service(node(taints=(other,)))
    assert not out_of_service(node(taints=(Taint(OUT_OF_SERVICE.key, "", "NoSchedule"),)))


def test_static_pods_and_pods_that_tolerate_everything_stay():
    tolerant = pod("proxy", tolerations=(Toleration("", "Exists", "", ""),))
    usual = pod("web", tolerations=(Toleration("node.kubernetes.io/unreachable", "Exists", "", "NoExecute"),))

    assert pods_evicted_by_taint([pod("etcd", mirror=True), tolerant, usual]) == (usual,)


def test_workloads_are_tracked_by_their_top_controller_except_daemon_sets_jobs_and_bare_pods():
    workloads = [
        workload("Deployment", "shop", 2, 1),
        workload("ReplicaSet", "shop-1", 2, 1, owner("Deployment", "shop")),
        workload("StatefulSet", "db", 1, 0),
        workload("DaemonSet", "logs", 1, 0),
        workload("Job", "once", 1, 0),
    ]
    owned = {
        "a": ("ReplicaSet", "shop-1"),
        "b": ("StatefulSet", "db"),
        "c": ("DaemonSet", "logs"),
        "d": ("Job", "once"),
    }
    pods = [*(pod(name, owner(*of)) for name, of in owned.items()), pod("bare")]

    assert applications(pods, workloads) == ("Deployment web/shop", "StatefulSet web/db")


def test_unready_workload_is_reported_with_the_message_from_kubernetes():
    quota = 'pods "web-x" is forbidden: exceeded quota'
    workloads = [workload("StatefulSet", "db", 1, 0), replace(workload("Deployment", "a", 2, 1), failure=quota)]
    says = "0/2 nodes are available: 2 Insufficient cpu."
    waiting = {"ready": False, "waiting_reason": "Unschedulable", "waiting_message": says}

    found = unready(
        ("Deployment web/a", "StatefulSet web/db"), workloads, [pod("db-0", owner("StatefulSet", "db"), **waiting)]
    )

    assert list(found) == [
        f"Deployment web/a has 1 of 2 ready ({quota})",
        f"StatefulSet web/db has 0 of 1 ready (Unschedulable: {says})",
    ]


def test_unready_workload_is_reported_with_the_reason_of_its_new_pod():
    workloads = [
        workload("StatefulSet", "db", 1, 0),
        workload("StatefulSet", "kv", 3, 2),
        workload("Deployment", "a", 1, 1),
    ]
    waiting = pod("db-0", owner("StatefulSet", "db"), ready=False, waiting_reason="Unschedulable")
    old = pod("kv-0", owner("StatefulSet", "kv"), ready=False, waiting_reason="gone", deleting_since=1.0)

    found = unready(("Deployment web/a", "StatefulSet web/db", "StatefulSet web/kv"), workloads, [waiting, old])

    assert list(found) == ["StatefulSet web/db has 0 of 1 ready (Unschedulable)", "StatefulSet web/kv has 2 of 3 ready"]
