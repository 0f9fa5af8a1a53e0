"""Drains that start replacements before they evict pods."""

from contextlib import suppress

import pytest

from orchestrator.engine.stopping import Stop
from orchestrator.errors import ApiForbidden, GoalNotReached, Interrupted, Refused
from orchestrator.kube.model import PodChange
from orchestrator.maintenance.drain import plan as planners
from orchestrator.maintenance.drain.moves.mover import MOVES_DESCRIPTION
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.world import World
from tests.fakes.world import drain as plain_drain

pytestmark = pytest.mark.usefixtures("third_node")


def drain(*nodes, **flags):
    return plain_drain(*nodes, **{"move_first": "auto", "replacement_timeout_s": 300.0, **flags})


def web(cluster, replicas=1, on=("node-1",), **facts):
    """A Deployment behind a Service."""
    cluster.add_deployment("shop", "web", replicas, on=on, **facts)
    cluster.add_service("shop", app="web")
    cluster.pass_time(1)


def on(cluster, node):
    return sorted(p.name for p in cluster.pods.values() if p.node == node)


def least_serving(cluster, app="web", replicas=0):
    """The fewest pods that a Service of the workload had at any time since its pods were made."""
    serving, counts = set(), []
    for _, change in cluster.log:
        if isinstance(change, PodChange):
            pod = change.pod
            stays = pod.labels.get("app") == app and pod.ready and not change.gone and pod.deleting_since is None
            (serving.add if stays else serving.discard)(pod.uid)
            counts.append(len(serving))
    return min(counts[counts.index(replicas or cluster.deployments["shop", app].replicas) :])


def orphans(cluster):
    return [p.name for p in cluster.pods.values() if p.controller is None]


def last_labels(cluster, name):
    """The labels with which a pod shut down."""
    return [c.pod.labels for _, c in cluster.log if isinstance(c, PodChange) and c.pod.name == name][-1]


def verbs(world):
    return [verb for verb, _ in world.effects]


def warnings(world):
    return [(e.fields["what"], e.fields["why"]) for e in world.sink.named("drain.degraded")]


def test_a_single_replica_serves_until_its_new_pod_does(world, cluster):
    web(cluster, ready_after_s=8.0)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert least_serving(cluster) == 1
    assert world.effects == [
        ("cordon", "node-1"),
        ("relabel", "shop/web-5d9c-1"),  # leaves its ReplicaSet
        ("relabel", "shop/web-5d9c-1"),  # leaves its Service
        ("evict", "shop/web-5d9c-1"),
        ("relabel", "shop/web-5d9c-1"),  # gets its label back
    ]
    assert last_labels(cluster, "web-5d9c-1") == {"app": "web"}
    assert 8 + 1 + 3 <= world.clock.now() < 15


def test_pods_move_at_the_same_time_as_far_as_their_deployment_allows(world, cluster):
    web(cluster, 4, ready_after_s=5.0, max_surge=4)
    cluster.add_deployment("shop", "api", 4, on=("node-1",), ready_after_s=5.0, max_surge=2)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    most = {app: most_pods(cluster, app) for app in ("web", "api")}
    assert most == {"web": 8, "api": 6}
    assert least_serving(cluster) == 4
    assert world.clock.now() < 16


def test_a_pdb_that_could_never_open_lets_a_pod_go_and_is_not_broken(world, cluster):
    web(cluster)
    cluster.add_budget("shop", "web", max_unavailable=0, app="web")
    cluster.pass_time(1)

    plan = world.preview(drain("node-1"))[-1].decision
    world.start(drain("node-1"))

    assert "replacements" in plan.why
    assert on(cluster, "node-1") == []
    assert least_serving(cluster) == 1


def test_a_pod_leaves_its_service_only_when_its_pdb_would_allow_its_eviction(world, cluster):
    web(cluster, 4, on=("node-1", "node-2"), max_surge=4)
    cluster.add_budget("shop", "web", min_available=4, app="web")
    cluster.pass_time(1)
    cluster.change_pod("shop/web-5d9c-2", ready=False)  # on another node, and needed
    cluster.after(60, lambda: cluster.change_pod("shop/web-5d9c-2", ready=True))

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert world.clock.now() > 60 - 4
    assert least_serving(cluster) == 3


