"""`runs`, `resume` and `release`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("runs", "List runs that were started on this machine", "runs.cli:runs", group=True),
        Command("runs show", "Show what a run did, as text, HTML and more", "runs.cli:show_run"),
        Command("resume", "Continue a run where it stopped", "runs.cli:resume"),
        Command("release", "Undo what a stopped run changed", "runs.cli:release"),
    ),
    pages={
        "runs": "Stop, continue and undo runs; reports; the run lock",
        "states": "Which command runs while other work is unfinished",
    },
    permissions={
        "resume": need.with_forecast(*need.DRAIN, *need.MOVES),
        "release": (*need.SCHEDULING, *need.CONDITIONS, *need.WITHDRAWAL),
    },
)
