"""`etcd backup`, and the commands that keep, check and compare snapshots."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(tools: Tools) -> Actions:
    from orchestrator.etcd.backup import steps
    from orchestrator.etcd.backup.take_snapshot import TakeSnapshot

    return (
        TakeSnapshot(tools.clock),
        steps.StoreRecoverySet(),
        steps.CheckComplete(),
        steps.StoreSnapshot(),
        steps.ApplyRetention(tools.clock),
        steps.SupersedeBackups(),
        steps.UnstageFiles(),
    )


FEATURE = Feature(
    commands=(
        Command("etcd backup", "Take a snapshot, verify and store it", "etcd.backup.cli:backup"),
        Command("etcd list", "List snapshots, newest first", "etcd.backup.cli:listing"),
        Command("etcd verify", "Verify a snapshot by reading all of it", "etcd.backup.cli:verify"),
        Command("etcd diff", "Compare two snapshots, or one with the cluster", "etcd.backup.snapshot.cli:diff"),
        Command("etcd pin", "Keep a snapshot whatever the policy says", "etcd.backup.cli:pin"),
        Command("etcd prune", "Delete snapshots that a policy does not keep", "etcd.backup.cli:prune"),
    ),
    steps={
        "etcd.snapshot": "snapshot of etcd",
        "etcd.recovery": "collect the recovery set",
        "etcd.store": "store the snapshot",
        "etcd.complete": "check the backup",
        "etcd.retain": "remove old snapshots",
        "etcd.supersede": "clear away what earlier runs left",
        "etcd.unstage": "delete local temporary files",
    },
    actions=_actions,
    runs={"backup": Run(undo="etcd.backup.plan:undo", resume="etcd.backup.monitoring:resume")},
)
