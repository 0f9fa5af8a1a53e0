"""Read the facts of every upgrade, and those of services. Each function returns the facts with its additions."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import HostFacts, parse_api, parse_clock, parse_host
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.facts.services import API_SERVER, ETCD
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.cluster.unfinished.facts import UnfinishedState
from orchestrator.commands.upgrade import selection
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import migrations
from orchestrator.commands.upgrade.preflight.services import hosts_to_check_for_stale_members
from orchestrator.commands.upgrade.read_membership import survey_membership
from orchestrator.commands.upgrade.services.plan import planned_switches
from orchestrator.commands.upgrade.services.survey import check_all_flags, discover_services, has_only_unversioned
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiForbidden, OrchestratorError
from orchestrator.formats.decoding import convert
from orchestrator.kube.managed import check_kubeadm_upgrades
from orchestrator.kube.metrics import requested_deprecated_apis
from orchestrator.kube.model import FieldManagerUse, Node
from orchestrator.kube.selectors import Selector
from orchestrator.kube.versions import Version
from orchestrator.kube.wirescheduling import NodeAffinity
from orchestrator.maintenance.drain.forecast.survey import survey_plan
from orchestrator.maintenance.drain.rules.classification import classify_pods
from orchestrator.maintenance.drain.rules.filters import PodAction
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.etcd.disk_check import slow_disk_findings
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.nodes.updates.command import check_hosts
from orchestrator.maintenance.nodes.updates.options import RebootPolicy
from orchestrator.maintenance.preflight import Finding
from orchestrator.maintenance.rolling import strategy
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


def read_cluster(app: Connection, options: UpgradeOptions, say: Callable[[str], None]) -> UpgradeFacts:
    """Read the nodes, their hosts, and the systemd services. Raise if no upgrade can start on this cluster."""
    say("Reading the cluster")
    if app.settings.dry_run is DryRun.NONE:
        app.check_not_locked()
    nodes = app.reader.nodes()  # workers are upgraded in this order
    check_kubeadm_upgrades(nodes)  # refuses a cluster that another tool manages
    selected = selection.selected_nodes(options, nodes)
    app.machines.add_nodes(nodes)
    control_planes = [node.name for node in nodes if node.control_plane]
    refuse_unfinished(
        app.reader, _COMMANDS[options.trial_phase], control_planes, nodes, reported_by_caller=_REPORTED_AS_FINDINGS
    )

    # This comes first, so that no facts are read from hosts that are still changing.
    host_findings = _wait_for_idle_hosts(app, selected, options, say)
    max_unavailable = len(selected) if options.strategy == "all-at-once" else options.max_unavailable
    earlier_run = unfinished_run("upgrade", app)
    safeguards = read_safeguards(
        app.reader, options.settings, nodes, max_unavailable=max_unavailable, unfinished=earlier_run
    )
    facts = UpgradeFacts(
        nodes=nodes, upgrading=selected, strategy=options.strategy, safeguards=safeguards, survey_findings=host_findings
    )

    say(f"Checking {count(len(nodes), 'host')}")
    facts = _read_hosts(app, facts)
    services = discover_services(app, facts, with_files=bool(options.files))
    return replace(facts, services=services, selected_hosts=selection.selected_hosts(options, nodes, services))


def _wait_for_idle_hosts(
    app: Connection, nodes: Sequence[str], options: UpgradeOptions, say: Callable[[str], None]
) -> tuple[Finding, ...]:
    """Give other work on the hosts time to finish. Report what is still running, and what a reboot would break."""
    reboots = options.host_updates is not None and options.host_updates.policy is not RebootPolicy.NEVER
    return check_hosts(app, nodes, options.accept, say, rebooting=nodes if reboots else (), require_reachable=False)


def _read_hosts(app: Connection, facts: UpgradeFacts) -> UpgradeFacts:
    def read(node: Node) -> tuple[HostFacts, float]:
        host = parse_host(node.name, app.reader.ask(node.name, queries.EXAMINE))
        return replace(host, layout=app.reader.layout(node.name)), _read_clock(app, node.name)

    hosts: dict[str, HostFacts] = {}
    clocks: dict[str, float] = {}
    unreachable = {}
    for outcome in attempt_all(facts.nodes, read):
        name = outcome.item.name
        if outcome.value:
            hosts[name], clocks[name] = outcome.value
        if outcome.error:
            unreachable[name] = outcome.error
    return replace(facts, hosts=hosts, clocks=clocks, unreachable=unreachable)


def _read_clock(app: Connection, host: str) -> float:
    """Return how far a host's clock is ahead. The connection must already be open, to keep latency low."""
    before = app.clock.wall()
    answer = app.reader.ask(host, queries.CLOCK)
    return parse_clock(host, answer, (before, app.clock.wall()))


