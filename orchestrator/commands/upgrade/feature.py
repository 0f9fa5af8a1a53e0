"""The commands, permissions and kinds of runs of `upgrade`. A `module:function` string is imported when needed.

A `RunKind` tells the shared code how to verify, resume and undo a run. An upgrade compares the cluster's health with a
baseline from before the run after each node. A rollback does so only at the end, because the cluster may be broken.
"""

from orchestrator.features import Assumes, Command, Feature, Holding, RunKind, Verification
from orchestrator.kube import permissions as need

_CHECKS = (
    "commands.upgrade.preflight",  # its `all_checks` imports those of the forecast and the safeguards
    "commands.upgrade.edits",
    "commands.upgrade.try_data.facts",
    "maintenance.nodes.updates.readiness",
)

FEATURE = Feature(
    commands=(
        Command("upgrade", "Upgrade Kubernetes", has_subcommands=True),
        Command(
            "upgrade plan", "Run the preflight checks and show the plan", "commands.upgrade.cli:plan", checks=_CHECKS
        ),
        Command(
            "upgrade apply", "Upgrade the control plane, then the workers", "commands.upgrade.cli:apply", checks=_CHECKS
        ),
        Command(
            "upgrade finish", "End a trial and complete the upgrade", "commands.upgrade.cli:finish", checks=_CHECKS
        ),
        Command(
            "upgrade rollback",
            "Roll back the last upgrade, or a node",
            "commands.upgrade.rollback.cli:rollback",
            checks=("commands.upgrade.rollback",),
        ),
    ),
    permissions={
        "upgrade": (
            *need.MAINTENANCE,
            *need.KUBEADM,
            *need.rules("", "configmaps", "get", namespace="kube-system", name="kubelet-config", optional=True),
            *need.rules("", "configmaps", "get", namespace="kube-system", name="kube-proxy", optional=True),
            *need.rules("storage.k8s.io", "csinodes", "list", optional=True),
        )
    },
    runs={
        "upgrade": RunKind(
            asks_on_a_terminal=True,
            assumes=Assumes.HOSTS | Assumes.NO_NEWER_VERSION,
            needs_journal="maintenance.backups.earlier_runs:has_open_trial",
            holding=Holding.WITH_CLUSTER,  # `hold` pauses it, even if it starts after the hold
            verification=Verification.EACH_NODE,
            # An undo returns nodes to service, and keeps the installed versions.
            undo="maintenance.nodes.membership.replace.plan:undo",
            cleanup="maintenance.nodes.membership.replace.plan:cleanup",
            takes_nodes_out_of_service=True,
            records_all_hosts=True,  # so that later commands can look up the hosts
            error_hint="commands.upgrade.rollback_hints:rollback_hint",
            result="commands.upgrade.cli:after_resume",
        ),
        "rollback": RunKind(
            asks_on_a_terminal=True,
            assumes=Assumes.HOSTS,
            superseded_by=("upgrade",),
            verification=Verification.AFTER_A_REPAIR,
            # Finds the run whose baseline of health the rollback has to reach again.
            find_baseline_run="maintenance.runs.stored.earlier_runs:unfinished_upgrade",
            close_earlier_runs="commands.upgrade.rollback.open_upgrades:close_rolled_back",
            undo="commands.upgrade.rollback.undo:undo",
            undoes_hosts=True,  # its undo also reverts what was installed on hosts
            takes_nodes_out_of_service=True,
            records_all_hosts=True,
            precheck="maintenance.drain.forecast.command:precheck",
            result="commands.upgrade.cli:after_resume",
        ),
    },
)
