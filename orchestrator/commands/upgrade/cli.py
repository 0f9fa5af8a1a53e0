"""`upgrade plan`, `upgrade apply`, `upgrade finish` and `upgrade rollback`."""

from __future__ import annotations

import posixpath
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Annotated, Any

import typer

from orchestrator import suggest
from orchestrator.accepting import accepted_names, accepted_subjects
from orchestrator.cli import command_line, perform, run_metrics
from orchestrator.cli.context import application, attended
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.hook_flags import HookFlags, read_hooks
from orchestrator.cli.machine_flags import Files, MachineFlags, Strategy, read_machines
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import NODES, Accept, Common, Output, Quiet, complete_nodes
from orchestrator.cli.output import discard, say, show
from orchestrator.cli.roll_settings import roll_settings
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.upgrade import command as upgrades
from orchestrator.commands.upgrade import output as report
from orchestrator.commands.upgrade import result, summary
from orchestrator.commands.upgrade.fleet import show_fleet
from orchestrator.commands.upgrade.kept_flags import with_checked_flags
from orchestrator.commands.upgrade.managed import check_through_api
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions, check, workers_mode
from orchestrator.commands.upgrade.preflight.all_checks import accepted_checks
from orchestrator.commands.upgrade.preflight.edits import KEEP_EDITS
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.rollback import command as rollbacks
from orchestrator.commands.upgrade.rollback.settings import SettingsChoice
from orchestrator.commands.upgrade.signing_key.command import parse_fingerprint
from orchestrator.commands.upgrade.try_data.command import with_tried_data
from orchestrator.engine import runs
from orchestrator.errors import BadUsage, ManagedElsewhere, Refused
from orchestrator.kube.durations import duration
from orchestrator.maintenance.eviction.params import AT_RISK
from orchestrator.maintenance.findings import accept_flags, findings_text, refusal
from orchestrator.maintenance.rolling.durations import durations
from orchestrator.maintenance.rolling.machines import check as check_machines
from orchestrator.maintenance.system.facts import select
from orchestrator.maintenance.system.options import HostOptions, RebootPolicy
from orchestrator.operations import App, RunOutcome

VERSION, STRATEGY, OS, ADVANCED = "Version", "Strategy", "Operating system", "Advanced"

To = Annotated[
    str,
    typer.Option(
        "--to", metavar="VERSION", rich_help_panel=VERSION, show_default="the next minor version",
        help="The target version: 1.37 for its latest patch, or an exact one such as 1.37.2.",
    ),
]  # fmt: skip
OnTrial = Annotated[
    bool,
    typer.Option(
        "--trial", rich_help_panel=VERSION,
        help="Upgrade only the control plane, and have it emulate the old version, so that you can roll back without "
        "losing data.",
    ),
]  # fmt: skip
TryData = Annotated[
    bool,
    typer.Option(
        "--try-data/--no-try-data", rich_help_panel=VERSION,
        help="Check that the new API server can read a copy of the cluster's data.",
    ),
]  # fmt: skip
NodeList = Annotated[
    str,
    typer.Option("--nodes", metavar="NODE,…", hidden=True, rich_help_panel=NODES, help="The old way to name nodes."),
]
WorkersWhen = Annotated[
    str,
    typer.Option(
        "--workers", metavar="WHEN", rich_help_panel=STRATEGY,
        help="each-hop: upgrade workers at every minor version. last: only when the version skew policy requires it.",
    ),
]  # fmt: skip
MaxUnavailable = Annotated[
    int,
    typer.Option(
        "--max-unavailable", metavar="N", min=1, rich_help_panel=STRATEGY,
        help="How many workers to upgrade at the same time.",
    ),
]  # fmt: skip
PauseAfter = Annotated[
    str,
    typer.Option(
        "--pause-after", metavar="STAGE", rich_help_panel=STRATEGY,
        help="Pause after first-control-plane, control-planes or first-worker. Continue with `resume`.",
    ),
]  # fmt: skip
OsPackages = Annotated[
    str,
    typer.Option(
        "--os-packages", metavar="PACKAGES", rich_help_panel=OS,
        help="Also update OS packages while each node is drained: all, security, or a comma-separated list.",
    ),
]  # fmt: skip
Reboot = Annotated[
    RebootPolicy | None,
    typer.Option(
        "--reboot", metavar="WHEN", rich_help_panel=OS, show_default="if-required with --os-packages, otherwise never",
        help="Reboot each node while it is drained: always, if-required or never.",
    ),
]  # fmt: skip
TrustKey = Annotated[
    list[str] | None,
    typer.Option(
        "--trust-key", metavar="FINGERPRINT", rich_help_panel=ADVANCED,
        help="Trust this new signing key of the package repository.",
    ),
]  # fmt: skip
Renewal = Annotated[
    bool,
    typer.Option(
        "--certificate-renewal/--no-certificate-renewal", rich_help_panel=ADVANCED,
        help="Let kubeadm renew the control plane's certificates.",
    ),
]  # fmt: skip
CloseConnections = Annotated[
    bool,
    typer.Option(
        "--close-connections/--no-close-connections", rich_help_panel=ADVANCED,
        help="Close connections to an API server or etcd that is shutting down, so that clients reconnect sooner.",
    ),
]  # fmt: skip
KubeadmTimeout = Annotated[
    str,
    typer.Option(
        "--kubeadm-timeout", metavar="DURATION", rich_help_panel=ADVANCED, help="Time limit for kubeadm on each node."
    ),
]  # fmt: skip
Patches = Annotated[
    str,
    typer.Option(
        "--patches", metavar="DIR", rich_help_panel=ADVANCED, help="A directory on the nodes with kubeadm patches."
    ),
]  # fmt: skip
KeepEdits = Annotated[
    bool,
    typer.Option(
        KEEP_EDITS, rich_help_panel=VERSION,
        help="Keep manual edits of static pods, kubelet configurations and CoreDNS, which kubeadm would overwrite.",
    ),
]  # fmt: skip
Detour = Annotated[
    bool,
    typer.Option(
        "--detour/--no-detour", rich_help_panel=ADVANCED,
        help="In a trial, redirect the clients of a restarting API server to another one.",
    ),
]  # fmt: skip

