"""Moves come first, then the pods that will be down, and then those that serve volumes."""

from types import SimpleNamespace

import pytest

from orchestrator.errors import GoalNotReached
from orchestrator.kube.model import Webhook
from orchestrator.maintenance.drain import plan as planners
from orchestrator.maintenance.drain.kept_pods import FailedMove
from orchestrator.maintenance.drain.moves.give_back import await_adoption
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.drain.shared_state import SharedState
from tests.fakes.crash import Crash
from tests.fakes.site_world import At
from tests.scenario.maintenance.drain.test_moves import drain, on, web

pytestmark = pytest.mark.usefixtures("third_node")


def look_at(cluster, after_s):
    seen = []
    cluster.after(after_s, lambda: seen.extend(pod.labels.get("app") for pod in running_on(cluster, "node-1")))
    return seen


def running_on(cluster, node):
    return [pod for pod in cluster.pods.values() if pod.node == node and pod.deleting_since is None]


def local_database(cluster, namespace="shop"):
    cluster.change_node("node-1", labels={"disk": "yes"})
    cluster.add_controller("StatefulSet", namespace, "db", 1, on=["node-1"], node_selector={"disk": "yes"})


def test_database_serves_until_its_application_has_moved(world, cluster):
    web(cluster, ready_after_s=20)
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=["node-1"])
    meanwhile = look_at(cluster, 15)

    world.start(drain("node-1"))

    assert ("db" in meanwhile, on(cluster, "node-1")) == (True, [])


def test_failed_move_spares_a_pod_that_no_other_node_can_run(world, cluster):
    web(cluster, ready_after_s=1e6, waiting_reason="CrashLoopBackOff")
    local_database(cluster)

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


@pytest.mark.parametrize("after_s", [5, 20.5, 21, 21.5, 22, 23])
def test_moving_pod_follows_its_deployment_to_zero_despite_its_pdb(world, cluster, after_s):
    web(cluster, ready_after_s=20)
    cluster.add_budget("shop", "web", min_available=1, app="web")
    cluster.after(after_s, lambda: cluster.scale("shop", "web", 0))

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert not world.sink.named("drain.stopped")


def test_no_other_pod_starts_while_the_only_backend_of_a_webhook_moves(world, cluster):
    web(cluster)
    cluster.add_deployment("vault", "injector", 1, on=("node-1",), ready_after_s=20)
    cluster.add_service("vault", name="injector", app="injector")
    cluster.webhooks.append(Webhook("inject", "vault", "injector", fails_closed=False))
    meanwhile = look_at(cluster, 15)

    world.start(drain("node-1"))

    assert ("web" in meanwhile, running_on(cluster, "node-1")) == (True, [])


def test_failed_move_of_a_webhook_backend_only_spares_pods_that_would_stay_down(world, cluster):
    web(cluster)
    local_database(cluster)
    cluster.add_deployment("vault", "injector", 1, on=("node-1",), ready_after_s=1e6, waiting_reason="ErrImagePull")
    cluster.add_service("vault", name="injector", app="injector")
    cluster.webhooks.append(Webhook("inject", "vault", "injector", fails_closed=False))

    with pytest.raises(GoalNotReached, match=r"(?s)vault/injector.*also kept.*shop/db"):
        world.start(drain("node-1"))

    assert on(cluster, "node-1") == ["db-0", "injector-5d9c-1"]


def test_application_follows_the_database_that_an_earlier_node_took_down(world, cluster):
    local_database(cluster)
    web(cluster, on=("node-2",), needs="shop/db-0")

    world.start(drain("node-1", "node-2"))

    assert_both_return_after_uncordon(cluster)


def test_application_follows_its_database_after_a_resume(world, cluster):
    local_database(cluster)
    web(cluster, on=("node-2",), needs="shop/db-0")
    with pytest.raises(Crash):
        world.start(drain("node-1", "node-2"), life=At(("relabel",)))
    cluster.pass_time(120)

    world.resume()

    assert_both_return_after_uncordon(cluster)


def test_application_follows_the_database_that_an_earlier_group_took_down(world, cluster):
    local_database(cluster)
    web(cluster, needs="shop/db-0")

    world.start(drain("node-1", evict_last=("app=web",)))

    assert_both_return_after_uncordon(cluster)


def test_application_and_database_are_drained_together(world, cluster):
    local_database(cluster)
    web(cluster, on=("node-2",), needs="shop/db-0")
    nodes = ("node-1", "node-2")
    flags = next(drain(*nodes).steps_of(DrainParams)).params

    world.start(planners.drain(nodes, owner="ann@laptop", reason="", flags=flags, timeout_s=None, waves=[nodes]))

    assert_both_return_after_uncordon(cluster)


