"""Compare the key that a package repository publishes with each host's copy, and plan the renewal.

apt refuses a repository once the host's copy of its key has expired. A renewal installs one of two kinds of keys:

- An extended key is one that the host already has, with a later expiry date. It is installed without asking.
- A new key has another fingerprint. It is only added if apt needs it and the user trusts it.

A host's `offers` map each minor version of Kubernetes to what apt found in that version's repository. An offer is
`not_released` if the repository does not exist, which no key can fix.
"""

from __future__ import annotations

import base64
import math
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from orchestrator.cluster.facts.limits import CERTIFICATE_EXPIRY_WARNING_S
from orchestrator.cluster.facts.openpgp import PgpKey
from orchestrator.cluster.facts.packages import GLOBAL_KEYRING_PREFIX, AvailablePackages, key_expiries, parse_available
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import KeyRenewal
from orchestrator.commands.upgrade.offers import NodePackages
from orchestrator.commands.upgrade.signing_key.steps import RenewSigningKey
from orchestrator.commands.upgrade.timeouts import FILE_S
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import PlanBuilder, Step
from orchestrator.errors import BadUsage, Refused
from orchestrator.maintenance.kubeadm.packages.checks import REPOSITORY_KEY
from orchestrator.maintenance.kubeadm.packages.sources import APT
from orchestrator.maintenance.preflight import Finding, Severity
from orchestrator.messages.text import names
from orchestrator.output.text import day

#: Asks the user whether to trust a new signing key.
ConfirmKey = Callable[[str], bool]


@dataclass(frozen=True, slots=True)
class KeyRenewals:
    """What an upgrade does about the keys."""

    packages_after_renewal: NodePackages  # what the hosts are offered, once they have their keys
    renewals: Mapping[str, tuple[KeyRenewal, ...]] = field(default_factory=dict)  # by node
    notes: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class _HostKeys:
    """The keys that one host needs, and the packages that it is offered once it has them."""

    renewals: tuple[KeyRenewal, ...]
    offers: Mapping[str, AvailablePackages]  # by minor version


def parse_fingerprint(text: str) -> str:
    """Parse `--trust-key`, as gpg and this program print a fingerprint."""
    fingerprint = "".join(text.split()).upper().removeprefix("0X")
    if not re.fullmatch("[0-9A-F]{40}|[0-9A-F]{64}", fingerprint):
        raise BadUsage(
            f'invalid --trust-key "{text}": expected a full fingerprint of 40 hexadecimal digits',
            remedy="run the command without it to see the new key's fingerprint",
        )
    return fingerprint


def find_renewals(
    reader: ClusterReader,
    packages: NodePackages,
    trusted: Collection[str],
    confirm: ConfirmKey | None,
    now: float,
) -> KeyRenewals:
    """Find the keys that hosts need.

    Refuse an untrusted key now, because the preflight downloads and runs a kubeadm that is signed with that key.
    """
    hosts = run_all(list(packages), lambda node: _find_host_keys(reader, node, packages[node], now))
    renewals = {node: host.renewals for node, host in hosts.items()}
    _require_trust(renewals, trusted, confirm, now)
    notes: list[Finding] = []
    for node, host in hosts.items():
        notes += _revocation_warnings(node, host.offers)
        notes += _renewal_notes(node, host.renewals, now)
        notes += _expiry_notes(node, host.offers, host.renewals, now)
    return KeyRenewals({node: host.offers for node, host in hosts.items()}, renewals, tuple(notes))


def add_renewal_steps(build: PlanBuilder, renewals: Mapping[str, Collection[KeyRenewal]]) -> None:
    """Add a wave for the nodes that get a key."""

    def lane(node: str) -> Iterator[Step[RenewSigningKey.Params]]:
        for number, renewal in enumerate(renewals[node], start=1):
            params = RenewSigningKey.Params(path=renewal.path, key=_encoded(renewal.key))
            id_suffix = f":{number}" if number > 1 else ""
            yield build.step(node, params, FILE_S, id_suffix)

    if any(renewals.values()):
        build.wave(*map(lane, renewals))


