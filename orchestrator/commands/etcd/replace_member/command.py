"""Prepare the replacement of a lost etcd member: check the other members and the host, and build the plan.

A stray is an etcd that responds at a member's address, but serves a different cluster.
"""

from __future__ import annotations

import contextlib
import difflib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from orchestrator import suggest
from orchestrator.accepting import accept_flag, accepted_names
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.etcd.preflight import check as preflight
from orchestrator.commands.etcd.replace_member import plan as planner
from orchestrator.commands.etcd.replace_member.output import summary
from orchestrator.commands.etcd.replace_member.steps import MEMBER_HOST, StartComponents
from orchestrator.commands.etcd.replace_member.workloads import wait_for_pods, workloads_with_downtime
from orchestrator.commands.etcd.restore.command import PreparedPlan
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, BadUsage, Refused
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.kube.versions import parse
from orchestrator.maintenance.backups.snapshot_steps import recorded_hosts
from orchestrator.maintenance.components.static_pod_steps import KUBE_COMPONENTS, parse_static_pods, query_args
from orchestrator.maintenance.etcd import membership
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import EtcdHost, EtcdService, refuse_foreign_data, require_restartable_services
from orchestrator.maintenance.etcd.member_changes import MemberParams, refuse_own_api_server
from orchestrator.maintenance.etcd.members import (
    NOSPACE,
    STRAY_MESSAGE,
    EtcdFacts,
    Member,
    MemberStatus,
    keys_differ,
    quorum,
    serves_reads_despite,
)
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.etcd.status import hashes, read_hosts
from orchestrator.maintenance.findings import refuse_unaccepted
from orchestrator.text import size

#: etcd only records a storage version since 3.6.
_DEFAULT_STORAGE_VERSION = "3.5.0"
#: Values of --accept.
ACCEPT_HEALTHY_MEMBER = "healthy-member"
ACCEPT_NO_SPARE = "no-spare"
ACCEPTABLE = (ACCEPT_HEALTHY_MEMBER, ACCEPT_NO_SPARE, preflight.ACCEPT)
#: The free space that a new member must have, as a multiple of the database's size.
_FREE_SPACE_FACTOR = 2
#: The size of etcd's empty write-ahead log: two files of 64 MB.
_LOG_BYTES = 134_217_728
#: Source: kubeadm's documentation, `kubeadm init phase certs`: it keeps files that exist.
_MISSING_CERTIFICATES_HINT = (
    "on {node}: copy {pki}/etcd/ca.crt and ca.key from another control plane node if they are missing. Then run "
    "`kubeadm init phase certs etcd-server`, and the same for etcd-peer and apiserver-etcd-client (with --config if "
    "the certificates need extra names)"
)
_REINSTALL_HINT = (
    "fix the machine or the connection. If it is permanently gone, set up a new machine with the same address and "
    "etcd's binaries, certificates and unit; then run this command again"
)


def _hex_id(member: Member | MemberStatus) -> str:
    return f"{member.id:x}"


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
        return tuple(_hex_id(m) for m in self.target_members)

    @property
    def responding_nodes(self) -> tuple[str, ...]:
        """The nodes of the other members that respond."""
        return tuple(
            name for name, host in self.other_member_hosts.items() if host.status and host.problem != STRAY_MESSAGE
        )

    @property
    def is_stray(self) -> bool:
        """Whether the node's etcd serves a different cluster."""
        return self.host.problem == STRAY_MESSAGE

    @property
    def other_members(self) -> tuple[Member, ...]:
        return tuple(member for member in self.facts.members if member not in self.target_members)

    @property
    def other_lost_ids(self) -> tuple[str, ...]:
        """The hex IDs of other members that do not respond either."""
        return tuple(_hex_id(m) for m in self.other_members if m.id not in self.facts.status_by_id)

    @property
    def other_statuses(self) -> tuple[MemberStatus, ...]:
        return tuple(s for s in self.facts.statuses if _hex_id(s) not in self.target_ids)


