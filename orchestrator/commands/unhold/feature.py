"""`unhold`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("unhold", "Lift a hold", "commands.unhold.cli:unhold"),
        Command("continue", "The old name of unhold", "commands.unhold.cli:unhold", hidden=True),
    ),
    # Under the command's old name: for the Leases that store holds and the run lock.
    permissions={"continue": need.HOLD_COMMANDS},
)
