"""The order and timing of the evictions of one node."""

import math
from dataclasses import replace

import pytest

from orchestrator.kube.model import Budget, Pod, PodChange
from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, Gone, TryLater
from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.eviction_queue import RETRY_MAX_S, TRY_ANYWAY_S, EvictionQueue, State
from orchestrator.maintenance.drain.rules.budgets import ALLOW_UNHEALTHY, ONE_BUDGET, OVERLAP_S, describe_wait
from orchestrator.maintenance.drain.rules.filters import FINALIZER_GRACE_S
from orchestrator.maintenance.drain.waits import WAITING_FOR_RESPONSE, WAITING_FOR_TURN


def pod(number, *, app="web", **fields):
    known = {"namespace": "default", "node": "n1", "phase": "Running", "ready": True, "labels": {"app": app}}
    return Pod(name=f"{app}-{number}", uid=f"{app}-{number}", **{**known, **fields})


def pods(count, **fields):
    return [pod(n, **fields) for n in range(count)]


def budget(allowed, *, app="web", name=None, disrupted=(), **fields):
    return Budget(
        "default", name or app, Selector({"app": app}), allowed=allowed, healthy=10, needed=10 - allowed, expected=10,
        rule="maxUnavailable: 10%", disrupted=frozenset(disrupted), **fields,
    )  # fmt: skip


def start(subjects, *budgets, parallel=16, **fields):
    return EvictionQueue(subjects, budgets=budgets, parallel=parallel, now=0.0, **fields)


def due(queue, now=0.0):
    return [p.name for p in queue.pop_due(now)]


def gone(queue, name, now=0.0):
    queue.pod_changed(PodChange(pod(int(name.rpartition("-")[2]), app=name.rpartition("-")[0]), gone=True), now)


def test_concurrent_evictions_are_limited():
    queue = start(pods(5), parallel=2)

    assert due(queue) == ["web-0", "web-1"]
    assert due(queue) == []
    queue.answered("web-0", Evicted(), 0.0)
    assert due(queue) == ["web-2"]


def test_it_is_finished_when_all_pods_are_gone_and_not_when_they_are_only_leaving():
    queue = start(pods(2))
    due(queue)
    queue.answered("web-0", Evicted(), 0.0)
    queue.answered("web-1", Gone(), 0.0)

    assert not queue.finished
    gone(queue, "web-0")
    assert queue.finished
    assert queue.progress().left == 0


def test_a_pdb_is_never_asked_for_more_than_it_allows():
    queue = start(pods(10), budget(3))

    assert len(due(queue)) == 3
    for name in ("web-0", "web-1", "web-2"):
        queue.answered(name, Evicted(), 0.1)
    assert due(queue, 0.2) == []
    queue.budget_changed(budget(0, disrupted=("web-0", "web-1", "web-2")))
    assert due(queue, 0.4) == []
    queue.budget_changed(budget(2))
    assert due(queue, 1.0) == ["web-3", "web-4"]


def test_evictions_in_progress_are_reported_as_using_up_the_pdb():
    queue = start(pods(2), budget(1))

    due(queue)

    _, waiting = queue.progress().waiting
    assert all(part in waiting.why for part in ("allows 1", "10 of 10", "in progress"))


def test_an_eviction_that_the_pdbs_numbers_show_already_is_not_counted_twice():
    queue = start(pods(10), budget(3))
    due(queue)

    queue.budget_changed(budget(2, disrupted=("web-0", "web-1", "web-2")))

    assert len(due(queue, 0.1)) == 2


def test_numbers_from_before_an_eviction_do_not_make_room_for_another():
    queue = start(pods(10), budget(1))
    due(queue)

    queue.budget_changed(budget(1))

    assert due(queue, 0.1) == []


def test_a_closed_pdb_is_tried_with_one_pod_when_its_watch_says_nothing_for_long():
    queue = start(pods(10), budget(0))

    assert due(queue, 0.0) == []
    assert queue.next_at(0.0) == TRY_ANYWAY_S
    assert due(queue, TRY_ANYWAY_S) == ["web-0"]
    assert due(queue, TRY_ANYWAY_S) == []


