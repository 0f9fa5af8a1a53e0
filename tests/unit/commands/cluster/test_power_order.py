"""The stages of applications, which pods are deleted, and when an application is back."""

from dataclasses import replace

import pytest

from orchestrator.commands.cluster import order
from orchestrator.commands.cluster.order import STOPPED, RunningCluster, StagedApplication
from orchestrator.errors import BadUsage
from orchestrator.kube.model import Node, OwnerRef, Pod, PodStorage, Service, StorageKind, Taint, Toleration, Workload
from orchestrator.kube.scheduling import Scheduling
from orchestrator.maintenance.drain.forecast import replacements
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts

NODE = Node("node-1", "uid", "1", unschedulable=False, ready=True)
ADMITTED = Toleration(STOPPED.key, "Exists", "", "NoSchedule")
OPERATOR = OwnerRef("Cluster", "pg", "postgresql.cnpg.io/v1", "uid-pg")
REGISTRY = PodStorage(StorageKind.HOST_PATH, "/var/lib/kubelet/plugins_registry")
NOTES = PodStorage(StorageKind.HOST_PATH, "/mnt/notes")


def workload(kind="ReplicaSet", name="app", namespace="shop", wanted=1, controller=None):
    return Workload(kind, namespace, name, f"uid-{name}", controller, wanted, 0)


def pod(of, name="app-0", **facts):
    owner = OwnerRef(of.kind, of.name, "batch/v1" if of.kind == "Job" else "apps/v1", of.uid)
    return replace(Pod(of.namespace, name, name, "node-1", "Running", ready=True, controller=owner), **facts)


def running(nodes, pods, workloads, **more):
    forecast = replacements.forecast(ClusterFacts(nodes, pods, workloads=workloads), rollout=False)
    return RunningCluster(nodes, pods, workloads, forecast, **more)


def staged(of, *, node=NODE, chosen=None, delete=False, **facts):
    hooks = [Service({"app": "hook"}, namespace="shop"), Service({"app": "web"}, namespace="other")]
    drivers = [workload("DaemonSet", f"csi-{namespace}", namespace) for namespace in ("ceph", "kube-system")]
    pods = [pod(of, **facts), *(pod(driver, driver.name, storage=(REGISTRY,)) for driver in drivers)]
    cluster = running([node, replace(NODE, name="node-2")], pods, [of, *drivers], webhooks=hooks)
    applications = order.stage_applications(cluster, chosen or {}, delete_emptydir_data=delete)
    [application] = [each for each in applications if not each.name.startswith("csi-")]
    return application


@pytest.mark.parametrize(
    ("of", "facts", "stage"),
    [
        (workload(), {"labels": {"app": "web"}}, "clients"),
        (workload(), {"claims": ("data",)}, "stateful"),
        (workload(namespace="kube-system"), {"claims": ("data",)}, "stateful"),
        (workload("StatefulSet"), {}, "databases"),
        (workload(), {"controller": OPERATOR, "claims": ("data",)}, "databases"),
        (workload("StatefulSet", namespace="ceph"), {"claims": ("data",)}, "storage"),
        (workload(namespace="kube-system"), {}, "system"),
        (workload("DaemonSet"), {}, "system"),
        (workload(), {"scheduling": Scheduling(priority=2_000_000_000)}, "system"),
        (workload(), {"labels": {"app": "hook"}, "claims": ("data",)}, "system"),
    ],
)
def test_the_stage_follows_from_what_the_cluster_says(of, facts, stage):
    assert staged(of, **facts).stage == stage


def test_a_stage_for_an_application_overrides_that_for_its_namespace():
    chosen = order.parse_stages(["shop=storage", " Shop/App=Databases"])

    assert staged(workload(), chosen=chosen).stage == "databases"
    assert staged(workload(), chosen={"shop": "storage"}).stage == "storage"


@pytest.mark.parametrize("text", ["shop", "=clients", "shop=last"])
def test_a_stage_that_is_not_understood_is_refused(text):
    with pytest.raises(BadUsage, match="invalid --stage"):
        order.parse_stages([text])


def test_a_stage_for_an_application_that_is_not_there_is_refused():
    with pytest.raises(BadUsage, match="shop/ap"):
        staged(workload(), chosen={"shop/ap": "clients"})


