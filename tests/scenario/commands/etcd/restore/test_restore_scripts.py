"""What the restore steps do on a host: the real scripts, killed at every call."""

import fcntl
import stat

import pytest

from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.commands.etcd.restore import plan as restore
from orchestrator.commands.etcd.restore.steps import (
    DeleteOldData,
    FetchOldData,
    PutOldDataBack,
    RaiseRevision,
    RequireKeptData,
    StageData,
    SwapData,
)
from orchestrator.engine.actions import StepContext
from orchestrator.engine.plan import Blocked, Done, History, Needed
from orchestrator.errors import CommandFailed, FactUnreadable, HostError
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane, StartStaticPods, StopStaticPods
from tests.fakes.controlplanehost import DATA, MAX_CALLS, ControlPlaneHost
from tests.fakes.matrix import sample, variants
from tests.fakes.restores import restore_plan
from tests.fakes.time import FakeClock

pytestmark = pytest.mark.slow

ACTIONS = {
    "restore.stage": StageData(), "restore.stop": StopStaticPods(), "restore.start": StartStaticPods(),
    "restore.swap":
    SwapData(),
    "restore.back": PutOldDataBack(), "restore.forget": DeleteOldData(), "restore.fetch": FetchOldData(),
    "restore.raise": RaiseRevision(),
    "restore.kept": RequireKeptData(),
}  # fmt: skip
PLAN = "restore-1"
TARGET = "/var/lib/new-etcd"
LAYOUTS = {"swap": {}, "mount point": {"mount": True}, "new path": {"target": TARGET}}


class Restored:
    """A host, and the plan of a restore of it."""

    def __init__(self, directory, *, mount=False, target="", hears=False):
        self.host = ControlPlaneHost(directory, mount=mount)
        self.target = target
        (self.host.kept / "staging").mkdir(parents=True)
        (self.host.kept / "staging/x.db").write_bytes(b"new")
        plane = ControlPlane("cp-1", "m1", "https://198.18.0.1:2380", "/var/lib/etcd", api_server_up=hears)
        self.plan = restore_plan([plane], source="cp-1", target=target)
        self.host.bring_etcdutl(PLAN)

    def steps(self, until, *, back=False, previous=()):
        plan = restore.undo("run-1", self.plan, {key: {} for key in previous}) if back else self.plan
        found = [s for s in plan.steps() if s.action in ACTIONS]
        return found[: next(n for n, s in enumerate(found) if s.action == until) + 1] if until else found

    def probe(self, step):
        """Read the host's current state, bypassing the cache."""
        self.host.writer.host("cp-1")
        return ACTIONS[step.action].probe(self.host.writer, step)

    def decide(self, step):
        return ACTIONS[step.action].decide(self.probe(step), step, History({"begun": {}}))

    def apply(self, step, *, killed_at=0):
        """Apply a step as the runner does, and return whether it finished.

        With `killed_at`, the script is killed at its call of that number, if it makes that many.
        """
        action, now = ACTIONS[step.action], self.probe(step)
        decision = action.decide(now, step, History({"begun": {}}))
        assert not isinstance(decision, Blocked), decision
        if isinstance(decision, Needed):
            if killed_at:
                self.host.kill_at(killed_at)
            try:
                action.apply(self.host.writer, step, now, applying(step))
            except HostError:
                if not killed_at:
                    raise
            if killed_at and self.host.heal() >= killed_at:
                return False
        assert isinstance(self.decide(step), Done), self.decide(step)
        return True

    def killed_at_each_call(self, step):
        """Kill the step at each of its calls in turn, starting from the same state, and yield the call's number."""
        for call in self.host.again_and_again():
            over = self.apply(step, killed_at=call)
            yield call
            if over:
                break
        assert 1 < call < MAX_CALLS - 1

    def do(self, steps):
        for step in steps:
            self.apply(step)

    def live(self):
        """Return the database at the path in etcd's manifest."""
        text = (self.host.manifests / "etcd.yaml").read_text()
        path = next(line for line in text.splitlines() if "--data-dir=" in line).partition("=")[2]
        assert path in text.split("volumes:\n")[1]
        return self.host.path(path) / "member/snap/db"


def applying(step):
    return StepContext("run-1", step, None, FakeClock(), lambda *_, **__: None, lambda: None)


