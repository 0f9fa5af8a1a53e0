"""Which applications fell below their replicas, how far and for how long, by the events of a run."""

from datetime import UTC, datetime

import pytest

from orchestrator.maintenance.runs.reports.availability import api_downtime, availability, unwatched_s, with_moves_of

DEPLOYMENT, BUDGET = "Deployment", "PodDisruptionBudget"


def event(second, event_name, /, **fields):
    return {"event": event_name, "at": datetime.fromtimestamp(1_800_007_200 + second, UTC).isoformat(), **fields}


def started(second, *kinds):
    return event(second, "availability.started", kinds=list(kinds or (DEPLOYMENT,)))


def watched(second, *below, kind=DEPLOYMENT):
    return event(second, "availability.watched", kind=kind, below=[numbers(*each) for each in below])


def below(second, name, ready, wanted, *, kind=DEPLOYMENT, budget=""):
    return event(second, "availability.below", kind=kind, **numbers(name, ready, wanted, budget))


def back(second, name, kind=DEPLOYMENT):
    return event(second, "availability.back", kind=kind, name=name)


def broken(second, silent_s=0.0, kind=DEPLOYMENT):
    return event(second, "availability.unwatched", kind=kind, why="no answer", silent_s=silent_s)


def ended(second):
    return event(second, "availability.ended")


def numbers(name, ready, wanted, budget=""):
    return {"name": name, "ready": ready, "wanted": wanted, "budget": budget}


def table(*events):
    """Each row as text: `shop/web 1 of 3 for 20`, and `before` if the run did not cause it."""
    return [
        f"{row.name} {row.lowest} of {row.wanted} for {row.below_s:g}{' before' if row.before else ''}"
        for row in availability(events)
    ]


def test_a_workload_has_its_lowest_number_and_its_whole_time_below():
    events = [
        started(0),
        watched(1),
        below(10, "shop/web", 2, 3),
        below(15, "shop/web", 1, 3),
        back(30, "shop/web"),
        below(50, "shop/web", 2, 3),
        back(55, "shop/web"),
        ended(90),
    ]

    assert table(*events) == ["shop/web 1 of 3 for 25"]


def test_worst_shortage_comes_first_and_existing_ones_last():
    events = [
        started(0),
        watched(0, ("shop/old", 0, 1)),
        below(10, "shop/short", 2, 3),
        below(10, "shop/long", 2, 3),
        below(20, "shop/down", 0, 1),
        back(21, "shop/down"),
        back(21, "shop/short"),
        ended(30),
    ]

    assert table(*events) == [
        "shop/down 0 of 1 for 1",
        "shop/long 2 of 3 for 20",
        "shop/short 2 of 3 for 11",
        "shop/old 0 of 1 for 30 before",
    ]


def test_a_pdb_is_a_row_of_its_own_and_is_named_with_its_application():
    events = [
        started(0, DEPLOYMENT, BUDGET),
        below(1, "shop/web", 1, 3, budget="web"),
        below(1, "shop/web", 1, 2, kind=BUDGET),
        ended(3),
    ]

    assert [(row.kind, row.name, row.budget) for row in availability(events)] == [
        (DEPLOYMENT, "shop/web", "web"),
        (BUDGET, "shop/web", ""),
    ]


def test_only_what_got_worse_during_the_run_is_blamed_on_it():
    events = [started(0), watched(0, ("shop/web", 2, 3)), below(10, "shop/web", 1, 3), below(14, "shop/web", 2, 3)]

    assert table(*events, ended(100)) == ["shop/web 1 of 3 for 4"]


def test_what_was_below_before_and_recovered_is_blamed_on_the_run_when_it_falls_again():
    events = [started(0), watched(0, ("shop/web", 2, 3)), back(10, "shop/web"), below(20, "shop/web", 2, 3)]

    assert table(*events, ended(25)) == ["shop/web 2 of 3 for 5"]


def test_time_without_a_watch_does_not_count():
    events = [
        started(0),
        watched(0),
        below(10, "shop/web", 2, 3),
        below(10, "shop/api", 1, 2),
        broken(20),
        watched(60, ("shop/web", 2, 3), ("shop/new", 0, 1)),
        back(65, "shop/web"),
        ended(70),
    ]

    assert table(*events) == ["shop/new 0 of 1 for 10", "shop/web 2 of 3 for 15", "shop/api 1 of 2 for 10"]
    assert unwatched_s(events) == 40


def test_a_dead_connection_counts_from_its_last_sign_of_life():
    events = [started(0), watched(0), below(10, "shop/web", 2, 3), broken(100, silent_s=75), ended(100)]

    assert table(*events) == ["shop/web 2 of 3 for 15"]


def test_a_broken_watch_of_one_kind_leaves_the_others_alone():
    events = [
        started(0, DEPLOYMENT, BUDGET),
        watched(0),
        watched(0, kind=BUDGET),
        below(10, "shop/web", 2, 3),
        broken(20, kind=BUDGET),
        ended(30),
    ]

    assert table(*events) == ["shop/web 2 of 3 for 20"]
    assert unwatched_s(events) == 10


def test_a_run_that_was_killed_and_resumed_adds_up_without_the_time_between():
    first = [started(0), watched(0, ("shop/old", 0, 1)), below(10, "shop/web", 2, 3), event(15, "step.finished")]
    second = [started(7000), watched(7000, ("shop/web", 1, 3), ("shop/old", 0, 1), ("shop/other", 0, 1))]

    assert table(*first, *second, back(7010, "shop/web"), ended(7020)) == [
        "shop/web 1 of 3 for 15",
        "shop/old 0 of 1 for 35 before",
        "shop/other 0 of 1 for 20 before",
    ]
    assert unwatched_s([*first, *second, ended(7020)]) == 0


