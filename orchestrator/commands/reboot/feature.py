"""`reboot`."""

from orchestrator.features import HOST_CHECKS, Assumes, Command, Feature, Holding, RunKind, Verification
from orchestrator.kube.permissions import MAINTENANCE

FEATURE = Feature(
    commands=(Command("reboot", "Drain and reboot nodes", "commands.reboot.cli:reboot", checks=HOST_CHECKS),),
    permissions={"reboot": MAINTENANCE},
    runs={
        "reboot": RunKind(
            assumes=Assumes.HOSTS,
            holding=Holding.WITH_CLUSTER,  # a `hold` of the cluster pauses it, even if it starts later
            verification=Verification.EACH_NODE,  # check the whole cluster after each node
            takes_nodes_out_of_service=True,
            precheck="maintenance.drain.forecast.command:precheck",
            result="cli.host_maintenance:resumed_result",
        )
    },
)
