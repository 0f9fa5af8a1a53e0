"""Read what the upgrade of a kubeadm cluster depends on: hosts, etcd, available versions, and preflight facts.

A version is offered if a repository or `--files` has it.
"""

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
    upgrade_path,
)
from orchestrator.kube.versions import target as resolve_version
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm.components.addons import OutdatedAddons, outdated_addons
from orchestrator.maintenance.kubeadm.components.static_pods import data_dir_mismatches
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.staging_steps import StageFiles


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
    configuration: str  # kubeadm's ClusterConfiguration, as YAML

    @property
    def control_plane_hosts(self) -> list[HostFacts]:
        """The reachable control plane hosts."""
        return [self.hosts[name] for name in self.control_planes if name in self.hosts]


@dataclass(frozen=True, slots=True)
class OfferedPath:
    """The upgrade path that the repositories or `--files` allow."""

    path: UpgradePath = ()
    missing_minor: str = ""  # the next minor version, if it is not offered


# ---- the cluster and its hosts --------------------------------------------------------------------------------------


def read_cluster(
    app: Connection, survey: HostSurvey, selected: tuple[str, ...], cluster_services: ClusterServices
) -> KubeadmCluster:
    """Read etcd and kubeadm's settings. Raise an error if the cluster cannot be checked, or is not supported."""
    nodes = survey.nodes
    hosts = survey.hosts
    unreachable = survey.unreachable

    control_planes = tuple(node.name for node in nodes if _is_control_plane(node, hosts))
    for needed in (control_planes, selected):
        _check_any_reachable(needed, unreachable)
    _check_supported(hosts, cluster_services)
    reachable = tuple(name for name in control_planes if name in hosts)
    return KubeadmCluster(
        nodes=nodes,
        hosts=hosts,
        unreachable=unreachable,
        control_planes=control_planes,
        selected=selected,
        current=_current_version(hosts, reachable),
        etcd=read_members(app.reader, reachable),
        configuration=app.reader.kubeadm_configuration(),
    )


def _is_control_plane(node: Node, hosts: Mapping[str, HostFacts]) -> bool:
    """Go by the host's facts, or by the Node object if the host is unreachable."""
    return hosts[node.name].control_plane if node.name in hosts else node.control_plane


def _check_any_reachable(needed: Sequence[str], unreachable: Mapping[str, OrchestratorError]) -> None:
    """Raise their errors if none of these hosts is reachable."""
    errors = [unreachable[name] for name in needed if name in unreachable]
    if errors and len(errors) == len(needed):
        raise merge_errors(errors)


def _check_supported(hosts: Mapping[str, HostFacts], cluster_services: ClusterServices) -> None:
    services.check_reached(cluster_services)
    if other := distribution.other_installation(hosts):
        raise Refused(f"this cluster is not managed by kubeadm: {other.evidence}", remedy=other.remedy)


# ---- versions -------------------------------------------------------------------------------------------------------


def _current_version(hosts: Mapping[str, HostFacts], control_planes: Sequence[str]) -> Version:
    versions = {name: hosts[name].api_server_version for name in control_planes}
    unknown = [name for name, version in versions.items() if version is None]
    if unknown or not control_planes:
        raise Refused(
            f"cannot determine the API server's version on {', '.join(unknown) or 'any host'}",
            remedy="make sure that kube-apiserver is running there, from /etc/kubernetes/manifests",
        )
    return min(version for version in versions.values() if version)


def read_packages(
    reader: ClusterReader, cluster: KubeadmCluster, files: ReleaseFiles, to: str, nodes: Sequence[str]
) -> NodePackages:
    """Find the versions available to each node, from the current minor version up to the target."""
    current = cluster.current
    wanted = parse_target(to, cluster.current)
    minors = [f"{current.major}.{number}" for number in range(current.minor, max(current.minor, wanted.minor) + 1)]
    offered = offers.read_offers(
        reader, [cluster.hosts[name] for name in nodes if name in cluster.hosts], files, minors, to
    )
    return {name: offered.get(name, {}) for name in nodes}


def find_path(cluster: KubeadmCluster, options: UpgradeOptions, wanted: Version, packages: NodePackages) -> OfferedPath:
    """Find the path to `wanted`, which is `--to`, or else the next minor version."""
    offered = _offered_versions(packages, wanted)
    is_minor_offered = any(version.major_minor == wanted.major_minor for version in offered)
    stays_on_current_minor = not options.to and not is_minor_offered
    target = cluster.current if stays_on_current_minor else wanted
    release = _choose_release(cluster.current, target, offered, options, packages)
    kubelet = _oldest_kubelet(cluster)
    path = upgrade_path(cluster.current, release, offered | {release}, workers=options.workers, kubelet=kubelet)
    return OfferedPath(path, missing_minor=minor(wanted) if stays_on_current_minor else "")


