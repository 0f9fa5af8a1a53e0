"""The plans of `os-upgrade` and `reboot`: who is drained, who reboots, and in which order."""

import pytest

from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.nodes.membership.add.plan import WORKER, AddRequest, NewMachine
from orchestrator.maintenance.nodes.membership.replace.plan import Replacement
from orchestrator.maintenance.nodes.updates.facts import HostUpdates, Update, UpdateSelection
from orchestrator.maintenance.nodes.updates.options import RebootPolicy, SystemOptions
from orchestrator.maintenance.nodes.updates.plan import HostTask, NewWorkers, build_plan, needs_reboot
from orchestrator.maintenance.rolling.provisioning import Machines
from tests.fakes.world import FLAGS

CURL = Update("curl", "7.88.1-10", "7.88.1-11", 300_000, security=False)


def plan(*targets, planes=("cp-1",), max_unavailable=1, new=None, **first):
    request = SystemOptions("os-1", "ann", FLAGS, None, max_unavailable, **first)
    return build_plan(targets, planes, request, new)


def worker(name="node-1", **how):
    return HostTask(name, **{"reboot": False, "updates": ("curl=7.88.1-11",), **how})


def plane(name, **how):
    return worker(name, control_plane=True, **how)


def steps(subject, node="node-1"):
    """The steps of a node, in order; those that depend on the host's answer with a question mark."""
    return [
        step.id.rpartition("/")[2] + ("?" if step.params.only_if else "")
        for step in subject.steps()
        if step.node == node
    ]


def waves(subject):
    return [[lane.node for lane in wave.lanes] for wave in subject.waves]


def work(subject):
    """The waves without those that only tidy up."""
    return [
        [lane.node for lane in wave.lanes]
        for wave in subject.waves
        if {step.action for lane in wave.lanes for step in lane.steps} != {"host.tidy"}
    ]


@pytest.mark.parametrize(
    ("host", "policy", "reboots"),
    [
        (HostUpdates("", (CURL,)), RebootPolicy.IF_REQUIRED, None),
        (HostUpdates("", (CURL,), packages_requiring_reboot=("curl",)), RebootPolicy.IF_REQUIRED, True),
        (HostUpdates("", reboot_pending=True), RebootPolicy.IF_REQUIRED, True),
        (HostUpdates("", reboot_pending=None), RebootPolicy.IF_REQUIRED, False),
        (HostUpdates(""), RebootPolicy.ALWAYS, True),
        (HostUpdates("", (CURL,), reboot_pending=True), RebootPolicy.NEVER, False),
    ],
)
def test_reboot_depends_on_policy_updates_and_pending_reboot(host, policy, reboots):
    assert needs_reboot(host, policy) is reboots


def test_a_node_with_nothing_to_do_is_left_alone():
    subject = plan(worker(updates=()), worker("node-2"))

    assert subject.nodes() == ("node-2",)
    assert subject.title == "os-upgrade node-2"


def test_without_any_work_the_plan_is_empty():
    subject = plan(worker(updates=()))

    assert subject.waves == ()


def test_updates_that_disrupt_no_pod_are_installed_without_a_drain():
    assert steps(plan(worker())) == [
        "system.fetch",
        "system.install",
        "cluster.note",
        "cluster.gate:updated",
        "host.tidy",
    ]


def test_a_node_is_drained_while_its_container_runtime_restarts():
    assert steps(plan(worker(restarts_node_services=True))) == [
        "system.fetch",
        "cluster.note",
        "node.cordon",
        "node.drain",
        "system.install",
        "cluster.gate:back",
        "node.return",
        "cluster.gate:settled",
        "host.tidy",
    ]


def test_a_reboot_that_the_host_may_ask_for_is_in_the_plan_with_its_drain():
    assert steps(plan(worker(reboot=None))) == [
        "system.fetch",
        "system.install",
        "system.check",
        "cluster.note",
        "node.cordon?",
        "node.drain?",
        "system.reboot?",
        "cluster.gate:back?",
        "node.return?",
        "cluster.gate:settled?",
        "cluster.gate:updated",
        "host.tidy",
    ]


def test_a_node_that_reboots_runs_its_health_checks_once():
    (updated,) = (step for step in plan(worker(reboot=None)).steps() if step.id.endswith("gate:updated"))

    assert updated.params.skipped({updated.params.unless: {"needed": True}})
    assert updated.params.unless == "0/node-1/system.check"


def test_a_drained_node_needs_no_second_drain_for_such_a_reboot():
    found = steps(plan(worker(reboot=None, restarts_node_services=True)))

    assert found.count("node.drain") == 1
    assert [step for step in found if step.endswith("?")] == ["system.reboot?"]


def test_workers_come_in_groups_then_control_plane_nodes_one_by_one_the_leader_last():
    names = ("cp-1", "cp-2", "cp-3")

    subject = plan(
        *(plane(name, updates=(), reboot=True, etcd_leader=name == "cp-1") for name in names),
        *(worker(f"node-{n}", updates=(), reboot=True) for n in range(1, 4)),
        planes=names, max_unavailable=2,
    )  # fmt: skip

    assert waves(subject) == [["node-1", "node-2"], ["node-3"], ["cp-2"], ["cp-3"], ["cp-1"]]


