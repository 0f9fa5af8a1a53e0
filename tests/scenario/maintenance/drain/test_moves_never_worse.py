"""A move never makes a drain worse than an eviction: late replacements, changes in the meantime, timeouts, labels."""

from dataclasses import replace

import pytest

from orchestrator.errors import GoalNotReached, Refused
from orchestrator.kube.protocols import Denied
from orchestrator.maintenance.drain.moves.mover import MOVES_DESCRIPTION
from tests.fakes.crash import Crash, Death, Life
from tests.scenario.maintenance.drain.test_moves import (
    drain,
    last_labels,
    least_serving,
    most_pods,
    on,
    orphans,
    verbs,
    warnings,
    web,
)

pytestmark = pytest.mark.usefixtures("third_node")
NEVER_S = 1e6
POD_SECURITY = 'pods "web-5d9c-x" is forbidden: violates PodSecurity "restricted:latest": runAsNonRoot != true'
OLD = "shop/web-5d9c-1"

# ---- why the replacement is late ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("reason", "says", "after_s"),
    [
        ("ImagePullBackOff", "image", 30),
        ("CreateContainerConfigError", "cannot start", 30),
        ("CrashLoopBackOff", "lock", 60),
    ],
)
def test_the_working_pod_is_kept_if_its_replacement_fails_and_the_others_go(world, cluster, reason, says, after_s):
    web(cluster, ready_after_s=NEVER_S, waiting_reason=reason)
    cluster.add_deployment("shop", "api", 1, on=("node-1",))

    with pytest.raises(GoalNotReached, match=says) as raised:
        world.start(drain("node-1", timeout_s=None))
    took_s = world.clock.now()
    cluster.pass_time(5)

    assert raised.value.with_flags == ("--accept ApplicationsAtRisk=shop/web",)
    assert after_s < took_s < after_s + 5
    assert (on(cluster, "node-1"), orphans(cluster), least_serving(cluster)) == (["web-5d9c-1"], [], 1)


@pytest.mark.parametrize("despite", ["shop/web", "never"])
def test_accept_evicts_the_pod_and_the_last_lines_say_that_it_is_down(world, cluster, despite):
    web(cluster, ready_after_s=NEVER_S, waiting_reason="ImagePullBackOff")

    world.start(drain("node-1", accepted_risks=(despite,)))

    assert on(cluster, "node-1") == []
    assert "shop/web is down" in world.sink.named("drain.stopped")[0].fields["why"]


def test_a_failure_that_passes_does_not_fail_the_drain(world, cluster):
    web(cluster, ready_after_s=20.0, waiting_reason="ErrImagePull")

    world.start(drain("node-1"))

    assert (on(cluster, "node-1"), least_serving(cluster)) == ([], 1)


@pytest.mark.parametrize("why", [POD_SECURITY, 'failed calling webhook "a.example.com": connection refused'])
def test_the_working_pod_is_kept_if_its_replacement_is_not_admitted(world, cluster, why):
    web(cluster)
    cluster.refuse_pods("shop", why)

    with pytest.raises(GoalNotReached, match=why[-18:]):
        world.start(drain("node-1"))
    cluster.pass_time(5)

    assert (on(cluster, "node-1"), orphans(cluster)) == (["web-5d9c-1"], [])


def test_a_full_quota_is_found_beforehand_and_the_pod_is_evicted_immediately(world, cluster):
    web(cluster)
    cluster.refuse_pods("shop", "exceeded quota: pods")

    world.start(drain("node-1"))

    assert verbs(world) == ["cordon", "evict"]


def test_a_quota_that_only_the_move_finds_refuses_the_extra_pod_and_not_the_drain(world, cluster):
    web(cluster)
    cluster.refuse_pods("shop", "exceeded quota: pods")
    cluster.forbidden.add("create_pod")

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    [(what, why)] = warnings(world)
    assert "shop/web" in what
    assert why == "exceeded quota: pods"
    assert world.clock.now() < 30


def test_a_pod_waits_for_the_node_of_an_autoscaler_with_its_pending_replacement_in_place(world, cluster):
    web(cluster)
    cluster.autoscaled = True
    for node in ("node-2", "node-3"):
        cluster.remove_node(node)
    cluster.after(100, lambda: cluster.add_node("node-4"))

    world.start(drain("node-1"))

    assert (on(cluster, "node-4"), least_serving(cluster)) == (["web-5d9c-2"], 1)
    assert world.clock.now() < 115