@pytest.mark.parametrize(
    ("namespace", "min_available", "move_first_of"),
    [("other", 0, ()), ("shop", 1, ()), ("shop", 0, ("shop/web=always",))],
)
def test_drain_that_keeps_the_application_reports_the_database(world, cluster, namespace, min_available, move_first_of):
    local_database(cluster, namespace)
    web(cluster, on=("node-2",), needs=f"{namespace}/db-0")
    cluster.add_budget("shop", "web", min_available=min_available, app="web")

    with pytest.raises(GoalNotReached, match=f"uncordon.*{namespace}/db"):
        world.start(drain("node-1", "node-2", move_first_of=move_first_of))

    assert cluster.serving("shop", app="web") == {"web-5d9c-1"}


def test_spared_database_keeps_its_turn_if_the_replacement_recovers(world, cluster):
    local_database(cluster)
    web(cluster, ready_after_s=70, waiting_reason="CrashLoopBackOff")
    cluster.add_controller("ReplicaSet", "shop", "slow", 2, on=["node-1", "node-2"], grace_s=90, stops_after_s=90)
    cluster.add_controller("StatefulSet", "shop", "nfs", 1, on=["node-1"])

    world.start(drain("node-1", evict_last=("app=nfs",)))

    assert [key for verb, key in world.effects if verb == "evict"][-2:] == ["shop/db-0", "shop/nfs-0"]


@pytest.mark.parametrize("max_surge", [1, 2], ids=["second move not started", "second move reverted"])
def test_all_kept_pods_of_a_deployment_keep_their_turn_if_one_replacement_recovers(world, cluster, max_surge):
    local_database(cluster)
    web(cluster, 2, max_surge=max_surge, ready_after_s=1e6, waiting_reason="CrashLoopBackOff")
    cluster.after(70, lambda: cluster.change_pod("shop/web-5d9c-3", ready=True))
    cluster.add_controller("ReplicaSet", "shop", "slow", 2, on=["node-1", "node-2"], grace_s=90, stops_after_s=90)
    cluster.add_controller("StatefulSet", "shop", "nfs", 1, on=["node-1"])

    world.start(drain("node-1", evict_last=("app=nfs",)))

    evicted = [key for verb, key in world.effects if verb == "evict"]
    assert (evicted[-1], on(cluster, "node-1")) == ("shop/nfs-0", [])


def test_pod_that_no_replica_set_adopts_is_reported(cluster):
    cluster.add_pod("shop", "orphan", node="node-1")
    events = {}
    run = SimpleNamespace(
        clock=cluster.clock, raise_if_stopping=lambda: None, emit=lambda name, **fields: events.update({name: fields})
    )

    await_adoption(cluster.reader(), "node-1", ["shop/orphan"], run)

    assert "no ReplicaSet has adopted shop/orphan" in events["drain.degraded"]["why"]


@pytest.fixture
def actions(world):
    return world.actions


@pytest.fixture
def other_drain(actions):
    """What a concurrent drain of node-2 shares. Threads on one fake clock would leave the order to chance."""
    shared = actions[DrainParams.ACTION].tools.shared(SharedState)
    with shared.draining("node-2", "2/node-2/drain"):
        yield shared


@pytest.mark.parametrize(("moves_s", "waits_s"), [(20, 20), (1000, 300)])
def test_database_waits_for_the_moves_of_another_node(world, cluster, actions, other_drain, moves_s, waits_s):
    local_database(cluster)
    cluster.after(moves_s, other_drain.moving.clear)

    world.start(drain("node-1", timeout_s=None), actions=actions)

    assert waits_s < world.clock.now() < waits_s + 10


def test_database_waits_for_a_drain_that_is_still_being_probed(world, cluster, actions):
    local_database(cluster)
    meanwhile = look_at(cluster, 15)

    with actions[DrainParams.ACTION].tools.shared(SharedState).probing("node-2", "2/node-2/drain", world.clock):
        world.start(drain("node-1"), actions=actions)

    assert meanwhile == ["db"]


@pytest.mark.parametrize("interrupt", [(), ("shop/db",)])
def test_failed_move_on_another_node_spares_the_database(world, cluster, actions, other_drain, interrupt):
    local_database(cluster)
    failure = {"shop/web": FailedMove(["shop/web-1"], "crashes")}
    cluster.after(20, lambda: other_drain.kept["node-2"].failed.update(failure))

    with pytest.raises(GoalNotReached, match=r"also kept.*shop/db"):
        world.start(drain("node-1", interrupt=interrupt), actions=actions)

    assert cluster.serving("shop", app="db") == {"db-0"}


def assert_both_return_after_uncordon(cluster):
    assert [pod.key for pod in cluster.pods.values() if cluster.cordons().get(pod.node)] == []
    cluster.change_node("node-1", unschedulable=False, cordon=None)
    cluster.pass_time(60)
    assert [len(cluster.serving("shop", app=app)) for app in ("db", "web")] == [1, 1]