def test_one_pdbs_pods_do_not_hold_up_the_others():
    queue = start([*pods(3), *pods(3, app="db")], budget(0))
    queue.budget_changed(budget(0))

    assert due(queue) == ["db-0", "db-1", "db-2"]


def test_pods_that_are_not_ready_are_asked_for_whatever_the_pdb_allows():
    queue = start(pods(2, ready=False), budget(0))

    assert due(queue) == ["web-0", "web-1"]


def test_a_refusal_by_a_pdb_waits_for_the_pdb_and_explains_it():
    queue = start(pods(2), budget(1))
    assert due(queue) == ["web-0"]

    queue.answered("web-0", BudgetExhausted("The disruption budget web needs 9", "web", None), 0.0)

    assert due(queue, 1.0) == []
    (waiting,) = queue.progress().waiting
    assert (waiting.budget, waiting.pods) == ("default/web", ("default/web-0", "default/web-1"))
    assert "10 of 10" in waiting.why
    queue.budget_changed(budget(1))
    assert due(queue, 2.0) == ["web-1"]


def test_a_refusal_by_an_unknown_pdb_asks_for_the_pdbs_to_be_watched():
    queue = start(pods(1))
    due(queue)

    queue.answered("web-0", BudgetExhausted("needs 1", "new", None), 0.0)

    assert queue.wants_budgets
    queue.budget_changed(budget(0, name="new"))
    assert due(queue, 1.0) == []
    queue.budget_changed(budget(1, name="new"))
    assert due(queue, 1.1) == ["web-0"]


def test_what_the_server_asks_to_wait_is_waited():
    queue = start(pods(1))
    due(queue)

    queue.answered("web-0", TryLater("busy", retry_after_s=10.0), 0.0)

    assert queue.next_at(0.0) == 10.0
    assert due(queue, 9.9) == []
    assert due(queue, 10.0) == ["web-0"]


def test_pauses_grow_while_a_failure_lasts():
    queue = start(pods(1))
    pauses = []
    now = 0.0
    for _ in range(1100):  # more doublings than a float can take
        assert due(queue, now) == ["web-0"]
        queue.answered("web-0", TryLater("500"), now)
        pauses.append(round(queue.next_at(now) - now, 3))
        now = queue.next_at(now)

    assert pauses == sorted(pauses)
    assert pauses[-1] == pauses[-2] > pauses[0]


def test_throttling_lowers_the_concurrency_and_it_recovers_slowly():
    queue = start(pods(20), parallel=8)
    for name in due(queue):
        queue.answered(name, TryLater("less", retry_after_s=1.0, overloaded=True), 0.0)

    assert len(due(queue, 0.5)) == 1
    queue.answered("web-8", Evicted(), 0.5)
    assert len(due(queue, 0.5)) == 2


def test_a_pod_that_cannot_go_does_not_stop_the_others_and_is_kept_with_its_reason():
    queue = start(pods(2))
    due(queue)

    queue.answered("web-0", Denied("webhook says no", "ask its owner"), 0.0)
    queue.answered("web-1", Gone(), 0.0)

    assert queue.finished
    assert queue.progress().denied == (("default/web-0", "webhook says no", "ask its owner"),)


def test_pods_that_are_leaving_already_are_waited_for_and_not_asked():
    queue = start(pods(1, deleting_since=0.0, deletion_grace_s=30.0))

    assert due(queue) == []
    assert queue.progress().grace_ends_at == 30.0
    gone(queue, "web-0")
    assert queue.finished


def test_pods_that_are_leaving_are_asked_again_when_a_grace_period_replaces_theirs():
    queue = start(pods(1, deleting_since=0.0), evict_terminating=True)

    assert due(queue) == ["web-0"]


def test_a_pod_that_somebody_else_deletes_while_it_waits_is_only_waited_for():
    queue = start(pods(2), parallel=1)
    due(queue)

    queue.pod_changed(PodChange(pod(1, deleting_since=1.0), gone=False), 1.0)
    queue.answered("web-0", Evicted(), 1.0)

    assert due(queue, 1.0) == []
    assert queue.progress().terminating == ("default/web-0", "default/web-1")


