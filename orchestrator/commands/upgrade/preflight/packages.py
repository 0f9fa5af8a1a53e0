"""Preflight checks of package repositories and installed packages. Pure.

A hop is one version on the upgrade path; workers may skip it.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES, AvailablePackages
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.kube.versions import minor
from orchestrator.maintenance.kubeadm.packages.checks import expiring_keys, unusable_repository
from orchestrator.maintenance.kubeadm.shared_checks import UNFINISHED_PACKAGES
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages.text import names as format_names

PACKAGE_VERSION = Check("PackageVersion", Severity.FORBIDDEN, "a node cannot get the version")
NOT_PACKAGED = Check("NotPackaged", Severity.ERROR, "a binary is not from a package")
HELD_PACKAGES = Check("HeldPackages", Severity.NOTE, "packages will be held again after the upgrade")
NEWER_PACKAGES = Check("NewerPackages", Severity.WARNING, "a package is ahead of the upgrade, and will be downgraded")
PROGRAMS_READ_ONLY = Check("ProgramsReadOnly", Severity.FORBIDDEN, "a binary is on a read-only file system")

_MAX_VERSIONS_SHOWN = 3
#: "files" needs no entry: plain binaries are always reported as fully installed (`cluster/facts/files/installed.sh`).
_REPAIR_COMMANDS = {"apt": "dpkg --configure -a && apt-get --fix-broken install", "dnf": "dnf remove --duplicates"}
_NO_REPOSITORY = "no Kubernetes repository is configured"


def repositories(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check that each host's repository is reachable, is signed, and has the version of each hop."""
    for hop in facts.hops:
        lacking = []
        for host in facts.hosts_to_upgrade:
            if not hop.workers and not host.control_plane:
                continue  # the worker skips this hop
            available = _available(facts, host, minor(hop.to))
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
            yield PACKAGE_VERSION.finding(CLUSTER, text, remedy)


def next_minor_repository(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find hosts that cannot look for the next minor version: "nothing newer" would then be a guess."""
    next_minor = facts.missing_minor
    if not next_minor:
        return
    severity = Severity.WARNING if facts.hops else Severity.ERROR
    for host in facts.hosts_to_upgrade:
        available = _available(facts, host, next_minor) or AvailablePackages({}, error=_NO_REPOSITORY)
        is_unreleased = available.not_released
        if available.error and not is_unreleased:
            yield unusable_repository(host, next_minor, available, severity, "; there may be a newer version")


def _available(facts: UpgradeFacts, host: HostFacts, minor_version: str) -> AvailablePackages | None:
    """Return what the host's repository offers; None if it has no Kubernetes repository."""
    return facts.available_packages.get(host.node, {}).get(minor_version)


def _offered(available: AvailablePackages | None) -> str:
    if available is None:
        return _NO_REPOSITORY
    offered = [str(version) for version in sorted(available.versions)[-_MAX_VERSIONS_SHOWN:]]
    for version, missing_packages in sorted(available.missing_packages.items())[-_MAX_VERSIONS_SHOWN:]:
        offered.append(f"{version} without {' and '.join(missing_packages)}")
    return f"available: {', '.join(offered) or 'nothing'}"


def keys(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find repository signing keys that expire soon. After that, apt refuses the repository."""
    for host in facts.hosts_to_upgrade:
        expires: dict[str, float] = {}
        for available in facts.available_packages.get(host.node, {}).values():
            expires.update(available.key_expiry_by_file)
        # Without a hop, use the version of the host's API server or kubelet.
        newest = max((hop.to for hop in facts.hops), default=host.api_server_version or host.kubelet)
        yield from expiring_keys(host, expires, minor(newest) if newest else "", facts.now)


def installed(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find packages that are held, half installed or missing."""
    for host in facts.hosts_to_upgrade:
        broken = [package.name for package in host.packages.values() if not package.fully_installed]
        if host.half_installed_packages or broken:  # `half_installed_packages` is the package manager's own report
            what = host.half_installed_packages.strip().partition("\n")[0] or format_names(broken)
            package_tool = "rpm" if host.install_method == "dnf" else "dpkg"
            text = f"{package_tool} has an unfinished installation: {what}"
            remedy = f"run on the node: `{_REPAIR_COMMANDS[host.install_method]}`"
            yield UNFINISHED_PACKAGES.finding(host.node, text, remedy, detail=host.half_installed_packages)
        missing = [name for name in ("kubeadm", "kubelet") if name not in host.packages]
        if missing and host.install_method != "files":
            text = f"not installed from a package: {' and '.join(missing)}"
            package_manager = "dnf" if host.install_method == "dnf" else "apt-get"
            remedy = (
                f"run `{package_manager} install {' '.join(missing)}` for the running "
                "version and remove the other binaries, or disable the Kubernetes repository and use --files"
            )
            yield NOT_PACKAGED.finding(host.node, text, remedy)
        if held := [package.name for package in host.packages.values() if package.held]:
            text = f"held packages: {', '.join(held)}; they will be held again after the upgrade"
            yield HELD_PACKAGES.finding(host.node, text, "")


def newer_packages(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find packages that somebody has installed ahead of the cluster, hoping to skip the versions between."""
    # Source: kubernetes/kubeadm#2577 and #2981.
    for host in facts.hosts_to_upgrade:
        first = facts.first_version_of(host)
        if first is None or (host.installed_version and host.installed_version >= first):
            continue
        packages = (host.packages[name] for name in KUBERNETES_BINARIES if name in host.packages)
        newer = [f"{each.name} {each.revision}" for each in packages if each.version and each.version > first]
        if newer:
            text = f"the upgrade replaces {format_names(newer)} with {first}, the node's next version"
            yield NEWER_PACKAGES.finding(host.node, text, "")


def unreplaceable_binaries(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find binaries that are read-only, or that are used instead of the package's."""
    for host in facts.hosts_to_upgrade:
        if host.read_only_binaries:
            text = f"{format_names(host.read_only_binaries)} cannot be replaced: the file system is read-only"
            remedy = "upgrade what provides it, such as Flatcar's system extension, or move the binaries to /opt/bin"
            yield PROGRAMS_READ_ONLY.finding(host.node, text, remedy)
        for binary, path in sorted(host.shadowing_binaries.items()):
            text = f"{path} is used instead of the package's /usr/bin/{binary}, and would not be upgraded"
            remedy = f"remove {path}, check `systemctl cat kubelet` for references, then restart the kubelet"
            yield NOT_PACKAGED.finding(host.node, text, remedy)
