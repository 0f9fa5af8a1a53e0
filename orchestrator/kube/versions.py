"""Compare Kubernetes versions, check the version skew, and plan upgrades across several minor versions. Pure.

Source of all rules on skew: Kubernetes "Version Skew Policy" (https://kubernetes.io/releases/version-skew-policy/).
Only minor versions matter.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise

from orchestrator.errors import Refused
from orchestrator.messages import suggest

POLICY = "https://kubernetes.io/releases/version-skew-policy/"
#: How many minor versions a kubelet or a kube-proxy may be older than its API server.
KUBELET_MAY_LAG = 3
#: Before this minor version, the limit for a kubelet or kube-proxy is one less.
LAG_SINCE_MINOR = 25
#: How many minor versions a controller manager or a scheduler may be older than its API server.
MANAGER_MAY_LAG = 1
#: Before this version, `kubeadm upgrade apply` refuses kubelets that are more than one minor version older.
#: Source: `MaximumAllowedMinorVersionKubeletSkew` in kubeadm's `phases/upgrade/policy.go`.
_KUBEADM_FOLLOWS_POLICY_SINCE = (1, 29)

_VERSION = re.compile(
    r"^v?(?P<major>\d+)\.(?P<minor>\d+)(?:\.(?P<patch>\d+))?"  # v1.37.0
    r"(?:-(?P<prerelease>alpha|beta|rc)\.(?P<number>\d+))?"  # -rc.1
    r"(?P<vendor>[-+].+)?"  # +k3s1
)
#: The kinds of pre-releases in order; a release is later than all of them.
_PRERELEASE_NAMES = ("alpha", "beta", "rc", "")
_RELEASED = _PRERELEASE_NAMES.index("")
#: The first minor version whose kubelet refuses cgroup v1. Source: changelog of 1.35 (#134298).
CGROUP_V1_FAILS = (1, 35)
#: The first minor version for which containerd 1.x gets a warning. Source: #139121 announced the end of its support for
#: 1.38, but the kubelet 1.38 starts with it: `getCgroupDriverFromCRI` in `cmd/kubelet/app/server.go`.
CONTAINERD_1_WARNS = (1, 36)


@dataclass(frozen=True, slots=True, order=True)
class Version:
    """A version, such as `v1.37.0` or `v1.37.0-rc.1`."""

    major: int
    minor: int
    patch: int
    prerelease_rank: int = _RELEASED  # an index into `_PRERELEASE_NAMES`
    prerelease_number: int = 0  # the 1 of `rc.1`
    #: The suffix of a provider, such as `-eks-1a2b` or `+k3s1`. Comparisons ignore it.
    vendor: str = field(default="", compare=False)

    @property
    def major_minor(self) -> tuple[int, int]:
        """Major and minor, which the skew policy compares."""
        return self.major, self.minor

    @property
    def released(self) -> bool:
        """Whether this is not a pre-release."""
        return self.prerelease_rank == _RELEASED

    def __str__(self) -> str:
        pre = "" if self.released else f"-{_PRERELEASE_NAMES[self.prerelease_rank]}.{self.prerelease_number}"
        return f"v{self.major}.{self.minor}.{self.patch}{pre}{self.vendor}"


#: The oldest version from which an upgrade is tested. pkgs.k8s.io has no older packages.
OLDEST_TESTED_UPGRADE = Version(1, 24, 0)


def minor(version: Version) -> str:
    """Return the version without its patch, such as `1.37`."""
    return f"{version.major}.{version.minor}"


class Skew(StrEnum):
    """The skew between a kubelet and its API server."""

    WITHIN = "within"
    NEWER = "newer"
    TOO_OLD = "too-old"
    UNKNOWN = "unknown"


def parse(text: str) -> Version | None:
    """Parse a version such as `v1.36.3`, `1.37`, `v1.37.0-rc.1` or `v1.35.4-eks-1a2b`; None if not valid."""
    match = _VERSION.match(text)
    if match is None:
        return None
    return Version(
        major=int(match["major"]),
        minor=int(match["minor"]),
        patch=int(match["patch"] or 0),
        prerelease_rank=_PRERELEASE_NAMES.index(match["prerelease"] or ""),
        prerelease_number=int(match["number"] or 0),
        vendor=match["vendor"] or "",
    )


def is_version(text: str) -> bool:
    """Return whether all of the text is a version. `parse` ignores the rest, and so reads `1.37.x` as 1.37.0."""
    return _VERSION.fullmatch(text.rstrip()) is not None


def kubelet_skew(kubelet: str, server: str) -> Skew:
    """Return whether a kubelet may be used with an API server, by their versions.

    A kubelet may be up to three minor versions older, or two before 1.25, but not newer.
    """
    kubelet_version = parse(kubelet)
    server_version = parse(server)
    if kubelet_version is None or server_version is None:
        return Skew.UNKNOWN
    if kubelet_version.major_minor > server_version.major_minor:
        return Skew.NEWER
    return Skew.TOO_OLD if _is_too_old_for(kubelet_version, server_version) else Skew.WITHIN


# ---- the whole policy -------------------------------------------------------------------------------------------


#: Which versions kubeadm can upgrade.
KUBEADM_UPGRADE = "https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-upgrade/"


@dataclass(frozen=True, slots=True)
class Component:
    """One running component."""

    name: str  # `kube-apiserver`, `kube-controller-manager`, `kube-scheduler`, `kubelet`, `kube-proxy`, `kubectl`
    node: str  # the node on which it runs; "" for kubectl
    version: Version

    def __str__(self) -> str:
        where = f" of {self.node}" if self.node else ""
        return f"{self.name}{where} ({self.version})"


@dataclass(frozen=True, slots=True)
class Violation:
    """A violation of the policy."""

    part: Component
    rule: str  # the rule in words
    allowed: str  # the allowed minor versions, such as `1.34 to 1.36`

    def __str__(self) -> str:
        return f"{self.part}: {self.rule}; allowed: {self.allowed}"


@dataclass(frozen=True, slots=True)
class _AllowedMinors:
    """An inclusive range of `Version.major_minor`, and the rule that sets it."""

    low: tuple[int, int]
    high: tuple[int, int]
    rule: str


def violations(parts: Iterable[Component]) -> tuple[Violation, ...]:
    """Return the violations of the policy in one cluster, in the order of `parts`.

    Without an API server there are none. With API servers of two minors, no component may be newer than the older one,
    nor too old for the newer one.
    """
    components = tuple(parts)
    servers = [part.version for part in components if part.name == "kube-apiserver"]
    if not servers:
        return ()
    oldest = min(servers)
    newest = max(servers)
    against_servers = (_api_server_skew(part, oldest, newest) for part in components)
    against_kubelets = (_proxy_kubelet_skew(part, components) for part in components if part.name == "kube-proxy")
    return tuple(v for v in (*against_servers, *against_kubelets) if v is not None)


def _api_server_skew(part: Component, oldest: Version, newest: Version) -> Violation | None:
    allowed = _allowed_minors(part, oldest, newest)
    if allowed.low <= part.version.major_minor <= allowed.high:
        return None
    return Violation(part, allowed.rule, _format_range(allowed.low, allowed.high))


def _allowed_minors(part: Component, oldest: Version, newest: Version) -> _AllowedMinors:
    """Return the minor versions that a component may have, given the oldest and the newest API server."""
    match part.name:
        case "kube-apiserver":
            rule = "API servers must be within one minor version of each other"
            return _AllowedMinors(low=_older(newest, 1), high=newest.major_minor, rule=rule)
        case "kubectl":
            rule = "kubectl must be within one minor version of the API server"
            return _AllowedMinors(low=_older(newest, 1), high=_newer(oldest, 1), rule=rule)
        case "kubelet" | "kube-proxy":
            lag = _allowed_lag(part.version)
            rule = f"{part.name} must not be newer than any API server, or more than {lag} minor versions older"
            return _AllowedMinors(low=_older(newest, lag), high=oldest.major_minor, rule=rule)
        case _:  # kube-controller-manager and kube-scheduler
            rule = f"{part.name} must not be newer than any API server, or more than one minor version older"
            return _AllowedMinors(low=_older(newest, MANAGER_MAY_LAG), high=oldest.major_minor, rule=rule)


def _proxy_kubelet_skew(proxy: Component, parts: Iterable[Component]) -> Violation | None:
    kubelet = next((p.version for p in parts if p.name == "kubelet" and p.node == proxy.node), None)
    if kubelet is None:
        return None
    lag = _allowed_lag(min(kubelet, proxy.version))
    low = _older(kubelet, lag)
    high = _newer(kubelet, lag)
    if low <= proxy.version.major_minor <= high:
        return None
    return Violation(
        proxy, f"kube-proxy must be within {lag} minor versions of its node's kubelet", _format_range(low, high)
    )


def _allowed_lag(version: Version) -> int:
    return KUBELET_MAY_LAG if version.minor >= LAG_SINCE_MINOR else KUBELET_MAY_LAG - 1


def _is_too_old_for(kubelet: Version, server: Version) -> bool:
    return kubelet.major < server.major or server.minor - kubelet.minor > _allowed_lag(kubelet)


def _older(version: Version, minors: int) -> tuple[int, int]:
    return version.major, version.minor - minors


def _newer(version: Version, minors: int) -> tuple[int, int]:
    return version.major, version.minor + minors


def _format_range(low: tuple[int, int], high: tuple[int, int]) -> str:
    first, last = (f"{major}.{minor}" for major, minor in (low, high))
    return first if low == high else f"{first} to {last}"


# ---- upgrade paths ----------------------------------------------------------------------------------------------


class WorkerOrder(StrEnum):
    """When workers are upgraded in an upgrade across several minor versions."""

    EACH_HOP = "each-hop"
    LAST = "last"


@dataclass(frozen=True, slots=True)
class Stage:
    """One stage of an upgrade, to the next minor or to another patch."""

    to: Version  # the new version
    workers: bool  # upgrade the workers, too


UpgradePath = tuple[Stage, ...]


def target(wanted: str, offered: Iterable[Version]) -> Version:
    """Return the target version: the patch itself, or the newest available release of a minor.

    `offered` has the versions in the package repositories of the nodes.
    """
    known = sorted(set(offered))
    requested = parse(wanted)
    if requested is None:
        raise Refused(
            f"{wanted!r} is not a Kubernetes version", remedy="use a minor or patch version, such as 1.37 or 1.37.2"
        )
    is_minor_only = re.fullmatch(r"v?\d+\.\d+", wanted) is not None
    releases_of_minor = [v for v in known if v.major_minor == requested.major_minor and v.released]
    matching = releases_of_minor if is_minor_only else [v for v in known if v == requested]
    if not matching:
        raise Refused(
            f"Kubernetes {wanted.removeprefix('v')} is not available in the nodes' package repositories",
            remedy=f"available: {', '.join(map(str, known)) or 'none'}; check that the nodes can reach the repository",
        )
    return matching[-1]


def downgrade_error(current: Version, to: Version) -> Refused:
    """Return the error for a target that is older than the API server."""
    # Source: kubeadm's documentation, "Upgrading kubeadm clusters"; etcd cannot read data of a newer minor.
    return Refused(
        f"cannot downgrade from {current} to {to}: kubeadm does not support downgrades",
        remedy=f"choose {current} or newer ({KUBEADM_UPGRADE})\n"
        f"to roll back the last upgrade: {suggest.orchestrator('upgrade rollback')}",
    )


def upgrade_path(
    current: Version, to: Version, offered: Iterable[Version], *, workers: WorkerOrder, kubelet: Version
) -> UpgradePath:
    """Return the stages from the API server's version to `to`: one for each minor, at its newest available release.

    `current` is the version of the oldest API server, and `kubelet` that of the oldest worker. Workers are upgraded in
    each stage, or only when necessary: in the last stage, and before they become too old for the API server. The result
    is empty if the cluster already runs that version.
    """
    if to < current:
        raise downgrade_error(current, to)
    if to.major != current.major:
        raise Refused(f"cannot upgrade from {current} to {to}: the major version differs", remedy=f"see {POLICY}")
    if to == current and kubelet == current:
        return ()
    newest = _newest_by_minor(v for v in offered if v.released)
    targets: list[Version] = []
    for number in range(current.minor + 1, to.minor):
        if (to.major, number) not in newest:
            raise _missing_minor_error(number, to, reachable=targets)
        targets.append(newest[to.major, number])
    targets.append(to)
    if blocks_upgrade(kubelet, targets[0]):
        targets = [current, *targets]  # workers catch up first, or the skew would become too large
    return tuple(_plan_stages(targets, kubelet, workers))


def blocks_upgrade(kubelet: Version, to: Version) -> bool:
    """Return whether a kubelet is too old for that version's API server, or for its kubeadm."""
    if to.major_minor < _KUBEADM_FOLLOWS_POLICY_SINCE:
        return kubelet.major_minor < _older(to, 1)
    return _is_too_old_for(kubelet, to)


def _newest_by_minor(offered: Iterable[Version]) -> Mapping[tuple[int, int], Version]:
    return {v.major_minor: v for v in sorted(offered)}


def _missing_minor_error(number: int, to: Version, reachable: list[Version]) -> Refused:
    remedy = f"make the 1.{number} packages available on every node; minor versions cannot be skipped ({POLICY})"
    return Refused(
        f"upgrading to {to} requires 1.{number} first, which is not available in the nodes' package repositories",
        remedy=f"{remedy}\nor upgrade as far as possible:" if reachable else remedy,
        with_flags=(f"--to {minor(reachable[-1])}",) if reachable else (),
    )


def _plan_stages(targets: list[Version], kubelet: Version, workers: WorkerOrder) -> Iterator[Stage]:
    """Upgrade workers as requested, and before they would be too old for the next stage."""
    for version, next_version in pairwise(targets):
        includes_workers = workers is WorkerOrder.EACH_HOP or blocks_upgrade(kubelet, next_version)
        if includes_workers:
            kubelet = version
        yield Stage(version, workers=includes_workers)
    yield Stage(targets[-1], workers=True)
