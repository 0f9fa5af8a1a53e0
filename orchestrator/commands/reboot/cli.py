"""`reboot`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli.completion import one_of
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags
from orchestrator.cli.hook_flags import HookFlags
from orchestrator.cli.host_maintenance import STRATEGY_PANEL, MaintenanceFlags, WorkerStrategy, maintain_hosts
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy
from orchestrator.maintenance.rolling.strategy import check_strategy

IfRequired = Annotated[bool, typer.Option("--if-required", help="Only reboot nodes that have a reboot pending.")]
RebootStrategy = Annotated[
    str,
    typer.Option(
        "--strategy", metavar="NAME", rich_help_panel=STRATEGY_PANEL,
        autocompletion=one_of("rolling", "all-at-once", "auto"),
        help="How to reboot workers: rolling, all-at-once (ignores PDBs) or auto.",
    ),
]  # fmt: skip
#: `replace` is missing, because replacing a machine does not reboot it.
REBOOT_STRATEGIES = ("rolling", "all-at-once", "auto")


@command(
    "orchestrator reboot node-1 node-2",
    "orchestrator reboot --all --if-required",
    "orchestrator reboot --all --skip-node cp-1 --max-unavailable 2",
    ssh=True, makes_changes=True, window=True, cordons=True,
)  # fmt: skip
def reboot(
    *,
    if_required: IfRequired = False,
    selection: NodeSelection,
    strategy: RebootStrategy = "rolling",
    flags: MaintenanceFlags,
    drains: DrainFlags,
    hooks: HookFlags,
    common: Common,
) -> None:
    """Drain, reboot and uncordon nodes, one at a time.

    Workers go first. The next node starts once the previous one has rebooted and is Ready, and the cluster is healthy.
    """
    check_strategy(strategy, REBOOT_STRATEGIES)
    hosts = HostOptions(policy=RebootPolicy.IF_REQUIRED if if_required else RebootPolicy.ALWAYS)
    maintain_hosts(
        selection, hosts, WorkerStrategy(strategy), flags=flags, drain_flags=drains, hook_flags=hooks, common=common
    )