def test_next_nodes_install_early_once_real_pods_have_run_on_the_first():
    names = ("cp-1", "cp-2")
    workers = (worker(f"node-{n}", reboot=True) for n in range(1, 4))
    subject = plan(*workers, *(plane(name, reboot=True) for name in names), planes=names)

    assert work(subject)[1:] == [["node-1"], ["node-2"], ["node-3", "cp-1"], ["cp-1"], ["cp-2"]]
    assert [step.action for step in subject.waves[3].lanes[1].steps] == ["system.install"]
    assert [steps(subject, node).count("system.install") for node in subject.nodes()] == [1] * 5
    assert steps(subject, "node-2").index("node.drain") < steps(subject, "node-2").index("system.install")


def test_updates_that_disrupt_pods_wait_for_the_drain_of_their_own_node():
    subject = plan(worker(reboot=True), worker("node-2", restarts_node_services=True))

    assert work(subject)[1:] == [["node-1"], ["node-2"]]
    found = steps(subject, "node-2")
    assert found.index("node.drain") < found.index("system.install")


def test_a_node_that_reboots_is_drained_after_the_installation():
    found = steps(plan(worker(reboot=True)))

    assert found.index("system.install") < found.index("node.cordon") < found.index("system.reboot")


def test_before_another_node_is_drained_the_api_is_stable_and_kubelets_watch_their_pods():
    subject = plan(plane("cp-1", reboot=True), plane("cp-2", reboot=True), planes=("cp-1", "cp-2"))

    gates = {step.id.rpartition("/")[2] + step.node: step.params for step in subject.steps_of(HealthGate.Params)}
    assert [gates[f"cluster.gate:back{node}"].api_stable_s > 0 for node in ("cp-1", "cp-2")] == [True, False]
    assert ["watches" in gates[f"cluster.gate:settled{node}"].checks for node in ("cp-1", "cp-2")] == [True, False]


def test_packages_are_downloaded_on_all_nodes_first():
    subject = plan(worker(), worker("node-2"), worker("node-3", updates=(), reboot=True))

    assert waves(subject)[0] == ["node-1", "node-2"]
    assert [[step.action for step in lane.steps] for lane in subject.waves[0].lanes] == [
        ["system.fetch", "system.install"],  # the first node installs immediately
        ["system.fetch"],
    ]


def test_remaining_nodes_wait_for_the_canaries():
    subject = plan(*(worker(f"node-{n}") for n in range(1, 5)), canary=2, soak_s=600.0, max_unavailable=3)

    assert work(subject)[1:] == [["node-1", "node-2"], ["node-1", "node-2"], ["node-3"], ["node-3", "node-4"]]
    assert "cluster.soak" in steps(subject)
    assert subject.waves[-3].lanes[0].steps[0].params.changed == ("node-1", "node-2")


def test_remaining_nodes_do_not_install_before_the_canaries_are_done():
    subject = plan(worker(reboot=True), worker("node-2", reboot=True), canary=1, max_unavailable=2)

    installs = [step.id for step in subject.steps() if step.action == "system.install"]
    assert installs == ["0/node-1/system.install", "3/node-2/system.install"]


def test_soak_is_skipped_if_no_node_follows():
    assert "cluster.soak" not in steps(plan(worker(), canary=1, soak_s=600.0))


# ---- the strategy `replace` ------------------------------------------------------------------------------------------


def new_workers(*old, reboots=True, machines=Machines(hosts=("x", "y"))):  # noqa: B008  it is frozen
    pairs = tuple(Replacement(name, NewMachine(f"new-{name}", "10.0.0.9", WORKER, f"new-{name}")) for name in old)
    request = AddRequest("v1.36.3", ("cp-1",))
    return NewWorkers(pairs, machines, request, UpdateSelection(("security",), ("curl",)), reboots=reboots)


def test_workers_are_replaced_one_by_one_and_control_plane_nodes_updated_in_place():
    subject = plan(plane("cp-1"), worker(), worker("node-2"), new=new_workers("node-1", "node-2"))

    assert work(subject) == [["cp-1"], ["new-node-1"], ["node-1"], ["new-node-2"], ["node-2"], ["cp-1"]]
    assert "system.install" in steps(subject, "cp-1")
    assert "system.install" not in steps(subject)


def test_a_new_machine_is_updated_and_rebooted_if_necessary_before_it_joins():
    subject = plan(worker(), new=new_workers("node-1"))

    assert steps(subject, "new-node-1")[:5] == [
        "system.update", "system.check", "system.reboot?", "machine.prepare", "machine.join",
    ]  # fmt: skip
    [update] = [step.params for step in subject.steps() if step.action == "system.update"]
    assert (update.packages, update.exclude, update.address) == (("security",), ("curl",), "10.0.0.9")


def test_a_new_machine_does_not_reboot_if_that_is_not_wanted():
    subject = plan(worker(), new=new_workers("node-1", reboots=False))

    assert steps(subject, "new-node-1")[:2] == ["system.update", "machine.prepare"]


def test_the_other_workers_are_replaced_after_the_canary_has_soaked():
    subject = plan(worker(), worker("node-2"), new=new_workers("node-1", "node-2"), canary=1, soak_s=600.0)

    assert waves(subject) == [["new-node-1"], ["node-1"], ["new-node-1"], ["new-node-2"], ["node-2"]]
    [soak] = subject.waves[2].lanes[0].steps
    assert soak.params.baseline_step_id in {step.id for step in subject.steps() if step.node == "node-1"}


def test_only_etcd_member_is_backed_up_before_its_cordon():
    actions = steps(plan(plane("cp-1", reboot=True, needs_snapshot=True)), "cp-1")

    assert actions.index("etcd.snapshot") < actions.index("node.cordon")
