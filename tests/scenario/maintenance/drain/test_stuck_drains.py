"""Drains that people reported as stuck, with other tools: each ends, or says what holds it up and what helps."""

import pytest

from orchestrator.errors import GoalNotReached
from orchestrator.kube.model import OwnerRef
from tests.fakes.world import drain


def stuck(world, **flags):
    """The error of a drain that cannot end."""
    world.cluster.pass_time(1)
    with pytest.raises(GoalNotReached) as raised:
        world.start(drain("node-1", timeout_s=90.0, **flags))
    return raised.value


def test_pods_that_crash_are_kept_by_their_pdb_until_it_lets_go_of_them(world, cluster):
    # Source: kubernetes/kubernetes#72320
    crashes = {"ready": False, "waiting_reason": "CrashLoopBackOff", "waiting_message": "exit code 1"}
    cluster.add_controller("StatefulSet", "shop", "db", 3, on=("node-1",))
    cluster.add_budget("shop", "db", max_unavailable=1, app="db")
    for number in range(3):
        cluster.change_pod(f"shop/db-{number}", **crashes)

    err = stuck(world)

    assert "unhealthyPodEvictionPolicy: AlwaysAllow" in err.remedy
    assert "--timeout" not in err.remedy


def test_a_pod_that_returned_elsewhere_under_its_old_name_is_not_evicted_again(world, cluster):
    # Source: kubernetes/kubernetes#138229
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))
    cluster.add_budget("shop", "db", max_unavailable=0, app="db")
    cluster.pass_time(1)
    cluster.after(20, lambda: cluster.remove_pod("shop/db-0"))

    world.start(drain("node-1", timeout_s=90.0))

    assert world.clock.now() < 30
    cluster.pass_time(1)
    assert cluster.pods["shop/db-0"].node == "node-2"


def test_a_pod_that_does_not_terminate_is_explained_in_its_kubelets_words(world, cluster):
    # Source: openshift/origin#24379, longhorn/longhorn#1286
    owner = OwnerRef("StatefulSet", "es", "apps/v1", "u1")
    pod = cluster.add_pod("logs", "es-0", "node-1", stuck=True, controller=owner)
    cluster.warnings[pod.uid] = 'error killing pod: failed to "KillContainer" for "es": context deadline exceeded'

    err = stuck(world)

    assert "context deadline exceeded" in str(err)
    assert "grace period" in str(err)
    assert "--timeout" not in err.remedy


def test_a_volume_that_another_node_still_has_is_why_a_pdb_stays_closed(world, cluster):
    # Source: hetznercloud/csi-driver#337
    cluster.add_controller("StatefulSet", "shop", "db", 2, on=("node-1", "node-2"), ready_after_s=1e6)
    cluster.add_budget("shop", "db", max_unavailable=1, app="db")
    waits = cluster.pods["shop/db-1"]
    cluster.change_pod("shop/db-1", ready=False, phase="Pending", waiting_reason="ContainerCreating")
    cluster.warnings[waits.uid] = 'Multi-Attach error for volume "pvc-1" Volume is already used by pod(s) db-9'

    assert "db-1: Multi-Attach error for volume" in str(stuck(world))


def test_a_single_replica_with_a_pdb_is_explained_in_the_plan_and_in_the_error(world, cluster):
    # Source: replicatedhq/kURL#817
    cluster.add_controller("StatefulSet", "shop", "postgres", 1, on=("node-1",))
    cluster.add_budget("shop", "postgres", min_available=1, app="postgres")
    cluster.pass_time(1)

    [_, plan] = world.preview(drain("node-1"))

    assert "never" in plan.decision.why
    assert "replica" in stuck(world).remedy


def test_a_pdb_that_opens_when_all_others_are_gone_holds_up_nobody(world, cluster):
    # Source: ansible-collections/kubernetes.core#711: its module evicts one pod after another, and waits for the first.
    cluster.add_controller("ReplicaSet", "storage", "manager", 1, on=("node-1",))
    cluster.add_budget("storage", "manager", max_unavailable=0, app="manager")
    cluster.add_controller("ReplicaSet", "shop", "web", 5, on=("node-1",))
    cluster.pass_time(1)

    def release():
        left = [pod for pod in cluster.pods.values() if pod.node == "node-1" and pod.namespace == "shop"]
        cluster.after(1, release) if left else cluster.remove_budget("storage/manager")

    cluster.after(1, release)
    world.start(drain("node-1", timeout_s=90.0))

    assert not [pod for pod in cluster.pods.values() if pod.node == "node-1"]


def test_a_replacement_whose_image_cannot_be_pulled_is_reported(world, cluster):
    # Source: gravitational/gravity#1277
    cluster.add_controller("ReplicaSet", "istio", "pilot", 2, on=("node-1", "node-2"))
    cluster.add_budget("istio", "pilot", min_available=1, app="pilot")
    says = 'Back-off pulling image "istio/pilot:1.4": ErrImagePull: not found'
    cluster.change_pod("istio/pilot-2", ready=False, waiting_reason="ImagePullBackOff", waiting_message=says)

    assert f"pilot-2: {says}" in str(stuck(world))


def test_an_unready_pod_on_another_node_that_holds_the_pdb_is_reported_with_its_probe(world, cluster):
    # Source: berops/claudie#1508
    cluster.add_controller("ReplicaSet", "kube-system", "coredns", 2, on=("node-1", "node-2"))
    cluster.add_budget("kube-system", "coredns", max_unavailable=1, app="coredns")
    broken = cluster.pods["kube-system/coredns-2"]
    cluster.change_pod("kube-system/coredns-2", ready=False, waiting_reason="ContainersNotReady")
    cluster.warnings[broken.uid] = "Readiness probe failed: HTTP probe failed with statuscode: 503"

    assert "coredns-2: Readiness probe failed" in str(stuck(world))


def test_a_pod_that_only_a_finalizer_keeps_holds_up_nobody(world, cluster):
    # Source: arangodb/kube-arangodb#887
    owner = OwnerRef("ArangoMember", "db", "database.arangodb.com/v1", "u1")
    pod = cluster.add_pod("shop", "db-0", "node-1", stuck=True, controller=owner, finalizers=("arangodb/shutdown",))
    cluster.after(5, lambda: cluster.change_pod(pod.key, phase="Failed", ready=False, deletion_grace_s=0.0))

    world.start(drain("node-1", timeout_s=90.0))

    [kept] = [event.fields for event in world.sink.named("drain.degraded")]
    assert "arangodb/shutdown" in kept["why"]


def test_a_pod_bound_to_its_node_leaves_and_its_successor_waits_for_the_node(world, cluster):
    # Source: kubernetes/kubernetes#91141
    bound = {"node_selector": {"kubernetes.io/hostname": "node-1"}}
    cluster.change_node("node-2", unschedulable=True)
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",), **bound)
    cluster.add_budget("shop", "db", max_unavailable=1, app="db")
    cluster.pass_time(1)

    world.start(drain("node-1", timeout_s=90.0))

    [stopped] = world.sink.named("drain.stopped")
    assert all(part in stopped.fields["why"] for part in ("shop/db is down", "2 node(s) were unschedulable"))
