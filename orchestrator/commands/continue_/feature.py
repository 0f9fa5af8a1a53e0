"""`continue`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(Command("continue", "Lift a hold", "commands.continue_.cli:lift"),),
    permissions={"continue": need.HOLD_COMMANDS},  # for the Leases that store holds and the run lock
)
