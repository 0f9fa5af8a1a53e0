"""Find the versions that hosts can be upgraded to: their repositories, and `--files` for hosts without packages."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from orchestrator.cluster.facts import kubeadm
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.packages import KUBERNETES, AvailablePackages, parse_available
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.kube.versions import UpgradePath, Version, minor
from orchestrator.maintenance.packages.files.locations import FORMS, ReleaseFiles
from orchestrator.maintenance.packages.sources import FILES, SOURCES
from orchestrator.maintenance.packages.staging_steps import StageFiles
from orchestrator.text import names

#: Node -> minor version -> what its repository offers.
NodePackages = Mapping[str, Mapping[str, AvailablePackages]]
#: The errors of kubeadm's preflight and why it could not run; the images that the node needs; and why
#: those could not be listed.
KubeadmChecks = tuple[tuple[tuple[kubeadm.PreflightError, ...], str], tuple[str, ...], str]


def check_files_given(hosts: Sequence[HostFacts], locations: Sequence[str]) -> None:
    """Raise if hosts need `--files` and it is missing, or the other way round."""
    plain = [host.node for host in hosts if host.source == FILES.name]
    if plain and not locations:
        raise Refused(
            f"Kubernetes is not installed from packages on {names(plain)}",
            remedy="say where the new binaries are: --files https://dl.k8s.io/release\n"
            f"or {FORMS}" + ("\nor leave out these nodes with --skip-node" if len(plain) < len(hosts) else ""),
        )
    if locations and not plain:
        raise Refused(
            f"--files is for hosts without packages, but packages are used on {names([host.node for host in hosts])}",
            remedy="remove --files; if these hosts are air-gapped, give them a mirror or a file: repository",
        )


def read_offers(
    reader: ClusterReader, hosts: Sequence[HostFacts], files: ReleaseFiles, minors: Sequence[str], to: str
) -> NodePackages:
    """Find the patches of these minor versions that each host can get. `to` is the version that the user asked for."""
    plain = files.versions("kubelet", [*minors, to] if to else minors)

    def ask(pair: tuple[int, str]) -> AvailablePackages:
        host, line = hosts[pair[0]], pair[1]
        if host.source == FILES.name:
            versions = {version: str(version) for version in plain if minor(version) == line}
            return AvailablePackages(versions, "", absent=not versions)
        try:
            return parse_available(reader.ask(host.node, SOURCES[host.source].offers, line))
        except OrchestratorError as err:
            return AvailablePackages({}, str(err))

    asked = [n for n, host in enumerate(hosts) if host.sources or host.source == FILES.name]
    answers = run_all([(n, line) for n in asked for line in minors], ask)
    return {host.node: {m: answers[n, m] for m in minors if (n, m) in answers} for n, host in enumerate(hosts)}


def files_to_send(
    host: HostFacts, files: ReleaseFiles, path: UpgradePath, *, upgraded: bool
) -> dict[Version, StageFiles.Params]:
    """Return the verified files that a host without packages gets for each version of the upgrade path."""
    # kubeadm upgrades kube-proxy and CoreDNS for the whole cluster, so unselected nodes need their images, too.
    if host.source != FILES.name or not files.shown:
        return {}
    staged = {}
    for hop in path:
        needed = KUBERNETES if upgraded and (host.control_plane or hop.workers) else ()
        programs = tuple(files.program(name, hop.to, host.architecture) for name in needed)
        images = files.images_of_node(hop.to, host.architecture, control_plane=host.control_plane)
        if programs or images:
            staged[hop.to] = StageFiles.Params(programs=programs, images=images)
    return staged


def run_kubeadm_checks(
    reader: ClusterReader, host: HostFacts, offers: NodePackages, files: ReleaseFiles, to: Version
) -> KubeadmChecks:
    """Run the preflight checks of the new kubeadm on a node, without installing it."""
    offer = offers[host.node].get(minor(to))
    if offer is None or to not in offer.versions:
        return ((), ""), (), ""  # the finding PackageVersion covers that
    source, words = SOURCES[host.source], (minor(to), offer.versions[to], str(to))
    ignored = kubeadm.SYSTEM_VERIFICATION if host.layout.container else ""
    program = {"stdin": Path(files.program("kubeadm", to, host.architecture).path)} if source is FILES else {}
    try:
        answer = reader.ask(host.node, source.preflight, *words, offer.with_key, ignored, **program)
    except OrchestratorError as err:
        return ((), str(err)), (), ""
    return kubeadm.parse_preflight(answer), kubeadm.parse_wanted(answer), kubeadm.parse_unlisted(answer)
