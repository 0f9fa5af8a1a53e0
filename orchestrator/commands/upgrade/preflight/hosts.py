"""Preflight checks of hosts: packages, disks, kubeadm's own checks, certificates, clocks. Pure.

A hop is one version on the upgrade path; workers may skip it.
An ERROR blocks the upgrade unless the user accepts it; FORBIDDEN always does.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from statistics import median_low

from orchestrator import suggest
from orchestrator.cluster.facts.emulation import trial_in_manifests
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import BACKUPS, SYSTEM_VERIFICATION, Certificate
from orchestrator.cluster.facts.limits import (
    CA_EXPIRY_WARNING_S,
    CERTIFICATE_EXPIRY_WARNING_S,
    CLOCK_ERROR_S,
    CLOCK_WARNING_S,
)
from orchestrator.cluster.facts.packages import AvailablePackages
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.kube.versions import minor
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.maintenance.packages.checks import expiring_keys, unusable_repository
from orchestrator.text import elapsed, size
from orchestrator.text import names as format_names

#: kubeadm's copies of manifests and of the kubelet's configuration, without the data of etcd.
COPIES_BYTES = 200_000_000
#: Packages, before and after they are unpacked.
PACKAGES_BYTES = 500_000_000
#: Control plane images, packed and unpacked, for each version.
IMAGES_BYTES = 1_000_000_000
CONTAINERD_DATA = "/var/lib/containerd"

#: Source: Kubespray, `roles/kubernetes/node/templates/kubelet.env.v1beta1.j2`.
KUBESPRAY_KUBELET_CONFIG = "/etc/kubernetes/kubelet-config.yaml"

_PACKAGE_CACHES = {"apt": "/var/cache/apt/archives", "dnf": "/var/cache/dnf"}
_CLEAN_COMMANDS = {"apt": "apt-get clean", "dnf": "dnf clean packages"}
_MAX_VERSIONS_SHOWN = 3
#: "files" needs no entry: plain binaries are always reported as fully installed (`cluster/facts/files/installed.sh`).
_REPAIR_COMMANDS = {"apt": "dpkg --configure -a && apt-get --fix-broken install", "dnf": "dnf remove --duplicates"}
_NO_REPOSITORY = "no Kubernetes repository is configured"


def unreachable_hosts(situation: Situation) -> Iterator[Finding]:
    """Find unreachable hosts."""
    control_planes = {node.name for node in situation.nodes if node.control_plane}
    reachable = [name for name in situation.upgrading if name not in situation.unreachable]
    for name, (reason, hint) in sorted(situation.unreachable.items()):
        upgraded = name in situation.upgrading
        severity = Severity.FORBIDDEN
        remedy = hint
        text = f"cannot check the host: {reason}"
        if name in control_planes:
            text += "; all control plane nodes must be checked, because no kubelet may be newer than an API server"
        elif upgraded:
            if reachable:
                remedy += f"\nor upgrade the other nodes: --skip-node {name}"
        else:
            severity = Severity.WARNING
            text += "; this upgrade does not touch it"
        yield Finding("HostUnknown", severity, name, text, remedy)


# ---- packages -------------------------------------------------------------------------------------------------------


def repositories(situation: Situation) -> Iterator[Finding]:
    """Check that each host's repository is reachable, is signed, and has the version of each hop."""
    for hop in situation.hops:
        lacking = []
        for host in situation.hosts_to_upgrade:
            if not hop.workers and not host.control_plane:
                continue  # the worker skips this hop
            available = _available(situation, host, minor(hop.to))
            if available is not None and available.error:
                yield unusable_repository(host, minor(hop.to), available, Severity.ERROR)
            if available is None or hop.to not in available.versions:
                lacking.append(f"{host.node} ({_offered(available)})")
        if lacking:
            text = f"Kubernetes {hop.to} is not available on {format_names(lacking)}"
            remedy = (
                f"make https://pkgs.k8s.io/core:/stable:/v{minor(hop.to)}/, or a mirror that has {hop.to}, "
                "reachable from these nodes; the repository is set in /etc/apt/sources.list.d or /etc/yum.repos.d"
            )
            yield Finding("PackageVersion", Severity.FORBIDDEN, CLUSTER, text, remedy)


