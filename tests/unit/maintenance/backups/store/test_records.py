"""Snapshot records: their names, and which records are refused."""

import re

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestrator.errors import SnapshotInvalid
from orchestrator.maintenance.backups.format.snapshot import Peer
from orchestrator.maintenance.backups.snapshot_steps import read_record
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.records import Drill, KeyHash, Part, Record

AT = 1795521600.0
NAME = "prod-20261124T120000Z-r4711"
FILE = f"{NAME}.json"
DATA = Part(file=f"{NAME}.db.zst.age", size_bytes=1000, sha256="aa")


def record(**changes):
    fields = {
        "name": NAME,
        "at": AT,
        "reason": "pre-upgrade",
        "run": "upgrade-20261124-115900-ab12",
        "cluster": "prod",
        "cluster_id": "cdf818194e3a8c32",
        "ca_sha256": "bb",
        "node": "cp-1",
        "etcd": "3.6.5",
        "kubernetes": "v1.34.2",
        "revision": 4711,
        "keys": 200,
        "size_bytes": 5000,
        "sha256": "cc",
        "data": DATA,
        "members": (Peer(id="8e9e05c52164694d", name="cp-1", peer_urls=("https://10.0.0.1:2380",)),),
    }
    return Record(**(fields | changes))


def test_record_round_trips():
    whole = record(
        storage="3.6.0",
        compact_revision=4000,
        raft_index=9000,
        raft_term=3,
        prefixes={"/registry/pods": 17},
        alarms=("NOSPACE on cp-1",),
        recovery=Part(file=f"{NAME}.recovery.tar.age", size_bytes=90, sha256="dd"),
        recipients=("age1abc",),
        tool="0.1.0",
        pin="before the migration",
        drill=Drill(at=AT + 60, ok=True, where="cp-1", text="200 keys"),
        key_hash=KeyHash(value=0xABC, compact_revision=-1),
    )

    read = records.decode(records.encode(whole), FILE, "there")

    assert read == whole


def test_optional_fields_have_defaults():
    read = records.decode(records.encode(record()), FILE, "there")

    assert read == record()
    assert (read.format_version, read.pin, read.drill, read.recovery, read.alarms) == (
        records.FORMAT_VERSION,
        "",
        None,
        None,
        (),
    )


def test_record_has_one_line_per_field():
    lines = records.encode(record()).decode().split("\n")

    assert f'  "name": "{NAME}",' in lines
    assert lines[-1] == ""


def test_unknown_fields_are_ignored():
    content = msgspec.json.encode(msgspec.to_builtins(record()) | {"colour": "blue"})

    assert records.decode(content, FILE, "there") == record()


def test_files_are_the_snapshot_and_the_recovery_set():
    recovery = Part(file=f"{NAME}.recovery.tar", size_bytes=90, sha256="dd")

    assert record().files == (DATA,)
    assert record(recovery=recovery).files == (DATA, recovery)


def test_record_with_a_recipient_is_encrypted():
    assert not record().encrypted
    assert record(recipients=("age1abc",)).encrypted


# ---- names ----------------------------------------------------------------------------------------------------


def test_a_name_reports_cluster_time_and_revision():
    assert records.snapshot_name("prod", AT, 4711) == NAME


@pytest.mark.parametrize(
    ("cluster", "start"),
    [
        ("Prod EU/1", "prod-eu-1"),
        ("../../etc/passwd", "etc-passwd"),
        (".hidden", "hidden"),
        ("кластер", "cluster"),
        ("", "cluster"),
        ("a" * 200, "a" * 80),
        ("a" * 79 + "--b", "a" * 79),
        ("prod\n", "prod"),
    ],
)
def test_a_name_is_a_file_name_whatever_the_cluster_is_called(cluster, start):
    assert records.snapshot_name(cluster, AT, 1) == f"{start}-20261124T120000Z-r1"


@given(st.text(max_size=120), st.integers(0, 250_000_000_000), st.integers(0, 2**63 - 1))
def test_every_generated_name_is_valid(cluster, at, revision):
    name = records.snapshot_name(cluster, float(at), revision)
    data = Part(file=f"{name}.db.zst", size_bytes=1, sha256="aa")

    read = records.decode(records.encode(record(name=name, data=data)), f"{name}.json", "there")

    assert read.name == name
    assert len(f"{name}.recovery.tar.zst.age") < 255


@given(st.text(max_size=20), st.sets(st.integers(0, 250_000_000_000), min_size=2, max_size=9), st.data())
def test_names_of_a_cluster_sort_by_time_whatever_the_revisions(cluster, times, draws):
    revisions = {at: draws.draw(st.integers(0, 2**63 - 1)) for at in times}

    names = [records.snapshot_name(cluster, float(at), revisions[at]) for at in sorted(times)]

    assert names == sorted(names)


