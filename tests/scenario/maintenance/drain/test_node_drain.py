"""Drains on a cluster in memory: PDBs, refusals, time, and what others do in the meantime."""

from itertools import pairwise
from types import SimpleNamespace

import pytest

from orchestrator.engine.actions import StepContext, Tools
from orchestrator.engine.lease import LeaseRecord
from orchestrator.engine.plan import Blocked, Needed
from orchestrator.engine.stopping import Stop
from orchestrator.errors import (
    ApiNotFound,
    ApiUnreachable,
    GoalNotReached,
    Interrupted,
    LeaseLost,
    Locked,
    Refused,
)
from orchestrator.kube.model import Budget, PodChange, Toleration
from orchestrator.kube.protocols import BudgetExhausted, Denied, Gone, TryLater
from orchestrator.maintenance.drain import plan as planners
from orchestrator.maintenance.drain.rules.budgets import ONE_BUDGET
from orchestrator.maintenance.drain.steps import Drain
from tests.fakes.cluster import FakeHands
from tests.fakes.crash import Life
from tests.fakes.world import cordon, drain

pytestmark = pytest.mark.usefixtures("third_node")


def on(cluster, node):
    return sorted(p.name for p in cluster.pods.values() if p.node == node)


def web(cluster, replicas=4, **pod):
    cluster.add_controller("ReplicaSet", "default", "web", replicas, on=("node-1",), **pod)


def settled(cluster):
    cluster.pass_time(1)


def asked(world, verb="evict"):
    return [of for what, of in world.writer.requests if what == verb]


def progress(world):
    return [e.fields for e in world.sink.named("drain.progress")]


# ---- what goes and what stays -----------------------------------------------------------------------------------


def test_a_drain_cordons_the_node_and_empties_it_of_all_that_can_live_elsewhere(world, cluster):
    web(cluster)
    cluster.add_controller("DaemonSet", "kube-system", "proxy", 0)
    cluster.add_pod("kube-system", "etcd", "node-1", mirror=True)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == ["etcd", "proxy-1"]
    assert cluster.cordons()["node-1"] == "ann@laptop"
    assert len(asked(world)) == 4


def test_a_node_without_pods_is_drained_without_asking_for_anything(world, cluster):
    world.start(drain("node-1"))

    assert world.drain_workers == []
    assert world.sink.steps("step.skipped") == ["1/node-1/node.drain"]


def test_pods_on_other_nodes_are_left_alone(world, cluster):
    cluster.add_controller("ReplicaSet", "default", "web", 4, on=("node-1", "node-2"))

    world.start(drain("node-1"))

    assert {"web-2", "web-4"} <= set(on(cluster, "node-2"))


def test_only_pods_that_the_selector_selects_go(world, cluster):
    web(cluster, 2)
    cluster.add_controller("ReplicaSet", "default", "api", 2, on=("node-1",))

    world.start(drain("node-1", pod_selector="app=api"))

    assert on(cluster, "node-1") == ["web-1", "web-2"]


def test_finished_and_pending_pods_go_whatever_the_pdb_says(world, cluster):
    labels = {"app": "job"}
    cluster.add_pod("default", "over", "node-1", phase="Succeeded", ready=False, labels=labels)
    web(cluster, 1, labels=labels)
    cluster.add_pod("default", "stuck", "node-1", phase="Pending", ready=False, labels=labels)
    cluster.add_budget("default", "job", min_available=9, app="job")

    with pytest.raises(Refused, match=r"default/stuck: .*no controller"):
        world.start(drain("node-1"))
    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", force=True, timeout_s=5.0), run="run-2")

    assert on(cluster, "node-1") == ["web-1"]


def test_a_pod_that_blocks_the_drain_is_reported_with_every_reason_and_flag_and_nothing_is_evicted(world, cluster):
    web(cluster)
    cluster.add_pod("default", "bare", "node-1", empty_dir=True)

    with pytest.raises(Refused) as raised:
        world.start(drain("node-1"))

    _, line = str(raised.value).splitlines()
    assert all(part in line for part in ("default/bare", "emptyDir", "no controller"))
    assert raised.value.with_flags == ("--delete-emptydir-data", "--force")
    assert "orchestrator cordon node-1" in raised.value.remedy
    assert asked(world) == []


def test_a_preview_lists_what_blocks_a_drain_and_changes_nothing(world, cluster):
    cluster.add_pod("default", "bare", "node-1")
    web(cluster)
    before = cluster.state()

    found = world.preview(drain("node-1", "node-2"))

    assert [type(p.decision) for p in found] == [Needed, Needed, Blocked, Needed]
    assert cluster.state() == before


def test_a_preview_of_a_drain_shows_what_is_to_do_after_the_cordon(world, cluster):
    web(cluster)

    found = world.preview(drain("node-1"))

    assert [type(p.decision) for p in found] == [Needed, Needed]
    assert "4 pods" in found[1].decision.why


def test_a_view_has_nothing_to_change_a_cluster_with(cluster):
    assert not {"cordon", "uncordon", "evict", "delete"} & set(dir(cluster.reader()))


def test_a_daemon_set_that_cannot_be_looked_up_is_not_taken_for_a_missing_one(world, cluster):
    cluster.add_controller("DaemonSet", "kube-system", "proxy", 0)
    cluster.down = True

    with pytest.raises(ApiUnreachable):
        world.preview(drain("node-1"))