def _choose_release(
    current: Version, target: Version, offered: set[Version], options: UpgradeOptions, packages: NodePackages
) -> Version:
    """Return the exact version to install, or raise an error that explains why it is not offered."""
    candidates = set(offered)
    if target == current:  # a valid target even if it is no longer offered
        candidates.add(target)
    version_text = options.to or minor(target)  # without a patch number, it selects the newest patch
    try:
        return resolve_version(version_text, candidates)
    except Refused as err:
        if options.files:
            raise _not_in_files(options.files, version_text, offered) from err
        for text in _distinct_repository_errors(packages):
            err.add_note(f"the package manager reported: {text}")
        raise


def _distinct_repository_errors(packages: NodePackages) -> list[str]:
    errors = [offer.error for by_minor in packages.values() for offer in by_minor.values() if offer.error]
    return list(dict.fromkeys(errors))


def _not_in_files(locations: Sequence[str], requested: str, offered: set[Version]) -> Refused:
    if offered:
        remedy = f"available versions: {', '.join(map(str, sorted(offered)))}"
    else:
        remedy = "if neither a path nor stable-MINOR.txt shows the version, pass it in full, such as --to 1.37.2"
    return Refused(f"{', '.join(locations)} does not contain Kubernetes {requested}", remedy=remedy)


def _offered_versions(packages: NodePackages, wanted: Version) -> set[Version]:
    """Return the versions that all nodes can get. If the wanted minor is not among them, those that any node can."""
    # A preflight check then reports the nodes that lack the version.
    by_node = []
    for by_minor in packages.values():
        versions = {version for offer in by_minor.values() for version in offer.versions}
        by_node.append(versions)
    common = set.intersection(*by_node) if by_node else set()
    if any(version.major_minor == wanted.major_minor for version in common):
        return common
    return set().union(*by_node)


def _oldest_kubelet(cluster: KubeadmCluster) -> Version:
    """Return the oldest kubelet version of the selected nodes, or the API server's version if that is older."""
    versions = []
    for node in cluster.nodes:
        if node.name in cluster.selected:
            host = cluster.hosts.get(node.name)
            # After an interrupted upgrade, the old kubelet can still be running although the new one is installed.
            versions += [host.kubelet, host.running_kubelet_version] if host else [parse(node.kubelet_version)]
    return min([*filter(None, versions), cluster.current])


def find_outdated_addons(reader: ClusterReader, cluster: KubeadmCluster) -> OutdatedAddons | None:
    """Return the addons if they are older than every API server, and this upgrade can fix that."""
    if not set(cluster.selected) & set(cluster.control_planes):
        return None
    return outdated_addons(reader, cluster.current)


def older_nodes(cluster: KubeadmCluster) -> tuple[str, ...]:
    """Return the nodes that were not selected and are older than the API servers, with their versions."""
    versions = {n.name: parse(n.kubelet_version) for n in cluster.nodes if n.name not in cluster.selected}
    return tuple(f"{name} ({version})" for name, version in versions.items() if version and version < cluster.current)


# ---- preflight ------------------------------------------------------------------------------------------------------


def read_kubeadm_situation(
    app: Connection,
    plan: Plan,
    survey: HostSurvey,
    cluster: KubeadmCluster,
    packages: NodePackages,
    files: ReleaseFiles,
    path: UpgradePath,
) -> Situation:
    """Run the new kubeadm's checks on the hosts, and read everything else that the preflight checks need."""
    reader = app.reader
    hosts = cluster.hosts
    current = cluster.current
    control_planes = [name for name in cluster.control_planes if name in hosts]
    selected = [name for name in cluster.selected if name in hosts]
    checks: Mapping[str, offers.KubeadmChecks] = {}
    has_new_version = bool(path)
    if has_new_version:
        checks = run_all(
            selected, lambda name: offers.run_kubeadm_checks(reader, hosts[name], packages, files, path[0].to)
        )
    image_imports = [step for step in plan.steps_of(StageFiles.Params) if step.params.images]
    archives = [archive for step in image_imports for archive in step.params.images]
    situation = replace(
        read_situation(app, survey, plan, control_planes, current, path),
        etcd=cluster.etcd,
        available_packages=packages,
        kubeadm_checks={name: (result.errors, result.problem) for name, result in checks.items()},
        needed_images={name: result.images for name, result in checks.items() if result.images},
        imported_images=frozenset(name for archive in archives for name in archive.names),
        nodes_importing_images=frozenset(step.node for step in image_imports),
        unlisted_images={name: result.images_problem for name, result in checks.items() if result.images_problem},
        pinned_etcd={name: result.pinned_etcd for name, result in checks.items() if result.pinned_etcd},
        misplaced_data=data_dir_mismatches(
            reader, {name: hosts[name] for name in control_planes}, cluster.configuration
        ),
        configuration=cluster.configuration,
        kubelet_config=reader.component_configuration("kubelet") if has_new_version else "",
        proxy_config=reader.component_configuration("kube-proxy") if has_new_version else "",
        upgrading=cluster.selected,
    )

    # The facts above decide which hosts get the last two queries.
    serving = [name for name in control_planes if not situation.api_problems[name]]  # the others are findings
    return replace(
        situation,
        membership=survey_membership(reader, hosts_to_check_for_stale_members(situation)),
        failing_gates=find_failing_checks(reader, app.clock, serving) if has_new_version and serving else {},
    )
