"""The plans of `node add` and its undo."""

from dataclasses import replace

import pytest

from orchestrator.engine.plan import PlanBuilder
from orchestrator.errors import Refused
from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile
from orchestrator.maintenance.kubeadm.packages.staging_steps import StageFiles
from orchestrator.maintenance.nodes.membership.add.plan import (
    AddRequest,
    NewMachine,
    add_nodes,
    cleanup,
    prepare_and_join_steps,
    undo,
)
from tests.fakes.steps import KINDS

REQUEST = AddRequest("v1.36.3", ("cp-1",), labels=("disk=ssd",), taints=("gpu=yes:NoSchedule",))


def machine(name, role="worker"):
    return NewMachine(name, f"10.0.0.{name[-1]}", role, f"root@{name}")


def test_workers_join_together_and_control_plane_nodes_one_after_another():
    machines = [machine("cp-2", "control-plane"), machine("w-1"), machine("cp-3", "control-plane"), machine("w-2")]

    plan = add_nodes("node-add-1", machines, REQUEST)

    joins = {step.node: step for step in plan.steps() if step.action == "machine.join"}
    assert [{lane.node for lane in wave.lanes} for wave in plan.waves] == [
        {"cp-2", "w-1", "cp-3", "w-2"},
        {"cp-2"},
        {"cp-3"},
    ]
    assert joins["cp-2"].params.control_planes == ("cp-1",)
    assert joins["cp-3"].params.control_planes == ("cp-1", "cp-2")


def test_a_machine_is_prepared_joined_labelled_and_checked():
    build = PlanBuilder(plan="p")

    steps = list(prepare_and_join_steps(build, machine("w-1"), REQUEST))

    assert [step.action for step in steps] == [
        "machine.prepare", "machine.join", "machine.label", "cluster.gate", "host.tidy",
    ]  # fmt: skip
    assert {step.params.plan for step in steps} == {"p"}
    assert {step.params.provider for step in steps} == {"ssh://root@w-1"}
    assert steps[1].params.taints == ("gpu=yes:NoSchedule",)


def test_a_machine_without_packages_gets_its_files_before_it_joins():
    files = StageFiles.Params(programs=(BinaryFile("kubelet", "v1.36.3", "/kubelet", "ab"),))

    steps = list(prepare_and_join_steps(PlanBuilder(plan="p"), replace(machine("w-1"), files=files), REQUEST))

    assert [step.action for step in steps[:3]] == ["machine.prepare", "files.stage", "machine.join"]
    assert (steps[1].params.programs, steps[1].params.provider) == (files.programs, "ssh://root@w-1")


def test_control_plane_node_must_pass_the_api_and_etcd_checks():
    plan = add_nodes("p", [machine("cp-2", "control-plane")], AddRequest("v1.36.3", ("cp-1",)))

    gate = next(step for step in plan.steps() if step.action == "cluster.gate")

    assert gate.params.control_planes == ("cp-1", "cp-2")
    assert {"api", "etcd", "components"} <= set(gate.params.checks)
    assert "machine.label" not in {step.action for step in plan.steps()}


def test_undo_cleans_the_hosts_that_have_not_finished_joining():
    plan = add_nodes("p", [machine("w-1"), machine("w-2"), machine("w-3")], REQUEST)
    previous = {"0/w-1/machine.prepare": {}, "0/w-1/host.tidy": {}, "0/w-2/machine.prepare": {}}

    release = undo("run-7", plan, previous).with_typed_params(KINDS)

    assert [(step.node, step.action) for step in release.steps()] == [("w-2", "machine.undo")]
    assert next(release.steps()).params.plan == "p"
    assert release.undone_run == "run-7"


def test_undo_of_nothing_is_empty():
    assert undo("run-7", add_nodes("p", [machine("w-1")], REQUEST), {}).waves == ()


def test_undo_of_a_finished_run_points_to_node_remove():
    plan = add_nodes("p", [machine("w-1")], REQUEST)

    with pytest.raises(Refused, match="w-1") as refused:
        undo("run-7", plan, {"0/w-1/machine.prepare": {}, "0/w-1/host.tidy": {}})

    assert refused.value.remedy == "orchestrator node remove w-1"


@pytest.mark.parametrize(("steps", "cleaned"), [(0, []), (1, ["w-1"]), (2, [])])
def test_cleanup_leaves_a_host_that_may_have_joined(steps, cleaned):
    plan = add_nodes("p", [machine("w-1")], REQUEST)
    history = {step.id: {} for step in list(plan.steps())[:steps]}

    assert list(cleanup("run-7", plan, history).nodes()) == cleaned
