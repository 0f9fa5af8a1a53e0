"""`forecast`."""

from orchestrator.features import DRAIN_CHECKS, Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(
        Command(
            "forecast",
            "Show the impact of a drain on each workload",
            "commands.forecast.cli:forecast",
            checks=DRAIN_CHECKS,
        ),
    ),
    permissions={
        # RBAC rules: API group, resource and verb. `with_forecast` adds those that every forecast needs.
        "forecast": need.with_forecast(
            *need.rules("", "nodes", "list"),
            *need.rules("", "pods", "list"),
            *need.rules("policy", "poddisruptionbudgets", "list"),
        )
    },
)
