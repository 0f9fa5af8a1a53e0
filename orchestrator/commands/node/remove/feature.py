"""`node remove`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.maintenance.machines.remove import steps

    return steps.WaitForVolumes(), steps.LeaveEtcd(), steps.ResetHost(), steps.DeleteNode(), steps.ReturnNode()


FEATURE = Feature(
    commands=(Command("node remove", "Permanently remove nodes from the cluster", "commands.node.remove.cli:remove"),),
    steps={
        "remove.detach": "wait for volumes to detach",
        "remove.member": "remove the etcd member",
        "remove.reset": "kubeadm reset",
        "remove.node": "delete the Node object",
        "remove.return": "return to service",
    },
    actions=_actions,
    runs={
        "node-remove": Run(
            undo="maintenance.machines.remove.plan:undo",
            question=" permanently",
            precheck="maintenance.forecast.command:precheck",
        )
    },
)