def choose_strategy(app: Connection, options: UpgradeOptions, facts: UpgradeFacts) -> UpgradeFacts:
    """Decide how workers are upgraded, and find out how clients reach the API while one of its servers restarts."""
    if facts.uses_kubeadm:
        non_workers = api_hosts = facts.control_planes
    else:
        non_workers = tuple(facts.services.units_by_host(API_SERVER))
        api_hosts = facts.services.hosts_of(API_SERVER)  # including those with a static pod
    worker_count = sum(1 for name in facts.upgrading if name not in non_workers)
    schedulable = sum(1 for node in facts.nodes if not node.unschedulable and not node.taints)
    chosen, why = strategy.choose_strategy(options.strategy, worker_count, schedulable, machines=bool(options.machines))
    address = find_address(app.reader, api_hosts, app.session.server) if len(api_hosts) > 1 else None
    return replace(facts, worker_count=worker_count, strategy=chosen, strategy_reason=why, api_address=address)


def read_api_and_workloads(app: Connection, facts: UpgradeFacts, plan: Plan) -> UpgradeFacts:
    """Read the health of the API servers, what the plan's drains would do, and who uses removed APIs."""
    reader = app.reader
    now = app.clock.wall()
    target = facts.target
    api_hosts = [host.node for host in facts.control_plane_hosts] if facts.uses_kubeadm else facts.control_planes
    refused_pods = {}
    for step in plan.steps_of(DrainParams):
        pods = classify_pods(reader, step.node, step.params, now)
        refused = pods.having(PodAction.REFUSE)
        # With `--wait-for-jobs`, the pods in `pods.jobs` finish before the drain, so they do not block it.
        refused_pods[step.node] = {each.pod.key: each.reasons for each in refused if each.pod.key not in pods.jobs}
    drains = survey_plan(reader, plan, now)
    facts = replace(
        facts,
        now=now,
        api_problems=run_all(api_hosts, partial(_api_problem, reader)),
        pods=drains.facts.pods,
        budgets=drains.facts.budgets,
        # The forecast can do without workloads, but health checks cannot: read them again to raise the error.
        workloads=reader.workloads() if "workloads" in drains.facts.unread else drains.facts.workloads,
        forecast=drains.forecast,
        refused_pods=refused_pods,
        deprecated_requests=_deprecated_apis(reader, api_hosts),
        removed_api_uses=_removed_api_uses(reader, facts.current, target) if target else (),
        unreadable_objects=_unreadable_objects(reader, facts.current, target) if target else (),
    )
    return read_migrations(reader, facts)


def read_migrations(reader: ClusterReader, facts: UpgradeFacts) -> UpgradeFacts:
    """Read the DaemonSets' affinities, the PodSecurityPolicies and the volumes, if the upgrade affects them."""
    if migrations.reaches(facts, migrations.MASTER_LABEL_REMOVED_IN):
        facts = replace(facts, daemon_set_terms=_daemon_set_terms(reader))
    if migrations.reaches(facts, migrations.POD_SECURITY_POLICIES_REMOVED_IN):
        counts = reader.object_counts()
        policies = None if counts is None else counts.get("podsecuritypolicies.policy", 0)
        facts = replace(facts, pod_security_policies=policies)
    if migrations.affected_volume_plugins(facts):
        facts = replace(facts, volumes=_unless_forbidden(reader.volumes))
        if migrations.in_tree_volume_users(facts):
            facts = replace(facts, csi_drivers=_unless_forbidden(partial(_csi_drivers, reader)))
    return facts