@pytest.fixture(params=LAYOUTS, ids=list(LAYOUTS))
def restored(request, tmp_path):
    return Restored(tmp_path, **LAYOUTS[request.param])


def on_one_layout(test):
    """Run a test on one layout, chosen by its name; in a suite, on all of them."""
    return pytest.mark.parametrize("restored", sample(LAYOUTS, lambda _: test.__name__), indirect=True)(test)


def forget_of(restored):
    return next(s for s in restore.cleanup("run-1", restored.plan).steps() if s.action == "restore.forget")


# ---- restore and undo -------------------------------------------------------------------------------------------


def test_etcd_runs_on_the_restored_data_and_the_old_data_is_kept(restored):
    restored.do(restored.steps(""))

    assert restored.live().read_text() == "new"
    assert sorted(p.name for p in restored.host.manifests.iterdir()) == [
        "etcd.yaml", "kube-apiserver.yaml", "kube-controller-manager.yaml", "kube-scheduler.yaml",
    ]  # fmt: skip
    assert "old" in restored.host.tree().values()
    assert not any("orchestrator-restore" in name or ".restore-" in name for name in restored.host.tree())


@pytest.mark.lab_full
@on_one_layout
def test_restored_data_is_private(restored):
    restored.do(restored.steps(""))

    place = restored.live().parent.parent.parent
    assert stat.S_IMODE(place.stat().st_mode) == 0o700


@pytest.mark.lab_full
def test_undo_returns_the_host_to_its_state_and_keeps_both_copies(restored):
    before = restored.host.tree()
    restored.do(restored.steps(""))

    everything = [s.id for s in restored.plan.steps()]
    restored.do(restored.steps("", back=True, previous=everything))

    assert restored.live().read_text() == "old"
    after = restored.host.tree()
    assert {name: after[name] for name in before} == before
    assert [text for name, text in after.items() if "restored-" in name and text] == ["new"]
    assert [text for name, text in after.items() if "raw-" in name and text] == ["old"]
    assert not any("before-" in name or "back-" in name for name in after)


@pytest.mark.lab_full
@on_one_layout
def test_undo_raises_the_old_revision_while_the_restored_cluster_is_up(restored):
    restored.do(restored.steps(""))
    everything = [s.id for s in restored.plan.steps()]

    restored.do(restored.steps("restore.raise", back=True, previous=everything))

    assert restored.live().read_text() == "new"
    raised = next(s for s in restored.steps("", back=True, previous=everything) if s.action == "restore.raise")
    assert raised.params.bump == restore.LARGE_REVISION_BUMP
    assert restored.host.writer.local_file(raised.params.file).read_text() == "old"


@pytest.mark.lab_full
@on_one_layout
def test_undo_removes_a_staged_copy(restored):
    before = set(restored.host.tree())
    steps = restored.steps("restore.stage")
    restored.do(steps)

    restored.do(restored.steps("", back=True, previous=[s.id for s in steps]))

    assert set(restored.host.tree()) - before == {"var/lib/orchestrator/restore-1/snapshot.db"}
    assert restored.live().read_text() == "old"


@pytest.mark.lab_full
@on_one_layout
def test_undo_keeps_data_that_somebody_started_etcd_on(restored):
    steps = restored.steps("restore.swap")
    restored.do(steps)
    place = restored.host.root / TARGET[1:] if restored.target else restored.host.data
    (place / "member/snap/db").write_text("new+")

    restored.do(restored.steps("", back=True, previous=[s.id for s in steps]))

    assert restored.live().read_text() == "old"
    assert [text for name, text in restored.host.tree().items() if "restored-" in name and text] == ["new+"]


@pytest.mark.lab_full
def test_cleanup_deletes_only_the_old_data(restored):
    restored.do(restored.steps(""))

    restored.apply(forget_of(restored))

    assert restored.live().read_text() == "new"
    assert "old" not in restored.host.tree().values()
    assert not any("before-" in name for name in restored.host.tree())