def test_afterwards_a_pdb_counts_the_pods_that_are_there(world, cluster):
    web(cluster, 4, on=("node-1", "node-2"))
    cluster.add_budget("shop", "web", min_available=3, app="web")
    cluster.pass_time(1)

    world.start(drain("node-1"))

    budget = cluster.budgets["shop/web"]
    assert (budget.healthy, budget.allowed) == (4, 1)


def test_concurrent_moves_are_limited_like_evictions(world, cluster):
    for number in range(5):
        cluster.add_deployment("shop", f"app-{number}", 1, on=("node-1",), ready_after_s=10.0)
    starting = []
    cluster.after(8, lambda: starting.extend(p for p in cluster.pods.values() if p.move_record))

    world.start(drain("node-1", parallel=2))

    assert len(starting) == 2
    assert on(cluster, "node-1") == []


def test_a_new_pod_counts_when_its_deployment_counts_it(world, cluster):
    web(cluster, ready_after_s=5.0, min_ready_s=30.0)

    world.start(drain("node-1"))

    assert 35 < world.clock.now() < 45


def test_pods_without_a_service_need_no_pause(world, cluster):
    cluster.add_deployment("shop", "worker", 1, on=("node-1",))

    world.start(drain("node-1"))

    assert [verb for verb, _ in world.effects] == ["cordon", "relabel", "evict"]
    assert cluster.clock.slept == []


def test_where_no_pod_may_exist_twice_the_plan_names_who_is_down(world, cluster):
    web(cluster, strategy="Recreate")
    cluster.add_deployment("shop", "api", 2, on=("node-1",))

    plan = world.preview(drain("node-1"))[-1].decision
    world.start(drain("node-1"))

    assert all(part in plan.why for part in ("3 pods", "2 of them", "shop/web is down", "Recreate"))
    assert ("relabel", "shop/web-5d9c-1") not in world.effects
    assert on(cluster, "node-1") == []


@pytest.mark.parametrize("move_first", ["auto", "always"])
@pytest.mark.parametrize("replicas", [0, 1, 3])
def test_pods_of_a_deployment_that_is_scaled_down_during_the_drain_are_not_waited_for(
    world, cluster, replicas, move_first
):
    web(cluster, 4, ready_after_s=8.0, max_surge=4)
    cluster.after(4, lambda: cluster.scale("shop", "web", replicas))

    world.start(drain("node-1", move_first=move_first))
    cluster.pass_time(5)

    assert on(cluster, "node-1") == []
    assert warnings(world) == []
    assert least_serving(cluster) == len(cluster.pods) == replicas
    assert world.clock.now() < 25


@pytest.mark.parametrize("method", ["relabel", "deployments"])
def test_without_the_permission_pods_are_evicted_as_usual_and_one_warning_reports_it(world, cluster, method):
    web(cluster, 2, on=("node-1", "node-2"))
    cluster.forbidden.add(method)

    world.start(drain("node-1", "node-2"))

    assert {verb for verb, _ in world.effects} == {"cordon", "evict"}
    assert [what for what, _ in warnings(world)] == [MOVES_DESCRIPTION]


def test_a_pod_that_may_not_leave_its_service_is_evicted_when_its_new_pod_serves(world, cluster):
    """Policies want labels on all pods."""
    web(cluster, ready_after_s=5.0)
    forbid = Life(then={2: lambda: cluster.forbidden.add("relabel")})  # after the pod has left its ReplicaSet

    world.start(drain("node-1"), life=forbid)

    assert on(cluster, "node-1") == []
    assert least_serving(cluster) == 1
    assert world.clock.now() < 15


def test_a_pod_with_a_volume_moves_only_if_several_nodes_can_mount_it(world, cluster):
    web(cluster, claims=("photos",))  # read-only
    cluster.add_shared_claim("shop", "photos")
    known = world.preview(drain("node-1"))[-1].decision
    cluster.forbidden.add("volumes")

    unknown = world.preview(drain("node-1"))[-1].decision

    assert "replacements" in known.why
    assert "replacements" not in unknown.why


def test_a_pod_that_is_deleted_while_it_moves_is_gone(world, cluster):
    for effects in (1, 2):  # after the cordon, and after it has left its ReplicaSet
        cluster.change_node("node-1", unschedulable=False, cordon=None)
        cluster.add_deployment("shop", f"web{effects}", 1, on=("node-1",))
        cluster.add_service("shop", app=f"web{effects}")
        cluster.pass_time(1)
        key = f"shop/web{effects}-5d9c-1"

        world.start(
            drain("node-1"), run=f"run-{effects}", life=Life(then={effects: lambda k=key: cluster.remove_pod(k)})
        )

        assert on(cluster, "node-1") == []


