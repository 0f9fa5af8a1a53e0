"""Read the embedded etcd of k3s and RKE2. Each host reports on its own member."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

import msgspec

from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import HostError, Refused
from orchestrator.formats.decoding import decoder
from orchestrator.maintenance.etcd.members import NO_LEADER, EtcdFacts, Member, MemberStatus
from orchestrator.maintenance.etcd.membership import why_restart_loses_quorum
from orchestrator.shell import script

#: The name, health and role of the member on this host, and its list of all members. Empty without a member.
EMBEDDED = define("etcd-embedded", script(__file__, "embedded.sh"), 60.0)

#: Source: k3s, `pkg/etcd/etcd.go`, `setName`: a member's name is its node's name plus eight digits of a UUID.
_UUID_SUFFIX = re.compile(r"-[0-9a-f]{8}$")
_VERSION = re.compile(r'server_version="([^"]+)"')


class _Peer(msgspec.Struct, frozen=True):
    """Source: etcd, `membership.Member`."""

    id: int
    name: str = ""
    learner: bool = msgspec.field(default=False, name="isLearner")
    urls: tuple[str, ...] = msgspec.field(default=(), name="peerURLs")


class _OwnHealth(msgspec.Struct):
    """Source: etcd, `etcdhttp.Health`."""

    health: str
    reason: str = ""

    @property
    def is_healthy(self) -> bool:
        return self.health == "true"

    @property
    def problem(self) -> str:
        if self.is_healthy:
            return ""
        return self.reason or "no reason given"


def read_embedded(reader: ClusterReader, servers: Iterable[str]) -> EtcdFacts:
    """Read all members, named after their nodes. A member on an unreachable host counts as not responding."""
    reports = {}
    for outcome in attempt_all(tuple(servers), lambda name: sections(reader.ask(name, EMBEDDED))):
        node = outcome.item
        report = outcome.value
        if outcome.error and not isinstance(outcome.error, HostError):
            raise outcome.error
        if not report:  # the host is unreachable, or has no member
            continue
        if "missing" in report:
            text = f"cannot check etcd's quorum: curl is not installed on {node}"
            raise Refused(text, remedy=f"install curl on {node}")
        reports[node] = report
    return _combine_reports(reports)


def why_embedded_must_not_stop(etcd: EtcdFacts, node: str) -> str:
    """Return why a node's member must not stop; "" if the others keep quorum, or are too few to ever keep it."""
    if not etcd.members:
        return "no etcd member responds"
    return why_restart_loses_quorum(etcd, [member.id for member in etcd.members if member.name == node])


def _combine_reports(reports: Mapping[str, Sections]) -> EtcdFacts:
    """Combine the output of embedded.sh from each node."""
    health_by_node = {node: health for node, report in reports.items() if (health := _health(report))}
    node_by_member = {report.text("name"): node for node, report in reports.items()}

    members = []
    metrics_by_peer = {}  # of the members that respond
    problems = {}
    for peer in _best_member_list(reports, health_by_node):
        node = node_by_member.get(peer.name, "")
        name = node or _UUID_SUFFIX.sub("", peer.name)
        # `EtcdFacts` only needs a client URL as the key of `health`, so the member's name is used instead.
        members.append(Member(peer.id, name, peer_urls=peer.urls, client_urls=(peer.name,), learner=peer.learner))
        if node in health_by_node:
            metrics_by_peer[peer] = reports[node].text("metrics")
            problems[peer.name] = health_by_node[node].problem
    return EtcdFacts(
        members=tuple(sorted(members, key=lambda member: (member.name, member.id))),
        statuses=_statuses(metrics_by_peer),
        health=problems,
        stacked=bool(reports),  # etcd runs on these hosts: with another datastore, they report nothing
    )


def _best_member_list(reports: Mapping[str, Sections], health_by_node: Mapping[str, _OwnHealth]) -> tuple[_Peer, ...]:
    """Prefer the list of a healthy member, because a partitioned one may have an outdated list."""
    healthy_first = sorted(health_by_node, key=lambda node: not health_by_node[node].is_healthy)
    for node in healthy_first:
        if peers := _peers(reports[node]):
            return peers
    return ()


def _statuses(metrics_by_peer: Mapping[_Peer, str]) -> tuple[MemberStatus, ...]:
    leader_ids = (peer.id for peer, metrics in metrics_by_peer.items() if "etcd_server_is_leader 1" in metrics)
    leader_id = next(leader_ids, NO_LEADER)
    return tuple(
        MemberStatus(endpoint=peer.name, id=peer.id, version=_version(metrics), leader=leader_id)
        for peer, metrics in metrics_by_peer.items()
    )


def _version(metrics: str) -> str:
    match = _VERSION.search(metrics)
    return match[1] if match else ""


def _health(parts: Sections) -> _OwnHealth | None:
    """Parse the member's health; None if it does not respond."""
    try:
        return decoder(_OwnHealth).decode(parts.text("health"))
    except msgspec.MsgspecError:
        return None


def _peers(parts: Sections) -> tuple[_Peer, ...]:
    try:
        return decoder(tuple[_Peer, ...]).decode(parts.text("members"))
    except msgspec.MsgspecError:
        return ()
