"""What is kept of a command's output, and what that takes."""

import tracemalloc

import pytest

from orchestrator.engine.clock import SystemClock
from orchestrator.transport.detached import KEEP_BYTES, Unit, run_detached
from orchestrator.transport.output import CommandOutput
from tests.fakes.hosts import local

#: 100 MB, in lines of 1000.
LINES, LINE = 100_000, 1000
MANY = f"head -c {LINES * (LINE - 1)} /dev/zero | tr '\\0' x | fold -w {LINE - 1}; echo; echo the end"


@pytest.mark.lab_full
@pytest.mark.matrix
def test_memory_does_not_grow_with_what_a_detached_command_says(tmp_path):
    reported = 0

    def heard(line):
        nonlocal reported
        reported += len(line) + 1

    tracemalloc.start()
    try:
        done = run_detached(
            local(),
            ["sh", "-c", MANY],
            unit=Unit("run-1", "1", str(tmp_path), systemd=False),
            timeout_s=240.0,
            clock=SystemClock(),
            on_line=heard,
        )
        max_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    assert (done.rc, reported) == (0, LINES * LINE + len("the end\n"))
    assert (done.stdout[:10], done.stdout[-10:]) == (b"xxxxxxxxxx", b"x\nthe end\n")
    assert len(done.stdout) <= 2 * KEEP_BYTES
    assert max_bytes < 30_000_000


def test_output_within_the_limit_is_kept():
    with CommandOutput(keep_bytes=10) as output:
        for chunk in (b"abc", b"defg", b"hijk"):
            output.feed_stdout(chunk)

    assert output.stdout == b"abcdefghijk"


def test_output_over_the_limit_keeps_its_beginning_and_end():
    with CommandOutput(keep_bytes=10) as output:
        for number in range(10):
            output.feed_stdout(f"<{number}234567>".encode())

    assert output.stdout.decode() == "<0234\n… 80 bytes …\n4567>"


def test_all_output_is_kept_without_a_limit():
    with CommandOutput() as output:
        output.feed_stdout(b"x" * 5_000_000)

    assert len(output.stdout) == 5_000_000


MARKS = (b"\x1emark[", b"\x1emark]")


@pytest.mark.parametrize("size", [1, 3, 7, 1000])
def test_only_text_between_the_marks_is_output_however_it_is_chunked(size):
    said = b"*** welcome \x1e ***\n" + MARKS[0] + b"its \x1e own\n\x1emark" + MARKS[1] + b"bye\n" + MARKS[0] + b"x"
    lines = []

    with CommandOutput(on_line=lines.append, marks=MARKS) as output:
        for start in range(0, len(said), size):
            output.feed_stdout(said[start : start + size])
            output.feed_stderr(said[start : start + size])

    assert output.began
    assert output.stdout == output.stderr == b"its \x1e own\n\x1emark"
    assert sorted(lines) == ["\x1emark", "\x1emark", "its \x1e own", "its \x1e own"]


def test_noise_from_a_command_that_never_started_is_reported():
    with CommandOutput(marks=MARKS) as output:
        output.feed_stdout(b"welcome\n")
        output.feed_stderr(b"This account is not available.\n")

    assert not output.began
    assert output.stdout == b""
    assert output.noise == "This account is not available."


def test_output_after_the_end_mark_takes_no_memory():
    with CommandOutput(marks=(b"<", b">")) as output:
        output.feed_stdout(b"<done>")
        tracemalloc.start()
        try:
            for _ in range(100):
                output.feed_stdout(bytes(100_000))
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()

    assert output.stdout == b"done"
    assert peak_bytes < 5_000_000