def next_minor_repository(situation: Situation) -> Iterator[Finding]:
    """Find hosts that cannot look for the next minor version: "nothing newer" would then be a guess."""
    next_minor = situation.missing_minor
    if not next_minor:
        return
    severity = Severity.WARNING if situation.hops else Severity.ERROR
    for host in situation.hosts_to_upgrade:
        available = _available(situation, host, next_minor) or AvailablePackages({}, error=_NO_REPOSITORY)
        is_unreleased = available.not_released
        if available.error and not is_unreleased:
            yield unusable_repository(host, next_minor, available, severity, "; there may be a newer version")


def _available(situation: Situation, host: HostFacts, minor_version: str) -> AvailablePackages | None:
    """Return what the host's repository offers; None if it has no Kubernetes repository."""
    return situation.available_packages.get(host.node, {}).get(minor_version)


def _offered(available: AvailablePackages | None) -> str:
    if available is None:
        return _NO_REPOSITORY
    offered = [str(version) for version in sorted(available.versions)[-_MAX_VERSIONS_SHOWN:]]
    for version, missing_packages in sorted(available.missing_packages.items())[-_MAX_VERSIONS_SHOWN:]:
        offered.append(f"{version} without {' and '.join(missing_packages)}")
    return f"available: {', '.join(offered) or 'nothing'}"


def keys(situation: Situation) -> Iterator[Finding]:
    """Find repository signing keys that expire soon. After that, apt refuses the repository."""
    for host in situation.hosts_to_upgrade:
        expires: dict[str, float] = {}
        for available in situation.available_packages.get(host.node, {}).values():
            expires.update(available.key_expiry_by_file)
        # Without a hop, use the version of the host's API server or kubelet.
        newest = max((hop.to for hop in situation.hops), default=host.api_server_version or host.kubelet)
        yield from expiring_keys(host, expires, minor(newest) if newest else "", situation.now)


def installed(situation: Situation) -> Iterator[Finding]:
    """Find packages that are held, half installed or missing."""
    for host in situation.hosts_to_upgrade:
        broken = [package.name for package in host.packages.values() if not package.fully_installed]
        if host.half_installed_packages or broken:  # `half_installed_packages` is the package manager's own report
            what = host.half_installed_packages.strip().partition("\n")[0] or format_names(broken)
            package_tool = "rpm" if host.install_method == "dnf" else "dpkg"
            text = f"{package_tool} has an unfinished installation: {what}"
            remedy = f"run on the node: `{_REPAIR_COMMANDS[host.install_method]}`"
            yield Finding("UnfinishedPackages", Severity.ERROR, host.node, text, remedy, host.half_installed_packages)
        missing = [name for name in ("kubeadm", "kubelet") if name not in host.packages]
        if missing and host.install_method != "files":
            text = f"not installed from a package: {' and '.join(missing)}"
            package_manager = "dnf" if host.install_method == "dnf" else "apt-get"
            remedy = (
                f"run `{package_manager} install {' '.join(missing)}` for the running "
                "version and remove the other binaries, or disable the Kubernetes repository and use --files"
            )
            yield Finding("NotPackaged", Severity.ERROR, host.node, text, remedy)
        if held := [package.name for package in host.packages.values() if package.held]:
            text = f"held packages: {', '.join(held)}; they will be held again after the upgrade"
            yield Finding("HeldPackages", Severity.NOTE, host.node, text, "")


def unreplaceable_binaries(situation: Situation) -> Iterator[Finding]:
    """Find binaries that are read-only, or that are used instead of the package's."""
    for host in situation.hosts_to_upgrade:
        if host.read_only_binaries:
            text = f"{format_names(host.read_only_binaries)} cannot be replaced: the file system is read-only"
            remedy = "upgrade what provides it, such as Flatcar's system extension, or move the binaries to /opt/bin"
            yield Finding("ProgramsReadOnly", Severity.FORBIDDEN, host.node, text, remedy)
        for binary, path in sorted(host.shadowing_binaries.items()):
            text = f"{path} is used instead of the package's /usr/bin/{binary}, and would not be upgraded"
            remedy = f"remove {path}, check `systemctl cat kubelet` for references, then restart the kubelet"
            yield Finding("NotPackaged", Severity.ERROR, host.node, text, remedy)


