"""The contents of a destination: recorded snapshots, and files that do not match a record."""

import pytest

from orchestrator.cluster.stores import RECORD_BYTES, ReadOnlyView, StoreEntry
from orchestrator.errors import SnapshotInvalid, StoreError
from orchestrator.maintenance.backups.store import catalogue, records
from orchestrator.maintenance.backups.store.records import Part, Record

AT = 1795521600.0


def record(revision=1, *, at=AT, recovery=False, **changes):
    name = records.snapshot_name("prod", at, revision)
    fields = {
        "name": name,
        "at": at,
        "reason": "manual",
        "cluster": "prod",
        "cluster_id": "c1",
        "ca_sha256": "a1",
        "node": "cp-1",
        "etcd": "3.6.8",
        "kubernetes": "v1.36.3",
        "revision": revision,
        "keys": 10,
        "size_bytes": 500,
        "sha256": "00",
        "data": Part(file=f"{name}.db.zst.age", size_bytes=100, sha256="aa"),
        "members": (),
        "recovery": Part(file=f"{name}.recovery.tar.zst.age", size_bytes=40, sha256="bb") if recovery else None,
    }
    return Record(**(fields | changes))


class Shelf:
    """A destination in memory: file -> contents, or only a size."""

    url = "mem://backups"

    def __init__(self, *held, **files):
        self.files = {}
        for each in held:
            self.files |= {part.file: part.size_bytes for part in each.files}
            self.files[f"{each.name}.json"] = records.encode(each)
        self.files |= files
        self.read = []

    def list_files(self):
        sizes = {name: each if isinstance(each, int) else len(each) for name, each in self.files.items()}
        return tuple(StoreEntry(name, size, AT) for name, size in sizes.items())

    def get(self, name, target, *, limit_bytes=None):
        raise AssertionError(f"the contents of {name} were fetched to be listed")

    def get_bytes(self, name, limit_bytes=RECORD_BYTES):
        self.read.append((name, limit_bytes))
        return self.files[name]

    def free_bytes(self):
        return None


def test_unused_destination_is_empty():
    found = catalogue.read(Shelf())

    assert (found.url, found.snapshots, found.invalid_records, found.files_without_record) == (
        "mem://backups",
        (),
        (),
        (),
    )


def test_snapshot_with_all_files_has_no_problem():
    one = record(recovery=True)

    [held] = catalogue.read(Shelf(one)).snapshots

    assert (held.record, held.url, held.record_file, held.problem) == (one, "mem://backups", f"{one.name}.json", "")


def test_the_record_is_the_last_of_its_files():
    """Files are deleted in this order, so a partly deleted snapshot is still listed and gets deleted later."""
    one = record(recovery=True)

    [held] = catalogue.read(Shelf(one)).snapshots

    assert held.files == (one.data.file, one.recovery.file, f"{one.name}.json")


def test_listing_reads_only_records():
    shelf = Shelf(record(1), record(2))

    catalogue.read(shelf)

    assert {name for name, _ in shelf.read} == {f"{record(n).name}.json" for n in (1, 2)}


@pytest.mark.parametrize("part", ["data", "recovery"])
def test_missing_file_is_reported(part):
    one = record(recovery=True)
    shelf = Shelf(one)
    name = getattr(one, part).file
    del shelf.files[name]

    [held] = catalogue.read(shelf).snapshots

    assert held.problem == f"{name} is missing"


@pytest.mark.parametrize("size_bytes", [0, 99, 101])
def test_wrong_file_size_is_reported(size_bytes):
    one = record()
    shelf = Shelf(one, **{one.data.file: size_bytes})

    [held] = catalogue.read(shelf).snapshots

    assert held.problem == f"{one.data.file} has {size_bytes} bytes, not 100"


def test_snapshots_are_sorted_newest_first_then_by_name():
    oldest, older, newest = record(5, at=AT - 100), record(1, at=AT), record(2, at=AT)

    found = catalogue.read(Shelf(newest, oldest, older))

    assert [held.record for held in found.snapshots] == [older, newest, oldest]


def test_a_record_that_cannot_be_read_is_reported_and_hides_none_of_the_others():
    one = record()
    shelf = Shelf(one, **{"broken.json": b'{"name": "br', "later.json": b'{"shape": 1}'})

    found = catalogue.read(shelf)

    assert [held.record for held in found.snapshots] == [one]
    assert [name for name, _ in found.invalid_records] == ["broken.json", "later.json"]
    assert all("mem://backups" in why and name in why for name, why in found.invalid_records)


def test_record_under_another_name_is_invalid():
    """Otherwise it could refer to another snapshot's files, and a prune would delete them."""
    one = record()
    shelf = Shelf(one, **{"other-20261124T120000Z-r9.json": records.encode(one)})

    found = catalogue.read(shelf)

    assert [held.record_file for held in found.snapshots] == [f"{one.name}.json"]
    assert [name for name, _ in found.invalid_records] == ["other-20261124T120000Z-r9.json"]


