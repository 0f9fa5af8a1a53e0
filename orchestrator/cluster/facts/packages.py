"""Kubernetes packages on a host: those that are installed, and those that its repositories offer. Pure.

Source of all formats: dpkg-query 1.21 and apt 2.6, seen on Debian 12. The scripts for dnf and for plain binaries print
the same formats.
"""

from __future__ import annotations

import base64
import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster.facts.openpgp import PgpKey, parse_keys
from orchestrator.cluster.facts.sections import Section, sections
from orchestrator.errors import FactUnreadable
from orchestrator.kube.versions import Version, minor, parse

#: The packages that an upgrade of Kubernetes changes, in this order.
KUBERNETES_BINARIES = ("kubeadm", "kubelet", "kubectl")
#: The packages that these depend on, from the same repository.
DEPENDENCIES = ("cri-tools", "kubernetes-cni")

CHANGE_REPOSITORY = "https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/change-package-repository/"
#: The path prefix of keys that apt trusts for all repositories without Signed-By.
GLOBAL_KEYRING_PREFIX = "/etc/apt/trusted.gpg"
SWITCHED_OFF = "lists a Kubernetes repository that is disabled or no longer exists"

#: Source: Kubernetes blog, "pkgs.k8s.io: Introducing Kubernetes Community-Owned Package Repositories". Mirrors keep the
#: names of the suite and of the directory.
_LEGACY_ENTRY = re.compile(r"apt\.kubernetes\.io|kubernetes-xenial|kubernetes-el\d", re.IGNORECASE)
#: Of its deb and rpm packages, as in `1.24.3-00`. Those of pkgs.k8s.io end like `-1.1`.
_LEGACY_REVISIONS = ("-00", "-0")
#: Source: dpkg-query(1), `db:Status-Status`: packages of which at most configuration files are left.
_UNINSTALLED_STATES = ("not-installed", "config-files")
_APT_ERROR_PREFIXES = ("E:", "Err:", "Error:")
#: Warnings that mean that the update failed. Others are about future problems, or a repository in two files.
#: Source: apt-secure(8), and apt 2.6, seen.
_APT_FATAL_WARNING = re.compile(
    r"(?:W|Warning): .*(?:Failed to fetch|GPG error|failed to download|signature verification)"
)
_NO_RELEASE = "does not have a Release file"
#: The indented reason below an `Err:` line, if the server failed or was not reached: `  503  Service Unavailable`.
_SERVER_TROUBLE = re.compile(r"\s+(?:5\d\d|Could not|Connection|Temporary)\b")


@dataclass(frozen=True, slots=True)
class Package:
    """An installed package."""

    name: str
    revision: str  # the package's version, such as `1.36.3-1.1`
    held: bool  # updates skip the package: `apt-mark hold`, or dnf's excludes and version locks
    fully_installed: bool  # the package is installed and configured completely

    @property
    def version(self) -> Version | None:
        """The version of Kubernetes in the package."""
        return version_of(self.revision)


def version_of(revision: str) -> Version | None:
    """Return the version of Kubernetes in a package's version, such as `1.36.3-1.1`."""
    # Source: kubernetes/release, `pkg/obs/specs`: the package of a pre-release has a version like `1.38.0~rc.1-1.1`.
    return parse(revision.replace("~", "-", 1))


def pattern(version: Version) -> str:
    """Return apt's pattern for all packages of a Kubernetes version: `1.36.3-*` in `kubeadm=1.36.3-*`."""
    return f"{str(version).removeprefix('v').replace('-', '~')}-*"


def parse_installed(stdout: str) -> Mapping[str, Package]:
    """Parse the packages that dpkg-query printed, by name."""
    lines = [line for line in stdout.splitlines() if not line.endswith(_UNINSTALLED_STATES)]
    return {package.name: package for package in map(_parse_package, lines)}


def _parse_package(line: str) -> Package:
    match line.split("\t"):
        case [name, revision, state] if len(state.split()) == 3:
            wanted, error, status = state.split()
            return Package(
                name, revision, held=wanted == "hold", fully_installed=(error, status) == ("ok", "installed")
            )
    raise FactUnreadable(f"dpkg-query printed {line[:80]!r}", remedy="see `dpkg --audit` on that host")


