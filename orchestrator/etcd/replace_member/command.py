"""Prepare the replacement of a lost etcd member: check the other members and the host, and make the plan."""

from __future__ import annotations

import contextlib
import difflib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine import runs
from orchestrator.errors import ApiError, BadUsage, Refused
from orchestrator.etcd import membership
from orchestrator.etcd.hosts import EtcdHost, refuse_copies
from orchestrator.etcd.members import NOSPACE, EtcdFacts, Member, MemberHash, MemberStatus, keys_differ, serves
from orchestrator.etcd.quorum import ask_members
from orchestrator.etcd.replace_member import plan as planner
from orchestrator.etcd.replace_member.steps import MEMBER_HOST, MemberParams
from orchestrator.etcd.restore.command import PreparedPlan, refuse_unknown
from orchestrator.etcd.status import hashes, read_hosts
from orchestrator.kube.model import Node
from orchestrator.kube.versions import parse
from orchestrator.steps.static_pod_steps import SERVERS, parse_static_pods
from orchestrator.text import size

HEALTHY, NO_SPARE = "healthy-member", "no-spare"
ACCEPTABLE = (HEALTHY, NO_SPARE)
#: The size of an empty log of etcd: two files of 64 MB.
_LOG_BYTES = 134_217_728
#: For a machine that is gone. Source: kubeadm's documentation, "Creating Highly Available Clusters".
_JOIN_AGAIN = (
    "repair the machine or the connection. If it is gone for good, join a new one: on another control plane `etcdctl "
    "member remove` with the id of {node} in `etcdctl member list`, `kubectl delete node {node}`, `kubeadm init phase "
    "upload-certs --upload-certs`, `kubeadm token create --print-join-command --certificate-key KEY`; on the machine "
    "`kubeadm reset --force`, then the command that was printed"
)
#: Source: kubeadm's documentation, `kubeadm init phase certs`: it keeps files that exist.
_CERTIFICATES = (
    "on {node}: copy /etc/kubernetes/pki/etcd/ca.crt and ca.key from another control plane if they are missing, then "
    "`kubeadm init phase certs etcd-server`, `… etcd-peer`, `… apiserver-etcd-client` (with --config if the cluster "
    "has its own names for them)"
)
_SET_ASIDE = (
    "an earlier run may have moved it; resume or release that run: orchestrator runs; "
    "ls /etc/kubernetes/orchestrator-* on {node}"
)


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The etcd cluster around a lost member."""

    node: str  # the node whose member is lost
    host: EtcdHost
    hosts: Mapping[str, EtcdHost]  # the hosts of the other members, by node
    facts: EtcdFacts  # the members, as one of the others lists them
    own: tuple[Member, ...]  # members that are listed as the node's

    @property
    def ids(self) -> tuple[str, ...]:
        return tuple(f"{m.id:x}" for m in self.own)

    @property
    def living(self) -> tuple[str, ...]:
        """Nodes of the other members that answer."""
        return tuple(name for name, host in self.hosts.items() if host.status)

    @property
    def lost(self) -> tuple[str, ...]:
        """Ids, in hex, of other members that do not answer either."""
        others = (m for m in self.facts.members if m not in self.own)
        return tuple(f"{m.id:x}" for m in others if m.id not in self.facts.answered)

    @property
    def others(self) -> tuple[MemberStatus, ...]:
        return tuple(s for s in self.facts.statuses if f"{s.id:x}" not in self.ids)


def prepare(app: Connection, node: str, accept: Sequence[str], say: Callable[[str], None]) -> PreparedPlan:
    """Check everything that can forbid the replacement, and make the plan."""
    refuse_unknown(accept, ACCEPTABLE, "replace-member")
    view = app.reader
    nodes = view.nodes()
    refuse_own_api_server(app, _control_plane(nodes, node), "which is stopped during the replacement")
    app.machines.add_nodes(nodes)
    planes = [n.name for n in nodes if n.control_plane]
    say(f"asking {', '.join(planes)}")
    state = _read_state(view, node, planes)
    _check_others(state, accept)
    _refuse_different_keys(view, state)
    status = _status(state)
    joined = bool(status and status.learner and len(state.own) == 1 and state.own[0].started)  # only to be promoted
    if not joined:
        _refuse_needless(view, state, accept)
        _check_host(state)
    name = runs.plan_name(planner.KIND, app.clock.wall())
    member = MemberParams(
        plan=name,
        data=_data_directory(state.host),
        member=state.host.name,
        peers=state.host.peer_urls,
        others=state.living,
        old=() if joined else state.ids,
        without_api=bool(state.facts.alarms),
    )
    _refuse_missing_files(view, node, member)
    if state.facts.alarms:
        with contextlib.suppress(ApiError):  # etcd takes no writes, so no other run can go on either
            app.check_not_locked()
    plan = planner.replace(node, member, _snapshot_source(state), joined=joined, lost=state.lost)
    if joined:
        return PreparedPlan(name, plan, (f"the member on {node} is a learner in sync: it is only promoted",))
    return PreparedPlan(name, plan, _warnings(state, member, cluster_name(view.kubeadm_configuration())))


def _control_plane(nodes: Sequence[Node], name: str) -> Node:
    planes = {n.name: n for n in nodes if n.control_plane}
    if name in planes:
        return planes[name]
    close = difflib.get_close_matches(name, planes, n=1)
    hint = f"did you mean {close[0]}?" if close else f"one of: {', '.join(planes) or 'there is none'}"
    raise BadUsage(f'no control plane "{name}"', remedy=hint)


def refuse_own_api_server(app: Connection, node: Node, why: str) -> None:
    """Raise Refused if this machine reaches the cluster only by the API server of `node`."""
    server = urlsplit(app.session.server).hostname
    if server in (node.name, *(a.address for a in node.addresses)):
        raise Refused(
            f"this kubeconfig uses the API server of {node.name}, {why}",
            remedy="use another control plane's, or the load balancer: --kubeconfig, --context",
        )


def _read_state(view: ClusterReader, node: str, planes: Sequence[str]) -> ClusterState:
    hosts, failed = read_hosts(view, planes, all_may_be_off=True)
    if node in failed:
        raise Refused(f"{node} cannot be reached: {failed[node]}", remedy=_JOIN_AGAIN.format(node=node))
    host = hosts.pop(node)
    if host.manifest is None:
        where = f"on other machines ({host.servers})" if host.external else f"no static pod on {node}"
        raise Refused(f"etcd is {where}: there is no etcd.yaml", remedy=_SET_ASIDE.format(node=node))
    if not host.name or not host.peer_urls or not _data_directory(host):
        raise Refused(f"{node}: etcd's name, peer URL or data directory is unknown", remedy=f"see etcd.yaml on {node}")
    hosts = {name: other for name, other in hosts.items() if other.manifest or other.runs}
    _, facts = ask_members(view, tuple(hosts))
    gone = {m.name for m in facts.members if m.started and m.id not in facts.answered}
    for name, error in failed.items():
        if name not in gone:
            raise Refused(f"{name} cannot be reached: {error}", remedy="every other living member has to be asked")
    if not facts.members:
        raise Refused(
            "cannot list etcd members: no other member answers, or quorum is lost",
            remedy="orchestrator etcd status; with quorum lost: orchestrator etcd restore last",
        )
    # A control plane whose member was removed, and has no new one yet, does not count.
    hosts = {name: h for name, h in hosts.items() if membership.members_of_node(facts.members, h.name, h.peer_urls)}
    return ClusterState(node, host, hosts, facts, membership.members_of_node(facts.members, host.name, host.peer_urls))


def _data_directory(host: EtcdHost) -> str:
    """Return the data directory on the host, even if it does not exist."""
    if host.place is not None:
        return host.place.path
    return membership.data_directory(host.manifest.text) if host.manifest else ""


def _check_others(state: ClusterState, accept: Sequence[str]) -> None:
    """Refuse unless the others have a quorum without this member, and keep it if the new member fails."""
    for name, host in state.hosts.items():
        for member in state.own:
            if member.name == host.name or set(member.peer_urls) & set(host.peer_urls):
                raise Refused(
                    f"member {member.id:x} has the name or an address of {name}, too",
                    remedy=f"compare --name and --initial-advertise-peer-urls in etcd.yaml on {state.node} and {name}",
                )
    facts = state.facts
    unhealthy = membership.unhealthy_members(facts, state.ids)
    if unhealthy:
        raise Refused(
            f"each of the other members is needed, and not all are healthy: {'; '.join(unhealthy)}",
            remedy="orchestrator etcd status; correct that first. With quorum lost: orchestrator etcd restore last",
        )
    for alarm in facts.alarms:
        if alarm.startswith(NOSPACE):
            raise Refused(f"etcd raised the alarm {alarm}", remedy="orchestrator etcd disarm")
        # Source: etcd, `corrupt.go`: if no majority has equal hashes, the alarm is on member 0.
        if alarm.rpartition(" ")[2] not in ("0", *state.ids):
            raise Refused(f"etcd raised the alarm {alarm}: that is another member", remedy="replace that one first")
    voters = len(facts.members) - len(state.own)
    if not membership.tolerates_new_member(voters) and NO_SPARE not in accept:
        raise Refused(
            f"{voters} other member is left: with a new one both are needed, and if one fails, the API is down",
            remedy="take a backup (orchestrator etcd backup), then --accept no-spare; add a third member soon",
        )


def _refuse_different_keys(view: ClusterReader, state: ClusterState) -> None:
    """Refuse unless the others have the same keys: the new member copies them from one of the others."""
    known = hashes(view, state.living, min(s.revision for s in state.others))
    if not _equal(known.values()):
        listed = ", ".join(f"{name} {f'{h.hash:x}' if h else 'unknown'}" for name, h in sorted(known.items()))
        raise Refused(
            f"the other members do not have the same keys: {listed}",
            remedy="orchestrator etcd status; without a quorum of equal members: orchestrator etcd restore last",
        )


def _equal(known: Iterable[MemberHash | None]) -> bool:
    known = list(known)
    return None not in known and not keys_differ(h for h in known if h)


def _status(state: ClusterState) -> MemberStatus | None:
    """Return the status of the node's member if it is in this cluster: a wiped member may have made its own cluster."""
    status = state.host.status
    ours = status and f"{status.id:x}" in state.ids and status.cluster in {s.cluster for s in state.others}
    return status if ours else None