def test_without_an_autoscaler_a_replacement_without_a_node_is_given_up_soon(world, cluster):
    web(cluster)

    def lose_the_other_nodes():
        for node in ("node-2", "node-3"):
            cluster.change_node(node, unschedulable=True)

    world.start(drain("node-1"), life=Life(then={2: lose_the_other_nodes}))

    assert on(cluster, "node-1") == []
    assert 15 < world.clock.now() < 22


@pytest.mark.parametrize(("max_unavailable", "after_s"), [(1, 10), (0, 300)])
def test_a_replacement_that_runs_but_is_not_ready_is_given_up_as_its_rollout_would(
    world, cluster, max_unavailable, after_s
):
    web(cluster, ready_after_s=NEVER_S, max_unavailable=max_unavailable)

    world.start(drain("node-1", timeout_s=None))

    assert after_s < world.clock.now() < after_s + 5
    assert on(cluster, "node-2") == ["web-5d9c-2"]  # it was not started again


def test_a_slow_start_does_not_take_down_more_pods_than_a_rollout_would(world, cluster):
    web(cluster, 4, ready_after_s=25.0, max_unavailable=1)

    world.start(drain("node-1"))

    assert least_serving(cluster) == 4


def test_a_failure_gets_its_time_even_with_a_short_timeout(world, cluster):
    web(cluster, ready_after_s=20.0, waiting_reason="ErrImagePull")

    world.start(drain("node-1", timeout_s=40.0))

    assert on(cluster, "node-1") == []


def test_the_drain_succeeds_if_the_replacement_of_a_kept_pod_recovers_in_time(world, cluster):
    web(cluster, ready_after_s=40.0, waiting_reason="ErrImagePull")
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",), grace_s=90.0, stops_after_s=60.0)

    world.start(drain("node-1"))

    assert (on(cluster, "node-1"), least_serving(cluster)) == ([], 1)


def test_a_pod_that_is_unready_for_a_moment_is_kept_if_its_replacement_fails(world, cluster):
    web(cluster, ready_after_s=NEVER_S, waiting_reason="ImagePullBackOff")
    cluster.after(5, lambda: cluster.change_pod(OLD, ready=False))
    cluster.after(6, lambda: cluster.change_pod(OLD, ready=True))

    with pytest.raises(GoalNotReached, match="cannot pull"):
        world.start(drain("node-1"))

    assert on(cluster, "node-1") == ["web-5d9c-1"]


def test_a_resumed_drain_does_not_hold_other_pods_for_a_replacement_that_fails(world, cluster):
    web(cluster, 4, on=("node-1", "node-2"), ready_after_s=NEVER_S, waiting_reason="ImagePullBackOff")
    with pytest.raises(Crash):
        world.start(drain("node-1", timeout_s=None), life=Life(Death("effect", 2, "after")))
    world.leases.record = None

    with pytest.raises(GoalNotReached, match="cannot pull"):
        world.resume()

    assert on(cluster, "node-1") == ["web-5d9c-1"]
    assert cluster.pods[OLD].labels["app"] == "web"


# ---- changes in the meantime, and refusals --------------------------------------------------------------------------


def test_a_pod_stops_moving_when_its_deployment_stops_allowing_an_extra_pod(world, cluster):
    web(cluster, ready_after_s=NEVER_S)
    recreate = replace(cluster.deployments["shop", "web"], strategy="Recreate", max_surge=0)
    cluster.after(5, lambda: cluster.deployments.update({("shop", "web"): recreate}))

    world.start(drain("node-1"))

    assert world.clock.now() < 12


@pytest.mark.parametrize("effects_before", [0, 1], ids=["found by the dry run", "found by the change"])
def test_a_policy_that_refuses_label_changes_counts_only_in_its_namespace(world, cluster, effects_before):
    web(cluster, ready_after_s=5.0)
    cluster.add_deployment("bank", "ledger", 1, on=("node-1",))
    cluster.add_deployment("aa", "first", 1, on=("node-1",))
    if not effects_before:
        cluster.fixed_labels.add("bank")

    world.start(drain("node-1", parallel=1), life=Life(then={2: lambda: cluster.fixed_labels.add("bank")}))

    assert (on(cluster, "node-1"), least_serving(cluster)) == ([], 1)
    assert [what for what, _ in warnings(world)] == [MOVES_DESCRIPTION]