@dataclass(frozen=True, slots=True)
class RepositoryFile:
    """A file with a repository of Kubernetes packages."""

    path: str
    entries: tuple[str, ...] = ()  # the entries with such a repository, without credentials
    minors: tuple[str, ...] = ()  # the minors in the entries, such as `1.36`; empty if the repository has all minors
    used: bool = True  # False if the file is disabled, or if the repository no longer exists


@dataclass(frozen=True, slots=True)
class AvailablePackages:
    """The packages that a repository offers a host."""

    #: Version -> package version of kubeadm, if all packages of `KUBERNETES_BINARIES` are offered.
    versions: Mapping[Version, str]
    error: str  # the error of apt or dnf, such as an invalid signature
    #: The server reported that the repository does not exist: this minor version was not released there.
    not_released: bool = False
    #: Version -> the packages that are missing, if only some are offered.
    missing_packages: Mapping[Version, tuple[str, ...]] = field(default_factory=dict)
    #: File with the repository's key -> when the key expires, unless it never does.
    key_expiry_by_file: Mapping[str, float] = field(default_factory=dict)
    keyrings: Mapping[str, tuple[PgpKey, ...]] = field(default_factory=dict)  # keyring path -> its keys
    published_keys: tuple[PgpKey, ...] = ()  # the keys that the repository offers for download
    #: The repository's key in base64, if the host only gets it during the upgrade.
    renewed_key: str = ""
    #: If the upgrade moves the host from the legacy repository: the new one, such as `https://…/core:/stable:/v1.25`.
    new_repository: str = ""


def uses_legacy_repository(sources: Sequence[RepositoryFile], installed: Mapping[str, Package]) -> bool:
    """Return whether a host's source is the repository from before pkgs.k8s.io, or was until somebody disabled it."""
    if entries := [entry for source in sources for entry in source.entries]:
        return any(map(_LEGACY_ENTRY.search, entries))
    return "kubelet" in installed and installed["kubelet"].revision.endswith(_LEGACY_REVISIONS)


def parse_sources(parts: Mapping[str, Sequence[Section]]) -> tuple[RepositoryFile, ...]:
    """Parse the sections of `queries.SOURCES`."""
    used = (
        RepositoryFile(path=s.fields[0], entries=tuple(s.text.splitlines()), minors=s.fields[1:])
        for s in parts.get("source", ())
    )
    unused = (RepositoryFile(path=s.fields[0], used=False) for s in parts.get("unused", ()))
    return (*used, *unused)


def parse_offered(stdout: str, package: str = "kubeadm") -> Mapping[Version, str]:
    """Parse the answer of `apt-cache madison`: version -> the newest package version. Empty without package lists."""
    offered: dict[Version, str] = {}
    for line in stdout.splitlines():
        fields = [field.strip() for field in line.split("|")]  # PACKAGE | REVISION | REPOSITORY
        version = version_of(fields[1]) if len(fields) == 3 else None
        if version is None:
            raise FactUnreadable(f"apt-cache madison printed {line[:80]!r}", remedy="run it manually on that host")
        if fields[0] == package:
            offered.setdefault(version, fields[1])  # the newest is first
    return offered


@dataclass(frozen=True, slots=True)
class _RepositoryProblem:
    error: str  # "" if nothing is wrong
    not_released: bool


def parse_available(answer: str) -> AvailablePackages:
    """Parse the answer of an `offers.sh`, which updates the package lists and then prints the offered versions."""
    parts = sections(answer)
    update = parts.get("update", [])
    listed = parts.get("madison", [])
    if not update or not listed:
        raise FactUnreadable("the host reported no package repository", remedy="update the package lists on that host")
    complete, incomplete = _split_by_completeness(listed[0].text)
    problem = _update_problem(update[0])
    requested_minor = parts["asked"][0].fields[0] if "asked" in parts else ""
    minor_is_missing = requested_minor and requested_minor not in map(minor, complete)
    if minor_is_missing and not problem.error:
        problem = _explain_missing_minor(parse_sources(parts), requested_minor)

    keyrings = {s.fields[0]: parse_keys(base64.b64decode(s.text)) for s in parts.get("key", ())}
    published = parse_keys(base64.b64decode(parts.text("published")))
    return AvailablePackages(
        versions=complete,
        error=problem.error,
        not_released=problem.not_released,
        missing_packages=incomplete,
        key_expiry_by_file=key_expiries(keyrings, published),
        keyrings=keyrings,
        published_keys=published,
    )