def _refuse_needless(view: ClusterReader, state: ClusterState, accept: Sequence[str]) -> None:
    status = _status(state)
    if HEALTHY in accept or status is None or state.facts.alarms or not serves(state.host.health):
        return
    facts = state.facts
    others = [f"{m.id:x}" for m in facts.members if m not in state.own]
    unhealthy = membership.unhealthy_members(facts, others)
    revision = min(s.revision for s in (*state.others, status))
    if unhealthy or not _equal(hashes(view, (state.node, *state.living), revision).values()):
        return
    raise Refused(
        f"the member on {state.node} is healthy: it answers, votes, and has the same keys as the others",
        remedy=f"orchestrator etcd status; to replace it anyway: --accept {HEALTHY}",
    )


def _check_host(state: ClusterState) -> None:
    node, host = state.node, state.host
    refuse_copies(host)
    text = host.manifest.text if host.manifest else ""
    if host.flags.get("wal-dir") or "--wal-dir" in text:
        raise Refused(f"{node}: etcd has a separate --wal-dir", remedy="replace the member by hand")
    if f"--{membership.FORCED}" in text:
        raise Refused(
            f"{node}: etcd.yaml has --{membership.FORCED}: the member would start as a cluster of its own",
            remedy=f"remove that flag from /etc/kubernetes/manifests/etcd.yaml on {node}",
        )
    membership.manifest_for_join(text, "")
    program = host.manifest.version if host.manifest else None
    for storage in [parse(s.storage_version or "3.5.0") for s in state.others]:
        if storage and program and program.line < storage.line:
            raise Refused(
                f"{node}: etcd {program} in its manifest cannot read the data of the others ({storage})",
                remedy=f"in etcd.yaml on {node}, use the image of the other control planes",
            )
    needed = 2 * max(s.db_size_bytes for s in state.others) + _LOG_BYTES
    if host.place and host.place.disk.free_bytes < needed:
        raise Refused(
            f"{node}: {host.place.path} has {size(host.place.disk.free_bytes)} free; the new data need {size(needed)} "
            "beside the old ones",
            remedy=f"free some space on {node}",
        )