def reboot_and_lock_findings(situation: Situation) -> Iterator[Finding]:
    """Report what a reboot would break, and conflicts such as a locked package manager or a planned shutdown."""
    # `installed` already reports half-installed packages.
    yield from (finding for finding in situation.host_findings if finding.check != "UnfinishedPackages")


def binaries(situation: Situation) -> Iterator[Finding]:
    """Find hosts that lack a binary that the upgrade will call there."""
    runtimes = {node.name: node.container_runtime for node in situation.nodes}
    if not situation.hops:
        return
    for host in situation.hosts.values():
        upgrades_static_pods = host.control_plane and host.node in situation.upgrading
        if upgrades_static_pods and "kubectl" in host.missing_binaries:
            text = "kubectl is not installed, and the upgrade needs it to read and change kubeadm's configuration"
            remedy = (
                f"install kubectl {host.api_server_version} on {host.node}: https://kubernetes.io/docs/tasks/tools/"
            )
            yield Finding("MissingBinary", Severity.FORBIDDEN, host.node, text, remedy)
        # The finding Runtime reports a control plane node without containerd.
        pulls = upgrades_static_pods and runtimes.get(host.node, "").startswith("containerd://")
        imports_image_files = host.node in situation.nodes_importing_images
        if "ctr" in host.missing_binaries and (pulls or imports_image_files):
            text = "containerd's ctr is not installed, and the upgrade needs it to list and import images"
            remedy = f"install ctr on {host.node}, from the containerd package or archive"
            yield Finding("MissingBinary", Severity.FORBIDDEN, host.node, text, remedy)


def failing_health_checks(situation: Situation) -> Iterator[Finding]:
    """Report later health checks that are already failing."""
    for where, problems in situation.failing_gates.items():
        text = f"the upgrade would stop at a health check that is already failing: {'; '.join(problems)}"
        remedy = f"fix this first, unless the upgrade is meant to fix it; see `{suggest.orchestrator('status')}`"
        yield Finding("HealthCheck", Severity.ERROR, where, text, remedy)


def kubespray(situation: Situation) -> Iterator[Finding]:
    """Warn that Kubespray's inventory will still have the old version."""
    if situation.target and any(
        host.layout.kubelet_config == KUBESPRAY_KUBELET_CONFIG for host in situation.hosts_to_upgrade
    ):
        version = str(situation.target).removeprefix("v")
        text = "Kubespray set up this cluster. Its next run installs the version in its inventory, even an older one"
        remedy = (
            f"afterwards, set kube_version: {version} in the inventory. Or upgrade with Kubespray, which also "
            "upgrades the network plugin, CoreDNS and containerd:\n"
            f"`ansible-playbook upgrade-cluster.yml -b -i INVENTORY -e kube_version={version}`"
        )
        yield Finding("Kubespray", Severity.WARNING, CLUSTER, text, remedy)


def images(situation: Situation) -> Iterator[Finding]:
    """Find images that a control plane node has yet to pull."""
    for name, wanted in sorted(situation.needed_images.items()):
        available_images = situation.hosts[name].images | situation.imported_images
        if missing := [image for image in wanted if image not in available_images]:
            text = f"images to pull before any node is cordoned: {', '.join(missing)}"
            if later := [str(hop.to) for hop in situation.hops[1:]]:
                text += f"; the images for {', '.join(later)} are not known yet"
            yield Finding("ImagesToPull", Severity.NOTE, name, text, "make sure that the node can reach its registry")
    for name, reason in sorted(situation.unlisted_images.items()):
        text = f"cannot list the images that the node needs: {reason}"
        remedy = f"run `kubeadm config images list` on {name}; if that fails, the upgrade will fail to pull them"
        yield Finding("ImagesUnknown", Severity.ERROR, name, text, remedy)


# ---- disks ----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _SpaceNeed:
    directory: str
    size_bytes: int
    purpose: str


