"""Rebuild plans: the order of steps, each step's decisions, and the undo."""

import pytest

from orchestrator.commands.etcd.rebuild import plan as rebuild
from orchestrator.commands.etcd.rebuild.steps import (
    FinishRebuild,
    InstallFiles,
    RestoreMemberData,
    StartKubelet,
    UndoRebuild,
    UploadFiles,
    WaitForNodes,
)
from orchestrator.commands.etcd.restore.plan import initial_cluster
from orchestrator.engine.actions import Tools
from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane
from tests.fakes.steps import decision_of
from tests.fakes.time import FakeClock

ALL = ["cp-1", "cp-2"]
PLANES = [
    ControlPlane(
        f"cp-{n}", f"m{n}", f"https://198.18.0.{n}:2380", "/var/lib/etcd", f"198.18.0.{n}", f"kind://docker/x/cp-{n}"
    )
    for n in (1, 2)
]
UPLOAD = UploadFiles.Params(
    plan="rebuild-1", cluster_name="prod", snapshot="staging/x.db.zst.age", recovery_set_file="staging/x.tar.zst.age",
    identities=("/key",), members=tuple((p.member, p.peer_url, p.address) for p in PLANES), size_bytes=9,
)  # fmt: skip
DATA = RestoreMemberData.Params(initial_cluster=initial_cluster(PLANES), token="t", bump=1000, trailer=True)
OWN = ["rebuild.bring", "rebuild.place", "rebuild.data", "rebuild.kubelet"]


@pytest.fixture
def plan():
    return rebuild.rebuild(PLANES, UPLOAD, DATA, snapshot="prod-1", revision=1500)


def waves(plan):
    """Each wave as its nodes, and what is done on each of them in order."""
    return [([lane.node for lane in w.lanes], [words(s) for s in w.lanes[0].steps]) for w in plan.waves]


def words(step):
    return f"{step.action} {' '.join(getattr(step.params, 'names', ()))}".strip()


def past_until(plan, wave):
    return {s.id: {} for w in plan.waves[:wave] for lane in w.lanes for s in lane.steps}


def step(plan, action):
    return next(s for s in plan.steps() if s.action == action)


def test_machines_are_prepared_independently_and_started_in_lockstep(plan):
    assert waves(plan) == [
        (ALL, OWN),
        (ALL, ["restore.start etcd"]),
        (["cp-1"], ["restore.quorum"]),
        (ALL, ["restore.start kube-apiserver"]),
        (["cp-1"], ["cluster.gate"]),
        (["cp-1"], ["holds.keep"]),
        (ALL, ["restore.start kube-controller-manager kube-scheduler"]),
        (["cp-1"], ["cluster.gate"]),
        (ALL, ["rebuild.finish"]),
        (["cp-1"], ["rebuild.nodes"]),
        (ALL, ["host.tidy"]),
        (["cp-1"], ["etcd.unstage"]),
    ]
    assert len({s.id for s in plan.steps()}) == len(list(plan.steps()))


def test_every_member_is_restored_from_one_snapshot_with_one_token_under_its_own_name(plan):
    data = [s.params for s in plan.steps() if s.action == "rebuild.data"]

    assert {(p.token, p.bump, p.trailer) for p in data} == {("t", 1000, True)}
    assert {p.initial_cluster for p in data} == {"m1=https://198.18.0.1:2380,m2=https://198.18.0.2:2380"}
    assert [(p.member_name, p.peer_url) for p in data] == [(p.member, p.peer_url) for p in PLANES]


def test_plan_has_the_cluster_name_to_confirm_and_the_host_addresses(plan):
    assert {s.params.cluster_name for s in plan.steps() if getattr(s.params, "cluster_name", None)} == {"prod"}
    found = {(s.node, s.params.address, s.params.provider) for s in plan.steps() if getattr(s.params, "provider", None)}
    assert found == {(p.name, p.address, p.provider_id) for p in PLANES}


def test_no_key_and_no_content_is_in_the_plan(plan):
    assert step(plan, "rebuild.bring").params.identities == ("/key",)  # where it is, not what it is


def test_undo_of_a_run_that_uploaded_nothing_is_empty(plan):
    assert rebuild.undo("run-1", plan, {}).waves == ()


