"""The course of an evacuation."""

import math
from dataclasses import replace

import pytest

from orchestrator.drain.budgets import ALLOW_UNHEALTHY, ONE_BUDGET, OVERLAP_S, explained
from orchestrator.drain.eviction_queue import PROBE_S, RETRY_MOST_S, EvictionQueue, State
from orchestrator.drain.filters import KEPT_S
from orchestrator.drain.waits import RESPONSE, TURN
from orchestrator.kube.model import Budget, Pod, PodChange
from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, Gone, TryLater
from orchestrator.kube.selectors import Selector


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


def due(course, now=0.0):
    return [p.name for p in course.next_evictions(now)]


def gone(course, name, now=0.0):
    course.pod_changed(PodChange(pod(int(name.rpartition("-")[2]), app=name.rpartition("-")[0]), gone=True), now)


def test_no_more_pods_are_asked_for_immediately_than_allowed():
    course = start(pods(5), parallel=2)

    assert due(course) == ["web-0", "web-1"]
    assert due(course) == []
    course.answered("web-0", Evicted(), 0.0)
    assert due(course) == ["web-2"]


def test_it_is_finished_when_all_pods_are_gone_and_not_when_they_are_only_leaving():
    course = start(pods(2))
    due(course)
    course.answered("web-0", Evicted(), 0.0)
    course.answered("web-1", Gone(), 0.0)

    assert not course.finished
    gone(course, "web-0")
    assert course.finished
    assert course.progress().left == 0


def test_a_pdb_is_never_asked_for_more_than_it_allows():
    course = start(pods(10), budget(3))

    assert len(due(course)) == 3
    for name in ("web-0", "web-1", "web-2"):
        course.answered(name, Evicted(), 0.1)
    assert due(course, 0.2) == []
    course.budget_changed(budget(0, disrupted=("web-0", "web-1", "web-2")))
    assert due(course, 0.4) == []
    course.budget_changed(budget(2))
    assert due(course, 1.0) == ["web-3", "web-4"]


def test_evictions_in_progress_are_reported_as_using_up_the_pdb():
    course = start(pods(2), budget(1))

    due(course)

    _, waiting = course.progress().waiting
    assert all(part in waiting.why for part in ("allows 1", "10 of 10", "in progress"))


def test_an_eviction_that_the_pdbs_numbers_show_already_is_not_counted_twice():
    course = start(pods(10), budget(3))
    due(course)

    course.budget_changed(budget(2, disrupted=("web-0", "web-1", "web-2")))

    assert len(due(course, 0.1)) == 2


def test_numbers_from_before_an_eviction_do_not_make_room_for_another():
    course = start(pods(10), budget(1))
    due(course)

    course.budget_changed(budget(1))

    assert due(course, 0.1) == []


def test_a_closed_pdb_is_tried_with_one_pod_when_its_watch_says_nothing_for_long():
    course = start(pods(10), budget(0))

    assert due(course, 0.0) == []
    assert course.next_at(0.0) == PROBE_S
    assert due(course, PROBE_S) == ["web-0"]
    assert due(course, PROBE_S) == []


def test_one_pdbs_pods_do_not_hold_up_the_others():
    course = start([*pods(3), *pods(3, app="db")], budget(0))
    course.budget_changed(budget(0))

    assert due(course) == ["db-0", "db-1", "db-2"]


def test_pods_that_are_not_ready_are_asked_for_whatever_the_pdb_allows():
    course = start(pods(2, ready=False), budget(0))

    assert due(course) == ["web-0", "web-1"]


def test_a_refusal_by_a_pdb_waits_for_the_pdb_and_explains_it():
    course = start(pods(2), budget(1))
    assert due(course) == ["web-0"]

    course.answered("web-0", BudgetExhausted("The disruption budget web needs 9", "web", None), 0.0)

    assert due(course, 1.0) == []
    (waiting,) = course.progress().waiting
    assert (waiting.budget, waiting.pods) == ("default/web", ("default/web-0", "default/web-1"))
    assert "10 of 10" in waiting.why
    course.budget_changed(budget(1))
    assert due(course, 2.0) == ["web-1"]


def test_a_refusal_by_an_unknown_pdb_asks_for_the_pdbs_to_be_watched():
    course = start(pods(1))
    due(course)

    course.answered("web-0", BudgetExhausted("needs 1", "new", None), 0.0)

    assert course.wants_budgets
    course.budget_changed(budget(0, name="new"))
    assert due(course, 1.0) == []
    course.budget_changed(budget(1, name="new"))
    assert due(course, 1.1) == ["web-0"]


