"""The plan that is forecast if the hosts cannot be read."""

from orchestrator.maintenance.drain.forecast.plan import reboot_stages, stages_of
from orchestrator.maintenance.rolling.plan import MaintenanceOptions, drains_only
from tests.fakes.forecasts import DEFAULTS


def test_nodes_leave_and_return_as_in_a_reboot():
    options, nodes = MaintenanceOptions("plan", "ann", DEFAULTS, None, max_unavailable=2), ["a", "b", "c"]

    assert stages_of(drains_only(options, nodes)) == reboot_stages(nodes, 2)
