"""`resources restore`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.commands.resources.restore import steps

    return steps.ApplyObjects(), steps.FinishRestore(), steps.DiscardCopies()


FEATURE = Feature(
    commands=(
        Command(
            "resources restore",
            "Restore objects from an export",
            "commands.resources.restore.cli:restore",
        ),
    ),
    steps={
        "resources.apply": "apply",
        "resources.finish": "set owner references and clean up",
        "resources.discard": "delete local copies",
    },
    doing={"resources.apply": "applying"},
    actions=_actions,
    runs={
        "resources-restore": Run(
            undo="commands.resources.restore.plan:undo",
            result="commands.resources.restore.cli:result",
            undo_result="commands.resources.restore.cli:undo_result",
        )
    },
)