def test_a_deletion_seen_before_its_answer_counts_once():
    queue = start(pods(1))
    due(queue)

    gone(queue, "web-0")
    queue.answered("web-0", Evicted(), 0.0)

    assert queue.finished
    assert queue.progress().gone == 1


def test_pods_that_should_have_been_gone_are_not_waited_for_when_so_asked():
    queue = start(pods(1, deleting_since=0.0, deletion_grace_s=10.0), skip_wait_s=20)

    queue.expire_overdue(30.5)
    assert not queue.finished
    queue.expire_overdue(31.5)
    assert queue.finished


def test_changes_of_pods_that_are_none_of_its_business_are_ignored():
    queue = start(pods(1))

    assert not queue.pod_changed(PodChange(pod(7), gone=True), 0.0)
    assert queue.progress().gone == 0


def test_a_deleted_pdb_holds_nothing_any_more():
    queue = start(pods(1), budget(0))
    queue.budget_changed(budget(0))
    assert due(queue) == []

    queue.budget_changed(Budget("default", "web", None, allowed=0, healthy=0, needed=0, expected=0))

    assert due(queue, 1.0) == ["web-0"]


def test_an_unprocessed_pdb_is_reported():
    queue = start(pods(1), budget(0, observed=False))
    queue.budget_changed(budget(0, observed=False))

    assert "not processed" in queue.progress().waiting[0].why


@pytest.mark.parametrize("count", [0, 1, 500])
def test_every_pod_is_asked_for_exactly_once_when_all_goes_well(count):
    queue = start(pods(count))
    asked = []
    while not queue.finished:
        for p in list(queue.pop_due(0.0)):
            asked.append(p.name)
            queue.answered(p.uid, Evicted(), 0.0)
            gone(queue, p.name)

    assert sorted(asked) == sorted(p.name for p in pods(count))


def test_pods_that_are_not_ready_do_not_queue_behind_ready_ones_that_wait_for_a_pdb():
    queue = start([pod(0), pod(1, ready=False)], budget(0))

    assert due(queue) == ["web-1"]


def test_a_pod_that_stops_being_ready_while_it_waits_goes_past_those_that_wait_for_the_pdb():
    queue = start(pods(3), budget(0))
    assert due(queue) == []

    queue.pod_changed(PodChange(pod(2, ready=False), gone=False), 1.0)

    assert due(queue, 1.0) == ["web-2"]


def test_a_pod_that_becomes_ready_while_it_waits_is_held_to_the_pdb_again():
    queue = start([pod(0), pod(1, ready=False)], budget(0), parallel=1)
    assert due(queue) == ["web-1"]
    queue.answered("web-1", TryLater("busy", retry_after_s=1.0), 0.0)

    queue.pod_changed(PodChange(pod(1), gone=False), 0.5)

    assert due(queue, 1.0) == []


def test_the_only_pod_of_a_pdb_goes_the_moment_there_is_room_however_often_it_was_refused():
    queue = start(pods(1), budget(0))
    now = 0.0
    assert due(queue, now) == []
    for _ in range(5):
        now = queue.next_at(now)
        assert due(queue, now) == ["web-0"]
        queue.answered("web-0", BudgetExhausted("needs 10", "web", None), now)
    queue.budget_changed(budget(1))

    assert due(queue, now + 0.1) == ["web-0"]


def test_a_pdb_whose_controller_asks_for_time_is_given_it():
    queue = start(pods(1), budget(1))
    due(queue)

    queue.answered("web-0", BudgetExhausted("not processed yet", "web", 10.0), 0.0)
    queue.budget_changed(budget(1))

    assert due(queue, 9.9) == []
    assert due(queue, 10.0) == ["web-0"]


def test_a_pdb_that_had_room_in_the_meantime_is_not_tried_early_when_it_runs_out_again():
    queue = start(pods(3), budget(1))
    assert due(queue, 0.0) == ["web-0"]
    queue.answered("web-0", Gone(), TRY_ANYWAY_S - 1)
    assert due(queue, TRY_ANYWAY_S - 1) == ["web-1"]

    assert due(queue, TRY_ANYWAY_S) == []
    assert queue.next_at(TRY_ANYWAY_S) == TRY_ANYWAY_S - 1 + TRY_ANYWAY_S


