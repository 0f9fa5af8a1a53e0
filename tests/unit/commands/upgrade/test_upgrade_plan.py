"""Plans of upgrades: which nodes, in which order, by which steps."""

from dataclasses import fields, replace

import msgspec
import pytest

from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode, control_plane_order
from orchestrator.commands.upgrade.options import PAUSES, UpgradeOptions, check_strategy_and_pause, workers_mode
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage
from orchestrator.kube.versions import Stage, WorkerOrder, parse
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks
from orchestrator.maintenance.kubeadm.edits.patches import SAVED_PATCH_DIR
from orchestrator.maintenance.kubeadm.edits.steps import KeptEdit
from orchestrator.maintenance.nodes.updates.options import SystemOptions
from orchestrator.maintenance.nodes.updates.plan import HostTask
from orchestrator.maintenance.rolling.plan import API_STABLE_S
from orchestrator.maintenance.rolling.strategy import STRATEGIES, choose_strategy
from tests.fakes.steps import KINDS
from tests.fakes.upgrade_plans import FACTS, upgrade
from tests.fakes.world import FLAGS

CONFIGURATION = "kind: ClusterConfiguration\nkubernetesVersion: v1.36.3\nnetworking: {}\n"
V137, V138 = Stage(parse("1.37.2"), workers=True), Stage(parse("1.38.1"), workers=True)

SMALL = """\
upgrade to v1.37.2
0 cp: etcd.snapshot, packages.prefetch
0 a: packages.prefetch
1 cp: cluster.note, cluster.gate:before, kubeadm.save, packages.repository, packages.install
2 cp: kubeadm.upgrade, cluster.gate:followed, addons.probe, kubelet.check, \
node.cordon, node.drain, kubelet.upgrade, cluster.gate:upgraded, node.return, cluster.gate:settled, host.tidy
2 a: kubeadm.save, packages.repository, packages.install
3 a: cluster.note, kubeadm.upgrade, cluster.gate:api-ready, kubelet.check, \
node.cordon, node.drain, kubelet.upgrade, cluster.gate:upgraded, node.return, \
cluster.gate:settled, host.tidy
"""


def planes(*names, leader="", **facts):
    return [UpgradeNode(name, control_plane=True, etcd_leader=name == leader, **facts) for name in names]


def workers(*names):
    return [UpgradeNode(name, control_plane=False) for name in names]


def plan(targets, *hops, **request):
    known = {
        "name": "upgrade-7",
        "owner": "ann@pc",
        "drain_params": FLAGS,
        "drain_timeout_s": 600.0,
        "configuration": CONFIGURATION,
    }
    options = {**known, **request}
    facts = {name: options.pop(name) for name in FACTS & options.keys()}
    return upgrade(targets, hops or (V137,), UpgradeOptions(**options), **facts)


def shown(made):
    lines = [
        f"{number} {lane.node}: {', '.join(step.id.split('/', 2)[2] for step in lane.steps)}\n"
        for number, wave in enumerate(made.waves)
        for lane in wave.lanes
    ]
    return "".join([f"{made.title}\n", *lines])


def waves(made):
    """The nodes of each wave."""
    return [[lane.node for lane in wave.lanes] for wave in made.waves]


def steps(made, action, node=""):
    return [s for s in made.steps() if s.action == action and node in ("", s.node)]


def params(made, action, name):
    return [(s.node, getattr(s.params, name)) for s in steps(made, action)]


MIXED = [
    UpgradeNode("p1", control_plane=True),
    UpgradeNode("p2", control_plane=True, uses_own_api_server=False),
    *workers("a"),
]
PLANS = {
    "small": plan([*planes("cp"), *workers("a")]),
    "without workers": plan(planes("cp")),
    "only a worker": plan([UpgradeNode("cp", control_plane=True, selected=False), *workers("a")]),
    "three": plan([*planes("p1", "p2", "p3", leader="p1"), *workers("a", "b", "c")], max_unavailable=2),
    "three that ask anyone": plan([*planes("p1", "p2", "p3", uses_own_api_server=False), *workers("a")]),
    "mixed": plan(MIXED),
    "two hops": plan([*planes("p1", "p2"), *workers("a", "b")], V137, V138),
    "with hooks": plan(
        [*planes("cp"), *workers("a")],
        hooks=NodeHooks(HookCommand(("notify", "now"), 30.0), HookCommand(("tell",), 20.0, on_node=True)),
        pause_after="first-worker",
    ),
    "nothing to go to": upgrade(workers("a"), (), UpgradeOptions("upgrade-7", "ann@pc", FLAGS, None)),
}


