"""`etcd restore`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.etcd.restore import steps
    from orchestrator.etcd.restore.kubeadm_version import KeepKubeadmVersion
    from orchestrator.steps.static_pod_steps import StartStaticPods, StopStaticPods

    return (
        steps.CollectManifests(),
        steps.StageData(),
        StopStaticPods(),
        steps.SwapData(),
        StartStaticPods(),
        steps.WaitForQuorum(),
        steps.RequireKeptData(),
        steps.FetchOldData(),
        steps.RaiseRevision(),
        steps.PutOldDataBack(),
        steps.ForgetOldData(),
        steps.CompareStates(),
        steps.UpdateKubeadmDataDir(),
        KeepKubeadmVersion(),
    )


FEATURE = Feature(
    commands=(Command("etcd restore", "Restore etcd from a snapshot", "etcd.restore.cli:restore"),),
    steps={
        "restore.collect": "collect moved manifests",
        "restore.stage": "restore beside the live data",
        "restore.stop": "stop",
        "restore.swap": "put the restored data in place",
        "restore.start": "start",
        "restore.quorum": "wait for all members",
        "restore.kept": "look for the old data",
        "restore.fetch": "fetch the old database",
        "restore.raise": "raise the revision of the old data beside",
        "restore.back": "put the old data in place",
        "restore.forget": "delete the old data",
        "restore.datadir": "tell kubeadm where etcd's data are",
        "restore.version": "keep the running version in kubeadm-config",
        "restore.compare": "compare",
    },
    marked=frozenset({"restore.stop", "restore.start"}),
    actions=_actions,
    runs={
        "restore": Run(
            undo="etcd.restore.plan:undo",
            resume="etcd.restore.cli:resume",
            result="etcd.restore.cli:result",
        )
    },
)