@pytest.mark.parametrize("move_first", ["auto", "always"])
def test_pods_still_move_if_only_the_labels_of_their_services_may_not_change(world, cluster, move_first):
    web(cluster, 2)
    cluster.fixed_keys.add("app")

    world.start(drain("node-1", move_first=move_first))

    assert (on(cluster, "node-1"), least_serving(cluster)) == ([], 2)
    assert ["Services" in what for what, _ in warnings(world)] == [True]


def test_a_pod_that_is_stuck_after_a_deletion_during_its_pause_does_not_outlast_the_timeout(world, cluster):
    web(cluster, 2, on=("node-1", "node-2"), stuck=True)
    cluster.after(1, lambda: cluster.remove(cluster.pods[OLD], evict=False, grace_s=None))

    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", timeout_s=60.0))

    assert world.clock.now() < 65


def test_a_pod_whose_eviction_is_denied_keeps_serving_and_goes_back_to_its_replica_set(world, cluster):
    web(cluster, 4, on=("node-1", "node-2"), ready_after_s=NEVER_S)
    cluster.after(1, lambda: cluster.answers.update({OLD: [Denied("not now", "ask")]}))

    with pytest.raises(Refused, match="not now"):
        world.start(drain("node-1"))
    cluster.pass_time(5)

    assert (on(cluster, "node-1"), orphans(cluster)) == (["web-5d9c-1"], [])
    assert cluster.pods[OLD].labels["app"] == "web"


def test_a_pod_serves_again_if_its_pdb_loses_another_pod_during_the_pause(world, cluster):
    web(cluster, 3, on=("node-1", "node-2", "node-3"), ready_after_s=60.0)
    cluster.add_budget("shop", "web", min_available=2, app="web")
    cluster.after(1, lambda: cluster.change_pod("shop/web-5d9c-2", ready=False))
    serving = []
    cluster.after(10, lambda: serving.extend(cluster.serving("shop", app="web")))
    cluster.after(30, lambda: cluster.change_pod("shop/web-5d9c-2", ready=True))

    world.start(drain("node-1"))

    assert sorted(serving) == ["web-5d9c-1", "web-5d9c-3"]
    assert on(cluster, "node-1") == []


@pytest.mark.parametrize("fails_again", [False, True])
def test_reconnected_pod_leaves_its_services_once_more(world, cluster, fails_again):
    web(cluster, 3, on=("node-1", "node-2", "node-3"), ready_after_s=600.0)
    cluster.add_budget("shop", "web", min_available=2, app="web")
    disconnects = []

    def lose_a_pod_after_a_disconnect(*, was_serving):
        if OLD not in cluster.pods or cluster.pods[OLD].deleting_since is not None:
            return
        is_serving = "web-5d9c-1" in cluster.serving("shop", app="web")
        if was_serving and not is_serving:
            if fails_again or not disconnects:
                cluster.change_pod("shop/web-5d9c-2", ready=False)
                cluster.after(20, lambda: cluster.change_pod("shop/web-5d9c-2", ready=True))
            disconnects.append(cluster.wall())
        cluster.after(0.5, lambda: lose_a_pod_after_a_disconnect(was_serving=is_serving))

    lose_a_pod_after_a_disconnect(was_serving=True)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert len(disconnects) == 2
    assert any(OLD in what for what, _ in warnings(world)) is fails_again


# ---- extra pods and labels ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("facts", [{"strategy": "Recreate", "max_surge": 0}, {"max_surge": 0}, {"pre_stop": True}])
def test_with_ready_pods_elsewhere_these_pods_are_simply_evicted(world, cluster, facts):
    web(cluster, 4, on=("node-1", "node-2"), **facts)

    world.start(drain("node-1"))

    assert verbs(world) == ["cordon", "evict", "evict"]


@pytest.mark.parametrize(("pre_stop", "pause_s"), [(False, 2.5), (True, 0.0)])
def test_a_pod_that_stays_in_its_service_is_not_evicted_right_after_a_replacement_is_ready(
    world, cluster, pre_stop, pause_s
):
    cluster.add_controller("StatefulSet", "shop", "db", 4, on=("node-1", "node-2"), pre_stop=pre_stop)
    cluster.add_service("shop", app="db")
    cluster.add_budget("shop", "db", min_available=3, app="db")
    evicted_at = []
    note_time = dict.fromkeys((2, 3), lambda: evicted_at.append(world.clock.now()))

    world.start(drain("node-1"), life=Life(then=note_time))

    assert evicted_at[0] == 0  # it has waited for nothing
    assert evicted_at[1] - evicted_at[0] == pytest.approx(1 + 2 + pause_s, abs=0.3)  # its stop, the start, the pause


