"""Read-only commands: `status`, `unmanaged` and `doctor`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli.context import application, sink
from orchestrator.cli.declare import command
from orchestrator.cli.metrics_file import MetricsFile, check_output_file
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import PATIENCE_S, Common, Nodes, Output
from orchestrator.cli.output import OutputFailed, say, show, write
from orchestrator.cluster.connection import DryRun
from orchestrator.kube.durations import duration
from orchestrator.output.manifests import all_as_json, all_as_yaml
from orchestrator.paths import replace_file
from orchestrator.status import attention, metrics
from orchestrator.status import command as surveys
from orchestrator.status import doctor as examination
from orchestrator.status import output as tables
from orchestrator.status.checks import Level, worst
from orchestrator.status.wait import wait_until_clear

All = Annotated[bool, typer.Option("--all", "-A", help="Show all rows. -o json always has them all.")]
Check = Annotated[bool, typer.Option("--check", help="Exit with 20 if something needs attention.")]
Wait = Annotated[
    float | None,
    typer.Option(
        "--wait",
        metavar="DURATION",
        help="Wait until nothing needs attention, at most this long. Implies --check.",
        parser=lambda text: duration(text, "--wait"),  # here, so that a playbook is refused before its first step
    ),
]
Hosts = Annotated[bool, typer.Option("--hosts", help="Also ask each host about reboots and unfinished work.")]
For = Annotated[
    list[str] | None,
    typer.Option("--for", metavar="COMMAND", help="Check only the permissions of this command. Can be repeated."),
]
Roles = Annotated[bool, typer.Option("--roles", help="Only print the RBAC roles that grant these permissions.")]

#: Exit code of `doctor` if a check failed, and of `status --check` if something needs attention.
FAILED = 20


@command(
    "orchestrator status -o json | jq .summary",
    "orchestrator status --wait 10m",
    "orchestrator status --metrics-file /var/lib/node_exporter/status.prom",
    ssh=True,
)
def status(
    everything: All = False,
    check: Check = False,
    wait: Wait = None,
    hosts: Hosts = False,
    metrics_file: MetricsFile = None,
    *,
    common: Common,
) -> None:
    """Show the cluster, and what needs attention.

    Nodes: ready, cordoned (by whom, why, since when), outside the version skew, empty. Applications: how many, on which
    nodes, and why some run on control planes. Also: budgets that allow no eviction, etcd, certificates that expire, the
    last verified backup, and unfinished work such as a CA replacement.

    Exits with 0 even if something needs attention, except with --check.
    """
    if metrics_file:
        check_output_file(metrics_file)
    app = application(common, patience_s=PATIENCE_S, quiet=wait is not None)
    if wait is None:
        cluster = surveys.status(app)
    else:
        _ = app.session  # without a kubeconfig, there is nothing to wait for
        progress = sink(common.log_format, live=False)
        cluster = wait_until_clear(lambda: surveys.status(app), app.clock, progress, wait)
    if hosts:
        cluster = surveys.with_hosts(app, cluster)
    if metrics_file:
        _write_metrics(metrics_file, metrics.render(cluster))
    show(common.output, tables.cluster_status(cluster), tables.status(cluster, everything=everything))
    if not check and wait is None:
        return
    if hint := attention.hint(cluster):
        say(f"hint: {hint}")
    if why := attention.summary(cluster.seen):
        say(f"needs attention: {why}")
        raise typer.Exit(FAILED)


def _write_metrics(path: Path, text: str) -> None:
    """Replace the metrics file in one step. Everybody can read it."""
    try:
        replace_file(path, text.encode(), 0o644)
    except OSError as err:
        raise OutputFailed(f"{path}: {err.strerror}") from err


@command("orchestrator unmanaged node-1 node-2")
def unmanaged(nodes: Nodes = None, *, common: Common) -> None:
    """List pods that no controller would bring back.

    Without arguments, all nodes are searched. For each pod: what a drain, a drain with --force, and the loss of the
    node would do. Both drains are those with --ignore-daemonsets.
    """
    app = application(common, patience_s=PATIENCE_S, dry_run=DryRun.CLIENT)
    names = NodeSelection(nodes=nodes).resolve(app) if nodes else ()
    pods = surveys.unmanaged_pods(app, names)
    show(common.output, tables.unmanaged_pods(pods), tables.unmanaged(pods))


@command("orchestrator doctor --for drain", "orchestrator doctor --for drain --roles | kubectl apply -f -")
def doctor(commands: For = None, roles: Roles = False, *, common: Common) -> None:
    """Check what is missing for the commands to work.

    Checks this machine, the kubeconfig and the cluster: versions, permissions, clocks, certificates, locks. Nothing is
    changed.

    Exits with 20 if a check failed, else with 0.
    """
    if roles:
        as_text = all_as_json if common.output is Output.JSON else all_as_yaml
        write(as_text(examination.roles(commands)))
        return
    app = application(common, patience_s=examination.PATIENCE_S)
    findings = examination.examine(app, examination.chosen(commands))
    show(common.output, tables.doctor_report(findings), tables.doctor(findings))
    if worst(findings) is Level.FAILED:
        raise typer.Exit(FAILED)
