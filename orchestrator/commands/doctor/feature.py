"""`doctor`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

FEATURE = Feature(
    commands=(Command("doctor", "Check your setup and permissions", "commands.doctor.cli:doctor"),),
    permissions={"doctor": tuple(rule for rule in need.LEASE if rule.verb == "get")},  # to read the run lock
)
