"""Prepare a Kubernetes upgrade: read the cluster and its hosts, run the preflight checks, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts.services import API_SERVER, ETCD, ClusterServices
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.cluster.unfinished.facts import UnfinishedState
from orchestrator.commands.upgrade.inputs import ConfirmKey, UpgradeInputs
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.prepare_kubeadm import prepare_kubeadm
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.services import command as services
from orchestrator.commands.upgrade.situation import select_hosts, survey_hosts
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.managed import check_kubeadm_upgrades
from orchestrator.maintenance.api_address.survey import find_address
from orchestrator.maintenance.findings import worst_first
from orchestrator.maintenance.host_updates.command import check_hosts, resolve_strategy
from orchestrator.maintenance.host_updates.options import RebootPolicy
from orchestrator.maintenance.rolling.command import read_safeguards
from orchestrator.maintenance.verification.earlier_runs import unfinished_run
from orchestrator.output.text import count

_REPORTED_AS_FINDINGS = (UnfinishedState.TRIAL, UnfinishedState.STRAY_MANIFEST)
_COMMANDS = {
    TrialPhase.NONE: "upgrade apply",
    TrialPhase.BEGIN: "upgrade apply --trial",
    TrialPhase.FINISH: "upgrade finish",
}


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
    check_kubeadm_upgrades(nodes)
    node_names = tuple(node.name for node in nodes)
    control_planes = [node.name for node in nodes if node.control_plane]
    requested = _requested_hosts(options, node_names, control_planes)
    if options.files and requested:  # the other names may be hosts that are not nodes, which are discovered later
        selected = tuple(name for name in node_names if name in requested)
    else:
        selected = select_hosts(node_names, requested)
    app.machines.add_nodes(nodes)
    refuse_unfinished(app.reader, _COMMANDS[options.trial], control_planes, nodes, as_findings=_REPORTED_AS_FINDINGS)

    # First, because other work on the hosts would change what the checks read.
    reboots = options.host_updates is not None and options.host_updates.policy is not RebootPolicy.NEVER
    rebooting = selected if reboots else ()
    host_findings = check_hosts(app, selected, options.accept, say, rebooting=rebooting, require_reachable=False)
    at_once = len(selected) if options.strategy == "all-at-once" else options.max_unavailable
    unfinished = unfinished_run("upgrade", app.session.server)
    safeguards = read_safeguards(app.reader, options.settings, nodes, max_unavailable=at_once, unfinished=unfinished)

    say(f"Checking {count(len(nodes), 'host')}")
    survey = survey_hosts(app, nodes)
    cluster_services = services.discover_services(app, survey, with_files=bool(options.files))
    inputs = UpgradeInputs(
        app=app, survey=survey, services=cluster_services, host_findings=host_findings, log=say, confirm_key=confirm_key
    )
    if options.skipped:
        non_nodes = _non_node_hosts(cluster_services, node_names)
        _check_hosts_exist(options.skipped, known=(*node_names, *non_nodes))
        if not options.nodes:  # --skip-node alone means all other hosts, even those that are not nodes
            requested += tuple(name for name in non_nodes if name not in options.skipped)
    resolved = replace(options, nodes=requested, safeguards=safeguards)
    if cluster_services.of(API_SERVER):
        return _prepare_services(inputs, resolved)
    return prepare_kubeadm(inputs, resolved, selected)


def _requested_hosts(options: UpgradeOptions, known: Sequence[str], control_planes: Sequence[str]) -> tuple[str, ...]:
    """Apply `--skip-node`, and add the control plane nodes that `upgrade finish` always includes. () means all."""
    if not options.nodes and not options.skipped:
        return ()
    nodes = [name for name in options.nodes or known if name not in options.skipped]
    if options.trial is TrialPhase.FINISH:
        if skipped := [name for name in control_planes if name in options.skipped]:
            raise BadUsage(
                f"cannot skip {', '.join(skipped)}: a trial has to end on all control plane nodes",
                remedy="use --skip-node only for workers",
            )
        nodes += control_planes
    if not nodes:
        raise BadUsage("--skip-node leaves no node to upgrade", remedy="skip fewer nodes")
    return tuple(dict.fromkeys(nodes))


def _check_hosts_exist(names: Sequence[str], *, known: tuple[str, ...]) -> None:
    select_hosts(known, names)  # raises BadUsage for an unknown name


def _non_node_hosts(cluster_services: ClusterServices, node_names: Sequence[str]) -> list[str]:
    """Return the hosts that the upgrade covers although they are not nodes, such as those of an external etcd."""
    if cluster_services.of(API_SERVER):
        hosts = [*cluster_services.hosts, *cluster_services.unreached]
    else:
        hosts = list(cluster_services.of(ETCD))
    return [name for name in dict.fromkeys(hosts) if name not in node_names]


def _prepare_services(inputs: UpgradeInputs, options: UpgradeOptions) -> PreparedUpgrade:
    """Prepare the upgrade of a cluster whose API servers are services."""
    if options.trial:
        raise Refused(
            "a trial requires kubeadm, but this cluster's API servers run as systemd services",
            remedy="upgrade without --trial",
        )
    app = inputs.app
    selected = [node.name for node in inputs.survey.nodes if not options.nodes or node.name in options.nodes]
    workers = [name for name in selected if name not in inputs.services.of(API_SERVER)]
    options, why = resolve_strategy(options, inputs.survey.nodes, len(workers))
    if len(servers := inputs.services.hosts_of(API_SERVER)) > 1:
        options = replace(options, api_address=find_address(app.reader, servers, app.session.server))
    upgrade = services.prepare(app, options, inputs.survey, inputs.services, inputs.host_findings, inputs.log)
    findings = worst_first([*upgrade.findings, *options.safeguards.findings_for(upgrade.plan)])
    return PreparedUpgrade(
        current=upgrade.current,
        hops=upgrade.path,
        findings=findings,
        blocking_findings=all_checks.blocking(findings, options.accept, upgrades=bool(upgrade.path or upgrade.etcd)),
        accepted=all_checks.waived(findings, options.accept),
        strategy=options.strategy,
        strategy_reason=why,
        plan=upgrade.plan,
        behind=upgrade.behind,
        services=upgrade.services,
        etcd=upgrade.etcd,
        api_address=options.api_address,
    )
