"""Read the embedded etcd of k3s and RKE2. Each host reports on its own member."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

import msgspec

from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.decoding import decoder
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import HostError, Refused
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, MemberStatus
from orchestrator.maintenance.etcd.membership import has_quorum_without
from orchestrator.shell import script

#: The name, health and role of the member on this host, and its list of all members. Empty without a member.
EMBEDDED = define("etcd-embedded", script(__file__, "embedded.sh"), 60.0)

#: Source: k3s, `pkg/etcd/etcd.go`, `setName`: a member's name is its node's name plus eight digits of a UUID.
_SUFFIX = re.compile(r"-[0-9a-f]{8}$")
_VERSION = re.compile(r'server_version="([^"]+)"')


class _Peer(msgspec.Struct):
    """Source: etcd, `membership.Member`."""

    id: int
    name: str = ""
    learner: bool = msgspec.field(default=False, name="isLearner")
    urls: tuple[str, ...] = msgspec.field(default=(), name="peerURLs")


class _OwnHealth(msgspec.Struct):
    """Source: etcd, `etcdhttp.Health`."""

    health: str
    reason: str = ""


def read_embedded(reader: ClusterReader, servers: Iterable[str]) -> EtcdFacts:
    """Read all members, named after their nodes. A member on an unreachable host counts as not responding."""
    hosts = {}
    for outcome in attempt_all(tuple(servers), lambda name: sections(reader.ask(name, EMBEDDED))):
        if outcome.error and not isinstance(outcome.error, HostError):
            raise outcome.error
        if outcome.value and "missing" in outcome.value:
            text = f"cannot check etcd's quorum: curl is not installed on {outcome.item}"
            raise Refused(text, remedy=f"install curl on {outcome.item}")
        if outcome.value:
            hosts[outcome.item] = outcome.value
    return _facts(hosts)


def why_not_stop(etcd: EtcdFacts, node: str) -> str:
    """Return why a node's member must not stop; "" if the others keep quorum, or are too few to ever keep it."""
    if not etcd.members:
        return "no etcd member responds"
    return has_quorum_without(etcd, [member.id for member in etcd.members if member.name == node])


def _facts(hosts: Mapping[str, Sections]) -> EtcdFacts:
    health = {node: why for node, parts in hosts.items() if (why := _health(parts)) is not None}
    # A partitioned member may have an outdated list.
    lists = (_peers(hosts[node]) for node in sorted(health, key=lambda node: bool(health[node])))
    peers = next(filter(None, lists), ())
    nodes = {parts.text("name"): node for node, parts in hosts.items()}
    members = [Member(p.id, nodes.get(p.name) or _SUFFIX.sub("", p.name), p.urls, (p.name,), p.learner) for p in peers]
    answered = {peer.id: nodes[peer.name] for peer in peers if nodes.get(peer.name) in health}
    metrics = {number: hosts[node].text("metrics") for number, node in answered.items()}
    leader = next((number for number, text in metrics.items() if "etcd_server_is_leader 1" in text), 0)
    names = {peer.id: peer.name for peer in peers}
    return EtcdFacts(
        members=tuple(sorted(members, key=lambda member: (member.name, member.id))),
        statuses=tuple(
            MemberStatus(names[number], number, "".join(_VERSION.findall(text)), leader=leader)
            for number, text in metrics.items()
        ),
        health={names[number]: health[node] for number, node in answered.items()},
        stacked=bool(hosts),
    )


def _health(parts: Sections) -> str | None:
    """Return why the member is not healthy; "" if it is, None if it does not respond."""
    try:
        own = decoder(_OwnHealth).decode(parts.text("health"))
    except msgspec.MsgspecError:
        return None
    return "" if own.health == "true" else own.reason or "no reason given"


def _peers(parts: Sections) -> tuple[_Peer, ...]:
    try:
        return decoder(tuple[_Peer, ...]).decode(parts.text("members"))
    except msgspec.MsgspecError:
        return ()
