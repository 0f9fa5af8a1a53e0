"""The actions that run kubeadm and upgrade kubelets, on a cluster with hosts in memory."""

import pytest

from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.commands.upgrade.steps import kubeadm_command
from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.errors import CommandFailed, Refused
from tests.fakes.mentions import Mentions
from tests.fakes.site_machines import FakePackage
from tests.fakes.site_world import SiteWorld
from tests.fakes.stage import Stage, drained, installed, lost, moved, upgraded
from tests.fakes.steps import decision_of, stored

OLD, TO = "1.36.3", "1.37.2"


@pytest.fixture
def world(tmp_path):
    made = SiteWorld(tmp_path / "world")
    yield made
    assert made.site.rules.broken == []


# ---- kubeadm.upgrade --------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("closes", "word"), [(True, "yes"), (False, "no")])
def test_static_pods_are_upgraded_and_the_settings_of_the_cluster_follow(world, closes, word):
    installed(world, "cp-1", TO, "kubeadm")
    stage = Stage(world, "kubeadm.upgrade", "cp-1", request={"close_connections": closes})
    assert stage.decide() == Needed(
        Mentions("kube-apiserver", "v1.36.3", "kube-controller-manager", "kube-scheduler", "v1.37.2")
    )

    assert stage.apply() == Done(Mentions("v1.37.2"))

    assert world.site.kubernetes == TO
    (argv,) = [e.argv for e in world.machine("cp-1").errands.values()]
    assert argv[-6:] == (word, "kubeadm", "upgrade", "apply", "--yes", "v1.37.2")
    said = [fields["line"] for name, fields in stage.events if name == "kubeadm.said"]
    assert sum("Moving new manifest" in line for line in said) == 4


@pytest.mark.parametrize(("planes", "api_down"), [(1, True), (3, False)])
def test_progress_names_each_component_and_expected_api_downtime(tmp_path, planes, api_down):
    world = SiteWorld(tmp_path / "site", planes=planes)
    node = "cp-1" if planes == 1 else "cp-2"
    installed(world, node, TO, "kubeadm")
    stage = Stage(world, "kubeadm.upgrade", node)

    stage.apply()

    progress = [fields for name, fields in stage.events if name == "step.progress"]
    assert [fields["doing"] for fields in progress if "doing" in fields] == [Mentions(name) for name in STATIC_PODS]
    assert {fields["api_down"] for fields in progress} == {api_down}


def test_accepted_checks_and_extra_flags_reach_kubeadm(world):
    upgraded(world, "cp-1")
    installed(world, "node-1", TO, "kubeadm")
    request = {"accept": ("Swap", "SystemVerification"), "renews_certificates": False}
    stage = Stage(world, "kubeadm.upgrade", "node-1", request=request)

    assert stage.apply() == Done(Mentions("kubelet", "v1.37.2"))

    (argv,) = [e.argv for e in world.machine("node-1").errands.values()]
    words = ("--ignore-preflight-errors=Swap,SystemVerification", "--certificate-renewal=false")
    assert argv == ("kubeadm", "upgrade", "node", *words)


def test_kubeadm_does_not_start_after_etcds_data_was_moved(world):
    installed(world, "cp-1", TO, "kubeadm")
    world.machine("cp-1").data_dir = "/var/lib/etcd-from-backup"

    with pytest.raises(Refused, match="/var/lib/etcd-from-backup"):
        Stage(world, "kubeadm.upgrade", "cp-1").apply()

    assert not world.machine("cp-1").errands


def test_prerelease_adds_kubeadms_flag(world):
    stage = Stage(world, "kubeadm.upgrade", "cp-1")
    stage.change(version="v1.38.0-rc.1")

    assert kubeadm_command(stage.step) == [
        "kubeadm", "upgrade", "apply", "--yes", "--allow-experimental-upgrades", "v1.38.0-rc.1",
    ]  # fmt: skip


@pytest.mark.parametrize("node", ["cp-1", "node-1"])
def test_wrong_kubeadm_version_blocks_the_step(world, node):
    stage = Stage(world, "kubeadm.upgrade", node)

    found = stage.decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions(node, "kubeadm", "v1.36.3")
    assert found.unblocked_by == stage.step.params.install_step_id


def test_a_worker_follows_all_api_servers(world):
    installed(world, "node-1", TO, "kubeadm")
    stage = Stage(world, "kubeadm.upgrade", "node-1")

    found = stage.decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("node-1", "cp-1", "v1.36.3")
    assert found.unblocked_by == "2/cp-1/kubeadm.upgrade"


