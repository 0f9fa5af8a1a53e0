"""Preflight checks of the apt or dnf repository from which a host gets Kubernetes. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.limits import CERTIFICATE_EXPIRY_WARNING_S
from orchestrator.cluster.facts.packages import (
    CHANGE_REPOSITORY,
    GLOBAL_KEYRING_PREFIX,
    SWITCHED_OFF,
    AvailablePackages,
)
from orchestrator.maintenance.preflight import Check, Finding, Severity

UNUSABLE_REPOSITORY = Check(
    "Repository", Severity.ERROR, "the package repository is unreachable or unsigned", also=(Severity.WARNING,)
)
REPOSITORY_KEY = Check(
    "RepositoryKey",
    Severity.WARNING,
    "the repository's signing key expires within 30 days, has been revoked, or will be renewed",
    also=(Severity.NOTE,),
)
LEGACY_REPOSITORY = Check(
    "LegacyRepository",
    Severity.NOTE,
    "a node is moved from the legacy package repository to pkgs.k8s.io",
    also=(Severity.WARNING,),
)

#: The official repository. The minor version follows, as in `v1.36`.
REPOSITORY = "https://pkgs.k8s.io/core:/stable:/v"
KEYRING = "/etc/apt/keyrings/kubernetes-apt-keyring.gpg"
#: Such as https://mirror.example/core:/stable:/v1.36/deb/. Hosts mask credentials as `…`, which makes a URL unusable.
_MIRROR_URL = re.compile(r"(?P<prefix>https?://[^\s…]+/v)\d+\.\d+/deb/?(?:\s|$)")


def unusable_repository(
    host: HostFacts, minor_version: str, available: AvailablePackages, severity: Severity, effect: str = ""
) -> Finding:
    """Return the finding for a repository that the host cannot use. `effect` is appended to its text."""
    text = f"cannot use the {minor_version} package repository: {available.error}{effect}"
    if available.not_released:
        remedy = f"add {minor_version} to that repository or mirror, or use another one: {CHANGE_REPOSITORY}"
    elif available.new_repository:
        remedy = f"check that {host.node} can reach {available.new_repository}/, or pass a mirror with --repository URL"
    elif SWITCHED_OFF in available.error:
        remedy = f"enable the repository in that file, or use another one: {CHANGE_REPOSITORY}"
    elif host.install_method == "dnf":
        remedy = f"check `dnf makecache` and /etc/yum.repos.d on {host.node}"
    else:
        key_file = next(iter(available.key_expiry_by_file), KEYRING)
        remedy = (
            "check the network and the signing key; to replace an expired key:\n"
            f"{key_renewal_hint(host, minor_version, key_file)}"
        )
    return UNUSABLE_REPOSITORY.finding(host.node, text, remedy, severity=severity)


def key_renewal_hint(host: HostFacts, minor_version: str, path: str) -> str:
    """Return a hint on how to replace the key in `path`: a command, if the file contains nothing else."""
    # Fetch the key from the target minor's repository: its expiry date is extended while its ID stays, and older
    # minors may not publish the extension. Source: kubernetes/release#3818.
    url = _repository_url(host, minor_version)
    if path.endswith(".sources") or path == GLOBAL_KEYRING_PREFIX:  # these files contain more than this key
        return f"replace the key in {path} with {url}/Release.key"
    download = f"curl -fsSL {url}/Release.key"
    # Source: apt-secure(8), sources.list(5): the name of a file with ASCII armor ends with `.asc`.
    return f"`{download} -o {path}`" if path.endswith(".asc") else f"`{download} | gpg --dearmor --yes -o {path}`"


def _repository_url(host: HostFacts, minor_version: str) -> str:
    """Return the repository of a minor version on the host's mirror, or else the official one."""
    entries = " ".join(entry for source in host.repository_files for entry in source.entries)
    mirror = _MIRROR_URL.search(entries)
    prefix = mirror["prefix"] if mirror else REPOSITORY
    return f"{prefix}{minor_version}/deb"


def expiring_keys(host: HostFacts, expires: Mapping[str, float], minor_version: str, now: float) -> Iterator[Finding]:
    """Yield a finding for each repository key that expires soon. `expires` maps key files to expiry times."""
    for path, expires_at in sorted(expires.items()):
        if 0 < expires_at - now < CERTIFICATE_EXPIRY_WARNING_S:
            text = f"the package repository's signing key expires in {(expires_at - now) / 86400:.0f} days: {path}"
            yield REPOSITORY_KEY.finding(host.node, text, key_renewal_hint(host, minor_version, path))
