"""`node lost` and `node found`, on a cluster with hosts in memory."""

from types import SimpleNamespace

import pytest

from orchestrator.commands.node.lost.command import describe, etcd_advice, etcd_member, prepare, return_advice
from orchestrator.commands.node.lost.plan import mark_lost, return_to_service
from orchestrator.commands.node.lost.steps import WaitForFailover
from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.errors import GoalNotReached, Refused
from orchestrator.kube.model import CordonRecord, NodeCondition, Taint
from orchestrator.maintenance.drain.rules.fencing import OUT_OF_SERVICE
from tests.fakes.application import SiteApps
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.rancher import SERVER, lay_out
from tests.fakes.site_world import SiteWorld
from tests.fakes.terminal import on_terminal

APPLICATIONS = ("ReplicaSet default/web", "StatefulSet default/db")
UNREACHABLE = Taint("node.kubernetes.io/unreachable", "", "NoExecute")


@pytest.fixture
def world(tmp_path):
    return SiteWorld(tmp_path / "world")


@pytest.fixture
def dead(world):
    """`node-1` has had no power for some minutes."""
    world.machine("node-1").power_off()
    world.site.change_node("node-1", taints=(UNREACHABLE,), attached_volumes=("csi/one",))
    world.site.pass_time(300)
    return world


def plan(*, fenced=True, timeout_s=600.0):
    return mark_lost("node-1", fenced=fenced, applications=APPLICATIONS, timeout_s=timeout_s)


def app(world):
    """What a command reads with."""
    return SimpleNamespace(reader=world.site.reader(), clock=world.clock)


def taints(world):
    return world.site.nodes["node-1"].taints


def pods_on(world, node):
    return {p.name for p in world.site.pods.values() if p.node == node}


def come_back(world):
    world.machine("node-1").power_on()
    world.site.pass_time(30)


def test_pods_and_volumes_move_when_the_operator_says_that_the_power_is_off(dead):
    dead.start(plan())

    assert taints(dead) == (UNREACHABLE, OUT_OF_SERVICE)
    assert pods_on(dead, "node-1") == set()
    assert dead.site.nodes["node-1"].attached_volumes == ()
    assert all(w.ready == w.wanted for w in dead.site.reader().workloads() if w.kind != "DaemonSet")
    waited = " ".join(event.fields["why"] for event in dead.sink.events if event.name == "gate.waiting")
    assert "default/" in waited
    assert "csi/one" in waited


def test_running_machine_is_refused_even_with_fenced(world):
    decision = world.preview(plan())[0].decision

    assert isinstance(decision, Blocked)
    assert all(word in decision.why for word in ("node-1", "kubelet", "Ready"))
    assert "orchestrator drain node-1" in decision.remedy


def test_a_machine_that_starts_again_after_the_preview_is_left_alone(dead):
    come_back(dead)

    with pytest.raises(Refused, match="Ready"):
        dead.start(plan())
    assert taints(dead) == (UNREACHABLE,)


def test_unresponsive_machine_still_needs_fenced(dead):
    decision = dead.preview(plan(fenced=False))[0].decision

    assert isinstance(decision, Blocked)
    assert "orchestrator node lost node-1 --fenced" in decision.remedy


def test_node_that_is_already_out_of_service_needs_no_fenced(dead):
    dead.start(plan())

    again = [preview.decision for preview in dead.preview(plan(fenced=False))]

    assert all(isinstance(decision, Done) for decision in again)


def test_timeout_reports_what_has_not_moved_and_the_run_can_be_resumed(dead):
    dead.site.change_node("node-2", unschedulable=True)
    dead.site.change_node("cp-1", unschedulable=True)

    with pytest.raises(GoalNotReached, match=r"StatefulSet default/db .*1 of 2"):
        dead.start(plan(timeout_s=60.0))
    dead.site.change_node("node-2", unschedulable=False)
    dead.resume()

    assert dead.read().ended


@pytest.mark.parametrize("how", ["before", "after"])
def test_a_run_that_is_killed_around_the_taint_resumes(dead, how):
    with pytest.raises(Crash):
        dead.start(plan(), life=Life(Death("effect", 1, how)))
    dead.resume()

    assert OUT_OF_SERVICE in taints(dead)
    assert dead.read().ended


def test_a_node_that_has_not_returned_stays_out_of_service(dead):
    dead.start(plan())

    decision = dead.preview(return_to_service("node-1"))[0].decision

    assert isinstance(decision, Blocked)
    assert "Ready" in decision.why


def test_node_that_is_down_but_was_not_marked_lost_is_blocked(dead):
    assert isinstance(dead.preview(return_to_service("node-1"))[0].decision, Blocked)


def test_returned_node_loses_the_taint_once_its_old_pods_have_stopped(dead):
    dead.start(plan())
    come_back(dead)
    machine = dead.machine("node-1")
    machine.old_pods = {"default/db-0"}
    dead.site.after(20, machine.old_pods.clear)
    began = dead.clock.now()

    assert isinstance(dead.preview(return_to_service("node-1"))[0].decision, Needed)
    dead.start(return_to_service("node-1"), run="run-2")

    assert taints(dead) == (UNREACHABLE,)
    assert dead.clock.now() - began >= 20
    assert isinstance(dead.preview(return_to_service("node-1"))[0].decision, Done)


