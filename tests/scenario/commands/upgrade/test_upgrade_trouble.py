"""Upgrades on a cluster with hosts in memory that meet faults, and people who act in between."""

from types import SimpleNamespace

import pytest

from orchestrator.cluster.client import FRESH_S
from orchestrator.engine.stopping import Stop
from orchestrator.errors import (
    CommandFailed,
    CommandTimedOut,
    CommandVanished,
    HostError,
    Interrupted,
    Locked,
    OrchestratorError,
    Refused,
)
from orchestrator.kube.model import Toleration
from tests.fakes.crash import Crash
from tests.fakes.mentions import Mentions
from tests.fakes.site_world import At, SiteWorld

TO = "1.37.2"


@pytest.fixture
def root(tmp_path):
    return tmp_path / "world"


def killed_after(world, plan, what):
    """The world after a run that died right after an effect."""
    with pytest.raises(Crash):
        world.start(plan, life=At(what))


# ---- what fails -------------------------------------------------------------------------------------------------


def stopped(world, kind, plan=None, **how):
    """Return the error of a run that fails."""
    with pytest.raises(kind) as raised:
        world.start(plan or world.upgrade(TO), **how)
    assert world.site.rules.broken == []
    return raised.value


def fixed_after(world, node, fault):
    """Have kubeadm fail on a node and stop the run, then remove the fault."""
    world.machine(node).faults["kubeadm"] = fault
    stopped(world, CommandFailed)
    world.machine(node).faults.clear()


def test_failed_kubeadm_stops_the_run_and_reports_the_state(root):
    world = SiteWorld(root)
    world.machine("cp-1").faults["kubeadm"] = "fails"

    err = stopped(world, CommandFailed)

    assert str(err) == Mentions("cp-1", "kubeadm upgrade apply", "exit code 1")
    assert "static Pod hash did not change" in str(err)
    assert str(err) == Mentions("kube-controller-manager.yaml", "except etcd.yaml")
    assert str(err).count("kubeadm-backup-manifests-2026-11-23") == 1
    assert "error execution" not in str(err)
    assert str(err) == Mentions("etcd v3.7.0", "kube-apiserver v1.36.3")
    assert "resume" in err.remedy
    assert "orchestrator upgrade rollback cp-1" in err.remedy
    assert err.remedy == Mentions("undo run-1 --abandon", "start again")
    assert set(world.order("cordon")) == set()


def test_a_kubeadm_that_is_killed_does_not_give_its_warnings_as_the_reason(root):
    world = SiteWorld(root)
    world.machine("cp-1").faults["kubeadm"] = "killed late"

    err = stopped(world, CommandFailed)

    assert "137: Killed\n" in str(err)


def test_run_resumes_after_kubeadm_is_fixed(root):
    world = SiteWorld(root)
    world.machine("cp-1").faults["kubeadm"] = "fails"
    stopped(world, CommandFailed)

    with pytest.raises(CommandFailed):
        world.resume()
    world.machine("cp-1").faults.clear()
    world.resume()

    assert world.shortcomings(TO) == []
    assert world.started("cp-1").count("kubeadm.upgrade") == 3


@pytest.mark.lab_full
@pytest.mark.parametrize("node", ["cp-2", "node-1"])
def test_a_kubeadm_that_fails_in_its_last_phase_is_run_again(root, node):
    """Its static pods are new by then: that alone does not make it done."""
    world = SiteWorld(root, planes=3, workers=1)
    fixed_after(world, node, "fails late")

    world.resume()

    assert world.shortcomings(TO) == []
    assert world.started(node).count("kubeadm.upgrade") == 2


def test_a_pod_that_tolerates_the_cordon_holds_up_no_upgrade(root):
    """As the operators of Cilium and Calico: the scheduler may place the next one on the node that is drained."""
    world = SiteWorld(root)
    node, everything = "node-1", (Toleration("", "Exists", "", ""),)
    world.site.change_node(node, labels={**world.site.nodes[node].labels, "preferred": ""})
    world.site.add_controller("ReplicaSet", "calico", "operator", 1, on=(node,), tolerations=everything)

    world.start(world.upgrade(TO))

    assert world.shortcomings(TO) == []
    assert world.effects.count(("evict", "calico/operator-1")) == 1
    assert world.site.pods["calico/operator-2"].node == node


@pytest.mark.slow
def test_node_is_not_drained_while_kubeadm_is_running(root):
    """The process dies while it runs, and comes back when the static pods are new, but kubeadm has more to do."""
    world = SiteWorld(root, planes=3, workers=1)
    plan, machine = world.upgrade(TO), world.machine("cp-3")
    kubeadm = next(s.id for s in plan.steps() if (s.action, s.node) == ("kubeadm.upgrade", "cp-3"))
    killed_after(world, plan, ("start", "cp-3", kubeadm))
    world.cluster.pass_time(35.0)
    assert (machine.working("kubeadm"), machine.components["kube-scheduler"]) == (True, TO)
    at_work = []

    world.resume(life=At(("cordon", "cp-3"), lambda: at_work.append(machine.working("kubeadm"))))

    assert at_work == [False]
    assert world.shortcomings(TO) == []


