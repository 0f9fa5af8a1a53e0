"""`hold`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(Command("hold", "Pause maintenance or a rollout at its next safe point", "commands.hold.cli:hold"),),
    permissions={"hold": need.HOLD_COMMANDS},  # for the Leases with the run lock and the holds
)
