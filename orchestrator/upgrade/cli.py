"""`upgrade plan`, `upgrade apply`, `upgrade finish` and `upgrade rollback`."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Annotated, Any

import typer

from orchestrator.accepting import accepted_names
from orchestrator.cli import perform, run_metrics
from orchestrator.cli.context import application, attended
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.machine_flags import Files, HookTimeout, MachineFlags, Strategy, read_machines
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.options import Common, Output, Quiet, complete_nodes
from orchestrator.cli.output import discard, say, show
from orchestrator.cluster.connection import DryRun
from orchestrator.engine import runs
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.durations import duration
from orchestrator.node.replace.machines import check as check_machines
from orchestrator.operations import App
from orchestrator.steps.hooks import hook_command
from orchestrator.system import output as systems
from orchestrator.system.command import HostOptions
from orchestrator.system.facts import select
from orchestrator.system.plan import RebootPolicy
from orchestrator.upgrade import command as upgrades
from orchestrator.upgrade import output as report
from orchestrator.upgrade import plan as planner
from orchestrator.upgrade.options import HookCommand, UpgradeOptions
from orchestrator.upgrade.rollback import command as rollbacks
from orchestrator.upgrade.rollback.settings import SettingsChoice
from orchestrator.upgrade.signing_key.command import parse_fingerprint
from orchestrator.upgrade.trial.facts import TrialPhase
from orchestrator.upgrade.trial.output import WAYS_OUT
from orchestrator.upgrade.try_data.command import with_tried_data

To = Annotated[
    str,
    typer.Option("--to", metavar="VERSION", help="Minor or patch version, such as 1.37.", show_default="next minor"),
]
Nodes = Annotated[str, typer.Option("--nodes", metavar="NODE,…", help="Upgrade only these nodes.", show_default="all")]
Accept = Annotated[
    list[str] | None,
    typer.Option("--accept", metavar="CHECK", help="Ignore this failed preflight check. Can be repeated."),
]
WorkersWhen = Annotated[
    str, typer.Option("--workers", help="Over several minor versions, upgrade workers with each-hop, or last.")
]
MaxUnavailable = Annotated[int, typer.Option("--max-unavailable", min=1, help="Workers out of service at once.")]
PauseAfter = Annotated[
    str, typer.Option("--pause-after", help="Stop after first-control-plane, control-planes or first-worker.")
]
Renewal = Annotated[
    bool, typer.Option("--certificate-renewal/--no-certificate-renewal", help="Renew certificates, as kubeadm does.")
]
CloseConnections = Annotated[
    bool,
    typer.Option(
        "--close-connections/--no-close-connections", help="Close connections to a stopping API server or etcd."
    ),
]
KubeadmTimeout = Annotated[
    str, typer.Option("--kubeadm-timeout", metavar="DURATION", help="End kubeadm on a node after this time.")
]
Patches = Annotated[str, typer.Option("--patches", metavar="DIR", help="kubeadm's patches, a directory on nodes.")]
OsPackages = Annotated[
    str,
    typer.Option(
        "--os-packages",
        metavar="all|security|NAME,…",
        help="Also update these packages of the hosts, in the same drains.",
    ),
]
Reboot = Annotated[
    RebootPolicy | None,
    typer.Option(
        "--reboot", help="Reboot hosts, in the same drains.", show_default="if-required with --os-packages, else never"
    ),
]
Before = Annotated[str, typer.Option("--before-node", metavar="COMMAND", help="Run this before each node.")]
After = Annotated[str, typer.Option("--after-node", metavar="COMMAND", help="Run this after each node.")]
TryData = Annotated[
    bool, typer.Option("--try-data/--no-try-data", help="Have the new API server read a copy of the data first.")
]
TrustKey = Annotated[
    list[str] | None,
    typer.Option("--trust-key", metavar="FINGERPRINT", help="Accept this new signing key of the package repository."),
]
OnNode = Annotated[bool, typer.Option("--hooks-on-node", help="Run both commands on the node, as root.")]
OnTrial = Annotated[
    bool,
    typer.Option("--trial", help="Let the new control planes behave like the old version, until `upgrade finish`."),
]
Detour = Annotated[
    bool,
    typer.Option("--detour/--no-detour", help="In a trial, send clients of a restarting API server to another."),
]

#: kubeadm needs at least a minute for a control plane: a shorter limit is a typing error.
SHORTEST_KUBEADM_S = 60.0
#: Exit code of `upgrade plan` if findings forbid the upgrade.
REFUSED = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeFlags:
    """The options that `upgrade plan` and `upgrade apply` share."""

    to: To = ""
    files: Files = None
    nodes: Nodes = ""
    accept: Accept = None
    trust_key: TrustKey = None
    strategy: Strategy = "rolling"
    workers: WorkersWhen = "each-hop"
    max_unavailable: MaxUnavailable = 1
    pause_after: PauseAfter = ""
    os_packages: OsPackages = ""
    reboot: Reboot = None
    before_node: Before = ""
    after_node: After = ""
    hooks_on_node: OnNode = False
    hook_timeout: HookTimeout = "10m"
    certificate_renewal: Renewal = True
    close_connections: CloseConnections = True
    patches: Patches = ""
    kubeadm_timeout: KubeadmTimeout = "30m"


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishFlags(UpgradeFlags):
    """The options of `upgrade finish`."""

    to: Annotated[
        str, typer.Option("--to", metavar="VERSION", help="A later patch version.", show_default="that of the trial")
    ] = ""
    nodes: Annotated[
        str, typer.Option("--nodes", metavar="NODE,…", help="Upgrade only these workers.", show_default="all")
    ] = ""


@command("orchestrator upgrade plan --to 1.37 -o json", ssh=True)
def plan(
    *,
    flags: UpgradeFlags,
    trial: OnTrial = False,
    try_data: TryData = False,
    machines: MachineFlags,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Show the steps of an upgrade, and what prevents it. Nothing is changed.

    The exit code is 20 if something has to be fixed or accepted first, else 0. With --try-data, one control plane
    gets the images of the new version.
    """
    app = application(common, dry_run=DryRun.CLIENT)
    options = _options(app, flags, machines, drains, trial=trial)
    prepared = upgrades.prepare(app, options, say)
    if try_data:
        prepared = with_tried_data(app, prepared, options.accept, say, fetch=True)
    took = report.durations(runs.durations("upgrade"))
    text = "\n".join([*report.trial_lines(prepared, app.clock.wall()), report.table(prepared, took)])
    if prepared.work.targets:
        text += f"\n\n{systems.text(prepared.work, took)}"
    show(common.output, report.document(prepared, took), text)
    if prepared.unaccepted:
        if hint := _resume_hint(app):
            say(hint)
        raise typer.Exit(REFUSED)


