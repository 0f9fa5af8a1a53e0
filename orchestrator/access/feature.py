"""`hosts check` and `hosts trust`."""

from orchestrator.features import Command, Feature
from orchestrator.kube.permissions import FINDING

FEATURE = Feature(
    commands=(
        Command("hosts", "Check and trust the SSH connections to nodes", group=True),
        Command("hosts check", "Check that nodes can be reached and worked on", "access.cli:check"),
        Command("hosts trust", "Show host keys, and trust them from now on", "access.cli:trust"),
    ),
    permissions={"hosts": FINDING},
)
