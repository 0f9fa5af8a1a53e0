"""Moving first on a real control plane, with its controllers."""

import pytest

from lab import versions
from lab.api import objects
from tests.api.conftest import Observer

pytestmark = pytest.mark.api


@pytest.mark.essential
def test_a_service_always_has_as_many_pods_as_before(plane, world, service, orchestrator):
    closed = {"minAvailable": 1} if versions.before(plane.version, 22) else {"maxUnavailable": 0}
    budgets = {"web": {"minAvailable": 4}, "db": closed}
    serving = {}
    for name, replicas in (("web", 4), ("db", 1), ("api", 2)):
        world.deploy(name, replicas, moves=True, budget=budgets.get(name))
        serving[name] = service(name)
        world.until(f"the service of {name}", lambda n=name, r=replicas: serving[n]() == r)

    with Observer(serving["web"]) as web, Observer(serving["db"]) as db, Observer(serving["api"]) as api:
        orchestrator("drain", "n1", "--timeout", "5m")

    assert world.pods("n1") == []
    assert (web.least, db.least, api.least) == (4, 1, 2)
    assert world.without_controller() == []
    assert world.client.get("/apis/apps/v1/namespaces/default/deployments/db")["metadata"]["generation"] == 1


@pytest.mark.essential
def test_pdb_with_max_unavailable_does_not_block_the_drain(world, orchestrator):
    world.deploy("web", 2, moves=True, budget={"maxUnavailable": 1})

    orchestrator("drain", "n1", "--timeout", "2m")

    assert world.pods("n1") == []
    assert world.without_controller() == []


@pytest.mark.parametrize("then", ["resume", "release"])
def test_a_run_that_is_killed_while_pods_move_leaves_none_behind(world, service, orchestrator, then):
    world.deploy("web", 2, moves=True)
    serving = service("web")
    world.until("its service", lambda: serving() == 2)
    run = orchestrator.start("drain", "n1")
    world.until("a pod to move", world.moving)
    run.kill()
    run.wait()

    with Observer(serving) as web:
        orchestrator(then, "last")

    world.until("all pods to have a controller", lambda: not world.without_controller() and not world.moving())
    world.until("no pod too many", lambda: len(world.pods()) == 2)
    assert web.least >= (1 if then == "resume" else 2)  # once a pod is ready elsewhere, the other needs no move
    assert world.cordoned("n1") == (then == "resume")


def test_unschedulable_new_pod_ends_the_move_and_the_old_pod_keeps_serving(world, service, orchestrator):
    world.deploy("web", 1, moves=True, spec={"nodeSelector": {"kubernetes.io/hostname": "n1"}})
    serving = service("web")
    world.until("its service", lambda: serving() == 1)

    with Observer(serving) as web:
        said = orchestrator("drain", "n1", "--move-first", "always", "--timeout", "5s", code=20)

    assert web.least == 1
    assert "no other node" in said.stderr


@pytest.mark.lab_full
def test_a_full_quota_does_not_stop_a_drain(world, orchestrator):
    world.deploy("web", 1, moves=True)
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "full"}, "spec": {"hard": {"pods": "1"}}}
    path = "/api/v1/namespaces/default/resourcequotas"
    world.client.create({**quota, "metadata": {"name": "full", "namespace": objects.NAMESPACE}})
    try:
        world.until("the quota to count", lambda: world.client.get(f"{path}/full").get("status", {}).get("used"))

        said = orchestrator("drain", "n1")
    finally:
        world.client.delete([f"{path}/full"])

    assert world.pods("n1") == []
    assert "ResourceQuota" in said.stderr
