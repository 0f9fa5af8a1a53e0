"""Retention, `last`, `etcd list` and `--max-age` agree about which copies are good."""

import json
import resource
from contextlib import contextmanager
from dataclasses import replace

import pytest
from pyrage import x25519

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.engine import runs
from orchestrator.engine.events import NullSink
from orchestrator.maintenance.backups.max_age import check_age
from orchestrator.maintenance.backups.repository import Repository
from orchestrator.maintenance.backups.store import catalogue
from tests.fakes.crash import Life
from tests.fakes.disk import flip_a_bit
from tests.fakes.metrics_file import read_backups
from tests.fakes.s3 import FakeS3
from tests.fakes.simulation import Simulation, kubeadm_cluster

pytestmark = pytest.mark.slow
FAILED, WOULD_CHANGE = 40, 3


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(), tmp_path, monkeypatch)


def back_up(cluster, flags, *, code=0, days=1):
    cluster.site.revision += 1
    cluster.site.pass_days(days)
    return cluster.run(f"etcd backup {flags}", code=code)


def snapshots(cluster, directory="a"):
    return sorted((cluster.home / directory).glob("kubernetes-*.db*"))


def name_of(file):
    return file.name.partition(".")[0]


def damage_the_newer_of_two(cluster):
    """Return both files."""
    for _ in range(2):
        back_up(cluster, "--to ./a")
    intact, damaged = snapshots(cluster)
    flip_a_bit(damaged)
    return intact, damaged


@pytest.mark.parametrize("check", ["verify last", "drill last", "restore last --yes"])
def test_copy_that_failed_a_check_does_not_count(cluster, check):
    intact, _damaged = damage_the_newer_of_two(cluster)

    cluster.run(f"etcd {check} --from ./a", code=FAILED)

    listing = cluster.run("etcd list --from ./a --max-age 12h", code=FAILED)
    cluster.run("etcd prune --from ./a --keep last=1")
    assert "DAMAGED" in listing.out
    assert "the newest good snapshot is" in listing.err
    assert intact.exists()


@pytest.mark.parametrize("check", ["verify", "drill"])
def test_repeated_check_fails_until_the_copy_is_repaired(cluster, check):
    _intact, damaged = damage_the_newer_of_two(cluster)
    for _ in range(2):
        cluster.run(f"etcd {check} last --from ./a", code=FAILED)

    flip_a_bit(damaged)

    cluster.run(f"etcd {check} last --from ./a")
    cluster.run("etcd list --from ./a --max-age 12h")


def test_last_skips_a_damaged_snapshot_with_a_warning(cluster):
    intact, damaged = damage_the_newer_of_two(cluster)
    cluster.run("etcd verify last --from ./a", code=FAILED)

    said = " ".join(cluster.run("etcd restore last --from ./a --dry-run", code=WOULD_CHANGE).err.split())

    assert f"`last` is {name_of(intact)}" in said
    assert f"{damaged.name} does not match its checksum" in said


def test_dry_run_marks_nothing(cluster):
    damage_the_newer_of_two(cluster)

    cluster.run("etcd restore last --from ./a --dry-run", code=FAILED)

    assert "DAMAGED" not in cluster.run("etcd list --from ./a").out


def test_restore_falls_back_to_an_intact_copy(cluster):
    back_up(cluster, "--to ./a --to ./b")
    flip_a_bit(*snapshots(cluster))

    assert "trying another copy" in cluster.run("etcd restore last --from ./a --from ./b --yes").err

    cluster.run("etcd list --from ./a --max-age 12h", code=FAILED)
    cluster.run("etcd list --from ./b --max-age 12h")


def test_snapshot_that_failed_its_drill_does_not_satisfy_max_age(cluster):
    cluster.site.machines["cp-1"].faults["drill"] = "loses"
    back_up(cluster, "--to ./a --drill", code=FAILED)

    assert "failed their drill" in cluster.run("etcd list --from ./a --max-age 12h", code=FAILED).err


