"""Planners give their health checks the setting `recovery-timeout`."""

import pytest

from orchestrator.engine import journal, runs
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.verification.soak_steps import Soak
from tests.scenario.operations.test_operations import OPERATIONS, prepared

pytestmark = pytest.mark.slow


def plan_of(operation, recovery_timeout, home):
    with prepared(OPERATIONS[operation], home) as (simulation, line):
        simulation.use_settings(f"recovery-timeout: {recovery_timeout}\n")
        simulation.run(line)
        return journal.read(runs.directory(runs.resolve("last"))).plan


@pytest.mark.parametrize("operation", ["new worker", "upgrade with new machines"])
def test_health_checks_wait_for_the_recovery_timeout(operation, tmp_path):
    plan = plan_of(operation, "7m", tmp_path)

    assert {step.timeout_s for step in plan.steps_of(HealthGate.Params)} == {420.0}


@pytest.mark.parametrize(("setting", "timeout_s"), [("7m", 420.0), ("0", None)])
def test_soak_only_has_a_time_limit_if_recovery_has_one(setting, timeout_s, tmp_path):
    plan = plan_of("reboot with a canary and hooks", setting, tmp_path)

    [soak] = plan.steps_of(Soak.Params)
    assert (soak.params.recovery_s, soak.timeout_s is None) == (timeout_s, timeout_s is None)
    assert {step.timeout_s for step in plan.steps_of(HealthGate.Params)} == {timeout_s}