def test_a_small_plan_is_the_one_that_was_reviewed():
    assert shown(PLANS["small"]) == SMALL


@pytest.mark.parametrize("name", PLANS)
def test_no_two_steps_share_an_id_and_each_begins_with_its_wave_and_node(name):
    made = PLANS[name]
    ids = [s.id for s in made.steps()]

    assert len(ids) == len(set(ids))
    for number, wave in enumerate(made.waves):
        for lane in wave.lanes:
            assert {s.id.split("/")[0] for s in lane.steps} == {str(number)}
            assert {s.node for s in lane.steps} == {s.id.split("/")[1] for s in lane.steps} == {lane.node}


@pytest.mark.parametrize("name", PLANS)
def test_steps_refer_only_to_earlier_steps(name):
    seen = set()
    for step in PLANS[name].steps():
        named = [
            getattr(step.params, key)
            for key in ("cordon", "cordon_step_id", "drained", "drain_step_id", "install_step_id", "kubeadm")
            if hasattr(step.params, key)
        ]
        named += getattr(step.params, "after", {}).values()
        if step.action == "cluster.gate" and {"owners", "watches"} & set(step.params.checks):
            named.append(step.params.baseline_step_id)
        assert set(named) <= seen, step.id
        seen.add(step.id)


@pytest.mark.parametrize("name", PLANS)
def test_plan_survives_json(name):
    assert Plan.from_json(PLANS[name].to_json()).with_typed_params(KINDS) == PLANS[name]


# ---- order ------------------------------------------------------------------------------------------------------


def test_the_control_plane_whose_etcd_member_leads_comes_last_and_workers_after_all_of_them():
    targets = [*workers("a"), *planes("p1", "p2", "p3", leader="p1")]

    assert [t.name for t in control_plane_order(targets)] == ["p2", "p3", "p1"]
    assert waves(PLANS["three"]) == [
        ["p2", "p3", "p1", "a", "b", "c"],
        ["p2"],
        ["p3"],
        ["p1"],
        ["p1", "a", "b"],
        ["a", "b", "c"],
        ["c"],
    ]


def test_control_plane_kubelets_that_may_use_any_api_server_come_after_all_static_pods():
    made = PLANS["three that ask anyone"]

    assert waves(made)[1:] == [["p1"], ["p2"], ["p3"], ["p3", "a"], ["p1"], ["p2"], ["p3"], ["a"]]
    assert [s.node for s in steps(made, "kubeadm.upgrade")][:3] == ["p1", "p2", "p3"]
    assert [s.id for s in steps(made, "kubelet.upgrade")][:3] == [f"{n + 4}/p{n}/kubelet.upgrade" for n in (1, 2, 3)]
    assert {len(s.params.after) for s in steps(made, "kubelet.upgrade")} == {3}


def test_api_servers_must_stay_up_after_the_static_pod_upgrade():
    gates = [s for s in PLANS["mixed"].steps() if s.id.endswith(":static-pods")]

    assert [s.node for s in gates] == ["p1", "p2"]
    assert all(s.params.api_stable_s > 0 for s in gates)


def test_one_control_plane_leads_the_upgrade_and_the_others_follow():
    assert params(PLANS["three"], "kubeadm.upgrade", "mode") == [
        ("p2", "apply"),
        *((name, "node") for name in ("p3", "p1", "a", "b", "c")),
    ]


def test_kubeadm_apply_is_not_repeated():
    begun = CONFIGURATION.replace("1.36.3", "1.37.2")

    done = UpgradeNode("p0", control_plane=True, installed_version=parse("1.37.2"))

    assert params(plan([done, *planes("p1", "p2")], configuration=begun), "kubeadm.upgrade", "mode") == [
        ("p0", "node"),
        ("p1", "node"),
        ("p2", "node"),
    ]
    assert params(plan(planes("p1"), configuration=""), "kubeadm.upgrade", "mode") == [("p1", "apply")]