def _require_trust(
    renewals: Mapping[str, Collection[KeyRenewal]],
    trusted: Collection[str],
    confirm: ConfirmKey | None,
    now: float,
) -> None:
    """Raise Refused unless the user trusts each new key, with `--trust-key` or by confirming it."""
    untrusted: dict[str, dict[str, KeyRenewal]] = {}  # fingerprint -> node -> the renewal that adds the key
    for node, node_renewals in renewals.items():
        for renewal in node_renewals:
            if renewal.previous_copy is None and renewal.key.fingerprint not in trusted:
                untrusted.setdefault(renewal.key.fingerprint, {})[node] = renewal

    for fingerprint, by_node in untrusted.items():
        confirm_or_refuse(fingerprint, _describe_new_key(list(by_node), list(by_node.values()), now), confirm)


def confirm_or_refuse(fingerprint: str, description: str, confirm: ConfirmKey | None) -> None:
    """Ask whether to trust a key that `--trust-key` does not list. Raise Refused if not, or if nobody can be asked."""
    if not confirm or not confirm(description):
        raise Refused(
            f"{description}\nnothing was changed",
            remedy="compare the fingerprint with the one that the repository's owner publishes, then trust it",
            with_flags=(f"--trust-key {fingerprint}",),
        )


def _describe_new_key(nodes: list[str], renewals: list[KeyRenewal], now: float) -> str:
    new_key = renewals[0].key
    known_keys = {key.fingerprint: key for renewal in renewals for key in renewal.trusted_keys}
    lines = [
        f"the package repository of {names(nodes)} has a new signing key",
        *(f"  known: {describe_key(key, now)}" for key in known_keys.values()),
        f"  new:   {describe_key(new_key, now)}",
    ]
    return "\n".join(lines)


def _find_host_keys(reader: ClusterReader, node: str, offers: Mapping[str, AvailablePackages], now: float) -> _HostKeys:
    """Find the keys that a host needs, and use them to retry the repositories that apt refused."""
    keyrings = _keyrings(offers)
    published = _published_keys(offers)
    valid_published = valid_keys(published, now)
    extended_keys = list(_extended_keys(keyrings, valid_published))
    candidates = extended_keys + _new_keys(keyrings, valid_published)

    # A mirror may publish the upstream key but sign with its own, so add a new key only if apt needs it.
    renewals = list(extended_keys)
    offers_after_renewal = dict(offers)
    refused_minors = [minor for minor, offer in offers.items() if _is_refused(offer)]
    for minor in refused_minors:
        accepted = _try_keys(reader, node, minor, candidates)
        if accepted is None:
            continue
        renewal, offer = accepted
        offers_after_renewal[minor] = offer
        if renewal not in renewals:
            renewals.append(renewal)

    # With the future expiry dates, the preflight does not warn about a key that will be renewed.
    expiries = key_expiries(_keyrings_after_renewal(keyrings, renewals), published)
    return _HostKeys(
        renewals=tuple(renewals),
        offers={minor: replace(offer, key_expiry_by_file=expiries) for minor, offer in offers_after_renewal.items()},
    )


def _keyrings_after_renewal(
    keyrings: Mapping[str, tuple[PgpKey, ...]], renewals: Iterable[KeyRenewal]
) -> dict[str, tuple[PgpKey, ...]]:
    renewed = dict(keyrings)
    for renewal in renewals:
        renewed[renewal.path] += (renewal.key,)
    return renewed


def _try_keys(
    reader: ClusterReader, node: str, minor: str, candidates: Iterable[KeyRenewal]
) -> tuple[KeyRenewal, AvailablePackages] | None:
    """Return the first key with which apt accepts a minor version's repository, and the packages that it finds."""
    for candidate in candidates:
        key = _encoded(candidate.key)
        offer = parse_available(reader.ask(node, APT.offers, minor, key))
        if not _is_refused(offer):
            return candidate, replace(offer, renewed_key=key)
    return None


def _is_refused(offer: AvailablePackages) -> bool:
    """Return whether apt fails to read a repository that exists."""
    return bool(offer.error) and not offer.not_released


def _keyrings(offers: Mapping[str, AvailablePackages]) -> dict[str, tuple[PgpKey, ...]]:
    """Return the keys that a host has, by the path of their file."""
    keyrings: dict[str, tuple[PgpKey, ...]] = {}
    for offer in offers.values():
        keyrings.update(offer.keyrings)
    return keyrings