def test_two_closed_pdbs_over_one_pod_are_tried_when_both_have_been_silent_long_enough():
    queue = start(pods(2), budget(0), budget(1, name="other"))
    assert due(queue, 0.0) == []
    queue.budget_changed(budget(0, name="other"))
    assert due(queue, 2.0) == []

    assert due(queue, TRY_ANYWAY_S) == []
    assert queue.next_at(TRY_ANYWAY_S) == 2.0 + TRY_ANYWAY_S
    assert due(queue, 2.0 + TRY_ANYWAY_S) == ["web-0"]


def test_time_alone_makes_nothing_due_while_as_many_are_asked_as_may_be():
    queue = start(pods(2), parallel=1)
    due(queue)

    assert queue.next_at(0.0) is None


def test_time_alone_makes_nothing_due_when_all_have_been_asked():
    queue = start(pods(1))
    due(queue)

    assert queue.next_at(0.0) is None


def test_overdue_pods_are_waited_for_by_default():
    queue = start(pods(1, deleting_since=0.0, deletion_grace_s=10.0))

    queue.expire_overdue(1_000_000.0)

    assert not queue.finished


def test_only_pods_that_are_known_to_be_leaving_are_given_up():
    queue = start(pods(3), parallel=2, skip_wait_s=20)
    due(queue)
    queue.answered("web-0", Evicted(), 0.0)

    queue.expire_overdue(1_000_000.0)

    assert queue.progress().left == 3


def test_each_pod_that_waits_says_what_it_waits_for():
    queue = start([*pods(2), *pods(2, app="db"), pod(0, app="api")], budget(0), budget(5, app="db"), parallel=2)
    assert due(queue) == ["db-0", "db-1"]
    queue.answered("db-0", TryLater("the API server is restarting"), 1.0)

    found = {w.why: (w.budget, w.pods) for w in queue.progress().waiting}

    assert found == {
        describe_wait(queue.budget("default/web")): (
            "default/web",
            ("default/web-0", "default/web-1"),
        ),
        "the API server is restarting": ("", ("default/db-0",)),
        WAITING_FOR_RESPONSE: ("", ("default/db-1",)),
        WAITING_FOR_TURN: ("", ("default/api-0",)),
    }


def test_waiting_counts_from_when_it_began_however_often_the_server_was_asked():
    queue = start(pods(1))
    due(queue, 3.0)
    queue.answered("web-0", TryLater("busy"), 4.0)

    (waiting,) = queue.progress().waiting

    assert waiting.since == 0.0


def test_a_pdb_is_reported_as_it_was_last_seen():
    queue = start(pods(1), budget(0))

    queue.budget_changed(budget(3))

    assert queue.budget("default/web") == budget(3)
    assert queue.budget("default/none") is None


def test_an_end_of_grace_is_reported_only_where_one_is_known():
    queue = start([pod(0, deleting_since=5.0, deletion_grace_s=30.0), pod(1)])
    due(queue)
    queue.answered("web-1", Evicted(), 0.0)

    found = queue.progress()

    assert (found.terminating, found.grace_ends_at) == (("default/web-0", "default/web-1"), 35.0)


def test_a_pod_that_cannot_go_and_goes_anyway_is_gone():
    queue = start(pods(1))
    due(queue)
    queue.answered("web-0", Denied("no", "ask"), 0.0)

    gone(queue, "web-0")

    assert (queue.finished, queue.progress().gone, queue.progress().denied) == (True, 1, ())


def test_a_pdb_that_selects_other_pods_now_holds_up_none_of_those_before():
    queue = start(pods(1), budget(0))
    assert due(queue) == []

    queue.budget_changed(replace(budget(0), selector=Selector({"app": "other"})))

    assert due(queue) == ["web-0"]


def test_a_pod_that_is_seen_leaving_before_the_answer_counts_as_asked_until_the_answer():
    queue = start(pods(2), parallel=1)
    due(queue)

    queue.pod_changed(PodChange(pod(0, deleting_since=1.0, deletion_grace_s=30.0), gone=False), 1.0)

    assert due(queue, 1.0) == []
    queue.answered("web-0", Evicted(), 1.0)
    assert due(queue, 1.0) == ["web-1"]
    assert queue.progress().grace_ends_at == 31.0