def test_worker_waits_until_the_new_api_server_is_running(world):
    installed(world, "node-1", TO, "kubeadm")
    world.machine("cp-1").manifests["kube-apiserver"] = TO

    assert isinstance(Stage(world, "kubeadm.upgrade", "node-1").decide(), Blocked)


def test_api_servers_are_never_two_minors_apart(tmp_path):
    world = SiteWorld(tmp_path / "three", planes=3)
    installed(world, "cp-2", TO, "kubeadm")
    world.machine("cp-3").manifests["kube-apiserver"] = "1.35.0"
    stage = Stage(world, "kubeadm.upgrade", "cp-2")

    found = stage.decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("cp-3", "v1.35.0")


def test_unknown_api_server_version_blocks_the_step(tmp_path):
    world = SiteWorld(tmp_path / "three", planes=3)
    installed(world, "node-1", TO, "kubeadm")
    lost(world, "cp-1")

    found = Stage(world, "kubeadm.upgrade", "node-1").decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("cp-1", "API server")


def test_upgraded_worker_needs_no_kubeadm_run(world):
    stage = Stage(world, "kubeadm.upgrade", "node-1")
    installed(world, "node-1", TO)
    world.machine("node-1").running = TO

    assert stage.decide() == Done(Mentions("kubelet", "v1.37.2"))


def test_first_control_plane_node_is_done_only_after_kubeadm_succeeded(world):
    upgraded(world, "cp-1")
    assert Stage(world, "kubeadm.upgrade", "cp-1", request={"configuration": ""}).decide() == Needed(
        Mentions("v1.37.2")
    )


def test_other_control_plane_node_is_done_once_its_kubelet_is_new(world):
    """The cluster's settings show that another node went first, and its kubelet shows that kubeadm finished there."""
    upgraded(world, "cp-1")
    stage = Stage(world, "kubeadm.upgrade", "cp-1")
    stage.change(mode="node")
    assert stage.decide() == Needed(Mentions("v1.37.2"))

    installed(world, "cp-1", TO)
    world.machine("cp-1").running = TO
    assert stage.decide() == Done(Mentions("v1.37.2"))


@pytest.mark.parametrize(
    ("state", "rc", "text"),
    [
        ("running", -1, "running"),
        ("vanished", -1, "interrupted"),
        ("late", -1, "timed out"),
        ("ended", 1, "exit code 1"),
    ],
)
def test_outcome_of_the_last_attempt_is_reported(world, state, rc, text):
    upgraded(world, "cp-1")
    stage = Stage(world, "kubeadm.upgrade", "cp-1")
    now = {**stored(stage.facts()), "trace": state, "rc": rc}

    assert decision_of(stage.doing, now, stage.step, {}) == Needed(Mentions("v1.37.2", text))


@pytest.mark.parametrize(("for_s", "waited_s"), [(30.0, 30.0), (9999.0, 120.0)])
def test_kubeadm_waits_for_current_mirror_pods(world, for_s, waited_s):
    """It waits until that knowledge changes; longer than it waits itself, nobody waits for it."""
    installed(world, "cp-1", TO, "kubeadm")
    machine, stage, began = world.machine("cp-1"), Stage(world, "kubeadm.upgrade", "cp-1"), world.clock.now()
    machine.faults["mirrors"] = ("etcd",)
    world.site.after(for_s, machine.faults.clear)
    world.clock.slept.clear()

    stage.apply()

    waits = [fields["why"] for name, fields in stage.events if name == "gate.waiting"]
    assert list(set(waits)) == [Mentions("mirror pods", "etcd")]
    assert waited_s <= sum(world.clock.slept[: len(waits)]) <= waited_s + 4.0
    assert world.clock.now() > began + waited_s


def test_kubeadm_error_is_quoted(world):
    installed(world, "cp-1", TO, "kubeadm")
    world.machine("cp-1").faults["kubeadm"] = "refuses"

    with pytest.raises(CommandFailed, match="CoreDNSUnsupportedPlugins") as caught:
        Stage(world, "kubeadm.upgrade", "cp-1").apply()

    assert caught.value.rc == 1
    assert ".yaml" not in str(caught.value)
    assert "kube-apiserver v1.36.3" in str(caught.value)


def test_failed_worker_gets_no_rollback_hint(world):
    upgraded(world, "cp-1")
    installed(world, "node-1", TO, "kubeadm")
    world.machine("node-1").faults["kubeadm"] = "fails late"

    with pytest.raises(CommandFailed, match="kubelet-config") as caught:
        Stage(world, "kubeadm.upgrade", "node-1").apply()

    assert "rollback" not in caught.value.remedy
    assert "no static pods" in str(caught.value)


# ---- kubelet.upgrade --------------------------------------------------------------------------------------------


