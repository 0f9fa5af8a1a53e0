"""Declares the `resources` group."""

from orchestrator.features import Command, Feature
from orchestrator.kube.permissions import rules

FEATURE = Feature(
    commands=(Command("resources", "Export, compare and restore objects as YAML", group=True),),
    permissions={
        "resources": (
            *rules("*", "*", "list"),
            *rules("", "namespaces", "get", optional=True),
            *rules("*", "*", "get create patch", flag="restore"),
            *rules("rbac.authorization.k8s.io", "roles", "bind escalate", flag="restore"),
            *rules("rbac.authorization.k8s.io", "clusterroles", "bind escalate", flag="restore"),
            *rules("*", "*", "delete", flag="--existing=recreate"),
        )
    },
)