def prepare(app: Connection, node: str, accept: Sequence[str], say: Callable[[str], None]) -> PreparedPlan:
    """Run all safety checks, and build the plan."""
    accept = accepted_names(accept, ACCEPTABLE)
    reader = app.reader
    nodes = etcds.read_nodes(app)
    etcds.refuse_embedded(nodes)  # k3s and RKE2 manage their own datastore
    app.machines.add_nodes(nodes)
    hosts, unreachable = _read_all_hosts(app, nodes, say)
    node = _find_host(node, hosts, unreachable)
    refuse_unfinished(reader, "etcd replace-member", [node])
    state = _read_and_check_state(reader, node, hosts, unreachable)

    etcd_is_stacked = any(host.stacked for host in hosts.values())
    components_to_stop = KUBE_COMPONENTS if etcd_is_stacked else _dependent_components(state.host)
    if components_to_stop:
        refuse_own_api_server(app, _as_node(state, nodes), "which is stopped during the replacement")
    _check_other_members(reader, state, accept)
    only_needs_promotion = _is_started_learner(state)
    if not only_needs_promotion:
        _refuse_healthy_member(reader, state, accept)
        _check_host(state)

    plan_name = runs.new_id(planner.KIND, app.clock.wall())
    member = _member_params(plan_name, state, old_ids=() if only_needs_promotion else state.target_ids)
    _refuse_missing_files(reader, node, member, components_to_stop)
    if member.without_api:
        _refuse_if_lease_is_held(app)
    api_hosts = _usable_api_hosts(state, hosts)
    if preflight.ACCEPT not in accept:
        _run_preflight(app, state, {name: hosts[name] for name in (node, *api_hosts)})

    plan = planner.replace(
        node,
        member,
        _snapshot_source(state),
        only_needs_promotion=only_needs_promotion,
        other_lost_ids=state.other_lost_ids,
        is_stray=state.is_stray,
        has_alarms=bool(state.facts.alarms),
        components_to_stop=components_to_stop,
        separate_api_hosts=None if etcd_is_stacked else api_hosts,  # None: the same hosts as etcd
        recorded_hosts=recorded_hosts(app, hosts, unreachable),
    )
    warnings = _warnings(state)
    with_downtime = workloads_with_downtime(reader, node) if components_to_stop and etcd_is_stacked else ()
    return PreparedPlan(plan_name, plan, warnings, summary(plan, accept, with_downtime))


def _member_params(plan_name: str, state: ClusterState, old_ids: tuple[str, ...]) -> MemberParams:
    # The run's lock cannot be a Lease if an alarm makes etcd reject writes. Nor with a stray: behind a load balancer,
    # requests may go to its API server, which does not have the Lease.
    cannot_hold_lease = bool(state.facts.alarms) or state.is_stray
    return MemberParams(
        plan=plan_name,
        data_dir=_data_directory(state.host),
        member=state.host.member_name,
        peers=state.host.peer_urls,
        others=state.responding_nodes,
        old_ids=old_ids,
        without_api=cannot_hold_lease,
        units=state.host.unit_args,
    )


def _refuse_if_lease_is_held(app: Connection) -> None:
    """Check explicitly that no other run holds the Lease, because this run will not take it."""
    with contextlib.suppress(ApiError):  # no other run can continue without the API either
        app.check_not_locked()


def _run_preflight(app: Connection, state: ClusterState, hosts: Mapping[str, EtcdHost]) -> None:
    member_count = len(state.other_member_hosts) + 1
    obstacles = preflight.find_obstacles(
        app.reader, hosts, restarted=[state.node], members=member_count, now=app.clock.wall()
    )
    refuse_unaccepted(obstacles, accepted=(), what="the replacement")


def wait_for_node_pods(app: Connection, plan: Plan, say: Callable[[str], None]) -> str | None:
    """After a replacement that restarted an API server, wait for its node's pods. Return what is still missing."""
    restarted = [step.node for step in plan.steps_of(StartComponents.Params) if API_SERVER in step.params.names]
    return wait_for_pods(app.read_client, restarted[0], app.clock, say) if restarted else None


