"""The safeguards around each node's maintenance: health checks, and waits for load balancers and volumes. Pure."""

from __future__ import annotations

from dataclasses import dataclass, replace

from orchestrator.engine.plan import Plan
from orchestrator.maintenance.drain.balancer_steps import LeaveBalancers
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.custom.model import HealthCheck, check_names
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.preflight import Finding, Severity
from orchestrator.messages.text import elapsed


@dataclass(frozen=True, slots=True)
class Safeguards:
    """The checks and waits around each node's maintenance. By default there are none."""

    checks: tuple[HealthCheck, ...] = ()
    timeout_s: float | None = None  # for the checks; None for no limit
    balancer_delay_s: float = 0.0  # how long load balancers need to remove or add a node; 0 leaves nodes in them
    detach: bool = False  # wait for volumes to detach; only if the cluster attaches any
    findings: tuple[Finding, ...] = ()  # problems found before the run, such as degraded storage

    def findings_for(self, plan: Plan) -> tuple[Finding, ...]:
        """Return the findings: unchanged if the plan drains, as warnings if it only checks health, otherwise none."""
        if any(plan.steps_of(DrainParams)):
            return self.findings
        if not any(plan.steps_of(HealthGate.Params)):
            return ()
        return tuple(replace(finding, severity=Severity.WARNING, remedy="") for finding in self.findings)


NO_SAFEGUARDS = Safeguards()


def describe(plan: Plan) -> dict[str, str]:
    """Return label -> text for the confirmation: the plan's safeguards, and the workloads named by `--interrupt`."""
    lines = {}
    checks_of_gates = (gate.params.custom_checks for gate in plan.steps_of(HealthGate.Params))
    if checks := next(filter(None, checks_of_gates), None):
        lines["Health checks"] = f"{check_names(checks)} (before and after each node)"
    if leave := next(plan.steps_of(LeaveBalancers.Params), None):
        lines["Load balancers"] = f"{elapsed(leave.params.delay_s)} to remove or add each node"
    drain = next(plan.steps_of(DrainParams), None)
    if drain and drain.params.interrupt:
        lines["Interrupted"] = f"{', '.join(drain.params.interrupt)} (deleted despite the PDB)"
    return lines
