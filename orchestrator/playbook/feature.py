"""`play`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(tools: Tools) -> Actions:
    from orchestrator.playbook import steps

    return steps.PlayCommand(quiet=tools.quiet), steps.RunShell(quiet=tools.quiet), steps.UndoCommand()


FEATURE = Feature(
    commands=(Command("play", "Run several commands from a playbook", "playbook.cli:play"),),
    steps={"playbook.command": "run", "playbook.shell": "run", "playbook.release": "undo"},
    doing={"playbook.command": "running", "playbook.shell": "running", "playbook.release": "undoing"},
    actions=_actions,
    runs={
        "play": Run(
            undo="playbook.plan:undo",
            shows_progress=False,
            resume="playbook.cli:resume",
            undo_result="playbook.cli:undo_result",
        )
    },
)
