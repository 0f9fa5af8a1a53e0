"""When a unit or a static pod counts as crashing, and which line of its log is quoted."""

from types import SimpleNamespace

import pytest

from orchestrator.errors import HostUnreachable
from orchestrator.maintenance.kubeadm.components.crashes import (
    ALL_COMPONENTS,
    GIVE_UP_AFTER_S,
    CrashWatch,
    parse_failures,
)
from tests.fakes.services import section
from tests.fakes.time import FakeClock

HEADER = "0104 01:57:33.044370   30461 run.go:72]"
FATAL = f'E{HEADER} "command failed" err="unknown flag: --x"'
EXITED = "kubelet.service: Main process exited, code=exited, status=1/FAILURE\nkubelet.service: Failed with result."
NO_RUNTIME = f'E{HEADER} "command failed" err="validate service connection: rpc error: code = Unavailable"'
NO_ETCD = f"F{HEADER} Error creating leases: error creating storage factory: context deadline exceeded"
STEP = SimpleNamespace(id="1/w/cluster.gate", node="w")


def answer(state="activating/auto-restart", *, restarts=3, running_s=1, log=FATAL, name="kubelet", unit=""):
    active, _, sub = state.partition("/")
    unit = unit or name
    shown = f"ActiveState={active}\nSubState={sub}\nNRestarts={restarts}\nExecMainStartTimestampMonotonic=500000000"
    uptime = section("uptime", text=f"{500 + running_s}.25")
    return section("unit", name, unit, text=shown) + uptime + section("log", unit, text=log)


def pod(name, log, *, restarts=0):
    lines = "\n".join(f"2027-01-04T01:57:33Z stderr F {line}" for line in log.splitlines())
    return section("crashed", name, f"/var/log/pods/{name}/{restarts}.log", text=lines)


@pytest.mark.parametrize(
    "text",
    [answer("active/running", restarts=1), answer("active/running", running_s=40), answer("inactive/dead"), ""],
    ids=["one restart", "recovered", "stopped", "no systemd"],
)
def test_kubelet_that_is_not_crashing(text):
    assert parse_failures(text) == []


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
    assert parse_failures(answer(state, log=log))[0].last_error == quote


@pytest.mark.parametrize(
    ("name", "log", "quote"),
    [
        ("containerd", "containerd: (204, 1): Can't convert 1(int64) to float64", "containerd: (204, 1): Can't"),
        ("crio", 'time="2027-01-04 01:57:33Z" level=fatal msg="no \\"runc\\" in $PATH"', 'no "runc" in $PATH'),
        ("etcd", '{"level":"panic","msg":"failed to recover","error":"no snapshot"}', "failed to recover: no snapshot"),
        ("kube-scheduler", "a.service: Failed at step EXEC spawning /bin/a: No such file", "a.service: Failed at"),
        ("k3s", 'time="1" level=fatal msg="cannot open mysql://me:hunter2@db/k3s"', "cannot open mysql://me:***@"),
    ],
)
def test_fatal_error_of_other_units(name, log, quote):
    [failure] = parse_failures(answer(name=name, log=f"{log}\n{EXITED}"))

    assert failure.last_error.startswith(quote)
    assert failure.is_own_fault


def test_cause_comes_before_what_depends_on_it():
    text = pod("kube-apiserver", NO_ETCD) + answer(log=NO_RUNTIME) + answer(name="containerd") + pod("etcd", FATAL)

    assert [each.component for each in parse_failures(text)] == ["containerd", "kubelet", "etcd", "kube-apiserver"]


@pytest.mark.parametrize(("failed", "name", "unit"), [("k3s", "k3s", "k3s-agent"), ("containerd", "crio", "crio")])
def test_failed_unit_next_to_a_working_one_is_a_leftover(failed, name, unit):
    working = answer("active/running", restarts=0, name=name, unit=unit)

    assert parse_failures(answer("failed/failed", name=failed) + working) == []


def looping(make, *arguments, **options):
    return [make(*arguments, restarts=restarts, **options) for restarts in (3, 4, 5)]


CASES = {
    "loop": ([answer(), answer("active/running"), answer(restarts=5)], True),
    "systemd has given up": ([answer("failed/failed", name="etcd", log=EXITED)] * 3, True),
    "static pod": (looping(pod, "kube-apiserver", FATAL), True),
    "too early": (looping(answer)[:2], False),
    "may stay up this time": ([answer(), answer(restarts=4), answer("active/running", restarts=5)], False),
    "recovered in between": ([answer(), answer("active/running", running_s=40), answer(restarts=5)], False),
    "rebooted in between": ([answer(), None, answer(restarts=5)], False),
    "another error": ([answer(), answer(restarts=4), answer(restarts=5, log="panic: other")], False),
    "runtime is starting": (looping(answer, log=NO_RUNTIME), False),
    "etcd is starting": (looping(pod, "kube-apiserver", NO_ETCD), False),
    "not started again since a fix": ([pod("kube-apiserver", FATAL)] * 3, False),
    "killed by its probe": (looping(pod, "kube-apiserver", f"E{HEADER} slow request"), False),
    "killed by a start timeout": (looping(answer, name="etcd", log=f"{FATAL}\n{EXITED}\nno quorum\n{EXITED}"), False),
}


@pytest.mark.parametrize(("answers", "is_permanent"), CASES.values(), ids=CASES)
def test_only_a_lasting_loop_with_an_error_of_its_own_is_permanent(answers, is_permanent):
    clock, remaining = FakeClock(), list(answers)
    crashes = CrashWatch(clock)

    def ask(*_):
        if (text := remaining.pop(0)) is None:
            raise HostUnreachable("w is down", remedy="wait")
        return text

    for _ in answers:
        crash = crashes.observe(SimpleNamespace(ask=ask), STEP, ALL_COMPONENTS)
        clock.sleep(GIVE_UP_AFTER_S / 2)

    assert bool(crash and crash.is_permanent) is is_permanent
