"""The events of a run are saved for reports, and never disturb the run."""

import json

import pytest

from orchestrator.engine import event_log
from orchestrator.engine.event_log import FILE, MAX_BYTES, EventLog
from orchestrator.engine.events import Event
from tests.fakes.sink import Recorder
from tests.unit.maintenance.runs.reports.conftest import DRAIN, waiting


@pytest.fixture
def sink():
    return Recorder()


@pytest.fixture
def log(tmp_path, sink, clock):
    return EventLog(tmp_path, sink, clock)


def progress(**fields):
    return Event("drain.progress", {"step": DRAIN, "waiting": [waiting("allows 0")], **fields})


def test_event_is_forwarded_and_saved_for_this_user_only(log, sink, tmp_path):
    event = Event("step.failed", {"step": DRAIN, "why": "a\nb"}, "warning")

    log.emit(event)

    assert sink.events == [event]
    assert [json.loads(line) for line in (tmp_path / FILE).read_text().splitlines()] == [
        {"event": "step.failed", "level": "warning", "at": "2027-01-15T10:00:00Z", "step": DRAIN, "why": "a\nb"}
    ]
    assert (tmp_path / FILE).stat().st_mode & 0o777 == 0o600


def test_commands_on_hosts_are_left_to_the_journal(log, sink, tmp_path):
    log.emit(Event("host.command", {"argv": ["secret"]}, "debug"))

    assert len(sink.events) == 1
    assert event_log.read(tmp_path) == ()


def test_an_unchanged_wait_is_saved_once_a_minute(log, clock, tmp_path):
    for second in range(100):
        clock.pass_to(second)
        log.emit(progress(left=second))
    log.emit(progress(waiting=[]))

    assert [event.get("left") for event in event_log.read(tmp_path)] == [0, 60, None]


def test_the_file_does_not_grow_beyond_its_limit(log, tmp_path):
    for _ in range(4):
        log.emit(Event("kubeadm.said", {"line": "x" * (MAX_BYTES // 3)}))

    assert len(event_log.read(tmp_path)) == 2
    assert (tmp_path / FILE).stat().st_size <= MAX_BYTES


def test_full_file_still_records_the_recovery_of_a_workload(log, tmp_path):
    log.emit(Event("kubeadm.said", {"line": "x" * (MAX_BYTES - 200)}))
    log.emit(Event("kubeadm.said", {"line": "x" * 200}))
    log.emit(Event("availability.back", {"kind": "Deployment", "name": "shop/web" * 40}))

    assert [event["event"] for event in event_log.read(tmp_path)] == ["kubeadm.said", "availability.back"]


def test_unwritable_file_does_not_stop_the_run(clock, sink, tmp_path):
    (tmp_path / FILE).mkdir()

    EventLog(tmp_path, sink, clock).emit(progress())
    EventLog(tmp_path / "gone", sink, clock).emit(progress())

    assert len(sink.events) == 2
    assert event_log.read(tmp_path) == ()


def test_full_disk_does_not_stop_the_run(clock, sink, tmp_path):
    (tmp_path / FILE).symlink_to("/dev/full")

    EventLog(tmp_path, sink, clock).emit(progress())

    assert len(sink.events) == 1


def test_an_incomplete_line_is_passed_over(log, tmp_path):
    log.emit(progress())
    with (tmp_path / FILE).open("a") as file:
        file.write('{"event": "st')

    assert len(event_log.read(tmp_path)) == 1
