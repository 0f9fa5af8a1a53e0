"""The simulated cluster notices a step that breaks the rules for its base class."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from orchestrator.engine.actions import Converge, StepContext, Wait
from orchestrator.engine.plan import History, Needed
from tests.fakes.crash import Life
from tests.fakes.simulation import kubeadm_cluster
from tests.fakes.step_rules import CheckedActions
from tests.fakes.time import FakeClock

STEP = SimpleNamespace(id="1/cp-1/example", node="cp-1")
RUN = StepContext("run-1", STEP, None, FakeClock(), emit=lambda *_, **__: None, guard=lambda: None)


def checked(base, stalled, *, apply, again=False, life=None):
    methods = {"name": "example", "Params": SimpleNamespace(), "__module__": __name__}
    methods |= {"apply": lambda _, writer, __, ___, run: apply(writer, run)}
    methods |= {"decide": lambda *_: Needed("not yet", again=again)}
    return CheckedActions({"example": type("Example", (base,), methods)()}, life or Life(), stalled)["example"]


@pytest.mark.parametrize(
    "change",
    [lambda writer, _: writer.uncordon(writer.node("cp-1")), lambda writer, _: writer.host("cp-1").run(["true"])],
    ids=["API", "host"],
)
def test_wait_step_cannot_change_anything(change):
    action = checked(Wait, set(), apply=change)

    with pytest.raises((AssertionError, AttributeError), match=r"`uncordon`|'run'"):
        action.apply(kubeadm_cluster().writer(), STEP, None, RUN)


@pytest.mark.parametrize(("again", "expected"), [(False, {"example"}), (True, set())])
def test_step_that_did_nothing_has_to_be_applied_again(again, expected):
    stalled = set()
    action = checked(Converge, stalled, apply=lambda *_: None, again=again)

    action.apply(None, STEP, None, RUN)
    action.decide(None, STEP, History())

    assert stalled == expected


@pytest.mark.parametrize(
    ("calls", "is_allowed"),
    [
        (["guard", "write", "delete_node"], True),
        (["raise_if_stopping", "delete_node"], True),
        (["delete_node", "guard"], False),
        (["cordon"], True),
        (["guard", "write", "guard", "etcdctl member remove"], True),
        (["guard", "write", "etcdctl member remove"], False),
    ],
)
def test_step_has_to_call_guard_before_its_changes(calls, is_allowed):
    life = Life()

    def apply(_writer, run):
        for call in calls:
            if call in {"guard", "raise_if_stopping"}:
                getattr(run, call)()
            else:
                life.effect(tuple(call.split()), lambda: None)

    with nullcontext() if is_allowed else pytest.raises(AssertionError, match=r"example .*`run\.guard`"):
        checked(Converge, set(), apply=apply, life=life).apply(None, STEP, None, RUN)
