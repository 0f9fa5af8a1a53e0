"""Log lines about long waits: changes are shown, and the rest is repeated less and less often."""

import io

import pytest

from orchestrator.engine.events import Event
from orchestrator.messages.text import elapsed
from orchestrator.output.console import Lines
from tests.fakes.time import FakeClock

BUDGET = {"why": "PDB shop/web allows 0; not Ready: web-7 for 3s", "budget": "shop/web", "pods": ["a"], "count": 1}


@pytest.fixture
def emit_at():
    """Emits an event at a given second, and returns all lines so far."""
    clock, stream = FakeClock(), io.StringIO()
    lines = Lines(stream, clock)

    def tell(name, at, **fields):
        clock.sleep(at - clock.now())
        lines.emit(Event(name, {"node": "n1", **fields}))
        return stream.getvalue().splitlines()

    return tell


def progress(left, *waiting, total=10):
    return {"total": total, "left": left, "leaving": 0, "grace_left_s": None, "waiting": list(waiting)}


def test_drain_of_ten_pods_prints_a_few_lines(emit_at):
    for at in range(1, 31):
        lines = emit_at("drain.progress", at, **progress(10 - at // 3))

    assert 4 <= len(lines) <= 8
    assert "10 of 10" in lines[-1]


def test_a_wait_of_ten_minutes_is_a_few_short_lines(emit_at):
    for at in range(1, 600):
        lines = emit_at("drain.progress", at, **progress(1, {**BUDGET, "for_s": at}))

    waits = lines[1::2]
    assert [line.rpartition(" (")[2] for line in waits] == ["a)", "a, 1m1s)", "a, 3m1s)", "a, 7m1s)"]
    assert ["web-7" in line for line in waits] == [True, False, False, False]


SPREAD = {
    "of": "web-7",
    "says": "0/2 nodes are available: 1 node(s) didn't match pod topology spread constraints, 1 node(s) were "
    "unschedulable. preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling.",
}


def test_cause_of_a_wait_is_shown_promptly_and_fits_80_columns(emit_at):
    emit_at("drain.progress", 1, **progress(9, {**BUDGET, "for_s": 1}))
    for at in range(4, 30):
        lines = emit_at("drain.progress", at, **progress(9, {**BUDGET, "for_s": at, "causes": [SPREAD]}))

    assert len(lines) == 5
    assert lines[4].startswith("    1 node(s) didn't match pod topology spread constraints")
    assert len(lines[4]) <= 80


def test_an_answer_that_is_waited_for_in_between_is_not_emit_at(emit_at):
    answer = {**BUDGET, "budget": "", "why": "a response", "passing": True, "for_s": 12}

    first = emit_at("drain.progress", 1, **progress(9, answer))
    emit_at("drain.progress", 10, **progress(9, {**BUDGET, "for_s": 9}))
    lines = emit_at("drain.progress", 20, **progress(9, answer))

    assert len(first) == 1
    assert len(lines) == 3


@pytest.mark.parametrize(("name", "more"), [("gate.waiting", {}), ("retry.scheduled", {"in_s": 1})])
def test_changing_duration_does_not_repeat_a_line(emit_at, name, more):
    for at in range(1, 100):
        lines = emit_at(name, at, why=f"the API server is down for {elapsed(at)}", **more)

    assert len(lines) == 2


def test_next_step_resets_the_rate_limit(emit_at):
    emit_at("gate.waiting", 1, why="no leader")
    emit_at("step.started", 2, action="cluster.gate")

    assert len(emit_at("gate.waiting", 3, why="no leader")) == 3


def test_api_outage_is_reported_once_for_all_requests(emit_at):
    for at in range(1, 20):
        lines = emit_at("retry.scheduled", at, why=f"no response to GET /api/{at % 3}", in_s=1, api_down=True)

    assert len(lines) == 1