@on_one_layout
@pytest.mark.lab_full
def test_undo_after_cleanup_is_refused_before_it_changes_anything(restored):
    restored.do(restored.steps(""))
    restored.apply(forget_of(restored))
    before, told = restored.host.tree(), restored.host.told

    everything = [s.id for s in restored.plan.steps()]
    back = restored.steps("", back=True, previous=everything)
    blocked = [(s.action, d) for s in back if isinstance(d := restored.decide(s), Blocked)]

    assert [action for action, _ in blocked] == ["restore.kept"] == [back[0].action]
    assert "run-1" in blocked[0][1].why
    assert (restored.host.tree(), restored.host.told) == (before, told)


@on_one_layout
@pytest.mark.lab_full
def test_second_undo_stops_nothing(restored):
    restored.do(restored.steps(""))
    everything = [s.id for s in restored.plan.steps()]
    restored.do(restored.steps("", back=True, previous=everything))
    before = restored.host.tree()

    again = restored.steps("", back=True, previous=everything)

    assert [s.action for s in again if not isinstance(restored.decide(s), Done)] == []
    assert restored.host.tree() == before


# ---- a new data directory ---------------------------------------------------------------------------------------


@pytest.mark.lab_full
def test_new_path_changes_exactly_three_lines_of_the_manifest(tmp_path):
    restored = Restored(tmp_path, target=TARGET)
    restored.do(restored.steps(""))

    host = restored.host
    there = (host.manifests / "etcd.yaml").read_text()
    assert there.splitlines() == [
        line.replace(DATA, TARGET)
        if line.strip() in {f"- --data-dir={DATA}", f"- mountPath: {DATA}", f"path: {DATA}"}
        else line
        for line in host.manifest.splitlines()
    ]
    assert there.count(TARGET) == 3
    assert stat.S_IMODE((host.manifests / "etcd.yaml").stat().st_mode) == 0o600
    kept = host.root / f"etc/kubernetes/etcd.yaml.before-{PLAN}"
    assert kept.read_text() == host.manifest


def test_unexpected_manifest_fails_before_anything_is_stopped(tmp_path):
    restored = Restored(tmp_path, target=TARGET)
    text = restored.host.manifest.replace(f"- mountPath: {DATA}", "- x: y")
    (restored.host.manifests / "etcd.yaml").write_text(text)

    with pytest.raises(FactUnreadable, match=r"etcd\.yaml"):
        restored.do(restored.steps("restore.stage"))


@pytest.mark.lab_full
def test_existing_path_is_left_alone_by_the_restore_and_its_undo(tmp_path):
    restored = Restored(tmp_path, target=TARGET)
    foreign = restored.host.root / TARGET.lstrip("/")
    foreign.mkdir(parents=True)
    (foreign / "theirs").write_text("precious")
    step = restored.steps("restore.stage")

    with pytest.raises(CommandFailed, match=f"{TARGET} already exists"):
        restored.do(step)
    restored.do(restored.steps("", back=True, previous=[s.id for s in step]))

    assert (foreign / "theirs").read_text() == "precious"


# ---- what blocks a step -----------------------------------------------------------------------------------------


def test_data_is_not_swapped_while_etcd_runs(restored):
    restored.do(restored.steps("restore.stage"))
    [swap] = [s for s in restored.plan.steps() if s.action == "restore.swap"]

    assert isinstance(restored.decide(swap), Blocked)
    with pytest.raises(CommandFailed, match=r"\betcd .*run"):
        ACTIONS["restore.swap"].apply(restored.host.writer, swap, {}, applying(swap))
    assert restored.live().read_text() == "old"


@pytest.mark.lab_full
def test_data_is_not_swapped_while_any_process_has_it_open(tmp_path):
    restored = Restored(tmp_path)
    *before, swap = restored.steps("restore.swap")
    for step in before:
        restored.apply(step)
    with (restored.host.data / "member/snap/db").open() as db:
        fcntl.flock(db, fcntl.LOCK_EX)

        with pytest.raises(CommandFailed, match=r"process .* open"):
            restored.apply(swap)

    assert restored.apply(swap)


@pytest.mark.lab_full
@on_one_layout
def test_cleanup_is_blocked_while_etcd_is_down(restored):
    restored.do(restored.steps(""))
    (restored.host.manifests / "etcd.yaml").rename(restored.host.root / "run/etcd.yaml")

    decision = restored.decide(forget_of(restored))

    assert isinstance(decision, Blocked)
    assert "orchestrator etcd status" in decision.remedy