def test_a_run_in_progress_counts_to_its_last_event():
    assert table(started(0), watched(0), below(10, "shop/web", 2, 3), event(12, "step.started")) == [
        "shop/web 2 of 3 for 2"
    ]


@pytest.mark.parametrize("events", [[], [event(0, "run.started")], [started(0), event(9, "run.finished"), ended(9)]])
def test_unwatched_run_has_no_availability(events):
    assert unwatched_s(events) is None
    assert availability(events) == ()


def test_a_log_that_was_full_for_a_while_is_read_as_far_as_it_goes():
    assert table(started(0), watched(0), back(5, "shop/web"), ended(9)) == []


def test_pods_being_replaced_count_while_they_still_serve():
    def moving(second, pod):
        return event(second, "availability.moving", pod=pod, deployment="shop/web")

    def evicting(second, pod):
        return event(second, "availability.moved", pod=pod, replaced=False)

    def replaced(second, pod):
        return event(second, "availability.moved", pod=pod, replaced=True)

    begin = [started(0), moving(1, "shop/web-1"), moving(1, "shop/web-2"), below(2, "shop/web", 1, 3)]

    assert table(*begin, back(9, "shop/web"), evicting(10, "shop/web-1"), ended(90)) == []
    assert table(*begin, evicting(10, "shop/web-1"), back(15, "shop/web"), ended(90)) == ["shop/web 2 of 3 for 5"]
    assert table(*begin, below(5, "shop/web", 0, 3), back(9, "shop/web"), ended(90)) == ["shop/web 2 of 3 for 4"]
    # The Deployment reports its replacements later than they serve, and one by one.
    late = [*begin, replaced(5, "shop/web-1"), evicting(6, "shop/web-1"), below(7, "shop/web", 2, 3)]
    assert table(*late, replaced(8, "shop/web-2"), back(9, "shop/web"), ended(90)) == []
    assert table(*late, back(9, "shop/web"), replaced(9, "shop/web-2"), below(20, "shop/web", 2, 3), ended(30)) == [
        "shop/web 2 of 3 for 10"
    ]


def test_a_replaced_pod_still_counts_if_it_is_gone_before_its_deployment_reports_the_replacement():
    events = [
        started(0),
        watched(0),
        event(1, "availability.moving", pod="shop/web-1", deployment="shop/web"),
        below(1, "shop/web", 0, 1),
        event(5, "availability.moved", pod="shop/web-1", replaced=True),
        event(6, "availability.moved", pod="shop/web-1"),
        back(9, "shop/web"),
        ended(10),
    ]

    assert table(*events) == []


def test_shortage_that_ended_during_a_gap_is_not_repeated_by_a_later_move():
    events = [
        started(0),
        watched(0),
        below(10, "shop/web", 1, 3),
        broken(20),
        watched(30),
        event(40, "availability.moving", pod="shop/web-1", deployment="shop/web"),
        ended(90),
    ]

    assert table(*events) == ["shop/web 1 of 3 for 10"]


def test_moves_of_other_processes_count_but_their_own_recordings_do_not():
    def drain(second, pod):
        moving = event(second + 1, "availability.moving", pod=pod, deployment="shop/web")
        return [started(second), moving, event(second + 5, "availability.moved", pod=pod), ended(second + 6)]

    moves = [below(12, "shop/web", 0, 1), back(14, "shop/web"), below(22, "shop/web", 0, 1), back(24, "shop/web")]
    recorded = [started(0), watched(0), below(5, "shop/db", 0, 1), *moves, ended(35)]

    events = with_moves_of([drain(20, "shop/web-2"), drain(10, "shop/web-1")], recorded)

    assert table(*events) == ["shop/db 0 of 1 for 30"]


def test_silence_of_dead_connections_counts_once_as_unwatched():
    events = [
        started(0, DEPLOYMENT, BUDGET),
        watched(0),
        watched(0, kind=BUDGET),
        broken(100, silent_s=75),
        broken(101, silent_s=75, kind=BUDGET),
        ended(110),
    ]

    assert unwatched_s(events) == 85


@pytest.mark.parametrize(("wanted", "rows"), [(1, []), (2, ["shop/web 1 of 2 for 4"])])
def test_moving_pod_counts_in_the_list_after_a_gap(wanted, rows):
    moving = event(1, "availability.moving", pod="shop/web-1", deployment="shop/web")

    assert table(started(0), watched(0), moving, broken(2), watched(5, ("shop/web", 0, wanted)), ended(9)) == rows


def test_replacements_that_are_reported_together_count_once():
    pods = ("shop/web-1", "shop/web-2")
    events = [
        started(0),
        *(event(1, "availability.moving", pod=pod, deployment="shop/web") for pod in pods),
        below(2, "shop/web", 0, 3),
        *(event(3, "availability.moved", pod=pod, replaced=True) for pod in pods),
        below(4, "shop/web", 2, 3),
        ended(12),
    ]

    assert table(*events) == ["shop/web 2 of 3 for 10"]


@pytest.mark.parametrize(
    ("afterwards", "took_s"),
    [([watched(40)], 35), ([ended(30)], 25), ([], 15), ([started(900), watched(901)], 15)],
    ids=["back", "run-ended", "killed", "killed-and-resumed"],
)
def test_api_downtime_lasts_only_as_long_as_it_was_seen(afterwards, took_s):
    hanging = {**broken(10, silent_s=5.0), "api_down": True}

    found = api_downtime([started(0), watched(0), hanging, event(20, "step.started"), *afterwards], 1_800_007_200)

    assert [(each.start_s, each.took_s) for each in found] == [(5, took_s)]