def test_always_means_that_no_workload_is_interrupted(world, cluster):
    web(cluster, strategy="Recreate")

    with pytest.raises(Refused) as raised:
        world.start(drain("node-1", move_first="always"))

    assert "shop/web-5d9c-1: its strategy is Recreate" in str(raised.value)
    assert "--move-first auto" in raised.value.remedy
    assert on(cluster, "node-1") == ["web-5d9c-1"]


def test_single_deployments_can_have_rules_of_their_own(world, cluster):
    web(cluster)
    cluster.add_deployment("shop", "db", 1, on=("node-1",))
    cluster.add_deployment("shop", "api", 1, on=("node-1",), strategy="Recreate")
    rules = {"move_first": "auto", "move_first_of": ("shop/db=never", "shop/api=always")}

    with pytest.raises(Refused, match="shop/api-5d9c-1: its strategy is Recreate") as raised:
        world.start(drain("node-1", **rules))
    world.start(drain("node-1", **{**rules, "move_first_of": ("shop/db=never",)}), run="run-2")

    assert "shop/web" not in str(raised.value)
    assert "--move-first-of" in raised.value.remedy
    assert {key for verb, key in world.effects if verb == "relabel"} == {"shop/web-5d9c-1"}
    assert on(cluster, "node-1") == []


@pytest.mark.parametrize("method", ["relabel", "deployments"])
def test_with_always_a_missing_permission_ends_the_drain(world, cluster, method):
    web(cluster)
    cluster.forbidden.add(method)

    with pytest.raises(ApiForbidden, match=method):
        world.start(drain("node-1", move_first="always"))

    assert on(cluster, "node-1") == ["web-5d9c-1"]


def test_with_always_a_pod_whose_new_one_never_gets_ready_goes_back(world, cluster):
    web(cluster, ready_after_s=1e6)

    with pytest.raises(GoalNotReached, match="new web pod"):
        world.start(drain("node-1", move_first="always", timeout_s=60.0))
    cluster.pass_time(5)

    assert on(cluster, "node-1") == ["web-5d9c-1"]
    assert orphans(cluster) == []
    assert least_serving(cluster) == 1


def test_a_request_to_stop_gives_pods_back_that_have_begun_to_move(world, cluster):
    web(cluster, 2, ready_after_s=60.0, max_surge=2)
    stop = Stop()
    cluster.after(20, stop.request)

    with pytest.raises(Interrupted):
        world.start(drain("node-1"), stop=stop)
    cluster.pass_time(5)

    assert on(cluster, "node-1") == ["web-5d9c-1", "web-5d9c-2"]
    assert orphans(cluster) == []
    assert len(cluster.pods) == 2

    world.resume()

    assert on(cluster, "node-1") == []
    assert least_serving(cluster) == 2


def test_a_pod_that_fails_while_it_moves_is_not_waited_for(world, cluster):
    web(cluster, ready_after_s=100.0)
    cluster.after(5, lambda: cluster.change_pod("shop/web-5d9c-1", ready=False))

    world.start(drain("node-1"))

    assert world.clock.now() < 10


def test_a_pod_that_fails_after_it_has_left_its_service_is_evicted_as_well(world, cluster):
    web(cluster, ready_after_s=5.0)
    cluster.after(7, lambda: cluster.change_pod("shop/web-5d9c-1", ready=False))

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert world.clock.now() < 12


def test_deleted_pods_move_first_as_well_and_ask_no_pdb(world, cluster):
    web(cluster)
    cluster.add_budget("shop", "web", min_available=9, app="web")
    cluster.pass_time(1)

    world.start(drain("node-1", disable_eviction=True))

    assert least_serving(cluster) == 1
    assert ("delete", "shop/web-5d9c-1") in world.effects


@pytest.mark.parametrize(
    "flags", [{"move_first": "never"}, {"replacement_timeout_s": 0.0}, {"pod_selector": "app=web"}]
)
def test_moves_can_be_switched_off(world, cluster, flags):
    web(cluster)

    world.start(drain("node-1", **flags))

    assert [verb for verb, _ in world.effects] == ["cordon", "evict"]


