"""The time limit of the commands that `cluster stop` and `cluster start` run on hosts."""

from types import SimpleNamespace

import pytest

from orchestrator.commands.cluster.host_steps import Unmount
from orchestrator.engine.actions import Actions, Tools
from orchestrator.engine.plan import PlanBuilder
from tests.fakes.pki import DAY_S
from tests.fakes.time import FakeClock


@pytest.mark.parametrize(("step_timeout_s", "expected_s"), [(None, 7 * DAY_S), (90.0, 90.0)])
def test_host_command_may_take_as_long_as_its_step(step_timeout_s, expected_s):
    limits = []

    def run(_argv, *, timeout_s, **_options):
        limits.append(timeout_s)
        return SimpleNamespace(rc=0)

    writer = SimpleNamespace(host=lambda _name: SimpleNamespace(run=run))
    step = PlanBuilder(plan="stop-1").step("node-1", Unmount.Params(), step_timeout_s)
    action = Actions(Tools(FakeClock()))[step.action]

    action.apply(writer, step, Unmount.Facts(mounts=["/data"]), SimpleNamespace(guard=lambda: None))

    assert limits == [expected_s]
