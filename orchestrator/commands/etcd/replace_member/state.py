"""What is known about the etcd member to replace (the target), and about the other members."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from orchestrator.maintenance.etcd import membership
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, MemberStatus


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The etcd cluster around a lost member."""

    node: str  # the node whose member is lost
    host: EtcdHost
    other_member_hosts: Mapping[str, EtcdHost]  # by node
    facts: EtcdFacts  # the members, as one of the others lists them
    #: The members to replace: normally one. Empty if it was already removed, and several if the node's name and its
    #: peer URL match different members.
    target_members: tuple[Member, ...]

    @property
    def target_ids(self) -> tuple[str, ...]:
        return tuple(m.hex_id for m in self.target_members)

    @property
    def responding_nodes(self) -> tuple[str, ...]:
        """The nodes of the other members that respond."""
        return tuple(name for name, host in self.other_member_hosts.items() if host.status and not host.is_stray)

    @property
    def other_members(self) -> tuple[Member, ...]:
        return tuple(member for member in self.facts.members if member not in self.target_members)

    @property
    def other_lost_ids(self) -> tuple[str, ...]:
        """The hex IDs of other members that do not respond either."""
        return tuple(m.hex_id for m in self.other_members if m.id not in self.facts.status_by_id)

    @property
    def other_statuses(self) -> tuple[MemberStatus, ...]:
        return tuple(s for s in self.facts.statuses if _hex_id(s) not in self.target_ids)


def target_status(state: ClusterState) -> MemberStatus | None:
    """Return the status of the node's member if it is in this cluster: a wiped member may have formed its own."""
    status = state.host.status
    if status is None or _hex_id(status) not in state.target_ids:
        return None
    in_same_cluster = any(other.cluster == status.cluster for other in state.other_statuses)
    return status if in_same_cluster else None


def is_started_learner(state: ClusterState) -> bool:
    """Return whether the node's member has already joined as a learner, so that it only needs promoting."""
    status = target_status(state)
    if status is None or len(state.target_members) != 1:
        return False
    return status.learner and state.target_members[0].started


def members_on(host: EtcdHost, facts: EtcdFacts) -> tuple[Member, ...]:
    return membership.members_of_node(facts.members, host.member_name, host.peer_urls)


def data_directory_of(host: EtcdHost) -> str:
    """Return the data directory on the host, even if it does not exist."""
    return host.data_path or (host.manifest.data_dir if host.manifest else "")


def _hex_id(status: MemberStatus) -> str:
    return f"{status.id:x}"
