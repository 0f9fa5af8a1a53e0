"""What each action of an upgrade finds, decides and does, on a cluster with hosts in memory."""

import subprocess
from unittest.mock import ANY

import pytest

from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.errors import CommandFailed, CommandVanished, FactUnreadable, Paused, SnapshotInvalid
from orchestrator.maintenance.backups.snapshot_steps import read_record
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks
from orchestrator.maintenance.run_steps import CLEAR
from tests.fakes.mentions import Mentions
from tests.fakes.site_machines import LIST, FakePackage
from tests.fakes.site_world import SiteWorld
from tests.fakes.stage import Stage, installed, moved
from tests.fakes.steps import decision_of

OLD, TO = "1.36.3", "1.37.2"
DEB822 = b"""\
Types: deb
URIs: http://198.18.0.1:8089/core:/stable:/v1.36/deb/
Suites: /
"""


@pytest.fixture
def world(tmp_path):
    made = SiteWorld(tmp_path / "world")
    yield made
    assert made.site.rules.broken == []


# ---- etcd.snapshot ----------------------------------------------------------------------------------------------


def test_snapshot_is_downloaded_verified_and_removed_from_the_host(world):
    stage = Stage(world, "etcd.snapshot", "cp-1")
    assert stage.decide() == Needed(ANY)

    found = stage.apply()

    path = world.site.kept / "upgrade-1-v1.37.2.db"
    assert found == Done(Mentions(str(path)))
    assert [path for path in world.machine("cp-1").files if path.endswith(".db")] == []
    reported = {"file": str(path), "size_bytes": path.stat().st_size, "keys": 3, "revision": world.site.revision}
    assert stage.events == [("etcd.snapshot", reported)]
    assert read_record(path).reason == "pre-upgrade"


@pytest.mark.parametrize(
    ("fault", "kind", "text"),
    [
        ("refuses", CommandFailed, "etcd"),
        ("damaged", SnapshotInvalid, "SHA-256"),
        ("truncated", SnapshotInvalid, "SHA-256"),
        ("empty", FactUnreadable, "cp-1"),
        ("application's", FactUnreadable, "/registry/"),
    ],
)
def test_damaged_snapshot_is_rejected(world, fault, kind, text):
    stage = Stage(world, "etcd.snapshot", "cp-1")
    world.machine("cp-1").faults["snapshot"] = fault

    with pytest.raises(kind, match=text):
        stage.apply()

    assert isinstance(stage.decide(), Needed)
    world.machine("cp-1").faults.clear()
    assert isinstance(stage.apply(), Done)


def test_a_snapshot_has_the_keys_where_the_api_server_puts_them(world):
    stage = Stage(world, "etcd.snapshot", "cp-1")
    world.machine("cp-1").server_flags = ("--etcd-prefix=/prod/east",)
    world.machine("cp-1").faults["snapshot"] = "elsewhere"

    assert isinstance(stage.apply(), Done)


@pytest.mark.parametrize("contents", [b"", b"x" * 32, b"x" * 512, b"x" * 544])
def test_invalid_file_does_not_count_as_a_snapshot(world, contents):
    world.site.kept.mkdir()
    (world.site.kept / "upgrade-1-v1.37.2.db").write_bytes(contents)

    assert isinstance(Stage(world, "etcd.snapshot", "cp-1").decide(), Needed)


# ---- packages.prefetch ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("node", "what"), [("cp-1", "packages and images"), ("node-1", "packages")])
def test_prefetch_downloads_without_installing(world, node, what):
    stage = Stage(world, "packages.prefetch", node)
    assert stage.decide() == Needed(Mentions(what, "v1.37.2"))

    assert stage.apply() == Done(ANY)

    machine = world.machine(node)
    assert machine.fetched == {"v1.37.2"}
    assert {p.version for p in machine.packages.values()} == {OLD}
    assert list(machine.files) == [LIST]


def test_worker_that_cannot_pull_kube_proxy_gets_a_warning(world):
    stage = Stage(world, "packages.prefetch", "node-1")
    world.machine("node-1").faults["registry"] = "down"

    assert stage.apply() == Done(ANY)

    assert stage.events == [("step.warning", {"level": "warning", "why": Mentions("kube-proxy:v1.37.2")})]


def test_installed_packages_are_not_downloaded(world):
    installed(world, "node-1", TO)
    assert Stage(world, "packages.prefetch", "node-1").decide() == Done(Mentions("v1.37.2"))


def test_partly_installed_packages_are_downloaded(world):
    installed(world, "node-1", TO, "kubeadm")
    assert isinstance(Stage(world, "packages.prefetch", "node-1").decide(), Needed)


def test_nothing_can_be_fetched_without_a_repository(world):
    world.machine("node-1").files = {"/etc/apt/sources.list": b"deb http://deb.debian.org/debian bookworm main\n"}

    found = Stage(world, "packages.prefetch", "node-1").decide()

    assert isinstance(found, Blocked)
    assert found.why == Mentions("node-1", "repository")


