"""`abandon`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(Command("abandon", "Call off a run or a rollout", "commands.abandon.cli:abandon"),),
    permissions={"abandon": need.HOLD_COMMANDS},  # to read the run lock, and record the decision in a Lease
)