def most_pods(cluster, app):
    """The most pods that a workload had at any time, but for those on their way out."""
    there, most = set(), 0
    for _, change in cluster.log:
        if isinstance(change, PodChange) and change.pod.name.startswith(f"{app}-"):
            stays = not change.gone and change.pod.deleting_since is None
            (there.add if stays else there.discard)(change.pod.uid)
            most = max(most, len(there))
    return most


# ---- runs that are killed ---------------------------------------------------------------------------------------


def killed(root, number, death):
    """A run with pods that move together, one after another, and not at all, until it dies."""
    world = World(root / str(number))
    for node in ("node-1", "node-2"):
        world.cluster.add_node(node)
    web(world.cluster, 2, max_surge=2, ready_after_s=5.0)
    world.cluster.add_deployment("shop", "api", 2, on=("node-1",), max_surge=1)
    world.cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))
    world.cluster.add_budget("shop", "web", max_unavailable=0, app="web")
    world.cluster.pass_time(1)
    life = Life(death)
    with suppress(Crash):
        world.start(drain("node-1"), life=life)
    return world, life


def drain_again(world):
    """As an operator who has lost the journal."""
    world.leases.record = None
    world.start(drain("node-1"), run="run-2")


@pytest.mark.lab_full
@pytest.mark.parametrize("then", [lambda world: world.proceed(drain("node-1")), drain_again], ids=["resume", "drain"])
def test_a_run_that_is_killed_at_any_point_ends_its_moves_when_it_continues(tmp_path, then):
    _, life = killed(tmp_path, "reference", None)

    for number, death in enumerate(life.sampled()):
        world, _ = killed(tmp_path, number, death)
        world.cluster.pass_time(number % 3 * 4)
        then(world)
        world.cluster.pass_time(60)

        assert on(world.cluster, "node-1") == [], death
        assert len(world.cluster.pods) == 5, death
        assert orphans(world.cluster) == [], death
        assert least_serving(world.cluster) == 2, death


def test_a_run_that_is_killed_at_any_point_leaves_no_pod_behind_when_it_is_undone(tmp_path):
    _, life = killed(tmp_path, "reference", None)

    for number, death in enumerate(p for p in life.sampled() if p.kind == "effect"):
        world, _ = killed(tmp_path, number, death)
        world.cluster.pass_time(number % 3 * 4)
        world.leases.record = None
        world.undo()
        world.cluster.pass_time(60)

        assert world.cluster.cordons() == {"node-1": None, "node-2": None}, death
        assert len(world.cluster.pods) == 5, death
        assert orphans(world.cluster) == [], death
        assert least_serving(world.cluster) == 2, death
        assert not any(pod.move_record for pod in world.cluster.pods.values()), death


def kill_during_moves(world, moves, **flags):
    with pytest.raises(Crash):
        world.start(drain("node-1", **flags), life=Life(Death("effect", 1 + moves, "after")))
    world.leases.record = None
    world.cluster.pass_time(10)


def put_first_node_in_its_own_zone(cluster):
    for node, zone in (("node-1", "a"), ("node-2", "b"), ("node-3", "b")):
        cluster.change_node(node, labels={"topology.kubernetes.io/zone": zone})


@pytest.mark.parametrize(("replicas", "moves"), [(1, 1), (3, 1), (3, 2)])
def test_a_resumed_drain_does_not_count_both_a_pod_and_its_replacement(world, cluster, replicas, moves):
    put_first_node_in_its_own_zone(cluster)
    web(cluster, replicas, max_surge=moves, ready_after_s=5.0)
    kill_during_moves(world, moves, move_first="always")

    world.resume()

    assert on(cluster, "node-1") == []
    assert world.sink.named("drain.starting") == []
    assert world.sink.named("drain.reduced") == []


def test_a_resumed_drain_does_not_count_the_zones_of_finished_moves(world, cluster):
    put_first_node_in_its_own_zone(cluster)
    web(cluster, 3, max_surge=1, ready_after_s=5.0)
    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", move_first="always", timeout_s=15.0))
    cluster.pass_time(10)
    assert 0 < len(on(cluster, "node-1")) < 3

    world.resume()

    assert on(cluster, "node-1") == []
    assert world.sink.named("drain.reduced") == []


