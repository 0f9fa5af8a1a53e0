"""`rehearse`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command("rehearse", "Run an upgrade or a playbook on a copy of the cluster", "commands.rehearse.cli:rehearse"),
    ),
    permissions={
        "rehearse": (
            *need.LIST_NODES,  # to list nodes
            *need.rules("apps", "deployments", "list"),
            *need.rules("apps", "statefulsets", "list"),
            *need.rules("apps", "daemonsets", "list"),
            *need.rules("policy", "poddisruptionbudgets", "list"),
            *need.rules("", "pods", "list", namespace="kube-system"),
            *need.KUBEADM,  # to read kubeadm's configuration
        )
    },
)