def _read_all_hosts(
    app: Connection, nodes: tuple[Node, ...], say: Callable[[str], None]
) -> tuple[Mapping[str, EtcdHost], Mapping[str, str]]:
    """Return the API server and etcd hosts that respond, and the errors of those that are unreachable."""
    control_planes = [node.name for node in nodes if node.control_plane]
    say(f"Checking {', '.join(control_planes) or 'the API server and etcd hosts'}")
    topology = Topology(app, nodes)
    hosts, unreachable = read_hosts(app.reader, control_planes, all_may_be_off=True)
    return etcds.add_service_hosts(topology, hosts, unreachable)


def _as_node(state: ClusterState, nodes: Sequence[Node]) -> Node:
    """Return the Node of the lost member's host. If it is not a node, make one with its addresses."""
    registered = next((node for node in nodes if node.name == state.node), None)
    addresses = tuple(NodeAddress("InternalIP", address) for address in state.host.addresses)
    return registered or replace(Node.at(state.node, ""), addresses=addresses)


def _is_started_learner(state: ClusterState) -> bool:
    status = _target_status(state)
    if status is None or len(state.target_members) != 1:
        return False
    return status.learner and state.target_members[0].started


def _usable_api_hosts(state: ClusterState, hosts: Mapping[str, EtcdHost]) -> tuple[str, ...]:
    """Return the API server hosts, except those whose only member is lost as well."""
    with_working_member = {state.node, *state.responding_nodes}  # after the replacement
    usable = []
    for name, host in hosts.items():
        has_api_server = bool(host.api_server_etcd_urls)
        depends_on_lost_member = _uses_only_own_member(host) and name not in with_working_member
        if has_api_server and not depends_on_lost_member:
            usable.append(name)
    return tuple(usable)


def _uses_only_own_member(host: EtcdHost) -> bool:
    """Return whether the host's API server uses only the host's own member."""
    has_one_endpoint = bool(host.api_server_etcd_urls) and "," not in host.api_server_etcd_urls
    return host.has_etcd and has_one_endpoint


def _dependent_components(host: EtcdHost) -> tuple[str, ...]:
    """Return the components that have to stop with the host's member. An API server that uses others keeps running."""
    # If the API server's unit is down, systemd may have stopped it with etcd. Then the run has to start it again.
    # Source: systemd.unit(5): with `Requires=`, a unit stops with etcd, and does not start with it.
    runs_as_unit = API_SERVER in host.units
    unit_is_down = runs_as_unit and host.api_server_version is None
    must_restart_api_server = _uses_only_own_member(host) or unit_is_down
    if not must_restart_api_server:
        return ()
    if unmanaged := host.unmanaged_components:
        raise Refused(
            f"{host.node}: {unmanaged[0]} is neither a static pod nor a systemd service",
            remedy="replace the member by hand",
        )
    if runs_as_unit:
        return tuple(name for name in KUBE_COMPONENTS if name in host.units)
    return KUBE_COMPONENTS


def _find_host(name: str, hosts: Mapping[str, EtcdHost], unreachable: Mapping[str, str]) -> str:
    """Return the host that has this name, or whose member has it."""
    control_planes = [*hosts, *unreachable]
    if not control_planes:
        raise etcds.no_control_plane_error(unreached={})
    if name in control_planes:
        return name
    for host in hosts.values():
        if host.service and host.member_name == name:
            return host.node
    close = difflib.get_close_matches(name, control_planes, n=1)
    hint = f"did you mean {close[0]}?" if close else f"use one of: {', '.join(control_planes)}"
    raise BadUsage(f'control plane node "{name}" not found', remedy=hint)


def _replace_machine_hint(node: str) -> str:
    return (
        "fix the machine or the connection. If it is permanently gone, replace it\n"
        f"turn its power off, then: {suggest.orchestrator('node lost', node, '--fenced')}\n"
        f"remove it: {suggest.orchestrator('node remove', node, '--accept', 'NodeUnreachable')}\n"
        f"add a new one: {suggest.orchestrator('node add HOST --role control-plane')}"
    )


