"""`cordon`."""

from orchestrator.features import Command, Feature, RunKind
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(Command("cordon", "Mark nodes unschedulable", "commands.cordon.cli:cordon"),),
    permissions={"cordon": (*need.LIST_NODES, *need.SCHEDULING)},  # list and patch nodes, and hold the run's lock
    runs={"cordon": RunKind()},
)
