"""`runs`, `resume` and `release`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("runs", "List runs that were started on this machine", "runs.cli:runs", group=True),
        Command("runs show", "Show what a run did, as text, HTML and more", "runs.cli:show_run"),
        Command("resume", "Continue a run where it stopped", "runs.cli:resume"),
        Command("undo", "Undo the changes of a run", "runs.cli:release"),
        Command("release", "The old name of undo", "runs.cli:release", hidden=True),
    ),
    permissions={
        "resume": need.with_forecast(*need.DRAIN, *need.MOVES),
        "release": (*need.SCHEDULING, *need.CONDITIONS, *need.WITHDRAWAL),
    },
)
