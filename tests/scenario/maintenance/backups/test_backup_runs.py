"""Whole backups on a cluster with hosts in memory: undisturbed, killed anywhere, and a month of them by cron."""

import os
import tempfile
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

import pyrage
import pytest

from orchestrator.engine import runs
from orchestrator.engine.plan import Done, History, Needed
from orchestrator.engine.stopping import Stop
from orchestrator.errors import (
    BackupError,
    BadUsage,
    HostUnreachable,
    Interrupted,
    LeaseLost,
    Locked,
    OrchestratorError,
    StoreError,
)
from orchestrator.maintenance.backups import repository
from orchestrator.maintenance.backups.format.snapshot import examine
from orchestrator.maintenance.backups.snapshot_steps import read_record
from orchestrator.maintenance.backups.store import catalogue
from orchestrator.maintenance.backups.store.destinations.directory import DirectoryStore
from orchestrator.maintenance.backups.store.encryption import unpack
from tests.fakes.crash import Crash, Life
from tests.fakes.matrix import WHOLE
from tests.fakes.site_machines import SECRET
from tests.fakes.site_world import At, Desk, SiteWorld, good

HOUR_S, DAY_S = 3600.0, 86400.0
#: Destinations of every run here; the last one is a plain file.
NAMES = ("a", "b", "c/now.db")
STEPS = ["etcd.snapshot", "etcd.recovery", "etcd.store", "etcd.retain", "etcd.unstage", "host.tidy"]


@pytest.fixture
def root(tmp_path):
    """In memory where the system has such a place: hundreds of runs, each with its journal."""
    memory = Path("/dev/shm")
    if not os.access(memory, os.W_OK):
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(dir=memory) as place:
        yield Path(place)


@pytest.fixture(scope="module")
def identity():
    return pyrage.x25519.Identity.generate()


class Backups:
    """A world with three control plane nodes, three old snapshots at two destinations, and a plan.

    Attributes:
        fewest: For each directory, the lowest number of good snapshots at any time.
    """

    def __init__(self, root, identity, **request):
        self.world = SiteWorld(root, planes=3, workers=1)
        self.old = {name: [self._old(name, days) for days in (3, 2, 1)] for name in ("a", "b")}
        asked = {
            "node": "cp-2",
            "recipients": (str(identity.to_public()),),
            "compression_level": 3,
            "keep": "last=3",
            **request,
        }
        self.plan = self.world.backup(*NAMES, **asked)
        self.fewest = {}
        self.look()

    def _old(self, name, days):
        return self.world.hold(self.world.destination(name), days * DAY_S).name

    def look(self):
        for name in ("a", "b"):
            now = len(good(self.world.destination(name)))
            self.fewest[name] = min(now, self.fewest.get(name, now))

    def life(self, death=None):
        """A process that is watched."""
        return Life(death, then=dict.fromkeys(range(1, 200), self.look))

    def start(self, death=None, run="run-1"):
        life = self.life(death)
        with suppress(Crash):
            self.world.start(self.plan, run=run, life=life)
        return life

    def proceed(self, death=None):
        """Do what an operator does after a crash: resume the last run, or start again if it has no plan yet."""
        begun = len(tuple(self.world.root.iterdir()))
        life = self.life(death)
        with suppress(Crash):
            try:
                self.world.resume(f"run-{begun}", life=life)
            except BadUsage:
                assert self.world.effects == []
                self.world.start(self.plan, run=f"run-{begun + 1}", life=life)
        return life

    def shortcomings(self):
        """Return everything that a finished backup should not have left like this."""
        self.look()
        found = [f"{name}: only {n} good ones for a moment" for name, n in self.fewest.items() if n < 3]
        for name in ("a", "b"):
            there = catalogue.read(DirectoryStore(self.world.destination(name)))
            new = [h.record for h in there.snapshots if h.record.name not in self.old[name]]
            whole = good(self.world.destination(name))
            if [record.name in whole and record.recovery is not None for record in new] != [True]:
                found.append(f"{name}: new ones {new}")
            if there.files_without_record or there.invalid_records or len(there.snapshots) != 3:
                found.append(f"{name}: {there.files_without_record} {there.invalid_records} {len(there.snapshots)}")
        if good(self.world.destination("c")) != [new[0].name] or len(self.files("c")) != 2:
            found.append(f"c: {self.files('c')}")
        left = sorted(path.name for path in self.world.site.kept.rglob("*") if path.is_file())
        found += [f"left here: {left}"] if left else []
        for name, machine in self.world.site.machines.items():
            files = [path for path in machine.files if path.startswith("/var/lib/orchestrator")]
            found += [f"left on {name}: {machine.left} {files}"] if machine.left or files else []
        return found + self.world.site.rules.broken

    def files(self, name):
        """List a destination. Partial files of a killed process are hidden; a later prune deletes them."""
        there = self.world.destination(name)
        return sorted(path.name for path in there.glob("[!.]*")) if there.is_dir() else []


