"""`etcd restore` and `etcd cleanup`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.commands.etcd.restore import steps
    from orchestrator.commands.etcd.restore.kubeadm_version import KeepKubeadmVersion
    from orchestrator.maintenance.components.static_pod_steps import StartStaticPods, StopStaticPods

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
    commands=(
        Command("etcd restore", "Restore etcd from a snapshot", "commands.etcd.recovery.cli:restore"),
        Command("etcd cleanup", "Delete the old data that a restore kept", "commands.etcd.recovery.cli:cleanup"),
    ),
    steps={
        "restore.collect": "collect moved manifests",
        "restore.stage": "prepare the restored data",
        "restore.stop": "stop",
        "restore.swap": "swap the data directory",
        "restore.start": "start",
        "restore.quorum": "wait for all etcd members",
        "restore.kept": "check the old data",
        "restore.fetch": "download the old database",
        "restore.raise": "raise the old data's revision",
        "restore.back": "put the old data back",
        "restore.forget": "delete the old data",
        "restore.datadir": "update dataDir in kubeadm-config",
        "restore.version": "keep the running version in kubeadm-config",
        "restore.compare": "compare with the previous state",
    },
    marked=frozenset({"restore.stop", "restore.start"}),
    actions=_actions,
    runs={
        "restore": Run(
            undo="commands.etcd.restore.plan:undo",
            resume="commands.etcd.recovery.cli:resume",
            result="commands.etcd.recovery.cli:result",
        )
    },
)