def test_a_pod_of_a_daemon_set_that_is_gone_blocks_the_drain_unless_forced(world, cluster):
    cluster.add_controller("DaemonSet", "kube-system", "proxy", 0)
    cluster.remove_controller("DaemonSet", "kube-system", "proxy")

    with pytest.raises(Refused, match="its DaemonSet does not exist"):
        world.start(drain("node-1"))
    world.start(drain("node-1", force=True), run="run-2")

    assert on(cluster, "node-1") == []


TOLERATES_ALL = (Toleration("", "Exists", "", ""),)


def test_a_pod_that_tolerates_the_cordon_is_evicted_once_though_it_comes_back(world, cluster):
    cluster.add_controller("ReplicaSet", "kube-system", "operator", 1, on=("node-1",), tolerations=TOLERATES_ALL)
    for node in ("node-2", "node-3"):
        cluster.add_controller("ReplicaSet", "default", f"busy-{node}", 5, on=(node,))

    [_, plan] = world.preview(drain("node-1"))
    world.start(drain("node-1"))

    why = "1 pod to evict; may return to this node, because of a toleration for the cordon: kube-system/operator-1"
    assert plan.decision == Needed(why)
    assert asked(world) == ["kube-system/operator-1"]
    assert on(cluster, "node-1") == ["operator-2"]


def test_pods_that_come_back_do_not_keep_a_drain_from_evicting_the_others(world, cluster):
    cluster.change_node("node-1", labels={"preferred": "yes"})
    cluster.add_controller("StatefulSet", "kube-system", "operator", 2, on=("node-1",), tolerations=TOLERATES_ALL)
    web(cluster, 3)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    settled(cluster)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == ["operator-0", "operator-1"]
    assert len(asked(world)) == 5


def test_a_stopped_drain_leaves_pods_that_came_back_when_it_continues(world, cluster):
    cluster.change_node("node-1", labels={"preferred": "yes"})
    cluster.add_controller("ReplicaSet", "kube-system", "operator", 1, on=("node-1",), tolerations=TOLERATES_ALL)
    web(cluster, 1)
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)
    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", timeout_s=20.0))
    cluster.remove_budget("default/web")

    world.resume()

    assert asked(world) == ["default/web-1"]
    assert on(cluster, "node-1") == ["operator-2"]


# ---- PDBs ----------------------------------------------------------------------------------------------------


def test_a_pdb_is_never_broken_and_hardly_ever_asked_in_vain(world, cluster):
    web(cluster, 6)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    settled(cluster)

    world.start(drain("node-1"))

    assert all(b.healthy >= b.needed for _, b in cluster.log if isinstance(b, Budget))
    assert sorted(asked(world)) == [f"default/web-{i}" for i in range(1, 7)]


def test_the_next_pod_is_asked_for_as_soon_as_the_pdb_has_room(world, cluster):
    web(cluster, 6, ready_after_s=8.0)
    cluster.add_budget("default", "web", max_unavailable=2, app="web")
    settled(cluster)
    began = world.clock.now()

    world.start(drain("node-1"))

    assert 2 * 8.0 + 1.0 <= world.clock.now() - began < 2 * 8.0 + 2.0


def test_pods_of_different_pdbs_do_not_wait_for_one_another(world, cluster):
    cluster.add_controller("ReplicaSet", "default", "slow", 3, on=("node-1",), ready_after_s=60.0)
    cluster.add_controller("ReplicaSet", "default", "fast", 3, on=("node-1",), ready_after_s=1.0)
    cluster.add_controller("ReplicaSet", "default", "free", 3, on=("node-1",))
    cluster.add_budget("default", "slow", max_unavailable=1, app="slow")
    cluster.add_budget("default", "fast", max_unavailable=1, app="fast")
    settled(cluster)
    began = cluster.wall()

    world.start(drain("node-1"))

    gone = {c.pod.name: c.pod.deleting_since - began for _, c in cluster.log if isinstance(c, PodChange) and c.gone}
    assert max(at for name, at in gone.items() if name.startswith("free")) == 0
    assert max(at for name, at in gone.items() if name.startswith("fast")) < 5
    assert max(at for name, at in gone.items() if name.startswith("slow")) > 120


def test_a_pdb_of_another_namespace_does_not_count(world, cluster):
    web(cluster)
    cluster.add_budget("other", "web", min_available=9, app="web")
    settled(cluster)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []


def exhausted(world, cluster, **more):
    """A drain that a PDB without room stops; the error."""
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)
    with pytest.raises(GoalNotReached) as raised:
        world.start(drain("node-1", **more))
    return raised.value


def test_a_pdb_without_room_is_explained_with_its_numbers_when_time_is_up(world, cluster):
    web(cluster, 4)

    err = exhausted(world, cluster, timeout_s=60.0)

    head, line = str(err).splitlines()
    assert all(part in head for part in ("node-1", "4 of 4 pods", "1m"))
    assert all(part in line for part in ("default/web-1", "default/web-4", "default/web (maxUnavailable: 0)", "never"))
    assert err.exit_code == 30
    assert "--timeout" not in err.remedy
    assert err.remedy.startswith("PDB default/web: ")


