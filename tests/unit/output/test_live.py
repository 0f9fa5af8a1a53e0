"""The live table: its lines, and how it behaves on a real pseudo-terminal."""

import contextlib
import os
import pty
import re
import select
import sys

import pytest

from orchestrator.engine.events import Event
from orchestrator.engine.positions import Estimate
from orchestrator.output import progress_table
from orchestrator.output.live import LiveTable
from orchestrator.output.progress import API_DOWN, OUTAGE_S, RunProgress
from tests.fakes.terminal import COLUMNS
from tests.fakes.time import FakeClock

WAITING = {"why": "PDB shop/web allows 0", "budget": "shop/web", "pods": ["shop/web-1"], "count": 2, "for_s": 7}
PROGRESS = {"total": 5, "left": 3, "leaving": 1, "leaving_pods": [], "grace_left_s": 20, "waiting": [WAITING]}
CURSOR_BACK = "\x1b[?25h"
OUTAGE = Event("retry.scheduled", {"why": "EOF occurred", "in_s": 1, "api_down": True}, "warning")


def event(name, node="n1", **fields):
    return Event(name, {"run": "r", "node": node, "step": f"1/{node}/node.drain", "action": "node.drain", **fields})


def run_started(steps, title="upgrade to v1.34.3", **fields):
    """`steps` has each node's total and unfinished steps."""
    counts = {node: {"all": total, "left": left} for node, (total, left) in steps.items()}
    return Event("run.started", {"run": "r", "title": title, "cluster": "prod", "steps": counts, **fields})


def estimate(*values):
    return Estimate(*values)._asdict()


def lines_after(*events, at=0.0, now=None):
    """The table at `now`, after a run that started at 0 and events that happened at `at`."""
    progress = RunProgress()
    for each in events:
        progress = progress.after(each, 0.0 if each.name == "run.started" else at)
    return progress_table.screen(progress, at if now is None else now, COLUMNS)


# ---- the lines ----------------------------------------------------------------------------------------------------

KUBEADM = (
    run_started({"cp-1": (14, 9), "worker-1": (11, 9), "worker-2": (11, 11)}, node_count=3),
    event(
        "step.started",
        "cp-1",
        action="kubeadm.upgrade",
        step_number=6,
        step_count=14,
        node_number=1,
        estimate=estimate(135, 120, 0.2, 0.8),
    ),
    event("step.progress", "cp-1", doing="replacing kube-apiserver", api_down=True),
)


def test_upgrade_while_the_api_server_is_replaced(screen):
    assert "\n".join(lines_after(*KUBEADM, OUTAGE, at=343.0)) + "\n" == screen


def test_upgrade_while_a_drain_waits(screen):
    coredns = {"waiting_for": "a new coredns pod to become Ready before evicting the last one", "limit_s": 300}
    cause = {"of": "coredns-7", "says": "0/3 nodes are available: 2 Insufficient cpu."}
    waiting = [{**WAITING, **coredns, "budget": "", "for_s": 41, "causes": [cause]}]

    lines = lines_after(
        run_started({"cp-1": (14, 0), "worker-1": (11, 7), "worker-2": (11, 9)}, node_count=3),
        event(
            "step.started", "worker-1", step_number=5, step_count=11, node_number=2, estimate=estimate(30, 70, 0.3, 0.7)
        ),
        event("drain.progress", "worker-1", **{**PROGRESS, "left": 1, "leaving": 0, "waiting": waiting}),
        at=462.0,
    )

    assert "\n".join(lines) + "\n" == screen
    assert max(map(len, lines)) <= COLUMNS


def test_api_is_only_shown_as_down_while_requests_fail():
    assert API_DOWN not in lines_after(*KUBEADM)[1]
    assert API_DOWN in lines_after(*KUBEADM, OUTAGE, now=OUTAGE_S)[1]
    assert API_DOWN not in lines_after(*KUBEADM, OUTAGE, now=OUTAGE_S + 1)[1]


def test_api_is_down_from_a_failed_lock_renewal_until_the_next_good_one():
    failed, recovered = Event("lease.renewal_failed", {"why": "EOF"}), Event("lease.recovered")

    assert API_DOWN in lines_after(*KUBEADM, failed, now=60.0)[1]
    assert API_DOWN not in lines_after(*KUBEADM, failed, recovered)[1]


def test_downtime_is_expected_for_one_more_step():
    next_step = (event("step.finished", "cp-1"), event("step.started", "cp-1", action="cluster.gate"))

    assert API_DOWN in lines_after(*KUBEADM, *next_step, OUTAGE)[1]
    assert API_DOWN not in lines_after(*KUBEADM, *next_step, *next_step, OUTAGE)[1]


