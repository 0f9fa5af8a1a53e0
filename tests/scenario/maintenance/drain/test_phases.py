"""Moves come first, then the pods that will be down, and then those that serve volumes."""

import pytest

from orchestrator.errors import GoalNotReached
from orchestrator.kube.model import Webhook
from tests.scenario.maintenance.drain.test_moves import drain, on, web

pytestmark = pytest.mark.usefixtures("third_node")


def look_at(cluster, after_s):
    seen = []
    cluster.after(after_s, lambda: seen.extend(pod.labels.get("app") for pod in running_on(cluster, "node-1")))
    return seen


def running_on(cluster, node):
    return [pod for pod in cluster.pods.values() if pod.node == node and pod.deleting_since is None]


def test_database_serves_until_its_application_has_moved(world, cluster):
    web(cluster, ready_after_s=20)
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=["node-1"])
    meanwhile = look_at(cluster, 15)

    world.start(drain("node-1"))

    assert ("db" in meanwhile, on(cluster, "node-1")) == (True, [])


def test_failed_move_spares_a_pod_that_no_other_node_can_run(world, cluster):
    web(cluster, ready_after_s=1e6, waiting_reason="CrashLoopBackOff")
    cluster.change_node("node-1", labels={"disk": "yes"})
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=["node-1"], node_selector={"disk": "yes"})

    with pytest.raises(GoalNotReached, match=r"also kept.*shop/db"):
        world.start(drain("node-1", timeout_s=None))

    assert len(running_on(cluster, "node-1")) == 2


@pytest.mark.parametrize("kind", ["InstanceManager", "ShareManager"])
def test_storage_pod_is_not_a_job_and_outlasts_those_of_evict_last(world, cluster, kind):
    web(cluster, ready_after_s=20)
    cluster.add_controller(kind, "shop", "storage", 1, on=["node-1"], completes=True)
    meanwhile = look_at(cluster, 15)

    world.start(drain("node-1", evict_last=("app=web",), wait_for_jobs_s=600.0))

    assert ("storage" in meanwhile, running_on(cluster, "node-1")) == (True, [])


def test_moving_pod_follows_its_deployment_to_zero_despite_its_pdb(world, cluster):
    web(cluster, ready_after_s=20)
    cluster.add_budget("shop", "web", min_available=1, app="web")
    cluster.after(5, lambda: cluster.scale("shop", "web", 0))

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []


def test_no_other_pod_starts_while_the_only_backend_of_a_webhook_moves(world, cluster):
    web(cluster)
    cluster.add_deployment("vault", "injector", 1, on=("node-1",), ready_after_s=20)
    cluster.add_service("vault", name="injector", app="injector")
    cluster.webhooks.append(Webhook("inject", "vault", "injector", required=False))
    meanwhile = look_at(cluster, 15)

    world.start(drain("node-1"))

    assert ("web" in meanwhile, running_on(cluster, "node-1")) == (True, [])