def test_what_the_server_asks_to_wait_is_waited():
    course = start(pods(1))
    due(course)

    course.answered("web-0", TryLater("busy", retry_after_s=10.0), 0.0)

    assert course.next_at(0.0) == 10.0
    assert due(course, 9.9) == []
    assert due(course, 10.0) == ["web-0"]


def test_pauses_grow_while_a_failure_lasts():
    course = start(pods(1))
    pauses = []
    now = 0.0
    for _ in range(6):
        assert due(course, now) == ["web-0"]
        course.answered("web-0", TryLater("500"), now)
        pauses.append(course.next_at(now) - now)
        now = course.next_at(now)

    assert pauses == sorted(pauses)
    assert pauses[-1] == pauses[-2] > pauses[0]


def test_an_overloaded_server_is_asked_for_less_immediately_and_slowly_for_more_again():
    course = start(pods(20), parallel=8)
    for name in due(course):
        course.answered(name, TryLater("less", retry_after_s=1.0, overloaded=True), 0.0)

    assert len(due(course, 0.5)) == 1
    course.answered("web-8", Evicted(), 0.5)
    assert len(due(course, 0.5)) == 2


def test_a_pod_that_cannot_go_does_not_stop_the_others_and_is_kept_with_its_reason():
    course = start(pods(2))
    due(course)

    course.answered("web-0", Denied("webhook says no", "ask its owner"), 0.0)
    course.answered("web-1", Gone(), 0.0)

    assert course.finished
    assert course.progress().denied == (("default/web-0", "webhook says no", "ask its owner"),)


def test_pods_that_are_leaving_already_are_waited_for_and_not_asked():
    course = start(pods(1, deleting_since=0.0, deletion_grace_s=30.0))

    assert due(course) == []
    assert course.progress().leaving_until == 30.0
    gone(course, "web-0")
    assert course.finished


def test_pods_that_are_leaving_are_asked_again_when_a_grace_period_replaces_theirs():
    course = start(pods(1, deleting_since=0.0), ask_again=True)

    assert due(course) == ["web-0"]


def test_a_pod_that_somebody_else_deletes_while_it_waits_is_only_waited_for():
    course = start(pods(2), parallel=1)
    due(course)

    course.pod_changed(PodChange(pod(1, deleting_since=1.0), gone=False), 1.0)
    course.answered("web-0", Evicted(), 1.0)

    assert due(course, 1.0) == []
    assert course.progress().leaving == ("default/web-0", "default/web-1")


def test_a_deletion_seen_before_its_answer_counts_once():
    course = start(pods(1))
    due(course)

    gone(course, "web-0")
    course.answered("web-0", Evicted(), 0.0)

    assert course.finished
    assert course.progress().gone == 1


def test_pods_that_should_have_been_gone_are_not_waited_for_when_so_asked():
    course = start(pods(1, deleting_since=0.0, deletion_grace_s=10.0), skip_wait_s=20)

    course.expire_overdue(30.5)
    assert not course.finished
    course.expire_overdue(31.5)
    assert course.finished


def test_changes_of_pods_that_are_none_of_its_business_are_ignored():
    course = start(pods(1))

    assert not course.pod_changed(PodChange(pod(7), gone=True), 0.0)
    assert course.progress().gone == 0


def test_a_deleted_pdb_holds_nothing_any_more():
    course = start(pods(1), budget(0))
    course.budget_changed(budget(0))
    assert due(course) == []

    course.budget_changed(Budget("default", "web", None, allowed=0, healthy=0, needed=0, expected=0))

    assert due(course, 1.0) == ["web-0"]


def test_a_pdb_that_its_controller_has_not_seen_reports_it():
    course = start(pods(1), budget(0, observed=False))
    course.budget_changed(budget(0, observed=False))

    assert "not processed" in course.progress().waiting[0].why


@pytest.mark.parametrize("count", [0, 1, 500])
def test_every_pod_is_asked_for_exactly_once_when_all_goes_well(count):
    course = start(pods(count))
    asked = []
    while not course.finished:
        for p in list(course.next_evictions(0.0)):
            asked.append(p.name)
            course.answered(p.uid, Evicted(), 0.0)
            gone(course, p.name)

    assert sorted(asked) == sorted(p.name for p in pods(count))