def disks(situation: Situation) -> Iterator[Finding]:
    """Check the free space for packages, images and kubeadm's copies."""
    for host in situation.hosts_to_upgrade:
        free_bytes: dict[str, int] = {}
        by_mount: defaultdict[str, list[_SpaceNeed]] = defaultdict(list)
        for need in _space_needs(situation, host):  # directories of one file system share its free space
            disk = host.disks.get(need.directory) or host.disks.get("/")
            mount = disk.mount if disk else "/"
            free_bytes[mount] = disk.free_bytes if disk else 0
            by_mount[mount].append(need)
        for mount, needs in by_mount.items():
            total_bytes = sum(need.size_bytes for need in needs)
            if free_bytes[mount] < total_bytes:
                listed = ", ".join(f"{size(need.size_bytes)} for {need.purpose}" for need in needs)
                text = f"{mount} has {size(free_bytes[mount])} free, but needs {size(total_bytes)}: {listed}"
                clean = (
                    f"`{_CLEAN_COMMANDS[host.install_method]}` and " if host.install_method in _CLEAN_COMMANDS else ""
                )
                remedy = (
                    f"free up space with {clean}`journalctl --vacuum-size=200M`, or delete old backups in {BACKUPS}"
                )
                yield Finding("DiskSpace", Severity.ERROR, host.node, text, remedy)


def _space_needs(situation: Situation, host: HostFacts) -> Iterator[_SpaceNeed]:
    yield _SpaceNeed("/", PACKAGES_BYTES, "binaries" if host.install_method == "files" else "packages")
    if host.install_method in _PACKAGE_CACHES:
        yield _SpaceNeed(_PACKAGE_CACHES[host.install_method], PACKAGES_BYTES, "downloaded packages")
    if not host.control_plane:
        return
    # Source: kubeadm copies the data directory before each upgrade of etcd, and never removes a copy.
    # The only directories whose size was measured are etcd's data and `BACKUPS`.
    etcd_bytes = sum(size_bytes for path, size_bytes in host.sizes_bytes.items() if path != BACKUPS)
    backup_bytes = COPIES_BYTES + etcd_bytes * max(1, len(situation.hops))
    directory = BACKUPS if BACKUPS in host.disks else "/etc/kubernetes"  # the first upgrade creates BACKUPS
    yield _SpaceNeed(directory, backup_bytes, f"kubeadm's backups in {BACKUPS}")
    if any(image not in host.images for image in situation.needed_images.get(host.node, ())):
        yield _SpaceNeed(CONTAINERD_DATA, IMAGES_BYTES * len(situation.hops), "images")


# ---- kubeadm --------------------------------------------------------------------------------------------------------


def kubeadm(situation: Situation) -> Iterator[Finding]:
    """Report kubeadm's own preflight checks, and duplicate static pod manifests."""
    checked_nodes = [host.node for host in situation.hosts_to_upgrade] if situation.hops else []
    for name in checked_nodes:
        errors, problem = situation.kubeadm_checks.get(name, ((), "the node was not checked"))
        for error in errors:
            if error.check == SYSTEM_VERIFICATION and situation.hosts[name].layout.container:
                yield Finding(
                    error.check, Severity.NOTE, name, error.text, "this is expected, because the node is a container"
                )
                continue
            severity = Severity.ERROR if error.fatal else Severity.WARNING
            remedy = f"fix this on {name}; it is one of kubeadm's own checks" if error.fatal else ""
            yield Finding(error.check, severity, name, error.text, remedy)
        if problem:
            text = f"kubeadm's preflight checks could not run: {problem}"
            remedy = f"run them on {name}: `kubeadm upgrade node phase preflight`"
            yield Finding("KubeadmPreflight", Severity.ERROR, name, text, remedy)
    for host in situation.hosts_to_upgrade:
        for path in host.stray_manifests:  # kubeadm would wait for a pod that the kubelet may not run
            text = f"{path} duplicates another static pod manifest, and the kubelet may run either one"
            remedy = (
                f"move it away on {host.node}; the pod restarts if it was using this file:\n"
                f"`mv '{path}' /etc/kubernetes/`"
            )
            yield Finding("StrayManifest", Severity.ERROR, host.node, text, remedy)


# ---- certificates and clocks ----------------------------------------------------------------------------------------