def _moved_manifest_hint(node: str) -> str:
    return (
        f"an earlier run may have moved it to /etc/kubernetes/orchestrator-* on {node}. "
        f"Resume or undo that run: {suggest.orchestrator('runs')}"
    )


def _status_or_restore_hint() -> str:
    return (
        f"check the members: {suggest.orchestrator('etcd status')}\n"
        f"if quorum is lost: {suggest.orchestrator('etcd restore last')}"
    )


def _read_and_check_state(
    reader: ClusterReader, node: str, hosts: Mapping[str, EtcdHost], unreachable: Mapping[str, str]
) -> ClusterState:
    etcd_is_service = any(host.service for host in hosts.values())
    if node in unreachable:
        remedy = _REINSTALL_HINT if etcd_is_service else _replace_machine_hint(node)
        raise Refused(f"{node} is unreachable: {unreachable[node]}", remedy=remedy)
    hosts = etcds.mark_strays(hosts)
    host = hosts[node]
    other_hosts = {name: other for name, other in hosts.items() if name != node}
    _check_member_setup(node, host, other_hosts, etcd_is_service=etcd_is_service)

    others_with_etcd = {name: other for name, other in other_hosts.items() if other.has_etcd}
    facts = _read_member_list(reader, host, others_with_etcd, unreachable, etcd_is_service=etcd_is_service)
    # A control plane node whose member was removed, and not yet replaced, does not count.
    other_member_hosts = {name: other for name, other in others_with_etcd.items() if _members_on(other, facts)}
    return ClusterState(node, host, other_member_hosts, facts, target_members=_members_on(host, facts))


def _read_member_list(
    reader: ClusterReader,
    host: EtcdHost,
    others_with_etcd: Mapping[str, EtcdHost],
    unreachable: Mapping[str, str],
    *,
    etcd_is_service: bool,
) -> EtcdFacts:
    """Ask the other hosts for the members. Refuse if none can list them, or a working member is out of reach."""
    reachable = (host, *others_with_etcd.values())
    _require_etcdctl(reachable)
    _, facts = first_responding_member_list(
        reader, [name for name, other in others_with_etcd.items() if other.problem != STRAY_MESSAGE]
    )
    _refuse_unreachable_hosts(unreachable, reachable, facts, etcd_is_service=etcd_is_service)
    if not facts.members:
        raise Refused(
            "cannot list the etcd members: no other member responds, or quorum is lost",
            remedy=_status_or_restore_hint(),
        )
    return facts


def _members_on(host: EtcdHost, facts: EtcdFacts) -> tuple[Member, ...]:
    return membership.members_of_node(facts.members, host.member_name, host.peer_urls)


def _check_member_setup(
    node: str, host: EtcdHost, other_hosts: Mapping[str, EtcdHost], *, etcd_is_service: bool
) -> None:
    """Refuse unless the node's member is a static pod or a systemd service, with known settings."""
    require_restartable_services(host)
    refuse_foreign_data(host)
    if etcd_is_service and not host.is_static_pod_or_service:
        others = ", ".join(name for name, other in other_hosts.items() if other.is_static_pod_or_service)
        what = "its etcd is not a systemd service" if host.has_etcd else "it has no etcd member"
        raise Refused(f"{node}: {what}", remedy=f"the members are on {others}: {suggest.orchestrator('etcd status')}")
    if not host.is_static_pod_or_service:
        where = (
            f"runs on other machines ({host.api_server_etcd_urls})"
            if host.uses_external_etcd
            else "is not a static pod there"
        )
        raise Refused(f"{node} has no etcd.yaml: etcd {where}", remedy=_moved_manifest_hint(node))
    if not host.member_name or not host.peer_urls or not _data_directory(host):
        raise Refused(
            f"{node}: etcd's name, peer URL or data directory is unknown",
            remedy=f"check {host.config_source} on {node}",
        )


def _require_etcdctl(reachable: Sequence[EtcdHost]) -> None:
    for host in reachable:
        if host.service and "etcdctl" not in host.tools:
            raise Refused(f"{host.node} has no etcdctl, which a replacement needs", remedy=host.install_hint("etcdctl"))