@pytest.mark.lab_full
def test_cleanup_is_blocked_while_the_manifest_uses_the_old_data(tmp_path):
    restored = Restored(tmp_path, target=TARGET)
    restored.do(restored.steps(""))
    (restored.host.manifests / "etcd.yaml").write_text(restored.host.manifest)

    assert isinstance(restored.decide(forget_of(restored)), Blocked)


def test_corrupt_snapshot_leaves_the_host_unchanged(restored):
    restored.host.spoil()
    before = restored.host.tree()

    with pytest.raises(CommandFailed, match="snapshot file is corrupt"):
        restored.do(restored.steps("restore.stage"))

    after = restored.host.tree()
    assert {name: after[name] for name in before} == before
    assert not isinstance(restored.decide(restored.steps("restore.stage")[0]), Done)


def test_missing_staged_snapshot_fails_the_step(restored):
    (restored.host.kept / "staging/x.db").unlink()

    with pytest.raises(FactUnreadable, match="is missing"):
        restored.do(restored.steps("restore.stage"))


def test_truncated_output_is_an_error(tmp_path):
    restored = Restored(tmp_path)
    restored.host.program("mountpoint", "kill -9 $PPID")

    with pytest.raises((FactUnreadable, CommandFailed)):
        restored.decide(restored.steps("restore.stage")[0])


@pytest.mark.parametrize("name", ["kube-apiserver", "etcd"])
@pytest.mark.lab_full
def test_process_that_does_not_stop_is_killed(tmp_path, name):
    restored = Restored(tmp_path)
    restored.host.stubborn(name)

    restored.do(s for s in restored.steps("restore.swap") if s.action in ("restore.stage", "restore.stop"))

    assert f"kill -KILL {name}" in restored.host.calls()


@pytest.mark.parametrize(("name", "restarted"), [("etcd", True), ("coredns", False)])
@pytest.mark.lab_full
def test_kubelet_in_back_off_for_the_component_is_restarted_once(tmp_path, name, restarted):
    restored = Restored(tmp_path)
    *before, start = restored.steps("restore.start")
    restored.do(before)
    restored.host.backs_off(name)
    told = len(restored.host.told)

    if restarted:
        restored.apply(start)
    else:
        with pytest.raises(CommandFailed, match=r"etcd .*not start"):
            restored.apply(start)

    assert restored.host.told[told:] == ["start kubelet", *(["restart kubelet"] if restarted else [])]


@pytest.mark.lab_full
def test_kubelet_is_stopped_so_that_it_cannot_restart_static_pods(tmp_path):
    restored = Restored(tmp_path)
    steps = restored.steps("restore.start")
    last = max(n for n, step in enumerate(steps) if step.action == "restore.stop")
    restored.do(steps[: last + 1])

    assert restored.host.told == ["stop kubelet", "stop kubelet", "start kubelet"]
    assert not list(restored.host.manifests.iterdir())


@pytest.mark.lab_full
def test_kubelet_that_stops_static_pods_itself_keeps_running(tmp_path):
    restored = Restored(tmp_path, hears=True)
    steps = restored.steps("restore.start")
    last = max(n for n, step in enumerate(steps) if step.action == "restore.stop")
    restored.do(steps[: last + 1])

    assert restored.host.told == []
    assert not list(restored.host.manifests.iterdir())


@pytest.mark.matrix
@pytest.mark.lab_full
def test_undo_of_an_interrupted_stop_leaves_no_kubelet_stopped(tmp_path):
    reference = Restored(tmp_path / "0")
    [*before, stop] = reference.steps("restore.stop")[: len(reference.steps("restore.stop"))]
    for call in range(1, MAX_CALLS):
        restored = Restored(tmp_path / str(call))
        restored.do(before)
        if restored.apply(stop, killed_at=call):
            break
        previous = [step.id for step in [*before, stop]]
        restored.do(restored.steps("", back=True, previous=previous))

        assert not (restored.host.root / "run/halted").exists(), call
        assert sorted(path.stem for path in restored.host.manifests.iterdir()) == sorted(STATIC_PODS), call
    assert call > 2


# ---- killed in the middle ---------------------------------------------------------------------------------------

