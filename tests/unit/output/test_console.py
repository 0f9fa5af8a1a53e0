"""Progress as plain lines, and as JSON events."""

import io
import json

import pytest

from orchestrator.engine.events import Event
from orchestrator.engine.json_lines import JsonLines
from orchestrator.maintenance.drain.cordon_steps import UndoCordon
from orchestrator.output.console import LINES, Lines, line_of, progress_line, step_label, waiting_line
from tests.fakes.time import FakeClock
from tests.unit.output.test_live import OUTAGE, event, run_started

WAITING = {"why": "PDB shop/web allows 0", "budget": "shop/web", "pods": ["a", "b", "c"], "count": 4, "for_s": 24}
PROGRESS = {"node": "n1", "total": 50, "left": 13, "leaving": 8, "grace_left_s": 22, "waiting": []}


class Broken(io.StringIO):
    def write(self, text):
        raise BrokenPipeError


def step(name, node, number, action, **fields):
    return event(name, node, action=action, step_number=number, step_count=3, **fields)


UPGRADE = (
    run_started({"cp-1": (3, 3), "worker-1": (3, 3)}, node_count=2),
    step("step.skipped", "cp-1", 1, "packages.install", why="v1.34.3 is installed"),
    step("step.started", "cp-1", 2, "kubeadm.upgrade", node_number=1),
    event("kubeadm.said", "cp-1", line='[upgrade/staticpods] Preparing for "kube-apiserver" upgrade'),
    event("step.progress", "cp-1", doing="replacing kube-apiserver", api_down=True),
    OUTAGE,
    OUTAGE,
    step("step.finished", "cp-1", 2, "kubeadm.upgrade", took_s=155.2),
    step("step.started", "cp-1", 3, "cluster.gate", node_number=1),
    step("step.finished", "cp-1", 3, "cluster.gate", took_s=6.04),
    step("step.started", "worker-1", 1, "node.cordon", node_number=2),
    step("step.finished", "worker-1", 1, "node.cordon", took_s=0.1),
    step("step.started", "worker-1", 2, "node.drain", node_number=2),
    event("drain.progress", **{**PROGRESS, "node": "worker-1", "waiting": [WAITING]}),
)


@pytest.mark.parametrize("verbose", [False, True], ids=["default", "verbose"])
def test_log_of_an_upgrade(screen, verbose):
    stream = io.StringIO()
    lines = Lines(stream, FakeClock(), verbose=verbose)

    for each in UPGRADE:
        lines.emit(each)

    assert stream.getvalue() == screen
    assert "EOF" not in stream.getvalue()


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("retry.scheduled", {"why": "connection refused"}),
        ("lease.taken_over", {"holder": "sam", "from_run": "drain-1"}),
        ("lease.unseen", {"why": "connection refused"}),
        ("lease.lost", {"why": "deleted"}),
        ("lease.in_doubt", {"for_s": 9}),
        ("lease.kept", {"why": "connection refused", "until_s": 15}),
        ("drain.degraded", {"node": "n1", "what": "events", "why": "forbidden"}),
        ("forecast.application", {"application": "shop/web", "verdict": "waits", "why": "PDB"}),
    ],
)
def test_line_contains_each_field_of_its_event(name, fields):
    line = line_of(Event(name, fields))

    assert [value for value in fields.values() if str(value) not in line] == []


def test_event_for_programs_has_no_line():
    assert "host.command" not in LINES
    assert line_of(Event("host.command", {"argv": []})) == ""


@pytest.mark.parametrize(
    ("change", "shown"), [({"leaving": 0}, []), ({"grace_left_s": None}, ["8 "]), ({}, ["8 ", "22s"])]
)
def test_drain_progress_leaves_out_what_does_not_apply(change, shown):
    line = progress_line({**PROGRESS, **change})

    assert line.startswith("37 of 50 pods")
    assert [part for part in ("8 ", "22s") if part in line] == shown


@pytest.mark.parametrize(
    ("change", "timeout_s", "end"),
    [
        ({"count": 1, "pods": ["a"], "for_s": 1}, None, "allows 0 (a)"),
        ({}, None, "(4 pods, 24s)"),
        ({"budget": ""}, 1800, "(24s of 30m)"),
        ({"budget": "", "limit_s": 300}, 1800, "(24s of 5m)"),
        ({"budget": "", "for_s": 0, "waiting_for": "a new pod"}, None, "for a new pod"),
    ],
)
def test_waiting_line_ends_with_the_pods_and_the_time(change, timeout_s, end):
    assert waiting_line({**WAITING, **change}, timeout_s).endswith(end)


def test_action_is_shown_by_its_label_or_else_its_name():
    assert step_label("node.restore_scheduling") == UndoCordon.label
    assert step_label("moon.walk") == "moon.walk"


def test_repeated_line_is_shown_once_until_something_else_happens():
    stream = io.StringIO()
    lines = Lines(stream)
    first, second = ({"why": why, "in_s": 1} for why in ("refused", "busy"))

    for fields in (first, first, second, first):
        lines.emit(Event("retry.scheduled", fields))
    lines.emit(Event("pod.gone", {"pod": "a"}))

    assert [line.partition(";")[0] for line in stream.getvalue().splitlines()] == ["refused", "busy", "refused"]


@pytest.mark.parametrize("sink", [Lines, JsonLines])
def test_closed_stream_does_not_stop_the_run(sink):
    closed = io.StringIO()
    closed.close()

    for stream in (Broken(), closed):
        sink(stream).emit(Event("lease.lost", {"why": "x"}, "warning"))


def test_json_event_has_its_name_level_time_and_fields():
    stream = io.StringIO()

    JsonLines(stream).emit(Event("step.finished", {"node": "n1", "took_s": 1.5, "pods": ["ä"]}, "warning"))

    written = json.loads(stream.getvalue())
    assert written.pop("at").endswith("Z")
    assert written == {"event": "step.finished", "level": "warning", "node": "n1", "took_s": 1.5, "pods": ["ä"]}
