"""`os-upgrade`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.cli.completion import one_of
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags
from orchestrator.cli.hook_flags import HookFlags
from orchestrator.cli.host_maintenance import MaintenanceFlags, WorkerStrategy, maintain_hosts
from orchestrator.cli.machine_flags import Files, MachineFlags, Strategy, read_machines
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common
from orchestrator.errors import BadUsage
from orchestrator.maintenance.nodes.updates.facts import select
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy
from orchestrator.maintenance.rolling.provisioning import check as check_machines
from orchestrator.maintenance.rolling.strategy import check_strategy

_UPDATES = "Updates"

Packages = Annotated[
    str,
    typer.Option(
        "--packages", metavar="WHICH", rich_help_panel=_UPDATES,
        autocompletion=one_of("all", "security"),
        help="The updates to install: all, security, or comma-separated package names.",
    ),
]  # fmt: skip
Exclude = Annotated[
    str,
    typer.Option(
        "--exclude", metavar="NAME,…", rich_help_panel=_UPDATES,
        help="Do not update these packages. Patterns such as 'linux-*' are allowed.",
    ),
]  # fmt: skip
Reboot = Annotated[
    RebootPolicy,
    typer.Option(
        "--reboot", metavar="WHEN", rich_help_panel=_UPDATES,
        help="When to reboot: if-required, always (even without updates) or never.",
    ),
]  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class UpdateFlags:
    """The options that only `os-upgrade` has."""

    packages: Packages = "all"
    exclude: Exclude = ""
    reboot: Reboot = RebootPolicy.IF_REQUIRED
    strategy: Strategy = "rolling"


@command(
    "orchestrator os-upgrade --all --dry-run",
    "orchestrator os-upgrade --all --packages security",
    "orchestrator os-upgrade -l role=web --canary 1 --soak 10m",
    ssh=True, makes_changes=True, window=True, cordons=True,
)  # fmt: skip
def os_upgrade(
    *,
    updates: UpdateFlags,
    selection: NodeSelection,
    flags: MaintenanceFlags,
    machines: MachineFlags,
    drains: DrainFlags,
    hooks: HookFlags,
    files: Files = None,
    common: Common,
) -> None:
    """Install operating system updates on nodes, and reboot those that need it, one node at a time.

    Packages are downloaded while all nodes are in service. A node is only drained if it reboots, or if an update
    restarts its container runtime, kubelet or network. Kubernetes and the container runtime are not updated unless you
    list them in --packages.
    """
    check_strategy(updates.strategy)
    new_machines = read_machines(machines, hooks.hook_timeout)
    check_machines(new_machines, updates.strategy)
    if files and not new_machines:
        raise BadUsage(
            "--files only applies to new machines", remedy="remove it, or add --machines or --create-machine"
        )
    hosts = HostOptions(selection=select(updates.packages, updates.exclude), policy=updates.reboot)
    strategy = WorkerStrategy(updates.strategy, new_machines, tuple(files or ()))
    maintain_hosts(selection, hosts, strategy, flags=flags, drain_flags=drains, hook_flags=hooks, common=common)
