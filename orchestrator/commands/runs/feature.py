"""`runs`, `resume` and `undo`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("runs", "List runs and show their reports", "commands.runs.cli:runs", group=True),
        Command("runs show", "Show the report of a run", "commands.runs.cli:show_run"),
        Command("resume", "Continue a run where it stopped", "commands.resume.cli:resume"),
        Command("undo", "Undo the changes of a run", "commands.undo.cli:undo"),
        Command("release", "The old name of undo", "commands.undo.cli:undo", hidden=True),
    ),
    permissions={
        "resume": need.with_forecast(*need.DRAIN, *need.MOVES),
        "release": (*need.SCHEDULING, *need.CONDITIONS, *need.WITHDRAWAL),
    },
)
