"""`node lost` and `node found`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.commands.node.lost import steps

    return steps.TakeOut(), steps.Follow(), steps.TakeBack()


FEATURE = Feature(
    commands=(
        Command("node lost", "Move pods and volumes off a dead machine", "commands.node.lost.cli:lost"),
        Command("node found", "Return a lost node to service", "commands.node.lost.cli:found"),
    ),
    steps={
        "lost.out": "set the out-of-service taint",
        "lost.follow": "wait for pods and volumes to move",
        "lost.back": "remove the out-of-service taint",
    },
    actions=_actions,
    runs={
        "node-lost": Run(
            undo="commands.node.lost.plan:undo",
            question=", and start its pods on other nodes",
            precheck="maintenance.forecast.command:precheck_node_loss",
        )
    },
)
