"""`os-upgrade`."""

from orchestrator.features import HOST_CHECKS, Assumes, Command, Feature, Holding, RunKind, Verification
from orchestrator.kube.permissions import MAINTENANCE

FEATURE = Feature(
    commands=(
        Command(
            "os-upgrade",
            "Install OS updates, and reboot where needed",
            "commands.os_upgrade.cli:os_upgrade",
            checks=HOST_CHECKS,
        ),
    ),
    permissions={"os-upgrade": MAINTENANCE},
    runs={
        "os-upgrade": RunKind(
            assumes=Assumes.HOSTS,
            holding=Holding.WITH_CLUSTER,  # a `hold` of the cluster pauses it, even if it starts later
            verification=Verification.EACH_NODE,  # check the whole cluster after each node
            # With `--strategy replace`, the run also adds and removes nodes.
            undo="maintenance.nodes.membership.replace.plan:undo",
            cleanup="maintenance.nodes.membership.replace.plan:cleanup",
            takes_nodes_out_of_service=True,
            result="cli.host_maintenance:resumed_result",
            precheck="maintenance.drain.forecast.command:precheck",
        )
    },
)
