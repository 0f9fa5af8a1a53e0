"""Health checks of an upgrade: what they wait for, and for how long, on a cluster with hosts in memory."""

from dataclasses import replace
from unittest.mock import ANY

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.engine.plan import Done, Needed
from orchestrator.errors import GoalNotReached
from orchestrator.kube.model import NodeCondition
from orchestrator.maintenance.health.gates.conditions import api_server_problems
from orchestrator.maintenance.rolling.plan import API_STABLE_S
from tests.fakes.mentions import Mentions
from tests.fakes.site_world import SiteWorld
from tests.fakes.stage import Stage, installed, upgraded

TO = "1.37.2"
#: Any step: something of the run has begun.
BEGUN = {"0/cp-1/etcd.snapshot": {}}


@pytest.fixture
def world(tmp_path):
    return SiteWorld(tmp_path / "world")


@pytest.fixture
def three(tmp_path):
    return SiteWorld(tmp_path / "three", planes=3)


def gate(world, node, *checks, api_stable_s=0.0, more="upgraded"):
    """A gate of a plan, with other checks."""
    stage = Stage(world, "cluster.gate", node, more=more, history=dict(BEGUN))
    stage.change(checks=list(checks) or stage.step.params.checks, api_stable_s=api_stable_s)
    return stage


def done(world, *nodes):
    """The nodes are at the version."""
    upgraded(world, *(node for node in nodes if world.machine(node).plane))
    for node in nodes:
        installed(world, node, TO)
        world.machine(node).running = TO
        world.site.change_node(node, kubelet_version=f"v{TO}")


# ---- what has to be well ----------------------------------------------------------------------------------------


def nothing(world):
    """All is well."""


def not_ready(world):
    why = NodeCondition("False", "KubeletNotReady", "cni plugin not initialized")
    world.site.change_node("cp-1", ready=False, ready_reason=why.reason, conditions={"Ready": why})


def lags(world):
    world.site.change_node("cp-1", kubelet_version="v1.36.3")


def old_scheduler(world):
    world.machine("cp-1").components["kube-scheduler"] = "1.36.3"


def no_etcd(world):
    world.machine("cp-1").gone(["etcd"], 0.0, 60.0)


def daemon_unready(world):
    world.site.change_pod("kube-system/proxy-1", ready=False, waiting_reason="CrashLoopBackOff")


def unready(world):
    for key in [key for key in world.site.pods if key.startswith("default/web-")][:2]:
        world.site.change_pod(key, ready=False)
    world.site.pass_time(1)


def leaderless(world):
    world.machine("cp-1").gone(["kube-scheduler"], -12.0, 0.0)


@pytest.mark.parametrize(
    ("check", "trouble", "why"),
    [
        ("node", nothing, ""),
        ("node", not_ready, Mentions("cp-1", "cni plugin not initialized")),
        ("node", lags, Mentions("kubelet", "v1.36.3")),
        ("components", nothing, ""),
        ("components", old_scheduler, Mentions("kube-scheduler", "v1.36.3")),
        ("components", no_etcd, Mentions("etcd", "cp-1")),
        ("daemons", nothing, ""),
        ("daemons", daemon_unready, Mentions("kube-system/proxy-1", "CrashLoopBackOff")),
        ("budgets", nothing, ""),
        ("budgets", unready, Mentions("default/web", "2", "3")),
        ("leaders", nothing, ""),
        ("leaders", leaderless, Mentions("kube-scheduler", "12")),
        ("api", nothing, ""),
        ("etcd", nothing, ""),
    ],
)
def test_health_check_reports_what_is_unhealthy(world, check, trouble, why):
    done(world, "cp-1")
    stage = gate(world, "cp-1", check)
    trouble(world)

    found = stage.decide()

    assert found == (Needed(why) if why else Done(ANY))


def test_ready_node_with_a_stale_lease_is_unhealthy(three):
    done(three, "cp-1")
    stage = gate(three, "cp-1", "node")
    three.machine("cp-1").on, three.machine("cp-1").off_at = False, three.clock.wall() - 30

    assert stage.decide() == Needed(Mentions("cp-1", "30"))


@pytest.mark.parametrize("ahead_s", [-3600.0, -21.0, 11.0, 3600.0])
@pytest.mark.parametrize("check", ["node", "leaders"])
def test_local_clock_does_not_affect_health_checks(three, check, ahead_s):
    done(three, "cp-1")
    three.site.ahead_s = ahead_s

    assert gate(three, "cp-1", check).decide() == Done(ANY)


