"""`--eviction-requests auto`: the responders of a pod are asked, and no request outlasts its run."""

import pytest

from orchestrator.engine.stopping import Stop
from orchestrator.errors import GoalNotReached, Interrupted, Refused
from orchestrator.kube.model import PodChange
from orchestrator.kube.protocols import Denied
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.world import drain

DB, OPERATOR = "shop/db-0", "example.com/db"


@pytest.fixture
def lifecycle(cluster):
    cluster.lifecycle.served = cluster.lifecycle.controlled = True
    return cluster.lifecycle


@pytest.fixture
def db(cluster):
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",), responders=(OPERATOR,))


def web(cluster, replicas=2, **pod):
    cluster.add_controller("ReplicaSet", "shop", "web", replicas, on=("node-1",), **pod)


def asking(**flags):
    return drain("node-1", eviction_requests=True, **flags)


def verbs(world):
    return [verb for verb, _ in world.effects[1:]]


def warnings(world):
    return [(e.fields["what"], e.fields["why"]) for e in world.sink.named("drain.degraded")]


def test_a_pod_goes_when_its_responder_is_through_and_the_drain_quotes_it(world, cluster, lifecycle, db):
    cluster.after(40, lambda: lifecycle.report(DB, "promoting db-1"))
    cluster.after(60, lambda: lifecycle.complete(DB))

    _, planned = world.preview(asking())
    world.start(asking())

    assert "example.com/db" in planned.decision.why
    reasons = {w["why"] for e in world.sink.named("drain.progress") for w in e.fields["waiting"]}
    assert {why.endswith("promoting db-1") for why in reasons if "example.com/db" in why} == {False, True}
    assert 60 <= world.clock.now() < 65
    assert verbs(world) == ["request_eviction", "withdraw"]
    assert warnings(world) == []


@pytest.mark.parametrize("flags", [{}, {"eviction_requests": True, "disable_eviction": True}])
def test_without_the_flag_or_without_evictions_the_api_is_never_asked(world, lifecycle, db, flags):
    world.start(drain("node-1", **flags))

    assert "eviction_requests" not in {what for what, _ in world.writer.requests}


def test_where_the_api_is_not_served_pods_are_evicted_as_usual(world, cluster):
    web(cluster)

    world.start(asking())

    assert (verbs(world), warnings(world)) == (["evict", "evict"], [])


def test_without_a_controller_the_drain_waits_once_and_then_evicts(world, cluster, lifecycle):
    lifecycle.controlled = False
    web(cluster, 3)
    cluster.add_budget("shop", "web", max_unavailable=1, app="web")

    world.start(asking(timeout_s=None))

    assert 30 <= world.clock.now() < 45
    assert [(what, "30s" in why) for what, why in warnings(world)] == [("EvictionRequests", True)]
    assert verbs(world).count("evict") == 3
    assert lifecycle.requests == {}


def test_a_controller_that_does_not_pass_over_a_silent_responder_is_not_waited_for(world, lifecycle, db):
    world.start(asking(timeout_s=None))

    assert 25 * 60 <= world.clock.now() < 26 * 60
    assert verbs(world) == ["request_eviction", "evict", "withdraw"]


@pytest.mark.parametrize(
    ("forbidden", "what"), [("eviction_requests", "EvictionRequests"), ("request_eviction", f"the responders of {DB}")]
)
def test_without_a_permission_pods_are_evicted_with_a_warning(world, cluster, lifecycle, db, forbidden, what):
    cluster.forbidden.add(forbidden)

    world.start(asking())
    world.undo()

    assert verbs(world) == ["evict", "uncordon"]
    assert warnings(world) == [(what, f"no permission for {forbidden}")]


def test_a_pod_whose_request_fails_is_evicted_and_the_controller_is_quoted(world, cluster, lifecycle, db):
    cluster.after(3, lambda: lifecycle.change(DB, failure="All responders have completed without evicting the target."))

    world.start(asking())

    assert "evict" in verbs(world)
    assert warnings(world) == [
        (f"the responders of {DB}", "All responders have completed without evicting the target.")
    ]


def test_a_request_that_somebody_deletes_is_made_again(world, cluster, lifecycle, db):
    cluster.after(3, lambda: lifecycle.delete(lifecycle.requests[DB]))
    cluster.after(60, lambda: lifecycle.complete(DB))

    world.start(asking())

    assert (verbs(world), warnings(world)) == (["request_eviction", "request_eviction", "withdraw"], [])