@command("orchestrator upgrade apply --to 1.37 --max-unavailable 2", ssh=True, changes=True, window=True)
def apply(
    *,
    flags: UpgradeFlags,
    trial: OnTrial = False,
    detour: Detour = True,
    try_data: TryData = True,
    machines: MachineFlags,
    drains: DrainFlags,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """Upgrade Kubernetes: take a snapshot of etcd, then upgrade node after node.

    The preflight checks of `upgrade plan` run first. A failed check stops the upgrade before anything is changed,
    unless you accept it by name. If a node fails, the run stops: the last lines have the commands to continue or go
    back.

    With --trial, only the control planes are upgraded, and they behave like the old version. Then `upgrade rollback`
    goes back without a loss of data, and `upgrade finish` does the rest.
    """
    metadata = run_metrics.begin(metrics_file, common, command="upgrade apply")
    app = application(common, quiet=quiet)
    options = replace(_options(app, flags, machines, drains, trial=trial), detour=detour)
    _carry_out(app, options, common.output, metadata, try_data=try_data)


@command("orchestrator upgrade finish --dry-run", ssh=True, changes=True, window=True)
def finish(
    *,
    flags: FinishFlags,
    try_data: TryData = True,
    machines: MachineFlags,
    drains: DrainFlags,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """End the trial of `upgrade apply --trial`, and upgrade the rest.

    The control planes stop behaving like the old version. etcd, kubelets, kube-proxy and CoreDNS follow, with the
    checks and drains of `upgrade apply`. Afterwards there is no way back without a loss of data.
    """
    metadata = run_metrics.begin(metrics_file, common, command="upgrade finish")
    app = application(common, quiet=quiet)
    options = replace(read_options(app, flags, machines, drains), trial=TrialPhase.FINISH)
    _carry_out(app, options, common.output, metadata, try_data=try_data)


def _carry_out(
    app: App, options: UpgradeOptions, output: Output, metadata: Mapping[str, Any] | None, *, try_data: bool
) -> None:
    """Run the preflight checks, show the plan, and upgrade."""
    log = discard if app.settings.quiet else say
    prepared = upgrades.prepare(app, replace(options, confirm_key=_confirm_key if attended() else None), log)
    for line in report.trial_lines(prepared, app.clock.wall()):
        log(line)
    if prepared.trial and not prepared.phase:
        raise Refused(f"{prepared.findings[0].text}; nothing was changed", remedy=prepared.findings[0].remedy)
    if try_data and not prepared.unaccepted:
        prepared = with_tried_data(app, prepared, options.accept, log, fetch=app.settings.dry_run is DryRun.NONE)
    if prepared.unaccepted:
        why, remedy = report.refusal(prepared.unaccepted)
        if hint := _resume_hint(app):
            remedy = f"{hint}; for a new upgrade, {remedy}"
        raise Refused(why, remedy=remedy)
    if text := report.findings_text(prepared.findings, prepared.accepted):
        log(text)
    if prepared.why and prepared.hops:
        log(f"strategy {prepared.strategy}: {prepared.why}")
    if not prepared.hops:
        kubernetes = f"Kubernetes is at {prepared.current} already"
        log(
            report.nothing_to_do(prepared.current, prepared.behind)
            if prepared.work.idle and not prepared.etcd and not prepared.renews_keys
            else kubernetes
        )
    took = report.durations(runs.durations("upgrade"))
    if prepared.work.targets:
        log(systems.text(prepared.work, took))
    lines = report.waves(prepared.plan, took)
    short = "\n".join(["plan:", *lines]) + "\n" if lines else ""
    outcome = perform.run_plan(app, prepared.plan, short=short, metadata=metadata)
    on_trial = prepared.phase is TrialPhase.BEGIN and outcome.run
    perform.finish(
        app, outcome, output, "upgraded", text=f"the trial is on. To end it:\n{WAYS_OUT}" if on_trial else ""
    )


def _confirm_key(text: str) -> bool:
    """Ask on the terminal whether to trust a new signing key. `--yes` does not answer this."""
    sys.stderr.write(f"{text}\ntrust the new key? [y/N] ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _resume_hint(app: App) -> str:
    """Return how to continue an upgrade of this cluster that stopped; "" if there is none.

    In the middle of an upgrade, the preflight checks of another one find half of its changes.
    """
    run = runs.resumable("upgrade", app.session.server)
    return f"`orchestrator resume {run}` continues the upgrade that stopped" if run else ""


@command("orchestrator upgrade rollback node-1 --dry-run", "orchestrator upgrade rollback", ssh=True, changes=True)
def rollback(
    node: Annotated[
        str,
        typer.Argument(
            metavar="NODE",
            help="A control plane, or any host with services. In a trial, all control planes by default.",
            autocompletion=complete_nodes,
            show_default=False,
        ),
    ] = "",
    *,
    keep_settings: Annotated[
        bool | None,
        typer.Option(
            "--keep-settings/--old-settings",
            help="Keep today's flags and volumes of static pods, or restore those from before the upgrade.",
            show_default="keep; you must choose if the API server is down",
        ),
    ] = None,
    accept: Annotated[
        list[str] | None,
        typer.Option("--accept", metavar="CHECK", help="Skip a check that refused the rollback. Can be repeated."),
    ] = None,
    detour: Detour = True,
    drains: DrainFlags,
    common: Common,
) -> None:
    """Take a trial or a control plane back to the version before.

    Only the version changes: flags and volumes that were changed since the upgrade are kept, and listed.

    In a trial, the old static pods return; no pod is drained, and etcd keeps all data.

    Otherwise this restores the kubelet, the static pods that kubeadm kept, and kubeadm. Replaced files are kept. With a
    single member of etcd, an older etcd may need older data, without later changes: then you are asked first. If the
    only API server is down, run this on the machine that started the upgrade. Where the components are services, they
    are switched back to the programs that the upgrade kept.
    """
    accepted = _accepted(accept)
    accepted_names(accepted, rollbacks.ACCEPTABLE)
    choice = SettingsChoice(keep_settings, accepted, f"orchestrator upgrade rollback {node}".rstrip())
    app = application(common)
    timeout_s = duration(drains.drain_timeout, "--drain-timeout") or None
    back = rollbacks.prepare(
        app, node, flags=drain_params(drains), drain_timeout_s=timeout_s, detour=detour, choice=choice, say=say
    )
    for loss in back.losses:
        say(f"this will be lost: {loss}")
    perform.carry_out(app, back.plan, common.output, "rolled back")


def _options(
    app: App, flags: UpgradeFlags, machines: MachineFlags, drains: DrainFlags, *, trial: bool
) -> UpgradeOptions:
    """Return the options of `upgrade plan` and `upgrade apply`."""
    options = read_options(app, flags, machines, drains)
    if not trial:
        return options
    later = {
        "--nodes": options.nodes,
        "--os-packages" if flags.os_packages else "--reboot": options.hosts,
        f"--strategy {flags.strategy}": flags.strategy != "rolling",
        f"--pause-after {flags.pause_after}": flags.pause_after not in ("", "first-control-plane"),
    }
    if flag := next((name for name, given in later.items() if given), ""):
        raise BadUsage(
            f"{flag} does not go with --trial, which upgrades only the control planes",
            remedy="leave it out, and give it to `orchestrator upgrade finish` later",
        )
    return replace(options, trial=TrialPhase.BEGIN)


def read_options(app: App, flags: UpgradeFlags, machine_flags: MachineFlags, drains: DrainFlags) -> UpgradeOptions:
    """Check the flags, and return the options that they stand for. The cluster is not asked."""
    accept = _accepted(flags.accept)
    if "all" in (name.lower() for name in accept):
        text = 'invalid --accept "all": accept checks one by one'
        raise BadUsage(text, remedy="orchestrator upgrade plan    # lists them")
    planner.check(flags.strategy, flags.pause_after)
    machines = read_machines(machine_flags, flags.hook_timeout)
    check_machines(machines, flags.strategy, hooks=bool(flags.before_node or flags.after_node))
    options = [] if flags.certificate_renewal else ["--certificate-renewal=false"]
    options += [f"--patches={flags.patches}"] if flags.patches else []
    kubeadm_timeout_s = duration(flags.kubeadm_timeout, "--kubeadm-timeout")
    if kubeadm_timeout_s < SHORTEST_KUBEADM_S:
        text = f'--kubeadm-timeout "{flags.kubeadm_timeout}" is too short: kubeadm needs several minutes'
        raise BadUsage(text, remedy="use 5m or more, or the default of 30m")
    names = [n.strip().removeprefix("node/") for n in flags.nodes.split(",")]
    return UpgradeOptions(
        name=runs.plan_name("upgrade", app.clock.wall()),
        owner=app.owner,
        to=flags.to,
        files=tuple(flags.files or ()),
        nodes=tuple(dict.fromkeys(n for n in names if n)),
        accept=accept,
        trusted_keys=tuple(map(parse_fingerprint, flags.trust_key or ())),
        strategy=flags.strategy,
        workers=planner.workers_mode(flags.workers),
        max_unavailable=flags.max_unavailable,
        flags=drain_params(drains),
        drain_timeout_s=duration(drains.drain_timeout, "--drain-timeout") or None,
        pause_after=flags.pause_after,
        options=tuple(options),
        kubeadm_timeout_s=kubeadm_timeout_s,
        renews=flags.certificate_renewal,
        close_connections=flags.close_connections,
        hosts=_hosts(flags),
        before=_hook("--before-node", flags.before_node, flags),
        after=_hook("--after-node", flags.after_node, flags),
        machines=machines,
    )


def _accepted(values: list[str] | None) -> tuple[str, ...]:
    named = (name.strip() for text in values or () for name in text.split(","))
    return tuple(dict.fromkeys(name for name in named if name))


def _hosts(flags: UpgradeFlags) -> HostOptions | None:
    if not flags.os_packages and flags.reboot in (None, RebootPolicy.NEVER):
        return None
    selection = select(flags.os_packages) if flags.os_packages else None
    return HostOptions(selection=selection, policy=flags.reboot or RebootPolicy.IF_REQUIRED)


def _hook(option: str, text: str, flags: UpgradeFlags) -> HookCommand | None:
    if not text:
        return None
    try:
        argv = hook_command(text)
    except ValueError as err:
        raise BadUsage(f"{option}={text}: {err}", remedy="quote it as for a shell") from err
    timeout_s = duration(flags.hook_timeout, "--hook-timeout") or 600.0
    return HookCommand(argv, timeout_s, on_node=flags.hooks_on_node)