@pytest.mark.parametrize("lagging_s", [-45.0, 45.0])
@pytest.mark.parametrize("check", ["node", "leaders"])
def test_host_with_clock_skew_is_healthy_once_its_lease_changes(three, check, lagging_s):
    done(three, "cp-1")
    three.site.lagging_s["cp-1"] = lagging_s
    stage = gate(three, "cp-1", check)
    assert isinstance(stage.decide(), Needed)

    three.site.pass_time(11)

    assert stage.decide() == Done(ANY)


def test_second_outage_is_not_mistaken_for_clock_skew(three):
    done(three, "cp-1")
    stage = gate(three, "cp-1", "node")
    machine = three.machine("cp-1")
    machine.on, machine.off_at = False, three.clock.wall() - 30
    assert isinstance(stage.decide(), Needed)
    machine.on = True
    assert stage.decide() == Done(ANY)
    three.site.pass_time(300)

    machine.on, machine.off_at = False, three.clock.wall() - 30

    assert stage.decide() == Needed(Mentions("cp-1", "lease"))


def test_lease_becomes_stale_again_when_it_stops_changing(three):
    done(three, "cp-1")
    three.site.lagging_s["cp-1"] = 45.0
    stage = gate(three, "cp-1", "node")
    stage.decide()
    three.site.pass_time(11)
    assert stage.decide() == Done(ANY)
    three.machine("cp-1").on, three.machine("cp-1").off_at = False, three.clock.wall() // 10 * 10

    three.site.pass_time(30)

    assert isinstance(stage.decide(), Needed)


@pytest.mark.parametrize(
    ("check", "names", "why"),
    [
        ("api", ["kube-apiserver"], Mentions("API server", "cp-3")),
        ("etcd", ["etcd"], Mentions("https://cp-3:2379")),
    ],
)
def test_health_check_covers_all_control_plane_nodes(three, check, names, why):
    stage = gate(three, "cp-1", check)
    three.machine("cp-3").gone(names, 0.0, 60.0)

    assert stage.decide() == Needed(why)


def test_other_etcd_member_that_was_already_down_is_ignored(three):
    three.machine("cp-3").gone(["etcd"], 0.0, 60.0)
    stage = noted(three, "cp-1", "etcd")

    before = stage.decide()
    three.machine("cp-2").gone(["etcd"], 0.0, 60.0)

    assert before == Done(ANY)
    assert isinstance(stage.decide(), Needed)


def test_own_etcd_member_must_be_healthy(three):
    stage = gate(three, "cp-1", "etcd")
    three.machine("cp-1").gone(["etcd"], 0.0, 60.0)

    assert stage.decide() == Needed(Mentions("https://cp-1:2379"))


def test_truncated_etcd_response_is_retried(world):
    stage = gate(world, "cp-1", "etcd")
    world.machine("cp-1").faults["etcd"] = "cut short"

    found = stage.decide()

    assert isinstance(found, Needed)
    assert "alarm list" in found.why


def test_unresponsive_etcd_is_not_mistaken_for_external(three):
    stage = gate(three, "cp-1", "etcd")
    for machine in three.site.planes():
        machine.faults["etcd"] = "mute"

    assert stage.decide() == Needed(Mentions("etcd"))


def test_external_etcd_is_not_checked(three):
    stage = gate(three, "cp-1", "etcd")
    three.site.use_external_etcd("https://198.18.9.1:2379")

    assert stage.decide() == Done(ANY)


def test_etcd_member_must_match_its_manifest(three):
    done(three, "cp-1")
    three.machine("cp-1").components["etcd"] = "3.6.8-0"

    found = gate(three, "cp-1", "etcd").decide()

    assert found == Needed(Mentions("etcd", "cp-1", "3.6.8", "v3.7.0-0"))


def test_etcd_versions_may_differ_during_the_upgrade(three):
    done(three, "cp-1")

    assert gate(three, "cp-2", "etcd").decide() == Done(ANY)


def test_etcd_versions_must_match_after_the_upgrade(three):
    done(three, "cp-1", "cp-2", "cp-3")
    for facts in (three.machine("cp-2").manifests, three.machine("cp-2").components):
        facts["etcd"] = "3.6.8-0"

    found = gate(three, "cp-3", "etcd").decide()

    assert found == Needed(Mentions("v1.37.2", "etcd", "3.6.8", "3.7.0"))


def test_custom_etcd_tag_is_ignored(world):
    world.machine("cp-1").manifests["etcd"] = "2024.1.0"

    assert gate(world, "cp-1", "etcd").decide() == Done(ANY)


