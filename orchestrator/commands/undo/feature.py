"""`undo`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("undo", "Undo the changes of a run", "commands.undo.cli:undo"),
        Command("release", "The old name of undo", "commands.undo.cli:undo", hidden=True),
    ),
    # Under the command's old name: to uncordon nodes, update their drain conditions, and withdraw eviction requests.
    permissions={"release": (*need.SCHEDULING, *need.CONDITIONS, *need.WITHDRAWAL)},
)
