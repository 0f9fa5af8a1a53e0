"""`hosts`."""

from orchestrator.features import Command, Feature
from orchestrator.kube.permissions import LIST_NODES

FEATURE = Feature(
    commands=(
        Command("hosts", "Set up and check SSH access to nodes", has_subcommands=True),
        Command("hosts check", "Check SSH and root access to nodes", "commands.hosts.cli:check"),
        Command(
            "hosts trust",
            "Show SSH host keys, and add them to known_hosts",
            "commands.hosts.cli:trust",
            checks=("commands.hosts.cli",),
        ),
    ),
    permissions={"hosts": LIST_NODES},  # to list nodes
)