def _all_working_members_are_on(reachable: Sequence[EtcdHost], facts: EtcdFacts) -> bool:
    urls = {url for host in reachable for url in host.peer_urls}
    working = [member for member in facts.members if member.id in facts.status_by_id]
    return all(urls.intersection(member.peer_urls) for member in working)


def _refuse_unreachable_hosts(
    unreachable: Mapping[str, str], reachable: Sequence[EtcdHost], facts: EtcdFacts, *, etcd_is_service: bool
) -> None:
    """Refuse an unreachable host, unless its member is down too."""
    # A service's member may not be named after its host, so it is matched by its peer URL first.
    if etcd_is_service and _all_working_members_are_on(reachable, facts):
        return
    down_members = {m.name for m in facts.members if m.started and m.id not in facts.status_by_id}
    for name, error in unreachable.items():
        if name not in down_members:
            raise Refused(
                f"{name} is unreachable: {error}",
                remedy="the hosts of all working members must be reachable: "
                f"{suggest.orchestrator('hosts check', name)}",
            )


def _data_directory(host: EtcdHost) -> str:
    """Return the data directory on the host, even if it does not exist."""
    return host.data_path or (host.manifest.data_dir if host.manifest else "")


def _check_other_members(reader: ClusterReader, state: ClusterState, accept: Sequence[str]) -> None:
    _refuse_duplicate_identity(state)
    _refuse_unhealthy_others(state)
    _refuse_unrelated_alarms(state)
    if ACCEPT_NO_SPARE not in accept:
        _require_spare_member(state)
    _refuse_different_keys(reader, state)


def _refuse_duplicate_identity(state: ClusterState) -> None:
    for name, host in state.other_member_hosts.items():
        for member in state.target_members:
            if member.name == host.member_name or set(member.peer_urls) & set(host.peer_urls):
                raise Refused(
                    f"member {member.id:x} has the same name or address as {name}",
                    remedy=f"compare --name and --initial-advertise-peer-urls in {host.config_source} on "
                    f"{state.node} and {name}",
                )


def _refuse_unhealthy_others(state: ClusterState) -> None:
    unhealthy = _member_problems(state.facts, ignoring=state.target_members)
    if unhealthy:
        raise Refused(
            f"the replacement needs all other members, but not all are healthy: {'; '.join(unhealthy)}",
            remedy=_status_or_restore_hint(),
        )


def _refuse_unrelated_alarms(state: ClusterState) -> None:
    """Refuse the alarms that replacing this member cannot resolve."""
    for alarm in state.facts.alarms:
        if alarm.startswith(NOSPACE):
            raise Refused(f"etcd has an active alarm: {alarm}", remedy=suggest.orchestrator("etcd disarm"))
        # Source: etcd, `corrupt.go`: if no majority has equal hashes, the alarm is on member 0.
        member_id = alarm.rpartition(" ")[2]
        if member_id not in ("0", *state.target_ids):
            raise Refused(f"another member has an active alarm: {alarm}", remedy="replace that member first")


def _require_spare_member(state: ClusterState) -> None:
    """Refuse unless the others keep their quorum if the new member fails."""
    voters = len(state.other_members)
    if not membership.tolerates_new_member(voters):
        raise Refused(
            f"only {voters} other member is left: once the new one votes, the API goes down if either of them fails",
            remedy=f"take a backup, and add a third member soon: {suggest.orchestrator('etcd backup')}\nthen run:",
            with_flags=[accept_flag(ACCEPT_NO_SPARE)],
        )