#: kubeadm needs at least a minute on a control plane node, so a shorter limit must be a typo.
SHORTEST_KUBEADM_S = 60.0
#: The exit code of `upgrade plan` if findings block the upgrade.
REFUSED = 20
_EXITS = {4: "Paused by --pause-after or --window; the run can be resumed"}
#: Options of `upgrade plan` that only affect what it prints.
_DISPLAY_OPTIONS = frozenset({"--output", "--verbose", "--log-format"})


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeFlags(HookFlags):
    """The options that `upgrade plan` and `upgrade apply` share."""

    accept: Accept = None
    to: To = ""
    keep_edits: KeepEdits = False
    node_list: NodeList = ""
    strategy: Strategy = "rolling"
    workers: WorkersWhen = "each-hop"
    max_unavailable: MaxUnavailable = 1
    pause_after: PauseAfter = ""
    os_packages: OsPackages = ""
    reboot: Reboot = None
    files: Files = None
    trust_key: TrustKey = None
    certificate_renewal: Renewal = True
    close_connections: CloseConnections = True
    patches: Patches = ""
    kubeadm_timeout: KubeadmTimeout = "30m"


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishFlags(UpgradeFlags):
    """The options of `upgrade finish`."""

    to: Annotated[
        str,
        typer.Option(
            "--to", metavar="VERSION", rich_help_panel=VERSION, show_default="the trial's version",
            help="A later patch of the trial's minor version.",
        ),
    ] = ""  # fmt: skip


@command(
    "orchestrator upgrade plan",
    "orchestrator upgrade plan --to 1.37 --try-data -v",
    "orchestrator upgrade plan --to 1.37 -o json",
    ssh=True,
    exits={0: "Ready to upgrade, or nothing to do", 20: "A preflight check blocks the upgrade"},
)
def plan(
    *,
    flags: UpgradeFlags,
    selection: NodeSelection,
    trial: OnTrial = False,
    try_data: TryData = False,
    machines: MachineFlags,
    drains: DrainFlags,
    several: FleetFlags,
    common: Common,
) -> None:
    """Run the preflight checks, and show what an upgrade would do.

    This changes nothing, except that --try-data pulls the new images to one control plane node. It accepts the options
    of `upgrade apply`, and plans for all nodes unless you select some.

    On a cluster that another tool upgrades, such as EKS or k3s, it runs the checks that only need the API.
    """
    if several.given:
        show_fleet(several.clusters(common), common)
        return
    app = application(common, dry_run=DryRun.CLIENT)
    options = _options(app, flags, selection, machines, drains, trial=trial)
    try:
        prepared = upgrades.prepare(app, options, say)
    except ManagedElsewhere:
        checked = check_through_api(app, options)
        show(common.output, checked.document(), checked.text(verbose=common.verbose))
        raise
    if try_data:
        prepared = with_tried_data(app, prepared, options.accept, say, fetch=True)
        prepared = with_checked_flags(app.reader, prepared, options.accept)
    took = durations(runs.durations("upgrade"))
    text = summary.plan_screen(
        prepared, took, app.cluster_label, _apply_command(prepared, options), app.clock.wall(), verbose=common.verbose
    )
    if common.output.for_people:
        say("")
    show(common.output, report.document(prepared, took), text)
    if prepared.unaccepted:
        if hint := _resume_hint(app):
            say(hint)
        raise typer.Exit(REFUSED)