def test_a_drain_ends_at_its_deadline_to_the_second(world, cluster):
    web(cluster)
    began = world.clock.now() + 1.0

    exhausted(world, cluster, timeout_s=60.0)

    assert world.clock.now() - began == pytest.approx(60.0)


def test_a_pdb_without_room_is_asked_anyway_now_and_then(world, cluster):
    web(cluster, 4)

    exhausted(world, cluster, timeout_s=60.0)

    assert 8 <= len(asked(world)) <= 14


def test_the_pods_that_are_not_ready_are_reported_next_to_the_pdb_that_waits_for_them(world, cluster):
    web(cluster, 3)
    cluster.change_pod("default/web-3", node="node-2", ready=False, waiting_reason="CrashLoopBackOff")
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    settled(cluster)

    with pytest.raises(GoalNotReached) as raised:
        world.start(drain("node-1", timeout_s=30.0))

    assert "2 of 3" in str(raised.value)
    assert "web-3 on node-2" in str(raised.value)
    assert "(CrashLoopBackOff)" in str(raised.value)
    assert "CrashLoopBackOff" in progress(world)[-1]["waiting"][0]["why"]


def test_a_pdb_that_gets_room_lets_the_drain_continue_within_a_second(world, cluster):
    web(cluster, 2, ready_after_s=1.0)
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)
    cluster.after(31.5, lambda: cluster.change_budget("default/web", max_unavailable=2))
    began = world.clock.now()

    world.start(drain("node-1"))

    assert 32.5 <= world.clock.now() - began < 33.5


def test_a_pdb_that_is_deleted_holds_nobody_back_any_more(world, cluster):
    web(cluster, 2)
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)
    cluster.after(30, lambda: cluster.remove_budget("default/web"))
    began = world.clock.now()

    world.start(drain("node-1"))

    assert 31 <= world.clock.now() - began < 33


def test_a_pdb_that_comes_up_during_the_drain_is_kept_too(world, cluster):
    web(cluster, 5, ready_after_s=4.0)
    life = Life(then={2: lambda: cluster.add_budget("default", "web", max_unavailable=1, app="web")})

    world.start(drain("node-1", parallel=1), life=life)

    kept = [b for _, b in cluster.log if isinstance(b, Budget)]
    assert on(cluster, "node-1") == []
    assert all(b.healthy >= b.needed for b in kept)
    assert ("watch_budgets", "") in world.writer.requests


def test_a_pdb_that_its_controller_has_not_counted_yet_is_waited_for(world, cluster):
    web(cluster, 1)
    cluster.add_budget("default", "web", max_unavailable=1, processed=False, app="web")
    settled(cluster)
    cluster.after(20, lambda: cluster.change_budget("default/web", processed=True))

    world.start(drain("node-1"))

    whys = {w["why"] for p in progress(world) for w in p["waiting"]}
    assert any("default/web" in why and "not processed" in why for why in whys)
    assert on(cluster, "node-1") == []


def test_a_pod_that_is_not_ready_goes_when_the_pdb_is_met_without_it(world, cluster):
    web(cluster, 3)
    cluster.change_pod("default/web-1", ready=False)
    cluster.change_pod("default/web-2", node="node-2")
    cluster.change_pod("default/web-3", node="node-2")
    cluster.add_budget("default", "web", min_available=2, app="web")
    settled(cluster)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []


def test_a_pod_that_is_not_ready_is_asked_for_again_while_its_pdb_is_not_met(world, cluster):
    web(cluster, 2)
    for pod in ("default/web-1", "default/web-2"):
        cluster.change_pod(pod, ready=False)
    cluster.add_budget("default", "web", min_available=2, app="web")
    settled(cluster)

    with pytest.raises(GoalNotReached, match="needs 2 healthy pods and has 0 currently"):
        world.start(drain("node-1", timeout_s=60.0))

    assert 2 * 10 <= len(asked(world)) <= 2 * 18


def test_a_pod_that_is_not_ready_goes_immediately_where_the_pdb_always_allows_it(world, cluster):
    web(cluster, 2)
    cluster.change_pod("default/web-1", ready=False)
    cluster.change_pod("default/web-2", ready=False)
    cluster.add_budget("default", "web", min_available=2, always=True, app="web")
    settled(cluster)
    began = world.clock.now()

    world.start(drain("node-1"))

    assert world.clock.now() - began < 2


def test_a_pod_in_two_pdbs_is_refused_before_anything_starts(world, cluster):
    web(cluster, 1)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    cluster.add_budget("default", "all", max_unavailable=1)

    settled(cluster)

    (decision,) = (p.decision for p in world.preview(drain("node-1")) if p.step.action == "node.drain")

    assert "(all, web)" in decision.why
    assert decision.remedy == ONE_BUDGET


def test_a_pod_whose_pdbs_overlap_for_a_moment_is_waited_for(world, cluster):
    web(cluster, 1)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    cluster.add_budget("default", "all", max_unavailable=1)
    settled(cluster)
    cluster.after(20, lambda: cluster.remove_budget("default/all"))

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    whys = {w["why"] for p in progress(world) for w in p["waiting"]}
    assert any("(all, web)" in why for why in whys)