def test_interrupted_kubeadm_apply_is_repeated():
    """kubeadm writes its configuration before the addons, and before it cleans the kubelet's flags."""
    begun = CONFIGURATION.replace("1.36.3", "1.37.2")

    modes = params(plan(planes("p1", "p2"), configuration=begun), "kubeadm.upgrade", "mode")

    assert modes == [("p1", "apply"), ("p2", "node")]


def test_each_hop_goes_over_all_nodes_before_the_next_and_has_a_snapshot_of_its_own():
    made = PLANS["two hops"]

    one = [["p1", "p2", "a", "b"], ["p1"], ["p2"], ["p2", "a"], ["a", "b"], ["b"]]
    assert waves(made) == one + one
    assert [s.params.version for s in steps(made, "kubelet.upgrade", "a")] == ["v1.37.2", "v1.38.1"]
    assert [s.params.minor for s in steps(made, "packages.repository", "p1")] == ["1.37", "1.38"]
    assert params(made, "etcd.snapshot", "file") == [
        ("p1", "upgrade-7-v1.37.2.db"),
        ("p1", "upgrade-7-v1.38.1.db"),
    ]
    assert set(steps(made, "kubelet.upgrade", "a")[1].params.after.values()) == {
        "7/p1/kubeadm.upgrade",
        "9/p2/kubeadm.upgrade",
    }


def test_the_snapshot_is_taken_where_there_is_a_member_or_not_at_all():
    first, second = planes("p1", "p2")
    mixed = [replace(first, has_etcd=False), second]

    assert [s.node for s in steps(plan(mixed, V137), "etcd.snapshot")] == ["p2"]
    assert steps(plan([replace(p, has_etcd=False) for p in (first, second)], V137), "etcd.snapshot") == []


def test_workers_wait_for_the_hop_that_they_are_in():
    made = plan([*planes("cp"), *workers("a")], Stage(parse("1.37.2"), workers=False), V138)

    assert waves(made) == [["cp"], ["cp"], ["cp", "a"], ["cp"], ["cp", "a"], ["a"]]


def test_unselected_node_has_no_steps():
    made = PLANS["only a worker"]

    assert made.nodes() == ("a",)
    assert params(made, "kubelet.upgrade", "control_planes") == [("a", ("cp",))]
    assert steps(made, "etcd.snapshot") == []


def test_upgraded_worker_is_not_drained():
    there = [
        UpgradeNode("a", control_plane=False, installed_version=parse("1.37.2")),
        UpgradeNode("b", control_plane=False),
    ]

    assert waves(plan([*planes("cp"), *there]))[1:] == [["cp"], ["cp", "b"], ["b"]]
    assert waves(plan([*planes("cp"), *there], V138))[1:] == [["cp"], ["cp", "a"], ["a", "b"], ["b"]]
    assert waves(plan(there[:1])) == []


def test_images_are_fetched_for_control_plane_nodes_only():
    assert dict(params(PLANS["small"], "packages.prefetch", "images")) == {"cp": True, "a": False}


def test_updates_of_the_hosts_are_downloaded_with_the_packages_of_kubernetes():
    (cp,), (a,) = planes("cp"), workers("a")
    made = plan([cp, replace(a, os_work=HostTask("a", reboot=None, updates=("openssl=3.0.1",)))])

    assert [step.node for lane in made.waves[0].lanes for step in lane.steps if step.action == "system.fetch"] == ["a"]


# ---- pauses and hooks -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("pause", "before"),
    [
        ("first-control-plane", [["p1"]]),
        ("control-planes", [["p1"], ["p2"]]),
        ("first-worker", [["p1"], ["p2"], ["a"]]),
    ],
)
def test_a_pause_is_a_wave_of_its_own_and_comes_once(pause, before):
    made = plan([*planes("p1", "p2"), *workers("a", "b")], V137, V138, pause_after=pause)

    (paused,) = steps(made, "run.pause")
    number = next(n for n, wave in enumerate(made.waves) if wave.lanes[0].steps[0] is paused)
    assert waves(made)[1:number] == before
    assert [len(lane.steps) for lane in made.waves[number].lanes] == [1]
    assert paused.params.why == f"after the {pause.replace('-', ' ')}"


