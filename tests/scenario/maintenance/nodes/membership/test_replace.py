"""The strategy `replace`: commands that make and destroy machines, and the plan for a real cluster."""

import json
from dataclasses import replace
from unittest.mock import ANY

import pytest

from orchestrator.cluster.client import NodeHosts
from orchestrator.commands.upgrade import prepare as upgrades
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.engine.actions import Actions, StepContext, Tools
from orchestrator.engine.plan import Blocked, Done, History, Needed
from orchestrator.engine.runner import preview
from orchestrator.errors import ApiNotFound, CommandFailed, Refused
from orchestrator.kube.versions import WorkerOrder
from orchestrator.maintenance.nodes.membership.add.plan import AddRequest
from orchestrator.maintenance.nodes.membership.replace.command import find_machines
from orchestrator.maintenance.nodes.membership.replace.steps import CreateMachine, DestroyMachine
from orchestrator.maintenance.rolling.provisioning import Machines
from tests.fakes import hosts, steps
from tests.fakes.mentions import Mentions
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock
from tests.fakes.world import FLAGS
from tests.scenario.commands.upgrade.test_upgrade_cases import application

COMMAND = Machines(create_command=("make",))


class Operator:
    """The operator's machine, and a cluster with these nodes."""

    def __init__(self, directory, *nodes):
        self.directory = directory
        self.nodes = list(nodes)

    def chosen_context(self):
        return None

    def this_machine(self, env):
        return hosts.local()

    def local_path(self, name):
        return self.directory / "kept" / name

    def local_file(self, name):
        path = self.local_path(name)
        return path if path.is_file() else None

    def node(self, name):
        if name not in self.nodes:
            raise ApiNotFound(f"no node {name}", remedy="")
        return name


def carry_out(action, writer, step):
    """Apply a step, and return the decision afterwards."""
    clock = FakeClock()
    run = StepContext("run-1", step, None, clock, lambda *_, **__: None, lambda: None)
    action.apply(writer, step, action.probe(writer, step), run)
    return action.decide(action.probe(writer, step), step, History())


def creating(*script, plan="upgrade-7"):
    params = {"argv": ("sh", "-c", *script), "run_timeout_s": 10.0, "replaces": "a", "version": "v1.37.2", "plan": plan}
    return steps.step("replace.create", "a-v1-37-2", **params)


# ---- the user's commands --------------------------------------------------------------------------------------------


def test_create_command_gets_the_name_and_the_address_is_saved(tmp_path):
    writer, seen = Operator(tmp_path), tmp_path / "seen"
    step = creating(f'cat > {seen}; echo \'{{"address": "10.0.0.7"}}\'')
    action = CreateMachine()
    assert isinstance(action.decide(action.probe(writer, step), step, History()), Needed)

    assert carry_out(action, writer, step) == Done(Mentions("10.0.0.7"))

    assert json.loads(seen.read_text()) == {"name": "a-v1-37-2", "replaces": "a", "version": "v1.37.2"}
    found = []
    later = NodeHosts(lambda node: found.append(node.internal_ip), FakeClock(), writer.directory / "kept")
    later.machine(writer, "a-v1-37-2")
    assert found == ["10.0.0.7"]
    with pytest.raises(ApiNotFound):
        later.machine(writer, "b")


def test_a_machine_without_an_address_is_reached_by_its_name(tmp_path):
    assert carry_out(CreateMachine(), Operator(tmp_path), creating("true")) == Done(Mentions("a-v1-37-2"))


def test_a_machine_of_another_run_is_created_again(tmp_path):
    writer, action = Operator(tmp_path), CreateMachine()
    carry_out(action, writer, creating("true"))
    other = creating("true", plan="upgrade-8")

    assert isinstance(action.decide(action.probe(writer, other), other, History()), Needed)


@pytest.mark.parametrize(
    ("script", "why"),
    [("echo no quota >&2; exit 3", "no quota"), ("echo creating…", "JSON"), ("echo [1]", "JSON")],
)
def test_failing_create_command_or_invalid_output_stops_the_run(tmp_path, script, why):
    with pytest.raises(CommandFailed, match=why) as caught:
        carry_out(CreateMachine(), Operator(tmp_path), creating(script))

    assert "resume" in caught.value.remedy


