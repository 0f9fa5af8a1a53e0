"""`unmanaged`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

_PODS = (*need.rules("", "pods", "list"), *need.rules("policy", "poddisruptionbudgets", "list"), *need.CONTROLLERS)


FEATURE = Feature(
    commands=(Command("unmanaged", "List pods that no controller would recreate", "commands.unmanaged.cli:unmanaged"),),
    permissions={"unmanaged": (*need.rules("", "nodes", "get list"), *_PODS)},
)