def test_each_pause_that_can_be_asked_for_is_known():
    for pause in PAUSES:
        assert len(steps(plan([*planes("cp"), *workers("a")], pause_after=pause), "run.pause")) == 1


@pytest.mark.parametrize("made", PLANS.values(), ids=PLANS)
def test_no_gate_comes_before_the_baseline_that_it_compares_with(made):
    recorded = set()
    for step in made.steps():
        if step.action == "cluster.note":
            recorded.add(step.id)
        if step.action == "cluster.gate":
            assert step.params.baseline_step_id in recorded, step.id


def test_workers_are_prepared_during_the_previous_node():
    made = PLANS["three"]

    _, *others = [line for line in shown(made).splitlines() if line.startswith("4 ")]
    assert others == [f"4 {name}: kubeadm.save, packages.repository, packages.install" for name in ("a", "b")]
    _, before, own = [line for line in shown(made).splitlines() if " c: " in line]
    assert before == "5 c: kubeadm.save, packages.repository, packages.install, kubeadm.upgrade"
    assert own.startswith("6 c: cluster.note, cluster.gate:api-ready, kubelet.check, node.cordon, node.drain, ")
    last = made.waves[4].lanes[0]
    assert (last.node, last.steps[0].action) == ("p1", "kubeadm.patches")
    assert {s.params.baseline_step_id for s in last.steps if s.action == "cluster.gate"} == {"3/p1/cluster.note"}
    assert {s.node for wave in made.waves[1:4] for lane in wave.lanes for s in lane.steps} == {"p1", "p2", "p3"}


@pytest.mark.parametrize(
    "request_", [{"pause_after": "first-worker"}, {"hooks": NodeHooks(before=HookCommand(("notify",), 30.0))}]
)
def test_workers_are_not_touched_ahead_of_a_pause_or_of_their_hook(request_):
    made = plan([*planes("cp"), *workers("a", "b")], **request_)

    assert [nodes for nodes in waves(made)[1:] if nodes != ["b"]][:2] == [["cp"], ["a"]]
    assert [s.id.split("/")[0] for s in steps(made, "packages.install")] == [
        s.id.split("/")[0] for s in steps(made, "kubeadm.upgrade")
    ]


def test_node_that_gets_only_static_pods_is_checked_and_cleaned_up():
    made = plan([*planes("cp", installed_version=V137.to), *workers("a")])

    assert waves(made)[1:] == [["cp"], ["cp", "a"], ["a"]]
    assert [s.action for s in made.waves[2].lanes[0].steps] == ["kubeadm.upgrade", "cluster.gate", "host.tidy"]


def test_node_that_gets_only_static_pods_runs_both_hooks():
    hooks = NodeHooks(HookCommand(("set",), 30.0), HookCommand(("unset",), 30.0))

    made = plan(planes("cp", installed_version=V137.to), hooks=hooks)

    assert params(made, "hook.run", "argv") == [("cp", ("set",)), ("cp", ("unset",))]


def test_hooks_are_around_every_node():
    made = PLANS["with hooks"]

    for node in ("cp", "a"):
        names = [s.id.split("/", 2)[2] for s in made.steps() if s.node == node]
        assert names.index("hook.run:before") < names.index("packages.repository")
        assert names.index("hook.run:after") > names.index("node.return")
    before, after = (s.params for s in steps(made, "hook.run", "a"))
    assert (before.argv, before.run_timeout_s, before.on_node) == (("notify", "now"), 30.0, False)
    assert (after.argv, after.run_timeout_s, after.on_node) == (("tell",), 20.0, True)


# ---- what is passed on ------------------------------------------------------------------------------------------


def test_jobs_end_between_the_cordon_and_the_drain_of_each_node():
    made = plan([*planes("cp"), *workers("a")], drain_params=msgspec.structs.replace(FLAGS, wait_for_jobs_s=60.0))

    assert shown(made).count("node.cordon, node.wait_for_jobs, node.drain") == 2