def _update_problem(update: Section) -> _RepositoryProblem:
    """Return what apt or dnf reported while it updated the package lists."""
    output = update.text.strip().splitlines()
    errors = _update_errors(output, exit_code=" ".join(update.fields))
    return _RepositoryProblem("; ".join(errors), not_released=_is_repository_missing(output, errors))


def _explain_missing_minor(sources: Sequence[RepositoryFile], minor_version: str) -> _RepositoryProblem:
    """Explain from the repository files why a successful update found no packages of a minor version."""
    error = "; ".join(f"{source.path} {_why_no_packages(source, minor_version)}" for source in sources)
    not_released = bool(sources) and all(source.used for source in sources)  # a disabled source may have the minor
    return _RepositoryProblem(error, not_released)


def _split_by_completeness(madison: str) -> tuple[dict[Version, str], dict[Version, tuple[str, ...]]]:
    """Return the versions that have all packages, with kubeadm's revision, and the others, with what is missing."""
    offered = {name: _offered_without_vendor(madison, name) for name in KUBERNETES_BINARIES}
    missing_packages: dict[Version, tuple[str, ...]] = {}
    for version in set().union(*offered.values()):
        missing_packages[version] = tuple(name for name in KUBERNETES_BINARIES if version not in offered[name])
    complete = {version: revision for version, revision in offered["kubeadm"].items() if not missing_packages[version]}
    incomplete = {version: names for version, names in missing_packages.items() if names}
    return complete, incomplete


def _update_errors(output: list[str], exit_code: str) -> list[str]:
    """Return the errors from updating the package lists."""
    # `apt-get update` exits with 0 even if a repository is missing. Source: apt 2.6, seen; apt 3 writes whole words.
    errors = [line for line in output if line.startswith(_APT_ERROR_PREFIXES) or _APT_FATAL_WARNING.match(line)]
    if exit_code != "0" and not errors:
        return output[-1:] or [f"updating the package lists failed with exit code {exit_code or '?'}"]
    return errors


def _offered_without_vendor(madison: str, package: str) -> dict[Version, str]:
    """Like `parse_offered`, but without a vendor's suffix in the keys."""
    return {replace(version, vendor=""): revision for version, revision in parse_offered(madison, package).items()}


def key_expiries(keyrings: Mapping[str, Sequence[PgpKey]], published: Sequence[PgpKey]) -> dict[str, float]:
    """Return when the repository's key expires in each file. Files in which it never expires are left out."""
    fingerprints = {key.fingerprint for key in published}
    expiries = {}
    for path, keys in keyrings.items():
        repository_keys = _repository_keys(path, keys, fingerprints)
        expiries[path] = max((key.expires for key in repository_keys), default=math.inf)
    return {path: at for path, at in expiries.items() if at < math.inf}


def _repository_keys(path: str, keys: Sequence[PgpKey], published_fingerprints: set[str]) -> Sequence[PgpKey]:
    """Return the keys of a keyring that belong to the Kubernetes repository."""
    matching = [key for key in keys if key.fingerprint in published_fingerprints]
    if path.startswith(GLOBAL_KEYRING_PREFIX):  # it also has the keys of other repositories
        return matching
    return matching or keys  # the repository refers to this file with Signed-By, so any of its keys may be the one


def _why_no_packages(source: RepositoryFile, minor_version: str) -> str:
    if not source.used:
        return SWITCHED_OFF
    what = "has no packages" if source.minors else "names no minor version, and has no packages"
    return f"{what} for {minor_version}: {source.entries[0]}"


def _is_repository_missing(output: Sequence[str], errors: Sequence[str]) -> bool:
    """Whether the server reported that the repository does not exist. A failing server proves nothing."""
    # Source: apt 2.6, seen: after a 404 or 403, `E: The repository … does not have a Release file.`, with the reason
    # below `Err:`; if the server is not reached, `W: Failed to fetch …`.
    # Source: librepo, `downloader.c`: "Status code: 404 for URL".
    if any(re.search(r"Status code: 40[34] ", line) for line in output):
        return True
    server_failed = any(_SERVER_TROUBLE.match(line) for line in output)
    # An `Err:` line only names the repository. Its reason is on the next line, which `server_failed` covers.
    only_release_missing = all(line.startswith("Err") or _NO_RELEASE in line for line in errors)
    return bool(errors) and only_release_missing and not server_failed
