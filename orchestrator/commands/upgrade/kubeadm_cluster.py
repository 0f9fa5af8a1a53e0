"""Read what the upgrade of a kubeadm cluster depends on: hosts, etcd, available versions, and preflight facts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.services import ClusterServices
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade import offers
from orchestrator.commands.upgrade.early_health_check import find_failing_checks
from orchestrator.commands.upgrade.offers import NodePackages
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.preflight import distribution
from orchestrator.commands.upgrade.preflight.cluster import hosts_to_check_for_stale_members
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.commands.upgrade.read_membership import survey_membership
from orchestrator.commands.upgrade.services import command as services
from orchestrator.commands.upgrade.situation import HostSurvey, parse_target, read_situation
from orchestrator.engine.parallel import merge_errors, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import (
    UpgradePath,
    Version,
    minor,
    parse,
    target,
    upgrade_path,
)
from orchestrator.maintenance.components.addons import OutdatedAddons, outdated_addons
from orchestrator.maintenance.components.static_pods import find_misplaced_data
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.packages.staging_steps import StageFiles


@dataclass(frozen=True, slots=True)
class KubeadmCluster:
    """The state of the cluster and its hosts."""

    nodes: tuple[Node, ...]
    hosts: Mapping[str, HostFacts]  # reachable hosts
    unreachable: Mapping[str, OrchestratorError]  # node -> why its host is unreachable
    control_planes: tuple[str, ...]  # for an unreachable host, according to its Node object
    selected: tuple[str, ...]  # nodes to upgrade
    current: Version  # the version of the oldest API server
    etcd: EtcdFacts
    configuration: str

    @property
    def control_plane_hosts(self) -> list[HostFacts]:
        """The reachable control plane hosts."""
        return [self.hosts[name] for name in self.control_planes if name in self.hosts]


# ---- the cluster and its hosts --------------------------------------------------------------------------------------


def read_cluster(
    app: Connection, survey: HostSurvey, selected: tuple[str, ...], found: ClusterServices
) -> KubeadmCluster:
    """Read etcd and kubeadm's settings. Raise an error if the cluster cannot be checked, or is not supported."""
    nodes, hosts, unreachable = survey.nodes, survey.hosts, survey.unreachable

    control_planes = tuple(node.name for node in nodes if (hosts.get(node.name) or node).control_plane)
    for needed in (control_planes, selected):
        _check_answers(needed, unreachable)
    _check_supported(hosts, found)
    known = tuple(name for name in control_planes if name in hosts)
    current, etcd = _current_version(hosts, known), read_members(app.reader, known)
    configuration = app.reader.kubeadm_configuration()
    return KubeadmCluster(nodes, hosts, unreachable, control_planes, selected, current, etcd, configuration)


def _check_answers(needed: Sequence[str], unreachable: Mapping[str, OrchestratorError]) -> None:
    """Raise the first error if none of these hosts is reachable."""
    errors = [unreachable[name] for name in needed if name in unreachable]
    if errors and len(errors) == len(needed):
        raise merge_errors(errors)


def _check_supported(hosts: Mapping[str, HostFacts], found: ClusterServices) -> None:
    services.check_reached(found)
    if other := distribution.other_installation(hosts):
        raise Refused(f"this cluster is not managed by kubeadm: {other.evidence}", remedy=other.remedy)


# ---- versions -------------------------------------------------------------------------------------------------------


def _current_version(hosts: Mapping[str, HostFacts], control_planes: Sequence[str]) -> Version:
    versions = {name: hosts[name].server for name in control_planes}
    unknown = [name for name, version in versions.items() if version is None]
    if unknown or not control_planes:
        raise Refused(
            f"cannot determine the API server's version on {', '.join(unknown) or 'any host'}",
            remedy="make sure that kube-apiserver is running there, from /etc/kubernetes/manifests",
        )
    return min(version for version in versions.values() if version)


def read_packages(
    reader: ClusterReader, state: KubeadmCluster, files: ReleaseFiles, to: str, nodes: Sequence[str]
) -> NodePackages:
    """Find the versions available to each node, from the current minor version up to the target."""
    current, wanted = state.current, parse_target(to, state.current)
    minors = [f"{current.major}.{number}" for number in range(current.minor, max(current.minor, wanted.minor) + 1)]
    found = offers.read_offers(reader, [state.hosts[name] for name in nodes if name in state.hosts], files, minors, to)
    return {name: found.get(name, {}) for name in nodes}


