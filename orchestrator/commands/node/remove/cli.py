"""`orchestrator node remove`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated

import typer

from orchestrator.accepting import accept_flag
from orchestrator.cli import perform
from orchestrator.cli.completion import complete_checks
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.exit_codes import PAUSED_BY_HOLD
from orchestrator.cli.hook_flags import HookFlags, read_hooks
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common
from orchestrator.cli.output import say, warn
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.cli.roll_settings import roll_settings
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.drain.descheduler import has_descheduler
from orchestrator.maintenance.nodes.membership.remove import command as removals
from orchestrator.maintenance.nodes.membership.remove.plan import RemoveRequest
from orchestrator.maintenance.preflight import findings_text
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed
from orchestrator.operations import App, RunOutcome
from orchestrator.output.text import count


@command(
    "orchestrator node remove node-3 --dry-run",
    "orchestrator node remove -l pool=old",
    "orchestrator node remove cp-3 --accept NodeUnreachable",
    ssh=True,
    makes_changes=True,
    cordons=True,
    exits={4: PAUSED_BY_HOLD},
)
def remove(
    selection: NodeSelection,
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            autocompletion=complete_checks,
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
    hooks: HookFlags,
    common: Common,
) -> None:
    """Permanently remove nodes from the cluster, one at a time.

    Each node is drained, and its etcd member is removed if it has one. Then `kubeadm reset` cleans the host, and the
    Node object is deleted. The host can join again with `orchestrator node add`.

    The command always asks for confirmation. If the run stops, `orchestrator undo RUN` uncordons the nodes whose
    removal has not started.
    """
    selection.check()
    accepted = parse_accept("node remove", accept)
    unreachable = unreachable or removals.UNREACHABLE.is_accepted(accepted)
    if unreachable and not selection.by_name:
        raise BadUsage(
            f"{accept_flag(removals.UNREACHABLE.name)} cannot be combined with --selector or --all",
            remedy="pass the name of each unreachable node",
        )
    if unreachable and hooks.hooks_on_node and (hooks.before_node or hooks.after_node):
        raise BadUsage("hooks cannot run on an unreachable node", remedy="add --before-node '' --after-node ''")
    node_hooks = read_hooks(hooks)
    app = create_app(common)
    names = selection.resolve(app)
    if not selection.by_name and len(names) == len(app.reader.nodes()):
        raise BadUsage(
            "the selection includes every node of the cluster",
            remedy="narrow it, or keep nodes with --skip-node NODE",
        )
    timeout_s = duration(drains.drain_timeout, "--drain-timeout") or None
    request = RemoveRequest(app.owner, drain_params(drains), timeout_s, node_hooks)
    if not unreachable:  # removing a dead node takes nothing down, and is often what storage is waiting for
        request = _with_safeguards(app, request, names)
    prepared = removals.prepare(app, names, request, say, unreachable=unreachable, accepted=accepted)
    if findings := findings_text(prepared.findings, accepted):
        say(findings)
    for warning in prepared.warnings:
        warn(f"warning: {warning}")
    downtime = removals.forecast_downtime(app, prepared.plan)
    outcome = perform.run_plan(app, prepared.plan, summary=removals.summary(prepared.plan, app.cluster_label, downtime))
    result_text = _last_lines(prepared.plan.nodes(), f" in {elapsed(outcome.took_s)}") if outcome.run else ""
    perform.finish(app, outcome, common.output, "removed", result_text=result_text)


def _with_safeguards(app: App, request: RemoveRequest, names: Sequence[str]) -> RemoveRequest:
    """Add the health checks, and decide whether to cordon all nodes at the start."""
    safeguards = read_safeguards(app.reader, roll_settings(), app.reader.nodes())
    # A descheduler would evict the pods of cordoned nodes that are still waiting for their turn.
    evicts_out_of_turn = len(names) > 1 and has_descheduler(app.reader, say)
    return replace(request, safeguards=safeguards, cordon_first=not evicts_out_of_turn)


def resumed_result(_app: App, outcome: RunOutcome, *, shown: bool) -> ResultDetails:
    """Return the last lines of a resumed run, if `resume` will show them."""
    text = _last_lines(outcome.plan.nodes(), time_suffix="") if shown else ""
    return ResultDetails(json_fields={}, text=text)


def _last_lines(nodes: Sequence[str], time_suffix: str) -> str:
    lines = [
        *(f"node/{name} removed" for name in nodes),
        f"Removed {count(len(nodes), 'node')}{time_suffix}.",
        f"To join a host again: {suggest.orchestrator('node add HOST --role ROLE')}",
    ]
    return "\n".join(lines)
