"""`drain`."""

from orchestrator.features import DRAIN_CHECKS, Command, Feature, Holding, RunKind
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("drain", "Cordon nodes and safely evict their pods", "commands.drain.cli:drain", checks=DRAIN_CHECKS),
    ),
    # FINDING lists nodes, MOVES starts new pods before the eviction, and the forecast predicts what blocks a drain.
    permissions={"drain": need.with_forecast(*need.LIST_NODES, *need.DRAIN, *need.MOVES, *need.DESCHEDULER)},
    # WITH_CLUSTER: `orchestrator hold` on the cluster pauses a drain, even one that starts later.
    runs={
        "drain": RunKind(
            holding=Holding.WITH_CLUSTER,
            precheck="maintenance.drain.forecast.command:precheck",
            result="commands.drain.cli:resumed_result",
        )
    },
)