# ---- whole runs -------------------------------------------------------------------------------------------------


def test_a_backup_is_at_every_destination_and_nothing_is_left_anywhere_else(root, identity):
    backups = Backups(root, identity)

    backups.start()

    assert backups.shortcomings() == []
    assert [step.rpartition("/")[2] for step in backups.world.sink.steps("step.finished")] == STEPS
    assert {of[1] for of in backups.world.effects if of[0] == "save"} == {"cp-2"}


def test_stored_snapshot_opens_with_the_identity(root, identity, tmp_path):
    backups = Backups(root, identity)
    key = tmp_path / "key"
    key.write_text(str(identity))
    key.chmod(0o600)

    backups.start()

    held = catalogue.read(DirectoryStore(backups.world.destination("a"))).snapshots[0]
    stored = backups.world.destination("a") / held.record.data.file
    unpack(stored, tmp_path / "plain.db", compressed=True, identities=[key])
    assert examine(tmp_path / "plain.db").sha256 == held.record.sha256
    assert examine(backups.world.destination("c") / "now.db").sha256 == held.record.sha256


def test_secrets_are_never_left_in_plaintext(root, identity):
    backups = Backups(root, identity)
    plain = []

    def look():
        plain.extend(path for path in root.rglob("*") if path.is_file() and SECRET in path.read_bytes())

    backups.world.start(backups.plan, life=Life(then=dict.fromkeys(range(1, 200), look)))

    assert plain == []


def test_a_second_backup_takes_its_own_snapshot(root, identity):
    backups = Backups(root, identity)
    backups.start()
    backups.world.site.revision += 5
    backups.world.clock.sleep(3600)
    backups.plan = backups.world.backup(*NAMES, name="backup-2", node="cp-3")

    backups.start(run="run-2")

    held = catalogue.read(DirectoryStore(backups.world.destination("a"))).snapshots
    assert [(h.record.run, h.record.revision, h.problem) for h in held[:2]] == [("run-2", 9, ""), ("run-1", 4, "")]


def changed(root):
    """When each file was last changed, and how."""
    return {path: (path.stat().st_ctime_ns, path.stat().st_size) for path in root.rglob("*")}


def test_a_dry_run_changes_nothing_at_all(root, identity):
    backups = Backups(root, identity)
    world = backups.world
    tree = changed(root)
    hosts = {name: (dict(m.files), set(m.left)) for name, m in world.site.machines.items()}

    found = world.preview(backups.plan)

    assert all(isinstance(each.decision, Needed) for each in found)
    assert changed(root) == tree
    assert {name: (dict(m.files), set(m.left)) for name, m in world.site.machines.items()} == hosts


def test_a_dry_run_does_not_need_its_destinations(root, identity):
    backups = Backups(root, identity)
    for name in ("a", "b"):
        backups.world.take_away(name)

    found = backups.world.preview(backups.plan)

    assert {type(each.decision) for each in found} == {Needed}


# ---- killed anywhere --------------------------------------------------------------------------------------------

#: Each part takes every Nth kill point, so that several processes can share the work.
PARTS = 2