def test_hanging_kubeadm_times_out_and_the_state_is_reported(root):
    world = SiteWorld(root)
    world.machine("cp-1").faults["kubeadm"] = "hangs"

    err = stopped(world, CommandTimedOut)

    reported = "\n".join(err.__notes__)
    assert reported == Mentions("30m", "--kubeadm-timeout")
    assert "etcd.yaml, kube-apiserver.yaml, kube-controller-manager.yaml" in reported
    assert "kube-controller-manager v1.36.3 (manifest v1.37.2)" in reported
    world.machine("cp-1").faults.clear()
    world.resume()
    assert world.shortcomings(TO) == []


@pytest.mark.lab_full
@pytest.mark.parametrize("fault", ["refuses", "lock", "disk"])
@pytest.mark.parametrize(("node", "step"), [("cp-1", "packages.install"), ("node-1", "kubelet.upgrade")])
def test_failed_apt_stops_the_run_restores_holds_and_can_be_resumed(root, fault, node, step):
    world = SiteWorld(root)
    machine = world.machine(node)
    before = next(s.id for s in world.upgrade(TO).steps() if (s.action, s.node) == (step, node))
    begins = ("move", node) if step == "packages.install" else ("start", node, before.replace(step, "kubeadm.upgrade"))
    life = At(begins, lambda: machine.faults.update(apt=fault))

    err = stopped(world, CommandFailed, life=life)

    words = {"refuses": "not signed", "lock": "Could not get lock", "disk": "No space left on device"}
    assert words[fault] in str(err)
    assert str(err).startswith(f"{node}: ")
    assert all(p.held for p in machine.packages.values())
    assert machine.running == "1.36.3"
    machine.faults.clear()
    world.resume()
    assert world.shortcomings(TO) == []


@pytest.mark.slow
def test_hanging_apt_times_out_restores_holds_and_can_be_resumed(root):
    world = SiteWorld(root)
    machine = world.machine("node-1")
    life = At(("evict", "default/web-1"), lambda: machine.faults.update(apt="hangs"))

    err = stopped(world, CommandTimedOut, life=life)

    assert "resume" in err.remedy
    assert all(p.held for p in machine.packages.values())
    machine.faults.clear()
    world.resume()
    assert world.shortcomings(TO) == []


def test_step_is_repeated_after_a_power_cut(root):
    world = SiteWorld(root)
    machine = world.machine("node-1")

    def power_cut():
        world.cluster.after(3.5, machine.power_off)
        world.cluster.after(60.0, machine.power_on)

    err = stopped(world, CommandVanished, life=At(("start", "node-1", "3/node-1/kubelet.upgrade"), power_cut))

    assert "node-1" in str(err)
    assert "resume" in err.remedy
    assert not machine.packages["kubelet"].held
    world.resume()
    assert world.shortcomings(TO) == []
    assert machine.started["upgrade-1", "3/node-1/kubelet.upgrade"] == 2


@pytest.mark.parametrize("step", ["2/node-1/packages.install", "3/node-1/kubelet.upgrade"])
def test_undo_restores_holds_lost_in_a_power_cut(root, step):
    world = SiteWorld(root)
    machine = world.machine("node-1")
    life = At(("start", "node-1", step), lambda: world.cluster.after(3.5, machine.power_off))
    stopped(world, HostError, life=life)
    assert not all(p.held for p in machine.packages.values())

    with pytest.raises(HostError, match="node-1"):
        world.undo()
    cordons = world.site.cordons()
    machine.power_on()
    world.cluster.pass_time(10)
    world.resume("release-1")

    assert not any(cordons.values())  # also while the host was down
    assert all(p.held for p in machine.packages.values())


@pytest.mark.slow
def test_power_cut_during_kubeadm_is_reported_and_can_be_resumed(root):
    world = SiteWorld(root, planes=3, workers=1)
    machine = world.machine("cp-2")

    def power_cut():
        world.cluster.after(15.0, machine.power_off)
        world.cluster.after(20.0, machine.power_on)

    err = stopped(world, CommandVanished, life=At(("start", "cp-2", "1/cp-2/kubeadm.upgrade"), power_cut))

    assert err.__notes__[0] == Mentions("etcd.yaml, kube-apiserver.yaml", "not restore", "v1.37.2", "v1.36.3")
    assert "resume" in err.remedy
    world.resume()
    assert world.shortcomings(TO) == []


