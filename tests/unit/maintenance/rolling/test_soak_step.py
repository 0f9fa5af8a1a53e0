"""What is watched while a canary soaks."""

from orchestrator.engine.plan import PlanBuilder
from orchestrator.maintenance.rolling.plan import MaintenanceOptions, MaintenanceSteps
from tests.fakes.forecasts import DEFAULTS


def test_soak_of_a_control_plane_node_also_watches_its_components():
    options = MaintenanceOptions("plan", "ann", DEFAULTS, None, soak_s=60.0)
    steps = MaintenanceSteps(PlanBuilder(plan="plan"), ("cp-1",), options, "reboot")

    assert steps.soak("node-1").params.checks == ("node", "kubelet", "pods")
    assert steps.soak("cp-1").params.checks == ("node", "kubelet", "pods", "components", "api", "etcd")