def ready_for_kubelet(world):
    upgraded(world, "cp-1")
    moved(world, "node-1")
    drained(world, "node-1")


def test_a_kubelet_is_installed_held_and_restarted(world):
    ready_for_kubelet(world)
    stage = Stage(world, "kubelet.upgrade", "node-1")
    assert stage.decide() == Needed(Mentions("kubelet", "v1.36.3", "v1.37.2"))

    assert stage.apply() == Done(Mentions("v1.37.2"))

    machine = world.machine("node-1")
    assert (machine.running, machine.replaced) == (TO, False)
    assert {machine.packages[name].held for name in ("kubelet", "kubectl")} == {True}
    assert machine.packages["kubeadm"].version == OLD


def test_installed_kubelet_is_restarted(world):
    ready_for_kubelet(world)
    installed(world, "node-1", TO)
    world.machine("node-1").replaced = True
    stage = Stage(world, "kubelet.upgrade", "node-1")
    assert stage.decide() == Needed(Mentions("kubelet", "v1.36.3", "v1.37.2"))

    stage.apply()

    assert world.machine("node-1").running == TO


def test_replaced_binary_of_the_same_version_needs_a_restart(world):
    ready_for_kubelet(world)
    installed(world, "node-1", TO)
    world.machine("node-1").running, world.machine("node-1").replaced = TO, True

    assert isinstance(Stage(world, "kubelet.upgrade", "node-1").decide(), Needed)


@pytest.mark.parametrize("part", ["manifests", "components"])
def test_a_kubelet_is_never_newer_than_an_api_server(world, part):
    ready_for_kubelet(world)
    getattr(world.machine("cp-1"), part)["kube-apiserver"] = OLD
    stage = Stage(world, "kubelet.upgrade", "node-1")

    found = stage.decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("node-1", "cp-1", "v1.36.3")
    assert found.unblocked_by == "2/cp-1/kubeadm.upgrade"


def test_a_kubelet_waits_for_the_api_servers_that_it_may_ask(tmp_path):
    world = SiteWorld(tmp_path / "three", planes=3)
    upgraded(world, "cp-2")
    world.site.change_node("cp-2", unschedulable=True)
    stage = Stage(world, "kubelet.upgrade", "cp-2")
    assert isinstance(stage.decide(), Needed)

    world.machine("cp-2").asks_itself = False

    found = stage.decide()
    assert isinstance(found, Blocked)
    assert found.why == Mentions("cp-1", "v1.36.3")


def test_an_api_server_of_an_unknown_version_counts_as_older(tmp_path):
    world = SiteWorld(tmp_path / "three", planes=3)
    upgraded(world, "cp-1", "cp-2", "cp-3")
    drained(world, "node-1")
    lost(world, "cp-2")

    found = Stage(world, "kubelet.upgrade", "node-1").decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("cp-2", "unknown")


def test_kubelet_is_not_upgraded_on_a_schedulable_node(world):
    ready_for_kubelet(world)
    world.uncordon("node-1")
    stage = Stage(world, "kubelet.upgrade", "node-1")

    found = stage.decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("node-1", "cordoned")
    assert found.unblocked_by == stage.step.params.drain_step_id


def test_a_kubelet_is_not_touched_while_pods_are_left(world):
    ready_for_kubelet(world)
    world.site.add_controller("ReplicaSet", "default", "late", 2, on=("node-1",))
    stage = Stage(world, "kubelet.upgrade", "node-1")

    found = stage.decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("default/late-1", "default/late-2")
    assert found.unblocked_by == stage.step.params.drain_step_id


def test_a_kubelet_that_runs_needs_no_drained_node(world):
    upgraded(world, "cp-1")
    stage = Stage(world, "kubelet.upgrade", "node-1")
    installed(world, "node-1", TO)
    world.machine("node-1").running = TO

    assert stage.decide() == Done(Mentions("v1.37.2"))


@pytest.mark.parametrize(
    ("running", "replaced", "packages", "version"),
    [
        (OLD, False, {}, OLD),
        (TO, False, dict.fromkeys(("kubeadm", "kubelet", "kubectl"), FakePackage(TO)), TO),
        (OLD, True, {}, ""),
        (OLD, False, {"kubeadm": FakePackage(TO)}, ""),
        (TO, False, {"kubelet": FakePackage(TO)}, ""),
        (OLD, False, {"kubelet": FakePackage(OLD, state="ok unpacked")}, ""),
    ],
)
def test_node_has_a_version_only_if_everything_is_installed_and_running(world, running, replaced, packages, version):
    machine = world.machine("node-1")
    machine.running, machine.replaced = running, replaced
    machine.packages |= packages

    assert str(world.site.facts("node-1").installed_version or "") == (version and f"v{version}")