@pytest.mark.matrix
@pytest.mark.parametrize("part", range(PARTS))
def test_a_backup_killed_at_any_point_resumes_to_one_whole_snapshot_at_each_destination(root, identity, part):
    reference = Backups(root / "reference", identity)
    life = reference.start()
    assert reference.shortcomings() == []

    for number, death in list(enumerate(life.sampled()))[part::PARTS]:
        backups = Backups(root / str(number), identity)
        killed = backups.start(death)
        backups.world.cluster.pass_time((0.0, 7.0, 1000.0)[number % 3])
        backups.world.site.revision += number % 2
        backups.proceed()

        assert killed.dead, death
        assert backups.shortcomings() == [], death
    assert len(life.points()) > 90


@pytest.mark.matrix
@pytest.mark.lab_full
def test_a_backup_killed_twice_resumes_to_the_same(root, identity):
    life = Backups(root / "reference", identity).start()
    points, died = life.points(), 0

    for first in life.sampled()[::3]:
        number = points.index(first)
        second = points[(number * 7 + len(points) // 3) % len(points)]
        backups = Backups(root / str(number), identity)
        backups.start(first)
        died += backups.proceed(second).dead
        backups.proceed()

        assert backups.shortcomings() == [], (first, second)
    assert died > (10 if WHOLE else 1)


def test_plaintext_left_by_a_kill_is_deleted_by_the_resume(root, identity):
    """The staged snapshot is unencrypted, and stays on disk if the run is never resumed."""
    backups = Backups(root, identity)
    backups.world.clock.sleep(1)
    with suppress(Crash):
        backups.world.start(backups.plan, life=At(("collect", "cp-2")))
    staged = backups.world.site.kept / "staging" / "backup-1.db"
    assert read_record(staged) is not None

    backups.proceed()

    assert not staged.exists()


# ---- with a drill --------------------------------------------------------------------------


def test_a_snapshot_that_was_restored_once_says_so_in_its_record_though_it_is_encrypted(root, identity):
    backups = Backups(root, identity, drill=True)

    backups.start()

    assert backups.shortcomings() == []
    drills = {record.drill for record in _new_records(backups)}
    assert [(drill.ok, drill.where) for drill in drills] == [(True, "cp-2")]


@pytest.mark.parametrize(
    ("fault", "says", "recorded"),
    [
        ("loses", "the drill on cp-2 failed: all: 2 keys", False),
        ("no etcd", "etcd not found on cp-2", None),  # which is not the snapshot's fault
    ],
)
def test_a_snapshot_that_does_not_restore_is_stored_and_fails_the_run_once(root, identity, fault, says, recorded):
    backups = Backups(root, identity, drill=True)
    backups.world.site.machines["cp-2"].faults["drill"] = fault

    with pytest.raises(BackupError, match=f"the snapshot is stored, but .*{says}"):
        backups.world.start(backups.plan, life=Life())
    backups.world.resume("run-1", life=Life())

    assert [record.drill and record.drill.ok for record in _new_records(backups)] == [recorded, recorded]
    held = 3 if recorded is None else 4  # a snapshot that failed its drill displaces no other
    assert [len(good(backups.world.destination(name))) for name in ("a", "b")] == [held, held]


def _new_records(backups):
    stored = [
        s for name in ("a", "b") for s in catalogue.read(DirectoryStore(backups.world.destination(name))).snapshots
    ]
    return [s.record for s in stored if s.record.run == "run-1"]


# ---- trouble ----------------------------------------------------------------------------------------------------


def test_a_run_whose_destination_is_down_stops_with_its_name_and_continues_when_it_is_back(root, identity):
    backups = Backups(root, identity)
    world = backups.world
    world.take_away("b")
    with pytest.raises(StoreError, match=str(world.destination("b"))):
        world.start(backups.plan, life=Life())
    assert len(good(world.destination("a"))) == 3  # retention still applies there
    world.bring_back("b")
    world.site.revision += 1

    backups.proceed()

    assert backups.shortcomings() == []
    assert sum(of[0] == "save" for of in world.effects) == 1


def test_a_destination_that_goes_down_in_the_middle_is_caught_up_with(root, identity):
    backups = Backups(root, identity)
    world = backups.world
    life = At(("store", str(world.destination("a"))), lambda: world.take_away("b"), time=3)

    with pytest.raises(StoreError):
        world.start(backups.plan, life=life)
    world.bring_back("b")
    backups.proceed()

    assert backups.shortcomings() == []


def test_a_host_that_loses_power_after_the_snapshot_is_tidied_when_it_is_back(root, identity):
    backups = Backups(root, identity, recipients=(), with_recovery_set=False)
    machine = backups.world.machine("cp-2")
    life = At(("store", str(backups.world.destination("a"))), machine.power_off, time=2)
    with pytest.raises(HostUnreachable):
        backups.world.start(backups.plan, life=life)
    assert all(len(good(backups.world.destination(name))) >= 3 for name in ("a", "b"))
    machine.power_on()
    backups.world.cluster.pass_time(60)

    backups.proceed()

    assert machine.left == set()
    assert [len(good(backups.world.destination(name))) for name in ("a", "b", "c")] == [3, 3, 1]


def test_stopped_run_exits_between_steps_and_resumes(root, identity):
    backups, stop = Backups(root, identity), Stop()
    life = At(("save", "cp-2"), stop.request)
    with pytest.raises(Interrupted):
        backups.world.start(backups.plan, life=life, stop=stop)

    backups.proceed()

    assert backups.shortcomings() == []


def test_a_run_that_lost_its_lease_removes_nothing(root, identity):
    backups = Backups(root, identity)
    world = backups.world

    def lose():
        world.clock.sleep(3600)
        world.leases.put(replace(world.leases.record, holder="bob@desk"))

    life = At(("store", str(world.destination("c"))), lose, time=2)
    with pytest.raises(LeaseLost):
        world.start(backups.plan, life=life)

    assert [of for of in world.effects if of[0] == "remove"] == []


def test_every_step_is_done_after_the_run(root, identity):
    backups = Backups(root, identity)
    backups.start()
    actions, reader = backups.world.actions, backups.world.site.reader()
    previous = {step.id: {} for step in backups.plan.steps()}

    found = {
        s.action: actions[s.action].decide(actions[s.action].probe(reader, s), s, History(previous))
        for s in backups.plan.steps()
    }

    done = {name for name, decision in found.items() if isinstance(decision, Done)}
    assert done == {"etcd.complete", "etcd.unstage", "host.tidy"}


# ---- a month of cron --------------------------------------------------------------------------------------------


@pytest.fixture
def desk(root, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(root))
    return Desk(root)


KEEP = "hourly=6,daily=7,weekly=4,min=3"


@dataclass
class Month:
    """Hours of a schedule, and what became of them.

    Attributes:
        taken: Destination -> time and name of each snapshot that reached it.
        failed: Hour -> the error.
        refused: Hour -> why the overlapping backup was refused.
    """

    desk: Desk
    names: tuple = ("a", "b")
    taken: dict = field(default_factory=lambda: {"a": [], "b": []})
    failed: dict = field(default_factory=dict)
    refused: dict = field(default_factory=dict)
    hour: int = 0

    def pass_days(self, days, *, every=3, overlapping=False):
        """Take a backup every few hours, less often in quiet periods to keep the test short.

        Overlapping means that cron starts the next backup during the current one, each time at a different point.
        """
        for _ in range(0, int(days * 24), every):
            self.hour += every
            self.desk.clock.step_wall(every * HOUR_S)
            self.desk.site.revision += 7
            self._one(self._overlap() if overlapping else None)
            runs.prune(3)

    def _overlap(self):
        """A process during which another one starts."""
        points = [("save", "cp-1"), *(("store", self.desk.url(name)) for name in self.names)]
        return At(points[self.hour % len(points)], self._too_early)

    def _too_early(self):
        try:
            self.desk.take(*self.names, keep=KEEP, reason="scheduled")
        except OrchestratorError as err:
            self.refused[self.hour] = err

    def _one(self, life=None):
        before = {name: set(good(self.desk.world.destination(name))) for name in self.names}
        try:
            self.desk.take(*self.names, keep=KEEP, reason="scheduled", life=life)
        except OrchestratorError as err:
            self.failed[self.hour] = [str(err), *getattr(err, "__notes__", ())]
        for name in self.names:
            now = set(good(self.desk.world.destination(name)))
            new = now - before[name]
            self.taken[name] += [(self.desk.clock.wall(), each) for each in new]
            assert len(new) <= 1, self.hour
            assert len(now) >= min(len(before[name]), 3), self.hour
            if self.desk.world.destination(name).is_dir() and self.taken[name]:
                assert self.taken[name][-1][1] in now, self.hour

    def missed(self, name):
        """Return the snapshots that the policy should have kept but a destination lacks, newest first."""
        now, due = good(self.desk.world.destination(name)), []
        for words, count in (("%Y%m%dT%H", 6), ("%Y%m%d", 7), ("%GW%V", 4)):
            periods = {}
            for at, each in self.taken[name]:
                periods[_when(at, words)] = each
            due += [periods[key] for key in sorted(periods)[-count:]]
        return sorted(set(due) - set(now))


def _when(at, words):
    return f"{datetime.fromtimestamp(at, UTC):{words}}"


@pytest.mark.matrix
@pytest.mark.lab_full
def test_month_of_backups_with_failures_loses_nothing_and_reports_everything(desk):
    often, seldom = (1, 3) if WHOLE else (8, 24)  # hours from one backup to the next
    month = Month(desk)
    month.pass_days(2, every=often)
    month.pass_days(3, every=seldom)
    assert (month.failed, month.missed("a"), month.missed("b")) == ({}, [], [])

    desk.world.take_away("b")
    month.pass_days(2, every=often)
    assert len(month.failed) == 48 // often
    assert all(desk.url("b") in text[0] and f"stored at {desk.url('a')}" in text for text in month.failed.values())
    assert (desk.told().attempt_ok, [c.ok for c in desk.told().copies]) == (False, [True, False])
    desk.world.bring_back("b")
    month.failed.clear()
    month.pass_days(5, every=seldom)
    assert (month.failed, month.missed("a"), month.missed("b")) == ({}, [], [])

    month.pass_days(1, every=often, overlapping=True)
    assert (month.failed, month.missed("a"), month.missed("b")) == ({}, [], [])
    assert [type(err) for err in month.refused.values()] == [Locked] * (24 // often)
    assert all(err.exit_code == 21 and err.remedy for err in month.refused.values())
    assert desk.staged() == []

    desk.site.full.add(desk.url("a"))
    month.pass_days(1, every=often)
    assert len(month.failed) == 24 // often
    assert all("0 are free" in text[0] for text in month.failed.values())
    assert [c.ok for c in desk.told().copies] == [False, True]
    desk.site.full.clear()
    month.failed.clear()
    month.pass_days(5, every=seldom)
    assert (month.failed, month.missed("a"), month.missed("b")) == ({}, [], [])

    desk.clock.step_wall(400 * DAY_S)
    month.pass_days(0.125, every=1)
    desk.clock.step_wall(-400 * DAY_S)
    assert month.failed == {}
    ahead = {name: {each for _, each in month.taken[name][-3:]} for name in month.names}
    for name in month.names:
        del month.taken[name][-3:]
    month.pass_days(12, every=seldom)
    assert (month.failed, month.missed("a"), month.missed("b")) == ({}, [], [])
    for name in month.names:
        there = set(good(desk.world.destination(name)))
        assert ahead[name] <= there, "they wait for their time"
        assert len(there) <= 6 + 7 + 4 + 3


@pytest.mark.slow
def test_clock_that_jumps_back_deletes_nothing(desk):
    month = Month(desk)
    month.pass_days(0.5, every=1)
    there = desk.world.destination("a")
    before = set(good(there))

    desk.clock.step_wall(-11 * HOUR_S)
    month.pass_days(0.25, every=1)

    ahead = {name for at, name in month.taken["a"] if at > desk.clock.wall()} & before
    assert month.failed == {}
    assert len(ahead) > 3
    assert ahead <= set(good(there))


def test_runs_that_fail_and_are_not_resumed_do_not_fill_the_disk_here(desk):
    month = Month(desk)
    desk.world.take_away("b")

    month.pass_days(0.25, every=1)

    assert len(month.failed) == 6
    assert len(list((repository.default_directory() / "staging").glob("*.db"))) <= 1