def test_snapshot_without_kubernetes_keys_is_not_good():
    one, other = record(prefixes={"/registry/pods": 3}), record(2, prefixes={"(other)": 1})

    found = catalogue.read(Shelf(one, other))

    assert {held.record.revision: "Kubernetes" in held.problem for held in found.snapshots} == {1: False, 2: True}


@pytest.mark.parametrize(
    "prefix", ["/registry/pods", "/prod/namespaces", "/kubernetes.io/namespaces", "/prod/registry"]
)
def test_any_etcd_prefix_is_accepted(prefix):
    """As `--etcd-prefix` of the API server says."""
    [held] = catalogue.read(Shelf(record(prefixes={prefix: 3}))).snapshots

    assert held.problem == ""


def test_snapshots_from_other_tools_are_listed_without_their_other_files():
    status = b'{"hash":1543879286,"revision":4102,"totalKey":1133,"totalSize":5947392}'
    names = [
        "etcd-2027-01-14.db",
        "etcd-2027-01-14.json",
        "snapshot.db.gz",
        "etcd-snapshot-cp-1-1799",
        "etcd.log",
        "notes",
    ]
    shelf = Shelf(record(), **dict.fromkeys(names, status))

    found = catalogue.read(shelf)

    assert [each.name for each in found.foreign_snapshots] == [
        "etcd-2027-01-14.db",
        "etcd-snapshot-cp-1-1799",
        "snapshot.db.gz",
    ]
    assert (len(found.snapshots), found.invalid_records) == (1, ())


def test_files_without_a_record_are_strays():
    left = {"b-20261124T120000Z-r9.db.zst": 5, "a-20261124T120000Z-r9.recovery.tar.zst.age": 5, "README.txt": 5}

    found = catalogue.read(Shelf(record(), **left))

    assert found.files_without_record == ("a-20261124T120000Z-r9.recovery.tar.zst.age", "b-20261124T120000Z-r9.db.zst")


def test_files_of_an_unreadable_record_are_strays():
    one = record()
    shelf = Shelf(one, **{f"{one.name}.json": b"{"})

    found = catalogue.read(shelf)

    assert (found.snapshots, found.files_without_record) == ((), (one.data.file,))


def test_plain_file_keeps_the_name_that_the_user_chose():
    one = record(data=Part(file="mine.db", size_bytes=500, sha256="00"))
    shelf = Shelf(**{"mine.db": 500, "mine.json": records.encode(one)})

    found = catalogue.read(shelf)

    assert [(held.record, held.record_file, held.problem) for held in found.snapshots] == [(one, "mine.json", "")]
    assert found.files_without_record == ()


def test_many_records_are_all_read_each_once():
    every = [record(n, at=AT - n) for n in range(3 * catalogue.MAX_PARALLEL_READS)]
    shelf = Shelf(*every)

    found = catalogue.read(shelf)

    assert [held.record for held in found.snapshots] == every
    assert len(shelf.read) == len(every)


def test_a_destination_that_fails_is_an_error_and_not_an_empty_one():
    class Away(Shelf):
        def get_bytes(self, name, limit_bytes=0):
            raise StoreError("no answer", remedy="look")

    with pytest.raises(StoreError, match="no answer"):
        catalogue.read(Away(record()))


def test_json_file_too_large_for_a_record_is_not_read():
    shelf = Shelf(record(), **{"cluster.json": b" " * (RECORD_BYTES + 1)})

    assert len(catalogue.read(shelf).snapshots) == 1
    assert "cluster.json" not in dict(shelf.read)


def test_record_that_is_pruned_during_the_read_is_skipped():
    class Pruned(Shelf):
        def get_bytes(self, name, limit_bytes=0):
            self.files.clear()
            raise StoreError("not found", remedy="look")

    assert catalogue.read(Pruned(record())).snapshots == ()


# ---- read only ------------------------------------------------------------------------------------------------


def test_read_only_view_has_no_write_methods():
    shelf = ReadOnlyView(Shelf(record()))

    assert not {"put", "put_bytes", "remove", "tidy"} & set(dir(shelf))
    assert [held.record for held in catalogue.read(shelf).snapshots] == [record()]


def test_read_only_view_limits_the_size_of_records():
    behind = Shelf(record())

    catalogue.read(ReadOnlyView(behind))

    assert behind.read == [(f"{record().name}.json", RECORD_BYTES)]


def test_record_from_a_newer_version_is_reported():
    one = record(format_version=records.FORMAT_VERSION + 1, tool="9.0.0")

    [(_, why)] = catalogue.read(Shelf(one)).invalid_records

    assert "9.0.0" in why
    with pytest.raises(SnapshotInvalid):
        records.decode(records.encode(one), f"{one.name}.json", "there")
