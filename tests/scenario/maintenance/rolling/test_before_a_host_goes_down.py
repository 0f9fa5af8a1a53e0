"""Load balancers, attached volumes, deschedulers, and databases with one instance."""

from contextlib import suppress

import pytest

from orchestrator.errors import GoalNotReached
from orchestrator.kube.model import EXCLUDE_FROM_BALANCERS, LoadBalancer, PersistentVolume
from orchestrator.maintenance.drain.balancer_steps import why_still_needed
from tests.fakes.crash import Crash, Life
from tests.fakes.site_world import At, SiteWorld

WEB = LoadBalancer("default/web")


class Timed(Life):
    """Records when each effect happened."""

    def __init__(self, site):
        super().__init__()
        self._site, self.at = site, {}

    def effect(self, what, change):
        self.at.setdefault(what[:2], self._site.clock.wall())
        return super().effect(what, change)


def labeled(site):
    return [name for name, node in site.nodes.items() if EXCLUDE_FROM_BALANCERS in node.labels]


def label(site, name):
    site.change_node(name, labels={**site.nodes[name].labels, EXCLUDE_FROM_BALANCERS: ""})


# ---- load balancers -------------------------------------------------------------------------------------------------


def test_balancers_get_time_before_a_reboot_and_before_the_next_node(operator):
    operator.site.balancers.append(WEB)
    operator.configure(load_balancer_delay="2m")
    life = Timed(operator.site)

    operator.run("reboot", "node-1", "node-2", life=life)

    assert 120 <= life.at["systemd-run", "node-1"] - life.at["exclude", "node-1"] < 130
    assert life.at["exclude", "node-2"] - life.at["include", "node-1"] >= 120
    assert labeled(operator.site) == []


def test_drain_waits_for_balancers_that_send_requests_straight_to_its_pods(operator):
    operator.site.balancers.append(
        LoadBalancer("default/web", local=True, endpoint_nodes=frozenset({"node-1", "node-2"}))
    )
    life = Timed(operator.site)

    operator.run("reboot", "node-1", life=life)

    assert min(at for (verb, _), at in life.at.items() if verb == "evict") - life.at["exclude", "node-1"] >= 30


def test_node_with_the_only_local_pod_is_labeled_after_the_drain(operator):
    def local():
        nodes = {"node-1"} if operator.site.evictable("node-1") else {"node-2"}
        return LoadBalancer("default/web", local=True, endpoint_nodes=frozenset(nodes))

    operator.site.balancers.append(local)

    operator.run("reboot", "node-1")

    verbs = [effect[0] for effect in operator.world.effects]
    assert "evict" not in verbs[verbs.index("exclude") :]


def test_local_service_with_unreadable_endpoints_only_holds_the_label_back_until_the_drain(operator):
    nodes, unknown = operator.site.nodes.values(), [LoadBalancer("default/web", local=True)]

    assert why_still_needed("node-1", nodes, unknown, drained=False)
    assert not why_still_needed("node-1", nodes, unknown, drained=True)


def test_last_serving_node_is_not_labeled_and_foreign_labels_stay(operator):
    operator.site.balancers.append(WEB)
    for name in ("cp-1", "node-2", "node-3"):
        label(operator.site, name)

    operator.run("reboot", "node-1", "node-2")

    assert operator.world.order("exclude", "include") == []
    assert labeled(operator.site) == ["cp-1", "node-2", "node-3"]


@pytest.mark.parametrize("why", ["no balancer", "turned off", "forbidden"])
def test_plan_has_no_steps_for_balancers(operator, why):
    if why != "no balancer":
        operator.site.balancers.append(WEB)
    if why == "turned off":
        operator.configure(load_balancer_delay="0")
    operator.site.forbidden |= {"load_balancers"} if why == "forbidden" else set()

    plan = operator.plan("reboot", "node-1")

    assert not [step.id for step in plan.steps() if "balancer" in step.action]
    assert ("LoadBalancersUnknown" in operator.said) == (why == "forbidden")


@pytest.mark.parametrize("way", ["undo", "uncordon"])
def test_label_of_a_killed_run_is_removed(operator, way):
    operator.site.balancers.append(WEB)
    with suppress(Crash):
        operator.run("reboot", "node-1", life=At(("exclude", "node-1")))
    assert labeled(operator.site) == ["node-1"]
    operator.site.pass_time(600)

    if way == "undo":
        operator.world.undo()
    else:
        operator.run("uncordon", "node-1", run="uncordon-1")

    assert (labeled(operator.site), operator.site.nodes["node-1"].unschedulable) == ([], False)


@pytest.mark.lab_full
@pytest.mark.matrix
def test_reboot_that_is_killed_anywhere_leaves_no_label(operator, tmp_path):
    operator.site.balancers.append(WEB)
    plan, life = operator.plan("reboot", "node-1"), Life()
    operator.world.start(plan, life=life)

    for number, death in enumerate(life.sampled()):
        world = SiteWorld(tmp_path / str(number), workers=3)
        world.site.balancers.append(WEB)
        with suppress(Crash):
            world.start(plan, life=Life(death))
        world.proceed(plan)

        assert (labeled(world.site), world.machine("node-1").boots) == ([], 2), death