def test_a_pod_whose_pdbs_keep_overlapping_ends_the_drain(world, cluster):
    web(cluster, 1)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    cluster.add_budget("default", "all", max_unavailable=1)
    settled(cluster)

    with pytest.raises(Refused, match=r"\(all, web\)") as raised:
        world.start(drain("node-1", timeout_s=None))

    assert raised.value.remedy == ONE_BUDGET
    assert 60 <= world.clock.now() < 70


def test_deletions_instead_of_evictions_ask_no_pdb(world, cluster):
    web(cluster, 3)
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)

    world.start(drain("node-1", disable_eviction=True))

    assert (asked(world), len(asked(world, "delete"))) == ([], 3)
    assert ("watch_budgets", "") not in world.writer.requests


# ---- what the server answers ------------------------------------------------------------------------------------


def test_a_pod_that_the_server_will_not_evict_fails_the_drain_after_the_others_have_gone(world, cluster):
    web(cluster, 3)
    cluster.answers["default/web-2"] = [Denied("admission webhook says no", "ask the team of the webhook")]

    with pytest.raises(Refused) as raised:
        world.start(drain("node-1"))

    assert str(raised.value).splitlines()[1:] == ["  default/web-2: admission webhook says no"]
    assert raised.value.remedy == "ask the team of the webhook"
    assert on(cluster, "node-1") == ["web-2"]


def test_a_failure_that_passes_is_asked_again_ever_less_often(world, cluster):
    web(cluster, 1)
    cluster.answers["default/web-1"] = [TryLater("500: etcd leader changed")] * 6

    world.start(drain("node-1"))

    assert len(asked(world)) == 7
    assert world.clock.now() == pytest.approx(0.5 + 1 + 2 + 4 + 5 + 5 + 1, abs=0.1)


def test_a_pause_that_the_server_asks_for_is_kept(world, cluster):
    web(cluster, 1)
    cluster.answers["default/web-1"] = [TryLater("the namespace is terminating", retry_after_s=20.0)]

    world.start(drain("node-1"))

    assert world.clock.now() == pytest.approx(21.0, abs=0.1)


def test_a_refusal_by_a_pdb_is_heeded_with_the_pause_that_the_server_asks_for(world, cluster):
    web(cluster, 1)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    settled(cluster)
    cluster.answers["default/web-1"] = [BudgetExhausted("still being processed", "web", 10.0)]
    began = world.clock.now()

    world.start(drain("node-1"))

    assert world.clock.now() - began == pytest.approx(11.0, abs=0.1)


def test_what_a_pod_waits_for_is_explained_in_the_servers_words(world, cluster):
    web(cluster, 1)
    cluster.answers["default/web-1"] = [TryLater("500: etcd leader changed", retry_after_s=30.0)]

    world.start(drain("node-1"))

    (waiting,) = progress(world)[0]["waiting"]
    assert waiting == {
        "kind": "retry",
        "workload": "",
        "why": "500: etcd leader changed",
        "budget": "",
        "pods": ["default/web-1"],
        "count": 1,
        "for_s": 1,
        "causes": [],
    }


def test_wait_is_dated_from_its_own_beginning_and_not_from_the_drains(world, cluster):
    web(cluster, 1)
    cluster.answers["default/web-1"] = [TryLater("first", retry_after_s=30.0), TryLater("second", retry_after_s=5.0)]

    world.start(drain("node-1"))

    second = [wait["for_s"] for event in progress(world) for wait in event["waiting"] if wait["why"] == "second"]
    assert second
    assert max(second) <= 6


def test_a_pod_that_is_gone_already_when_it_is_asked_for_is_counted_as_gone(world, cluster):
    web(cluster, 2)
    cluster.answers["default/web-1"] = [Gone()]
    cluster.after(3, lambda: cluster.remove_pod("default/web-1"))

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []


def test_parallel_limits_concurrent_evictions(world, cluster):
    web(cluster, 30)

    world.start(drain("node-1", parallel=7))

    assert world.drain_workers[0].most_submitted == 7


def test_pods_that_a_busy_server_turned_away_are_asked_for_again_when_it_said(world, cluster):
    web(cluster, 40)
    for i in range(1, 9):
        cluster.answers[f"default/web-{i}"] = [TryLater("asks for less load", 1.0, overloaded=True)]

    world.start(drain("node-1", parallel=8))

    assert on(cluster, "node-1") == []
    assert len(asked(world)) == 48


# ---- leaving ----------------------------------------------------------------------------------------------------


def test_a_pod_has_the_grace_period_that_it_asks_for(world, cluster):
    web(cluster, 1, grace_s=300.0, stops_after_s=None)

    world.start(drain("node-1"))

    assert world.clock.now() == pytest.approx(300.0, abs=0.1)


def test_a_grace_period_can_be_given_instead_of_the_pods_own(world, cluster):
    web(cluster, 1, grace_s=300.0, stops_after_s=None)

    world.start(drain("node-1", grace_period_s=20))

    assert world.clock.now() == pytest.approx(20.0, abs=0.1)


def test_a_pod_that_is_leaving_already_is_waited_for_and_not_asked_again(world, cluster):
    web(cluster, 1, grace_s=40.0, stops_after_s=None)
    cluster.remove(cluster.pods["default/web-1"], evict=False, grace_s=None)

    world.start(drain("node-1"))

    assert asked(world) == []
    assert on(cluster, "node-1") == []


