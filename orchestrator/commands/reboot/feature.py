"""`reboot`."""

from orchestrator.features import Command, Feature, Run
from orchestrator.kube.permissions import MAINTENANCE

FEATURE = Feature(
    commands=(Command("reboot", "Drain and reboot nodes", "commands.reboot.cli:reboot"),),
    permissions={"reboot": MAINTENANCE},
    runs={
        "reboot": Run(
            maintenance=True,
            precheck="maintenance.forecast.command:precheck",
            result="cli.host_maintenance:resumed_result",
        )
    },
)