def _refuse_different_keys(reader: ClusterReader, state: ClusterState) -> None:
    """Refuse unless the others have the same keys: the new member copies them from one of the others."""
    hash_by_node = hashes(reader, state.responding_nodes, min(s.revision for s in state.other_statuses))
    answered = {name: each for name, each in hash_by_node.items() if each}
    if without_hash := [name for name in hash_by_node if name not in answered]:
        raise Refused(
            f"cannot compare the keys of the other members: no hash from {', '.join(without_hash)}",
            remedy=f"try again; if this persists, check the members: {suggest.orchestrator('etcd status')}",
        )
    if keys_differ(answered.values()):
        listed = ", ".join(f"{name} {each.hash:x}" for name, each in sorted(answered.items()))
        raise Refused(
            f"the other members do not have the same keys: {listed}",
            remedy=f"check the members: {suggest.orchestrator('etcd status')}\n"
            f"if no majority has the same keys: {suggest.orchestrator('etcd restore last')}",
        )


def _target_status(state: ClusterState) -> MemberStatus | None:
    """Return the status of the node's member if it is in this cluster: a wiped member may have formed its own."""
    status = state.host.status
    if status is None or _hex_id(status) not in state.target_ids:
        return None
    in_same_cluster = any(other.cluster == status.cluster for other in state.other_statuses)
    return status if in_same_cluster else None


def _refuse_healthy_member(reader: ClusterReader, state: ClusterState, accept: Sequence[str]) -> None:
    """Refuse to replace a member that shows no sign of damage."""
    status = _target_status(state)
    if ACCEPT_HEALTHY_MEMBER in accept or status is None or _shows_damage(state):
        return
    revision = min(s.revision for s in (*state.other_statuses, status))
    hash_by_node = hashes(reader, (state.node, *state.responding_nodes), revision)
    if keys_differ(filter(None, hash_by_node.values())):
        return
    keys = "has the same keys as the others" if all(hash_by_node.values()) else "its keys could not be compared"
    raise Refused(
        f"the member on {state.node} is healthy: it responds, votes, and {keys}",
        remedy=f"to find the broken member: {suggest.orchestrator('etcd status')}\nto replace this one anyway, run:",
        with_flags=[accept_flag(ACCEPT_HEALTHY_MEMBER)],
    )


def _shows_damage(state: ClusterState) -> bool:
    """Return whether etcd itself reports a problem, although the node's member responds."""
    serves_reads = serves_reads_despite(state.host.problem)
    if state.facts.alarms or not serves_reads:
        return True
    return bool(_member_problems(state.facts, ignoring=state.other_members))


def _member_problems(facts: EtcdFacts, *, ignoring: Sequence[Member]) -> tuple[str, ...]:
    """Return the problems of members that are serious enough to block a change of the member list."""
    return membership.obstacles_to_new_member(facts, [_hex_id(member) for member in ignoring])


def _check_host(state: ClusterState) -> None:
    node = state.node
    host = state.host
    manifest_text = host.manifest.text if host.manifest else ""
    if host.flags.get("wal-dir") or "--wal-dir" in manifest_text:
        raise Refused(f"{node}: etcd has a separate --wal-dir", remedy="replace the member by hand")
    if f"--{membership.FORCE_NEW_CLUSTER}" in manifest_text:
        raise Refused(
            f"{node}: etcd.yaml has --{membership.FORCE_NEW_CLUSTER}: the member would start as a cluster of its own",
            remedy=f"remove that flag from /etc/kubernetes/manifests/etcd.yaml on {node}",
        )
    if host.service:
        _check_service(host, host.service)
    else:
        _check_manifest_is_editable(manifest_text, node)
    _check_etcd_version(state)
    _check_free_space(state)


def _check_manifest_is_editable(manifest_text: str, node: str) -> None:
    """Try the edit that the run will make, so that it is refused before anything stops."""
    placeholder_member_list = node
    membership.manifest_for_join(manifest_text, placeholder_member_list)


def _check_etcd_version(state: ClusterState) -> None:
    node = state.node
    host = state.host
    version = host.manifest.version if host.manifest else host.binary_version
    if version is None:
        return
    if host.service:
        where = host.service.binary_dir
        remedy = f"install the version of the other members on {node}"
    else:
        where = "its manifest"
        remedy = f"in etcd.yaml on {node}, use the same image as the other members"
    for status in state.other_statuses:
        storage = parse(status.storage_version or _DEFAULT_STORAGE_VERSION)
        if storage and version.major_minor < storage.major_minor:
            raise Refused(
                f"{node}: etcd {version} in {where} cannot read the other members' data ({storage})", remedy=remedy
            )