def test_a_pod_that_is_leaving_already_is_asked_again_for_another_grace_period(world, cluster):
    web(cluster, 1, grace_s=400.0, stops_after_s=None)
    cluster.remove(cluster.pods["default/web-1"], evict=False, grace_s=None)

    world.start(drain("node-1", grace_period_s=10))

    assert asked(world) == ["default/web-1"]
    assert world.clock.now() == pytest.approx(10.0, abs=0.1)


def test_a_pod_that_never_goes_is_reported_when_time_is_up(world, cluster):
    web(cluster, 2, grace_s=30.0)
    cluster.add_controller("ReplicaSet", "default", "stuck", 1, on=("node-1",), stuck=True)

    with pytest.raises(GoalNotReached) as raised:
        world.start(drain("node-1", timeout_s=100.0))

    head, line = str(raised.value).splitlines()
    assert all(part in head for part in ("node-1", "1 of 3 pods", "1m40s"))
    assert all(part in line for part in ("default/stuck-1", "grace period"))
    assert world.clock.now() == pytest.approx(100.0)


def test_a_pod_whose_grace_ended_long_ago_is_no_longer_waited_for_if_so_asked(world, cluster):
    web(cluster, 1, grace_s=30.0, stuck=True)

    world.start(drain("node-1", skip_wait_for_delete_timeout_s=20))

    assert 30 + 20 < world.clock.now() <= 30 + 20 + 2
    assert on(cluster, "node-1") == ["web-1"]
    assert world.read().state == "finished"


def test_a_pod_that_comes_back_with_its_name_elsewhere_counts_as_gone(world, cluster):
    cluster.add_controller("StatefulSet", "default", "db", 3, on=("node-1",))
    cluster.add_budget("default", "db", max_unavailable=1, app="db")
    settled(cluster)

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert sorted(asked(world)) == ["default/db-0", "default/db-1", "default/db-2"]
    assert all(b.healthy >= b.needed for _, b in cluster.log if isinstance(b, Budget))


def test_a_pod_with_the_name_of_one_that_was_to_go_is_never_evicted_for_it(world, cluster):
    web(cluster, 1)
    cluster.add_controller("StatefulSet", "default", "db", 1, on=("node-1",), ready_after_s=1.0)

    def replaced():
        """Between the look and the request: db-0 is another pod now."""
        if cluster.pods["default/db-0"].node == "node-1":
            cluster.remove_pod("default/db-0")
            cluster.add_pod("default", "db-0", "node-2", labels={"app": "db"})

    cluster.answers["default/db-0"] = [TryLater("busy", retry_after_s=5.0)]
    cluster.after(3, replaced)

    world.start(drain("node-1"))

    assert on(cluster, "node-2").count("db-0") == 1
    assert ("evict", "default/db-0") not in world.effects


def test_a_pod_that_comes_onto_the_node_during_the_drain_goes_too(world, cluster):
    web(cluster, 1, stops_after_s=10.0)
    late = {"controller": cluster.controllers()[0].owner, "labels": {"app": "web"}}
    cluster.after(5, lambda: cluster.add_pod("default", "late", "node-1", **late))

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert asked(world) == ["default/web-1", "default/late"]


# ---- progress ---------------------------------------------------------------------------------------------------


def test_progress_is_reported_at_least_every_ten_seconds_and_no_more_than_every_second(world, cluster):
    web(cluster, 1, grace_s=60.0, stops_after_s=None)
    reported = []
    emit = world.sink.emit

    def noted(event):
        emit(event)
        if event.name == "drain.progress":
            reported.append(world.clock.now())

    world.sink.emit = noted

    world.start(drain("node-1"))

    gaps = [later - earlier for earlier, later in pairwise(reported)]
    assert 6 <= len(reported) <= 8
    assert max(gaps) <= 10.1
    assert progress(world)[0]["grace_left_s"] == 59
    assert progress(world)[-1]["left"] == 0


# ---- what goes wrong in the meantime --------------------------------------------------------------------------------


def test_a_watch_of_the_pods_that_is_broken_permanently_ends_the_drain_with_its_error(world, cluster):
    web(cluster, 1, stops_after_s=20.0)
    cluster.after(5, lambda: cluster.break_watches("pods"))

    with pytest.raises(ApiUnreachable, match="the watch of pods broke"):
        world.start(drain("node-1"))

    assert world.clock.now() == pytest.approx(5.0)


def test_without_a_watch_of_the_pdbs_the_drain_continues_more_slowly_and_reports_it(world, cluster):
    web(cluster, 3, ready_after_s=4.0)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    settled(cluster)
    cluster.after(0.01, lambda: cluster.break_watches("budgets"))
    began = world.clock.now()

    world.start(drain("node-1"))

    assert on(cluster, "node-1") == []
    assert 5 < world.clock.now() - began < 30
    (degraded,) = world.sink.named("drain.degraded")
    assert (degraded.level, degraded.fields["what"]) == ("warning", "watch.budgets")


def test_no_further_pod_is_evicted_once_the_lease_is_lost(world, cluster):
    web(cluster, 6, ready_after_s=10.0)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    settled(cluster)

    def taken():
        now = cluster.wall()
        world.leases.put(LeaseRecord("bob@desk", "run-9", now, now, 15))

    life = Life(then={3: taken})  # the cordon and two evictions

    with pytest.raises(LeaseLost, match="bob@desk") as raised:
        world.start(drain("node-1"), life=life)

    assert len(life.effects) <= 4
    assert raised.value.__notes__[0].endswith("step 1/node-1/node.drain")
    assert world.leases.record.holder == "bob@desk"


