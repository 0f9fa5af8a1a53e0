"""Read the facts of a cluster whose API servers are kubeadm's static pods. `prepare` has the order."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade import offers
from orchestrator.commands.upgrade.chores.facts import (
    NO_SOCKET_ANNOTATION_SINCE,
    annotated_socket,
    corrected_socket,
    flags_to_remove,
)
from orchestrator.commands.upgrade.chores.steps import NODES
from orchestrator.commands.upgrade.downtime import restarted_api_nodes
from orchestrator.commands.upgrade.early_health_check import find_failing_checks
from orchestrator.commands.upgrade.edits import edits_not_put_back, read_edits, with_edits
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import distribution
from orchestrator.commands.upgrade.preflight.etcd import hosts_to_check_for_stale_members
from orchestrator.commands.upgrade.preflight.long_path import find_network_plugins, plugin_checkpoints
from orchestrator.commands.upgrade.read_membership import survey_membership
from orchestrator.commands.upgrade.runtime.survey import read_runtimes
from orchestrator.commands.upgrade.selection import non_node_hosts, select_hosts
from orchestrator.commands.upgrade.trial.facts import find_trial
from orchestrator.engine.parallel import merge_errors, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.etcd.disk_check import slow_disk_findings
from orchestrator.maintenance.etcd.quorum import leader_member_names, read_members
from orchestrator.maintenance.kubeadm.components.static_pods import data_dir_mismatches
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from orchestrator.maintenance.kubeadm.packages.staging_steps import StageFiles
from orchestrator.maintenance.nodes.updates.command import read_work


def read_control_plane(reader: ClusterReader, facts: UpgradeFacts) -> UpgradeFacts:
    """Read etcd and kubeadm's settings. Raise an error if the cluster cannot be checked, or is not supported."""
    control_planes = tuple(node.name for node in facts.nodes if _is_control_plane(node, facts.hosts))
    for needed in (control_planes, facts.upgrading):
        _check_any_reachable(needed, facts.unreachable)
    _check_supported(facts)
    reachable = tuple(name for name in control_planes if name in facts.hosts)
    current = _current_version(facts.hosts, reachable)
    etcd = read_members(reader, reachable)
    configuration = reader.kubeadm_configuration()
    known_hosts = (*(node.name for node in facts.nodes), *non_node_hosts(facts.services, facts.nodes))
    select_hosts(known_hosts, facts.selected_hosts)  # raises BadUsage for an unknown name
    trial = find_trial(configuration, facts.control_plane_hosts)
    return replace(
        facts, control_planes=control_planes, current=current, etcd=etcd, configuration=configuration, trial=trial
    )


def _is_control_plane(node: Node, hosts: Mapping[str, HostFacts]) -> bool:
    """Go by the host's facts, or by the Node object if the host is unreachable."""
    return hosts[node.name].control_plane if node.name in hosts else node.control_plane


def _check_any_reachable(needed: Sequence[str], unreachable: Mapping[str, OrchestratorError]) -> None:
    """Raise their errors if none of these hosts is reachable."""
    errors = [unreachable[name] for name in needed if name in unreachable]
    if errors and len(errors) == len(needed):
        raise merge_errors(errors)


def _check_supported(facts: UpgradeFacts) -> None:
    if facts.services.unreached and not facts.services.hosts_of(API_SERVER):
        name, (why, remedy) = next(iter(facts.services.unreached.items()))
        raise Refused(f"no node runs an API server, and {name} is unreachable: {why}", remedy=remedy)
    if other := distribution.other_installation(facts.hosts):
        raise Refused(f"this cluster is not managed by kubeadm: {other.evidence}", remedy=other.remedy)


def _current_version(hosts: Mapping[str, HostFacts], control_planes: Sequence[str]) -> Version:
    versions = {name: hosts[name].api_server_version for name in control_planes}
    unknown = [name for name, version in versions.items() if version is None]
    if unknown or not control_planes:
        raise Refused(
            f"cannot determine the API server's version on {', '.join(unknown) or 'any host'}",
            remedy="make sure that kube-apiserver is running there, from /etc/kubernetes/manifests",
        )
    return min(version for version in versions.values() if version)


def read_node_work(
    app: Connection, options: UpgradeOptions, facts: UpgradeFacts, say: Callable[[str], None]
) -> UpgradeFacts:
    """Read the manual edits, chores and OS updates of the nodes to upgrade. The checks report unreachable ones."""
    say("Running kubeadm's preflight checks")
    if facts.hops:
        edits = read_edits(app.reader, facts.hosts_to_upgrade, facts.configuration, facts.hops, options.patches)
        facts = _read_chores(app.reader, replace(facts, edits=edits))
        facts = replace(facts, runtimes=read_runtimes(app.reader, facts))
    if options.host_updates:
        nodes = [node for node in facts.nodes if node.name in facts.upgrading and node.name in facts.hosts]
        work = read_work(app.reader, nodes, options.host_updates, facts.control_planes, leader_member_names(facts.etcd))
        facts = replace(facts, host_updates=work)
    return replace(facts, trial_since=facts.trial.since if facts.trial else app.clock.wall())