@pytest.mark.slow
def test_unreachable_host_stops_the_run_before_other_nodes(root):
    world = SiteWorld(root)
    machine = world.machine("node-1")
    life = At(("cordon", "node-1"), machine.power_off)

    err = stopped(world, HostError, life=life)

    assert "node-1" in str(err)
    assert world.site.nodes["node-2"].unschedulable is False
    machine.power_on()
    world.cluster.pass_time(10)
    world.resume()
    assert world.shortcomings(TO) == []


@pytest.mark.parametrize("step", ["2/node-1/packages.install", "3/node-1/kubeadm.upgrade", "3/node-1/kubelet.upgrade"])
def test_network_outage_neither_kills_nor_repeats_a_command(root, step):
    world = SiteWorld(root)
    machine = world.machine("node-1")

    def cut():
        machine.cut = True
        world.cluster.after(60.0, lambda: setattr(machine, "cut", False))

    world.start(world.upgrade(TO), life=At(("start", "node-1", step), cut))

    assert world.shortcomings(TO) == []
    assert set(machine.started.values()) == {1}


# ---- etcd -----------------------------------------------------------------------------------------------------------

LOST = ("cp-1", "1 of 3")


def lose_during(world, node, for_s):
    """The member of the first control plane is lost when that node was just cordoned."""

    def lose():
        world.machine("cp-1").gone(["etcd"], 0.0, for_s)
        world.cluster.pass_time(FRESH_S)

    return At(("cordon", node), lose)


@pytest.mark.parametrize("node", ["cp-2", "cp-3"])
@pytest.mark.slow
def test_etcd_member_lost_before_a_resume_blocks_kubeadm(root, node):
    """The gate before that node was passed before."""
    world = SiteWorld(root, planes=3, workers=1)
    fixed_after(world, node, "fails")
    world.cluster.pass_time(60)
    world.machine("cp-1").gone(["etcd"], 0.0, 3600.0)
    began = len(world.effects)

    with pytest.raises(Refused) as raised:
        world.resume()
    assert str(raised.value) == Mentions(node, *LOST)
    assert "etcd replace-member" in raised.value.remedy
    assert [effect for effect in world.effects[began:] if effect[0] == "start"] == []
    world.cluster.pass_time(3600)
    world.resume()

    assert world.site.rules.broken == []
    assert world.shortcomings(TO) == []


@pytest.mark.slow
def test_a_member_that_is_lost_during_a_drain_keeps_the_kubelet_from_being_replaced(root):
    world = SiteWorld(root, planes=3, workers=1)

    err = stopped(world, Refused, life=lose_during(world, "cp-2", 3600.0))

    assert str(err) == Mentions("cp-2", *LOST)
    assert world.machine("cp-2").packages["kubelet"].version == "1.36.3"
    world.cluster.pass_time(3600)
    world.resume()
    assert world.shortcomings(TO) == []


@pytest.mark.lab_full
def test_brief_etcd_member_outage_is_waited_for(root):
    world = SiteWorld(root, planes=3, workers=1)

    world.start(world.upgrade(TO), life=lose_during(world, "cp-2", 20.0))

    assert world.site.rules.broken == []
    assert world.shortcomings(TO) == []


def test_stop_request_interrupts_the_wait_for_quorum(root):
    world = SiteWorld(root, planes=3, workers=1)
    stop, waits = Stop(), []

    def emit(event):
        if event.name == "gate.waiting" and "1 of 3" in event.fields["why"]:
            waits.append(event)
            stop.request()

    with pytest.raises(Interrupted):
        world.start(
            world.upgrade(TO), life=lose_during(world, "cp-2", 3600.0), stop=stop, sink=SimpleNamespace(emit=emit)
        )

    assert len(waits) == 1
    assert world.machine("cp-2").packages["kubelet"].version == "1.36.3"


@pytest.mark.lab_full
def test_lost_control_plane_node_counts_as_a_lost_member(root):
    world = SiteWorld(root, planes=3, workers=1)

    def lose():
        world.machine("cp-1").power_off()
        world.cluster.pass_time(FRESH_S)

    err = stopped(world, Refused, life=At(("cordon", "cp-2"), lose))

    assert str(err) == Mentions("cp-2", *LOST)
    world.machine("cp-1").power_on()
    world.cluster.pass_time(120)
    world.resume()
    assert world.shortcomings(TO) == []


@pytest.mark.slow
def test_no_member_is_restarted_if_none_responds(root):
    world = SiteWorld(root, planes=3, workers=1)

    def silence():
        for machine in world.site.planes():
            machine.faults["etcd"] = "mute"
        world.cluster.pass_time(FRESH_S)

    err = stopped(world, Refused, life=At(("cordon", "cp-2"), silence))

    assert str(err) == Mentions("cp-2", "no etcd member")
    for machine in world.site.planes():
        machine.faults.clear()
    world.resume()
    assert world.shortcomings(TO) == []


