"""Signals as requests to stop, and the messages about them."""

import signal

import pytest

from orchestrator.engine.plan import Step
from orchestrator.engine.runs import PLAYBOOK_RUN_ENV
from orchestrator.engine.stopping import SIGNALS, Stop, stopping
from orchestrator.output.console import describe_failure_location, doing, stopping_text


@pytest.fixture(autouse=True)
def _handlers():
    """Restore the handlers of the test run."""
    before = {number: signal.getsignal(number) for number in SIGNALS}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.parametrize("number", SIGNALS)
def test_first_signal_stops_safely_and_the_second_immediately(number):
    signal.signal(number, signal.SIG_DFL)
    heard = []

    with stopping(lambda stop: heard.append((stop.soft, stop.hard))):
        signal.raise_signal(number)
        signal.raise_signal(number)

    assert heard == [(True, False), (True, True)]
    assert signal.getsignal(number) is signal.SIG_DFL


def test_a_command_that_gets_sigterm_from_systemd_and_from_its_playbook_still_finishes_what_it_began(monkeypatch):
    monkeypatch.setenv(PLAYBOOK_RUN_ENV, "play-1")

    with stopping(lambda _: None) as stop:
        signal.raise_signal(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)

        assert (stop.soft, stop.hard) == (True, False)


def test_a_hangup_that_nohup_ignores_stays_ignored():
    signal.signal(signal.SIGHUP, signal.SIG_IGN)

    with stopping(lambda _: None) as stop:
        signal.raise_signal(signal.SIGHUP)

        assert not stop.soft


def test_a_run_in_the_background_of_a_script_can_be_stopped_from_elsewhere():
    signal.signal(signal.SIGINT, signal.SIG_IGN)

    with stopping(lambda _: None) as stop:
        signal.raise_signal(signal.SIGINT)

        assert stop.soft


def test_stop_message_lists_the_running_steps():
    stop = Stop()
    stop.running = {
        "1": Step("1", "node.drain", "n1", {}, None),
        "2": Step("2", "kubeadm.upgrade", "cp-1", {}, None),
    }

    stop.request()
    first = stopping_text(stop)
    stop.request()

    assert all(word in first for word in ("n1", "cp-1", "Ctrl-C"))
    assert "Ctrl-C" not in stopping_text(stop)


@pytest.mark.parametrize(
    ("note", "shown"),
    [
        ("wave 2, n1, step 1/n1/node.drain", "while draining n1"),
        (
            "wave 2, n1, step 1/n1/cluster.gate-2: ApiError: no answer",
            f"while {doing('cluster.gate', 'n1')}: ApiError: no answer",
        ),
        ("wave 2, n1, step 1/n1/cluster.gate:back", "while checking the health of n1"),
        ("wave 2, n1, step 1/n1/node.drain:control plane: no answer", "while draining n1: no answer"),
        ("wave 2, step 2 (sleep 3), step 1/step 2 (sleep 3)/playbook.shell", "while running step 2 (sleep 3)"),
        ("wave 1, n1, step 0/n1/moon.walk", 'during step "moon.walk" on n1'),
        ("tried 3 times in 2s", "tried 3 times in 2s"),
    ],
)
def test_failed_step_is_described_in_words(note, shown):
    assert describe_failure_location(note) == shown