def _read_chores(reader: ClusterReader, facts: UpgradeFacts) -> UpgradeFacts:
    """Add the nodes whose CRI socket annotation is stale, and the network plugin if the path is long."""
    if facts.current.major_minor < NO_SOCKET_ANNOTATION_SINCE:
        annotated = {node["metadata"]["name"]: annotated_socket(node) for node in reader.manifests(NODES)}
        sockets = {host.node: corrected_socket(host, annotated.get(host.node, "")) for host in facts.hosts_to_upgrade}
        facts = replace(facts, cri_sockets={name: socket for name, socket in sockets.items() if socket})
    if plugin_checkpoints(facts):
        facts = replace(facts, network_plugins=find_network_plugins(reader.manifests("/apis/apps/v1/daemonsets")))
    return facts


def nodes_for_plan(options: UpgradeOptions, facts: UpgradeFacts) -> list[UpgradeNode]:
    """Return what the plan needs to know about each node. This verifies the files that a node gets."""
    selected = set(facts.upgrading)
    if options.trial_phase is TrialPhase.BEGIN:
        # A trial upgrades no worker. Workers still get images, because kubeadm runs a test Job on any node.
        selected &= set(facts.control_planes)
    leaders = leader_member_names(facts.etcd)
    task_by_node = {task.name: task for task in facts.host_updates.tasks}
    nodes = []
    for name in (each.name for each in facts.nodes):
        is_control_plane = name in facts.control_planes
        is_selected = name in selected
        node = UpgradeNode(
            name,
            is_control_plane,
            has_etcd=False,
            etcd_leader=name in leaders,
            selected=is_selected,
            os_work=task_by_node.get(name),
        )
        if host := facts.hosts.get(name):  # otherwise it is unreachable, which is a finding
            node = replace(
                node,
                has_etcd="etcd" in host.manifests,
                installed_version=host.installed_version,
                uses_packages=host.install_method != FILES.name,
                is_container=host.layout.container,
                files=offers.files_to_send(host, facts.files, facts.hops, is_selected=is_selected),
                dead_flags=flags_to_remove(host, facts.hops),
                cri_socket=facts.cri_sockets.get(name, ""),
            )
            if is_control_plane:
                node = replace(node, uses_own_api_server=host.uses_own_api_server)
        nodes.append(with_edits(node, facts.edits, keeps_edits=options.keeps_edits))
    return nodes


def ask_new_kubeadm(app: Connection, options: UpgradeOptions, facts: UpgradeFacts, plan: Plan) -> UpgradeFacts:
    """Run the new kubeadm's checks on the hosts, and read everything else that the preflight checks need."""
    reader = app.reader
    control_planes = {host.node: host for host in facts.control_plane_hosts}
    checks = _run_kubeadm_checks(reader, facts) if facts.hops else {}
    image_imports = [step for step in plan.steps_of(StageFiles.Params) if step.params.images]
    archives = [archive for step in image_imports for archive in step.params.images]
    restarted_nodes = restarted_api_nodes(plan)
    serving = [name for name in control_planes if not facts.api_problems[name]]  # the others are findings
    return replace(
        facts,
        restarts_api=bool(restarted_nodes),
        keeps_edits=options.keeps_edits,
        renews_certificates=options.renews_certificates,
        skips_etcd=options.trial_phase is TrialPhase.BEGIN,
        kubeadm_checks={name: (result.errors, result.problem) for name, result in checks.items()},
        needed_images={name: result.images for name, result in checks.items() if result.images},
        imported_images=frozenset(name for archive in archives for name in archive.names),
        nodes_importing_images=frozenset(step.node for step in image_imports),
        unlisted_images={name: result.images_problem for name, result in checks.items() if result.images_problem},
        pinned_etcd={name: result.pinned_etcd for name, result in checks.items() if result.pinned_etcd},
        misplaced_data=data_dir_mismatches(reader, control_planes, facts.configuration),
        kubelet_config=reader.component_configuration("kubelet") if facts.hops else "",
        proxy_config=reader.component_configuration("kube-proxy") if facts.hops else "",
        membership=survey_membership(reader, hosts_to_check_for_stale_members(facts)),
        failing_gates=find_failing_checks(reader, app.clock, serving) if facts.hops and serving else {},
        survey_findings=(
            *facts.survey_findings,
            *facts.host_updates.findings,  # only warnings are left
            *slow_disk_findings(reader, restarted_nodes),
            *edits_not_put_back(app.session.server),
        ),
    )


def _run_kubeadm_checks(reader: ClusterReader, facts: UpgradeFacts) -> Mapping[str, offers.KubeadmChecks]:
    def run(node: str) -> offers.KubeadmChecks:
        first_version = facts.hops[0].to
        return offers.run_kubeadm_checks(
            reader, facts.hosts[node], facts.available_packages, facts.files, first_version
        )

    return run_all([host.node for host in facts.hosts_to_upgrade], run)
