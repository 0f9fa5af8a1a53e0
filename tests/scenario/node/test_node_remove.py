"""Nodes removed for good: undisturbed, killed at any point, released, and refused."""

from contextlib import suppress
from types import SimpleNamespace

import msgspec
import pytest

from orchestrator.cluster.facts.kubeadm import control_plane_endpoint
from orchestrator.engine.plan import Done
from orchestrator.errors import CommandFailed, Refused
from orchestrator.node.lost.facts import OUT_OF_SERVICE
from orchestrator.node.remove import command as removals
from orchestrator.node.remove.plan import RemoveRequest
from orchestrator.steps.release import undo as plan_release
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.matrix import sample
from tests.fakes.removing import ShrinkingWorld
from tests.fakes.site_world import At
from tests.fakes.world import FLAGS

REQUEST = RemoveRequest("ann@laptop", FLAGS, 600.0)


@pytest.fixture
def world(tmp_path):
    return ShrinkingWorld(tmp_path, planes=3, workers=3, max_unavailable=9)


def prepare(world, *names, unreachable=False, server="https://api.example.org:6443", request=REQUEST):
    app = SimpleNamespace(
        reader=world.site.reader(),
        machines=SimpleNamespace(add_nodes=lambda _: None),
        clock=world.clock,
        session=SimpleNamespace(server=server),
    )
    return removals.prepare(app, names, request, lambda _: None, unreachable=unreachable)


def test_a_worker_is_drained_reset_and_deleted(world):
    world.start(prepare(world, "node-2").plan)

    assert world.shortcomings("node-2") == []
    assert world.order("start", "delete_node") == ["node-2"]


def test_volumes_are_waited_for_and_those_that_stay_do_not_hold_the_removal_up(world):
    world.site.change_node("node-1", attached_volumes=("csi^a",))
    world.site.change_node("node-2", attached_volumes=("csi^b",))
    world.site.after(60, lambda: world.site.change_node("node-1", attached_volumes=()))

    world.start(prepare(world, "node-1", "node-2").plan)

    assert world.shortcomings("node-1", "node-2") == []
    done = [event.fields["why"] for event in world.sink.events if event.fields.get("action") == "remove.detach"]
    assert done[-1] == "attached: csi^b; the reset unmounts them"
    assert "no volume is attached" in done


def test_the_leader_gives_its_place_away_before_its_member_is_removed(world):
    prepared = prepare(world, "cp-1")
    world.start(prepared.plan)

    assert world.shortcomings("cp-1") == []
    on_the_way = [of[:3] for of in world.effects if of[0] in {"etcdctl", "stop"}]
    assert on_the_way == [("etcdctl", "move-leader", "2"), ("stop", "cp-1"), ("etcdctl", "member", "remove")]
    assert prepared.warnings == ("etcd will have 2 members (cp-2, cp-3): if one fails, the API is down",)


def test_two_of_three_control_planes_are_removed_one_after_another(world):
    world.start(prepare(world, "cp-1", "cp-2").plan)

    assert world.shortcomings("cp-1", "cp-2") == []


POINTS = [("effect", number, how) for number in range(1, 12) for how in ("before", "after")]