def test_max_age_applies_to_each_destination(cluster):
    back_up(cluster, "--to ./a --to ./offsite")
    back_up(cluster, "--to ./a", days=30)

    assert "offsite: the newest" in cluster.run("etcd list --from ./a --from ./offsite --max-age 26h", code=FAILED).err


@pytest.mark.parametrize(
    ("urls", "passes"),
    [
        (("cp-1:/backups", "cp-2:/backups"), True),
        (("cp-1:/backups", "cp-1:/mnt/nfs"), False),
        (("s3://backups", "gs://backups"), False),
    ],
)
def test_max_age_accepts_snapshots_that_move_between_nodes(cluster, urls, passes):
    back_up(cluster, "--to ./old")
    back_up(cluster, "--to ./new", days=30)
    stores = (cluster.site.destination(directory, "", Life()) for directory in ("./old", "./new"))
    listings = [replace(catalogue.read(store), url=url) for store, url in zip(stores, urls, strict=True)]

    app = cluster.app()(ConnectionSettings(), NullSink())

    assert (check_age(app, Repository(app, ()), listings, 3600, download=False).problems == []) is passes


@pytest.mark.parametrize("pruning", ["backup --to ./a", "prune --from ./a"])
def test_retention_neither_deletes_nor_counts_a_plain_file(cluster, pruning):
    back_up(cluster, "--to ./a/older.db")
    back_up(cluster, "--to ./a")
    back_up(cluster, "--to ./a/newer.db")
    cluster.site.pass_days(1)

    cluster.run(f"etcd {pruning} --keep last=1")

    assert sorted(file.name for file in (cluster.home / "a").glob("*.db")) == ["newer.db", "older.db"]
    assert len(snapshots(cluster)) == 1


def test_locked_snapshot_does_not_keep_the_others(cluster):
    for _ in range(4):
        back_up(cluster, "--to ./a")
    locked = snapshots(cluster)[1]
    cluster.site.locked_files.append(locked.name)

    assert "is refused" in back_up(cluster, "--to ./a --keep last=1", code=FAILED).err

    assert snapshots(cluster)[:-1] == [locked]


def test_prune_continues_after_a_destination_has_failed(cluster):
    for _ in range(2):
        back_up(cluster, "--to ./a")
    (cluster.home / "broken").write_text("not a directory")

    assert "Deleted 1 of 2" in cluster.run("etcd prune --from ./broken --from ./a --keep last=1", code=FAILED).out

    assert len(snapshots(cluster)) == 1


def test_archived_record_does_not_hide_the_others_or_stall_a_backup(cluster):
    back_up(cluster, "--to ./a")
    [archived] = snapshots(cluster)
    cluster.site.unreadable_files.append(f"{name_of(archived)}.*")

    for _ in range(2):
        back_up(cluster, "--to ./a --keep last=1")

    listing = catalogue.read(cluster.site.destination("./a", "", Life()))
    assert snapshots(cluster)[:-1] == [archived]
    assert (len(listing.snapshots), len(listing.invalid_records), listing.files_without_record) == (1, 1, ())


def test_backup_shows_why_it_cannot_read_a_destination(cluster):
    back_up(cluster, "--to ./a")
    cluster.site.unreadable_files.append("*")

    assert "is refused" in back_up(cluster, "--to ./a", code=FAILED).err


def test_failing_destination_does_not_stop_retention_at_the_others(cluster):
    (cluster.home / "offsite").write_text("not a directory")

    for _ in range(4):
        back_up(cluster, "-q --scheduled --to ./a --to ./offsite --keep last=2", code=FAILED)

    assert len(snapshots(cluster)) == 2


