"""The simulated cluster notices a step that breaks the rules for its base class."""

from types import SimpleNamespace

import pytest

from orchestrator.engine.actions import Converge, Wait
from orchestrator.engine.plan import History, Needed
from tests.fakes.crash import Life
from tests.fakes.simulation import kubeadm_cluster
from tests.fakes.step_rules import CheckedActions

STEP = SimpleNamespace(id="1/cp-1/example", node="cp-1")


def checked(base, stalled, *, apply, again=False):
    methods = {"name": "example", "Params": SimpleNamespace(), "__module__": __name__}
    methods |= {"apply": lambda _, writer, *__: apply(writer), "decide": lambda *_: Needed("not yet", again=again)}
    return CheckedActions({"example": type("Example", (base,), methods)()}, Life(), stalled)["example"]


@pytest.mark.parametrize(
    "change",
    [lambda writer: writer.uncordon(writer.node("cp-1")), lambda writer: writer.host("cp-1").run(["true"])],
    ids=["API", "host"],
)
def test_wait_step_cannot_change_anything(change):
    action = checked(Wait, set(), apply=change)

    with pytest.raises((AssertionError, AttributeError), match=r"`uncordon`|'run'"):
        action.apply(kubeadm_cluster().writer(), STEP, None, None)


@pytest.mark.parametrize(("again", "expected"), [(False, {"example"}), (True, set())])
def test_step_that_did_nothing_has_to_be_applied_again(again, expected):
    stalled = set()
    action = checked(Converge, stalled, apply=lambda _: None, again=again)

    action.apply(None, STEP, None, None)
    action.decide(None, STEP, History())

    assert stalled == expected
