"""`node remove`: undisturbed, killed at any point, undone, and refused."""

from contextlib import suppress
from types import SimpleNamespace

import msgspec
import pytest

from orchestrator.cluster.facts.kubeadm import control_plane_endpoint
from orchestrator.engine.plan import Done
from orchestrator.errors import CommandFailed, FactUnreadable, Refused
from orchestrator.maintenance.drain.rules.fencing import OUT_OF_SERVICE
from orchestrator.maintenance.nodes.membership.remove import command as removals
from orchestrator.maintenance.nodes.membership.remove import steps as removal_steps
from orchestrator.maintenance.nodes.membership.remove.plan import RemoveRequest
from orchestrator.maintenance.runs.undo import plan_undo
from tests.fakes.application import SiteApps
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.matrix import sample
from tests.fakes.refusals import refused_by
from tests.fakes.site_world import At, SiteWorld
from tests.fakes.stage import Stage
from tests.fakes.terminal import on_terminal
from tests.fakes.world import FLAGS

REQUEST = RemoveRequest("ann@laptop", FLAGS, 600.0)


@pytest.fixture
def world(tmp_path):
    return SiteWorld(tmp_path, planes=3, workers=3, max_unavailable=9)


def prepare(world, *names, unreachable=False, server="https://api.example.org:6443", request=REQUEST):
    app = SimpleNamespace(
        reader=world.site.reader(),
        machines=SimpleNamespace(add_nodes=lambda _: None),
        clock=world.clock,
        session=SimpleNamespace(server=server),
    )
    return removals.prepare(app, names, request, lambda _: None, unreachable=unreachable)


def shortcomings(world, *removed):
    """Return everything that is wrong after exactly these nodes should have been removed."""
    found = world.shortcomings(None)
    if sorted(world.site.spares) != sorted(removed):
        found.append(f"removed: {sorted(world.site.spares)}")
    return found + [f"{name} was not reset" for name, host in world.site.spares.items() if not host.joining.clean]


def test_a_worker_is_drained_reset_and_deleted(world):
    world.start(prepare(world, "node-2").plan)

    assert shortcomings(world, "node-2") == []
    assert world.order("start", "delete_node") == ["node-2"]


def test_removal_waits_for_volumes_but_not_forever(world):
    world.site.change_node("node-1", attached_volumes=("csi^a",))
    world.site.change_node("node-2", attached_volumes=("csi^b",))
    world.site.after(60, lambda: world.site.change_node("node-1", attached_volumes=()))

    world.start(prepare(world, "node-1", "node-2").plan)

    assert shortcomings(world, "node-1", "node-2") == []
    done = [event.fields["why"] for event in world.sink.events if event.fields.get("action") == "remove.detach"]
    assert "csi^b" in done[-1]
    detached = [e for e in world.sink.events if e.name == "step.finished" and e.fields["action"] == "remove.detach"]
    assert ["csi^" in event.fields["why"] for event in detached] == [False, True]


def test_leadership_is_transferred_before_the_member_is_removed(world):
    prepared = prepare(world, "cp-1")
    world.start(prepared.plan)

    assert shortcomings(world, "cp-1") == []
    on_the_way = [of[:3] for of in world.effects if of[0] in {"etcdctl", "stop_api_server"}]
    assert on_the_way == [("etcdctl", "move-leader", "2"), ("stop_api_server", "cp-1"), ("etcdctl", "member", "remove")]
    assert ["cp-2, cp-3" in warning for warning in prepared.warnings] == [True]


def test_two_of_three_control_plane_nodes_are_removed_one_after_another(world):
    world.start(prepare(world, "cp-1", "cp-2").plan)

    assert shortcomings(world, "cp-1", "cp-2") == []


POINTS = [("effect", number, how) for number in range(1, 12) for how in ("before", "after")]