def test_prefetch_of_an_unavailable_version_fails(world):
    stage = Stage(world, "packages.prefetch", "node-1")
    world.machine("node-1").offers["1.37"] = ("1.37.1",)

    with pytest.raises(CommandFailed, match=r"node-1: .*Can't find version v1\.37\.2") as caught:
        stage.apply()

    assert caught.value.remedy == Mentions("node-1", "repository")
    assert isinstance(stage.decide(), Needed)


# ---- packages.repository ----------------------------------------------------------------------------------------


def test_repository_is_switched_and_each_file_is_backed_up(world):
    machine, other = world.machine("node-1"), "/etc/apt/sources.list.d/more.sources"
    debian = {"/etc/apt/sources.list": b"deb http://deb.debian.org/debian bookworm main\n"}
    machine.files |= {other: DEB822, **debian}
    before = dict(machine.files)
    stage = Stage(world, "packages.repository", "node-1")
    assert stage.decide() == Needed(Mentions("1.36", "1.37"))

    assert stage.apply() == Done(Mentions("1.37"))

    assert machine.files == {
        **debian,
        **{path: before[path].replace(b"v1.36", b"v1.37") for path in (LIST, other)},
        **{f"{path}.v1.36.bak": before[path] for path in (LIST, other)},
    }


def test_current_repository_is_not_rewritten(world):
    machine = world.machine("node-1")
    machine.files[LIST] = machine.files[LIST].replace(b"v1.36", b"v1.37")
    stage = Stage(world, "packages.repository", "node-1")

    before = dict(machine.files)

    assert stage.decide() == Done(Mentions("1.37"))
    stage.apply()

    assert machine.files == before


def test_only_outdated_repository_files_are_rewritten(world):
    machine, other = world.machine("node-1"), "/etc/apt/sources.list.d/more.sources"
    machine.files[other] = DEB822.replace(b"v1.36", b"v1.37")
    stage = Stage(world, "packages.repository", "node-1")

    assert isinstance(stage.apply(), Done)

    assert f"{other}.v1.36.bak" not in machine.files
    assert f"{other}.v1.37.bak" not in machine.files


def test_one_repository_of_all_minors_is_left_as_it_is(world):
    stage = Stage(world, "packages.repository", "node-1")

    assert decision_of(stage.doing, {"sources": {LIST: []}}, stage.step, {}) == Done(ANY)


def test_missing_repository_blocks_the_switch(world):
    world.machine("node-1").files.clear()
    assert isinstance(Stage(world, "packages.repository", "node-1").decide(), Blocked)


# ---- packages.install -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("held", [True, False])
def test_a_package_is_installed_and_held_as_it_was_found(world, held):
    moved(world, "node-1")
    world.machine("node-1").packages["kubeadm"].held = held
    stage = Stage(world, "packages.install", "node-1")
    assert stage.decide() == Needed(Mentions("kubeadm", "v1.36.3", "v1.37.2"))

    assert stage.apply() == Done(Mentions("v1.37.2"))

    assert world.machine("node-1").packages["kubeadm"] == FakePackage(TO, held=held)
    assert world.machine("node-1").packages["kubelet"] == FakePackage(OLD, held=True)


@pytest.mark.parametrize(
    ("package", "decision"),
    [
        (FakePackage(TO), Done(Mentions("v1.37.2"))),
        (FakePackage(TO, state="ok unpacked"), Needed(ANY)),
        (FakePackage(OLD), Needed(Mentions("kubeadm", "v1.36.3", "v1.37.2"))),
        (FakePackage("1.38.1"), Needed(Mentions("kubeadm", "v1.38.1", "v1.37.2"))),
        (None, Needed(Mentions("kubeadm", "v1.37.2"))),
    ],
)
def test_package_must_be_fully_installed_at_the_target_version(world, package, decision):
    stage = Stage(world, "packages.install", "node-1")
    world.machine("node-1").packages["kubeadm"] = package
    if package is None:
        now = {"installed": {}, "held": [], "whole": False, "unfinished": "", "sources": [], "trace": "absent"}
        assert decision_of(stage.doing, now, stage.step, {}) == decision
        return
    assert stage.decide() == decision


@pytest.mark.parametrize("fault", ["refuses", "lock", "disk"])
def test_hold_is_restored_after_a_failed_installation(world, fault):
    moved(world, "node-1")
    stage = Stage(world, "packages.install", "node-1")
    world.machine("node-1").faults["apt"] = fault

    with pytest.raises(CommandFailed, match="node-1") as caught:
        stage.apply()

    assert world.machine("node-1").packages["kubeadm"].held
    assert "dpkg --audit" in caught.value.remedy
    world.machine("node-1").faults.clear()
    assert isinstance(stage.apply(), Done)
    assert world.machine("node-1").packages["kubeadm"] == FakePackage(TO)