def test_a_resumed_drain_still_reports_a_lost_zone(world, cluster):
    put_first_node_in_its_own_zone(cluster)
    web(cluster, 2, on=("node-1", "node-2"), ready_after_s=5.0)
    kill_during_moves(world, 1, move_first="always")

    world.resume()

    [event] = world.sink.named("drain.reduced")
    assert "1 zone instead of 2" in event.fields["why"]


def test_pod_of_an_unfinished_move_is_not_a_spare_pod_of_its_pdb(world, cluster):
    web(cluster, 2, max_surge=1, ready_after_s=5.0)
    cluster.add_budget("shop", "web", max_unavailable=0, app="web")
    cluster.pass_time(1)
    kill_during_moves(world, 1)

    drain_again(world)

    assert on(cluster, "node-1") == []
    assert least_serving(cluster) == 2


def test_undo_finishes_a_move_with_the_grace_period_of_the_drain(world, cluster):
    web(cluster, ready_after_s=5.0, stuck=True)
    kill_during_moves(world, 1, grace_period_s=120)

    world.undo()

    assert cluster.pods["shop/web-5d9c-1"].deletion_grace_s == 120


def test_undo_that_is_stopped_during_the_pause_before_an_eviction_does_not_evict(world, cluster):
    web(cluster, ready_after_s=5.0)
    kill_during_moves(world, 1)
    stop = Stop()
    life = Life(then={1: lambda: (stop.request(), stop.request())})  # the pod has left its Service

    with pytest.raises(Interrupted):
        world.undo(life=life, stop=stop)

    assert "evict" not in verbs(world)


def test_recovered_move_is_finished_with_the_grace_period_of_the_drain(world, cluster):
    web(cluster, ready_after_s=70, waiting_reason="CrashLoopBackOff")
    cluster.add_controller("ReplicaSet", "shop", "slow", 2, on=["node-1", "node-2"], stops_after_s=90)

    world.start(drain("node-1", grace_period_s=120))

    pods = [change.pod for _, change in cluster.log if isinstance(change, PodChange)]
    assert {pod.deletion_grace_s for pod in pods if pod.deleting_since} == {120}


def test_api_error_for_one_pod_does_not_stop_the_cleanup_of_the_others(world, cluster):
    cluster.add_deployment("bank", "ledger", 1, on=("node-1",), ready_after_s=1e6)
    web(cluster, ready_after_s=1e6)
    kill_during_moves(world, 2)
    cluster.fixed_labels.add("bank")

    with pytest.raises(ApiForbidden):
        world.undo()

    assert [pod.namespace for pod in cluster.pods.values() if pod.move_record] == ["bank"]


def test_pod_gets_all_labels_back_if_its_eviction_fails_during_the_cleanup(world, cluster):
    web(cluster, ready_after_s=5.0)
    labels = cluster.pods["shop/web-5d9c-1"].labels
    kill_during_moves(world, 1)
    cluster.forbidden.add("evict")

    with pytest.raises(ApiForbidden):
        world.undo()

    assert last_labels(cluster, "web-5d9c-1") == labels


def test_a_pod_whose_deployment_is_deleted_in_the_meantime_is_not_left_behind(world, cluster):
    for run, end in (("run-1", world.undo), ("run-3", lambda: world.resume("run-3"))):
        web(cluster, ready_after_s=1e6)
        with pytest.raises(Crash):
            world.start(drain("node-1"), run=run, life=Life(Death("effect", 2, "after")))
        world.leases.record = None
        cluster.pass_time(1)
        cluster.remove_deployment("shop", "web")

        end()
        cluster.pass_time(5)

        assert on(cluster, "node-1") == []


def test_a_pod_of_a_run_whose_journal_is_lost_goes_with_the_next_drain(world, cluster):
    web(cluster, ready_after_s=20.0)
    with pytest.raises(Crash):
        world.start(drain("node-1"), life=Life(Death("effect", 2, "after")))
    world.leases.record = None

    world.start(drain("node-1", move_first="never"), run="run-2")

    assert on(cluster, "node-1") == []
    assert least_serving(cluster) == 1