def test_options_reach_the_steps():
    made = plan(
        [*planes("cp"), *workers("a")],
        accept=("Swap",),
        renews_certificates=False,
        close_connections=False,
        gate_s=300.0,
        drain_timeout_s=None,
    )

    assert {tuple(p) for _, p in params(made, "kubeadm.upgrade", "accept")} == {("Swap",)}
    assert {tuple(p) for _, p in params(made, "kubeadm.upgrade", "options")} == {("--certificate-renewal=false",)}
    for action in ("kubeadm.upgrade", "kubelet.upgrade"):
        assert {p for _, p in params(made, action, "close_connections")} == {False}
    assert {s.timeout_s for s in steps(made, "cluster.gate")} == {300.0}
    assert [s.timeout_s for s in steps(made, "node.drain")] == [None, None]
    lasting = {s.id: s.params.api_stable_s for s in steps(made, "cluster.gate") if s.params.api_stable_s}
    assert lasting == {"2/cp/cluster.gate:upgraded": API_STABLE_S}


def test_commands_on_hosts_are_known_by_the_plans_name():
    made = PLANS["with hooks"]

    assert {s.params.plan for s in made.steps()} == {"upgrade-7"}


def test_a_kubelet_knows_how_its_node_is_drained():
    made = PLANS["small"]

    for kubelet, drain in zip(steps(made, "kubelet.upgrade"), steps(made, "node.drain"), strict=True):
        (cordon,) = steps(made, "node.cordon", drain.node)
        expected = msgspec.structs.replace(FLAGS, cordon=cordon.id, plan="upgrade-7")
        assert kubelet.params.drain_step_id == drain.id
        assert kubelet.params.drain == drain.params == expected


# ---- usage ------------------------------------------------------------------------------------------------------


def test_an_upgrade_of_no_node_is_refused():
    with pytest.raises(BadUsage, match="no node"):
        plan([UpgradeNode("cp", control_plane=True, selected=False)])


@pytest.mark.parametrize(
    ("wanted", "pause", "why", "known"),
    [
        ("rolling", "lunch", 'invalid --pause-after "lunch"', PAUSES),
        ("yolo", "", 'invalid --strategy "yolo"', STRATEGIES),
    ],
)
def test_invalid_choice_is_refused_with_the_valid_ones(wanted, pause, why, known):
    with pytest.raises(BadUsage, match=why) as caught:
        check_strategy_and_pause(wanted, pause)

    assert all(name in caught.value.remedy for name in known)


@pytest.mark.parametrize("wanted", STRATEGIES)
@pytest.mark.parametrize("pause", ["", *PAUSES])
def test_valid_choices_are_accepted(wanted, pause):
    check_strategy_and_pause(wanted, pause)


def test_upgrade_without_a_target_is_an_empty_plan():
    assert (PLANS["nothing to go to"].title, PLANS["nothing to go to"].waves) == ("upgrade", ())


@pytest.mark.parametrize(
    ("wanted", "workers_", "schedulable", "found"),
    [
        ("rolling", 1, 1, "rolling"),
        ("all-at-once", 5, 6, "all-at-once"),
        ("auto", 1, 1, "all-at-once"),
        ("auto", 0, 1, "all-at-once"),
        ("auto", 1, 2, "rolling"),
        ("auto", 3, 3, "rolling"),
    ],
)
def test_auto_rolls_where_pods_have_another_node_to_go_to(wanted, workers_, schedulable, found):
    chosen, why = choose_strategy(wanted, workers_, schedulable)

    assert chosen == found
    assert bool(why) == (wanted == "auto")


def test_auto_replaces_workers_if_there_are_new_machines():
    assert choose_strategy("auto", 3, 3, machines=True)[0] == "replace"


@pytest.mark.parametrize(("text", "mode"), [("each-hop", WorkerOrder.EACH_HOP), ("last", WorkerOrder.LAST)])
def test_workers_follow_in_each_hop_or_in_the_last(text, mode):
    assert workers_mode(text) is mode