def test_password_in_the_destroy_command_is_not_shown():
    argv = ("curl", "https://ann:hunter2@cloud.example/a")
    step = steps.step("replace.destroy", "a", argv=argv, run_timeout_s=10.0, removed="3/a/remove.node")

    decision = DestroyMachine().decide(DestroyMachine.Facts(node=False), step, History())

    assert "hunter2" not in decision.why


def test_a_machine_is_destroyed_only_after_its_node_is_gone(tmp_path):
    writer, seen, action = Operator(tmp_path, "a"), tmp_path / "seen", DestroyMachine()
    step = steps.step(
        "replace.destroy", "a", argv=("sh", "-c", f"cat > {seen}"), run_timeout_s=10.0, address="10.0.0.5",
        provider="cloud://1", removed="3/a/remove.node",
    )  # fmt: skip
    blocked = action.decide(action.probe(writer, step), step, History())
    assert isinstance(blocked, Blocked)
    assert blocked.unblocked_by == "3/a/remove.node"

    writer.nodes.remove("a")

    carry_out(action, writer, step)

    assert json.loads(seen.read_text()) == {"name": "a", "address": "10.0.0.5", "providerId": "cloud://1"}


# ---- the plan -------------------------------------------------------------------------------------------------------


@pytest.fixture
def site(tmp_path):
    found = FakeSite(FakeClock(), tmp_path, planes=1, workers=2)
    found.add_applications()
    return found


def prepared(site, **wish):
    options = {
        "name": "upgrade-1", "owner": "ann@laptop", "drain_params": FLAGS, "drain_timeout_s": 600.0, "to": "1.37",
        "nodes": (), "strategy": "auto", "workers": WorkerOrder.EACH_HOP, "machines": COMMAND,
    }  # fmt: skip
    return upgrades.prepare(application(site), UpgradeOptions(**{**options, **wish}), lambda _: None)


def test_with_new_machines_auto_replaces_the_workers_and_upgrades_the_control_plane_in_place(site):
    found = prepared(site)

    assert (found.facts.strategy, bool(found.facts.strategy_reason)) == ("replace", True)
    assert {s.node for s in found.plan.steps() if s.action == "kubelet.upgrade"} == {"cp-1"}
    assert [s.node for s in found.plan.steps() if s.action == "replace.create"] == ["node-1-v1-37-2", "node-2-v1-37-2"]
    assert [s.node for s in found.plan.steps() if s.action == "remove.node"] == ["node-1", "node-2"]


def test_a_dry_run_does_not_ask_machines_that_do_not_exist_yet(site):
    whole = prepared(site).plan
    joining = tuple(wave for wave in whole.waves if wave.lanes[0].node == "node-1-v1-37-2")

    found = preview(replace(whole, waves=joining), site.reader(), Actions(Tools(site.clock)))

    decisions = {p.step.action: p.decision for p in found}
    assert decisions["machine.join"] == Needed(ANY)


def test_half_replaced_worker_is_refused_with_the_command_to_remove_it(site):
    old = site.reader().node("node-2")
    new = replace(old, name="node-2-v1-37-2")
    request = AddRequest("v1.37.2", ("cp-1",))

    with pytest.raises(Refused, match="node-2-v1-37-2") as caught:
        find_machines(application(site), [old], COMMAND, "v1-37-2", request, plan_name="upgrade-1", nodes=[old, new])

    assert "orchestrator node remove node-2" in caught.value.remedy


def test_one_control_plane_node_may_go_first_if_no_worker_is_selected(tmp_path):
    site = FakeSite(FakeClock(), tmp_path, planes=3, workers=1)

    plan = prepared(site, nodes=("cp-1",), strategy="replace").plan

    assert {step.node for step in plan.steps() if step.action == "kubelet.upgrade"} == {"cp-1"}


def test_new_workers_are_never_newer_than_a_control_plane(site):
    with pytest.raises(Refused, match="newer than cp-1"):
        prepared(site, nodes=("node-1",))