@pytest.mark.parametrize(("wave", "keep"), [(1, False), (2, True), (11, True)])
def test_undo_removes_everything_but_keeps_data_that_etcd_ran_on(plan, wave, keep):
    back = rebuild.undo("run-1", plan, past_until(plan, wave))

    assert waves(back) == [(ALL, ["rebuild.undo", "host.tidy"]), (["cp-1"], ["etcd.unstage"])]
    assert back.undone_run == "run-1"
    undo = step(back, "rebuild.undo").params
    assert (undo.keep, undo.cluster_name, undo.plan) == (keep, "prod", "rebuild-1")


# ---- what steps decide by ---------------------------------------------------------------------------------------


def facts(**changes):
    known = dict.fromkeys(("own", "set", "snapshot", "placed", "member", "ended", "kubelet_runs"), False)
    return {**known, "occupied": [], "processes": [], **changes}


BEGUN = {"0/cp-1/rebuild.bring": {}}


@pytest.mark.parametrize(
    ("now", "kind"),
    [
        (facts(), Needed),
        (facts(own=True), Needed),
        (facts(own=True, set=True), Needed),
        (facts(own=True, set=True, snapshot=True), Done),
        (facts(own=True, placed=True, snapshot=True), Done),
        (facts(own=True, placed=True, member=True), Done),
        (facts(occupied=["/etc/kubernetes/kubelet.conf"]), Blocked),
        (facts(processes=["etcd"]), Blocked),
        (facts(own=True, processes=["etcd"], set=True), Needed),  # its own
    ],
)
def test_upload_needs_a_fresh_machine_or_one_that_this_plan_claimed(plan, now, kind):
    assert isinstance(decision_of(UploadFiles(), now, step(plan, "rebuild.bring"), {}), kind)


@pytest.mark.parametrize(
    ("action", "doing", "now", "kind"),
    [
        ("rebuild.place", InstallFiles(), facts(own=True), Needed),
        ("rebuild.place", InstallFiles(), facts(own=True, placed=True), Done),
        ("rebuild.data", RestoreMemberData(), facts(own=True), Needed),
        ("rebuild.data", RestoreMemberData(), facts(member=True), Needed),  # somebody else's: its script refuses
        ("rebuild.data", RestoreMemberData(), facts(own=True, member=True), Done),
        ("rebuild.kubelet", StartKubelet(), facts(kubelet_runs=True), Needed),  # it tries, without settings
        ("rebuild.kubelet", StartKubelet(), facts(placed=True), Needed),
        ("rebuild.kubelet", StartKubelet(), facts(placed=True, kubelet_runs=True), Done),
        ("rebuild.finish", FinishRebuild(), facts(), Needed),
        ("rebuild.finish", FinishRebuild(), facts(ended=True), Done),
    ],
)
def test_steps_decide_by_the_state_of_the_machine(plan, action, doing, now, kind):
    assert isinstance(decision_of(doing, now, step(plan, action), BEGUN), kind)


def test_undo_skips_a_machine_that_the_plan_did_not_touch(plan):
    back = step(rebuild.undo("run-1", plan, past_until(plan, 2)), "rebuild.undo")

    assert isinstance(decision_of(UndoRebuild(), facts(), back, BEGUN), Done)
    assert "/var/lib/etcd.rebuilt-" in decision_of(UndoRebuild(), facts(own=True), back, BEGUN).why


@pytest.mark.parametrize(
    ("now", "why"),
    [
        ({"wrong": ["cp-1 is not Ready"], "silent": [], "heard": 1}, "cp-1 is not Ready"),
        ({"wrong": [], "silent": ["node-1"], "heard": 1}, "node-1"),
    ],
)
def test_kubelets_are_waited_for(plan, now, why):
    nodes_ = WaitForNodes(Tools(FakeClock()))

    decision = decision_of(nodes_, now, step(plan, "rebuild.nodes"), BEGUN)
    assert (type(decision), decision.again, why in decision.why) == (Needed, True, True)
    assert isinstance(decision_of(nodes_, now, step(plan, "rebuild.nodes"), {}), Needed)


def test_wait_is_done_when_all_kubelets_send_heartbeats(plan):
    now = {"wrong": [], "silent": [], "heard": 3}

    assert isinstance(decision_of(WaitForNodes(Tools(FakeClock())), now, step(plan, "rebuild.nodes"), BEGUN), Done)