def test_invalid_workers_value_is_refused():
    with pytest.raises(BadUsage, match='invalid --workers "never"'):
        workers_mode("never")


@pytest.mark.parametrize("asks_itself", [True, False])
def test_control_plane_node_with_a_new_kubelet_is_not_drained_again(asks_itself):
    """kubeadm runs once more, because it may have failed late. That is harmless."""
    done = planes("p1", installed_version=V137.to, uses_own_api_server=asks_itself)
    found = plan([*done, *planes("p2", uses_own_api_server=asks_itself)])

    mine = [step.action for step in found.steps() if step.node == "p1"]
    assert "kubeadm.upgrade" in mine
    assert not {"node.cordon", "node.drain", "kubelet.upgrade"} & set(mine)
    assert mine[-1] == "host.tidy"
    assert [s.node for s in found.steps() if s.action == "kubelet.upgrade"] == ["p2"]


def test_upgrades_wait_longer_for_lasting_health_than_reboots():
    """A new kubelet restarts static pods up to 5 s after its first start."""
    reboot_s = next(option.default for option in fields(SystemOptions) if option.name == "api_stable_s")

    gates = steps(plan(planes("cp")), "cluster.gate")

    assert max(gate.params.api_stable_s for gate in gates) > 2 * reboot_s


@pytest.mark.parametrize("accept", [(), ("SystemVerification",)])
def test_kubeadm_ignores_system_verification_in_a_container(accept):
    made = plan(planes("cp", is_container=True), V137, accept=accept)

    assert [s.params.accept for s in made.steps() if s.action == "kubeadm.upgrade"] == [("SystemVerification",)]


def test_edits_are_patched_before_kubeadm_and_verified_before_the_drain():
    edited = UpgradeNode("cp", control_plane=True, edits=(KeptEdit("kubelet", ("maxPods",), "0"),))

    made = plan([edited, *workers("a")])

    assert "kubeadm.patches, kubeadm.upgrade, kubeadm.edits, cluster.gate:followed, addons.probe" in shown(made)
    assert params(made, "kubeadm.upgrade", "options") == [("cp", (f"--patches={SAVED_PATCH_DIR}",)), ("a", ())]


def test_units_are_kept_before_the_packages_and_objects_are_put_back_right_after_kubeadm():
    edits = (KeptEdit("service/kube-dns", ("spec", "type"), "0"),)
    edited = UpgradeNode("cp", control_plane=True, edits=edits, kept_units=("kubelet.service",), announced=())

    steps = shown(plan([edited, *workers("a")]))

    assert "kubeadm.save, kubeadm.override_units, packages.repository" in steps
    assert "cp: kubeadm.upgrade, kubeadm.put_back, kubeadm.edits, kubeadm.compare, cluster.gate" in steps


OLD, NEW, MIXED = parse("1.36.3"), V137.to, None


@pytest.mark.parametrize(
    ("installed", "selected", "probing"),
    [
        ((OLD, OLD, OLD), "abc", ["c"]),
        ((OLD, NEW, NEW), "abc", ["a"]),
        ((MIXED, MIXED, MIXED), "abc", ["c"]),
        ((OLD, NEW, MIXED), "abc", ["a", "c"]),
        ((OLD, OLD, OLD), "a", []),
        ((NEW, NEW, OLD), "c", ["c"]),
        ((NEW, NEW, NEW), "abc", []),
    ],
)
def test_addons_are_probed_where_the_last_api_server_is_upgraded(installed, selected, probing):
    nodes = [
        UpgradeNode(name, control_plane=True, installed_version=version, selected=name in selected)
        for name, version in zip("abc", installed, strict=True)
    ]

    assert [step.node for step in steps(plan(nodes), "addons.probe")] == probing


def test_all_at_once_drains_all_workers_together_and_ignores_pdbs():
    options = UpgradeOptions("upgrade-7", "ann@pc", FLAGS, None)

    made = upgrade(workers("a", "b", "c"), (V137,), options, strategy="all-at-once", worker_count=3)

    drains = steps(made, "node.drain")
    assert len({step.id.partition("/")[0] for step in drains}) == 1  # the number of the wave
    assert [step.params.disable_eviction for step in drains] == [True] * 3