# ---- volumes --------------------------------------------------------------------------------------------------------


def attach(site, claim="default/data"):
    site.volumes.append(PersistentVolume("pv-1", claim, attached_as="csi^1"))
    site.change_node("node-1", attached_volumes=("csi^1",))


def test_reboot_waits_until_the_volume_is_detached(operator):
    site, life = operator.site, Timed(operator.site)
    attach(site)
    detached_at = site.wall() + 400
    site.after(400, lambda: site.change_node("node-1", attached_volumes=()))

    operator.run("reboot", "node-1", life=life)

    assert life.at["systemd-run", "node-1"] >= detached_at


def test_volume_that_stays_attached_stops_the_run_unless_that_is_accepted(operator):
    attach(operator.site)

    with pytest.raises(GoalNotReached, match="still attached: default/data") as caught:
        operator.run("reboot", "node-1")
    assert operator.world.machine("node-1").boots == 1
    operator.world.undo()
    operator.run("reboot", "node-1", *caught.value.with_flags[0].split(), run="run-2")

    assert operator.world.machine("node-1").boots == 2


def test_volume_of_a_daemon_set_is_not_waited_for(operator):
    attach(operator.site, "kube-system/logs")
    operator.site.add_controller("DaemonSet", "kube-system", "logs", 0, claims=("logs",))
    life = Timed(operator.site)

    operator.run("reboot", "node-1", life=life)

    assert life.at["systemd-run", "node-1"] - life.at["cordon", "node-1"] < 60


# ---- descheduler ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("deschedulers", "first"), [([], "cordon"), (["kube-system/descheduler"], "evict")])
def test_descheduler_keeps_the_second_node_schedulable_until_its_turn(operator, deschedulers, first):
    operator.site.deschedulers += deschedulers
    operator.site.rules.max_unavailable = 2

    operator.run("drain", "node-1", "node-2", "--ignore-daemonsets")

    assert [effect[0] for effect in operator.world.effects if effect[0] in ("cordon", "evict")][1] == first
    assert not operator.site.evictable("node-1") + operator.site.evictable("node-2")


# ---- --interrupt ----------------------------------------------------------------------------------------------------


@pytest.fixture
def database(operator):
    operator.site.add_controller("StatefulSet", "shop", "pg", 1, on=["node-1"], ready_after_s=200.0)
    operator.site.add_budget("shop", "pg", min_available=1, app="pg")
    operator.site.pass_time(1)


def test_single_instance_is_refused_with_the_flag_that_accepts_its_downtime(operator, database, screen):
    assert operator.type("reboot", "--all").code == 20
    assert operator.said == screen


@pytest.mark.parametrize("words", [("reboot", "node-1"), ("drain", "node-1", "--ignore-daemonsets")])
def test_interrupted_pod_is_deleted_last_and_waited_for(operator, database, words):
    operator.run(*words, "--interrupt", "shop/pg", "--evict-last", "app=web")

    *others, last = (effect[:2] for effect in operator.world.effects if effect[0] in ("evict", "delete"))
    assert ({verb for verb, _ in others}, last) == ({"evict"}, ("delete", "shop/pg-0"))
    assert operator.site.pods["shop/pg-0"].ready


def test_pod_that_serves_volumes_leaves_after_the_interrupted_one(operator, database):
    operator.site.add_controller("InstanceManager", "longhorn-system", "manager", 1, on=["node-1"])
    operator.site.pass_time(1)

    operator.run("reboot", "node-1", "--interrupt", "shop/pg")

    assert [verb for verb, *_ in operator.world.effects if verb in ("evict", "delete")][-2:] == ["delete", "evict"]


def test_other_closed_pdb_still_blocks(operator, database):
    operator.site.change_budget("default/web", max_unavailable=0)
    operator.site.pass_time(1)

    refused = operator.type("reboot", "node-1", "--interrupt", "shop/pg")

    assert (refused.code, "default/web (blocked)" in refused.text, "shop/pg (blocked)" in refused.text) == (
        20,
        True,
        False,
    )


def test_pdb_that_also_protects_another_workload_is_not_bypassed(operator, database):
    operator.site.add_controller("StatefulSet", "shop", "other", 1, on=["node-2"], labels={"app": "pg"})
    operator.site.pass_time(1)

    refused = operator.type("reboot", "node-1", "--interrupt", "shop/pg")

    assert (refused.code, "also protects other workloads" in refused.text) == (20, True)


@pytest.mark.parametrize(("value", "said"), [("pg", "NAMESPACE/NAME"), ("shop/gp", "shop/gp matches no workload")])
def test_misspelled_workload_is_pointed_out(operator, database, value, said):
    assert said in operator.type("reboot", "node-1", "--interrupt", value).text