def test_hold_is_restored_after_a_power_cut(world):
    """Only the journal remembers the hold."""
    moved(world, "node-1")
    machine, stage = world.machine("node-1"), Stage(world, "packages.install", "node-1")
    world.site.after(3.5, machine.power_off)
    world.site.after(30.0, machine.power_on)
    with pytest.raises(CommandVanished):
        stage.apply()
    assert not machine.packages["kubeadm"].held
    stage.restart()
    assert stage.decide() == Needed(Mentions("held", "kubeadm"))

    assert isinstance(stage.apply(), Done)

    assert machine.packages["kubeadm"] == FakePackage(TO, held=True)


def test_installing_an_unavailable_version_fails(world):
    """The repository was not moved: it has only what it had."""
    stage = Stage(world, "packages.install", "node-1")

    with pytest.raises(CommandFailed, match="Version for 'kubeadm' was not found"):
        stage.apply()

    assert world.machine("node-1").packages["kubeadm"] == FakePackage(OLD)


# ---- node.return ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("found", "now", "decision"),
    [
        (False, {"owner": "ann@laptop"}, Needed(ANY)),
        (False, {"owner": None}, Needed(ANY)),
        (False, None, Done(ANY)),
        (True, {"owner": "bob@desk"}, Done(ANY)),
        (True, {"owner": "ann@laptop"}, Done(ANY)),
        (None, {"owner": "ann@laptop"}, Done(ANY)),
        (False, {"owner": "bob@desk"}, Done(Mentions("bob@desk", "disk"))),
        (None, None, Blocked(ANY, ANY, "3/node-1/node.cordon", ANY)),
    ],
)
def test_node_is_uncordoned_only_if_this_run_cordoned_it(world, found, now, decision):
    stage = Stage(world, "node.return", "node-1")
    previous = {} if found is None else {stage.step.params.cordon_step_id: {"unschedulable": found}}
    facts = {"unschedulable": now is not None, "reason": "disk", "run": "run-1", **(now or {"owner": None})}

    assert decision_of(stage.doing, facts, stage.step, previous) == decision


# ---- run.pause, hook.run, host.tidy -----------------------------------------------------------------------------


def test_a_run_pauses_once(world):
    stage = Stage(world, "run.pause", "node-1", request={"pause_after": "first-worker"})
    assert stage.decide() == Needed(Mentions("first worker"))

    with pytest.raises(Paused, match="first worker") as caught:
        stage.apply()

    assert "resume" in caught.value.remedy
    stage.restart()
    assert stage.decide() == Done(ANY)


@pytest.mark.parametrize(("on_node", "where"), [(False, "laptop"), (True, "node-1")])
def test_hook_gets_its_node_and_run(world, on_node, where):
    hook = HookCommand(("notify", "the team"), 30.0, on_node=on_node)
    stage = Stage(world, "hook.run", "node-1", more="before", request={"hooks": NodeHooks(before=hook)})
    assert stage.decide() == Needed("your command")

    assert stage.apply() == Done(ANY)

    names = ("ORCHESTRATOR_NODE=node-1", "ORCHESTRATOR_RUN=run-1")
    assert world.site.hooks == [(where, ("env", *names, "notify", "the team"))]


def test_a_hook_that_ran_in_another_process_runs_again(world):
    stage = Stage(
        world, "hook.run", "node-1", more="after", request={"hooks": NodeHooks(after=HookCommand(("tell",), 30.0))}
    )
    stage.apply()

    stage.restart()

    assert stage.decide() == Needed("your command")


def test_failing_hook_stops_the_run_with_its_output(world):
    stage = Stage(
        world, "hook.run", "node-1", more="before", request={"hooks": NodeHooks(before=HookCommand(("ask",), 30.0))}
    )
    world.site.hook_rc = 3

    with pytest.raises(CommandFailed, match="not today") as caught:
        stage.apply()

    assert (caught.value.rc, caught.value.remedy) == (3, Mentions("resume"))
    assert isinstance(stage.decide(), Needed)


def test_cleanup_removes_only_this_plans_files(world):
    stage, machine = Stage(world, "host.tidy", "node-1"), world.machine("node-1")
    machine.left |= {"upgrade-1", "upgrade-0"}
    machine.files["/var/lib/orchestrator/upgrade-0/x"] = b""
    assert stage.decide() == Needed(ANY)

    assert stage.apply() == Done(ANY)

    assert machine.left == {"upgrade-0"}
    assert "/var/lib/orchestrator/upgrade-0/x" in machine.files


def test_state_directory_is_removed_with_the_last_plan(tmp_path):
    state, others = tmp_path / "a b", tmp_path / "a b/upgrade-0"
    for plan in ("upgrade-0", "upgrade-1"):
        (state / plan / "step").mkdir(parents=True)
    clear = ["sh", "-c", CLEAR, "sh"]

    subprocess.run([*clear, str(state / "upgrade-1")], check=True)
    assert list(state.iterdir()) == [others]
    for _ in range(2):
        subprocess.run([*clear, str(others)], check=True)
        assert not state.exists()


def test_preview_includes_the_cleanup(world):
    stage = Stage(world, "host.tidy", "node-1")
    assert isinstance(stage.decide(), Needed)

    stage.history["1/cp-1/cluster.note"] = {}

    assert stage.decide() == Done(ANY)