def test_a_pod_that_its_responder_has_finished_is_removed(world, cluster, lifecycle, db):
    cluster.after(3, lambda: cluster.change_pod(DB, phase="Succeeded", ready=False))

    world.start(asking())

    assert (verbs(world), warnings(world)) == (["request_eviction", "evict", "withdraw"], [])


def test_a_responder_is_asked_although_the_pdb_allows_nothing(world, cluster, lifecycle, db):
    cluster.add_budget("shop", "db", min_available=1, app="db")
    cluster.after(10, lambda: (cluster.remove_budget("shop/db"), lifecycle.complete(DB)))

    world.start(asking())

    assert verbs(world) == ["request_eviction", "withdraw"]


def test_other_pods_get_their_requests_when_their_pdb_allows_it(world, cluster, lifecycle):
    web(cluster, 3, ready_after_s=21.0)
    cluster.add_budget("shop", "web", max_unavailable=1, app="web")

    world.start(asking())

    assert verbs(world) == ["request_eviction"] * 3 + ["withdraw"] * 3
    assert 42 <= world.clock.now() < 45


def test_a_workload_without_a_pdb_keeps_half_of_its_pods(world, cluster, lifecycle):
    web(cluster, ready_after_s=20.0)

    world.start(asking(replacement_timeout_s=300.0))

    pods = [change.pod for _, change in cluster.log if isinstance(change, PodChange)]
    ready = next(pod.ready_since for pod in pods if pod.name == "web-3" and pod.ready)
    assert next(pod.deleting_since for pod in pods if pod.name == "web-2" and pod.deleting_since) >= ready


def test_a_denied_eviction_fails_the_drain_as_without_requests(world, cluster, lifecycle):
    web(cluster, 1)
    cluster.answers["shop/web-1"] = [Denied("a policy says no", "ask")]

    with pytest.raises(Refused, match="a policy says no"):
        world.start(asking())


def test_only_pods_without_responders_move_first(world, cluster, lifecycle):
    cluster.add_deployment("shop", "api", 1, on=("node-1",))
    cluster.add_deployment("shop", "vm", 1, on=("node-1",), responders=(OPERATOR,))
    cluster.after(3, lambda: lifecycle.complete("shop/vm-5d9c-1"))

    world.start(asking(move_first="auto", replacement_timeout_s=300.0))

    assert {pod for verb, pod in world.effects if verb == "relabel"} == {"shop/api-5d9c-1"}
    assert "evict" not in verbs(world)


def test_where_no_requests_are_served_pods_with_responders_move_first_too(world, cluster):
    cluster.add_deployment("shop", "vm", 1, on=("node-1",), responders=(OPERATOR,))

    world.start(asking(move_first="auto", replacement_timeout_s=300.0))

    assert ("relabel", "shop/vm-5d9c-1") in world.effects


def test_a_grace_period_holds_for_pods_without_responders(world, cluster, lifecycle, db):
    web(cluster, 1)
    cluster.after(3, lambda: lifecycle.complete(DB))

    world.start(asking(grace_period_s=5))

    assert world.effects[1:3] == [("request_eviction", DB), ("evict", "shop/web-1")]


def test_a_drain_that_fails_withdraws_its_requests_and_quotes_the_responder(world, cluster, lifecycle, db):
    cluster.after(5, lambda: lifecycle.report(DB, "no replica is in sync"))

    with pytest.raises(GoalNotReached, match=r"shop/db-0: .*example\.com/db: no replica is in sync"):
        world.start(asking(timeout_s=60.0))

    assert lifecycle.requests == {}


def test_ctrl_c_withdraws_the_requests_immediately(world, cluster, lifecycle, db):
    stop = Stop()
    cluster.after(5, stop.request)

    with pytest.raises(Interrupted):
        world.start(asking(), stop=stop)

    assert world.clock.now() < 7
    assert lifecycle.requests == {}


@pytest.fixture
def killed(world, lifecycle, db):
    with pytest.raises(Crash):
        world.start(asking(), life=Life(Death("effect", 2, "after")))


def test_undo_withdraws_the_requests_of_a_killed_run(world, cluster, lifecycle, killed):
    cluster.pass_time(60)  # its run lock expires

    world.undo()

    assert verbs(world) == ["request_eviction", "withdraw", "uncordon"]


@pytest.mark.parametrize("later_s", [0, 60])
def test_a_resume_takes_up_the_requests_of_a_killed_run_and_leaves_none(world, cluster, lifecycle, killed, later_s):
    cluster.after(30, lambda: lifecycle.complete(DB))
    cluster.pass_time(later_s)

    world.resume()

    assert "evict" not in verbs(world)
    assert lifecycle.requests == {}
