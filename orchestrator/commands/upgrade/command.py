"""Prepare a Kubernetes upgrade: read the cluster and its hosts, run the preflight checks, and build the plan.

The control plane runs either as kubeadm's static pods or as systemd services. A systemd service, such as an external
etcd, may run on a host that is not a node, so the selection of hosts is only final once the services are discovered.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts.services import API_SERVER, ETCD, ClusterServices
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.cluster.unfinished.facts import UnfinishedState
from orchestrator.commands.upgrade.inputs import ConfirmKey, UpgradeInputs
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.prepare_kubeadm import prepare_kubeadm
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.services import command as systemd_upgrade
from orchestrator.commands.upgrade.situation import select_hosts, survey_hosts
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.managed import check_kubeadm_upgrades
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.nodes.updates.command import check_hosts, resolve_strategy
from orchestrator.maintenance.nodes.updates.options import RebootPolicy
from orchestrator.maintenance.preflight import Finding, worst_first
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.maintenance.runs.stored.earlier_runs import unfinished_run
from orchestrator.output.text import count

#: Unfinished work that the preflight reports, under names that scripts and `--accept` use.
_REPORTED_AS_FINDINGS = (UnfinishedState.TRIAL, UnfinishedState.STRAY_MANIFEST)
_COMMANDS = {
    TrialPhase.NONE: "upgrade apply",
    TrialPhase.BEGIN: "upgrade apply --trial",
    TrialPhase.FINISH: "upgrade finish",
}


@dataclass(frozen=True, slots=True)
class _RequestedHosts:
    """The hosts that the command line selects."""

    host_names: tuple[str, ...]  # as for `UpgradeOptions.nodes`: empty for all hosts
    node_names: tuple[str, ...]  # the Kubernetes nodes among them, always listed in full


def prepare(
    app: Connection, options: UpgradeOptions, say: Callable[[str], None], confirm_key: ConfirmKey | None = None
) -> PreparedUpgrade:
    """Run the preflight checks and build the plan, without changing anything.

    `confirm_key` asks the user about a new signing key; it is None without a terminal.

    An unreachable host is a finding. It is an error if the API, all control plane nodes or all selected nodes are
    unreachable.
    """
    say("Reading the cluster")
    if app.settings.dry_run is DryRun.NONE:
        app.check_not_locked()
    nodes = app.reader.nodes()  # workers are upgraded in this order
    check_kubeadm_upgrades(nodes)  # refuses a cluster that another tool manages
    node_names = tuple(node.name for node in nodes)
    control_planes = [node.name for node in nodes if node.control_plane]
    requested = _resolve_request(options, node_names, control_planes)
    app.machines.add_nodes(nodes)
    refuse_unfinished(
        app.reader, _COMMANDS[options.trial_phase], control_planes, nodes, reported_by_caller=_REPORTED_AS_FINDINGS
    )

    # This comes before the survey, which would otherwise read hosts that are still changing.
    host_findings = _wait_for_idle_hosts(app, requested.node_names, options, say)
    max_unavailable = len(requested.node_names) if options.strategy == "all-at-once" else options.max_unavailable
    earlier_run = unfinished_run("upgrade", app)
    safeguards = read_safeguards(
        app.reader, options.settings, nodes, max_unavailable=max_unavailable, unfinished=earlier_run
    )

    say(f"Checking {count(len(nodes), 'host')}")
    survey = survey_hosts(app, nodes)
    systemd_services = systemd_upgrade.discover_services(app, survey, with_files=bool(options.files))
    inputs = UpgradeInputs(
        app=app, survey=survey, services=systemd_services, host_findings=host_findings, log=say, confirm_key=confirm_key
    )
    selected_hosts = _final_selection(options, requested, node_names, systemd_services)
    resolved = replace(options, nodes=selected_hosts, safeguards=safeguards)
    if _api_servers_run_under_systemd(systemd_services):
        return _prepare_systemd_cluster(inputs, resolved)
    return prepare_kubeadm(inputs, resolved, requested.node_names)


def _wait_for_idle_hosts(
    app: Connection, nodes: Sequence[str], options: UpgradeOptions, say: Callable[[str], None]
) -> tuple[Finding, ...]:
    """Give other work on the hosts time to finish. Report what is still running, and what a reboot would break."""
    reboots = options.host_updates is not None and options.host_updates.policy is not RebootPolicy.NEVER
    return check_hosts(app, nodes, options.accept, say, rebooting=nodes if reboots else (), require_reachable=False)


def _resolve_request(
    options: UpgradeOptions, node_names: tuple[str, ...], control_planes: Sequence[str]
) -> _RequestedHosts:
    names = _requested_names(options, node_names, control_planes)
    if options.files and names:
        # --files also upgrades systemd services, such as an external etcd, whose hosts need not be nodes. Those are
        # discovered later, so reject no name yet.
        return _RequestedHosts(names, node_names=tuple(name for name in node_names if name in names))
    return _RequestedHosts(names, node_names=select_hosts(node_names, names))


def _requested_names(options: UpgradeOptions, known: Sequence[str], control_planes: Sequence[str]) -> tuple[str, ...]:
    """Apply `--skip-node`, and add the control plane nodes that `upgrade finish` always includes. () means all."""
    if not options.nodes and not options.skipped:
        return ()
    nodes = [name for name in options.nodes or known if name not in options.skipped]
    if options.trial_phase is TrialPhase.FINISH:
        if skipped := [name for name in control_planes if name in options.skipped]:
            raise BadUsage(
                f"cannot skip {', '.join(skipped)}: a trial has to end on all control plane nodes",
                remedy="use --skip-node only for workers",
            )
        nodes += control_planes
    if not nodes:
        raise BadUsage("--skip-node leaves no node to upgrade", remedy="skip fewer nodes")
    return tuple(dict.fromkeys(nodes))


def _final_selection(
    options: UpgradeOptions, requested: _RequestedHosts, all_nodes: Sequence[str], systemd_services: ClusterServices
) -> tuple[str, ...]:
    """Return the hosts to upgrade, now that those which are not nodes are known too. () means all."""
    if not options.skipped:
        return requested.host_names
    non_node_hosts = _non_node_hosts(systemd_services, all_nodes)
    _check_hosts_exist(options.skipped, known=(*all_nodes, *non_node_hosts))
    if options.nodes:
        return requested.host_names
    # On its own, `--skip-node` selects all other hosts, not only the other nodes.
    return requested.host_names + tuple(name for name in non_node_hosts if name not in options.skipped)


def _api_servers_run_under_systemd(systemd_services: ClusterServices) -> bool:
    return bool(systemd_services.units_by_host(API_SERVER))


def _check_hosts_exist(names: Sequence[str], *, known: tuple[str, ...]) -> None:
    select_hosts(known, names)  # raises BadUsage for an unknown name


def _non_node_hosts(systemd_services: ClusterServices, node_names: Sequence[str]) -> list[str]:
    """Return the hosts that the upgrade covers although they are not nodes, such as those of an external etcd."""
    if _api_servers_run_under_systemd(systemd_services):
        hosts = [*systemd_services.hosts, *systemd_services.unreached]
    else:
        hosts = list(systemd_services.units_by_host(ETCD))
    return [name for name in dict.fromkeys(hosts) if name not in node_names]


def _prepare_systemd_cluster(inputs: UpgradeInputs, options: UpgradeOptions) -> PreparedUpgrade:
    """Prepare the upgrade of a cluster whose API servers are systemd services instead of static pods."""
    if options.trial_phase is not TrialPhase.NONE:
        raise Refused(
            "a trial requires kubeadm, but this cluster's API servers run as systemd services",
            remedy="upgrade without --trial",
        )
    app = inputs.app
    selected = [node.name for node in inputs.survey.nodes if not options.nodes or node.name in options.nodes]
    systemd_api_hosts = inputs.services.units_by_host(API_SERVER).keys()
    workers = [name for name in selected if name not in systemd_api_hosts]
    options, why = resolve_strategy(options, inputs.survey.nodes, len(workers))
    all_api_hosts = inputs.services.hosts_of(API_SERVER)  # including those with a static pod
    if len(all_api_hosts) > 1:
        options = replace(options, api_address=find_address(app.reader, all_api_hosts, app.session.server))
    upgrade = systemd_upgrade.prepare(app, options, inputs.survey, inputs.services, inputs.host_findings, inputs.log)
    findings = worst_first([*upgrade.findings, *options.safeguards.findings_for(upgrade.plan)])
    return PreparedUpgrade(
        current=upgrade.current,
        hops=upgrade.path,
        findings=findings,
        blocking_findings=all_checks.blocking(
            findings, options.accept, has_new_version=bool(upgrade.path or upgrade.etcd_path)
        ),
        accepted=all_checks.accepted_with_findings(findings, options.accept),
        strategy=options.strategy,
        strategy_reason=why,
        plan=upgrade.plan,
        behind=upgrade.behind,
        services=upgrade.services,
        etcd=upgrade.etcd_path,
        api_address=options.api_address,
    )