def test_each_throttled_response_halves_the_concurrency():
    queue = start(pods(20), parallel=8)
    first, *others = due(queue)
    queue.answered(first, TryLater("less", retry_after_s=60.0, overloaded=True), 0.0)

    for name in others[:4]:
        queue.answered(name, Gone(), 0.0)

    assert due(queue) == ["web-8"]


def test_pods_that_a_pdb_counts_as_gone_though_they_stay_are_reported():
    queue = start(pods(5), budget(0, disrupted=["web-1", "web-3", "elsewhere"]))
    due(queue)

    (waiting,) = queue.progress().waiting

    assert "2 interrupted evictions" in waiting.why


def test_terminating_pods_are_not_reported_as_interrupted_evictions():
    queue = start(pods(5), budget(2))
    due(queue)
    for name in ("web-0", "web-1"):
        queue.answered(name, Evicted(), 0.0)
    queue.budget_changed(budget(0, disrupted=["web-0", "web-1"]))

    (waiting,) = queue.progress().waiting

    assert "interrupted" not in waiting.why


def test_a_request_that_had_no_answer_is_made_again():
    queue = start(pods(2))
    due(queue)
    queue.answered("web-0", Evicted(), 0.0)

    queue.api_call_failed("default/web-0")
    queue.api_call_failed("default/web-1")

    assert (queue.is_evicting, queue.progress().terminating) == (False, ("default/web-0",))


def test_a_pod_that_only_finalizers_keep_counts_as_gone_after_a_while():
    ended = {"phase": "Succeeded", "deleting_since": 100.0, "deletion_grace_s": 0, "finalizers": ("example.com/hold",)}
    queue = start(pods(1, **ended))

    assert queue.expire_overdue(101.0) == {}
    assert not queue.finished

    [(key, why)] = queue.expire_overdue(100.0 + FINALIZER_GRACE_S + 1).items()
    assert queue.finished
    assert key == "default/web-0"
    assert "example.com/hold" in why


def test_the_queue_records_when_a_pdb_last_allowed_an_eviction():
    queue = start(pods(1), budget(1))
    assert (queue.granted_at("default/web"), queue.granted_at("default/other")) == (-math.inf, -math.inf)

    due(queue)
    queue.answered("web-0", Evicted(), 7.0)

    assert queue.granted_at("default/web") == 7.0


def test_a_pod_under_two_pdbs_is_tried_for_a_while_and_then_refused_with_both_names():
    queue = start(pods(1), budget(1), budget(1, name="second"))
    refusal = TryLater("more than one budget", overlapping=True)
    for now in (0.0, OVERLAP_S, OVERLAP_S + RETRY_MAX_S):
        assert due(queue, now) == ["web-0"]
        assert not queue.progress().denied
        queue.answered("web-0", refusal, now)

    [(key, why, remedy)] = queue.progress().denied
    assert (key, remedy) == ("default/web-0", ONE_BUDGET)
    assert "(web, second)" in why


# ---- moves ------------------------------------------------------------------------------------------------------


def test_a_pod_that_moves_stays_until_it_is_let_go_and_then_asks_its_pdb():
    queue = start(pods(2), budget(1), initial_states=dict.fromkeys(["web-0", "web-1"], State.MOVING))
    stays = due(queue)

    for uid in ("web-0", "web-1", "web-1"):
        queue.release(uid, 5.0)

    assert (stays, due(queue, 5.0)) == ([], ["web-0"])


def test_a_pod_out_of_its_services_takes_no_place_of_other_evictions():
    queue = start(pods(3), parallel=1)
    due(queue)
    queue.left_services("web-0")

    assert (due(queue), queue.is_evicting) == (["web-1"], True)

    queue.answered("web-0", Evicted(), 2.0)
    queue.left_services("web-0")  # it is on its way out already
    assert queue.progress().terminating == ("default/web-0",)


def test_what_moving_pods_wait_for_is_said():
    queue = start(pods(2), initial_states=dict.fromkeys(["web-0"], State.MOVING))
    due(queue)
    queue.left_services("web-1")

    reasons = {w.pods: w.why for w in queue.progress().waiting}
    assert len(reasons) == 2
    assert "Ready" in reasons["default/web-0",]
    assert "requests" in reasons["default/web-1",]


