"""Prepare the replacement of a lost etcd member: run the safety checks, and build the plan."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.etcd.checks import UNMANAGED_COMPONENT
from orchestrator.commands.etcd.preflight import check as preflight
from orchestrator.commands.etcd.preflight.facts import FAILED_PREFLIGHT
from orchestrator.commands.etcd.replace_member import host_checks, member_checks
from orchestrator.commands.etcd.replace_member import plan as planner
from orchestrator.commands.etcd.replace_member.discovery import find_host, read_all_hosts, read_and_check_state
from orchestrator.commands.etcd.replace_member.output import summary
from orchestrator.commands.etcd.replace_member.state import (
    ClusterState,
    data_directory_of,
    is_started_learner,
    members_on,
)
from orchestrator.commands.etcd.replace_member.steps import StartComponents
from orchestrator.commands.etcd.replace_member.warnings import replacement_warnings
from orchestrator.commands.etcd.replace_member.workloads import wait_for_pods, workloads_with_downtime
from orchestrator.commands.etcd.restore.command import PreparedPlan
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.maintenance.backups.snapshot_steps import recorded_hosts
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import EtcdHost, foreign_data_findings, service_findings
from orchestrator.maintenance.etcd.member_changes import MemberParams, own_api_server_findings
from orchestrator.maintenance.kubeadm.components.static_pod_steps import KUBE_COMPONENTS
from orchestrator.maintenance.preflight import Finding, refuse_unaccepted


def prepare(app: Connection, node: str, accept: Sequence[str], say: Callable[[str], None]) -> PreparedPlan:
    """Run all safety checks, and build the plan."""
    accept = parse_accept("etcd replace-member", accept)
    reader = app.reader
    nodes = etcds.read_nodes(app)
    etcds.refuse_embedded(nodes)  # k3s and RKE2 manage their own datastore
    app.machines.add_nodes(nodes)
    hosts, unreachable = read_all_hosts(app, nodes, say)
    node = find_host(node, hosts, unreachable)
    refuse_unfinished(reader, "etcd replace-member", [node])
    state = read_and_check_state(reader, node, hosts, unreachable)

    etcd_is_stacked = any(host.stacked for host in hosts.values())
    components_to_stop = KUBE_COMPONENTS if etcd_is_stacked else _dependent_components(state.host)
    only_needs_promotion = is_started_learner(state)
    plan_name = runs.new_id(planner.KIND, app.clock.wall())
    member = _member_params(plan_name, state, old_ids=() if only_needs_promotion else state.target_ids)
    api_hosts = _usable_api_hosts(state, hosts)

    def findings() -> Iterator[Finding]:
        yield from service_findings(state.host)
        yield from foreign_data_findings(state.host)
        unmanaged = state.host.unmanaged_components if components_to_stop and not etcd_is_stacked else ()
        for component in unmanaged:
            text = f"{component} is neither a static pod nor a systemd service"
            yield UNMANAGED_COMPONENT.finding(node, text, "replace the member by hand")
        if components_to_stop:
            yield from own_api_server_findings(app, _as_node(state, nodes), "which is stopped during the replacement")
        yield from _member_findings(app, state, accept)
        if not only_needs_promotion:
            yield from host_checks.host_findings(state)
        stops_api_server = bool(components_to_stop) and API_SERVER not in unmanaged
        yield from host_checks.missing_file_findings(reader, node, member, stops_api_server=stops_api_server)
        if member.without_api:
            _refuse_if_lease_is_held(app)
        if not FAILED_PREFLIGHT.is_accepted(accept):  # its queries may be what fails
            checked = {name: hosts[name] for name in (node, *api_hosts)}
            members = len(state.other_member_hosts) + 1
            yield from preflight.find_obstacles(
                reader, checked, restarted=[node], members=members, now=app.clock.wall()
            )

    refuse_unaccepted(findings(), accept, "the replacement")

    plan = planner.replace(
        node,
        member,
        _snapshot_source(state),
        only_needs_promotion=only_needs_promotion,
        other_lost_ids=state.other_lost_ids,
        is_stray=state.host.is_stray,
        has_alarms=bool(state.facts.alarms),
        components_to_stop=components_to_stop,
        separate_api_hosts=None if etcd_is_stacked else api_hosts,  # None: the same hosts as etcd
        recorded_hosts=recorded_hosts(app, hosts, unreachable),
    )
    warnings = replacement_warnings(state)
    with_downtime = workloads_with_downtime(reader, node) if components_to_stop and etcd_is_stacked else ()
    return PreparedPlan(plan_name, plan, warnings, summary(plan, accept, with_downtime))


def _member_findings(app: Connection, state: ClusterState, accept: Collection[str]) -> Iterator[Finding]:
    if duplicates := list(member_checks.duplicate_identity_findings(state)):
        yield from duplicates
        return  # it is unclear which members are the others
    yield from member_checks.other_member_findings(app.reader, state)
    # This check asks the member for a hash, which may hang if it is damaged after all.
    if not is_started_learner(state) and not member_checks.HEALTHY_MEMBER.is_accepted(accept):
        yield from member_checks.healthy_member_findings(app.reader, state)


def _member_params(plan_name: str, state: ClusterState, old_ids: tuple[str, ...]) -> MemberParams:
    # The run's lock cannot be a Lease if an alarm makes etcd reject writes. Nor if the node's etcd serves a different
    # cluster: behind a load balancer, requests may go to its API server, which does not have the Lease.
    cannot_hold_lease = bool(state.facts.alarms) or state.host.is_stray
    return MemberParams(
        plan=plan_name,
        data_dir=data_directory_of(state.host),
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


def wait_for_node_pods(app: Connection, plan: Plan, say: Callable[[str], None]) -> str | None:
    """After a replacement that restarted an API server, wait for its node's pods. Return what is still missing."""
    restarted = [step.node for step in plan.steps_of(StartComponents.Params) if API_SERVER in step.params.names]
    return wait_for_pods(app.read_client, restarted[0], app.clock, say) if restarted else None


def _as_node(state: ClusterState, nodes: Sequence[Node]) -> Node:
    """Return the Node of the lost member's host. If it is not a node, make one with its addresses."""
    registered = next((node for node in nodes if node.name == state.node), None)
    addresses = tuple(NodeAddress("InternalIP", address) for address in state.host.addresses)
    return registered or replace(Node.at(state.node, ""), addresses=addresses)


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
    unit_is_down = runs_as_unit and host.api_server_version is None  # it did not report a version
    must_restart_api_server = _uses_only_own_member(host) or unit_is_down
    if not must_restart_api_server:
        return ()
    if runs_as_unit:
        return tuple(name for name in KUBE_COMPONENTS if name in host.units)
    return KUBE_COMPONENTS


def _snapshot_source(state: ClusterState) -> str:
    """Return the node to take the snapshot from: a follower if possible."""
    responding_ids = {status.id for status in state.other_statuses}
    leader_ids = {status.leader for status in state.other_statuses if status.leader in responding_ids}
    followers = []
    for node in state.responding_nodes:
        members = members_on(state.other_member_hosts[node], state.facts)
        if not any(member.id in leader_ids for member in members):
            followers.append(node)
    return min(followers or state.responding_nodes)
