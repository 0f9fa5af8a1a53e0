"""A node is back when it serves: its kubelet and its pods are reached, and it reaches pods elsewhere."""

from unittest.mock import ANY

import msgspec
import pytest

from orchestrator.engine.plan import Done, History, Needed
from orchestrator.errors import ApiNotFound
from orchestrator.maintenance.health.gates.baseline_steps import KUBELET_CHECK_FORBIDDEN
from orchestrator.maintenance.health.gates.reachability import (
    MAX_ENDPOINTS,
    MAX_WORKLOADS,
    KubeletReach,
    kubelet_problems,
)
from tests.fakes.mentions import Mentions
from tests.fakes.site import HOST_RETRY_TIMEOUT_S
from tests.fakes.site_world import SiteWorld
from tests.fakes.stage import Stage


@pytest.fixture
def world(tmp_path):
    return SiteWorld(tmp_path / "world", workers=3)


def gate(world, node="node-1", *checks, reachability_nodes=()):
    """A gate after a baseline, as things are now."""
    stage, baseline = Stage(world, "cluster.gate", node, more="settled"), Stage(world, "cluster.note", node)
    stage.change(checks=checks or ("kubelet", "pods"), reachability_nodes=reachability_nodes)
    baseline.apply()
    stage.history |= baseline.history
    return stage


def without_baseline(world, node="node-1", *checks):
    """A gate of a new node."""
    stage = gate(world, node, *checks)
    stage.change(baseline_step_id="")
    return stage


def refuse(world, *names):
    """Pods of these applications refuse hosts, as a NetworkPolicy makes them."""
    world.site.silent |= {key for key in world.site.pods if key.removeprefix("default/").rpartition("-")[0] in names}


# ---- what stops a gate ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("begin", [gate, without_baseline])
def test_firewalled_kubelet_fails_the_health_check_until_the_rule_is_removed(world, begin):
    stage = begin(world, "node-1", "kubelet")
    world.machine("node-1").faults["network"] = "firewall"

    closed = stage.decide()
    del world.machine("node-1").faults["network"]

    assert closed == Needed(Mentions("10250", "node-1"))
    assert stage.decide() == Done(ANY)


@pytest.mark.parametrize("begin", [gate, without_baseline])
@pytest.mark.parametrize(
    ("fault", "why"),
    [
        ("firewall", Mentions("node-1", "cp-1", "default/db", "8080", "No route to host")),
        ("routes", Mentions("node-1", "default/web", "8080", "No route to host")),
    ],
)
def test_broken_pod_network_fails_the_health_check(world, begin, fault, why):
    stage = begin(world, "node-1", "pods")
    assert stage.decide() == Done(ANY)

    world.machine("node-1").faults["network"] = fault

    assert stage.decide() == Needed(why)


def test_pods_on_a_new_worker_must_be_reachable(world):
    """The gate between the drain of an old worker and its reset."""
    stage = gate(world, "node-1", "pods", reachability_nodes=("node-2", "node-3"))
    assert stage.decide() == Done(ANY)

    world.machine("node-3").faults["network"] = "firewall"

    assert stage.decide() == Needed(Mentions("node-3", "cp-1"))


def test_baseline_is_taken_before_updates_are_installed(world):
    """Updates that need no drain come before the step of the baseline, and after the preview."""
    baseline = Stage(world, "cluster.note", "node-1")
    baseline.decide()
    world.machine("node-1").faults["network"] = "routes"
    baseline.apply()

    stage = Stage(world, "cluster.gate", "node-1", more="settled", history=baseline.history)
    stage.change(checks=("pods",))

    assert stage.decide() == Needed(Mentions("node-1", "No route to host"))


# ---- what does not stop a gate ----------------------------------------------------------------------------------


def cut(world):
    world.machine("node-1").faults["network"] = "firewall"


def unrouted(world):
    """Hosts have no route to pods of other nodes."""
    for machine in world.site.machines.values():
        machine.faults["network"] = "routes"


def guarded(world):
    """A NetworkPolicy lets no host in."""
    refuse(world, "web", "db")


def half_guarded(world):
    refuse(world, "db")


@pytest.mark.parametrize("trouble", [cut, unrouted, guarded, half_guarded])
def test_problems_from_before_the_run_are_ignored(world, trouble):
    trouble(world)

    assert gate(world).decide() == Done(ANY)


@pytest.mark.parametrize("usual", [unrouted, guarded, half_guarded])
def test_new_node_is_compared_with_the_others(world, usual):
    usual(world)

    assert without_baseline(world).decide() == Done(ANY)


def test_a_new_node_passes_where_the_api_server_reaches_no_kubelet(world):
    for machine in world.site.machines.values():
        machine.faults["network"] = "firewall"

    assert without_baseline(world, "node-1", "kubelet").decide() == Done(ANY)