def test_downtime_is_expected_throughout_a_run_that_stops_the_api():
    started = run_started({"cp-1": (9, 9)}, title="restore last on prod", stops_api=True)

    assert API_DOWN in lines_after(started, event("step.started", "cp-1"), OUTAGE)[1]


@pytest.mark.parametrize(
    ("title", "activity"),
    [
        ("upgrade to v1.34.3", "Upgrading prod to v1.34.3"),
        ("upgrade", "Upgrading prod"),
        ("upgrade etcd to 3.6.4", "Upgrading etcd to 3.6.4 in prod"),
        ("drain n1", "Draining n1 in prod"),
        ("restore last on prod", "Restoring last on prod"),
        ("release drain-1", "Undoing drain-1 in prod"),
        ("trial of v1.34.3", "Trial of v1.34.3 in prod"),
    ],
)
def test_headline_names_the_activity_and_the_cluster_once(title, activity):
    assert RunProgress(title, "prod").activity() == activity


def test_run_that_takes_no_node_out_of_service_counts_steps():
    headline, *rows = lines_after(
        run_started({"namespaces": (1, 1), "workloads": (2, 2)}), event("step.skipped", "namespaces")
    )

    assert "1 of 3 steps" in headline
    assert [row.split(maxsplit=2) for row in rows] == [
        ["namespaces", "━" * 12, "done"],
        ["workloads", "·" * 12, "waiting for its turn"],
    ]


def test_failed_step_does_not_count_as_done():
    lines = lines_after(run_started({"n1": (1, 1)}), event("step.started"), event("step.failed"))

    assert lines[1].split() == ["n1", "·" * 12, "failed"]


def test_with_many_nodes_only_the_running_ones_have_a_row():
    started = run_started({f"n{number}": (3, 3) for number in range(300)}, node_count=300)

    headline, *rows = lines_after(started, event("step.started", "n7", node_number=8))

    assert "node 8 of 300" in headline
    assert [row.split()[0] for row in rows] == ["n7"]


def test_row_shows_the_first_thing_that_its_step_waits_for_and_for_how_long():
    _, wait = lines_after(event("step.started"), event("gate.waiting", why="no leader; no pod"), now=65.0)

    assert wait == "  Waiting: no leader (1m5s)"


def test_health_check_shows_its_first_reason_too_and_when_it_times_out():
    why = "clients are still reconnecting"
    started = event("step.started", action="cluster.gate", why=why)

    _, wait = lines_after(started, event("step.waiting", why=why, left_s=300), now=65.0)

    assert wait == f"  Waiting: {why} (1m5s, at most 4m more)"


def test_bar_advances_with_the_estimated_time_but_never_completes_by_itself():
    started = event("step.started", action="kubeadm.upgrade", estimate=estimate(100, 0, 0.0, 1.0))

    filled = [lines_after(started, now=now)[0].count(progress_table.FILLED) for now in (0.0, 50.0, 1000.0)]

    assert filled == [0, 6, 10]


def test_grace_runs_down_and_waits_grow_between_events():
    def after(now, **changes):
        return lines_after(event("step.started"), event("drain.progress", **PROGRESS | changes), now=now)

    assert "12s" in after(5.0)[1]
    assert "grace" not in after(5.0)[0]
    assert "15s of grace" in after(5.0, left=1)[0]
    assert "(0s of grace" in after(60.0, left=1)[0]


def test_drain_shows_one_wait_and_never_a_passing_one():
    response = {**WAITING, "budget": "", "why": "waiting for the API server to respond", "for_s": 99, "passing": True}
    waits = [response, {**WAITING, "budget": "shop/db", "for_s": 2}, WAITING]

    _, wait = lines_after(event("step.started"), event("drain.progress", **PROGRESS | {"waiting": waits}))

    assert wait == "  Waiting for PDB shop/web (2 pods, 7s)"


def test_time_left_counts_down_and_is_not_claimed_once_a_step_is_overdue():
    events = run_started({"n1": (2, 2)}), event("step.started", estimate=estimate(120, 60, 0, 0.5))

    assert lines_after(*events, now=60.0)[0].endswith("about 2m left")
    assert "left" not in lines_after(*events, now=400.0)[0]


def test_time_left_of_a_drain_follows_its_slowest_pdb():
    progress = RunProgress().after(event("step.started"), 0.0)
    for now, left, behind_pdb in ((0.0, 36, 6), (15.0, 5, 5)):
        waits = [{**WAITING, "count": behind_pdb, "for_s": now}]
        progress = progress.after(
            event("drain.progress", **PROGRESS | {"total": 36, "left": left, "waiting": waits}), now
        )

    assert progress.time_left_s(15.0) == 50.0


def test_only_node_is_not_shown_as_waiting_between_its_steps():
    lines = lines_after(run_started({"n1": (2, 2)}), event("step.started"), event("step.finished"))

    assert lines[1].endswith("checking")


