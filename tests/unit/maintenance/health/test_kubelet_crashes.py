"""When a kubelet counts as crashing, and which line of its log is quoted."""

from types import SimpleNamespace

import pytest

from orchestrator.errors import HostUnreachable
from orchestrator.maintenance.health.kubelet_crashes import GIVE_UP_AFTER_S, KubeletCrashes, parse_failing_kubelet
from tests.fakes.services import section
from tests.fakes.time import FakeClock

HEADER = "0104 01:57:33.044370   30461 run.go:72]"
FATAL = f'E{HEADER} "command failed" err="unknown flag: --x"'
EXITED = "kubelet.service: Main process exited, code=exited, status=1/FAILURE\nkubelet.service: Failed with result."
NO_RUNTIME = f'E{HEADER} "command failed" err="validate service connection: rpc error: code = Unavailable"'
STEP = SimpleNamespace(id="1/w/cluster.gate", node="w")


def answer(state="activating/auto-restart", *, restarts=3, running_s=1, log=FATAL):
    active, _, sub = state.partition("/")
    unit = f"ActiveState={active}\nSubState={sub}\nNRestarts={restarts}\nExecMainStartTimestampMonotonic=500000000"
    return section("unit", text=unit) + section("uptime", text=f"{500 + running_s}.25") + section("log", text=log)


@pytest.mark.parametrize(
    "text",
    [answer("active/running", restarts=1), answer("active/running", running_s=40), answer("inactive/dead"), ""],
    ids=["one restart", "recovered", "stopped", "no systemd"],
)
def test_kubelet_that_is_not_crashing(text):
    assert parse_failing_kubelet(text) is None


@pytest.mark.parametrize(
    ("state", "log", "quote"),
    [
        ("activating/auto-restart", f"E{HEADER} earlier\n{FATAL}\nI{HEADER} later\n{EXITED}", "unknown flag: --x"),
        ("active/running", f"{FATAL}\n{EXITED}\nE{HEADER} of the next process", "unknown flag: --x"),
        ("failed/failed", f'E{HEADER} "command failed" err=<\n\tone\n\ttwo\n >\n{EXITED}', "one; two"),
        ("failed/failed", "panic: no such gate\n\ngoroutine 1 [running]:\nmain.main()", "panic: no such gate"),
        (
            "failed/failed",
            '{"ts":1,"msg":"command failed","err":"no"}\n{"ts":2,"msg":"hi","v":0}',
            "command failed: no",
        ),
        ("failed/failed", EXITED, ""),
    ],
)
def test_last_error_before_the_exit_is_quoted(state, log, quote):
    assert parse_failing_kubelet(answer(state, log=log)).last_error == quote


@pytest.mark.parametrize(
    ("answers", "is_permanent"),
    [
        ([answer(), answer("active/running"), answer()], True),
        ([answer(), answer(), answer("active/running")], False),
        ([answer(), answer("active/running", running_s=40), answer()], False),
        ([answer(), None, answer()], False),
        ([answer(log=NO_RUNTIME)] * 3, False),
    ],
    ids=["loop", "may stay up this time", "recovered in between", "rebooted in between", "runtime is starting"],
)
def test_only_a_lasting_loop_is_permanent(answers, is_permanent):
    clock, remaining = FakeClock(), list(answers)
    crashes = KubeletCrashes(clock)

    def ask(*_):
        if (text := remaining.pop(0)) is None:
            raise HostUnreachable("w is down", remedy="wait")
        return text

    for _ in answers:
        crash = crashes.observe(SimpleNamespace(ask=ask), STEP)
        clock.sleep(GIVE_UP_AFTER_S / 2)

    assert crash.is_permanent is is_permanent
