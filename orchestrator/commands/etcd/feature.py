"""The commands, permissions and kinds of runs of `etcd`."""

from orchestrator.features import Assumes, Command, Feature, RunKind, Verification
from orchestrator.kube import permissions as need

#: Only `etcd restore` needs these, to compare workloads and run probe pods. The role for backups omits them.
_RESTORE_PERMISSIONS = need.only_with("restore", *need.COMPARISON, *need.PROBE)

#: After one of these runs, the data that an earlier restore has staged or kept no longer fits the cluster.
_CHANGES_OF_ETCD = ("restore", "rebuild", "replace-member", "upgrade", "rollback")

FEATURE = Feature(
    commands=(
        Command("etcd", "Back up, restore and maintain etcd", has_subcommands=True),
        Command("etcd backup", "Take, verify and store a snapshot", "commands.etcd.backup.cli:backup"),
        Command("etcd list", "List snapshots, newest first", "commands.etcd.backup.cli:listing"),
        Command("etcd verify", "Check that a snapshot is intact", "commands.etcd.backup.cli:verify"),
        Command("etcd diff", "Compare two snapshots, or one with the cluster", "commands.etcd.contents.cli:diff"),
        Command("etcd pin", "Protect a snapshot from deletion", "commands.etcd.backup.cli:pin"),
        Command("etcd prune", "Delete old snapshots by a retention policy", "commands.etcd.backup.cli:prune"),
        Command("etcd drill", "Test a snapshot in a temporary etcd", "commands.etcd.drill.cli:drill"),
        Command("etcd extract", "Extract objects from a snapshot as YAML", "commands.etcd.drill.cli:extract"),
        Command(
            "etcd restore",
            "Restore etcd from a snapshot",
            "commands.etcd.recovery.cli:restore",
            checks=("commands.etcd.restore",),
        ),
        Command("etcd cleanup", "Delete the old data that a restore kept", "commands.etcd.recovery.cli:cleanup"),
        Command(
            "etcd replace-member",
            "Replace a lost or damaged etcd member",
            "commands.etcd.recovery.cli:replace_member",
            checks=("commands.etcd.replace_member",),
        ),
        Command("etcd status", "Show etcd members and their health", "commands.etcd.cli:status"),
        Command("etcd defrag", "Defragment etcd, one member at a time", "commands.etcd.cli:defrag"),
        Command("etcd disarm", "Free space and clear the NOSPACE alarm", "commands.etcd.cli:disarm"),
    ),
    permissions={"etcd": (*need.rules("", "nodes", "get list"), *need.LEASE, *need.KUBEADM, *_RESTORE_PERMISSIONS)},
    # AFTER_A_REPAIR: the run checks the cluster at its end, but not beforehand, when it may be broken.
    runs={
        "backup": RunKind(
            assumes=Assumes.NOTHING,
            repeated_by_command=True,
            undo="maintenance.backups.plan:undo",
            cleanup="maintenance.backups.plan:undo",
            must_start_over="maintenance.backups.resumed:why_not_successful",
            resume_wrapper="commands.etcd.backup.monitoring:resume",
        ),
        "restore": RunKind(
            assumes=Assumes.ETCD | Assumes.CONTROL_PLANE,
            superseded_by=_CHANGES_OF_ETCD,
            restart="commands.etcd.recovery.restart:restart_restore",
            cleanup="commands.etcd.restore.plan:discard",
            needs_journal="commands.etcd.recovery.cleanup:keeps_old_data",
            verification=Verification.AFTER_A_REPAIR,
            undo="commands.etcd.restore.plan:undo",
            undo_restores_data=True,
            undo_consequences="commands.etcd.restore.summary:restore_undo_consequences",
            error_hint="commands.etcd.restore.plan:old_ca_hint",
            has_started_etcd="commands.etcd.restore.plan:has_started_etcd",
            resume_wrapper="commands.etcd.recovery.cli:resume_restore",
            result="commands.etcd.recovery.cli:resumed_restore_result",
        ),
        "rebuild": RunKind(
            assumes=Assumes.ETCD | Assumes.CONTROL_PLANE,
            superseded_by=_CHANGES_OF_ETCD,
            cleanup="commands.etcd.restore.plan:undo_staging",
            verification=Verification.AFTER_A_REPAIR,
            undo="commands.etcd.rebuild.plan:undo",
            undo_consequences="commands.etcd.restore.summary:rebuild_undo_consequences",
        ),
        "confirm": RunKind(assumes=Assumes.NOTHING, repeated_by_command=True),  # `etcd cleanup`
        "defrag": RunKind(assumes=Assumes.HOSTS),
        "disarm": RunKind(assumes=Assumes.HOSTS),
        "replace-member": RunKind(
            assumes=Assumes.HOSTS,
            needs_journal="commands.etcd.recovery.cleanup:keeps_old_data",
            verification=Verification.AFTER_A_REPAIR,
            undo="commands.etcd.replace_member.plan:undo",
            cleanup="commands.etcd.replace_member.plan:restart_components",
            result="commands.etcd.recovery.cli:resumed_replacement_result",
        ),
    },
)