def find_path(
    state: KubeadmCluster, options: UpgradeOptions, wanted: Version, packages: NodePackages
) -> tuple[UpgradePath, str]:
    """Return the upgrade path, and the next minor version if no repository offers it."""
    # Prefer versions that are available to all nodes. A version that only some nodes can get is a finding.
    missing = ""
    by_node = [{v for offer in minors.values() for v in offer.versions} for minors in packages.values()]
    common = set.intersection(*by_node) if by_node else set()
    offered = common if wanted.line in {v.line for v in common} else set().union(*by_node)
    if not options.to and wanted.line not in {v.line for v in offered}:
        wanted, missing = state.current, minor(wanted)  # upgrade to the newest patch of the current minor version
    try:
        to = target(options.to or minor(wanted), offered | ({wanted} if wanted == state.current else set()))
    except Refused as err:
        if options.files:
            known = ", ".join(map(str, sorted(offered)))
            text = f"{', '.join(options.files)} does not contain Kubernetes {options.to or minor(wanted)}"
            remedy = "if neither a path nor stable-MINOR.txt shows the version, pass it in full, such as --to 1.37.2"
            raise Refused(text, remedy=f"available versions: {known}" if known else remedy) from err
        for text in dict.fromkeys(o.error for minors in packages.values() for o in minors.values() if o.error):
            err.add_note(f"the package manager reported: {text}")
        raise
    kubelets = [
        state.hosts[n.name].kubelet if n.name in state.hosts else parse(n.kubelet_version)
        for n in state.nodes
        if n.name in state.selected
    ]
    oldest = min((k for k in kubelets if k), default=state.current)
    path = upgrade_path(state.current, to, offered | {to}, workers=options.workers, kubelet=min(oldest, state.current))
    return path, missing


def find_outdated_addons(reader: ClusterReader, state: KubeadmCluster) -> OutdatedAddons | None:
    """Return the addons if they are older than every API server, and this upgrade can fix that."""
    if not set(state.selected) & set(state.control_planes):
        return None
    return outdated_addons(reader, state.current)


def older_nodes(state: KubeadmCluster) -> tuple[str, ...]:
    """Return the nodes that were not selected and are older than the API servers, with their versions."""
    versions = {n.name: parse(n.kubelet_version) for n in state.nodes if n.name not in state.selected}
    return tuple(f"{name} ({version})" for name, version in versions.items() if version and version < state.current)


# ---- preflight ------------------------------------------------------------------------------------------------------


def situation(
    app: Connection,
    plan: Plan,
    survey: HostSurvey,
    state: KubeadmCluster,
    packages: NodePackages,
    files: ReleaseFiles,
    path: UpgradePath,
) -> Situation:
    """Run the new kubeadm's checks on the hosts, and read everything else that the preflight checks need."""
    reader, hosts, current = app.reader, state.hosts, state.current
    first, last = (path[0].to, path[-1].to) if path else (None, None)
    control_planes = [name for name in state.control_planes if name in hosts]
    selected = [name for name in state.selected if name in hosts]
    checks = (
        run_all(selected, lambda n: offers.run_kubeadm_checks(reader, hosts[n], packages, files, first))
        if first
        else {}
    )
    imported = {
        image for step in plan.steps_of(StageFiles.Params) for each in step.params.images for image in each.names
    }
    facts = replace(
        read_situation(app, survey, plan, control_planes, current, path),
        etcd=state.etcd,
        available=packages,
        kubeadm_checks={name: errors for name, (errors, _, _) in checks.items()},
        needed_images={name: images for name, (_, images, _) in checks.items() if images},
        imported_images=frozenset(imported),
        importing=frozenset(step.node for step in plan.steps_of(StageFiles.Params) if step.params.images),
        unlisted_images={name: problem for name, (_, _, problem) in checks.items() if problem},
        misplaced_data=find_misplaced_data(reader, {name: hosts[name] for name in control_planes}, state.configuration),
        configuration=state.configuration,
        kubelet=reader.component_configuration("kubelet") if last else "",
        proxy=reader.component_configuration("kube-proxy") if last else "",
        upgrading=state.selected,
    )
    serving = [name for name in control_planes if not facts.api_problems[name]]  # the others are already findings
    return replace(
        facts,
        membership=survey_membership(reader, hosts_to_check_for_stale_members(facts)),
        failing_gates=find_failing_checks(reader, app.clock, serving) if path and serving else {},
    )