def test_playbook_does_not_continue_past_a_failed_drill(cluster):
    (cluster.home / "p.yaml").write_text("steps:\n  - etcd backup: {drill: true}\n  - cordon: node-1\n")
    faults = cluster.site.machines["cp-1"].faults
    faults["drill"] = "loses"
    failed = cluster.run("play p.yaml --yes", code=None).code
    [first] = (run.id for run in runs.listing() if run.id.startswith("backup"))
    for line, code in (("resume play", failed), (f"resume {first}", FAILED), ("resume play", failed)):
        cluster.site.pass_time(60)
        cluster.run(line, code=code)
    assert not cluster.site.nodes["node-1"].unschedulable

    del faults["drill"]
    cluster.site.pass_days(1)
    cluster.run("resume play")
    assert cluster.site.nodes["node-1"].unschedulable


def test_max_age_finds_a_flipped_bit_without_the_private_key(cluster):
    for _ in range(2):
        back_up(cluster, f"--to ./a --recipient {x25519.Identity.generate().to_public()}", days=0.01)
    flip_a_bit(snapshots(cluster)[-1])
    cluster.run("etcd list --from ./a --max-age 12h --no-download")

    found = cluster.run("etcd list --from ./a --max-age 12h", code=FAILED)

    assert "DAMAGED" in found.out
    assert "DAMAGED" in cluster.run("etcd list --from ./a --max-age 12h").out  # the older one is recent enough


@pytest.mark.parametrize("flags", ["-q", "--dry-run"])
def test_prune_checks_the_snapshot_that_it_keeps(cluster, flags):
    intact, damaged = damage_the_newer_of_two(cluster)

    said = cluster.run(f"etcd prune --from ./a --keep last=1 {flags}").err

    assert intact.exists()
    assert damaged.name in said
    assert ("DAMAGED" in cluster.run("etcd list --from ./a").out) is (flags == "-q")


def test_last_and_status_skip_a_snapshot_that_failed_its_drill(cluster):
    back_up(cluster, "")
    [good] = cluster.site.kept.glob("*.db*")
    cluster.site.machines["cp-1"].faults["drill"] = "loses"
    back_up(cluster, "--drill", code=FAILED)

    said = " ".join(cluster.run("etcd restore last --dry-run", code=WOULD_CHANGE).err.split())

    assert f"`last` is {name_of(good)}" in said
    assert json.loads(cluster.run("status -o json").out)["backup"]["name"] == name_of(good)


def test_last_takes_a_snapshot_from_the_future_if_there_is_no_other(cluster):
    back_up(cluster, "--to ./a")
    cluster.site.clock.step_wall(-3600)

    cluster.run("etcd verify last --from ./a")


@pytest.mark.parametrize("command", ["drill last --from ./a", "backup --drill --to ./a", "restore last --from ./a -y"])
def test_drill_that_could_not_run_marks_nothing(cluster, command):
    back_up(cluster, "--to ./a")
    cluster.site.machines["cp-1"].faults["drill"] = "disk full"
    cluster.site.pass_days(0.01)

    said = " ".join(cluster.run(f"etcd {command}", code=FAILED).err.split())

    assert "could not run" in said
    assert "no space left on device" in said
    listed = json.loads(cluster.run("etcd list --from ./a -o json").out)
    assert {snapshot["drill"] for snapshot in listed["snapshots"]} == {None}


def test_failed_drill_is_not_the_last_success_in_the_metrics(cluster):
    back_up(cluster, "--to ./a --metrics-file etcd.prom")
    [before] = read_backups(cluster.home / "etcd.prom")
    cluster.site.machines["cp-1"].faults["drill"] = "loses"

    back_up(cluster, "--to ./a --drill --metrics-file etcd.prom", code=FAILED)

    [after] = read_backups(cluster.home / "etcd.prom")
    assert (after.success_at, after.attempt_ok, after.drill_ok) == (before.success_at, False, False)


