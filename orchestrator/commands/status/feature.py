"""`status`, `unmanaged` and `doctor`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

_PODS = (*need.rules("", "pods", "list"), *need.rules("policy", "poddisruptionbudgets", "list"), *need.CONTROLLERS)


FEATURE = Feature(
    commands=(
        Command("status", "Show a summary of the cluster, and what needs attention", "commands.status.cli:status"),
        Command("unmanaged", "List pods that no controller would recreate", "commands.unmanaged.cli:unmanaged"),
        Command("doctor", "Check your setup and permissions", "commands.doctor.cli:doctor"),
    ),
    permissions={
        "status": (*need.FINDING, *_PODS, *need.EVENTS),
        "unmanaged": (*need.rules("", "nodes", "get list"), *_PODS),
        "doctor": tuple(rule for rule in need.LEASE if rule.verb == "get"),
    },
)
