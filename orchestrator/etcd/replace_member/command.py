"""Prepare the replacement of a lost etcd member: check the other members and the host, and make the plan."""

from __future__ import annotations

import contextlib
import difflib
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.engine import runs
from orchestrator.errors import ApiError, BadUsage, Refused
from orchestrator.etcd import membership
from orchestrator.etcd import status as etcds
from orchestrator.etcd.hosts import EtcdHost, EtcdService, refuse_services
from orchestrator.etcd.members import NOSPACE, EtcdFacts, Member, MemberHash, MemberStatus, keys_differ, serves
from orchestrator.etcd.preflight import check as preflight
from orchestrator.etcd.quorum import ask_members
from orchestrator.etcd.replace_member import plan as planner
from orchestrator.etcd.replace_member.steps import MEMBER_HOST, MemberParams
from orchestrator.etcd.restore.command import PreparedPlan, refuse_unknown
from orchestrator.etcd.status import hashes, read_hosts
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.kube.versions import parse
from orchestrator.steps.static_pod_steps import SERVERS, parse_static_pods, query_words
from orchestrator.text import size

HEALTHY, NO_SPARE = "healthy-member", "no-spare"
ACCEPTABLE = (HEALTHY, NO_SPARE, preflight.ACCEPT)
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
    "on {node}: copy {pki}/etcd/ca.crt and ca.key from another control plane if they are missing, then "
    "`kubeadm init phase certs etcd-server`, `… etcd-peer`, `… apiserver-etcd-client` (with --config if the cluster "
    "has its own names for them)"
)
_SET_UP_AGAIN = (
    "repair the machine or the connection. If it is gone for good, give a new machine its address, and etcd's "
    "programs, certificates and unit; then repeat this command"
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
    reader = app.reader
    nodes = reader.nodes()
    etcds.refuse_embedded(nodes)
    app.machines.add_nodes(nodes)
    planes = [n.name for n in nodes if n.control_plane]
    say(f"asking {', '.join(planes) or 'the hosts of the API servers and of etcd'}")
    hosts, failed = etcds.add_service_hosts(Topology(app, nodes), *read_hosts(reader, planes, all_may_be_off=True))
    node = _find_host(node, hosts, failed)
    refuse_unfinished(reader, "etcd replace-member", [node])
    state = _read_state(reader, node, hosts, failed)
    stacked = any(host.stacked for host in hosts.values())
    stops = SERVERS if stacked else _dependent_servers(state.host)
    if stops:
        known = next((n for n in nodes if n.name == node), None)
        addresses = tuple(NodeAddress("InternalIP", address) for address in state.host.addresses)
        host = known or replace(Node.at(node, ""), addresses=addresses)
        refuse_own_api_server(app, host, "which is stopped during the replacement")
    _check_others(state, accept)
    _refuse_different_keys(reader, state)
    status = _status(state)
    joined = bool(status and status.learner and len(state.own) == 1 and state.own[0].started)  # only to be promoted
    if not joined:
        _refuse_needless(reader, state, accept)
        _check_host(state)
    name = runs.new_id(planner.KIND, app.clock.wall())
    member = MemberParams(
        plan=name,
        data=_data_directory(state.host),
        member=state.host.name,
        peers=state.host.peer_urls,
        others=state.living,
        old=() if joined else state.ids,
        without_api=bool(state.facts.alarms),
        units=state.host.unit_words,
    )
    _refuse_missing_files(reader, node, member, stops)
    if state.facts.alarms:
        with contextlib.suppress(ApiError):  # etcd takes no writes, so no other run can go on either
            app.check_not_locked()
    # An API server whose only member is lost, too, does not answer.
    servers = tuple(n for n, h in hosts.items() if h.servers and (n in (node, *state.living) or not _depends(h)))
    if preflight.ACCEPT not in accept:
        checked = {name: hosts[name] for name in (node, *servers)}
        members = len(state.hosts) + 1
        preflight.require_prerequisites(reader, checked, restarted=[node], members=members, now=app.clock.wall())
    plan = planner.replace(
        node,
        member,
        _snapshot_source(state),
        joined=joined,
        lost=state.lost,
        stops=stops,
        servers=None if stacked else servers,
        hosts=etcds.recorded_hosts(app, hosts, failed),
    )
    if joined:
        return PreparedPlan(name, plan, (f"the member on {node} is a learner in sync: it is only promoted",))
    return PreparedPlan(name, plan, _warnings(state, member, cluster_name(reader.kubeadm_configuration()), stops))


def _depends(host: EtcdHost) -> bool:
    """Whether the host's API server uses no other member than the host's own."""
    return bool(host.how and host.servers) and "," not in host.servers


def _dependent_servers(host: EtcdHost) -> tuple[str, ...]:
    """Return the components that have to stop with the host's member. An API server that knows others goes on."""
    # Source: systemd.unit(5): with `Requires=`, a unit stops with etcd, and does not start with it.
    down = SERVERS[0] in host.units and host.kubernetes is None
    if not _depends(host) and not down:
        return ()
    if host.loose:
        raise Refused(
            f"{host.node}: {host.loose[0]} is neither a static pod nor a service of systemd",
            remedy="replace the member by hand",
        )
    return tuple(name for name in SERVERS if name in host.units) if SERVERS[0] in host.units else SERVERS


def _find_host(name: str, hosts: Mapping[str, EtcdHost], failed: Mapping[str, str]) -> str:
    """Return the host that has this name, or whose member has it."""
    planes = [*hosts, *failed]
    if not planes:
        raise etcds.no_control_plane({})
    if name in planes:
        return name
    for host in hosts.values():
        if host.service and host.name == name:
            return host.node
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


def _read_state(
    reader: ClusterReader, node: str, found: Mapping[str, EtcdHost], failed: Mapping[str, str]
) -> ClusterState:
    services = any(host.service for host in found.values())
    if node in failed:
        remedy = _SET_UP_AGAIN if services else _JOIN_AGAIN
        raise Refused(f"{node} cannot be reached: {failed[node]}", remedy=remedy.format(node=node))
    hosts = dict(found)
    host = hosts.pop(node)
    refuse_services(host)
    if services and not host.managed:
        others = ", ".join(name for name, other in hosts.items() if other.managed)
        what = "no unit of systemd starts its etcd" if host.how else "it has no member of etcd"
        raise Refused(f"{node}: {what}", remedy=f"members are on {others}: orchestrator etcd status")
    if not host.managed:
        where = f"on other machines ({host.servers})" if host.external else f"no static pod on {node}"
        raise Refused(f"etcd is {where}: there is no etcd.yaml", remedy=_SET_ASIDE.format(node=node))
    if not host.name or not host.peer_urls or not _data_directory(host):
        raise Refused(
            f"{node}: etcd's name, peer URL or data directory is unknown", remedy=f"see {host.settings} on {node}"
        )
    hosts = {name: other for name, other in hosts.items() if other.how}
    for other in (host, *hosts.values()):
        if other.service and "etcdctl" not in other.tools:
            raise Refused(f"{other.node} has no etcdctl, which a replacement needs", remedy=other.install("etcdctl"))
    _, facts = ask_members(reader, tuple(hosts))
    gone = {m.name for m in facts.members if m.started and m.id not in facts.answered}
    # A host that does not answer cannot tell the name of its member. So every living member has to have a host.
    urls = {url for other in (host, *hosts.values()) for url in other.peer_urls}
    complete = services and all(urls & set(m.peer_urls) for m in facts.members if m.id in facts.answered)
    for name, error in failed.items():
        if name not in gone and not complete:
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
    return host.data or (membership.data_directory(host.manifest.text) if host.manifest else "")


def _check_others(state: ClusterState, accept: Sequence[str]) -> None:
    """Refuse unless the others have a quorum without this member, and keep it if the new member fails."""
    for name, host in state.hosts.items():
        for member in state.own:
            if member.name == host.name or set(member.peer_urls) & set(host.peer_urls):
                raise Refused(
                    f"member {member.id:x} has the name or an address of {name}, too",
                    remedy=f"compare --name and --initial-advertise-peer-urls in {host.settings} on "
                    f"{state.node} and {name}",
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


def _refuse_different_keys(reader: ClusterReader, state: ClusterState) -> None:
    """Refuse unless the others have the same keys: the new member copies them from one of the others."""
    known = hashes(reader, state.living, min(s.revision for s in state.others))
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


def _refuse_needless(reader: ClusterReader, state: ClusterState, accept: Sequence[str]) -> None:
    status = _status(state)
    if HEALTHY in accept or status is None or state.facts.alarms or not serves(state.host.health):
        return
    facts = state.facts
    others = [f"{m.id:x}" for m in facts.members if m not in state.own]
    unhealthy = membership.unhealthy_members(facts, others)
    revision = min(s.revision for s in (*state.others, status))
    if unhealthy or not _equal(hashes(reader, (state.node, *state.living), revision).values()):
        return
    raise Refused(
        f"the member on {state.node} is healthy: it answers, votes, and has the same keys as the others",
        remedy=f"orchestrator etcd status; to replace it anyway: --accept {HEALTHY}",
    )


def _check_host(state: ClusterState) -> None:
    node, host = state.node, state.host
    text = host.manifest.text if host.manifest else ""
    if host.flags.get("wal-dir") or "--wal-dir" in text:
        raise Refused(f"{node}: etcd has a separate --wal-dir", remedy="replace the member by hand")
    if f"--{membership.FORCED}" in text:
        raise Refused(
            f"{node}: etcd.yaml has --{membership.FORCED}: the member would start as a cluster of its own",
            remedy=f"remove that flag from /etc/kubernetes/manifests/etcd.yaml on {node}",
        )
    if host.service:
        _check_service(host, host.service)
    else:
        membership.manifest_for_join(text, "")
    program = host.manifest.version if host.manifest else host.program
    for storage in [parse(s.storage_version or "3.5.0") for s in state.others]:
        if storage and program and program.line < storage.line:
            where, remedy = "its manifest", f"in etcd.yaml on {node}, use the image of the other control planes"
            if host.service:
                where, remedy = host.service.home, f"install the version of the other members on {node}"
            raise Refused(
                f"{node}: etcd {program} in {where} cannot read the data of the others ({storage})", remedy=remedy
            )
    needed = 2 * max(s.db_size_bytes for s in state.others) + _LOG_BYTES
    if host.place and host.place.disk.free_bytes < needed:
        raise Refused(
            f"{node}: {host.place.path} has {size(host.place.disk.free_bytes)} free; the new data need {size(needed)} "
            "beside the old ones",
            remedy=f"free some space on {node}",
        )


def _check_service(host: EtcdHost, service: EtcdService) -> None:
    """Refuse a service that a drop-in cannot tell which members to join."""
    if service.wrapped:
        raise Refused(
            f"{host.node}: a shell or a script gives etcd its --initial-cluster, so the member cannot be told to join",
            remedy=f"in {service.unit}, start etcd itself, or set ETCD_INITIAL_CLUSTER and ETCD_INITIAL_CLUSTER_STATE "
            "in place of the flags",
        )
    # Source: etcd, `ErrConflictBootstrapFlags`.
    for name in (n for n in ("discovery", "discovery-srv") if host.flags.get(n)):
        raise Refused(
            f"{host.node}: etcd has --{name}, which it does not take together with a list of members",
            remedy=f"remove that setting on {host.node}: systemctl cat {service.unit} shows its files",
        )


def _refuse_missing_files(reader: ClusterReader, node: str, member: MemberParams, stops: Sequence[str]) -> None:
    answer = sections(reader.ask(node, MEMBER_HOST, *query_words(member)))
    if stops and SERVERS[0] not in parse_static_pods(answer)["manifests"]:
        raise Refused(f"{node} has no manifest of {SERVERS[0]}", remedy=_SET_ASIDE.format(node=node))
    missing = [section.words[0] for section in answer.get("lacks", ())]
    if missing:
        raise Refused(
            f"missing on {node}: {', '.join(missing)}",
            remedy=_CERTIFICATES.format(node=node, pki=reader.layout(node).pki),
        )


def _snapshot_source(state: ClusterState) -> str:
    """Return the node whose member gives the snapshot: a follower if possible."""
    leaders = {s.leader for s in state.others} & {s.id for s in state.others}

    def leads(node: str) -> bool:
        host = state.hosts[node]
        return any(m.id in leaders for m in membership.members_of_node(state.facts.members, host.name, host.peer_urls))

    return min(state.living, key=lambda node: (leads(node), node))


def _warnings(state: ClusterState, member: MemberParams, cluster: str, stops: Sequence[str]) -> tuple[str, ...]:
    node = state.node
    beside = f"{member.data}.before-{member.plan}"
    down = "its API server is down until the new member votes; " if stops else ""
    warnings = [f"{node} of {cluster}: {down}the old data stay in {beside}"]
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
