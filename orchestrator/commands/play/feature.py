"""`play`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(tools: Tools) -> Actions:
    from orchestrator.maintenance.playbooks import steps

    return steps.PlayCommand(quiet=tools.quiet), steps.RunShell(quiet=tools.quiet), steps.UndoCommand()


FEATURE = Feature(
    commands=(Command("play", "Run several commands from a playbook", "commands.play.cli:play"),),
    steps={"playbook.command": "run", "playbook.shell": "run", "playbook.release": "undo"},
    doing={"playbook.command": "running", "playbook.shell": "running", "playbook.release": "undoing"},
    actions=_actions,
    runs={
        "play": Run(
            undo="maintenance.playbooks.plan:undo",
            shows_progress=False,
            resume="commands.play.cli:resume",
            undo_result="commands.play.cli:undo_result",
        )
    },
)