def test_a_pod_goes_when_its_services_know_the_new_pod_and_not_the_old_one(world, cluster):
    web(cluster)
    cluster.hold_endpoints("shop")
    cluster.after(5, cluster.release_endpoints)
    cluster.after(5.5, lambda: cluster.hold_endpoints("shop"))  # the new pod is listed, and the old one stays
    cluster.after(9.5, cluster.release_endpoints)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert 9.5 + 3 <= world.clock.now() < 16


def test_services_that_never_know_a_pod_hold_no_drain_up_for_long(world, cluster):
    web(cluster)
    cluster.hold_endpoints("shop")

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert world.clock.now() < 30


@pytest.mark.parametrize("budget", [None, 3])
def test_pods_with_ready_pods_elsewhere_only_leave_their_services_and_wait_for_no_replacement(world, cluster, budget):
    web(cluster, 4, on=("node-1", "node-2"), max_surge=2, ready_after_s=3.5 if budget else 1e6)
    if budget:
        cluster.add_budget("shop", "web", min_available=budget, app="web")
        cluster.pass_time(1)

    world.start(drain("node-1"))

    assert verbs(world)[1:3] == ["relabel", "evict" if budget else "relabel"]
    assert last_labels(cluster, "web-5d9c-1") == {"app": "web"}
    assert on(cluster, "node-1") == orphans(cluster) == []
    assert least_serving(cluster) >= (budget or 2)
    assert world.clock.now() < 15


def test_a_single_pod_that_cannot_move_is_evicted_immediately(world, cluster):
    web(cluster, strategy="Recreate")

    world.start(drain("node-1"))

    assert [verb for verb, _ in world.effects] == ["cordon", "evict"]


def test_pods_go_straight_from_a_service_whose_nodes_send_connections_to_their_own_pods_only(world, cluster):
    cluster.add_deployment("shop", "web", 1, on=("node-1",))
    cluster.add_service("shop", app="web", local=True)
    cluster.pass_time(1)

    world.start(drain("node-1"))

    assert [verb for verb, _ in world.effects] == ["cordon", "relabel", "evict"]
    assert least_serving(cluster) == 1


def test_a_pod_that_a_network_policy_knows_by_its_service_keeps_its_labels(world, cluster):
    cluster.add_deployment("shop", "web", 1, on=("node-1",))
    cluster.add_service("shop", app="web")
    cluster.add_policy("shop", {"app": "db"}, {"app": "web"})
    cluster.pass_time(1)

    world.start(drain("node-1"))

    assert [verb for verb, _ in world.effects] == ["cordon", "relabel", "evict"]
    assert least_serving(cluster) == 1


def test_undo_does_not_wait_until_such_a_pod_has_left_its_service(world, cluster):
    cluster.add_deployment("shop", "web", 1, on=("node-1",))
    cluster.add_service("shop", app="web", local=True)
    cluster.pass_time(1)
    with pytest.raises(Crash):
        world.start(drain("node-1"), life=Life(Death("effect", 2, "after")))
    world.leases.record = None
    cluster.pass_time(5)
    began = world.clock.now()

    world.undo()
    took_s = world.clock.now() - began
    cluster.pass_time(5)

    assert on(cluster, "node-1") == orphans(cluster) == []
    assert took_s < 6


def test_clients_that_find_pods_by_dns_have_time_to_ask_again(world, cluster):
    cluster.add_deployment("shop", "web", 1, on=("node-1",))
    cluster.add_service("shop", app="web", headless=True)
    cluster.pass_time(1)

    world.start(drain("node-1"))

    assert 31 < world.clock.now() < 40


def test_an_uncordon_after_a_killed_drain_gives_the_pods_back(world, cluster):
    web(cluster, ready_after_s=1e6)
    with pytest.raises(Crash):
        world.start(drain("node-1"), life=Life(Death("effect", 2, "after")))
    world.leases.record = None

    world.start(planners.uncordon(["node-1"], owner="ann@laptop", force_owner=True, moving=["node-1"]), run="run-2")
    cluster.pass_time(5)

    assert (on(cluster, "node-1"), orphans(cluster)) == (["web-5d9c-1"], [])
    assert cluster.cordons()["node-1"] is None


def test_a_drain_that_fails_while_a_pod_moves_ends(world, cluster):
    web(cluster, ready_after_s=5.0)

    with pytest.raises(ApiForbidden, match="evict"):
        world.start(drain("node-1"), life=Life(then={3: lambda: cluster.forbidden.add("evict")}))

    assert world.clock.now() < 30
