"""Move hosts from the legacy package repository (apt.kubernetes.io, yum.kubernetes.io) to pkgs.k8s.io or a mirror.

The plan reads the new repository in a sandbox. The move is the first step of the run, so all later steps, and a
rollback, find an ordinary host. A rollback does not undo it: it installs the old version from the new repository.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.openpgp import PgpKey, can_read_keys, keyring, parse_keys
from orchestrator.cluster.facts.packages import AvailablePackages
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.offers import NodePackages, ask_repository, is_legacy, plain_binaries_hint
from orchestrator.commands.upgrade.options import DEFAULT_REPOSITORY, UpgradeOptions
from orchestrator.commands.upgrade.preflight.long_path import new_cluster_hint
from orchestrator.commands.upgrade.signing_key.command import ConfirmKey, confirm_or_refuse, describe_key, valid_keys
from orchestrator.commands.upgrade.timeouts import FILE_S
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import PlanBuilder
from orchestrator.errors import Refused
from orchestrator.kube.versions import minor, parse
from orchestrator.maintenance.kubeadm.packages.checks import LEGACY_REPOSITORY
from orchestrator.maintenance.kubeadm.packages.sources import DNF, SOURCES
from orchestrator.maintenance.kubeadm.packages.steps import MoveRepository
from orchestrator.maintenance.preflight import Finding, Severity
from orchestrator.messages.text import names

#: The oldest minor version on pkgs.k8s.io. Source: Kubernetes documentation, "Installing kubeadm".
_OLDEST_MINOR = 24


@dataclass(frozen=True, slots=True)
class Moves:
    """What an upgrade does about the legacy repository."""

    packages: NodePackages  # what all hosts are offered, once they are moved
    notes: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class _NewRepository:
    """The new repository, as one host sees it."""

    offers: Mapping[str, AvailablePackages]  # by minor version
    key: PgpKey | None = None  # None if the host cannot use it


def find_moves(
    reader: ClusterReader,
    hosts: Sequence[HostFacts],
    packages: NodePackages,
    options: UpgradeOptions,
    confirm: ConfirmKey | None,
    now: float,
) -> Moves:
    """Read the new repository on the hosts that need it. `packages` has the minors from the current one to the target.

    Refuse an untrusted key now, because the preflight downloads and runs a kubeadm that is signed with that key.
    """
    stuck = {host.node: host for host in hosts if is_legacy(host) and _is_stuck(host, packages[host.node], options.to)}
    if not stuck:
        return Moves(packages)
    minors = list(packages[next(iter(stuck))])
    if options.repository == DEFAULT_REPOSITORY and _number(_first_step(minors)) < _OLDEST_MINOR:
        raise Refused(
            f"there are no Kubernetes {_first_step(minors)} packages for {names(list(stuck))}: "
            f"the legacy repository is gone, and pkgs.k8s.io starts at 1.{_OLDEST_MINOR}",
            remedy=f"{new_cluster_hint()}\n"
            f"otherwise use a mirror of the legacy repository, or {plain_binaries_hint(list(stuck))}\n"
            "then upgrade with:",
            with_flags=("--files https://dl.k8s.io/release",),
        )
    found = run_all(list(stuck), lambda node: _read_repository(reader, stuck[node], options.repository, minors, now))
    keys = {node: repository.key for node, repository in found.items() if repository.key}
    _require_trust(keys, options, confirm, now)
    notes = [note for node in keys for note in _notes(stuck[node], found[node].offers, options.repository)]
    after_move = {node: dict(offers) for node, offers in packages.items()}
    for node, repository in found.items():
        for each in minors:
            if repository.key or not _has_minor(packages[node], each):  # a host that cannot move keeps what it has
                after_move[node][each] = repository.offers[each]
    return Moves(after_move, tuple(notes))


def add_move_steps(build: PlanBuilder, packages: NodePackages) -> None:
    """Add a wave for the nodes that are moved. Each gets the repository of the oldest minor version that exists."""
    lanes = []
    for node, offers in packages.items():
        if offer := next((each for each in offers.values() if each.new_repository and each.versions), None):
            params = MoveRepository.Params(url=offer.new_repository, key=offer.renewed_key)
            lanes.append([build.step(node, params, FILE_S)])
    if lanes:
        build.wave(*lanes)


def _is_stuck(host: HostFacts, offers: Mapping[str, AvailablePackages], to: str) -> bool:
    """Return whether the host's source cannot take it any further. A mirror of the legacy repository may still work."""
    minors = list(offers)
    first_step = _first_step(minors)
    if _number(first_step) < _OLDEST_MINOR and _has_minor(offers, first_step):
        return False  # only that mirror has the next version
    if to.count(".") < 2:  # any patch will do
        return not _has_minor(offers, minors[-1])
    return parse(to) not in (host.installed_version, *offers[minors[-1]].versions)


