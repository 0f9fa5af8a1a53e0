"""The `replace` strategy: which machines, with which labels, in which order."""

import pytest

from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage
from orchestrator.kube.model import Node, Taint
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.nodes.membership.add.plan import WORKER, NewMachine
from orchestrator.maintenance.nodes.membership.replace.labels import labels_of, taints_of
from orchestrator.maintenance.nodes.membership.replace.plan import Replacement, cleanup, undo
from orchestrator.maintenance.rolling.provisioning import Machines, check, new_names, parse_hosts, version_suffix
from tests.fakes.steps import KINDS
from tests.fakes.upgrade_plans import upgrade
from tests.fakes.world import FLAGS

TO = parse("1.37.2")
HOSTS = Machines(hosts=("x", "y"))
COMMANDS = Machines(create_command=("make",), destroy=("scrap", "now"), timeout_s=30.0)

LEAVES = (
    "cluster.note, node.cordon, node.drain, cluster.gate:settled, remove.detach, remove.reset, host.tidy, remove.node"
)
JOINS = "machine.prepare, machine.join, machine.label, cluster.gate, host.tidy"
ONE_BY_ONE = f"2 x: {JOINS}\n3 a: {LEAVES}\n4 y: {JOINS}\n5 b: {LEAVES}\n"
TOGETHER = f"""\
2 x: replace.create, {JOINS}
2 y: replace.create, {JOINS}
3 a: {LEAVES}, replace.destroy
3 b: {LEAVES}, replace.destroy
"""


def plan(machines=HOSTS, **request):
    targets = [
        UpgradeNode("cp", control_plane=True),
        *(UpgradeNode(name, control_plane=False, selected=False) for name in "ab"),
    ]
    pairs = tuple(
        Replacement(old, NewMachine(new, "", WORKER, new), ("disk=ssd",), ("gpu:NoSchedule",), "10.0.0.5", "cloud://1")
        for old, new in (("a", "x"), ("b", "y"))
    )
    known = UpgradeOptions("upgrade-7", "ann@pc", FLAGS, 600.0, machines=machines, **request)
    return upgrade(targets, (Stage(TO, workers=True),), known, replacements=pairs)


def shown(made, nodes):
    return "".join(
        f"{number} {lane.node}: {', '.join(step.id.split('/', 2)[2] for step in lane.steps)}\n"
        for number, wave in enumerate(made.waves)
        for lane in wave.lanes
        if lane.node in nodes
    )


def started(made, *nodes, but=""):
    """What the journal has when these nodes got as far as the step before `but`."""
    steps = [s for s in made.steps() if s.node in nodes]
    names = [s.action for s in steps]
    return {s.id: {"unschedulable": False} for s in steps[: names.index(but) if but else None]}


# ---- the plan -------------------------------------------------------------------------------------------------------


def test_old_workers_are_removed_one_by_one_after_the_control_plane_and_their_replacement():
    made = plan()

    assert shown(made, "abxy") == ONE_BY_ONE
    assert {lane.node for wave in made.waves[:2] for lane in wave.lanes} == {"cp"}


def test_workers_that_are_replaced_together_all_wait_for_all_new_ones():
    assert shown(plan(COMMANDS, max_unavailable=2), "abxy") == TOGETHER


def test_a_new_worker_has_the_version_labels_and_taints_and_the_machine_of_its_predecessor_is_destroyed():
    made = plan(COMMANDS, accept=("Swap",))
    (join, _), (label, _), (create, _), (destroy, _) = (
        [s.params for s in made.steps() if s.action == action]
        for action in ("machine.join", "machine.label", "replace.create", "replace.destroy")
    )

    assert (join.version, join.taints, join.accept) == ("v1.37.2", ("gpu:NoSchedule",), ("Swap",))
    assert label.labels == ("disk=ssd",)
    assert (create.argv, create.replaces, create.version) == (("make",), "a", "v1.37.2")
    assert (destroy.argv, destroy.address, destroy.provider) == (("scrap", "now"), "10.0.0.5", "cloud://1")
    assert destroy.removed == next(s.id for s in made.steps() if s.action == "remove.node")


def test_a_pause_comes_after_the_first_worker_was_replaced():
    actions = [s.action for s in plan(pause_after="first-worker").steps()]

    assert actions.count("run.pause") == 1
    assert actions.index("remove.node") < actions.index("run.pause") < len(actions) - 5


@pytest.mark.parametrize("machines", [HOSTS, COMMANDS])
def test_plan_survives_serialization_and_has_unique_step_ids(machines):
    made = plan(machines, max_unavailable=2)
    ids = [s.id for s in made.steps()]

    assert Plan.from_json(made.to_json()).with_typed_params(KINDS) == made
    assert len(ids) == len(set(ids))


# ---- undo -----------------------------------------------------------------------------------------------------------