def certificates(situation: Situation) -> Iterator[Finding]:
    """Find control plane certificates that have expired, or expire soon without being renewed."""
    for host in situation.control_plane_hosts:
        if host.certificates_error:
            text = f"cannot read the certificates' expiry dates: {host.certificates_error}"
            remedy = f"run on {host.node}: `kubeadm certs check-expiration`"
            yield Finding("CertificatesUnread", Severity.ERROR, host.node, text, remedy)
        # Source: kubeadm 1.36, `upgradeComponent`: certificates are renewed only with a changed manifest.
        manifests_change = _manifests_change(situation, host)
        for certificate in host.certificates:
            # A missing certificate cannot expire: only the first control plane node has super-admin.conf.
            if not certificate.missing and certificate.expires is not None:
                remaining_s = certificate.expires - situation.now
                # Source: kubeadm 1.34, `renewCertsByComponent`: etcd's are renewed only if etcd is upgraded.
                skipped = situation.skips_etcd and certificate.name.startswith("etcd-")
                renewed = situation.renews_certificates and manifests_change and not skipped
                yield from _certificate(host.node, certificate, remaining_s, renewed=renewed)


def _manifests_change(situation: Situation, host: HostFacts) -> bool:
    is_upgraded = bool(situation.hops) and host.node in situation.upgrading
    version_changes = any(hop.to != host.api_server_version for hop in situation.hops)
    # In a trial, the new version already runs, and emulates the old one. Finishing it changes the manifests.
    finishes_trial = trial_in_manifests(host.manifests.values()) is not None
    return is_upgraded and (version_changes or finishes_trial)


def _certificate(node: str, certificate: Certificate, remaining_s: float, *, renewed: bool) -> Iterator[Finding]:
    """Report a certificate that has expired, or expires soon. `renewed`: kubeadm renews what it can on this node."""
    # Source: a kubeadm upgrade renews the certificates that kubeadm can renew, and no CA.
    name = certificate.name
    if certificate.is_ca:
        expired_check, expiring_check = "AuthorityEnded", "AuthorityEnds"
        warning_s = CA_EXPIRY_WARNING_S
        text = f"the CA {name}"
        remedy = str(suggest.orchestrator("certificates replace-ca"))
    else:
        expired_check, expiring_check = "CertificateEnded", "CertificateEnds"
        warning_s = CERTIFICATE_EXPIRY_WARNING_S
        text = f"the certificate {name}"
        remedy = str(suggest.orchestrator("certificates renew"))
        if certificate.external:
            remedy = f"have your external CA renew {name} on {node}; kubeadm does not have the CA's key"
    gets_renewed = renewed and not certificate.is_ca and not certificate.external
    if remaining_s <= 0:
        text += f" expired {-remaining_s / 86400:.0f} days ago"
        yield Finding(expired_check, Severity.FORBIDDEN, node, text, remedy)
    elif remaining_s < warning_s and not gets_renewed:
        text += f" expires in {remaining_s / 86400:.0f} days, and this upgrade does not renew it"
        yield Finding(expiring_check, Severity.WARNING, node, text, remedy)


def clocks(situation: Situation) -> Iterator[Finding]:
    """Compare all clocks, including this machine's, with their median. Certificates, tokens and leases need them."""
    own_offset_s = 0.0  # the hosts' offsets are relative to this machine
    median_s = median_low([own_offset_s, *situation.clocks.values()])
    hosts = [(name, "the clock", offset_s) for name, offset_s in sorted(situation.clocks.items())]
    for where, clock, offset_s in [*hosts, (CLUSTER, "this machine's clock", own_offset_s)]:
        distance_s = offset_s - median_s
        if abs(distance_s) > CLOCK_WARNING_S:
            severity = Severity.ERROR if abs(distance_s) > CLOCK_ERROR_S else Severity.WARNING
            text = f"{clock} is {elapsed(abs(distance_s))} {'ahead of' if distance_s > 0 else 'behind'} most others"
            remedy = "synchronize it with `timedatectl set-ntp true` or `chronyc makestep`"
            yield Finding("ClockSkew", severity, where, text, remedy)


#: The checks of this module, for `all_checks`.
CHECKS = (
    unreachable_hosts,
    repositories,
    next_minor_repository,
    keys,
    installed,
    unreplaceable_binaries,
    reboot_and_lock_findings,
    binaries,
    failing_health_checks,
    kubespray,
    images,
    disks,
    kubeadm,
    certificates,
    clocks,
)