def test_a_machine_that_starts_is_waited_for_until_its_node_is_ready(dead):
    dead.start(plan())
    come_back(dead)
    why = NodeCondition("False", "KubeletNotReady", "cni plugin not initialized")
    dead.site.change_node("node-1", ready=False, ready_reason=why.reason, conditions={"Ready": why})
    dead.site.after(40, lambda: dead.site.change_node("node-1", ready=True, conditions={}))

    expected = dead.preview(return_to_service("node-1"))[0].decision
    dead.start(return_to_service("node-1"), run="run-2")

    assert isinstance(expected, Needed)
    assert "cni plugin not initialized" in expected.why
    assert taints(dead) == (UNREACHABLE,)


def test_a_node_whose_kubelet_is_behind_a_firewall_stays_out_of_service_until_the_rule_goes(dead):
    dead.start(plan())
    come_back(dead)
    faults = dead.machine("node-1").faults
    faults["network"] = "firewall"
    dead.site.after(40, faults.clear)
    began = dead.clock.now()

    dead.start(return_to_service("node-1"), run="run-2")

    waited = [event.fields["why"] for event in dead.sink.events if event.name == "gate.waiting"]
    assert any("10250" in why and "no route to host" in why for why in waited)
    assert dead.clock.now() - began >= 40
    assert taints(dead) == (UNREACHABLE,)


def test_node_that_keeps_its_old_pods_stays_out_of_service(dead):
    dead.start(plan())
    come_back(dead)
    dead.machine("node-1").old_pods = {"default/db-0"}

    with pytest.raises(GoalNotReached, match="default/db-0"):
        dead.start(return_to_service("node-1"), run="run-2")
    assert OUT_OF_SERVICE in taints(dead)


def test_a_cordon_of_somebody_else_survives(dead):
    dead.site.change_node("node-1", unschedulable=True)
    dead.start(plan())
    come_back(dead)

    dead.start(return_to_service("node-1"), run="run-2")

    assert dead.site.nodes["node-1"].unschedulable


def test_undo_has_the_same_checks_as_node_found(dead):
    dead.start(plan())

    with pytest.raises(Refused, match="Ready"):
        dead.undo()
    come_back(dead)
    dead.undo(by="release-2")

    assert taints(dead) == (UNREACHABLE,)


def test_undo_leaves_a_taint_that_was_there_before(dead):
    dead.site.set_taints("node-1", [OUT_OF_SERVICE])
    dead.start(plan())
    come_back(dead)

    dead.undo()

    assert taints(dead) == (OUT_OF_SERVICE,)


# ---- output ---------------------------------------------------------------------------------------------------------


def test_confirmation_of_node_lost(dead, kubeconfig, screen):
    dead.site.add_pod("default", "debug", "node-1")

    session = on_terminal("node", "lost", "node-1", "--fenced", make_app=SiteApps(dead.site, asks=True), typed="n\n")

    assert session.text == screen


def test_plan_waits_for_workloads_and_lists_pods_that_are_not_recreated(dead):
    dead.site.add_pod("default", "debug", "node-1")

    prepared = prepare(app(dead), "node-1", fenced=True, timeout_s=60.0)

    assert [each.pod.key for each in prepared.unmanaged_pods] == ["default/debug"]
    assert [step.params.applications for step in prepared.plan.steps_of(WaitForFailover.Params)] == [APPLICATIONS]


def test_only_a_control_plane_node_has_an_etcd_member_to_remove(world):
    world.site.change_pod("kube-system/etcd-cp-1", labels={"component": "etcd"})

    assert (etcd_member(app(world), "cp-1"), etcd_member(app(world), "node-1")) == ("cp-1", "")
    assert "orchestrator node remove cp-1 --accept NodeUnreachable" in etcd_advice(app(world), "cp-1")


@pytest.mark.parametrize("program", ["k3s", "rke2"])
def test_dead_k3s_or_rke2_agent_can_be_marked_lost(dead, program):
    lay_out(dead.site, program, SERVER)

    dead.start(plan())

    assert pods_on(dead, "node-1") == set()


def test_etcd_member_of_a_k3s_server_is_removed_with_its_node(world):
    lay_out(world.site, "k3s", SERVER)

    assert (etcd_member(app(world), "cp-1"), etcd_member(app(world), "node-1")) == ("cp-1", "")
    assert etcd_advice(app(world), "cp-1").endswith("kubectl delete node cp-1")


def test_machine_that_returns_during_the_run_gets_the_node_found_command(dead):
    before = return_advice(app(dead), "node-1")

    come_back(dead)

    assert before == []
    assert "orchestrator node found node-1" in return_advice(app(dead), "node-1")[0]


def test_a_node_that_has_returned_is_described_with_its_cordon(world):
    pods = len(pods_on(world, "node-1"))
    before = describe(app(world), "node-1")
    world.site.change_node("node-1", unschedulable=True, cordon=CordonRecord("bob@desk", "fan", "run-0", 0.0))

    after = describe(app(world), "node-1")
    assert (f"{pods} pods" in before, "uncordon" in before) == (True, False)
    assert all(word in after for word in ("bob@desk", "fan", "orchestrator uncordon node-1"))