def test_outdated_static_pod_is_waited_for(world):
    """Its image may be the same, so only its hash shows the change."""
    done(world, "cp-1")
    world.machine("cp-1").faults["static pods"] = ("etcd",)

    assert gate(world, "cp-1", "components").decide() == Needed(Mentions("etcd", "cp-1"))


def test_a_host_that_cannot_be_reached_is_waited_for(three):
    stage = gate(three, "cp-1", "components")
    three.machine("cp-1").cut = True

    assert stage.decide() == Needed(Mentions("cp-1", "no connection"))


def test_a_preview_says_what_a_gate_will_wait_for(world):
    stage = gate(world, "cp-1", "api", "etcd", api_stable_s=15.0)
    stage.history.clear()

    assert stage.decide() == Needed(Mentions("etcd", "15"))


# ---- what lasts -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("node", ["cp-1", "cp-2"])
@pytest.mark.parametrize("after_s", [0.0, 0.5, 3.0, 14.0])
def test_all_api_servers_must_stay_up_for_the_whole_period(three, node, after_s):
    """A kubelet's first start with a new minor takes its API server away a few seconds later: one look sees nothing."""
    done(three, "cp-1")
    stage = gate(three, "cp-1", api_stable_s=API_STABLE_S)
    three.machine(node).gone(STATIC_PODS, after_s, 5.0)
    ends_at = three.clock.wall() + after_s + 5.0

    found = stage.apply()

    assert found == Done(Mentions("15"))
    assert three.clock.wall() >= ends_at + API_STABLE_S
    assert [fields for name, fields in stage.events if name == "gate.waiting"] != []


def test_simulated_hosts_observe_the_same_period_in_any_order(three):
    """The gate asks them from several threads, and the first one to answer advances the clock."""
    reader = three.site.reader()
    three.machine("cp-2").gone(STATIC_PODS, 3.0, 5.0)

    assert api_server_problems(reader, API_STABLE_S, "cp-1") == []
    reader.ask("cp-1", queries.ENDPOINT, f"{API_STABLE_S:g}")

    assert api_server_problems(reader, API_STABLE_S, "cp-2") == [Mentions("cp-2", "refused")]


@pytest.mark.parametrize(
    ("where", "why"),
    [
        ("here", Mentions("the endpoint hung up")),
        ("endpoint", Mentions("cp-1", "https://api.example.org:6443")),
    ],
)
def test_brief_endpoint_outage_is_detected(three, where, why):
    """A load balancer may lose requests while every API server behind it answers."""
    done(three, "cp-1")
    stage = gate(three, "cp-1", api_stable_s=API_STABLE_S)
    three.site.breaks[where] = 1

    assert stage.apply() == Done(Mentions("15"))

    assert [fields["why"] for name, fields in stage.events if name == "gate.waiting"] == [why]


def test_healthy_cluster_waits_only_for_the_required_period(world):
    done(world, "cp-1")
    stage = gate(world, "cp-1", api_stable_s=API_STABLE_S)
    began = world.clock.now()

    assert stage.apply() == Done(Mentions("15"))

    assert API_STABLE_S <= world.clock.now() - began <= 3 * API_STABLE_S
    assert stage.events == []


def test_outage_restarts_the_period(world):
    done(world, "cp-1")
    stage = gate(world, "cp-1", api_stable_s=API_STABLE_S)
    stage.apply()
    world.machine("cp-1").components["kube-scheduler"] = "1.36.3"
    assert isinstance(stage.decide(), Needed)

    world.machine("cp-1").components["kube-scheduler"] = TO
    world.site.pass_time(10)

    assert stage.decide() == Needed(Mentions("0", "15"), again=True)


def test_resume_restarts_the_period(world):
    done(world, "cp-1")
    stage = gate(world, "cp-1", api_stable_s=API_STABLE_S)
    assert isinstance(stage.apply(), Done)

    stage.restart()

    assert stage.decide() == Needed(Mentions("0", "15"), again=True)


def test_timeout_reports_the_static_pods(three):
    done(three, "cp-1")
    stage = gate(three, "cp-1", api_stable_s=API_STABLE_S)
    assert stage.step.timeout_s == 600
    stage.step = replace(stage.step, timeout_s=30.0)  # it looks every second
    three.machine("cp-1").components["kube-scheduler"] = "1.36.3"

    with pytest.raises(GoalNotReached, match=r"kube-scheduler .*v1\.36\.3") as caught:
        stage.apply()

    assert "kube-scheduler v1.36.3 (manifest v1.37.2)" in str(caught.value)
    assert "kubeadm replaced" not in str(caught.value)
    assert BY_HAND not in caught.value.remedy


