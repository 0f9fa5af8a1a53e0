"""`node lost` and `node found`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.node.lost import steps

    return steps.TakeOut(), steps.Follow(), steps.TakeBack()


FEATURE = Feature(
    commands=(
        Command("node lost", "Move pods and volumes off a dead machine", "node.lost.cli:lost"),
        Command("node found", "Take a lost node back that has returned", "node.lost.cli:found"),
    ),
    steps={
        "lost.out": "take out of service",
        "lost.follow": "move pods and volumes",
        "lost.back": "take back",
    },
    actions=_actions,
    runs={
        "node-lost": Run(
            undo="node.lost.plan:undo",
            question=", and start its pods on other nodes",
            look="forecast.command:look_at_loss",
        )
    },
)