def test_the_first_request_to_stop_ends_a_drain_after_the_requests_in_progress(world, cluster):
    web(cluster, 6, stops_after_s=30.0)
    stop = Stop()

    with pytest.raises(Interrupted):
        world.start(drain("node-1", "node-2", parallel=2), stop=stop, life=Life(then={3: stop.request}))

    assert len(asked(world)) == 2
    assert world.clock.now() < 2
    assert world.read().state == "stopped"

    world.resume()

    assert on(cluster, "node-1") == []


def test_a_request_to_stop_leaves_the_wait_for_a_pdb(world, cluster):
    web(cluster, 2)
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)
    stop = Stop()
    cluster.after(20, stop.request)

    with pytest.raises(Interrupted):
        world.start(drain("node-1", timeout_s=None), stop=stop)

    assert 20 <= world.clock.now() <= 23


def test_the_second_request_to_stop_evicts_no_further_pod(world, cluster):
    web(cluster, 4)
    stop = Stop()

    with pytest.raises(Interrupted):
        world.start(
            drain("node-1", parallel=1), stop=stop, life=Life(then={2: lambda: (stop.request(), stop.request())})
        )

    assert len(asked(world)) == 1
    assert world.read().state == "stopped"


def test_the_second_request_to_stop_also_holds_back_evictions_that_are_already_due(world, cluster):
    web(cluster, 4)
    stop = Stop()

    def stop_at_the_first_eviction(event):
        if event.name == "pod.evicting":
            stop.request()
            stop.request()

    with pytest.raises(Interrupted):
        world.start(drain("node-1"), stop=stop, sink=SimpleNamespace(emit=stop_at_the_first_eviction))

    assert len(asked(world)) <= 1


def test_the_second_request_to_stop_leaves_the_wait_for_pods_that_are_going(world, cluster):
    web(cluster, 2, grace_s=300.0, stops_after_s=None)
    stop = Stop()
    cluster.after(20, lambda: (stop.request(), stop.request()))

    with pytest.raises(Interrupted):
        world.start(drain("node-1"), stop=stop)

    assert 20 <= world.clock.now() <= 21
    assert on(cluster, "node-1") == ["web-1", "web-2"]


def test_a_lease_that_is_lost_is_noticed_while_pods_are_waited_for(world, cluster):
    web(cluster, 2, grace_s=300.0, stops_after_s=None)

    def taken():
        now = cluster.wall()
        world.leases.put(LeaseRecord("bob@desk", "run-9", now, now, 15))

    cluster.after(20, taken)

    with pytest.raises(LeaseLost):
        world.start(drain("node-1"))

    assert 20 <= world.clock.now() <= 40


def test_a_node_that_somebody_uncordons_before_its_drain_is_not_drained(world, cluster):
    web(cluster, 2)
    cluster.add_controller("ReplicaSet", "default", "api", 2, on=("node-2",))
    life = Life(then={3: lambda: cluster.change_node("node-2", unschedulable=False, cordon=None)})

    with pytest.raises(Refused, match="node-2 is not cordoned"):
        world.start(drain("node-1", "node-2"), life=life)

    assert {"api-1", "api-2"} <= set(on(cluster, "node-2"))

    world.resume()

    assert on(cluster, "node-2") == []
    assert cluster.cordons() == {"node-1": "ann@laptop", "node-2": "ann@laptop", "node-3": None}


def test_a_node_that_somebody_uncordons_during_its_drain_is_not_counted_as_drained(world, cluster):
    web(cluster, 2, stops_after_s=10.0)
    cluster.after(5, lambda: cluster.change_node("node-1", unschedulable=False, cordon=None))

    with pytest.raises(Refused, match="node-1 is not cordoned"):
        world.start(drain("node-1"))

    assert "1/node-1/node.drain" not in world.read().done


def test_a_node_that_was_cordoned_before_and_uncordoned_in_the_meantime_is_left_cordoned_by_undo(world, cluster):
    cluster.change_node("node-1", unschedulable=True)
    web(cluster, 1)
    life = Life(then={1: lambda: cluster.change_node("node-1", unschedulable=False)})
    with pytest.raises(Refused):
        world.start(drain("node-1"), life=life)
    world.resume()

    world.undo()

    assert cluster.nodes["node-1"].unschedulable


def test_undo_leaves_a_cordon_alone_that_somebody_took_over(world, cluster):
    world.start(cordon("node-1", "node-2"))
    cluster.change_node("node-1", cordon=None)

    world.undo()

    assert cluster.cordons() == {"node-1": "somebody", "node-2": None, "node-3": None}


def test_an_undone_run_is_not_resumed(world, cluster):
    world.start(cordon("node-1"))
    world.undo()

    with pytest.raises(Refused, match="was released"):
        world.resume()


def test_a_node_that_is_removed_in_the_meantime_is_an_error_that_names_it(world, cluster):
    web(cluster, 1)

    with pytest.raises(ApiNotFound, match="node-1"):
        world.start(drain("node-1"), life=Life(then={2: lambda: cluster.remove_node("node-1")}))