def _check_free_space(state: ClusterState) -> None:
    directory = state.host.data_directory
    largest_database_bytes = max(status.db_size_bytes for status in state.other_statuses)
    needed_bytes = _FREE_SPACE_FACTOR * largest_database_bytes + _LOG_BYTES
    if directory and directory.disk.free_bytes < needed_bytes:
        raise Refused(
            f"{state.node}: {directory.path} has {size(directory.disk.free_bytes)} free, "
            f"but the new data needs {size(needed_bytes)}",
            remedy=f"free some space on {state.node}",
        )


def _check_service(host: EtcdHost, service: EtcdService) -> None:
    """Refuse a service whose --initial-cluster cannot be set by a drop-in."""
    if service.wrapped:
        raise Refused(
            f"{host.node}: a shell or script passes --initial-cluster to etcd, so a drop-in cannot override it",
            remedy=f"in {service.unit}, start etcd directly, or replace the flags with ETCD_INITIAL_CLUSTER and "
            "ETCD_INITIAL_CLUSTER_STATE",
        )
    # Source: etcd, `ErrConflictBootstrapFlags`.
    for name in ("discovery", "discovery-srv"):
        if not host.flags.get(name):
            continue
        raise Refused(
            f"{host.node}: etcd has --{name}, which cannot be combined with a list of members",
            remedy=f"remove that setting on {host.node}; `systemctl cat {service.unit}` shows the unit's files",
        )


def _refuse_missing_files(
    reader: ClusterReader, node: str, member: MemberParams, components_to_stop: Sequence[str]
) -> None:
    output = sections(reader.ask(node, MEMBER_HOST, *query_args(member)))
    if components_to_stop and API_SERVER not in parse_static_pods(output).enabled_components:
        raise Refused(f"{node} has no {API_SERVER}.yaml", remedy=_moved_manifest_hint(node))
    missing = [section.fields[0] for section in output.get("lacks", ())]
    if missing:
        raise Refused(
            f"missing on {node}: {', '.join(missing)}",
            remedy=_MISSING_CERTIFICATES_HINT.format(node=node, pki=reader.layout(node).pki),
        )


def _snapshot_source(state: ClusterState) -> str:
    """Return the node to take the snapshot from: a follower if possible."""
    responding_ids = {status.id for status in state.other_statuses}
    leader_ids = {status.leader for status in state.other_statuses if status.leader in responding_ids}
    followers = []
    for node in state.responding_nodes:
        members = _members_on(state.other_member_hosts[node], state.facts)
        if not any(member.id in leader_ids for member in members):
            followers.append(node)
    return min(followers or state.responding_nodes)


def _warnings(state: ClusterState) -> tuple[str, ...]:
    node = state.node
    if _is_started_learner(state):
        return (f"the member on {node} is a learner that only needs promoting",)
    warnings = []
    voters = [member.name for member in state.other_members]
    quorum_needs_all_voters = quorum(len(voters)) == len(voters)
    if state.other_lost_ids:
        gone = ", ".join(m.name or _hex_id(m) for m in state.other_members if _hex_id(m) in state.other_lost_ids)
        warnings.append(f"{gone} does not respond either: until both are replaced, no other member may fail")
    elif not membership.tolerates_new_member(len(voters)):
        warnings.append(f"from now on, etcd needs both members: {voters[0]} and {node}")
    elif quorum_needs_all_voters:
        warnings.append(f"until the new member votes, none of {', '.join(voters)} may fail")
    if state.is_stray:
        warnings.append(f"{node} serves a different etcd cluster: what was written there stays only in its old data")
    if not state.target_members:
        warnings.append(f"{node} is not in the member list: a new member is added")
    warnings += [f"an alarm is cleared once the old member is removed: {alarm}" for alarm in state.facts.alarms]
    return tuple(warnings)
