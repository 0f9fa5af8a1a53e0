"""Find the versions that hosts can be upgraded to: their repositories, and `--files` for hosts without packages."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from pathlib import Path

from orchestrator.cluster.facts import kubeadm
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.packages import (
    KUBERNETES_BINARIES,
    AvailablePackages,
    parse_available,
    uses_legacy_repository,
)
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import PinnedEtcd
from orchestrator.commands.upgrade.pinned_etcd import ask_pinned_etcd
from orchestrator.engine.parallel import run_all
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.kube.versions import UpgradePath, Version, minor
from orchestrator.maintenance.kubeadm.packages.files.locations import FORMS, ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.sources import FILES, SOURCES, BinarySource
from orchestrator.maintenance.kubeadm.packages.staging_steps import StageFiles
from orchestrator.messages.text import names

#: Node -> minor version -> what its repository offers.
NodePackages = Mapping[str, Mapping[str, AvailablePackages]]


@dataclass(frozen=True, slots=True)
class KubeadmChecks:
    """What the new kubeadm reports about a node."""

    errors: tuple[kubeadm.PreflightError, ...] = ()
    problem: str = ""  # why its preflight checks could not run
    images: tuple[str, ...] = ()  # the images that the node needs
    images_problem: str = ""  # why those could not be listed
    pinned_etcd: PinnedEtcd | None = None


def check_files_given(hosts: Sequence[HostFacts], locations: Sequence[str]) -> None:
    """Raise if hosts need `--files` and it is missing, or the other way round."""
    without_packages = [host.node for host in hosts if host.install_method == FILES.name]
    if without_packages and not locations:
        remedy = f"say where the new binaries are: --files https://dl.k8s.io/release\nor {FORMS}"
        if len(without_packages) < len(hosts):
            remedy += "\nor leave out these nodes with --skip-node"
        raise Refused(f"Kubernetes is not installed from packages on {names(without_packages)}", remedy=remedy)
    if locations and not without_packages:
        legacy = [host.node for host in hosts if is_legacy(host)]
        remedy = "remove --files; if these hosts are air-gapped, give them a mirror or a file: repository"
        if legacy:
            remedy = f"for 1.24 or later, remove --files\nfor older versions, {plain_binaries_hint(legacy)}"
        raise Refused(
            f"--files is for hosts without packages, but packages are used on {names([host.node for host in hosts])}",
            remedy=remedy,
        )


def is_legacy(host: HostFacts) -> bool:
    """Return whether a host gets its packages from the repository that pkgs.k8s.io has replaced."""
    return host.install_method != FILES.name and uses_legacy_repository(host.repository_files, host.packages)


def plain_binaries_hint(nodes: Sequence[str]) -> str:
    """Return how to make hosts with packages accept `--files`. `with_packages.sh` looks for the file."""
    return (
        f"let --files replace the packages' binaries; run this on {names(nodes)}:\n"
        "  sudo install -D -m 644 /dev/null /etc/orchestrator/plain-binaries\n"
        "delete that file at 1.23 or later, to upgrade with packages again"
    )


def read_offers(
    reader: ClusterReader, hosts: Sequence[HostFacts], files: ReleaseFiles, minors: Sequence[str], to: str
) -> NodePackages:
    """Find the patches of these minor versions that each host can get. `to` is the version that the user asked for."""
    # A mirror cannot be listed, so it is asked for the newest patch of each minor version, and for `--to` itself.
    versions_to_look_for = [*minors, to] if to else minors
    versions_in_files = files.versions("kubelet", versions_to_look_for)  # the kubelet stands for the whole release

    install_methods = {host.node: host.install_method for host in hosts}

    def read_offer(node_and_minor: tuple[str, str]) -> AvailablePackages:
        node, minor_version = node_and_minor
        if install_methods[node] == FILES.name:
            return _offer_of_files(versions_in_files, minor_version)
        return ask_repository(reader, node, SOURCES[install_methods[node]], minor_version)

    nodes_with_source = [
        host.node for host in hosts if host.repository_files or host.install_method == FILES.name or is_legacy(host)
    ]
    answers = run_all(list(product(nodes_with_source, minors)), read_offer)
    offers: dict[str, dict[str, AvailablePackages]] = {host.node: {} for host in hosts}
    for node in nodes_with_source:
        offers[node] = {minor_version: answers[node, minor_version] for minor_version in minors}
    return offers


def _offer_of_files(versions: Iterable[Version], minor_version: str) -> AvailablePackages:
    patches = {version: str(version) for version in versions if minor(version) == minor_version}
    return AvailablePackages(patches, error="", not_released=not patches)


def ask_repository(
    reader: ClusterReader, node: str, source: BinarySource, minor_version: str, *key_and_url: str
) -> AvailablePackages:
    """Return what the repository of a minor version offers: the host's, or the one with this key and URL."""
    try:
        return parse_available(reader.ask(node, source.offers, minor_version, *key_and_url))
    except OrchestratorError as err:
        return AvailablePackages(versions={}, error=str(err))


def files_to_send(
    host: HostFacts, files: ReleaseFiles, path: UpgradePath, *, is_selected: bool
) -> dict[Version, StageFiles.Params]:
    """Return the verified files that a host without packages gets for each version of the upgrade path."""
    given_locations = files.shown
    if host.install_method != FILES.name or not given_locations:
        return {}
    staged = {}
    for hop in path:
        hop_includes_host = host.control_plane or hop.workers  # workers may skip an intermediate version
        binary_names = KUBERNETES_BINARIES if is_selected and hop_includes_host else ()
        binaries = tuple(files.binary(name, hop.to, host.architecture) for name in binary_names)
        # kubeadm upgrades kube-proxy and CoreDNS for the whole cluster, so unselected nodes need their images, too.
        images = files.images_of_node(hop.to, host.architecture, control_plane=host.control_plane)
        if binaries or images:
            staged[hop.to] = StageFiles.Params(programs=binaries, images=images)
    return staged


def run_kubeadm_checks(
    reader: ClusterReader, host: HostFacts, offers: NodePackages, files: ReleaseFiles, to: Version
) -> KubeadmChecks:
    """Run the preflight checks of the new kubeadm on a node, without installing it."""
    offer = offers[host.node].get(minor(to))
    if offer is None or to not in offer.versions:
        return KubeadmChecks()  # the finding PackageVersion covers that
    source = SOURCES[host.install_method]
    package_version = offer.versions[to]
    ignored_check = kubeadm.SYSTEM_VERIFICATION if host.layout.container else ""  # expected to fail in a container
    arguments = [minor(to), package_version, str(to), offer.renewed_key, ignored_check]
    if offer.new_repository:
        arguments.append(offer.new_repository)
    kubeadm_binary = Path(files.binary("kubeadm", to, host.architecture).path) if source is FILES else None
    try:
        answer = reader.ask(host.node, source.preflight, *arguments, stdin=kubeadm_binary)
    except OrchestratorError as err:
        return KubeadmChecks(problem=str(err))
    errors, problem = kubeadm.parse_preflight(answer)
    return KubeadmChecks(
        errors,
        problem,
        images=kubeadm.parse_required_images(answer),
        images_problem=kubeadm.parse_image_list_error(answer),
        pinned_etcd=ask_pinned_etcd(reader, host, answer),
    )