def test_moving_pods_share_one_reason():
    queue = start(pods(2), initial_states=dict.fromkeys(["web-0", "web-1"], State.MOVING))

    [waiting] = queue.progress().waiting

    assert waiting.pods == ("default/web-0", "default/web-1")


def test_a_pod_that_moves_and_changes_keeps_moving():
    queue = start(pods(1), initial_states=dict.fromkeys(["web-0"], State.MOVING))

    assert not queue.pod_changed(PodChange(pod(0, ready=False), gone=False), 1.0)

    assert due(queue, 1.0) == []


def test_the_hint_for_an_unready_pod_is_always_allow():
    queue = start(pods(1, ready=False), budget(0))
    due(queue)

    queue.answered("web-0", BudgetExhausted("no", "web", retry_after_s=5.0), 0.0)

    assert ALLOW_UNHEALTHY in queue.progress().waiting[0].remedy

    queue.pod_changed(PodChange(pod(0, ready=True), gone=False), 1.0)

    assert queue.progress().waiting[0].remedy == ""


def test_a_moving_pod_that_somebody_deletes_is_only_waited_for():
    queue = start(pods(1), initial_states=dict.fromkeys(["web-0"], State.MOVING))

    queue.pod_changed(PodChange(pod(0, deleting_since=1.0), gone=False), 1.0)
    queue.release("web-0", 2.0)

    assert (due(queue, 2.0), queue.progress().terminating) == ([], ("default/web-0",))


def test_a_kept_pod_is_not_evicted_and_does_not_hold_the_drain_up():
    queue = start(pods(2), initial_states={"web-0": State.MOVING})

    queue.keep("web-0")
    queue.keep("web-1")  # it is not moving

    assert (due(queue), queue.only_terminating) == (["web-1"], False)
    queue.pod_changed(PodChange(pod(1), gone=True), 1.0)
    assert queue.finished


def test_the_queue_records_when_it_last_evicted_a_pod_that_it_had_held_back():
    queue = start(pods(1), initial_states={"web-0": State.AWAITING_SURGE})
    queue.release("web-0", 5.0)
    due(queue, 5.0)

    queue.answered("web-0", Evicted(), 6.0)

    assert (queue.last_delayed_at, queue.only_terminating) == (6.0, True)


@pytest.mark.parametrize(("recounted", "evicted"), [(True, ["web-1"]), (False, [])])
def test_a_pod_without_its_labels_counts_against_its_pdb_until_that_has_counted_again(recounted, evicted):
    queue = start(pods(2), budget(1))
    due(queue)
    queue.left_services("web-0")
    if recounted:
        queue.budget_changed(replace(budget(1), expected=budget(1).expected + 1))

    queue.answered("web-0", Evicted(), 1.0)

    assert due(queue, 1.0) == evicted


def test_the_queue_knows_which_pods_had_to_wait_for_their_pdb():
    queue = start([*pods(2), *pods(1, app="db")], budget(1))

    assert due(queue) == ["web-0", "db-0"]
    assert not queue.waited_for_replacement(pod(0))
    assert not queue.waited_for_replacement(pod(0, app="db"))

    queue.answered("web-0", Evicted(), 1.0)
    queue.pod_changed(PodChange(pod(0), gone=True), 2.0)
    queue.budget_changed(budget(1))

    assert due(queue, 3.0) == ["web-1"]
    assert queue.waited_for_replacement(pod(1))


def test_deferred_pod_is_due_once_no_pod_is_moving():
    queue = start(pods(2), initial_states={"web-0": State.MOVING, "web-1": State.AWAITING_MOVES})
    assert (due(queue), queue.releasable_deferred_pods()) == ([], [])

    queue.release("web-0", 1.0)

    assert queue.releasable_deferred_pods() == [pod(1)]


def test_overlap_of_unknown_pdbs_is_reported_with_the_servers_message():
    queue = start(pods(1))
    due(queue)

    queue.answered("web-0", TryLater("more than one budget", overlapping=True), 0.0)

    assert queue.progress().waiting[0].why == "more than one budget"