def test_undo_cleans_a_half_joined_machine_and_leaves_old_workers_alone():
    made = plan()

    found = undo("run-1", made, started(made, "cp") | started(made, "x", but="cluster.gate"))

    assert [(s.node, s.action) for s in found.steps()] == [("cp", "node.restore_scheduling"), ("x", "machine.undo")]


def test_undo_keeps_joined_workers_and_uncordons_the_old_one():
    made = plan()

    found = undo("run-1", made, started(made, "x") | started(made, "a", but="remove.reset"))

    assert [(s.node, s.action) for s in found.steps()] == [("a", "remove.return")]


@pytest.mark.parametrize(
    ("node", "next_step", "expected"),
    [
        ("x", "machine.join", [("x", "machine.undo")]),
        ("x", "machine.label", []),
        ("a", "remove.reset", [("a", "node.restore_scheduling")]),
        ("a", "host.tidy", []),
    ],
)
def test_cleanup_leaves_nodes_alone_that_have_begun_to_join_or_to_leave(node, next_step, expected):
    made = plan()

    found = cleanup("run-1", made, started(made, node, but=next_step))

    assert [(s.node, s.action) for s in found.steps()] == expected


# ---- machines -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "hosts"),
    [
        ("", ()),
        ("x", ("x",)),
        ("x, admin@y:22 ,", ("x", "admin@y:22")),
        ("# rack 7\nx  # left\n\ny,z\n", ("x", "y", "z")),
    ],
)
def test_machines_are_listed_with_commas_or_one_a_line(text, hosts):
    assert parse_hosts(text) == hosts


def test_a_machine_that_is_listed_twice_is_refused():
    with pytest.raises(BadUsage, match=" x "):
        parse_hosts("x,y,x")


def test_prepared_machines_are_taken_in_their_order_and_too_few_are_refused():
    assert new_names(["a"], HOSTS, "v1-37-2") == ("x",)
    with pytest.raises(BadUsage, match=r"3 workers.*--machines.* 2") as caught:
        new_names(["a", "b", "c"], HOSTS, "v1-37-2")
    assert caught.value.remedy.endswith(": a, b")


def test_workers_that_would_get_the_same_new_name_are_refused():
    with pytest.raises(BadUsage, match=r"a and a-v1-36-3 .* a-v1-37-2"):
        new_names(["a", "b", "a-v1-36-3"], COMMANDS, "v1-37-2")


def test_created_machines_have_the_name_of_the_old_worker_with_the_new_version():
    old = ["a", "b-v1-36-3", "c-20270131-0930"]

    assert new_names(old, COMMANDS, version_suffix(TO)) == ("a-v1-37-2", "b-v1-37-2", "c-v1-37-2")


@pytest.mark.parametrize(
    ("machines", "strategy", "why"),
    [
        (Machines(("x",), ("make",)), "replace", "--machines and --create-machine"),
        (Machines(), "replace", "--strategy replace"),
        (Machines(destroy=("scrap",)), "auto", "--destroy-machine"),
        (HOSTS, "rolling", "--strategy rolling"),
        (COMMANDS, "all-at-once", "--strategy all-at-once"),
    ],
)
def test_options_that_contradict_each_other_are_refused(machines, strategy, why):
    with pytest.raises(BadUsage, match=why) as caught:
        check(machines, strategy)

    assert caught.value.remedy


@pytest.mark.parametrize(
    ("machines", "strategy"),
    [(HOSTS, "replace"), (COMMANDS, "auto"), (Machines(), "rolling"), (Machines(), "auto")],
)
def test_options_that_belong_together_are_not_refused(machines, strategy):
    check(machines, strategy)


# ---- labels and taints ----------------------------------------------------------------------------------------------


def node(labels=None, provider="", taints=()):
    return Node("a", "", "", unschedulable=False, ready=True, provider_id=provider, taints=taints, labels=labels or {})


def test_new_worker_inherits_user_defined_labels():
    given = {"disk": "ssd", "example.com/team": "web", "node.kubernetes.io/pool": "a"}
    of_machine = {
        "kubernetes.io/hostname": "a",
        "kubernetes.io/arch": "amd64",
        "node.kubernetes.io/instance-type": "m5",
        "feature.node.kubernetes.io/cpu": "avx",
        "topology.ebs.csi.aws.com/zone": "z1",
    }

    assert labels_of(node({**of_machine, **given})) == given


def test_zone_is_inherited_unless_a_cloud_provider_sets_it():
    zone = {"topology.kubernetes.io/zone": "rack-7"}

    assert labels_of(node(zone)) == zone
    assert labels_of(node(zone, "aws:///z1/i-1")) == {}


def test_new_worker_inherits_taints_except_state_taints():
    gpu = Taint("gpu", "yes", "NoSchedule")
    state = (
        Taint("node.kubernetes.io/unschedulable", "", "NoSchedule"),
        Taint("node.kubernetes.io/not-ready", "", "NoExecute"),
    )

    assert taints_of(node(taints=(state[0], gpu, state[1]))) == (gpu,)