def test_one_application_that_answers_is_enough(world):
    stage = gate(world)

    refuse(world, "web")

    assert stage.decide() == Done(ANY)


@pytest.mark.parametrize("facts", [{"ready": False}, {"endpoints": ()}, {"deleting_since": 1.0}])
def test_unready_terminating_and_host_network_pods_are_not_probed(world, facts):
    stage = gate(world)
    for key in [key for key, pod in world.site.pods.items() if pod.node == "node-1"]:
        world.site.change_pod(key, **facts)
    refuse(world, "web", "db")
    world.site.silent -= {key for key, pod in world.site.pods.items() if pod.node != "node-1"}

    assert stage.decide() == Done(ANY)


def test_a_pod_that_answers_at_one_of_its_addresses_is_reached(world):
    """A cluster with two IP families, and an application that listens on one of them."""
    stage = gate(world, "node-1", "pods")
    for key in [key for key, pod in world.site.pods.items() if pod.node == "node-1"]:
        found = world.site.pods[key].endpoints
        world.site.change_pod(key, endpoints=(("fd00::9", 8080), *found))

    assert stage.decide() == Done(ANY)


def test_only_two_ports_of_a_pod_are_probed(world):
    for key in [key for key, pod in world.site.pods.items() if pod.node == "node-1"]:
        world.site.change_pod(key, endpoints=tuple(("198.19.9.9", port) for port in range(1000)))
    stage = gate(world, "node-1", "pods")
    asked = []
    stage.writer.ask = lambda node, query, *words: asked.append(words) or ""

    stage.doing.probe(stage.writer, stage.step)

    assert max(map(len, asked)) <= 2 * MAX_WORKLOADS * MAX_ENDPOINTS


def test_host_without_bash_does_not_block(world):
    stage = gate(world, "node-1", "pods")
    world.machine("node-1").faults["network"] = "firewall"
    stage.writer.ask = lambda *_: ""

    facts = stage.doing.probe(stage.writer, stage.step)

    assert stage.doing.decide(facts, stage.step, History(stage.history)) == Done(ANY)


def test_single_node_cluster_passes(tmp_path):
    world = SiteWorld(tmp_path / "one", workers=0)

    assert gate(world, "cp-1").decide() == Done(ANY)


def test_unreachable_control_plane_node_times_out_once_and_another_is_used(tmp_path):
    world = SiteWorld(tmp_path / "three", planes=3)
    stage = gate(world, "node-1", "pods")
    world.machine("cp-1").cut = True
    world.machine("node-1").faults["network"] = "firewall"
    began = world.clock.now()

    first = stage.decide()
    later = world.clock.now()

    assert first == Needed(Mentions("node-1", "cp-2"))
    assert later - began == HOST_RETRY_TIMEOUT_S
    assert stage.decide() == first
    assert world.clock.now() == later


def test_proxy_without_kubelet_routes_does_not_block(world):
    stage = gate(world, "node-1", "kubelet")

    def unknown(_):
        raise ApiNotFound("no such path", remedy="", status=404)

    stage.writer.kubelet_failure = unknown

    assert stage.doing.decide(stage.doing.probe(stage.writer, stage.step), stage.step, History(stage.history)) == Done(
        ANY
    )


def test_missing_kubelet_permission_is_reported_once(world):
    world.site.forbidden.add("kubelet")
    actions = world.actions
    baselines = [Stage(world, "cluster.note", node) for node in ("node-1", "node-2")]
    for baseline in baselines:
        baseline.doing = actions["cluster.note"]

    reported = [baseline.decide().why for baseline in (*baselines, baselines[0])]

    assert [KUBELET_CHECK_FORBIDDEN in why for why in reported] == [True, False, True]
    assert gate(world, "node-1", "kubelet").decide() == Done(ANY)


NO_CERTIFICATE = "remote error: tls: internal error"


@pytest.mark.parametrize(
    ("error", "cause"), [(NO_CERTIFICATE, "pending CSR"), ("x509: certificate has expired", "has expired")]
)
def test_new_tls_error_of_the_kubelet_names_its_cause(world, error, cause):
    stage = gate(world, "node-1", "kubelet")

    world.machine("node-1").faults["tls"] = error

    assert stage.decide() == Needed(Mentions("kubectl logs", "node-1", cause))


@pytest.mark.parametrize("make_gate", [gate, without_baseline])
def test_tls_error_does_not_count_on_a_new_node_or_if_it_is_old(world, make_gate):
    world.machine("node-1").faults["tls"] = NO_CERTIFICATE

    assert make_gate(world, "node-1", "kubelet").decide() == Done(ANY)


def test_baseline_of_an_old_journal_does_not_show_that_tls_worked():
    before = msgspec.convert({"failure": "", "others": False}, KubeletReach)

    assert not list(kubelet_problems("node-1", KubeletReach("", tls_error=NO_CERTIFICATE), before))
