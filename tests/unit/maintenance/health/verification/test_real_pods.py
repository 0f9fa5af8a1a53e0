"""What new pods say about the nodes that a run has changed."""

from dataclasses import replace

import pytest

from orchestrator.kube.model import Node, OwnerRef, Pod, Service, Taint
from orchestrator.maintenance.health.verification.facts import ClusterHealth, WorkloadHealth
from orchestrator.maintenance.health.verification.real_pods import (
    GIVE_UP_AFTER_S,
    PLACEMENT_S,
    NewPods,
    StartWatch,
    expected_pods,
    find_new_pods,
    is_spare_replica,
    may_drop_requests,
    may_run_on,
)

WEB = "Deployment shop/web"
OWNER = OwnerRef("ReplicaSet", "web-5d9", "apps/v1")
WHOLE = WorkloadHealth(2, 2, revision="1")


def pod(node="changed", *, ready=False, **facts):
    known = {"controller": OWNER, "labels": {"app": "web", "pod-template-hash": "5d9"}} | facts
    return Pod("shop", "web-5d9-a", "uid", node, "Running", ready, **known)


def look(*pods):
    by_owner = {"ReplicaSet shop/web-5d9": WEB}
    return find_new_pods(pods, by_owner, expected={WEB: 2}, changed=["changed"], is_new=lambda each: not each.created)


GOOD, BAD, OTHER = pod(ready=True), pod(), pod("other", ready=True)
REJECTED = replace(BAD, phase="Failed", waiting_reason="UnexpectedAdmissionError")


@pytest.mark.parametrize(
    ("pods", "found"),
    [
        ([GOOD, OTHER], NewPods(ready=(GOOD,))),
        ([replace(GOOD, created=1.0), OTHER], NewPods()),
        ([BAD, OTHER], NewPods(unready=(BAD,))),
        ([REJECTED, OTHER], NewPods(unready=(REJECTED,), is_placing=True)),
        ([BAD, OTHER, OTHER], NewPods()),  # the workload is being scaled up
        ([BAD, pod("other")], NewPods(unready=(BAD,), unready_elsewhere=(pod("other"),))),
        ([pod(deleting_since=1.0), pod(controller=None), OTHER], NewPods(is_placing=True)),
        ([pod(""), OTHER], NewPods(is_placing=True)),
        ([pod("", waiting_reason="Unschedulable"), OTHER], NewPods(has_unschedulable=True)),
    ],
)
def test_pods_are_sorted(pods, found):
    assert look(*pods) == found


@pytest.mark.parametrize(
    ("key", "before", "now", "count"),
    [
        (WEB, WHOLE, WorkloadHealth(1, 2, revision="1"), 2),
        (WEB, WHOLE, WorkloadHealth(2, 1, revision="1"), 1),
        (WEB, WHOLE, WorkloadHealth(2, 2, revision="2"), None),
        (WEB, WorkloadHealth(1, 2, revision="1"), WHOLE, None),
        ("Deployment shop/accepted", WHOLE, WHOLE, None),
        ("Deployment kube-system/coredns", WHOLE, WHOLE, None),
        ("DaemonSet shop/agent", WHOLE, WHOLE, None),
    ],
)
def test_only_healthy_and_unchanged_applications_judge_a_node(key, before, now, count):
    states = (ClusterHealth(workloads={key: each}) for each in (before, now))

    assert expected_pods([key, "Job shop/report"], *states, ["shop/accepted"]).get(key) == count


def unready(reason, **more):
    return NewPods(unready=(pod(waiting_reason=reason),), **more)


@pytest.mark.parametrize(
    ("first", "later", "is_hopeless"),
    [
        ("CreateContainerConfigError", "CreateContainerConfigError", True),
        ("RunContainerError", "CrashLoopBackOff", True),
        ("CreateContainerError", "ContainersNotReady", False),
        ("CrashLoopBackOff", "CrashLoopBackOff", False),
        ("ImagePullBackOff", "ImagePullBackOff", False),
    ],
)
def test_only_containers_that_cannot_start_end_the_wait_early(first, later, is_hopeless):
    watch = StartWatch(0.0)

    assert not watch.hopeless(unready(first), 0.0)
    assert bool(watch.hopeless(unready(later), GIVE_UP_AFTER_S)) is is_hopeless


@pytest.mark.parametrize(
    ("pods", "waited_s", "waits"),
    [
        (NewPods(is_placing=True), 0, True),
        (NewPods(is_placing=True), PLACEMENT_S, False),
        (unready("CrashLoopBackOff"), 500, True),
        (unready("CrashLoopBackOff", has_unschedulable=True), 0, False),
        (unready("ContainerCreating", has_unschedulable=True), 0, True),
        (unready("ContainerCreating", has_unschedulable=True), GIVE_UP_AFTER_S, False),
        (unready("CreateContainerError", has_unschedulable=True), GIVE_UP_AFTER_S, True),
    ],
)
def test_pods_only_have_to_start_while_others_wait_for_the_drained_node(pods, waited_s, waits):
    watch = StartWatch(0.0)
    watch.hopeless(pods, waited_s)

    assert watch.must_wait(pods, waited_s) is waits


@pytest.mark.parametrize(
    ("facts", "workload", "is_spare"),
    [
        ({}, WHOLE, True),
        ({}, WorkloadHealth(1, 1), False),
        ({}, WorkloadHealth(2, 3), False),
        ({"controller": OwnerRef("StatefulSet", "web", "apps/v1")}, WHOLE, False),
        ({"empty_dir": True}, WHOLE, False),
        ({"claims": ("data",)}, WHOLE, False),
        ({"manual_step": "unseal it"}, WHOLE, False),
    ],
)
def test_spare_replica(facts, workload, is_spare):
    assert is_spare_replica(pod(ready=True, **facts), workload) is is_spare


def test_pod_behind_a_service_needs_a_pre_stop_hook():
    services = [Service({}), Service({"app": "web"})]

    assert [may_drop_requests(each, services) for each in (GOOD, pod(pre_stop=True), pod(labels={}))] == [
        True,
        False,
        False,
    ]


def test_replica_must_fit_the_node():
    node = Node("changed", "", "", unschedulable=False, ready=True)
    tainted = replace(node, taints=(Taint("gpu", "", "NoSchedule"),))

    assert may_run_on(GOOD, node)
    assert not may_run_on(GOOD, tainted)
    assert not may_run_on(pod(node_selector={"disk": "ssd"}), node)