def test_pods_that_are_not_ready_do_not_queue_behind_ready_ones_that_wait_for_a_pdb():
    course = start([pod(0), pod(1, ready=False)], budget(0))

    assert due(course) == ["web-1"]


def test_a_pod_that_stops_being_ready_while_it_waits_goes_past_those_that_wait_for_the_pdb():
    course = start(pods(3), budget(0))
    assert due(course) == []

    course.pod_changed(PodChange(pod(2, ready=False), gone=False), 1.0)

    assert due(course, 1.0) == ["web-2"]


def test_a_pod_that_becomes_ready_while_it_waits_is_held_to_the_pdb_again():
    course = start([pod(0), pod(1, ready=False)], budget(0), parallel=1)
    assert due(course) == ["web-1"]
    course.answered("web-1", TryLater("busy", retry_after_s=1.0), 0.0)

    course.pod_changed(PodChange(pod(1), gone=False), 0.5)

    assert due(course, 1.0) == []


def test_the_only_pod_of_a_pdb_goes_the_moment_there_is_room_however_often_it_was_refused():
    course = start(pods(1), budget(0))
    now = 0.0
    assert due(course, now) == []
    for _ in range(5):
        now = course.next_at(now)
        assert due(course, now) == ["web-0"]
        course.answered("web-0", BudgetExhausted("needs 10", "web", None), now)
    course.budget_changed(budget(1))

    assert due(course, now + 0.1) == ["web-0"]


def test_a_pdb_whose_controller_asks_for_time_is_given_it():
    course = start(pods(1), budget(1))
    due(course)

    course.answered("web-0", BudgetExhausted("not processed yet", "web", 10.0), 0.0)
    course.budget_changed(budget(1))

    assert due(course, 9.9) == []
    assert due(course, 10.0) == ["web-0"]


def test_a_pdb_that_had_room_in_the_meantime_is_not_tried_early_when_it_runs_out_again():
    course = start(pods(3), budget(1))
    assert due(course, 0.0) == ["web-0"]
    course.answered("web-0", Gone(), PROBE_S - 1)
    assert due(course, PROBE_S - 1) == ["web-1"]

    assert due(course, PROBE_S) == []
    assert course.next_at(PROBE_S) == PROBE_S - 1 + PROBE_S


def test_two_closed_pdbs_over_one_pod_are_tried_when_both_have_been_silent_long_enough():
    course = start(pods(2), budget(0), budget(1, name="other"))
    assert due(course, 0.0) == []
    course.budget_changed(budget(0, name="other"))
    assert due(course, 2.0) == []

    assert due(course, PROBE_S) == []
    assert course.next_at(PROBE_S) == 2.0 + PROBE_S
    assert due(course, 2.0 + PROBE_S) == ["web-0"]


def test_time_alone_makes_nothing_due_while_as_many_are_asked_as_may_be():
    course = start(pods(2), parallel=1)
    due(course)

    assert course.next_at(0.0) is None


def test_time_alone_makes_nothing_due_when_all_have_been_asked():
    course = start(pods(1))
    due(course)

    assert course.next_at(0.0) is None


def test_overdue_pods_are_waited_for_by_default():
    course = start(pods(1, deleting_since=0.0, deletion_grace_s=10.0))

    course.expire_overdue(1_000_000.0)

    assert not course.finished


def test_only_pods_that_are_known_to_be_leaving_are_given_up():
    course = start(pods(3), parallel=2, skip_wait_s=20)
    due(course)
    course.answered("web-0", Evicted(), 0.0)

    course.expire_overdue(1_000_000.0)

    assert course.progress().left == 3


def test_each_pod_that_waits_says_what_it_waits_for():
    course = start([*pods(2), *pods(2, app="db"), pod(0, app="api")], budget(0), budget(5, app="db"), parallel=2)
    assert due(course) == ["db-0", "db-1"]
    course.answered("db-0", TryLater("the API server is restarting"), 1.0)

    found = {w.why: (w.budget, w.pods) for w in course.progress().waiting}

    assert found == {
        explained(course.budget("default/web")): (
            "default/web",
            ("default/web-0", "default/web-1"),
        ),
        "the API server is restarting": ("", ("default/db-0",)),
        RESPONSE: ("", ("default/db-1",)),
        TURN: ("", ("default/api-0",)),
    }