def test_a_kubelet_that_changes_its_node_in_the_meantime_does_not_disturb_the_cordon(world, cluster):
    cluster.after(0, lambda: cluster.change_node("node-1", boot_id="new"))

    world.start(cordon("node-1"))

    assert cluster.cordons()["node-1"] == "ann@laptop"


def test_a_failed_drain_is_followed_by_no_other_node(world, cluster):
    web(cluster, 2)
    cluster.add_controller("ReplicaSet", "default", "api", 2, on=("node-2",))
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)

    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", "node-2", timeout_s=30.0))

    assert on(cluster, "node-2") == ["api-1", "api-2"]
    assert cluster.cordons() == {"node-1": "ann@laptop", "node-2": "ann@laptop", "node-3": None}


def test_a_failed_drain_resumes_once_the_blocker_is_fixed(world, cluster):
    web(cluster, 2)
    cluster.add_budget("default", "web", max_unavailable=0, app="web")
    settled(cluster)
    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", timeout_s=30.0))
    cluster.change_budget("default/web", max_unavailable=1)

    world.resume()

    assert on(cluster, "node-1") == []
    assert world.read().state == "finished"


# ---- uncordon ---------------------------------------------------------------------------------------------------


def uncordon(*nodes, owner="ann@laptop", force_owner=False):
    return planners.uncordon(nodes, owner=owner, force_owner=force_owner)


def test_an_uncordon_undoes_ones_own_cordon_and_those_without_an_owner(world, cluster):
    world.start(cordon("node-1"))
    cluster.change_node("node-2", unschedulable=True)

    world.start(uncordon("node-1", "node-2", "node-3"), run="run-2")

    assert cluster.cordons() == {"node-1": None, "node-2": None, "node-3": None}
    assert sorted(world.effects[1:]) == [("uncordon", "node-1"), ("uncordon", "node-2")]


def test_an_uncordon_leaves_the_cordon_of_another_owner_unless_forced(world, cluster):
    world.start(cordon("node-1", owner="bob@desk"))

    with pytest.raises(Refused, match=r"node-1 is cordoned by bob@desk \(kernel\)"):
        world.start(uncordon("node-1"), run="run-2")
    assert cluster.cordons()["node-1"] == "bob@desk"

    world.start(uncordon("node-1", force_owner=True), run="run-3")
    assert cluster.cordons()["node-1"] is None


# ---- two at once ------------------------------------------------------------------------------------------------


def test_of_two_concurrent_runs_the_second_is_refused_and_changes_nothing(world, cluster):
    web(cluster, 4, stops_after_s=10.0)
    refused = []

    def second():
        life = Life()
        with pytest.raises(Locked, match="ann@laptop") as raised:
            world.start(cordon("node-2"), run="run-2", life=life, holder="bob@desk")
        world.leases.life = first
        refused.append((raised.value.exit_code, life.effects))

    first = Life(then={3: second})
    world.start(drain("node-1"), life=first)

    assert refused == [(21, [])]
    assert on(cluster, "node-1") == []
    assert cluster.cordons()["node-2"] is None


def test_a_drain_reads_its_facts_once_per_probe(world, cluster):
    step = next(s for s in drain("node-1").steps() if s.action == "node.drain")
    web(cluster, 4)
    reader = cluster.reader()

    facts = Drain(Tools(world.clock)).probe(reader, step)

    asked = [what for what, _ in reader.requests]
    assert (asked.count("pods_on"), asked.count("pods"), asked.count("nodes"), asked.count("node")) == (1, 1, 1, 1)
    assert list(facts.pods_to_evict) == [f"default/web-{i}" for i in range(1, 5)]


# ---- workloads without a PDB ------------------------------------------------------------------------------


def least_ready(cluster, app):
    """The fewest ready pods that the workload had at any time since its pods were made."""
    ready, counts = set(), []
    for _, change in cluster.log:
        if isinstance(change, PodChange) and change.pod.labels.get("app") == app:
            stays = change.pod.ready and not change.gone and change.pod.deleting_since is None
            (ready.add if stays else ready.discard)(change.pod.uid)
            counts.append(len(ready))
    return min(counts[counts.index(max(counts)) :])


def spared(*nodes, **flags):
    return drain(*nodes, **{"replacement_timeout_s": 300.0, **flags})


def test_a_workload_without_a_pdb_never_loses_all_of_its_ready_pods(world, cluster):
    cluster.add_controller("ReplicaSet", "kube-system", "dns", 2, on=("node-1",), ready_after_s=8.0)
    web(cluster, 10, ready_after_s=8.0)

    world.start(spared("node-1"))

    assert on(cluster, "node-1") == []
    assert (least_ready(cluster, "dns"), least_ready(cluster, "web")) == (1, 5)
    assert world.clock.now() < 2 * 8.0
    whys = {w["why"].partition(";")[0] for p in progress(world) for w in p["waiting"]}
    assert any("new dns pod" in why for why in whys)


def test_nobody_waits_for_replacements_where_nothing_is_lost_without_them(world, cluster):
    web(cluster, 1, ready_after_s=60.0)
    cluster.add_controller("ReplicaSet", "default", "api", 4, on=("node-1", "node-2"), ready_after_s=60.0)
    cluster.add_controller("Job", "default", "sums", 4, on=("node-1",), ready_after_s=60.0)

    world.start(spared("node-1"))

    assert on(cluster, "node-1") == []
    assert world.clock.now() < 2