# ---- people -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("effect", "time"), [(("cordon", "node-1"), 1), (("evict",), 2)])
def test_a_node_that_somebody_uncordons_in_the_middle_is_never_upgraded_undrained(root, effect, time):
    """The run stops; resuming it cordons and drains again."""
    world = SiteWorld(root)
    life = At(effect, lambda: world.uncordon("node-1"), time=time)

    err = stopped(world, OrchestratorError, life=life)

    assert str(err) == Mentions("node-1", "cordon")
    assert world.machine("node-1").packages["kubelet"].version == "1.36.3"
    world.resume()
    assert world.shortcomings(TO) == []


def test_a_node_that_was_uncordoned_while_the_run_was_dead_is_drained_again(root):
    world = SiteWorld(root)
    killed_after(world, world.upgrade(TO), ("evict",))
    world.cluster.pass_time(60)
    with pytest.raises(Crash):
        world.resume(life=At(("evict",)))
    world.uncordon("node-1")
    world.cluster.add_controller("ReplicaSet", "default", "late", 1, on=("node-1",))
    world.cluster.pass_time(30)

    world.resume()

    assert world.shortcomings(TO) == []
    assert world.effects.count(("cordon", "node-1")) == 2


def test_second_run_is_refused_while_the_first_is_running(root):
    world = SiteWorld(root)
    refusals = []

    def another():
        effects, writer = list(world.effects), world.writer
        life = world.leases.life
        with pytest.raises(Locked) as raised:
            world.start(world.upgrade(TO, name="upgrade-2"), run="run-2", holder="bob@desk")
        refusals.append(str(raised.value))
        assert world.effects == effects
        world.writer, world.leases.life = writer, life

    world.start(world.upgrade(TO), life=At(("start", "cp-1", "2/cp-1/kubeadm.upgrade"), another))

    assert world.shortcomings(TO) == []
    assert len(refusals) == 1
    assert refusals[0] == Mentions("ann@laptop", "run-1")


def test_a_repository_that_lacks_the_version_on_one_node_stops_the_run_before_anything_is_touched(root):
    world = SiteWorld(root)
    world.machine("node-2").offers["1.37"] = ("1.37.1",)
    before = {name: m.packages for name, m in world.site.machines.items()}

    err = stopped(world, CommandFailed)

    assert str(err).startswith("node-2: ")
    assert world.order("cordon", "move") == []
    assert {name: m.packages for name, m in world.site.machines.items()} == before
    world.machine("node-2").offers["1.37"] = ("1.37.2",)
    world.resume()
    assert world.shortcomings(TO) == []


def test_a_repository_that_loses_the_version_later_stops_the_run_with_no_node_out_of_service(root):
    """The next worker is made ready while this one is worked at, which comes to its end all the same."""
    world = SiteWorld(root)
    offered = world.machine("node-2").offers["1.37"]
    life = At(("start", "cp-1", "2/cp-1/kubeadm.upgrade"), lambda: world.machine("node-2").offers.update({"1.37": ()}))

    err = stopped(world, CommandFailed, life=life)
    assert str(err).startswith("node-2: ")
    assert {node for effect, node, *_ in world.effects if effect == "cordon"} <= {"cp-1", "node-1"}
    assert not [node.name for node in world.cluster.nodes.values() if node.unschedulable]

    world.machine("node-2").offers["1.37"] = offered
    world.resume()
    assert world.shortcomings(TO) == []


def test_downloaded_version_may_disappear_from_the_repository(root):
    world = SiteWorld(root)
    life = At(("cordon", "node-2"), lambda: world.machine("node-2").offers.update({"1.37": ()}))

    world.start(world.upgrade(TO), life=life)

    assert world.shortcomings(TO) == []


def test_static_pod_reverted_during_the_run_is_upgraded_again(root):
    """Progress is probed, not remembered: neither by the run nor by the command that succeeded."""
    world = SiteWorld(root, workers=1)
    machine = world.machine("cp-1")
    killed_after(world, world.upgrade(TO), ("start", "cp-1", "2/cp-1/kubeadm.upgrade"))
    world.cluster.pass_time(200)
    machine.manifests["kube-scheduler"] = machine.components["kube-scheduler"] = "1.36.3"

    world.resume()

    assert world.shortcomings(TO) == []


def test_a_hold_that_somebody_takes_away_in_the_middle_is_put_back(root):
    world = SiteWorld(root, workers=1)
    machine = world.machine("node-1")
    killed_after(world, world.upgrade(TO), ("start", "node-1", "3/node-1/kubelet.upgrade"))
    world.cluster.pass_time(200)
    machine.packages["kubelet"].held = False

    world.resume()

    assert world.shortcomings(TO) == []