def test_waiting_counts_from_when_it_began_however_often_the_server_was_asked():
    course = start(pods(1))
    due(course, 3.0)
    course.answered("web-0", TryLater("busy"), 4.0)

    (waiting,) = course.progress().waiting

    assert waiting.since == 0.0


def test_a_pdb_is_reported_as_it_was_last_seen():
    course = start(pods(1), budget(0))

    course.budget_changed(budget(3))

    assert course.budget("default/web") == budget(3)
    assert course.budget("default/none") is None


def test_an_end_of_grace_is_reported_only_where_one_is_known():
    course = start([pod(0, deleting_since=5.0, deletion_grace_s=30.0), pod(1)])
    due(course)
    course.answered("web-1", Evicted(), 0.0)

    found = course.progress()

    assert (found.leaving, found.leaving_until) == (("default/web-0", "default/web-1"), 35.0)


def test_a_pod_that_cannot_go_and_goes_anyway_is_gone():
    course = start(pods(1))
    due(course)
    course.answered("web-0", Denied("no", "ask"), 0.0)

    gone(course, "web-0")

    assert (course.finished, course.progress().gone, course.progress().denied) == (True, 1, ())


def test_a_pdb_that_selects_other_pods_now_holds_up_none_of_those_before():
    course = start(pods(1), budget(0))
    assert due(course) == []

    course.budget_changed(replace(budget(0), selector=Selector({"app": "other"})))

    assert due(course) == ["web-0"]


def test_a_pod_that_is_seen_leaving_before_the_answer_counts_as_asked_until_the_answer():
    course = start(pods(2), parallel=1)
    due(course)

    course.pod_changed(PodChange(pod(0, deleting_since=1.0, deletion_grace_s=30.0), gone=False), 1.0)

    assert due(course, 1.0) == []
    course.answered("web-0", Evicted(), 1.0)
    assert due(course, 1.0) == ["web-1"]
    assert course.progress().leaving_until == 31.0


def test_each_answer_that_asks_for_less_halves_what_is_asked_for_immediately():
    course = start(pods(20), parallel=8)
    first, *others = due(course)
    course.answered(first, TryLater("less", retry_after_s=60.0, overloaded=True), 0.0)

    for name in others[:4]:
        course.answered(name, Gone(), 0.0)

    assert due(course) == ["web-8"]


def test_pods_that_a_pdb_counts_as_gone_though_they_stay_are_reported():
    course = start(pods(5), budget(0, disrupted=["web-1", "web-3", "elsewhere"]))
    due(course)

    (waiting,) = course.progress().waiting

    assert "2 interrupted evictions" in waiting.why


def test_terminating_pods_are_not_reported_as_interrupted_evictions():
    course = start(pods(5), budget(2))
    due(course)
    for name in ("web-0", "web-1"):
        course.answered(name, Evicted(), 0.0)
    course.budget_changed(budget(0, disrupted=["web-0", "web-1"]))

    (waiting,) = course.progress().waiting

    assert "interrupted" not in waiting.why


def test_a_request_that_had_no_answer_is_made_again():
    course = start(pods(2))
    due(course)
    course.answered("web-0", Evicted(), 0.0)

    course.unanswered("default/web-0")
    course.unanswered("default/web-1")

    assert (course.asking, course.progress().leaving) == (False, ("default/web-0",))


def test_a_pod_that_only_finalizers_keep_counts_as_gone_after_a_while():
    ended = {"phase": "Succeeded", "deleting_since": 100.0, "deletion_grace_s": 0, "finalizers": ("example.com/hold",)}
    course = start(pods(1, **ended))

    course.expire_overdue(101.0)
    assert (course.finished, course.kept) == (False, [])

    course.expire_overdue(100.0 + KEPT_S + 1)
    assert course.finished
    [(key, why)] = course.kept
    assert key == "default/web-0"
    assert "example.com/hold" in why


def test_the_queue_records_when_a_pdb_last_allowed_an_eviction():
    course = start(pods(1), budget(1))
    assert (course.granted_at("default/web"), course.granted_at("default/other")) == (-math.inf, -math.inf)

    due(course)
    course.answered("web-0", Evicted(), 7.0)

    assert course.granted_at("default/web") == 7.0