def test_the_next_node_waits_for_the_replacements_of_the_one_before(world, cluster):
    cluster.add_controller("ReplicaSet", "default", "web", 2, on=("node-1", "node-2"), ready_after_s=20.0)

    world.start(spared("node-1", "node-2"))

    assert least_ready(cluster, "web") == 1


def test_concurrent_drains_do_not_evict_both_of_the_last_two_pods(world, cluster):
    cluster.add_controller("ReplicaSet", "default", "web", 2, on=("node-1", "node-2"), ready_after_s=20.0)
    world.start(cordon("node-1", "node-2"))
    action = world.actions[Drain.name]
    first, second = (step for step in spared("node-1", "node-2").steps() if step.action == Drain.name)

    def apply(step, writer):
        run = StepContext("run-2", step, None, world.clock, emit=lambda *_, **__: None, guard=lambda: None)
        action.apply(writer, step, action.probe(writer, step), run)

    class SlowWriter(FakeHands):
        """Its eviction takes effect after five seconds, and the other drain starts in the meantime."""

        def evict(self, pod, **how):
            cluster.after(5, lambda: cluster.writer().evict(pod, **how))
            apply(second, cluster.writer())
            return Gone()

    apply(first, SlowWriter(cluster, Life()))
    cluster.pass_time(5)

    assert (on(cluster, "node-1"), on(cluster, "node-2"), least_ready(cluster, "web")) == ([], [], 1)


def test_replacements_that_never_become_ready_hold_a_drain_for_a_while_only_and_are_reported(world, cluster):
    web(cluster, 2, ready_after_s=1e6, waiting_reason="ImagePullBackOff")

    world.start(spared("node-1", timeout_s=None))

    assert on(cluster, "node-1") == []
    assert 300 <= world.clock.now() < 310
    (warning,) = world.sink.named("drain.degraded")
    assert "ReplicaSet default/web" in warning.fields["what"]
    assert "web-3 on node-2" in warning.fields["why"]
    assert "(ImagePullBackOff)" in warning.fields["why"]


def test_a_drain_that_has_little_time_keeps_half_of_it_for_the_last_pods(world, cluster):
    web(cluster, 2, ready_after_s=1e6)

    world.start(spared("node-1", timeout_s=60.0))

    assert on(cluster, "node-1") == []
    assert 30 <= world.clock.now() < 35


def test_nobody_waits_for_replacements_that_no_node_can_run(world, cluster):
    web(cluster, 4)
    for node in ("node-2", "node-3"):
        cluster.change_node(node, unschedulable=True)

    world.start(spared("node-1"))

    assert world.clock.now() < 2
    (started,) = (e for e in world.sink.named("step.started") if e.fields["action"] == "node.drain")
    assert all(part in started.fields["why"] for part in ("4 pods", "node-2: cordoned", "node-3: cordoned"))
    (warning,) = world.sink.named("drain.degraded")
    assert "4 pods" in warning.fields["what"]


@pytest.mark.parametrize("flags", [{"replacement_timeout_s": 0}, {"disable_eviction": True}])
def test_waiting_for_replacements_can_be_switched_off(world, cluster, flags):
    web(cluster, 4)

    world.start(spared("node-1", **flags))

    assert world.clock.now() < 2


def test_a_pod_that_only_a_finalizer_keeps_does_not_hold_a_drain_up_and_is_reported(world, cluster):
    web(cluster, 1, stuck=True, finalizers=("example.com/hold",))
    ended = {"phase": "Failed", "ready": False, "deletion_grace_s": 0.0}
    cluster.after(5, lambda: cluster.change_pod("default/web-1", **ended, deleting_since=cluster.wall()))

    world.start(drain("node-1", timeout_s=None))

    assert 15 <= world.clock.now() <= 17
    (warning,) = world.sink.named("drain.degraded")
    assert "default/web-1" in warning.fields["what"]
    assert "finalizer example.com/hold" in warning.fields["why"]


def test_a_finalizer_of_a_pod_that_still_runs_is_not_a_reason_to_continue(world, cluster):
    web(cluster, 1, stuck=True, finalizers=("example.com/hold",))

    with pytest.raises(GoalNotReached, match="default/web-1: still terminating"):
        world.start(drain("node-1", timeout_s=90.0))


def test_a_node_that_lost_its_kubelet_is_reported_beforehand(world, cluster):
    web(cluster, 2)
    cluster.change_node("node-1", ready=False, ready_reason="NodeStatusUnknown")

    found = world.preview(drain("node-1"))

    assert "kubelet" in found[-1].decision.why


def test_a_drain_does_without_the_permission_to_list_nodes(world, cluster):
    web(cluster, 2)
    cluster.forbidden.add("schedulable_nodes")

    world.start(spared("node-1"))

    assert on(cluster, "node-1") == []


def test_a_failed_list_of_other_pods_is_retried(world, cluster):
    web(cluster, 2)
    cluster.forbidden.add("pods_covered_by")
    cluster.after(1, cluster.forbidden.clear)

    world.start(spared("node-1"))

    assert least_ready(cluster, "web") == 1
    assert 5 <= world.clock.now() < 10
