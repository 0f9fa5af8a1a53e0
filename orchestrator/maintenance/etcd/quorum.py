"""Read the etcd members from the hosts, and wait until one of them may restart.

A stray is a member that lost its data and started a cluster of its own. It lists only itself. So a list with several
members is trusted at once, but a list with one member only after the other hosts have been asked too.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from orchestrator.cluster.commands import drop_cached_facts
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import StepContext
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Step
from orchestrator.errors import FactUnreadable, HostError, Refused
from orchestrator.maintenance.etcd.embedded import read_embedded, why_embedded_must_not_stop
from orchestrator.maintenance.etcd.hosts import parse_host
from orchestrator.maintenance.etcd.members import EtcdFacts, parse_etcd, quota_of, with_quota
from orchestrator.maintenance.etcd.membership import members_of_node, why_restart_loses_quorum
from orchestrator.maintenance.etcd.queries import ETCD, ETCD_ELSEWHERE, ETCD_HOST
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest

#: How long to wait for the other members: enough for a brief outage, but short because a node may be drained.
QUORUM_WAIT_S = 60.0


def read_members(reader: ClusterReader, control_planes: Iterable[str]) -> EtcdFacts:
    """Ask the hosts in turn for etcd's member list. Raise HostError if one fails before any has listed a member.

    If there are no members, `stacked` says whether etcd should be running on these hosts, or is external.
    """
    stacked = False
    control_planes = tuple(control_planes)
    single_member_lists: dict[str, EtcdFacts] = {}
    for name in control_planes:
        try:
            output = reader.ask(name, ETCD)
        except HostError:
            if single_member_lists:  # this host was only asked to rule out a stray
                continue
            raise
        if "embedded" in sections(output):  # k3s or RKE2
            return read_embedded(reader, control_planes)
        facts = _parse_with_quota(output)
        if len(facts.members) > 1:
            return facts
        if facts.members:
            single_member_lists[name] = facts  # it may be a stray
        stacked |= facts.stacked
    if single_member_lists:
        return single_member_lists[_host_of_real_member(single_member_lists)]
    return EtcdFacts(stacked=stacked)


def _parse_with_quota(output: str) -> EtcdFacts:
    facts = parse_etcd(output)
    # All members must have the same quota, so the flag of one is enough.
    quota = "".join(section.text for section in sections(output).get("quota", ()))
    return replace(facts, statuses=with_quota(facts.statuses, quota_of(quota)))


def _host_of_real_member(single_member_lists: Mapping[str, EtcdFacts]) -> str:
    """Of the members that only list themselves, choose the one with the most writes: a stray has started empty."""
    return max(single_member_lists, key=lambda name: _revision(single_member_lists[name]))


def _revision(facts: EtcdFacts) -> int:
    return max((status.revision for status in facts.statuses), default=0)


def first_responding_member_list(reader: ClusterReader, nodes: Iterable[str]) -> tuple[str, EtcdFacts]:
    """Like `read_members`, but skip hosts that fail, and also return the node whose list was chosen.

    If no host lists a member, raise the first error. If there was no error either, the node is "".
    """
    error: HostError | FactUnreadable | None = None
    single_member_lists: dict[str, EtcdFacts] = {}
    for name in nodes:
        try:
            facts = read_members(reader, [name])
        except (HostError, FactUnreadable) as err:  # it may be restarting, and any member has the list
            error = error or err
            continue
        if len(facts.members) > 1:
            return name, facts
        if facts.members:
            single_member_lists[name] = facts  # it may be a stray
    if single_member_lists:
        name = _host_of_real_member(single_member_lists)
        return name, single_member_lists[name]
    if error is not None:
        raise error
    return "", EtcdFacts()


def leader_member_names(etcd: EtcdFacts) -> frozenset[str]:
    """Return the names of the leaders: one, or none during an election."""
    leaders = {status.leader for status in etcd.statuses}
    return frozenset(member.name for member in etcd.members if member.id in leaders)


def leading_hosts(reader: ClusterReader, hosts: Iterable[str], etcd: EtcdFacts) -> frozenset[str]:
    """Return the hosts whose member is the leader. Member names may differ from node names, such as `etcd1`."""
    hosts = tuple(hosts)
    leaders = leader_member_names(etcd)
    members_have_node_names = leaders <= set(hosts)
    if members_have_node_names:
        return leaders
    outcomes = attempt_all(hosts, lambda name: parse_host(name, reader.ask(name, ETCD_HOST)))
    return frozenset(outcome.item for outcome in outcomes if outcome.value and outcome.value.member_name in leaders)


def read_external_members(reader: ClusterReader, node: str) -> EtcdFacts:
    """Read an external etcd the way this node's API server does. Empty if the host has no etcdctl."""
    return parse_etcd(reader.ask(node, ETCD_ELSEWHERE))


def wait_until_member_may_restart(writer: ClusterWriter, step: Step[Any], job_state: str, run: StepContext) -> None:
    """Wait until etcd on the step's node can restart without losing quorum.

    An earlier health check verified this, but since then the node was drained or the run was stopped. The check is
    skipped if the step's command is already running on the host (`job_state`), as after a resume. It is also skipped
    with fewer than three control plane nodes, where the plan announces API downtime.
    """
    control_planes = step.params.control_planes
    if step.node not in control_planes or len(control_planes) < 3 or job_state == "running":
        return
    drop_cached_facts(writer, *control_planes)  # after a short drain, they are still those of the health check
    if why := poll_until_resolved(run, lambda: why_not_restart(writer, step.node, control_planes), QUORUM_WAIT_S):
        raise Refused(
            f"etcd on {step.node} must restart, but {why}",
            remedy=f"find the unhealthy member: {suggest.orchestrator('etcd status')}\n"
            f"repair it, or replace it: {suggest.orchestrator('etcd replace-member NODE')}",
        )


def why_not_restart(reader: ClusterReader, node: str, control_planes: Sequence[str]) -> str:
    """Return why the node's member must not restart; "" if it may, or if the node has none."""
    if manifest := host_facts(reader, node).manifests.get("etcd"):
        peer_urls = manifest.flag("initial-advertise-peer-urls").split(",")
        return _why_member_must_stay_up(reader, node, control_planes, manifest.flag("name"), peer_urls)
    if "embedded" in sections(reader.ask(node, ETCD)):  # k3s or RKE2
        return why_embedded_must_not_stop(read_embedded(reader, control_planes), node)
    host = parse_host(node, reader.ask(node, ETCD_HOST))
    if host.has_etcd:  # not a static pod, such as a systemd service
        return _why_member_must_stay_up(reader, node, control_planes, host.member_name, host.peer_urls)
    return ""


def _why_member_must_stay_up(
    reader: ClusterReader, node: str, control_planes: Sequence[str], member_name: str, peer_urls: Sequence[str]
) -> str:
    # Query the other hosts first, because the node's own member may be down.
    other_nodes = [each for each in control_planes if each != node]
    try:
        responding_node, facts = first_responding_member_list(reader, (*other_nodes, node))
    except (FactUnreadable, HostError) as err:
        return f"no etcd member responds; {err}"
    if not responding_node:
        return "no etcd member responds"
    member_ids = [m.id for m in members_of_node(facts.members, member_name or node, peer_urls)]
    return why_restart_loses_quorum(facts, member_ids)
