"""`etcd restore --onto`: rebuild lost control plane nodes on new machines."""

from orchestrator.features import Actions, Feature, Run, Tools


def _actions(tools: Tools) -> Actions:
    from orchestrator.commands.etcd.rebuild import steps

    return (
        steps.BringFiles(),
        steps.PlaceFiles(),
        steps.RestoreMemberData(),
        steps.StartKubelet(),
        steps.FinishRebuild(),
        steps.WaitForNodes(tools.clock),
        steps.UndoRebuild(),
    )


FEATURE = Feature(
    steps={
        "rebuild.bring": "upload the recovery set and snapshot",
        "rebuild.place": "install files and certificates",
        "rebuild.data": "restore etcd's data",
        "rebuild.kubelet": "start the kubelet",
        "rebuild.finish": "enable kubelet certificate rotation",
        "rebuild.nodes": "wait for kubelets",
        "rebuild.undo": "remove what the rebuild installed",
    },
    actions=_actions,
    runs={"rebuild": Run(undo="commands.etcd.rebuild.plan:undo")},
)
