"""`node remove`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.node.remove import steps

    return steps.WaitForVolumes(), steps.LeaveEtcd(), steps.ResetHost(), steps.DeleteNode(), steps.ReturnNode()


FEATURE = Feature(
    commands=(Command("node remove", "Take nodes out of the cluster for good", "node.remove.cli:remove"),),
    steps={
        "remove.detach": "wait for volumes",
        "remove.member": "take its member out of etcd",
        "remove.reset": "kubeadm reset",
        "remove.node": "delete the node",
        "remove.return": "back into service",
    },
    actions=_actions,
    runs={
        "node-remove": Run(
            undo="node.remove.plan:undo", question=" for good, and reset the host", look="forecast.command:look"
        )
    },
)
