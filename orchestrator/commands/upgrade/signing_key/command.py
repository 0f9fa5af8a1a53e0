"""Compare the key that a package repository publishes with each host's copy, and plan the renewal."""

from __future__ import annotations

import base64
import math
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace

from orchestrator.cluster.facts.limits import CERTIFICATE_EXPIRY_WARNING_S
from orchestrator.cluster.facts.openpgp import PgpKey
from orchestrator.cluster.facts.packages import TRUSTED, AvailablePackages, key_expiries, parse_available
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.offers import NodePackages
from orchestrator.commands.upgrade.signing_key.steps import RenewSigningKey
from orchestrator.commands.upgrade.timeouts import FILE_S
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import PlanBuilder, Step
from orchestrator.errors import BadUsage, Refused
from orchestrator.maintenance.findings import Finding, Severity
from orchestrator.maintenance.packages.sources import APT
from orchestrator.output.text import day
from orchestrator.text import names


@dataclass(frozen=True, slots=True)
class KeyRenewal:
    """A key for one file of a host."""

    path: str
    key: PgpKey
    known: tuple[PgpKey, ...]  # the key's earlier copy; for a new key, those that the host trusts instead

    @property
    def extends(self) -> bool:
        """Whether this is the known key with a later expiry date."""
        return any(each.fingerprint == self.key.fingerprint for each in self.known)


@dataclass(frozen=True, slots=True)
class KeyRenewals:
    """What an upgrade does about the keys."""

    packages: NodePackages  # what the hosts are offered, once they have their keys
    renewals: Mapping[str, tuple[KeyRenewal, ...]] = field(default_factory=dict)  # by node
    notes: tuple[Finding, ...] = ()

    def add_steps(self, build: PlanBuilder) -> None:
        """Add a wave for the hosts that get a key."""

        def lane(node: str) -> Iterator[Step[RenewSigningKey.Params]]:
            for number, each in enumerate(self.renewals[node]):
                params = RenewSigningKey.Params(path=each.path, key=_encoded(each.key))
                yield build.step(node, params, FILE_S, f":{number + 1}" if number else "")

        if any(self.renewals.values()):
            build.wave(*map(lane, self.renewals))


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
    confirm: Callable[[str], bool] | None,
    now: float,
) -> KeyRenewals:
    """Find the keys that hosts need. Raise for an untrusted key: the preflight runs a kubeadm that it signed."""
    found = run_all(list(packages), lambda node: _renew(reader, node, packages[node], now))
    renewals = {node: own for node, (_, own) in found.items()}
    untrusted: dict[str, list[tuple[str, KeyRenewal]]] = {}
    for node, each in ((node, each) for node, own in renewals.items() for each in own):
        if not each.extends and each.key.fingerprint not in trusted:
            untrusted.setdefault(each.key.fingerprint, []).append((node, each))
    for fingerprint, needing in untrusted.items():
        known = {key.fingerprint: key for _, each in needing for key in each.known}
        lines = [
            f"the package repository of {names([node for node, _ in needing])} has a new signing key",
            *(f"  known: {_described(key, now)}" for key in known.values()),
            f"  new:   {_described(needing[0][1].key, now)}",
        ]
        if not confirm or not confirm("\n".join(lines)):
            raise Refused(
                "\n".join([*lines, "nothing was changed"]),
                remedy="compare the fingerprint with the one that the repository's owner publishes, then trust it",
                with_flags=(f"--trust-key {fingerprint}",),
            )
    notes = [note for node, (offers, own) in found.items() for note in _notes(node, offers, own, now)]
    return KeyRenewals({node: offers for node, (offers, _) in found.items()}, renewals, tuple(notes))


def _renew(
    reader: ClusterReader, node: str, offers: Mapping[str, AvailablePackages], now: float
) -> tuple[dict[str, AvailablePackages], tuple[KeyRenewal, ...]]:
    """Return what a host is offered once it has the keys that it needs, and those keys."""
    keyrings = {path: keys for offer in offers.values() for path, keys in offer.keyrings.items()}
    # The repositories of older minor versions keep an expired copy. Source: kubernetes/release#3818.
    valid = (key for offer in offers.values() for key in offer.published if key.expires > now and key.is_valid)
    published = {key.fingerprint: key for key in sorted(valid, key=lambda key: key.expires)}
    candidates = [
        KeyRenewal(path, key, (copy,))
        for path, keys in keyrings.items()
        for copy in {each.fingerprint: each for each in sorted(keys, key=lambda each: each.expires)}.values()
        if (key := published.get(copy.fingerprint)) and key.extends(copy)
    ]
    renewals = list(candidates)
    # A new key counts only where apt refuses the repository without it: mirrors that sign by themselves may still
    # publish the original's key. It never goes where apt would trust it for all repositories.
    known = tuple(key for keys in keyrings.values() for key in keys)
    for path in [path for path in keyrings if not path.startswith(TRUSTED)][:1]:
        new = published.keys() - {key.fingerprint for key in known}
        candidates += [KeyRenewal(path, published[fingerprint], known) for fingerprint in sorted(new)]
    updated = dict(offers)
    for minor in (minor for minor, offer in offers.items() if offer.error and not offer.absent):
        for each in candidates:
            again = parse_available(reader.ask(node, APT.offers, minor, _encoded(each.key)))
            if not again.error or again.absent:
                updated[minor] = replace(again, with_key=_encoded(each.key))
                if each not in renewals:
                    renewals.append(each)
                break
    for each in renewals:
        keyrings[each.path] = (*keyrings[each.path], each.key)
    expiries = key_expiries(keyrings, [key for offer in offers.values() for key in offer.published])
    return {minor: replace(offer, keys=expiries) for minor, offer in updated.items()}, tuple(renewals)


def _notes(
    node: str, offers: Mapping[str, AvailablePackages], renewals: Collection[KeyRenewal], now: float
) -> Iterator[Finding]:
    """Report revoked keys, and when each copy expires. The preflight warns about those that expire soon."""
    revoked = {key.fingerprint for offer in offers.values() for key in offer.published if key.revoked}
    for path, keys in {path: keys for offer in offers.values() for path, keys in offer.keyrings.items()}.items():
        for key in (key for key in keys if key.fingerprint in revoked and not key.revoked):
            text = f"the signing key {key.fingerprint} has been revoked, but apt still trusts it: {path}"
            yield Finding("RepositoryKey", Severity.WARNING, node, text, "ask the repository's owner for the new key")
    for each in renewals:
        if each.extends:
            before, after = _expiry(each.known[0].expires, now), _expiry(each.key.expires, now)
            text = f"{before}; the upgrade renews it, and then it {after}"
        else:
            text = f"is new; the upgrade adds {_described(each.key, now)}"
        yield Finding("RepositoryKey", Severity.NOTE, node, f"the repository's signing key {text}: {each.path}", "")
    for path, at in {path: at for offer in offers.values() for path, at in offer.keys.items()}.items():
        if not 0 < at - now < CERTIFICATE_EXPIRY_WARNING_S and path not in {each.path for each in renewals}:
            text = f"the repository's signing key {_expiry(at, now)}: {path}"
            yield Finding("RepositoryKey", Severity.NOTE, node, text, "")


def _expiry(at: float, now: float) -> str:
    if at == math.inf:
        return "never expires"
    return f"{'expires' if at > now else 'expired'} on {day(at)}"


def _described(key: PgpKey, now: float) -> str:
    return f"{key.fingerprint} ({_expiry(key.expires, now)})"


def _encoded(key: PgpKey) -> str:
    return base64.b64encode(key.packets).decode()