# ---- on a terminal ------------------------------------------------------------------------------------------------


class Terminal:
    """A pseudo-terminal: what is written to `stream` comes out of `raw` and `text`."""

    def __init__(self):
        self._master, slave = pty.openpty()
        self.stream = os.fdopen(slave, "w")

    def raw(self):
        read = b""
        while select.select([self._master], [], [], 0)[0]:
            read += os.read(self._master, 65536)
        return read.decode()

    def text(self):
        return re.sub(r"\x1b\[[0-9;?]*[A-Za-z]|\r", "", self.raw())

    def close(self):
        self.stream.close()
        os.close(self._master)


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", str(COLUMNS))
    monkeypatch.delenv("NO_COLOR", raising=False)
    opened = Terminal()
    yield opened
    opened.close()


@pytest.fixture
def live(terminal):
    table = LiveTable(terminal.stream, FakeClock())
    yield table
    table.close()


def test_notice_of_a_signal_stays_above_the_table(terminal, live):
    live.emit(event("step.started"))
    terminal.raw()

    live.notice("stopping soon")
    live.emit(event("drain.progress", **PROGRESS))

    shown = terminal.text()
    assert shown.index("stopping soon") < shown.index("1 terminating")


@pytest.mark.parametrize(("no_color", "has_colours"), [("", True), ("1", False)])
def test_table_has_colours_unless_the_user_wants_none(terminal, live, monkeypatch, no_color, has_colours):
    monkeypatch.setenv("NO_COLOR", no_color)

    live.emit(event("step.started"))
    live.emit(event("gate.waiting", why="title \x1b]0;x\a"))

    shown = terminal.raw()
    assert ("\x1b[33m" in shown) == has_colours
    assert "\x1b]" not in shown


def test_expected_downtime_prints_no_error(terminal, live):
    for each in (*KUBEADM, OUTAGE, Event("lease.in_doubt", {"for_s": 13}, "warning")):
        live.emit(each)

    shown = terminal.text()
    assert API_DOWN in shown
    assert "EOF" not in shown
    assert "lock" not in shown


def test_unexpected_downtime_is_printed_once(terminal, live):
    for each in (event("step.started"), OUTAGE, OUTAGE, event("pod.evicting", pod="a/b")):
        live.emit(each)

    assert terminal.text().count("EOF") == 1


@pytest.mark.parametrize("verbose", [True, False])
def test_finished_steps_and_kubeadm_output_need_verbose(terminal, verbose):
    live = LiveTable(terminal.stream, FakeClock(), verbose=verbose)

    live.emit(event("step.started"))
    live.emit(event("kubeadm.said", line="[upgrade/etcd] hello"))
    live.emit(event("step.finished", took_s=1.25, outcome="changed"))
    live.close()

    shown = terminal.text()
    assert ["[upgrade/etcd]" in shown, "1.2s" in shown] == [verbose, verbose]


def test_warning_above_the_table_is_wrapped_between_words(terminal, live):
    live.emit(event("step.started"))
    terminal.raw()

    live.emit(Event("forecast.note", {"why": "abcdefghijk " * 10}))

    assert terminal.text().count("abcdefghijk") == 10
    assert all(len(line) <= COLUMNS for line in terminal.text().splitlines())


@pytest.mark.parametrize("name", ["run.finished", "run.stopped"])
def test_end_of_the_run_brings_the_cursor_back(terminal, live, name):
    live.emit(event("step.started"))
    live.emit(Event(name, {"run": "r", "why": "stopped", "remedies": []}))
    live.emit(event("step.failed", why="too late"))

    shown = terminal.raw()
    assert shown.rindex(CURSOR_BACK) > shown.rindex("\x1b[?25l")


def test_other_writes_to_stderr_go_above_the_table(terminal, live):
    with contextlib.redirect_stderr(terminal.stream):
        live.emit(event("step.started"))
        sys.stderr.write("\nfrom elsewhere\n")
        shown = terminal.text()
        live.close()

        assert "from elsewhere" in shown
        assert sys.stderr is terminal.stream


def test_dumb_terminal_gets_plain_lines(terminal, monkeypatch):
    monkeypatch.setenv("TERM", "dumb")
    live = LiveTable(terminal.stream, FakeClock())

    live.emit(event("step.started"))
    live.emit(event("drain.progress", **PROGRESS))

    assert "\x1b" not in (shown := terminal.raw())
    assert "n1: 2 of 5 pods" in shown


def test_closed_terminal_does_not_stop_the_run(terminal, live):
    terminal.stream.close()

    live.emit(event("step.started"))
    live.emit(Event("lease.lost", {"why": "deleted"}))
