"""`node add`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.maintenance.machines.add import steps

    return steps.PrepareMachine(), steps.JoinCluster(), steps.LabelNode(), steps.UndoMachine()


FEATURE = Feature(
    commands=(Command("node add", "Join fresh hosts to the cluster", "commands.node.add.cli:add"),),
    steps={
        "machine.prepare": "prepare the host",
        "machine.join": "join the cluster",
        "machine.label": "set labels",
        "machine.undo": "clean the host",
    },
    actions=_actions,
    runs={"node-add": Run(undo="maintenance.machines.add.plan:undo")},
)
