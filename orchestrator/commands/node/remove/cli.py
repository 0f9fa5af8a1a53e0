"""`orchestrator node remove`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator import suggest
from orchestrator.accepting import accept_flag, accepted_names
from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common
from orchestrator.cli.output import say, warn
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.maintenance.eviction.params import AT_RISK
from orchestrator.maintenance.machines.remove import command as removals
from orchestrator.maintenance.machines.remove.plan import RemoveRequest
from orchestrator.output.text import count
from orchestrator.text import elapsed


@command(
    "orchestrator node remove node-3 --dry-run",
    "orchestrator node remove -l pool=old",
    "orchestrator node remove cp-3 --accept NodeUnreachable",
    ssh=True,
    changes=True,
)
def remove(
    selection: NodeSelection,
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            help="Override a safety check. NodeUnreachable: the host is down, so only remove its etcd member and Node "
            "object. ApplicationsAtRisk=NAMESPACE/NAME: continue even if this workload would block the drain or lose "
            "data. Can be repeated.",
        ),
    ] = None,
    unreachable: Annotated[
        bool, typer.Option("--unreachable", hidden=True, help="The old name of --accept NodeUnreachable.")
    ] = False,
    *,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Permanently remove nodes from the cluster, one at a time.

    Each node is drained, and its etcd member is removed if it has one. Then `kubeadm reset` cleans the host, and the
    Node object is deleted. The host can join again with `orchestrator node add`.

    The command always asks for confirmation. If the run stops, `orchestrator undo RUN` uncordons the nodes whose
    removal has not started.
    """
    selection.check()
    accepted = accepted_names(accept, [removals.UNREACHABLE], limited=[AT_RISK])
    unreachable = unreachable or removals.UNREACHABLE in accepted
    if unreachable and not selection.by_name:
        raise BadUsage(
            f"{accept_flag(removals.UNREACHABLE)} cannot be combined with --selector or --all",
            remedy="pass the name of each unreachable node",
        )
    app = application(common)
    names = selection.resolve(app)
    if not selection.by_name and len(names) == len(app.reader.nodes()):
        raise BadUsage(
            "the selection includes every node of the cluster",
            remedy="narrow it, or keep nodes with --skip-node NODE",
        )
    timeout_s = duration(drains.drain_timeout, "--drain-timeout") or None
    request = RemoveRequest(app.owner, drain_params(drains), timeout_s)
    prepared = removals.prepare(app, names, request, say, unreachable=unreachable)
    for warning in prepared.warnings:
        warn(f"warning: {warning}")
    outcome = perform.run_plan(app, prepared.plan, summary=removals.summary(prepared.plan, app.cluster_label))
    lines = [
        *(f"node/{name} removed" for name in names),
        f"Removed {count(len(names), 'node')} in {elapsed(outcome.took_s)}.",
        f"To join a host again: {suggest.orchestrator('node add HOST --role ROLE')}",
    ]
    perform.finish(app, outcome, common.output, "removed", table="\n".join(lines) if outcome.run else "")
