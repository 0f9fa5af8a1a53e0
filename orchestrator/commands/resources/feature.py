"""`resources`."""

from orchestrator.features import Assumes, Command, Feature, RunKind
from orchestrator.kube.permissions import rules

FEATURE = Feature(
    commands=(
        Command("resources", "Export, compare and restore objects as YAML", has_subcommands=True),
        Command("resources export", "Export each object to a YAML file", "commands.resources.export.cli:export"),
        Command(
            "resources list",
            "List stored exports, newest first",
            "commands.resources.list.cli:listing",
        ),
        Command("resources diff", "Compare two exports, or one with the cluster", "commands.resources.diff.cli:diff"),
        Command(
            "resources restore",
            "Restore objects from an export",
            "commands.resources.restore.cli:restore",
        ),
    ),
    permissions={
        # API group, resource, verbs. A rule with `needed_for` is only needed for that subcommand or option.
        "resources": (
            *rules("*", "*", "list"),
            *rules("", "namespaces", "get", optional=True),
            *rules("*", "*", "get create patch", needed_for="restore"),
            *rules("rbac.authorization.k8s.io", "roles", "bind escalate", needed_for="restore"),
            *rules("rbac.authorization.k8s.io", "clusterroles", "bind escalate", needed_for="restore"),
            *rules("*", "*", "delete", needed_for="--existing=recreate"),
        )
    },
    runs={
        "resources-restore": RunKind(
            assumes=Assumes.NOTHING,
            repeated_by_command=True,
            cleanup="commands.resources.restore.plan:undo",
            undo="commands.resources.restore.plan:undo",
            result="commands.resources.restore.cli:run_result",
            undo_result="commands.resources.restore.cli:undo_result",
        )
    },
)
