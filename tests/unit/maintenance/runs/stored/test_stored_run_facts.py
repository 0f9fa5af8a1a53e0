"""How a cluster differs from what a run assumed."""

import pytest
from msgspec.structs import replace

from orchestrator.commands.etcd.replace_member.steps import RemoveMember
from orchestrator.commands.etcd.restore.steps import CompareStates, SwapData
from orchestrator.engine.plan import History, PlanBuilder
from orchestrator.features import Assumes
from orchestrator.maintenance.drain.cordon_steps import Cordon
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.nodes.membership.remove.steps import DeleteNode
from orchestrator.maintenance.runs.stored.facts import ClusterIdentity, NodeIdentity, StoredRun, differences, lost_nodes

STARTED, LATER = 1000.0, 9000.0
PLANE = NodeIdentity("uid-cp", "v1.36.3", control_plane=True, created=0.0)
WORKER = NodeIdentity("uid-w", "v1.36.3", control_plane=False, created=0.0)
NEW_WORKER, NEW_PLANE = replace(WORKER, uid="new", created=LATER), replace(PLANE, uid="new", created=LATER)
BEFORE = ClusterIdentity(
    nodes={"cp": PLANE, "w": WORKER}, server_versions=("v1.36.3",), members={"a": ("https://cp:2380",)}
)
UNRECORDED = ClusterIdentity()

CORDON = ("w", Cordon.Params(owner="ann", reason=""))
SWAP = ("cp", SwapData.Params(stop_step_id=""))
REMOVE_MEMBER = ("cp", RemoveMember.Params(stop_step_id="", peers=("https://cp:2380",), old_ids=("a",)))


def gate(node, version):
    return node, HealthGate.Params(checks=("node",), version=version, api_stable_s=0.0, baseline_step_id="")


def stored(*steps, begun=0, done=0, assumes=Assumes.HOSTS, assumed=BEFORE, skips=False, at_end=False):
    build = PlanBuilder()
    ids = [build.add(node, params, None) for node, params in steps]
    history = History({step: {} for step in ids[: max(begun, done)]})
    return StoredRun(build.plan("", ""), history, frozenset(ids[:done]), STARTED, assumes, skips, assumed, at_end)


def nodes(**changed):
    return ClusterIdentity(nodes={name: node for name, node in (BEFORE.nodes | changed).items() if node})


def members(*ids):
    return ClusterIdentity(members={each: (f"https://{'cp' if each in 'ab' else each}:2380",) for each in ids})


def at(version, node=WORKER):
    return replace(node, version=version)


UPGRADE = (gate("cp", "1.37.2"), CORDON, gate("w", "1.37.2"))
ETCD = Assumes.ETCD | Assumes.CONTROL_PLANE
NEWER_ONLY = Assumes.HOSTS | Assumes.NO_NEWER_VERSION
WITHOUT_A_NODE = (
    "cp",
    CompareStates.Params(
        backup_file="", restored_file="", trailer=True, snapshot_name="", diff_args=(), skipped_nodes=("dead",)
    ),
)

