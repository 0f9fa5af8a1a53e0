"""Turn the arguments of an upgrade into its options."""

from __future__ import annotations

import posixpath
from dataclasses import replace

from orchestrator.accepting import accepted_subjects
from orchestrator.cli.command_line import typed_arguments
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.hook_flags import read_hooks
from orchestrator.cli.machine_flags import MachineFlags, read_machines
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.roll_settings import canary_and_soak_s, roll_settings
from orchestrator.cli.upgrade_flags import UpgradeFlags
from orchestrator.commands.upgrade.options import (
    TrialPhase,
    UpgradeOptions,
    check_strategy_and_pause,
    parse_repository,
    workers_mode,
)
from orchestrator.commands.upgrade.signing_key.command import parse_fingerprint
from orchestrator.engine import runs
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.nodes.updates.facts import select
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy
from orchestrator.maintenance.rolling.provisioning import check as check_machines
from orchestrator.messages import suggest
from orchestrator.messages.text import bare_node_name
from orchestrator.operations import App

#: kubeadm needs at least a minute on a control plane node, so a shorter limit must be a typo.
MIN_KUBEADM_TIMEOUT_S = 60.0


def options_from_flags(
    app: App,
    flags: UpgradeFlags,
    selection: NodeSelection,
    machine_flags: MachineFlags,
    drains: DrainFlags,
    trial_phase: TrialPhase,
    *,
    redirect_api_clients: bool = True,
) -> UpgradeOptions:
    """Validate the flags and convert them to options. Only `--selector` needs the cluster."""
    accept = parse_accept("upgrade apply", flags.accept, runs_kubeadm=True)
    if "" in accepted_subjects(flags.accept, AT_RISK):  # given without =WORKLOAD, so it applies to all
        accept += (AT_RISK,)
    if "all" in (name.lower() for name in accept):
        text = 'invalid --accept "all": each check must be accepted by name'
        raise BadUsage(text, remedy=f"to list the failed checks: {suggest.orchestrator('upgrade plan')}")
    check_strategy_and_pause(flags.strategy, flags.pause_after)
    machines = read_machines(machine_flags, flags.hook_timeout)
    check_machines(machines, flags.strategy)
    kubeadm_timeout_s = duration(flags.kubeadm_timeout, "--kubeadm-timeout")
    if kubeadm_timeout_s < MIN_KUBEADM_TIMEOUT_S:
        text = f'--kubeadm-timeout "{flags.kubeadm_timeout}" is too short: kubeadm needs several minutes'
        raise BadUsage(text, remedy="use 5m or more, or the default of 30m")
    settings = roll_settings()
    canary, soak_s = canary_and_soak_s(settings, flags.canary, flags.soak)
    if trial_phase is TrialPhase.BEGIN:
        _refuse_flags_in_trial(flags, selection, soak_s)
        canary, soak_s = 0, 0.0  # their settings apply to the finish
    return UpgradeOptions(
        name=runs.plan_name("upgrade", app.clock.wall()),
        owner=app.owner,
        to=flags.to,
        files=tuple(flags.files or ()),
        accept=tuple(sorted(accept)),
        trusted_keys=tuple(map(parse_fingerprint, flags.trust_key or ())),
        repository=parse_repository(flags.repository),
        strategy=flags.strategy,
        workers=workers_mode(flags.workers),
        max_unavailable=flags.max_unavailable,
        canary=canary,
        soak_s=soak_s,
        drain_params=drain_params(drains),
        drain_timeout_s=duration(drains.drain_timeout, "--drain-timeout") or None,  # 0 means no limit
        pause_after=flags.pause_after,
        patches=posixpath.normpath(flags.patches) if flags.patches else "",
        keep_edits_requested=flags.keep_edits,
        explicit_flags=frozenset(argument.option for argument in typed_arguments()),
        kubeadm_timeout_s=kubeadm_timeout_s,
        renews_certificates=flags.certificate_renewal,
        close_connections=flags.close_connections,
        host_updates=_host_options(flags),
        hooks=read_hooks(flags),
        settings=settings,
        gate_s=settings.recovery_timeout_s or None,
        machines=machines,
        trial_phase=trial_phase,
        redirect_api_clients=redirect_api_clients,
        skipped=_node_names(selection.skip_nodes or []),
        nodes=_selected_names(app, flags, selection),  # last, so that mistakes show before the cluster is contacted
    )


def _refuse_flags_in_trial(flags: UpgradeFlags, selection: NodeSelection, soak_s: float) -> None:
    """Refuse the arguments that only apply once `upgrade finish` upgrades the nodes."""
    host_update_flag = "--os-packages" if flags.os_packages else "--reboot"
    node_only_arguments = [
        ("--nodes", bool(_node_names([flags.node_list]))),
        ("a node name", bool(selection.nodes)),
        ("--canary", bool(flags.canary)),
        ("--soak", bool(flags.soak and soak_s)),
        ("--selector", bool(selection.selector)),
        ("--skip-node", bool(selection.skip_nodes)),
        (host_update_flag, bool(_host_options(flags))),
        (f"--strategy {flags.strategy}", flags.strategy != "rolling"),
        (f"--pause-after {flags.pause_after}", flags.pause_after not in ("", "first-control-plane")),
    ]
    for argument, is_given in node_only_arguments:
        if is_given:
            raise BadUsage(
                f"{argument} cannot be used with --trial, which upgrades only the control plane",
                remedy=f"leave it out now, and pass it to `{suggest.orchestrator('upgrade finish')}` later",
            )


def _selected_names(app: App, flags: UpgradeFlags, selection: NodeSelection) -> tuple[str, ...]:
    """Return the selected nodes. Names are checked later, because they may be hosts that are not nodes."""
    if any(_is_blank(argument) for argument in selection.nodes or ()):
        # An unset shell variable must not turn the upgrade of one node into an upgrade of all.
        raise BadUsage("a node name is empty", remedy="pass node names, or none to upgrade all nodes")
    named = _node_names([*(selection.nodes or ()), flags.node_list])  # the arguments, and --nodes
    selection = replace(selection, nodes=list(named))
    selection.check(required=False)
    selection.refuse_empty_option()
    return selection.resolve(app) if selection.selector else named


def _is_blank(argument: str) -> bool:
    """Return whether an argument contains no name, such as "", `,` or `node/`."""
    return not _node_names([argument])


def _node_names(values: list[str]) -> tuple[str, ...]:
    """Split comma-separated names, and drop `node/` prefixes, empty names and duplicates."""
    names = (bare_node_name(name.strip()) for name in ",".join(values).split(","))
    return tuple(dict.fromkeys(name for name in names if name))


def _host_options(flags: UpgradeFlags) -> HostOptions | None:
    """Return the OS updates and reboots to do along with the upgrade; None if none were requested."""
    if not flags.os_packages and flags.reboot in (None, RebootPolicy.NEVER):
        return None
    selection = select(flags.os_packages) if flags.os_packages else None
    return HostOptions(selection=selection, policy=flags.reboot or RebootPolicy.IF_REQUIRED)
