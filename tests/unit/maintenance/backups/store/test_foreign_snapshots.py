"""Snapshots from other tools: listing and verifying them on the command line."""

import bz2
import fcntl
import gzip
import json
import lzma
import os
import zipfile

import pytest
from pyrage import encrypt, x25519

from orchestrator.maintenance.backups.store import encryption
from tests.unit.commands.etcd.test_backup_cli import SNAPSHOT, keep, run  # noqa: F401  a fixture

STATUS = '{"hash":1543879286,"revision":4102,"totalKey":1133,"totalSize":5947392}\n'


@pytest.fixture
def place(tmp_path):
    """Where cron puts what `etcdctl snapshot save` makes."""
    directory = tmp_path / "backup"
    directory.mkdir()
    (directory / "etcd-2027-01-14.db").write_bytes(SNAPSHOT)
    (directory / "etcd-2027-01-14.json").write_text(STATUS)
    (directory / "backup.log").write_text("done\n")
    return directory


def test_foreign_snapshots_are_listed_as_not_recorded(run, place):  # noqa: F811
    recorded = keep(place, 7)

    table, document = run("list", "--from", place), json.loads(run("list", "--from", place, "-o", "json").out)

    [row] = [line for line in table.out.splitlines() if line.startswith("etcd-2027-01-14.db")]
    assert ("not recorded" in row, table.code, "ATTENTION" in table.out) == (True, 0, False)
    assert recorded.name in table.out
    [found] = document["unrecorded"]
    assert found | {"file": "etcd-2027-01-14.db", "where": str(place), "sizeBytes": len(SNAPSHOT)} == found


def test_foreign_snapshot_is_verified_despite_a_foreign_json_file(run, place):  # noqa: F811
    by_name = run("verify", "etcd-2027-01-14.db", "--from", place)
    by_path = run("verify", place / "etcd-2027-01-14.db")

    assert (by_name.code, by_path.code) == (0, 0)
    assert f"etcd-2027-01-14.db at {place}: intact" in by_name.out


@pytest.mark.parametrize(("ending", "pack"), [("gz", gzip.compress), ("bz2", bz2.compress), ("xz", lzma.compress)])
def test_compressed_snapshots_are_opened(run, place, ending, pack):  # noqa: F811
    (place / f"snapshot.db.{ending}").write_bytes(pack(SNAPSHOT))

    by_name = run("verify", f"snapshot.db.{ending}", "--from", place)

    assert (by_name.code, run("verify", place / f"snapshot.db.{ending}", "--deep").code) == (0, 0)


def test_zstd_and_age_files_are_opened(run, place, tmp_path):  # noqa: F811
    key = x25519.Identity.generate()
    (tmp_path / "key").write_text(f"{key}\n")
    (tmp_path / "key").chmod(0o600)
    encryption.pack(place / "etcd-2027-01-14.db", place / "a.db.zst", level=3, recipients=())
    (place / "a.db.gz.age").write_bytes(encrypt(gzip.compress(SNAPSHOT), [key.to_public()]))

    assert run("verify", place / "a.db.zst").code == 0
    assert run("verify", place / "a.db.gz.age", "-i", tmp_path / "key").code == 0
    assert "--identity" in run("verify", place / "a.db.gz.age").err


def test_truncated_gzip_file_is_reported(run, place):  # noqa: F811
    (place / "snapshot.db.gz").write_bytes(gzip.compress(SNAPSHOT)[:-100])

    found = run("verify", "snapshot.db.gz", "--from", place)

    assert (found.code, "decompress" in found.err) == (40, True)


def test_an_archive_is_reported_with_the_command_that_opens_it(run, place):  # noqa: F811
    with zipfile.ZipFile(place / "snapshot.db.zip", "w") as archive:
        archive.writestr("snapshot.db", SNAPSHOT)

    found = run("verify", place / "snapshot.db.zip")

    assert (found.code, f"unzip {place}/snapshot.db.zip" in found.err) == (2, True)


def test_missing_checksum_suggests_skip_hash_check(run, place):  # noqa: F811
    (place / "copy.db").write_bytes(SNAPSHOT[:-32])

    found = run("verify", place / "copy.db")

    assert (found.code, "--skip-hash-check" in found.err) == (40, True)
    assert run("verify", "copy.db", "--from", place, "--no-trailer").code == 0


def test_unknown_name_suggests_an_existing_one(run, place):  # noqa: F811
    found = run("verify", "etcd-2027-01-15.db", "--from", place)

    assert (found.code, "etcd-2027-01-14.db" in found.err) == (2, True)


def test_retention_ignores_foreign_snapshots(run, place):  # noqa: F811
    keep(place, 7)
    keep(place, 8)

    run("prune", "--keep", "last=1", "--from", place)

    assert (place / "etcd-2027-01-14.db").exists()


def test_only_abandoned_temporary_copies_are_deleted(run, place, tmp_path):  # noqa: F811
    staging = tmp_path / "state" / "orchestrator" / "snapshots" / "staging"
    left, used = staging / "open-left", staging / "open-used"
    for each in (left, used):
        each.mkdir(parents=True)
        (each / "plain.db").write_bytes(SNAPSHOT)
    (place / "snapshot.db.gz").write_bytes(gzip.compress(SNAPSHOT))
    holder = os.open(used, os.O_RDONLY)
    fcntl.flock(holder, fcntl.LOCK_EX)

    assert run("verify", place / "snapshot.db.gz").code == 0

    os.close(holder)
    assert [each.name for each in staging.iterdir()] == ["open-used"]