@pytest.mark.parametrize(
    ("facts", "stays"),
    [
        ({}, ""),
        ({"tolerations": (ADMITTED,), "node": replace(NODE, taints=(STOPPED,))}, ""),
        ({"empty_dir": True, "delete": True}, ""),
        ({"empty_dir": True}, "emptyDir data"),
        ({"storage": (NOTES,), "empty_dir": True}, "hostPath data"),
        ({"empty_dir": True, "pinned": True}, "ignores taints"),
        ({"controller": None}, "no controller"),
        ({"controller": OwnerRef("ReplicaSet", "gone", "apps/v1", "uid-gone")}, "no controller"),
        ({"controller": OPERATOR}, "run by a Cluster"),
        ({"pinned": True}, "ignores taints"),
        ({"tolerations": (Toleration("", "Exists", "", ""),)}, "ignores taints"),
        ({"node": replace(NODE, unschedulable=True)}, "node-1 takes no new pods"),
        ({"node": replace(NODE, ready=False)}, "node-1 takes no new pods"),
        ({"node": replace(NODE, taints=(Taint("old", "", "NoSchedule"),))}, "node-1 takes no new pods"),
    ],
)
def test_pods_are_deleted_only_if_that_loses_nothing(facts, stays):
    assert staged(workload(), **facts).stay_reason == stays


def test_daemon_set_stays_in_any_stage():
    assert staged(workload("DaemonSet"), claims=("data",)).stay_reason == "run by a DaemonSet"


def test_a_database_is_not_deleted_under_a_client_of_its_namespace_that_stays():
    web, job, db = workload(name="web"), workload("Job", "import"), workload("StatefulSet", "db")
    other = workload("StatefulSet", "mail", "office")
    pods = [pod(web, "web-0"), pod(job, "import-0"), pod(db), pod(other, node=""), pod(web, "static", mirror=True)]

    found = order.stage_applications(running([NODE], pods, [web, job, db, other]), {}, delete_emptydir_data=False)

    assert [(each.name, each.stay_reason) for each in found] == [
        ("import", "run by a Job"),
        ("web", ""),
        ("mail", ""),
        ("db", "after import"),
    ]


def test_the_stateful_set_of_an_operator_is_an_application():
    assert staged(workload("StatefulSet", controller=OPERATOR)).kind == "StatefulSet"


def application(kind="ReplicaSet", ready_on=("node-1", "node-2"), **more):
    return StagedApplication("shop", kind, "app", "clients", ready_on, **more)


def test_a_second_stop_keeps_what_the_first_one_found():
    assert order.with_earlier_ready_pods([application(ready_on=())], [application(node_bound=True)]) == (
        application(node_bound=True),
    )
    assert order.with_earlier_ready_pods([application()], []) == (application(),)


def test_ordinals_end_from_the_highest_and_start_from_the_lowest():
    db = workload("StatefulSet")
    placed = [pod(db, f"app-{n}") for n in (10, 2, 9)]
    waiting = [replace(each, node="", ready=False) for each in placed]

    assert order.next_to_delete(application(ordered=True), placed) == placed[:1]
    assert order.next_to_delete(application(ordered=True), [replace(placed[0], deleting_since=1.0), placed[1]]) == []
    assert order.next_to_delete(application(), placed) == placed
    assert order.next_to_admit(waiting, ordered=True) == [waiting[1]]
    assert order.next_to_admit([replace(waiting[1], tolerations=(ADMITTED,)), waiting[0]], ordered=True) == []
    assert len(order.next_to_admit(waiting, ordered=False)) == 3


@pytest.mark.parametrize(
    ("before", "now", "nodes", "told"),
    [
        (application(), workload(wanted=2), {"node-1"}, "1/2"),
        (application(), workload(wanted=1), {"node-1"}, "1/1"),
        (application(stay_reason="emptyDir data"), workload(wanted=2), {"node-1"}, "1/1"),
        (application(node_bound=True), workload(wanted=2), {"node-1"}, "1/1"),
        (application(), workload(wanted=2), {"node-2"}, "0/2"),
        (application(), workload(name="another"), {"node-1"}, "0/0"),
        (application("DaemonSet", stay_reason="needed"), workload("DaemonSet", wanted=0), {"node-1", "node-2"}, "1/2"),
        (application("Job", stay_reason="run by a Job"), workload("Job", wanted=2), {"node-1", "node-2"}, "1/1"),
    ],
)
def test_an_application_is_waited_for_as_far_as_it_can_come_back(before, now, nodes, told):
    [back] = order.application_states([before], [pod(now)], [now], nodes)

    assert str(back) == f"shop/app {told}"
    assert back.is_ready == (told[0] == told[-1])
    assert back.lacks_pods == (not back.is_ready)


def test_without_a_record_all_desired_replicas_are_waited_for():
    web = workload("Deployment", "web", wanted=3)
    replica_set = workload(controller=OwnerRef("Deployment", "web", "apps/v1", web.uid))
    workloads = [web, replica_set, workload("DaemonSet", "logs", wanted=3), workload("Job"), workload(wanted=0)]

    assert [(each.name, len(each.ready_on)) for each in order.desired_applications(workloads, {"node-2"})] == [
        ("web", 3),
        ("logs", 2),
    ]
