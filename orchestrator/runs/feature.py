"""`runs`, `resume` and `undo`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("runs", "List runs and show their reports", "runs.cli:runs", group=True),
        Command("runs show", "Show the report of a run", "runs.cli:show_run"),
        Command("resume", "Continue a run where it stopped", "runs.cli:resume"),
        Command("undo", "Undo the changes of a run", "runs.cli:undo"),
        Command("release", "The old name of undo", "runs.cli:undo", hidden=True),
    ),
    permissions={
        "resume": need.with_forecast(*need.DRAIN, *need.MOVES),
        "release": (*need.SCHEDULING, *need.CONDITIONS, *need.WITHDRAWAL),
    },
)
