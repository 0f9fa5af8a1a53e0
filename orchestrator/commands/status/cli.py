"""`status`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli.context import application, sink
from orchestrator.cli.declare import command
from orchestrator.cli.fleet import FleetFlags, refuse_with_fleet
from orchestrator.cli.metrics_file import MetricsFile, check_output_file
from orchestrator.cli.options import PATIENCE_S, Common
from orchestrator.cli.output import OutputFailed, say, show
from orchestrator.cli.roll_settings import roll_settings
from orchestrator.commands.status import attention, metrics
from orchestrator.commands.status import command as surveys
from orchestrator.commands.status import output as tables
from orchestrator.commands.status.fleet import show_fleet
from orchestrator.commands.status.wait import wait_until_clear
from orchestrator.kube.durations import duration
from orchestrator.paths import replace_file

_MONITORING = "CI and monitoring"

All = Annotated[bool, typer.Option("--all", "-A", help="Like -v, without a limit on the number of rows.")]
Check = Annotated[
    bool, typer.Option("--check", rich_help_panel=_MONITORING, help="Exit with code 20 if anything needs attention.")
]
Wait = Annotated[
    float | None,
    typer.Option(
        "--wait",
        metavar="DURATION",
        rich_help_panel=_MONITORING,
        help="Wait up to this long until nothing needs attention. Implies --check.",
        parser=lambda text: duration(text, "--wait"),  # parsed here, so that a playbook fails before its first step
    ),
]
Hosts = Annotated[
    bool,
    typer.Option("--hosts", help="Also check each host for pending reboots, unfinished work and stray etcd members."),
]

#: The exit code of `status --check` if something needs attention.
FAILED = 20


@command(
    "orchestrator status",
    "orchestrator status -v",
    "orchestrator status --wait 10m",
    "orchestrator status --contexts staging,prod",
    "orchestrator status --metrics-file /var/lib/node_exporter/status.prom",
    ssh=True,
    exits={0: "The cluster was read", 11: None, FAILED: "With --check or --wait: something needs attention"},
)
def status(
    everything: All = False,
    check: Check = False,
    wait: Wait = None,
    hosts: Hosts = False,
    metrics_file: MetricsFile = None,
    *,
    several: FleetFlags,
    common: Common,
) -> None:
    """Show a summary of the cluster, and what needs attention.

    Covers nodes, versions, etcd, certificate expiry, the last backup, PDBs that block evictions, pods that are not
    ready, your health checks, and unfinished work such as a CA replacement.

    With -v, it also shows which applications run where, why a node is empty or unschedulable, and why pods run on
    control plane nodes.
    """
    if several.given:
        refuse_with_fleet("--wait", "--hosts", "--all", "--metrics-file")
        show_fleet(several.clusters(common), common, check=check)
        return
    if metrics_file:
        check_output_file(metrics_file)
    app = application(common, patience_s=PATIENCE_S, quiet=wait is not None)
    checks = roll_settings().enabled_checks
    if wait is None:
        cluster = surveys.status(app, checks)
    else:
        # This fails without a kubeconfig. A server that is down is expected back, so each attempt gets its full time.
        app.session.answered = True
        progress = sink(common.log_format, live=False)
        cluster = wait_until_clear(lambda: surveys.status(app, checks), app.clock, progress, wait)
    if hosts:
        cluster = surveys.with_hosts(app, cluster)
    if metrics_file:
        _write_metrics(metrics_file, metrics.render(cluster))
    text = tables.status(cluster, verbose=common.verbose, everything=everything, wide=common.wide)
    show(common.output, tables.cluster_status(cluster), text)
    if not check and wait is None:
        return
    if hint := attention.hint(cluster):
        say(f"hint: {hint}")
    if why := attention.summary(cluster.seen):
        say(f"needs attention: {why}")
        raise typer.Exit(FAILED)


def _write_metrics(path: Path, text: str) -> None:
    """Replace the metrics file atomically, and make it world-readable."""
    try:
        replace_file(path, text.encode(), 0o644)
    except OSError as err:
        raise OutputFailed(f"{path}: {err.strerror}") from err