@pytest.mark.parametrize(("days", "code"), [(0.3, 0), (30, FAILED)])
def test_resumed_backup_only_succeeds_if_its_snapshot_is_recent(cluster, days, code):
    (cluster.home / "a").write_text("not a directory")
    back_up(cluster, "--to ./a --metrics-file etcd.prom", code=FAILED)
    (cluster.home / "a").unlink()
    cluster.site.pass_days(days)

    cluster.run("resume backup", code=code)

    assert len(snapshots(cluster)) == 1
    assert read_backups(cluster.home / "etcd.prom")[0].attempt_ok is (code == 0)


@pytest.mark.parametrize("check", ["verify {}", "drill {}", "verify file://{}"])
def test_damage_that_is_found_through_a_path_is_marked_until_it_is_repaired(cluster, check):
    _intact, damaged = damage_the_newer_of_two(cluster)

    cluster.run(f"etcd {check.format(damaged)}", code=FAILED)

    cluster.run("etcd list --from ./a --max-age 12h --no-download", code=FAILED)
    flip_a_bit(damaged)
    cluster.run(f"etcd {check.format(damaged)}")
    cluster.run("etcd list --from ./a --max-age 12h --no-download")


def test_damaged_file_that_was_unpacked_next_to_a_copy_does_not_mark_it(cluster):
    back_up(cluster, "--to ./a")
    [stored] = snapshots(cluster)
    stored.with_suffix("").write_bytes(bytes(stored.stat().st_size))

    cluster.run(f"etcd verify {stored.with_suffix('')}", code=FAILED)

    cluster.run("etcd list --from ./a --max-age 12h --no-download")


def test_drill_of_a_path_is_saved_in_its_record(cluster):
    back_up(cluster, "--to ./a")
    cluster.site.machines["cp-1"].faults["drill"] = "loses"

    cluster.run(f"etcd drill {snapshots(cluster)[0]}", code=FAILED)

    assert "failed their drill" in cluster.run("etcd list --from ./a --max-age 12h", code=FAILED).err


@contextmanager
def full_disk():
    """Make every write to a file fail. Python ignores the signal SIGXFSZ."""
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


@pytest.fixture
def bucket(monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    with FakeS3() as bucket:
        yield bucket


def test_directory_on_a_full_disk_can_be_checked_and_pruned(cluster):
    for _ in range(2):
        back_up(cluster, "--to ./a")

    with full_disk():
        cluster.run("etcd list --from ./a --max-age 12h")
        cluster.run("etcd prune --from ./a --keep last=1")

    assert len(snapshots(cluster)) == 1


def test_bucket_cannot_be_checked_or_pruned_without_room_for_a_download(cluster, bucket):
    for _ in range(2):
        back_up(cluster, f"--to {bucket.destination}")
    before = set(bucket.objects)

    with full_disk():
        checked = cluster.run(f"etcd list --from {bucket.destination} --max-age 12h", code=FAILED)
        cluster.run(f"etcd prune --from {bucket.destination} --keep last=1", code=FAILED)

    assert "--no-download" in checked.err
    assert set(bucket.objects) == before
    cluster.run(f"etcd list --from {bucket.destination} --max-age 12h")


def test_prune_keeps_the_newest_snapshot_if_it_cannot_read_it(cluster, bucket):
    for _ in range(3):
        back_up(cluster, f"--to {bucket.destination}")
    _oldest, *newer = sorted(file for file in bucket.objects if file.endswith(".zst"))
    bucket.archived.add(newer[-1])
    cluster.site.pass_days(30)

    cluster.run(f"etcd prune --from {bucket.destination} --keep max-age=10d")

    assert sorted(file for file in bucket.objects if file.endswith(".zst")) == newer


def test_check_with_an_invalid_age_is_a_failure_in_the_metrics(cluster):
    cluster.run("etcd list --max-age 12hrs --metrics-file check.prom", code=2)

    assert "orchestrator_run_exit_code" in (cluster.home / "check.prom").read_text()