@pytest.mark.matrix
@pytest.mark.parametrize("point", sample(POINTS, kind=lambda point: point[1] // 3))
def test_run_killed_at_any_point_resumes_to_the_same_result(world, point):
    plan = prepare(world, "cp-1").plan
    with suppress(Crash):
        world.start(plan, life=Life(Death(*point)))
    world.resume()

    assert shortcomings(world, "cp-1") == []


def test_a_new_run_completes_what_a_killed_one_began(world):
    plan = prepare(world, "cp-1").plan
    with pytest.raises(Crash):
        world.start(plan, life=At(("etcdctl", "member")))
    world.clock.sleep(60)

    world.start(prepare(world, "cp-1").plan, run="run-2")

    assert shortcomings(world, "cp-1") == []


def test_undo_uncordons_intact_nodes_and_reports_the_others(world):
    plan = prepare(world, "node-1", "cp-1", "node-2").plan
    with pytest.raises(Crash):
        world.start(plan, life=At(("etcdctl", "member")))

    known = world.read()
    back = plan_undo("run-1", known.plan, known.history)
    reported = {p.step.node: p.decision for p in world.preview(back)}
    world.clock.sleep(60)
    world.start(back, run="release-1")

    assert all(isinstance(reported[name], Done) for name in ("node-1", "cp-1"))
    assert "orchestrator node add" in reported["node-1"].why
    assert "orchestrator node remove cp-1" in reported["cp-1"].why
    assert [name for name, owner in world.site.cordons().items() if owner] == ["cp-1"]


def test_undo_restarts_the_api_server_of_a_node_that_has_not_left_etcd(world):
    plan = prepare(world, "cp-1").plan
    with pytest.raises(Crash):
        world.start(plan, life=At(("stop_api_server", "cp-1")))
    stopped = not world.machine("cp-1").up("kube-apiserver")

    known = world.read()
    world.clock.sleep(60)
    world.start(plan_undo("run-1", known.plan, known.history), run="release-1")

    assert stopped
    assert world.machine("cp-1").up("kube-apiserver")
    assert world.site.cordons()["cp-1"] is None
    assert "cp-1" in world.site.members.names()


def test_undo_does_not_mistake_an_unresponsive_etcd_for_a_removed_member(world):
    with pytest.raises(Crash):
        world.start(prepare(world, "cp-1").plan, life=At(("stop_api_server", "cp-1")))
    known = world.read()
    world.clock.sleep(60)
    [step] = plan_undo("run-1", known.plan, known.history).steps_of(removal_steps.ReturnNode.Params)
    for name in ("cp-2", "cp-3"):
        world.machine(name).gone(("etcd",), 0.0, 1e6)

    with pytest.raises(FactUnreadable, match="no other member responds"):
        removal_steps.ReturnNode().probe(world.site.reader(), step)


def test_a_reset_that_fails_leaves_the_node_object_and_can_be_repeated(world):
    world.machine("node-2").joining.reset_error = "error: the container runtime does not answer"
    plan = prepare(world, "node-2").plan

    with pytest.raises(CommandFailed, match="the container runtime does not answer"):
        world.start(plan)
    assert "node-2" in world.site.nodes

    world.machine("node-2").joining.reset_error = ""
    world.resume()
    assert shortcomings(world, "node-2") == []


def test_undo_leaves_a_host_that_was_reset(world):
    with pytest.raises(Crash):
        world.start(prepare(world, "node-2").plan, life=At(("start", "node-2")))

    known = world.read()
    [preview] = world.preview(plan_undo("run-1", known.plan, known.history))

    assert "orchestrator node remove node-2" in preview.decision.why


@pytest.mark.parametrize("external", [True, False])
def test_a_resumed_run_keeps_the_last_api_server_that_works(world, external):
    if external:
        world.site.use_external_etcd("https://etcd.example.org:2379")
    with pytest.raises(Crash):
        world.start(prepare(world, "cp-1").plan, life=Life(Death("effect", 1, "after")))
    for name in ("cp-2", "cp-3"):
        world.machine(name).gone(("kube-apiserver",), 0.0, 1e6)

    with pytest.raises(Refused, match=r"API server.*cp-2: "):
        world.resume()

    assert world.machine("cp-1").up("kube-apiserver")
    assert "cp-1" in world.site.members.names()


# ---- refused --------------------------------------------------------------------------------------------------------


def test_the_last_control_plane_stays(world):
    with refused_by("NoApiServerLeft", match="cp-1, cp-2, cp-3"):
        prepare(world, "cp-1", "cp-2", "cp-3")


def test_a_member_that_the_others_need_stays(world):
    world.machine("cp-2").power_off()

    with refused_by("EtcdQuorum", match=r"cp-1.*etcd.*cp-2"):
        prepare(world, "cp-1")


def lose_a_member(world):
    world.machine("cp-2").power_off()


def lose_the_other_api_servers(world):
    for name in ("cp-2", "cp-3"):
        world.machine(name).gone(("kube-apiserver",), 0.0, 1e6)


def become_the_leader(world):
    world.site.leader = "cp-1"


@pytest.mark.parametrize("change", [lose_a_member, lose_the_other_api_servers, become_the_leader])
def test_member_stays_if_its_removal_became_unsafe_after_the_probe(world, change):
    world.site.leader = "cp-3"
    leaving = Stage(world, "remove.member", "cp-1", plan=prepare(world, "cp-1").plan)
    facts = leaving.doing.probe(leaving.writer, leaving.step)
    change(world)

    leaving.doing.apply(leaving.writer, leaving.step, facts, SimpleNamespace(guard=lambda: None))

    assert (leaving.life.effects, world.site.members.names()) == ([], ["cp-1", "cp-2", "cp-3"])


def test_a_control_plane_stays_while_no_other_api_server_works(world):
    for name in ("cp-2", "cp-3"):
        world.machine(name).gone(("kube-apiserver",), 0.0, 1e6)

    with refused_by("NoApiServerLeft", match=r"API server.*cp-2: .*cp-3: "):
        prepare(world, "cp-1")


def test_the_control_plane_that_this_machine_talks_to_stays(world):
    with refused_by("OwnApiServer", match=r"kubeconfig.*cp-1"):
        prepare(world, "cp-1", server="https://cp-1:6443")


def test_a_node_whose_pods_fit_nowhere_stays(world):
    for name in ("cp-1", "cp-2", "cp-3"):
        world.site.change_node(name, unschedulable=True)

    with refused_by("ApplicationsAtRisk", match="node-1") as refused:
        prepare(world, "node-1", "node-2", "node-3")

    assert refused.with_flags == ("--accept ApplicationsAtRisk=blocked",)


@pytest.mark.parametrize("despite", [("never",), ("default/web", "default/db")])
def test_pods_that_fit_nowhere_can_be_accepted(world, despite):
    for name in ("cp-1", "cp-2", "cp-3"):
        world.site.change_node(name, unschedulable=True)
    request = RemoveRequest("ann@laptop", msgspec.structs.replace(FLAGS, accepted_risks=despite), 600.0)

    prepared = prepare(world, "node-1", "node-2", "node-3", request=request)

    assert prepared.plan.nodes() == ("node-1", "node-2", "node-3")


def test_a_node_of_another_tool_stays(world):
    world.machine("node-1").missing_binaries.add("kubeadm")

    with refused_by("MissingBinary", match=r"node-1.*kubeadm"):
        prepare(world, "node-1")


# ---- the command line -----------------------------------------------------------------------------------------------


def remove(world, *words, **terminal):
    """Return the screen, and the plan that would have run."""
    apps = SiteApps(world.site, asks=bool(terminal))
    session = on_terminal("node", "remove", *words, make_app=apps, **terminal)
    return session, apps[0].plan if apps else None


def test_confirmation_lists_every_selected_node(world, kubeconfig, screen):
    for name in ("cp-3", "node-1", "node-2"):
        world.site.change_node(name, labels={"pool": "old"})

    session, _ = remove(world, "-l", "pool=old", "--skip-node", "node-2", typed="n\n")

    assert session.text == screen


@pytest.mark.parametrize(
    "words",
    [
        [],
        ["--all"],
        ["-l", "pool!=none"],
        ["-l", "pool=old", "--accept", "NodeUnreachable"],
        ["--all", "--skip-node", "cp-1", "--unreachable"],
        ["node-1", "--accept", "Anything"],
    ],
    ids=" ".join,
)
def test_dangerous_or_invalid_selection_is_a_usage_error(world, kubeconfig, words):
    session, plan = remove(world, *words, "--yes")

    assert (session.code, plan) == (2, None)


@pytest.mark.parametrize("flags", [["--accept", "NodeUnreachable"], ["--unreachable"]])
def test_unreachable_node_is_removed_under_both_names(world, kubeconfig, flags):
    world.machine("node-1").power_off()
    world.site.change_node("node-1", taints=(OUT_OF_SERVICE,))

    _, plan = remove(world, "node-1", *flags)

    assert [step.action for step in plan.steps()] == ["cluster.baseline", "remove.node", "cluster.verify"]


@pytest.mark.parametrize("flags", [["--accept", "ApplicationsAtRisk=default/db"], ["--despite", "default/db"]])
def test_accepted_workload_reaches_the_drain_under_both_names(world, kubeconfig, flags):
    _, plan = remove(world, "node-1", *flags)

    assert [step.params.accepted_risks for step in plan.steps() if step.action == "node.drain"] == [("default/db",)]


# ---- unreachable hosts ----------------------------------------------------------------------------------------------


def test_unreachable_host_is_refused_with_the_next_commands(world):
    world.machine("cp-3").power_off()

    with refused_by("NodeUnreachable", match="cp-3") as refused:
        prepare(world, "cp-3")

    assert "orchestrator node lost cp-3" in refused.text
    assert refused.with_flags == ("--accept NodeUnreachable",)


def test_only_the_member_and_the_node_of_an_unreachable_host_are_removed(world):
    world.machine("cp-1").power_off()
    world.site.leader = "cp-2"

    world.start(prepare(world, "cp-1", unreachable=True).plan)

    assert shortcomings(world, "cp-1") == ["cp-1 was not reset"]


def test_reachable_host_is_not_treated_as_unreachable(world):
    with refused_by("NodeStillUp", match=r"node-1.* is reachable"):
        prepare(world, "node-1", unreachable=True)


def test_node_whose_kubelet_reports_is_not_treated_as_gone(world):
    world.machine("node-1").cut = True

    with refused_by("NodeStillUp", match=r"node-1.*kubelet"):
        prepare(world, "node-1", unreachable=True)


def test_unreachable_host_with_pods_must_be_marked_lost_first(world):
    world.machine("node-1").power_off()

    with refused_by("NotFenced", match=r"node-1.* \d pods") as refused:
        prepare(world, "node-1", unreachable=True)

    assert "orchestrator node lost node-1 --fenced" in refused.text


def test_unreachable_host_that_was_marked_lost_can_be_removed(world):
    world.machine("node-1").power_off()
    world.site.change_node("node-1", taints=(OUT_OF_SERVICE,))

    world.start(prepare(world, "node-1", unreachable=True).plan)

    assert shortcomings(world, "node-1") == ["node-1 was not reset"]


def test_an_api_server_that_kubelets_still_use_stays_whatever_the_configuration_says(world):
    world.site.endpoint = "https://cp-1:6443"

    with refused_by("ApiAddressInUse", match=r"5 kubelets.*cp-1.*cp-2, cp-3, node-1"):
        prepare(world, "cp-1")


@pytest.mark.parametrize(
    ("written", "host"),
    [("api:6443", "api"), ("api", "api"), ("'[fd00::10]:6443'", "fd00::10"), ("fd00::10", "fd00::10")],
)
def test_the_shared_address_is_read_with_and_without_a_port(written, host):
    assert control_plane_endpoint(f"controlPlaneEndpoint: {written}") == host