ROLLBACK, BY_HAND = "orchestrator upgrade rollback cp-1", "help rollback"


@pytest.mark.parametrize(
    ("without_api", "ways"),
    [(False, [ROLLBACK, BY_HAND]), (True, [BY_HAND])],
    ids=["begun with an API server", "begun without one"],
)
def test_timeout_in_a_rollback_suggests_fixes_that_work_without_the_api(world, without_api, ways):
    stage = gate(world, "cp-1", "components", api_stable_s=API_STABLE_S)
    stage.change(rollback=True, **({"without_api": True} if without_api else {}))
    stage.step = replace(stage.step, timeout_s=30.0)

    with pytest.raises(GoalNotReached) as caught:
        stage.apply()

    assert [way for way in (ROLLBACK, BY_HAND) if way in caught.value.remedy] == ways


# ---- what was noted ---------------------------------------------------------------------------------------------


def noted(world, node, *checks):
    """A gate after a note, as things are now."""
    stage, note = gate(world, node, *checks, more="settled"), Stage(world, "cluster.note", node)
    assert isinstance(note.decide(), Needed)
    assert isinstance(note.apply(), Done)
    assert note.step.id == stage.step.params.baseline_step_id
    stage.history |= note.history
    return stage


def test_baseline_does_not_look_up_why_pods_are_unready(world):
    """It is read for each node of the cluster at once."""
    unready(world)
    stage, reader = Stage(world, "cluster.note", "node-1"), world.site.reader()

    facts = stage.doing.probe(reader, stage.step)

    assert facts.ready_by_owner["ReplicaSet default/web"] == 2
    assert not {"newest_warning", "pods_covered_by"} & {what for what, _ in reader.requests}


def test_workloads_must_have_as_many_ready_pods_as_before(world):
    stage = noted(world, "node-1", "owners")
    assert stage.history[stage.step.params.baseline_step_id]["owners"] == {
        "ReplicaSet default/web": 4,
        "StatefulSet default/db": 2,
    }
    assert stage.decide() == Done(ANY)

    unready(world)

    assert stage.decide() == Needed(Mentions("ReplicaSet", "default/web", "2", "4"))


def test_missing_pods_are_reported_with_the_reason_from_kubernetes(world):
    stage = noted(world, "node-1", "owners")
    says = "0/5 nodes are available: 5 Insufficient cpu."
    world.site.change_pod("default/db-0", ready=False, waiting_reason="Unschedulable", waiting_message=says)

    assert stage.decide() == Needed(Mentions("default/db", says))


def test_workloads_on_other_nodes_are_ignored(world):
    world.site.add_controller("ReplicaSet", "default", "far", 1, on=("node-2",))
    stage = noted(world, "node-1", "owners")
    world.site.change_pod("default/far-1", ready=False)

    assert stage.decide() == Done(ANY)


def test_deleted_workload_is_ignored(world):
    stage = noted(world, "node-1", "owners")
    unready(world)

    world.site.remove_controller("ReplicaSet", "default", "web")

    assert stage.decide() == Done(ANY)


@pytest.mark.parametrize(("replicas", "why"), [(2, ""), (3, Mentions("default/web"))])
def test_scaled_down_workload_needs_only_its_new_replica_count(world, replicas, why):
    stage = noted(world, "node-1", "owners")
    unready(world)

    web = next(c for c in world.site.controllers() if c.owner.name == "web")
    web.replicas = replicas

    assert stage.decide() == (Needed(why) if why else Done(ANY))


def test_watches_are_waited_for(three):
    stage = noted(three, "cp-1", "watches")
    three.machine("cp-2").gone(["kube-apiserver"], -6.0, 5.0)

    assert stage.decide() == Needed(Mentions("26", "30"))
    stage.apply()
    three.site.pass_time(25)
    assert stage.decide() == Done(ANY)


def test_watches_that_never_return_time_out(three):
    stage = noted(three, "cp-1", "watches")
    for plane in three.site.planes():
        plane.followers = lambda: 9
    stage.apply()
    three.site.pass_time(70)
    assert isinstance(stage.decide(), Needed)

    three.site.pass_time(10)

    assert stage.decide() == Done(ANY)


def test_watches_are_ignored_without_a_count(three):
    """An API server that is down reports none. Other checks report that it is down."""
    stage = noted(three, "cp-1", "watches")
    three.machine("cp-2").gone(["kube-apiserver"], 0.0, 60.0)

    assert stage.decide() == Done(ANY)


