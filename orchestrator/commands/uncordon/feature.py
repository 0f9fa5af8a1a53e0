"""`uncordon`."""

from orchestrator.features import Command, Feature, RunKind
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command(
            "uncordon",
            "Mark nodes schedulable again",
            "commands.uncordon.cli:uncordon",
            checks=("commands.uncordon.cli",),
        ),
    ),
    # To list nodes, to patch them under the lock, and to update their drain conditions.
    permissions={"uncordon": (*need.LIST_NODES, *need.SCHEDULING, *need.CONDITIONS)},
    runs={"uncordon": RunKind()},
)
