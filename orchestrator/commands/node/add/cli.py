"""`orchestrator node add`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.completion import complete_checks, one_of
from orchestrator.cli.context import create_app, split_commas
from orchestrator.cli.declare import command
from orchestrator.cli.exit_codes import PAUSED_BY_HOLD
from orchestrator.cli.machine_flags import Files
from orchestrator.cli.options import Common
from orchestrator.cli.output import say, warn
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.cli.roll_settings import roll_settings
from orchestrator.maintenance.nodes.membership.add import command as additions
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed
from orchestrator.operations import App, RunOutcome
from orchestrator.output.text import count


@command(
    "orchestrator node add node-4 node-5 --role worker --label disk=ssd",
    "orchestrator node add node-4 --role worker --files /srv/kubernetes",
    "orchestrator node add admin@10.0.0.14 --role control-plane --dry-run",
    ssh=True,
    makes_changes=True,
    exits={4: PAUSED_BY_HOLD},
)
def add(
    hosts: Annotated[
        list[str] | None,
        typer.Argument(metavar="HOST", help="Fresh hosts, written as for ssh: a name, or [user@]address."),
    ] = None,
    role: Annotated[
        str,
        typer.Option(
            "--role",
            metavar="ROLE",
            autocompletion=one_of("worker", "control-plane"),
            help="worker or control-plane. Required.",
        ),
    ] = "",
    label: Annotated[
        list[str] | None,
        typer.Option("--label", metavar="KEY=VALUE", help="A label for the new nodes. Can be repeated."),
    ] = None,
    taint: Annotated[
        list[str] | None,
        typer.Option("--taint", metavar="KEY=VALUE:EFFECT", help="A taint for the new nodes. Can be repeated."),
    ] = None,
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            autocompletion=complete_checks,
            help="Ignore this kubeadm preflight check. Can be repeated.",
        ),
    ] = None,
    files: Files = None,
    *,
    common: Common,
) -> None:
    """Join fresh hosts to the cluster, and wait until they are Ready.

    Each host gets containerd and Kubernetes, with the cluster's version and settings. Kubernetes is installed from the
    cluster's apt or dnf repository, or from the binaries in --files. The hostname becomes the node's name.

    Workers join in parallel, control plane nodes one at a time. If the run stops, `orchestrator undo RUN` cleans the
    hosts that have not finished joining.
    """
    app = create_app(common)
    options = additions.AddOptions(
        hosts=tuple(hosts or ()),
        role=role,
        labels=tuple(label or ()),
        taints=tuple(taint or ()),
        accept=split_commas(accept),
        files=tuple(files or ()),
        gate_s=roll_settings().recovery_timeout_s or None,
    )
    prepared = additions.prepare(app, options, say)
    for warning in prepared.warnings:
        warn(f"warning: {warning}")
    outcome = perform.run_plan(app, prepared.plan, summary=f"Cluster {app.cluster_label}: {prepared.text}")
    result_text = _last_lines(prepared.plan.nodes(), f" in {elapsed(outcome.took_s)}") if outcome.run else ""
    perform.finish(app, outcome, common.output, "added", result_text=result_text)


def resumed_result(_app: App, outcome: RunOutcome, *, shown: bool) -> ResultDetails:
    """Return the last lines of a resumed run, if `resume` will show them."""
    text = _last_lines(outcome.plan.nodes(), duration="") if shown else ""
    return ResultDetails(json_fields={}, text=text)


def _last_lines(nodes: Sequence[str], duration: str) -> str:
    lines = [
        *(f"node/{node} added" for node in nodes),
        f"Added {count(len(nodes), 'node')}{duration}. All health checks passed.",
        f"To undo: {suggest.orchestrator('node remove', *nodes)}",
    ]
    return "\n".join(lines)