def test_pods_leave_their_services_as_far_as_max_surge_allows_and_share_the_pause(world, cluster):
    web(cluster, 8, on=("node-1", "node-2"), max_surge=2)

    world.start(drain("node-1"))

    assert most_pods(cluster, "web") == 10
    assert world.clock.now() < 7


@pytest.mark.parametrize("depends", ["hook", "mesh", "unread"])
def test_only_the_hash_changes_where_something_may_depend_on_the_labels(world, cluster, depends):
    web(cluster, pre_stop=depends == "hook", meshes=("Istio",))
    cluster.policy_engines += ["Istio"] if depends == "mesh" else []
    cluster.forbidden |= {"policies"} if depends == "unread" else set()

    world.start(drain("node-1"))

    assert (verbs(world), least_serving(cluster)) == (["cordon", "relabel", "evict"], 1)


def test_a_pod_that_somebody_deletes_during_its_pause_gets_its_labels_back(world, cluster):
    web(cluster, 2, on=("node-1", "node-2"), stops_after_s=10.0)
    cluster.after(1, lambda: cluster.remove(cluster.pods[OLD], evict=False, grace_s=None))

    world.start(drain("node-1"))

    assert last_labels(cluster, "web-5d9c-1") == {"app": "web"}


@pytest.mark.parametrize("ready_after_s", [2.0, NEVER_S])
def test_a_pod_that_a_killed_run_left_out_of_its_service_gets_its_labels_back(world, cluster, ready_after_s):
    web(cluster, 2, on=("node-1", "node-2"), ready_after_s=ready_after_s, max_unavailable=1)
    with pytest.raises(Crash):
        world.start(drain("node-1"), life=Life(Death("effect", 2, "after")))
    world.leases.record = None

    world.resume()

    assert last_labels(cluster, "web-5d9c-1") == {"app": "web"}


def test_the_events_by_which_the_report_counts_a_moving_pod_are_saved(world, cluster):
    web(cluster)

    world.start(drain("node-1"))

    [moving], [moved] = world.sink.named("availability.moving"), world.sink.named("availability.moved")
    assert (moving.fields["deployment"], moved.fields["replaced"]) == ("shop/web", True)
    assert "debug" not in (moving.level, moved.level)  # the log of a run leaves those out


# ---- the timeout ----------------------------------------------------------------------------------------------------


def test_the_pause_for_dns_shrinks_to_fit_the_timeout(world, cluster):
    cluster.add_deployment("shop", "web", 1, on=("node-1",), ready_after_s=3.0, stops_after_s=2.0)
    cluster.add_service("shop", app="web", headless=True)

    world.start(drain("node-1", timeout_s=30.0))

    assert least_serving(cluster) == 1
    assert world.clock.now() < 15


@pytest.mark.parametrize(("timeout_s", "max_s"), [(50.0, 50), (30.0, 40)])
def test_a_timeout_that_is_enough_for_kubectl_is_enough(world, cluster, timeout_s, max_s):
    web(cluster, ready_after_s=NEVER_S, stops_after_s=28.0)
    began = world.clock.now()

    world.start(drain("node-1", timeout_s=timeout_s))

    assert on(cluster, "node-1") == []
    assert world.clock.now() - began < max_s


def test_pods_whose_turn_does_not_come_in_time_are_evicted(world, cluster):
    web(cluster, 10, ready_after_s=8.0, grace_s=1.0)

    world.start(drain("node-1", timeout_s=60.0))

    assert on(cluster, "node-1") == []


@pytest.mark.parametrize(("min_available", "fewest"), [(None, 5), (3, 3)])
def test_pods_of_a_stateful_set_leave_one_at_a_time_unless_a_pdb_allows_more(world, cluster, min_available, fewest):
    cluster.add_controller("StatefulSet", "shop", "web", 6, on=("node-1", "node-2"))
    if min_available:
        cluster.add_budget("shop", "web", min_available=min_available, app="web")

    world.start(drain("node-1"))

    assert (least_serving(cluster, replicas=6), warnings(world)) == (fewest, [])