def _has_minor(offers: Mapping[str, AvailablePackages], minor_version: str) -> bool:
    return minor_version in map(minor, offers[minor_version].versions)  # the legacy repository has all minors in one


def _first_step(minors: Sequence[str]) -> str:
    """Return the minor version after the current one, unless the upgrade stays within that."""
    return minors[1] if len(minors) > 1 else minors[0]


def _number(minor_version: str) -> int:
    return int(minor_version.partition(".")[2])


def _read_repository(
    reader: ClusterReader, host: HostFacts, repository: str, minors: Sequence[str], now: float
) -> _NewRepository:
    """Find the key with which a host accepts the new repository, and the versions there."""
    source = SOURCES[host.install_method]
    numbers = (str(_number(minors[0])), str(_number(minors[-1])))
    parts = sections(reader.ask(host.node, source.published_keys, f"{repository}/v1.", *numbers))
    published = [key for part in parts.get("published", ()) for key in parse_keys(base64.b64decode(part.text))]
    revoked = {key.fingerprint for key in published if key.revoked}
    if not can_read_keys():
        why = "pysequoia is not installed; on an Intel Mac, installing it needs Rust"
    else:
        why = "it has expired or is revoked" if published else parts.text("failed") or "the file is not a key"
    error = f"cannot get the signing key of the repository that replaces the legacy one: {why}"
    offers = {each: AvailablePackages({}, error, new_repository=f"{repository}/v{each}") for each in minors}

    for key in valid_keys((key for key in published if key.fingerprint not in revoked), now).values():
        encoded = base64.b64encode(keyring([key], armored=source is DNF)).decode()  # rpm imports only armored keys

        def ask(minor_version: str, encoded: str = encoded) -> AvailablePackages:
            url = f"{repository}/v{minor_version}"
            offer = ask_repository(reader, host.node, source, minor_version, encoded, url)
            return replace(offer, renewed_key=encoded, new_repository=url)

        offers = run_all(minors, ask)
        if any(offer.versions for offer in offers.values()):
            return _NewRepository(offers, key)
    return _NewRepository(offers)


def _require_trust(keys: Mapping[str, PgpKey], options: UpgradeOptions, confirm: ConfirmKey | None, now: float) -> None:
    """Raise Refused unless the user trusts the key of each node."""
    untrusted = {key.fingerprint: key for key in keys.values() if key.fingerprint not in options.trusted_keys}
    for fingerprint, key in untrusted.items():
        nodes = [node for node, each in keys.items() if each.fingerprint == fingerprint]
        description = (
            f"the upgrade moves {names(nodes)} from the legacy package repository to one with a new signing key\n"
            f"  repository: {options.repository}/\n"
            f"  key: {describe_key(key, now)}"
        )
        confirm_or_refuse(fingerprint, description, confirm)


def _notes(host: HostFacts, offers: Mapping[str, AvailablePackages], repository: str) -> Iterator[Finding]:
    yield LEGACY_REPOSITORY.finding(host.node, f"the upgrade replaces the legacy repository with {repository}/", "")
    installed = host.kubelet
    offer = offers.get(minor(installed)) if installed else None
    if offer and installed not in offer.versions:
        text = f"a rollback to {installed} is not possible: the new repository does not have that version"
        yield LEGACY_REPOSITORY.finding(
            host.node, text, "take a snapshot of the machine first", severity=Severity.WARNING
        )
