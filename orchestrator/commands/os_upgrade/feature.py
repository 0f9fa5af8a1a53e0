"""`os-upgrade`."""

from orchestrator.features import Command, Feature, Holding, Run, Verification
from orchestrator.kube.permissions import MAINTENANCE

FEATURE = Feature(
    commands=(
        Command("os-upgrade", "Install OS updates, and reboot where needed", "commands.os_upgrade.cli:os_upgrade"),
    ),
    permissions={"os-upgrade": MAINTENANCE},
    runs={
        "os-upgrade": Run(
            holding=Holding.WITH_CLUSTER,
            verification=Verification.EACH_NODE,
            undo="maintenance.node_membership.replace.plan:undo",
            maintenance=True,
            result="cli.host_maintenance:resumed_result",
            precheck="maintenance.forecast.command:precheck",
        )
    },
)