MOVES = [
    ("restore.stage", "new path"), ("restore.stop", "swap"), ("restore.start", "swap"),
    *(("restore.swap", layout) for layout in variants(LAYOUTS, 1)),
]  # fmt: skip


@pytest.mark.matrix
@pytest.mark.parametrize(("action", "layout"), MOVES)
@pytest.mark.lab_full
def test_step_killed_at_any_call_can_be_repeated(tmp_path, layout, action):
    reference = Restored(tmp_path / "0", **LAYOUTS[layout])
    reference.do(reference.steps(action))

    restored = Restored(tmp_path / "1", **LAYOUTS[layout])
    *before, step = restored.steps(action)
    restored.do(before)
    for call in restored.killed_at_each_call(step):
        restored.apply(step)
        assert _names(restored) == _names(reference), call


@pytest.mark.matrix
@pytest.mark.parametrize("layout", variants(LAYOUTS, 0))
@pytest.mark.lab_full
def test_undo_killed_at_any_call_can_be_repeated(tmp_path, layout):
    restored = Restored(tmp_path, **LAYOUTS[layout])
    restored.do(restored.steps(""))
    everything = [s.id for s in restored.plan.steps()]
    *before, step = restored.steps("restore.back", back=True, previous=everything)
    restored.do(before)
    for call in restored.killed_at_each_call(step):
        restored.do(restored.steps("", back=True, previous=everything)[len(before) :])
        assert restored.live().read_text() == "old", call
        assert (restored.host.manifests / "etcd.yaml").read_text() == restored.host.manifest


@pytest.mark.matrix
@pytest.mark.parametrize("layout", variants(LAYOUTS, 1))
@pytest.mark.lab_full
def test_killed_cleanup_can_be_repeated_and_never_allows_an_undo_to_partial_data(tmp_path, layout):
    restored = Restored(tmp_path, **LAYOUTS[layout])
    restored.do(restored.steps(""))
    everything = [s.id for s in restored.plan.steps()]
    kept = restored.steps("restore.kept", back=True, previous=everything)[0]
    forget = forget_of(restored)
    for call in restored.killed_at_each_call(forget):
        whole = (restored.host.tree(), restored.decide(kept))
        assert isinstance(whole[1], Blocked) or "old" in whole[0].values(), call
        restored.apply(forget)
        assert isinstance(restored.decide(kept), Blocked), call
        assert leftovers(restored) == [], call


@pytest.mark.matrix
@pytest.mark.parametrize("layout", variants(LAYOUTS, 2))
@pytest.mark.parametrize("action", ["restore.stage", "restore.swap"])
@pytest.mark.lab_full
def test_undo_of_a_restore_killed_before_etcd_started_leaves_nothing_behind(tmp_path, layout, action):
    restored = Restored(tmp_path, **LAYOUTS[layout])
    steps = restored.steps(action)
    restored.do(steps[:-1])
    for call in restored.killed_at_each_call(steps[-1]):
        restored.do(restored.steps("", back=True, previous=[s.id for s in steps]))

        assert restored.live().read_text() == "old", call
        assert (restored.host.manifests / "etcd.yaml").read_text() == restored.host.manifest
        assert leftovers(restored) == [], call


@pytest.mark.matrix
@pytest.mark.parametrize("layout", variants(LAYOUTS, 3))
@pytest.mark.lab_full
def test_killed_undo_removes_data_that_etcd_never_ran_on(tmp_path, layout):
    restored = Restored(tmp_path, **LAYOUTS[layout])
    steps = restored.steps("restore.swap")
    restored.do(steps)
    *before, step = restored.steps("restore.back", back=True, previous=[s.id for s in steps])
    restored.do(before)
    for call in restored.killed_at_each_call(step):
        restored.apply(step)

        assert leftovers(restored) == [], call
        assert (restored.host.data / "member/snap/db").read_text() == "old", call


def leftovers(restored):
    """Return what a restore left next to the data directory."""
    kinds = ("before-", ".restore-", "restored-", "swapped-", "deleted-")
    return [n for n in restored.host.tree() if any(each in n for each in kinds)]


def _names(restored):
    """Return the tree without the plan's own directory, which another step deletes."""
    own = f"var/lib/orchestrator/{PLAN}"
    return {name: text for name, text in restored.host.tree().items() if not name.startswith(own)}