VALID = {
    "nothing has changed": (stored(CORDON), BEFORE),
    "nothing could be read": (stored(*UPGRADE), ClusterIdentity()),
    "a worker joined": (stored(CORDON), nodes(other=NEW_WORKER)),
    "the run is done with the replaced worker": (stored(CORDON, done=1), nodes(w=NEW_WORKER)),
    "the run skips a deleted worker": (stored(CORDON, skips=True), nodes(w=None)),
    "the run would delete the node itself": (stored(("w", DeleteNode.Params())), nodes(w=None)),
    "the run has deleted the node": (stored(("w", DeleteNode.Params()), begun=1), nodes(w=NEW_WORKER)),
    "a drain ignores the control plane": (stored(CORDON, assumes=Assumes.NODES), nodes(cp=None, other=NEW_PLANE)),
    "a drain ignores versions": (stored(CORDON), replace(nodes(w=at("v1.38.1")), server_versions=("v1.38.1",))),
    "the host is not a node": (stored(("etcd-1", CORDON[1])), BEFORE),
    "somebody upgraded a node to the target": (stored(*UPGRADE), nodes(w=at("v1.37.2+k3s1"))),
    "an API server that is not upgraded yet answers": (
        stored(*UPGRADE, assumes=NEWER_ONLY, assumed=replace(BEFORE, server_versions=("v1.37.2",))),
        BEFORE,
    ),
    "an old journal, and old nodes": (stored(*UPGRADE, assumed=UNRECORDED), BEFORE),
    "the restore has changed the members' IDs": (stored(SWAP, begun=1, assumes=ETCD), members("b")),
    "the snapshot has an old node": (stored(SWAP, begun=1, assumes=ETCD), nodes(ghost=PLANE)),
    "the restore has the same members": (stored(SWAP, assumes=ETCD), BEFORE),
    "an undo has brought back a skipped member": (
        stored(("cp", replace(SWAP[1], undone_run="restore-1")), begun=1, assumes=ETCD),
        members("a", "c"),
    ),
    "a skipped member is listed": (stored(SWAP, WITHOUT_A_NODE, assumes=ETCD, assumed=UNRECORDED), members("a", "c")),
    "the member to replace is there": (stored(REMOVE_MEMBER), members("a", "c")),
    "the run has replaced the member": (stored(REMOVE_MEMBER, begun=1), members("b")),
}
SUPERSEDED = {
    "node w was deleted": (stored(CORDON), nodes(w=None)),
    "node cp was deleted": (stored(CORDON, skips=True), nodes(cp=None)),
    "node w was replaced by a new node of that name": (stored(CORDON, skips=True), nodes(w=NEW_WORKER)),
    "node w has joined since": (stored(CORDON, assumed=UNRECORDED), nodes(w=NEW_WORKER)),
    "node new has joined since": (stored(("new", CORDON[1])), nodes(new=NEW_WORKER)),
    "1 control plane node joined since: new": (stored(CORDON), nodes(new=NEW_PLANE)),
    "1 node joined since: new": (stored(CORDON, assumes=Assumes.ALL_NODES), nodes(new=NEW_WORKER)),
    "node w has gone from v1.36.3 to v1.38.1": (stored(*UPGRADE), nodes(w=at("v1.38.1"))),
    "node cp has gone from v1.37.2 to v1.36.3": (stored(*UPGRADE, done=1), nodes()),
    "the API server has gone from v1.36.3 to v1.37.2": (
        stored(SWAP, assumes=ETCD),
        ClusterIdentity(server_versions=("v1.37.2",)),
    ),
    "the API server runs v1.38.1, which is newer than v1.37.2": (
        stored(*UPGRADE, assumes=NEWER_ONLY, assumed=UNRECORDED),
        ClusterIdentity(server_versions=("v1.38.1",)),
    ),
    "etcd has 2 members now, not 1": (stored(SWAP, begun=1, assumes=ETCD), members("b", "c")),
    "etcd has 3 members now, not 1": (stored(SWAP, assumes=ETCD, assumed=UNRECORDED), members("a", "c", "d")),
    "etcd has other members now: one was replaced, or etcd was restored again": (
        stored(SWAP, done=1, assumes=ETCD, at_end=True),
        members("b"),
    ),
    "the etcd member of cp was replaced": (stored(REMOVE_MEMBER), members("b")),
}


@pytest.mark.parametrize(("run", "now"), VALID.values(), ids=VALID)
def test_run_is_valid(run, now):
    assert differences(run, now) == []


@pytest.mark.parametrize("reason", SUPERSEDED)
def test_run_is_superseded(reason):
    assert differences(*SUPERSEDED[reason]) == [reason]


def test_node_is_lost_even_if_the_run_is_done_with_it():
    assert list(lost_nodes(stored(CORDON, done=1), nodes(w=NEW_WORKER))) == ["w"]
