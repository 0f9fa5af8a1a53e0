"""`etcd backup`, and the commands that keep, check and compare snapshots."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(tools: Tools) -> Actions:
    from orchestrator.maintenance.backups import steps
    from orchestrator.maintenance.backups.take_snapshot import TakeSnapshot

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
        Command("etcd backup", "Take, verify and store a snapshot", "commands.etcd.backup.cli:backup"),
        Command("etcd list", "List snapshots, newest first", "commands.etcd.backup.cli:listing"),
        Command("etcd verify", "Check that a snapshot is intact", "commands.etcd.backup.cli:verify"),
        Command("etcd diff", "Compare two snapshots, or one with the cluster", "commands.etcd.contents.cli:diff"),
        Command("etcd pin", "Protect a snapshot from deletion", "commands.etcd.backup.cli:pin"),
        Command("etcd prune", "Delete old snapshots by a retention policy", "commands.etcd.backup.cli:prune"),
    ),
    steps={
        "etcd.snapshot": "take an etcd snapshot",
        "etcd.recovery": "collect the recovery set",
        "etcd.store": "store the snapshot",
        "etcd.complete": "check the backup",
        "etcd.retain": "delete old snapshots",
        "etcd.supersede": "clean up after failed backups",
        "etcd.unstage": "delete local temporary files",
    },
    actions=_actions,
    runs={"backup": Run(undo="maintenance.backups.plan:undo", resume="commands.etcd.backup.monitoring:resume")},
)
