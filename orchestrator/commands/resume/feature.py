"""`resume`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command(
            "resume",
            "Continue a run where it stopped",
            "commands.resume.cli:resume",
            checks=("commands.resume.accept",),
        ),
    ),
    # To continue a drain: forecast it, evict pods, and start replacements before an eviction (MOVES).
    permissions={"resume": need.with_forecast(*need.DRAIN, *need.MOVES)},
)
