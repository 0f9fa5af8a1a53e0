"""`resources`."""

from orchestrator.features import Command, Feature, Run
from orchestrator.kube.permissions import rules

FEATURE = Feature(
    commands=(
        Command("resources", "Export, compare and restore objects as YAML", group=True),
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
        # API group, resource, verbs. A rule with `flag` is only needed for that subcommand or option.
        "resources": (
            *rules("*", "*", "list"),
            *rules("", "namespaces", "get", optional=True),
            *rules("*", "*", "get create patch", flag="restore"),
            *rules("rbac.authorization.k8s.io", "roles", "bind escalate", flag="restore"),
            *rules("rbac.authorization.k8s.io", "clusterroles", "bind escalate", flag="restore"),
            *rules("*", "*", "delete", flag="--existing=recreate"),
        )
    },
    runs={
        "resources-restore": Run(
            undo="commands.resources.restore.plan:undo",
            result="commands.resources.restore.cli:run_result",
            undo_result="commands.resources.restore.cli:undo_result",
        )
    },
)
