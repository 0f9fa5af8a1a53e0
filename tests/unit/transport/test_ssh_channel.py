"""One command on an SSH channel."""

import threading
import time
from types import SimpleNamespace

import pytest

from orchestrator.errors import HostError
from orchestrator.transport.output import CommandOutput
from orchestrator.transport.ssh_channel import Exchange


def test_unreadable_input_file_is_reported(tmp_path):
    def stdin():
        yield (tmp_path / "missing-snapshot").read_bytes()

    ended = threading.Event()
    channel = SimpleNamespace(
        status_event=ended,
        close=ended.set,
        exit_status=-1,
        settimeout=lambda _: None,
        exec_command=lambda _: None,
        recv=lambda _: b"",
        recv_stderr=lambda _: b"",
    )

    with CommandOutput() as output, pytest.raises(HostError, match="missing-snapshot"):
        Exchange(channel, stdin(), output, time.monotonic() + 30).run("cat")


def test_command_that_closes_its_output_and_keeps_running_times_out():
    channel = SimpleNamespace(
        status_event=SimpleNamespace(is_set=lambda: False, wait=lambda _: False),
        close=lambda: None,
        shutdown_write=lambda: None,
        exit_status=-1,
        settimeout=lambda _: None,
        exec_command=lambda _: None,
        recv=lambda _: b"",
        recv_stderr=lambda _: b"",
    )

    with CommandOutput() as output, pytest.raises(TimeoutError):
        Exchange(channel, iter(()), output, time.monotonic() + 30).run("daemon")