def _refuse_missing_files(view: ClusterReader, node: str, member: MemberParams) -> None:
    answer = sections(view.ask(node, MEMBER_HOST, member.plan, member.data))
    if SERVERS[0] not in parse_static_pods(answer)["manifests"]:
        raise Refused(f"{node} has no manifest of {SERVERS[0]}", remedy=_SET_ASIDE.format(node=node))
    missing = [section.words[0] for section in answer.get("lacks", ())]
    if missing:
        raise Refused(f"missing on {node}: {', '.join(missing)}", remedy=_CERTIFICATES.format(node=node))


def _snapshot_source(state: ClusterState) -> str:
    """Return the node whose member gives the snapshot: a follower if possible."""
    leaders = {s.leader for s in state.others} & {s.id for s in state.others}

    def leads(node: str) -> bool:
        host = state.hosts[node]
        return any(m.id in leaders for m in membership.members_of_node(state.facts.members, host.name, host.peer_urls))

    return min(state.living, key=lambda node: (leads(node), node))


def _warnings(state: ClusterState, member: MemberParams, cluster: str) -> tuple[str, ...]:
    node = state.node
    beside = f"{member.data}.before-{member.plan}"
    warnings = [
        f"{node} of {cluster}: its API server is down until the new member votes; the old data stay in {beside}"
    ]
    voters = [m.name for m in state.facts.members if m not in state.own]
    if state.lost:
        gone = ", ".join(m.name or f"{m.id:x}" for m in state.facts.members if f"{m.id:x}" in state.lost)
        warnings.append(f"{gone} does not answer either: until both are replaced, no other member may fail")
    elif not membership.tolerates_new_member(len(voters)):
        warnings.append(f"from now on both members are needed: {voters[0]} and that on {node}")
    elif len(voters) % 2 == 0:
        warnings.append(f"until the new member votes, none of {', '.join(voters)} may fail")
    if not state.own:
        warnings.append(f"{node} has no member in the list: a new one is added")
    warnings += [f"the alarm {alarm} is cleared once the old member is removed" for alarm in state.facts.alarms]
    return tuple(warnings)
