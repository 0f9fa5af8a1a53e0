"""Facts, parameters and helpers for the steps that add, promote or remove an etcd member.

To replace a node's member, a run removes the old one from etcd's member list, adds a new one as a learner, and promotes
it once it has caught up. Both have the same name and URLs, so only their IDs tell them apart.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import msgspec

from orchestrator.cluster.commands import drop_cached_facts
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Blocked, Step, StepFacts
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd.membership import initial_cluster, members_of_node, obstacles_to_new_member
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.kubeadm.components import static_pod_steps as static_pods
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.shell import invocation, script

OWN_API_SERVER = Check(
    "OwnApiServer", Severity.FORBIDDEN, "your kubeconfig uses the API server that the run would stop or remove"
)

#: Runs etcdctl for the member on a host. Takes a timeout, such as `5s`, and etcdctl's arguments.
ETCDCTL = script(__file__, "run_etcdctl.sh")
#: Temporary errors of a membership change. For example, the other members must have been connected for five seconds.
_RETRY_LATER = ("unhealthy cluster", "not enough started members", "in sync with leader", "too many requests")


class MemberListFacts(StepFacts, frozen=True, kw_only=True):
    """What the other members say about the member of a node. IDs are in hex."""

    responding_node: str = msgspec.field(default="", name="speaker")  # the node whose member responded; "" if none did
    #: The IDs of the node's old members that are still listed.
    old_ids_still_listed: list[str] = msgspec.field(default_factory=list, name="old")
    new_id: str = msgspec.field(default="", name="new")  # the ID of its new member
    is_voter: bool = msgspec.field(default=False, name="votes")  # the new member is not a learner
    #: By how many Raft entries the new member lags; None if it does not respond.
    lag_entries: int | None = msgspec.field(default=None, name="behind")
    #: Messages that say why etcd would refuse a new member.
    obstacles: list[str] = msgspec.field(default_factory=list, name="lacking")
    initial_cluster: str = msgspec.field(default="", name="cluster")  # all members, as for `--initial-cluster`


def read_member_list(reader: ClusterReader, step: Step[Any]) -> MemberListFacts:
    """Ask the other members, one after another. The step's parameters are `MemberParams`."""
    params = step.params
    responding_node, etcd = first_responding_member_list(reader, params.others)
    node_members = members_of_node(etcd.members, params.member, params.peers)
    new = next((member for member in node_members if member.hex_id not in params.old_ids), None)
    status = etcd.status_by_id.get(new.id) if new else None
    max_raft_index = max((each.raft_index for each in etcd.statuses), default=0)
    return MemberListFacts(
        responding_node=responding_node,
        old_ids_still_listed=[member.hex_id for member in etcd.members if member.hex_id in params.old_ids],
        new_id=new.hex_id if new else "",
        is_voter=bool(new and not new.learner),
        lag_entries=max_raft_index - status.raft_applied if status else None,
        obstacles=list(obstacles_to_new_member(etcd, [member.hex_id for member in node_members])),
        initial_cluster=initial_cluster(etcd.members, params.member, params.peers),
    )


class MemberListStep(Converge):
    """A step that changes the list of members."""

    def probe(self, reader: ClusterReader, step: Step[Any]) -> MemberListFacts:
        return read_member_list(reader, step)


class MemberParams(static_pods.HostParams, frozen=True, kw_only=True):
    """The member that is replaced. The plan builder fills it in."""

    LOCK_LOCATION = "api"  # the run keeps its lock in the Kubernetes API, not on a host's disk

    member: str = ""  # its name
    peers: tuple[str, ...] = ()  # its peer URLs
    others: tuple[str, ...] = ()  # the nodes of all other members that respond
    #: The hex IDs of the node's members when the plan was made. A member with another ID is the new one.
    old_ids: tuple[str, ...] = msgspec.field(default=(), name="old")


def blocked_if_no_quorum(facts: MemberListFacts) -> Blocked | None:
    """Return Blocked if none of the other members can list the members."""
    if facts.responding_node:
        return None
    return Blocked(
        "cannot list the etcd members: quorum is lost",
        f"check the members: {suggest.orchestrator('etcd status')}\n"
        f"if quorum does not return: {suggest.orchestrator('etcd restore last')}",
    )


def change_members(
    writer: ClusterWriter, step: Step[Any], facts: MemberListFacts, run: StepContext, *args: str
) -> None:
    """Run `etcdctl member` on another member's host. After a temporary error, return so that the step can retry."""
    run.guard()
    host = writer.host(facts.responding_node)
    result = host.run(invocation(ETCDCTL, timeout="20s", arguments=["member", *args]), timeout_s=60.0)
    error = result.stderr.decode(errors="replace")
    if result.rc and any(text in error for text in _RETRY_LATER):
        run.emit("etcd.waiting", why=error.strip()[-256:])
    else:
        check_result(
            host,
            result,
            remedy=f"check `{suggest.orchestrator('etcd status')}` and etcd's log on {host.name}, then resume",
        )
    drop_cached_facts(writer, step.node, *step.params.others)


def own_api_server_findings(app: Connection, node: Node, why: str) -> Iterator[Finding]:
    """Check that this machine does not reach the cluster only through the API server on `node`."""
    server = urlsplit(app.session.server).hostname
    if server in (node.name, *(a.address for a in node.addresses)):
        yield OWN_API_SERVER.finding(
            node.name,
            f"this kubeconfig uses the API server of {node.name}, {why}",
            "use --kubeconfig or --context to connect to the load balancer, or to another control plane node",
        )