def test_a_pod_under_two_pdbs_is_tried_for_a_while_and_then_refused_with_both_names():
    course = start(pods(1), budget(1), budget(1, name="second"))
    refusal = TryLater("more than one budget", overlapping=True)
    for now in (0.0, OVERLAP_S, OVERLAP_S + RETRY_MOST_S):
        assert due(course, now) == ["web-0"]
        assert not course.progress().denied
        course.answered("web-0", refusal, now)

    [(key, why, remedy)] = course.progress().denied
    assert (key, remedy) == ("default/web-0", ONE_BUDGET)
    assert "(web, second)" in why


# ---- moves ------------------------------------------------------------------------------------------------------


def test_a_pod_that_moves_stays_until_it_is_let_go_and_then_asks_its_pdb():
    course = start(pods(2), budget(1), held=dict.fromkeys(["web-0", "web-1"], State.MOVING))
    stays = due(course)

    for uid in ("web-0", "web-1", "web-1"):
        course.let_go(uid, 5.0)

    assert (stays, due(course, 5.0)) == ([], ["web-0"])


def test_a_pod_out_of_its_services_takes_no_place_of_other_evictions():
    course = start(pods(3), parallel=1)
    due(course)
    course.quiet("web-0")

    assert (due(course), course.asking) == (["web-1"], True)

    course.answered("web-0", Evicted(), 2.0)
    course.quiet("web-0")  # it is on its way out already
    assert course.progress().leaving == ("default/web-0",)


def test_what_moving_pods_wait_for_is_said():
    course = start(pods(2), held=dict.fromkeys(["web-0"], State.MOVING))
    due(course)
    course.quiet("web-1")

    reasons = {w.pods: w.why for w in course.progress().waiting}
    assert len(reasons) == 2
    assert "Ready" in reasons["default/web-0",]
    assert "requests" in reasons["default/web-1",]


def test_a_pod_that_moves_and_changes_keeps_moving():
    course = start(pods(1), held=dict.fromkeys(["web-0"], State.MOVING))

    assert not course.pod_changed(PodChange(pod(0, ready=False), gone=False), 1.0)

    assert due(course, 1.0) == []


def test_a_pod_that_is_not_ready_is_reported_what_its_pdb_could_allow():
    course = start(pods(1, ready=False), budget(0))
    due(course)

    course.answered("web-0", BudgetExhausted("no", "web", retry_after_s=5.0), 0.0)

    assert ALLOW_UNHEALTHY in course.progress().waiting[0].remedy


def test_a_moving_pod_that_somebody_deletes_is_only_waited_for():
    course = start(pods(1), held=dict.fromkeys(["web-0"], State.MOVING))

    course.pod_changed(PodChange(pod(0, deleting_since=1.0), gone=False), 1.0)
    course.let_go("web-0", 2.0)

    assert (due(course, 2.0), course.progress().leaving) == ([], ("default/web-0",))


def test_a_kept_pod_is_not_evicted_and_does_not_hold_the_drain_up():
    course = start(pods(2), held={"web-0": State.MOVING})

    course.keep("web-0")
    course.keep("web-1")  # it is not moving

    assert (due(course), course.only_terminating) == (["web-1"], False)
    course.pod_changed(PodChange(pod(1), gone=True), 1.0)
    assert course.finished


def test_the_queue_records_when_it_last_evicted_a_pod_that_it_had_held_back():
    course = start(pods(1), held={"web-0": State.HELD})
    course.let_go("web-0", 5.0)
    due(course, 5.0)

    course.answered("web-0", Evicted(), 6.0)

    assert (course.held_until, course.only_terminating) == (6.0, True)


@pytest.mark.parametrize(("recounted", "evicted"), [(True, ["web-1"]), (False, [])])
def test_a_pod_without_its_labels_counts_against_its_pdb_until_that_has_counted_again(recounted, evicted):
    course = start(pods(2), budget(1))
    due(course)
    course.quiet("web-0")
    if recounted:
        course.budget_changed(replace(budget(1), expected=budget(1).expected + 1))

    course.answered("web-0", Evicted(), 1.0)

    assert due(course, 1.0) == evicted


def test_the_queue_knows_which_pods_had_to_wait_for_their_pdb():
    course = start([*pods(2), *pods(1, app="db")], budget(1))

    due(course)

    assert (course.waited_for_replacement(pod(1)), course.waited_for_replacement(pod(0, app="db"))) == (True, False)