def _unless_forbidden[T](read: Callable[[], T]) -> T | None:
    try:
        return read()
    except ApiForbidden:
        return None


def _daemon_set_terms(reader: ClusterReader) -> dict[str, tuple[Selector, ...]]:
    terms = {}
    for daemon_set in reader.manifests("/apis/apps/v1/daemonsets"):
        affinity = daemon_set["spec"]["template"]["spec"].get("affinity") or {}
        if required := convert(affinity.get("nodeAffinity") or {}, NodeAffinity).required:
            terms[daemon_set["metadata"]["uid"]] = required.fact()
    return terms


def _csi_drivers(reader: ClusterReader) -> frozenset[str]:
    # Source: storage/v1 CSINode: each kubelet lists the drivers that have registered with it. A CSIDriver is optional.
    csi_nodes = reader.manifests("/apis/storage.k8s.io/v1/csinodes")
    return frozenset(driver["name"] for each in csi_nodes for driver in each["spec"].get("drivers") or ())


def _removed_api_uses(reader: ClusterReader, current: Version, to: Version) -> tuple[FieldManagerUse, ...] | None:
    """Find who wrote objects in API versions that the upgrade removes; None if this user may not list them."""
    return reader.field_manager_uses(removed_apis.apis_removed_between(current, to))


def _unreadable_objects(
    reader: ClusterReader, current: Version, to: Version
) -> tuple[tuple[removed_apis.RemovedFeature, int], ...] | None:
    """Count objects that the new version cannot read; None if this user may not see the counts."""
    kinds = removed_apis.unreadable_kinds(current, to)
    counts = reader.object_counts() if kinds else {}
    if counts is None:
        return None
    return tuple((kind, counts[kind.name]) for kind in kinds if counts.get(kind.name))


def _deprecated_apis(reader: ClusterReader, control_planes: Sequence[str]) -> tuple[str, ...] | None:
    """Return the deprecated APIs that clients requested from any API server; None if no API server reports them."""

    def ask(name: str) -> tuple[str, ...]:
        answer = sections(reader.ask(name, queries.DEPRECATED_API_REQUESTS))["requested"]
        return requested_deprecated_apis("\n".join(section.text for section in answer))

    answers = [outcome.value for outcome in attempt_all(control_planes, ask) if outcome.value is not None]
    through_kubeconfig = reader.deprecated_apis_in_use()
    if through_kubeconfig is not None:
        answers.append(through_kubeconfig)
    return tuple(sorted(set().union(*answers))) if answers else None


def _api_problem(reader: ClusterReader, name: str) -> str:
    try:
        problem, _version = parse_api(reader.ask(name, queries.API, queries.CHECK_ONCE))
    except OrchestratorError as err:
        return str(err)
    return problem


def ask_new_binaries(app: Connection, facts: UpgradeFacts, plan: Plan, say: Callable[[str], None]) -> UpgradeFacts:
    """Send each new binary to its service's host to check the flags, and read what else the checks of services need."""
    reader = app.reader
    facts = replace(facts, switches=planned_switches(facts.layout, plan))
    if facts.switches:
        say("Checking the flags with the new binaries")
    slow_disks = slow_disk_findings(reader, facts.layout.etcd_hosts if plan.waves else ())
    facts = replace(
        facts,
        flag_checks=check_all_flags(reader, facts),
        membership=survey_membership(reader, hosts_to_check_for_stale_members(facts)),
        offered_etcd=facts.files.versions(ETCD),
        has_unversioned_etcd=bool(facts.layout.of(ETCD)) and has_only_unversioned(facts.files, ETCD),
        survey_findings=(*facts.survey_findings, *slow_disks),
    )
    if facts.uses_kubeadm:
        return facts
    non_nodes = [name for name, host in facts.services.hosts.items() if not host.is_node]
    outcomes = attempt_all(non_nodes, partial(_read_clock, app))
    clocks = {outcome.item: outcome.value for outcome in outcomes if outcome.value is not None}
    return replace(facts, clocks={**facts.clocks, **clocks}, ca_hash=app.session.ca_sha256)
