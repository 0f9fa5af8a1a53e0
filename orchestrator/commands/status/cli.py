"""`status`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer
from msgspec.structs import replace

from orchestrator.cli.context import create_app, progress_sink
from orchestrator.cli.declare import command
from orchestrator.cli.fleet import FleetFlags, refuse_conflicting_options
from orchestrator.cli.metrics_file import MetricsFile, check_output_file
from orchestrator.cli.options import READ_ONLY_RETRY_TIMEOUT_S, Common
from orchestrator.cli.output import OutputFailed, say, show
from orchestrator.cli.roll_settings import roll_settings
from orchestrator.cluster.connection import Connection
from orchestrator.commands.status import attention, metrics
from orchestrator.commands.status import command as status_command
from orchestrator.commands.status import output as status_output
from orchestrator.commands.status.fleet import show_fleet
from orchestrator.commands.status.overview import StatusReport
from orchestrator.commands.status.schema import ClusterStatus
from orchestrator.commands.status.stopped_runs import stopped_since, without_leftover_lock
from orchestrator.commands.status.wait import wait_until_clear
from orchestrator.kube.durations import duration
from orchestrator.local.paths import replace_file
from orchestrator.messages.text import names
lazy from orchestrator.commands.status.probe import probe_lines, probe_nodes, probe_shapes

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
Probe = Annotated[
    bool,
    typer.Option("--probe", help="Also try each node with a temporary pod: its start, the network, DNS and Services."),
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
    exits={
        0: "The cluster was read",
        11: None,  # not listed in the help: an unreachable host does not fail this command
        FAILED: "With --check or --wait: something needs attention. With --probe: a probe failed, or none could run",
    },
)
def status(
    everything: All = False,
    check: Check = False,
    wait: Wait = None,
    hosts: Hosts = False,
    probe: Probe = False,
    metrics_file: MetricsFile = None,
    *,
    fleet_flags: FleetFlags,
    common: Common,
) -> None:
    """Show a summary of the cluster, and what needs attention.

    Covers nodes, versions, etcd, certificate expiry, the last backup, PDBs that block evictions, pods that are not
    ready, your health checks, and unfinished work such as a CA replacement.

    With -v, it also shows which applications run where, why a node is empty or unschedulable, and why pods run on
    control plane nodes.
    """
    if fleet_flags.given:  # --fleet or --contexts
        refuse_conflicting_options("--wait", "--hosts", "--probe", "--all", "--metrics-file")
        show_fleet(fleet_flags.clusters(common), common, check=check)
        return
    if metrics_file:
        check_output_file(metrics_file)
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S, quiet=wait is not None)
    checks = roll_settings().enabled_checks
    if wait is None:
        report = status_command.status(app, checks)
    else:
        # Retry connection errors from the first request on, because the API server may be restarting.
        # Accessing the session also fails at once if there is no kubeconfig.
        app.session.expects_api = True
        progress = progress_sink(common.log_format, live=False)
        report = wait_until_clear(lambda: status_command.status(app, checks), app.clock, progress, wait)
    if hosts:
        report = status_command.with_hosts(app, report)
    if metrics_file:
        samples = metrics.render(without_leftover_lock(report), stopped_since(app), app.session.ca_sha256)
        _write_metrics(metrics_file, samples)
    text = status_output.status(report, verbose=common.verbose, everything=everything, wide=common.wide)
    document = status_output.cluster_status(report)
    if probe:
        document, text = _with_probes(app, document, text)
    show(common.output, document, text, highlights=status_output.HIGHLIGHTS)
    _exit_on_problems(report, document, check=check or wait is not None)


def _exit_on_problems(report: StatusReport, document: ClusterStatus, *, check: bool) -> None:
    problems = []
    if failed := [each.node for each in document.probes if each.problem]:
        problems.append(f"the probe failed on {names(failed)}")
    elif document.probes and not any(each.passed for each in document.probes):
        problems.append("no node could be probed")
    if check:
        if hint := attention.hint(report):
            say(f"hint: {hint}")
        if summary := attention.summary(report.overview):
            problems.append(summary)
    if problems:
        say(f"needs attention: {'; '.join(problems)}")
        raise typer.Exit(FAILED)


def _with_probes(app: Connection, document: ClusterStatus, text: str) -> tuple[ClusterStatus, str]:
    results = probe_nodes(app)
    if any(result.failed for result in results.values()):
        # "Nothing needs attention" would contradict the failed probe.
        text = text.replace(status_output.ALL_CLEAR, "The API reports no problems.")
    return replace(document, probes=probe_shapes(results)), "\n".join([text, "", *probe_lines(results)])


def _write_metrics(path: Path, text: str) -> None:
    """Replace the metrics file atomically, and make it world-readable."""
    try:
        replace_file(path, text.encode(), 0o644)
    except OSError as err:
        raise OutputFailed(f"{path}: {err.strerror}") from err