@pytest.mark.matrix
@pytest.mark.parametrize("point", sample(POINTS, kind=lambda point: point[1] // 3))
def test_killed_at_any_effect_it_is_resumed_to_the_same_end(world, point):
    plan = prepare(world, "cp-1").plan
    with suppress(Crash):
        world.start(plan, life=Life(Death(*point)))
    world.resume()

    assert world.shortcomings("cp-1") == []


def test_a_new_run_completes_what_a_killed_one_began(world):
    plan = prepare(world, "cp-1").plan
    with pytest.raises(Crash):
        world.start(plan, life=At(("etcdctl", "member")))
    world.clock.sleep(60)

    world.start(prepare(world, "cp-1").plan, run="run-2")

    assert world.shortcomings("cp-1") == []


def test_a_release_uncordons_the_nodes_that_are_whole_and_names_the_others(world):
    plan = prepare(world, "node-1", "cp-1", "node-2").plan
    with pytest.raises(Crash):
        world.start(plan, life=At(("etcdctl", "member")))

    known = world.read()
    back = plan_release("run-1", known.plan, known.previous)
    told = {p.step.node: p.decision for p in world.preview(back)}
    world.clock.sleep(60)
    world.start(back, run="release-1")

    assert told["node-1"] == Done("cannot be undone: it has left the cluster; `orchestrator node add` joins a host")
    assert told["cp-1"] == Done(
        "cannot be undone: its member of etcd was removed; `orchestrator node remove cp-1` completes that"
    )
    assert [name for name, owner in world.site.cordons().items() if owner] == ["cp-1"]


def test_a_release_starts_the_api_server_of_a_control_plane_again_that_has_not_left_etcd(world):
    plan = prepare(world, "cp-1").plan
    with pytest.raises(Crash):
        world.start(plan, life=At(("stop", "cp-1")))
    stopped = not world.machine("cp-1").up("kube-apiserver")

    known = world.read()
    world.clock.sleep(60)
    world.start(plan_release("run-1", known.plan, known.previous), run="release-1")

    assert stopped
    assert world.machine("cp-1").up("kube-apiserver")
    assert world.site.cordons()["cp-1"] is None
    assert "cp-1" in world.site.members.values()


def test_a_reset_that_fails_leaves_the_node_object_and_can_be_repeated(world):
    world.site.reset_rc = 1
    plan = prepare(world, "node-2").plan

    with pytest.raises(CommandFailed, match="the container runtime does not answer"):
        world.start(plan)
    assert "node-2" in world.site.nodes

    world.site.reset_rc = 0
    world.resume()
    assert world.shortcomings("node-2") == []


def test_a_host_that_was_reset_is_not_whole_for_a_release(world):
    with pytest.raises(Crash):
        world.start(prepare(world, "node-2").plan, life=At(("start", "node-2")))

    known = world.read()
    [preview] = world.preview(plan_release("run-1", known.plan, known.previous))

    assert "its host was reset" in preview.decision.why


@pytest.mark.parametrize("external", [True, False])
def test_a_resumed_run_keeps_the_last_api_server_that_works(world, external):
    world.site.external = external
    with pytest.raises(Crash):
        world.start(prepare(world, "cp-1").plan, life=Life(Death("effect", 1, "after")))
    for name in ("cp-2", "cp-3"):
        world.machine(name).gone(("kube-apiserver",), 0.0, 1e6)

    with pytest.raises(Refused, match="no API server that works would be left: cp-2: "):
        world.resume()

    assert world.machine("cp-1").up("kube-apiserver")
    assert "cp-1" in world.site.members.values()


# ---- refused --------------------------------------------------------------------------------------------------------


def test_the_last_control_plane_stays(world):
    with pytest.raises(Refused, match="no control plane would be left"):
        prepare(world, "cp-1", "cp-2", "cp-3")


def test_a_member_that_the_others_need_stays(world):
    world.machine("cp-2").power_off()

    with pytest.raises(Refused, match="cp-1 cannot leave etcd: member cp-2 does not answer"):
        prepare(world, "cp-1")


def test_a_control_plane_stays_while_no_other_api_server_works(world):
    for name in ("cp-2", "cp-3"):
        world.machine(name).gone(("kube-apiserver",), 0.0, 1e6)

    with pytest.raises(Refused, match="no API server that works would be left"):
        prepare(world, "cp-1")


def test_the_control_plane_that_this_machine_talks_to_stays(world):
    with pytest.raises(Refused, match="uses the API server of cp-1, which is removed"):
        prepare(world, "cp-1", server="https://cp-1:6443")


def test_a_node_whose_pods_fit_nowhere_stays(world):
    for name in ("cp-1", "cp-2", "cp-3"):
        world.site.change_node(name, unschedulable=True)

    with pytest.raises(Refused, match="no other node takes"):
        prepare(world, "node-1", "node-2", "node-3")


@pytest.mark.parametrize("despite", [("never",), ("default/web", "default/db")])
def test_pods_that_fit_nowhere_can_be_accepted(world, despite):
    for name in ("cp-1", "cp-2", "cp-3"):
        world.site.change_node(name, unschedulable=True)
    request = RemoveRequest("ann@laptop", msgspec.structs.replace(FLAGS, despite=despite), 600.0)

    prepared = prepare(world, "node-1", "node-2", "node-3", request=request)

    assert prepared.plan.nodes() == ("node-1", "node-2", "node-3")


def test_a_node_of_another_tool_stays(world):
    world.site.without_kubeadm.add("node-1")

    with pytest.raises(Refused, match="node-1 has no kubeadm"):
        prepare(world, "node-1")


# ---- hosts that do not answer ---------------------------------------------------------------------------------------


def test_a_host_that_does_not_answer_is_refused_with_what_helps(world):
    world.machine("cp-3").power_off()

    with pytest.raises(Refused, match="the host of cp-3 does not answer") as refused:
        prepare(world, "cp-3")

    assert "orchestrator node lost cp-3" in refused.value.remedy
    assert refused.value.with_flags == ("--unreachable",)


def test_of_a_host_that_is_gone_the_member_and_the_node_are_removed(world):
    world.machine("cp-1").power_off()
    world.site.leader = "cp-2"

    world.start(prepare(world, "cp-1", unreachable=True).plan)

    assert world.shortcomings("cp-1") == ["cp-1 was not reset"]


def test_a_host_that_answers_is_not_taken_for_gone(world):
    with pytest.raises(Refused, match="the host of node-1 answers"):
        prepare(world, "node-1", unreachable=True)


def test_a_node_whose_kubelet_reports_is_not_taken_for_gone(world):
    world.machine("node-1").cut = True

    with pytest.raises(Refused, match="node-1 is up: its kubelet reports"):
        prepare(world, "node-1", unreachable=True)


def test_a_silent_host_whose_pods_were_not_given_up_is_refused_because_it_may_run_on(world):
    world.machine("node-1").power_off()

    with pytest.raises(Refused, match=r"node-1 may still run, and its \d pods would start a second time") as refused:
        prepare(world, "node-1", unreachable=True)

    assert "orchestrator node lost node-1 --fenced" in refused.value.remedy


def test_a_silent_host_that_was_given_up_can_be_removed(world):
    world.machine("node-1").power_off()
    world.site.change_node("node-1", taints=(OUT_OF_SERVICE,))

    world.start(prepare(world, "node-1", unreachable=True).plan)

    assert world.shortcomings("node-1") == ["node-1 was not reset"]


def test_an_api_server_that_kubelets_still_use_stays_whatever_the_configuration_says(world):
    world.site.server = "cp-1"

    with pytest.raises(Refused, match="5 kubelets would lose the API, which is cp-1 for them: cp-2, cp-3, node-1"):
        prepare(world, "cp-1")


@pytest.mark.parametrize(
    ("written", "host"),
    [("api:6443", "api"), ("api", "api"), ("'[fd00::10]:6443'", "fd00::10"), ("fd00::10", "fd00::10")],
)
def test_the_shared_address_is_read_with_and_without_a_port(written, host):
    assert control_plane_endpoint(f"controlPlaneEndpoint: {written}") == host
