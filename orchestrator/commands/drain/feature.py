"""`cordon`, `uncordon` and `drain`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube import permissions as need


def _actions(tools: Tools) -> Actions:
    from orchestrator.maintenance.drain.eviction_requests import WithdrawRequests
    from orchestrator.maintenance.drain.jobs import AwaitJobs
    from orchestrator.maintenance.drain.moves.steps import EndMoves
    from orchestrator.maintenance.drain.steps import Drain
    from orchestrator.maintenance.eviction.cordon_steps import Cordon, RestoreCordonState, RestoreScheduling, Uncordon

    return (
        Cordon(),
        Uncordon(),
        RestoreScheduling(),
        RestoreCordonState(),
        EndMoves(),
        WithdrawRequests(),
        AwaitJobs(tools.clock),
        Drain(tools.make_workers, tools.clock),
    )


FEATURE = Feature(
    commands=(
        Command("cordon", "Mark nodes unschedulable", "commands.cordon.cli:cordon"),
        Command("uncordon", "Mark nodes schedulable again", "commands.uncordon.cli:uncordon"),
        Command("drain", "Cordon nodes and safely evict their pods", "commands.drain.cli:drain"),
    ),
    permissions={
        "cordon": (*need.FINDING, *need.SCHEDULING),
        "uncordon": (*need.FINDING, *need.SCHEDULING, *need.CONDITIONS),
        "drain": need.with_forecast(*need.FINDING, *need.DRAIN, *need.MOVES),
    },
    steps={
        "node.cordon": "cordon",
        "node.uncordon": "uncordon",
        "node.wait_for_jobs": "wait for Jobs",
        "node.drain": "drain",
        "node.restore_scheduling": "remove the run's cordon",
        "node.end_moves": "return pods to their ReplicaSets",
        "node.withdraw_requests": "withdraw EvictionRequests",
        "node.return": "uncordon",
    },
    doing={
        "node.cordon": "cordoning",
        "node.uncordon": "uncordoning",
        "node.wait_for_jobs": "waiting for the Jobs on",
        "node.drain": "draining",
    },
    quick=frozenset({"node.cordon", "node.uncordon", "node.restore_scheduling"}),
    actions=_actions,
    runs={"cordon": Run(), "uncordon": Run(), "drain": Run(precheck="maintenance.forecast.command:precheck")},
)