def _published_keys(offers: Mapping[str, AvailablePackages]) -> list[PgpKey]:
    return [key for offer in offers.values() for key in offer.published_keys]


def valid_keys(published: Iterable[PgpKey], now: float) -> dict[str, PgpKey]:
    """Return the latest copy of each published key that can be used, by fingerprint."""
    # The repositories of older minor versions keep an expired copy. Source: kubernetes/release#3818.
    return _latest_copies(key for key in published if key.expires > now and key.is_valid)


def _latest_copies(keys: Iterable[PgpKey]) -> dict[str, PgpKey]:
    """Return the copy of each key that expires last, by fingerprint."""
    return {key.fingerprint: key for key in sorted(keys, key=lambda key: key.expires)}


def _extended_keys(keyrings: Mapping[str, Collection[PgpKey]], published: Mapping[str, PgpKey]) -> Iterator[KeyRenewal]:
    """Yield the host's keys that the repository now publishes with a later expiry date."""
    for path, keys in keyrings.items():
        for fingerprint, host_copy in _latest_copies(keys).items():
            key = published.get(fingerprint)
            if key and key.extends(host_copy):
                yield KeyRenewal(path, key, previous_copy=host_copy)


def _new_keys(keyrings: Mapping[str, Collection[PgpKey]], published: Mapping[str, PgpKey]) -> list[KeyRenewal]:
    """Return the published keys that the host lacks. They never go where apt would trust them for all repositories."""
    repository_keyrings = [path for path in keyrings if not path.startswith(GLOBAL_KEYRING_PREFIX)]
    if not repository_keyrings:
        return []
    known = tuple(key for keys in keyrings.values() for key in keys)
    new_fingerprints = published.keys() - {key.fingerprint for key in known}
    return [
        KeyRenewal(repository_keyrings[0], published[fingerprint], trusted_keys=known)
        for fingerprint in sorted(new_fingerprints)
    ]


def _revocation_warnings(node: str, offers: Mapping[str, AvailablePackages]) -> Iterator[Finding]:
    revoked_upstream = {key.fingerprint for key in _published_keys(offers) if key.revoked}
    for path, keys in _keyrings(offers).items():
        still_trusted = [key for key in keys if key.fingerprint in revoked_upstream and not key.revoked]
        for key in still_trusted:
            text = f"the signing key {key.fingerprint} has been revoked, but apt still trusts it: {path}"
            yield REPOSITORY_KEY.finding(node, text, "ask the repository's owner for the new key")


def _renewal_notes(node: str, renewals: Collection[KeyRenewal], now: float) -> Iterator[Finding]:
    for renewal in renewals:
        if renewal.previous_copy is not None:
            before = _expiry(renewal.previous_copy.expires, now)
            after = _expiry(renewal.key.expires, now)
            text = f"{before}; the upgrade renews it, and then it {after}"
        else:
            text = f"is new; the upgrade adds {describe_key(renewal.key, now)}"
        yield REPOSITORY_KEY.finding(
            node, f"the repository's signing key {text}: {renewal.path}", severity=Severity.NOTE, remedy=""
        )


def _expiry_notes(
    node: str, offers: Mapping[str, AvailablePackages], renewals: Collection[KeyRenewal], now: float
) -> Iterator[Finding]:
    """Report when the keys that are not renewed expire. The preflight warns about those that expire soon."""
    expiries: dict[str, float] = {}
    for offer in offers.values():
        expiries.update(offer.key_expiry_by_file)
    for path, expires_at in expiries.items():
        expires_soon = 0 < expires_at - now < CERTIFICATE_EXPIRY_WARNING_S
        if not expires_soon and path not in {renewal.path for renewal in renewals}:
            text = f"the repository's signing key {_expiry(expires_at, now)}: {path}"
            yield REPOSITORY_KEY.finding(node, text, severity=Severity.NOTE, remedy="")


def _expiry(expires_at: float, now: float) -> str:
    if expires_at == math.inf:
        return "never expires"
    return f"{'expires' if expires_at > now else 'expired'} on {day(expires_at)}"


def describe_key(key: PgpKey, now: float) -> str:
    """Return a key's fingerprint and expiry date."""
    return f"{key.fingerprint} ({_expiry(key.expires, now)})"


def _encoded(key: PgpKey) -> str:
    return base64.b64encode(key.packets).decode()