@pytest.mark.parametrize("needed", [1, 4])
def test_pdb_that_was_already_violated_is_ignored(world, needed):
    """An application scaled to zero keeps its PDB, and one that has been down for weeks is not the upgrade's fault."""
    world.site.add_controller("ReplicaSet", "default", "old", 0)
    world.site.add_budget("default", "old", min_available=1, app="old")
    world.site.pass_time(1)
    stage = noted(world, "node-1", "budgets")

    assert stage.decide() == Done(ANY)


def test_pdb_that_was_met_is_waited_for(world):
    stage = noted(world, "node-1", "budgets")

    unready(world)

    assert stage.decide() == Needed(Mentions("default/web", "2", "3"))


def test_violated_pdb_must_not_get_worse(world):
    unready(world)
    stage = noted(world, "node-1", "budgets")
    assert stage.decide() == Done(ANY)
    third = next(key for key, pod in world.site.pods.items() if key.startswith("default/web-") and pod.ready)

    world.site.change_pod(third, ready=False)
    world.site.pass_time(1)

    assert stage.decide() == Needed(Mentions("default/web", "1", "2", "3"))


def test_new_pdb_is_ignored(world):
    stage = noted(world, "node-1", "budgets")
    world.site.add_budget("default", "new", min_available=9, app="web")
    world.site.pass_time(1)

    assert stage.decide() == Done(ANY)


def test_only_daemon_sets_that_were_ready_are_waited_for(world):
    world.site.add_controller("DaemonSet", "kube-system", "agent", 0)
    daemon_unready(world)
    stage = noted(world, "cp-1", "daemons")
    assert stage.decide() == Done(Mentions("DaemonSet", "kube-system/proxy"))

    world.site.change_pod("kube-system/agent-1", ready=False, waiting_reason="ImagePullBackOff")

    assert stage.decide() == Needed(Mentions("kube-system/agent-1", "ImagePullBackOff"))


def test_lasting_health_check_ignores_a_daemon_set_that_was_already_unready(world):
    done(world, "cp-1")
    daemon_unready(world)
    note = Stage(world, "cluster.note", "cp-1")
    note.apply()
    stage = gate(world, "cp-1", api_stable_s=API_STABLE_S)
    stage.history |= note.history
    began = world.clock.now()

    assert stage.apply() == Done(Mentions("15", "DaemonSet", "kube-system/proxy"))
    assert world.clock.now() - began <= 3 * API_STABLE_S


def test_baseline_from_an_earlier_release_excuses_nothing(world):
    """A run that is resumed: its journal knows of owners and watches only."""
    stage = noted(world, "cp-1", "budgets", "daemons")
    stage.history[stage.step.params.baseline_step_id] = {"owners": {}, "watches": None}
    daemon_unready(world)
    unready(world)

    assert stage.decide() == Needed(Mentions("kube-system/proxy-1", "CrashLoopBackOff", "default/web", "2", "3"))


def test_baseline_is_recorded_once_per_process(world):
    note = Stage(world, "cluster.note", "node-1")
    note.apply()

    note.restart()

    assert note.decide() == Needed(ANY)


# ---- a gate that is for a drain only ----------------------------------------------------------------------------


def followed(world):
    """The gate before the drain of a control plane, where no scheduler leads."""
    leaderless(world)
    return Stage(world, "cluster.gate", "cp-1", more="followed", history=dict(BEGUN))


def test_leaders_are_not_awaited_without_pods_to_drain(world):
    assert isinstance(followed(world).decide(), Done)


def test_leaders_are_not_awaited_for_a_finished_pod(world):
    """kubeadm's own health check leaves one, for some seconds."""
    world.site.add_pod("kube-system", "upgrade-health-check-x", "cp-1", phase="Succeeded", ready=False)

    assert isinstance(followed(world).decide(), Done)


def test_with_a_pod_to_drain_a_leader_is_waited_for(world):
    world.site.add_controller("ReplicaSet", "default", "web", 1, on=["cp-1"])

    decision = followed(world).decide()

    assert isinstance(decision, Needed)
    assert "kube-scheduler" in str(decision)


@pytest.mark.parametrize(("lagging", "decision"), [("mirrors", Done), ("static pods", Needed)])
def test_a_new_kubelet_must_restart_its_static_pods_but_their_mirror_pods_may_lag(world, lagging, decision):
    done(world, "cp-1")
    stage = gate(world, "cp-1", "components")
    world.machine("cp-1").faults[lagging] = ("etcd",)

    assert isinstance(stage.decide(), decision)