# ---- what is refused ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "file", ["/etc/shadow", "../prod.db", "..", ".ssh", "a/b.db", "deep/../../x", f"./{NAME}.db", "/"]
)
@pytest.mark.parametrize("field", ["data", "recovery"])
def test_a_file_that_is_not_in_the_destination_itself_is_refused(field, file):
    content = records.encode(record(**{field: Part(file=file, size_bytes=1, sha256="aa")}))

    with pytest.raises(SnapshotInvalid, match=rf"there/{re.escape(FILE)} refers to"):
        records.decode(content, FILE, "there")


@pytest.mark.parametrize(
    "name",
    [
        "",
        "prod",
        f"../{NAME}",
        f"/{NAME}",
        f".{NAME}",
        f"-{NAME}",
        f"{NAME}\n",
        f"{NAME}/..",
        f"{NAME};rm",
        f"$(x){NAME}",
        "Prod-20261124T120000Z-r1",
        "-20261124T120000Z-r1",
        "prod-20261124T120000-r1",
        "prod-20261124T120000Z-r",
        "a" * 83 + "-20261124T120000Z-r1",
    ],
)
def test_a_name_that_this_tool_would_not_give_is_refused(name):
    content = records.encode(record(name=name))

    with pytest.raises(SnapshotInvalid, match=FILE):
        records.decode(content, FILE, "there")


@pytest.mark.parametrize("ending", records.ENDINGS)
def test_record_files_share_the_records_name(ending):
    """The same applies to a plain file whose name the user chose."""
    content = records.encode(record(data=Part(file=f"mine.db{ending}", size_bytes=1, sha256="aa")))

    assert records.decode(content, "mine.json", "there").data.file == f"mine.db{ending}"


@pytest.mark.parametrize(
    ("field", "file"),
    [
        ("data", "prod-20261123T120000Z-r4000.db.zst.age"),
        ("data", f"{NAME}.recovery.tar.age"),
        ("data", f"{NAME}.db.gz"),
        ("data", f"{NAME}.json"),
        ("recovery", f"{NAME}.db"),
        ("recovery", f"{NAME}.recovery.tar.zst.age.exe"),
    ],
)
def test_record_cannot_refer_to_unrelated_files(field, file):
    """Otherwise a forged record could get another snapshot deleted."""
    content = records.encode(record(**{field: Part(file=file, size_bytes=1, sha256="aa")}))

    with pytest.raises(SnapshotInvalid, match=FILE):
        records.decode(content, FILE, "there")


def test_negative_file_size_is_refused():
    content = records.encode(record(data=Part(file=DATA.file, size_bytes=-1, sha256="aa")))

    with pytest.raises(SnapshotInvalid, match=FILE):
        records.decode(content, FILE, "there")


def test_record_without_a_hash_is_read():
    content = msgspec.json.decode(records.encode(record()))
    del content["hashed"]

    assert records.decode(msgspec.json.encode(content), FILE, "there") == record()


def test_newer_format_is_refused_with_its_version():
    content = records.encode(record(format_version=records.FORMAT_VERSION + 1, tool="9.0.0"))

    with pytest.raises(SnapshotInvalid, match=rf"there/{FILE} .* \(9\.0\.0\)") as err:
        records.decode(content, FILE, "there")

    assert "upgrade" in err.value.remedy


def test_newer_format_is_recognized_despite_unknown_fields():
    content = msgspec.json.encode({"shape": records.FORMAT_VERSION + 1, "tool": "9.0.0", "name": ["a list, now"]})

    with pytest.raises(SnapshotInvalid, match="newer"):
        records.decode(content, FILE, "there")


@pytest.mark.parametrize(
    "content", [b"", b"{}", b"[]", b"null", b"\xff\xfe", b'{"name": "prod', records.encode(record())[:-9]]
)
def test_invalid_record_is_refused_with_its_path(content):
    with pytest.raises(SnapshotInvalid, match=f"there/{FILE} .* record"):
        records.decode(content, FILE, "there")


@pytest.mark.parametrize("field", ["name", "at", "authority", "revision", "data", "sha256"])
def test_record_without_a_required_field_is_refused(field):
    whole = msgspec.to_builtins(record())
    del whole[field]

    with pytest.raises(SnapshotInvalid, match=f"missing required field `{field}`"):
        records.decode(msgspec.json.encode(whole), FILE, "there")


@pytest.mark.parametrize("ending", ["", ".zst.age"])
def test_record_is_found_if_the_name_contains_db(tmp_path, ending):
    file = f"prod.db1.db{ending}"
    stored = record(data=Part(file=file, size_bytes=1, sha256="aa"), recovery=None)
    (tmp_path / "prod.db1.json").write_bytes(records.encode(stored))

    assert read_record(tmp_path / file) == stored


@pytest.mark.parametrize(
    ("file", "is_later"),
    [("a-prod-20270102T000000Z-r1.json", True), ("z-20261231T000000Z-r99.json", False), ("notes.json", False)],
)
def test_names_are_compared_by_their_time(file, is_later):
    assert records.is_later_name(file, "prod-20270101T000000Z-r5") is is_later