def _typed_arguments() -> Sequence[command_line.Argument]:
    line = command_line.process.line
    return line.typed.arguments if line and line.typed else ()


def _apply_command(prepared: PreparedUpgrade, options: UpgradeOptions) -> suggest.Suggestion:
    """Return the `upgrade apply` that carries out this plan: with the same options, and pinned to its version."""
    typed = _typed_arguments()
    words = [word for argument in typed if argument.option not in _DISPLAY_OPTIONS for word in argument.words]
    if prepared.hops and not options.to:
        words += ["--to", str(prepared.hops[-1].to).removeprefix("v")]
    return suggest.orchestrator("upgrade apply", *words)


@command(
    "orchestrator upgrade apply --to 1.37",
    "orchestrator upgrade apply --to 1.37 --max-unavailable 2 --skip-node gpu-1",
    "orchestrator upgrade apply --to 1.37 cp-1 cp-2 cp-3",
    "orchestrator upgrade apply --trial",
    ssh=True,
    changes=True,
    window=True,
    exits=_EXITS,
)
def apply(
    *,
    flags: UpgradeFlags,
    selection: NodeSelection,
    trial: OnTrial = False,
    detour: Detour = True,
    try_data: TryData = True,
    machines: MachineFlags,
    drains: DrainFlags,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """Upgrade Kubernetes: back up etcd, then upgrade the control plane nodes and the workers.

    All nodes are upgraded unless you select some. The preflight checks of `upgrade plan` run first, and an error stops
    the upgrade before anything is changed. If a step fails later, the run stops and prints the commands to resume or
    roll back.

    End a trial (--trial) with `upgrade finish` or `upgrade rollback`.
    """
    metadata = run_metrics.begin(metrics_file, common, command="upgrade apply")
    app = application(common, quiet=quiet)
    options = replace(_options(app, flags, selection, machines, drains, trial=trial), detour=detour)
    _upgrade(app, options, common.output, metadata, try_data=try_data)


@command(
    "orchestrator upgrade finish",
    "orchestrator upgrade finish --max-unavailable 2 --dry-run",
    ssh=True,
    changes=True,
    window=True,
    exits=_EXITS,
)
def finish(
    *,
    flags: FinishFlags,
    selection: NodeSelection,
    try_data: TryData = True,
    machines: MachineFlags,
    drains: DrainFlags,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """End a trial (`upgrade apply --trial`) and complete the upgrade.

    The control plane stops emulating the old version. Then etcd, the kubelets, kube-proxy and CoreDNS are upgraded as
    in `upgrade apply`. After that, you can no longer roll back without losing data.

    The trial's options apply again, such as --keep-edits and --patches. Node selection applies only to workers: all
    control plane nodes are always upgraded.
    """
    metadata = run_metrics.begin(metrics_file, common, command="upgrade finish")
    app = application(common, quiet=quiet)
    options = _select_nodes(app, read_options(app, flags, machines, drains), selection)
    _upgrade(app, replace(options, trial=TrialPhase.FINISH), common.output, metadata, try_data=try_data)


def _upgrade(
    app: App, options: UpgradeOptions, output: Output, metadata: Mapping[str, Any] | None, *, try_data: bool
) -> None:
    """Run the preflight checks, ask for confirmation, and upgrade."""
    log = discard if app.settings.quiet else say
    verbose, dry_run = app.settings.verbose, app.settings.dry_run is not DryRun.NONE
    prepared = upgrades.prepare(app, options, log, _confirm_key if attended() else None)
    for line in summary.trial_status(prepared, app.clock.wall()):
        log(line)
    if prepared.blocked_by_trial:
        raise Refused(f"{prepared.findings[0].text}; nothing was changed", remedy=prepared.findings[0].remedy)
    if try_data and not prepared.unaccepted:
        prepared = with_tried_data(app, prepared, options.accept, log, fetch=not dry_run)
        prepared = with_checked_flags(app.reader, prepared, options.accept)
    if prepared.unaccepted:
        raise _refusal(app, prepared)
    if text := findings_text(prepared.findings, prepared.accepted, verbose=verbose):
        log(f"\n{text}")
    if prepared.idle:
        log(summary.nothing_to_do(prepared))
        overview = ""
    else:
        took = durations(runs.durations("upgrade"))
        overview = f"\n{summary.confirmation(prepared, took, app.cluster_label, verbose=verbose)}\n"
    if overview and dry_run:
        log(overview)
    stored = {**(metadata or {}), result.FROM_VERSION: str(prepared.current)}
    outcome = perform.run_plan(app, prepared.plan, summary=overview, metadata=stored)
    perform.finish(app, outcome, output, "upgraded", table=_last_lines(app, outcome))


def _refusal(app: App, prepared: PreparedUpgrade) -> Refused:
    why, remedy = refusal(prepared.unaccepted)
    flags = accept_flags(prepared.unaccepted)
    if prepared.loses_edits:
        remedy, flags = "to keep the edits, upgrade with this command:", (KEEP_EDITS,)
    elif flags:
        remedy = "fix the problems above, or upgrade anyway with this command:"
    if hint := _resume_hint(app):
        remedy = f"{hint}\nto start a new upgrade instead, {remedy}"
    return Refused(why, remedy=remedy, with_flags=flags)


def _last_lines(app: App, outcome: RunOutcome) -> str:
    return result.last_lines(outcome.run, app.cluster_label, app.reader) if outcome.run else ""


def after_resume(app: App, outcome: RunOutcome, *, shown: bool) -> tuple[dict[str, Any], str, int]:
    """Return what `resume` adds to its result: no JSON fields, the last lines, and exit code 0."""
    return {}, _last_lines(app, outcome) if shown else "", 0


def _confirm_key(text: str) -> bool:
    """Ask on the terminal whether to trust a new signing key. `--yes` does not answer this."""
    sys.stderr.write(f"{text}\nTrust the new key? [y/N] ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _resume_hint(app: App) -> str:
    """Return how to resume a stopped upgrade of this cluster; "" if there is none.

    The preflight checks of a new upgrade would trip over the half-finished one.
    """
    run = runs.resumable("upgrade", app.session.server)
    return f"an earlier upgrade has not finished; to continue it: {suggest.orchestrator('resume', run)}" if run else ""


@command(
    "orchestrator upgrade rollback",
    "orchestrator upgrade rollback cp-1 --dry-run",
    "orchestrator upgrade rollback cp-1 --old-settings",
    ssh=True,
    changes=True,
)
def rollback(
    node: Annotated[
        str,
        typer.Argument(
            metavar="NODE",
            help="A control plane node, or a host with systemd services. Omit it to roll back a whole trial.",
            autocompletion=complete_nodes,
            show_default=False,
        ),
    ] = "",
    *,
    keep_settings: Annotated[
        bool | None,
        typer.Option(
            "--keep-settings/--old-settings",
            help="Keep the static pods' current flags and volumes, or restore those from before the upgrade.",
            show_default="keep; you must choose if the API server is down",
        ),
    ] = None,
    accept: Accept = None,
    drains: DrainFlags,
    hooks: HookFlags,
    detour: Detour = True,
    common: Common,
) -> None:
    """Roll back a trial, or one control plane node, to the previous version.

    Only the version changes. Flags and volumes that you have changed since the upgrade are listed and kept.

    Rolling back a trial restores the old static pods. No node is drained, and no data is lost.

    Otherwise, this restores the node's kubelet, static pods and kubeadm. With a single etcd member, the older etcd may
    need its old data, so later changes are lost; you are asked first. If the only API server is down, run this on the
    machine that started the upgrade.
    """
    accepted = accepted_names(accept, rollbacks.ACCEPTABLE, limited=(AT_RISK,))
    choice = SettingsChoice(keep_settings, accepted, node)
    app = application(common)
    timeout_s = duration(drains.drain_timeout, "--drain-timeout") or None
    prepared = rollbacks.prepare(
        app,
        node,
        flags=drain_params(drains),
        drain_timeout_s=timeout_s,
        detour=detour if any(argument.option == "--detour" for argument in _typed_arguments()) else None,
        hooks=read_hooks(hooks),
        choice=choice,
        say=say,
    )
    overview = f"\n{summary.rollback_confirmation(prepared, app.cluster_label, accepted)}\n"
    if app.settings.dry_run is not DryRun.NONE:
        say(overview)
    outcome = perform.run_plan(app, prepared.plan, summary=overview)
    perform.finish(app, outcome, common.output, "rolled back", table=_last_lines(app, outcome))


def _options(
    app: App, flags: UpgradeFlags, selection: NodeSelection, machines: MachineFlags, drains: DrainFlags, *, trial: bool
) -> UpgradeOptions:
    """Return the options of `upgrade plan` and `upgrade apply`."""
    options = read_options(app, flags, machines, drains)
    if not trial:
        return _select_nodes(app, options, selection)
    only_for_finish = {
        "--nodes": options.nodes,
        "a node name": selection.nodes,
        "--selector": selection.selector,
        "--skip-node": selection.skip_nodes,
        "--os-packages" if flags.os_packages else "--reboot": options.hosts,
        f"--strategy {flags.strategy}": flags.strategy != "rolling",
        f"--pause-after {flags.pause_after}": flags.pause_after not in ("", "first-control-plane"),
    }
    if flag := next((name for name, given in only_for_finish.items() if given), ""):
        raise BadUsage(
            f"{flag} cannot be used with --trial, which upgrades only the control plane",
            remedy=f"leave it out now, and pass it to `{suggest.orchestrator('upgrade finish')}` later",
        )
    return replace(options, trial=TrialPhase.BEGIN)


def _select_nodes(app: App, options: UpgradeOptions, selection: NodeSelection) -> UpgradeOptions:
    """Add the node selection. Names are checked later, because they may be hosts that are not nodes."""
    if not all(_node_names([text]) for text in selection.nodes or ()):
        # An unset shell variable must not turn the upgrade of one node into an upgrade of all.
        raise BadUsage("a node name is empty", remedy="pass node names, or none to upgrade all nodes")
    named = _node_names([*(selection.nodes or ()), *options.nodes])
    replace(selection, nodes=list(named)).check(required=False)
    nodes = selection.resolve(app) if selection.selector else named
    return replace(options, nodes=nodes, skipped=_node_names(selection.skip_nodes or []))


def _node_names(values: list[str]) -> tuple[str, ...]:
    names = (name.strip().removeprefix("node/") for value in values for name in value.split(","))
    return tuple(dict.fromkeys(name for name in names if name))


def read_options(app: App, flags: UpgradeFlags, machine_flags: MachineFlags, drains: DrainFlags) -> UpgradeOptions:
    """Validate the flags and convert them to options, without contacting the cluster."""
    accept = accepted_checks(flags.accept)
    if "" in accepted_subjects(flags.accept, AT_RISK):
        accept += (AT_RISK,)
    if "all" in (name.lower() for name in accept):
        text = 'invalid --accept "all": each check must be accepted by name'
        raise BadUsage(text, remedy=f"to list the failed checks: {suggest.orchestrator('upgrade plan')}")
    check(flags.strategy, flags.pause_after)
    machines = read_machines(machine_flags, flags.hook_timeout)
    check_machines(machines, flags.strategy)
    kubeadm_timeout_s = duration(flags.kubeadm_timeout, "--kubeadm-timeout")
    if kubeadm_timeout_s < SHORTEST_KUBEADM_S:
        text = f'--kubeadm-timeout "{flags.kubeadm_timeout}" is too short: kubeadm needs several minutes'
        raise BadUsage(text, remedy="use 5m or more, or the default of 30m")
    return UpgradeOptions(
        name=runs.plan_name("upgrade", app.clock.wall()),
        owner=app.owner,
        to=flags.to,
        files=tuple(flags.files or ()),
        nodes=_node_names([flags.node_list]),
        accept=accept,
        trusted_keys=tuple(map(parse_fingerprint, flags.trust_key or ())),
        strategy=flags.strategy,
        workers=workers_mode(flags.workers),
        max_unavailable=flags.max_unavailable,
        flags=drain_params(drains),
        drain_timeout_s=duration(drains.drain_timeout, "--drain-timeout") or None,
        pause_after=flags.pause_after,
        patches=posixpath.normpath(flags.patches) if flags.patches else "",
        keep_edits=flags.keep_edits,
        typed=frozenset(argument.option for argument in _typed_arguments()),
        kubeadm_timeout_s=kubeadm_timeout_s,
        renews=flags.certificate_renewal,
        close_connections=flags.close_connections,
        hosts=_hosts(flags),
        hooks=read_hooks(flags),
        settings=roll_settings(),
        machines=machines,
    )


def _hosts(flags: UpgradeFlags) -> HostOptions | None:
    if not flags.os_packages and flags.reboot in (None, RebootPolicy.NEVER):
        return None
    selection = select(flags.os_packages) if flags.os_packages else None
    return HostOptions(selection=selection, policy=flags.reboot or RebootPolicy.IF_REQUIRED)
