"""Read the part of a cluster that a run relies on: when the run starts, and again before it is resumed or undone."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.nodes import find_node
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents, Journal
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan, read_facts, recorded
from orchestrator.errors import ApiError, ApiForbidden, FactUnreadable, HostError
from orchestrator.features import Assumes, RunKind, run_kind
from orchestrator.maintenance.lock_location import LockLocation, lock_location
from orchestrator.maintenance.runs.stored import facts
from orchestrator.maintenance.runs.stored.facts import ClusterIdentity, NodeIdentity, StoredRun
lazy from orchestrator.maintenance.etcd.quorum import first_responding_member_list
lazy from orchestrator.maintenance.etcd.status import read_hosts

#: The key in a run's metadata, and the name of the note that replaces it at the end of a restore.
ASSUMED = "assumed"


def kind_of_work(plan: Plan) -> RunKind:
    """Return the kind of a plan. An undo relies on the same things as the run that it reverts."""
    return run_kind(runs.kind_of(plan.undone_run) if plan.undone_run else plan.kind)


def stored_run(run: Contents, typed_plan: Plan, *, for_undo: bool) -> StoredRun:
    """Return what a journal says about the validity of its run. No undo depends on the nodes that joined later."""
    kind = kind_of_work(typed_plan)
    at_end = recorded(run.history, ASSUMED, ClusterIdentity)
    return StoredRun(
        plan=typed_plan,
        history=run.history,
        done=run.done,
        started=run.started,
        assumes=kind.assumes & ~Assumes.ALL_NODES if for_undo else kind.assumes,
        skips_deleted_workers=kind.takes_nodes_out_of_service,
        assumed=at_end or read_facts(run.meta.get(ASSUMED, {}), ClusterIdentity),
        includes_own_changes=at_end is not None,
    )


def read_at_start(app: Connection, plan: Plan) -> ClusterIdentity:
    """Read what a new run relies on. The repair of a cluster without an API does not wait for that."""
    if lock_location(plan) is not LockLocation.API and not api_responds(app, plan):
        return ClusterIdentity()
    # Other plans list the members that they change.
    return read_state(app, plan, with_api=True, with_members=Assumes.ETCD in kind_of_work(plan).assumes)


def record_at_end(app: Connection, plan: Plan, journal: Journal) -> None:
    """Record what the undo of a restore relies on, if it can be read: the run has replaced all of etcd's members."""
    if Assumes.ETCD in run_kind(plan.kind).assumes:
        state = read_state(app, plan, with_api=api_responds(app, plan), with_members=True)
        if state.members is not None and state.server_versions:
            journal.note(ASSUMED, state)


def api_responds(app: Connection, plan: Plan) -> bool:
    """Ask the API server once, unless the plan assumes nothing that it knows."""
    if not kind_of_work(plan).assumes:
        return False
    try:
        app.reader.ping_api()
    except ApiError as err:
        return isinstance(err, ApiForbidden)  # a role that may only read the nodes that it names
    return True


def read_state(app: Connection, plan: Plan, *, with_api: bool, with_members: bool) -> ClusterIdentity:
    """Read what the plan relies on. Whatever cannot be read is left out: the run's own steps report the cause."""
    assumes = kind_of_work(plan).assumes
    nodes = None
    versions: tuple[str, ...] = ()
    if with_api and assumes:
        with suppress(ApiError):
            nodes = _read_nodes(app, plan, assumes)
            if Assumes.NO_NEWER_VERSION in assumes:
                versions = (app.server_info().version(),)
    if Assumes.ETCD in assumes:
        versions = _read_server_versions(app, plan)
    members = _read_members(app, plan, assumes, with_api=with_api) if with_members else None
    return ClusterIdentity(nodes=nodes, server_versions=versions, members=members)


def _read_server_versions(app: Connection, plan: Plan) -> tuple[str, ...]:
    """Ask the hosts, which also know the version of an API server that is down."""
    try:
        hosts, _unreached = read_hosts(app.reader, plan.nodes(), all_may_be_off=True)
    except ApiError, FactUnreadable:
        return ()
    return tuple(sorted({str(host.api_server_version) for host in hosts.values() if host.api_server_version}))


def _read_nodes(app: Connection, plan: Plan, assumes: Assumes) -> dict[str, NodeIdentity]:
    planned = set(plan.nodes())
    if Assumes.ALL_NODES in assumes:
        nodes = list(app.reader.nodes())
    elif Assumes.CONTROL_PLANE in assumes:
        nodes = [node for node in app.reader.nodes() if node.control_plane or node.name in planned]
    else:  # a cordon stays fast in a large cluster
        nodes = [node for node in run_all(plan.nodes(), partial(find_node, app.reader)).values() if node]
    return {node.name: NodeIdentity(node.uid, node.kubelet_version, node.control_plane, node.created) for node in nodes}


def _read_members(
    app: Connection, plan: Plan, assumes: Assumes, *, with_api: bool
) -> dict[str, tuple[str, ...]] | None:
    changes = facts.planned_member_changes(plan)
    if Assumes.ETCD not in assumes and not changes:
        return None
    try:
        if Assumes.ETCD in assumes:
            hosts = list(plan.nodes())
        else:  # a member that leaves may be down, so ask the others. `node remove` does not record them
            control_planes = [node.name for node in app.reader.nodes() if node.control_plane] if with_api else []
            others = [host for step in changes for host in step.params.others] or control_planes
            hosts = [host for host in others if host not in {step.node for step in changes}]
        _host, etcd = first_responding_member_list(app.reader, hosts)
    except ApiError, HostError, FactUnreadable:
        return None
    return {member.hex_id: member.peer_urls for member in etcd.members} or None
