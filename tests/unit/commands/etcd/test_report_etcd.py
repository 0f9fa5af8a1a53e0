"""The output of the etcd commands as text and JSON, and the progress of a backup."""

import json
from dataclasses import replace

import msgspec
import pytest
from msgspec import structs

from lab.installation import CHECKOUT
from orchestrator.commands.etcd import output as etcd
from orchestrator.commands.etcd.backup import output as backups
from orchestrator.commands.etcd.drill import output as drills
from orchestrator.engine.actions import Actions, Tools
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import Event
from orchestrator.maintenance.backups.drill.schema import ApiServerShape, DrillResult
from orchestrator.maintenance.backups.format.snapshot import Peer, Snapshot
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.catalogue import Catalogue, StoredSnapshot
from orchestrator.maintenance.backups.store.records import Drill, Part, Record
from orchestrator.maintenance.backups.store.retention import RetentionResult
from orchestrator.maintenance.backups.verify import Copy
from orchestrator.maintenance.etcd.hosts import Etcd, parse_host
from orchestrator.maintenance.etcd.members import EtcdFacts, parse_etcd
from orchestrator.output.bodies import build
from orchestrator.output.console import line_of, step_label
from tests.fakes.terminal import terminal

FACTS = CHECKOUT / "tests/facts/hosts"
NODES = ("dev-control-plane", "dev-control-plane2", "dev-worker")
NOW = 1800007200.0
HOUR, DAY = 3600.0, 86400.0
SHA = "9f2b6e0a" * 8


def seen(**changes):
    """A cluster as its hosts answered."""
    hosts = {node: parse_host(node, (FACTS / f"etcd-host.{node}.txt").read_text()) for node in NODES}
    whole = Etcd("dev", NOW, hosts, parse_etcd((FACTS / "etcd.txt").read_text()))
    return replace(whole, **changes)


def below(text, title):
    """The lines of a section."""
    lines = text.splitlines()
    start = lines.index(title) + 1
    return lines[start : lines.index("", start) if "" in lines[start:] else len(lines)]


def shaped(document):
    """Round-trip a document through JSON."""
    return msgspec.json.decode(msgspec.json.encode(document), type=type(document))


# ---- status ---------------------------------------------------------------------------------------------------


def test_member_row_has_role_version_health_and_size():
    head, row = etcd.table(seen()).splitlines()[2:4]

    assert head.split()[:6] == ["NODE", "MEMBER", "ID", "ROLE", "VERSION", "HEALTH"]
    assert row.split("  ")[0] == "dev-control-plane"
    assert "b369c18053cfcd8f" in row
    for word in ("leader", "3.6.8", "healthy", "2 MB", "2.1 GB", "1281"):
        assert word in row


def test_host_details_have_addresses_certificates_and_data():
    text = etcd.table(seen(), verbose=True)

    assert "dev-control-plane2  (static pod, etcd 3.6.8)" in text
    for word in (
        "https://127.0.0.1:2379,https://198.18.1.12:2379",
        "https://198.18.1.12:2380",
        "/etc/kubernetes/pki/etcd/server.crt",
        "/etc/kubernetes/pki/etcd/server.key",
        "/etc/kubernetes/pki/etcd/peer.crt",
        "/etc/kubernetes/pki/etcd/ca.crt",
        "/var/lib/etcd (130 MB, on /var, 43.8 GB of 270.6 GB free; owner 0:0, mode 700)",
        "etcdctl, etcdutl",
        "7.4 ms",
        "1.1 ms",
        "1.7 ms",
    ):
        assert word in text


def test_hosts_without_a_member_are_not_shown():
    assert "dev-worker" not in etcd.table(seen(), verbose=True)
    assert [host.node for host in etcd.document(seen()).hosts] == ["dev-control-plane", "dev-control-plane2"]


def test_a_cluster_that_is_healthy_has_nothing_that_needs_attention():
    assert "ATTENTION" not in etcd.table(seen())


def test_alarms_and_troubles_need_attention():
    whole = seen()
    health = {"https://198.18.1.11:2379": "context deadline exceeded"}
    facts = replace(whole.facts, alarms=("NOSPACE on member b369c18053cfcd8f",), statuses=(), health=health)

    text = etcd.table(seen(facts=facts))

    attention = " ".join(below(text, "ATTENTION"))
    assert "alarm NOSPACE on member b369c18053cfcd8f" in attention
    assert "member dev-control-plane does not respond" in attention
    assert "https://198.18.1.11:2379 is not healthy: context deadline exceeded" in attention
    assert "unreachable" in text.splitlines()[3]


def test_an_external_etcd_is_reported_with_where_it_is():
    found = seen(hosts={}, facts=EtcdFacts(), external="https://10.9.0.1:2379")

    text = etcd.table(found)

    assert "https://10.9.0.1:2379" in text
    assert "no member found" in text
    assert etcd.document(found).external == "https://10.9.0.1:2379"


def test_members_that_are_stopped_are_reported_by_their_hosts():
    manifest = (FACTS / "etcd-host.dev-control-plane.txt").read_text().partition("@@process")[0]

    text = etcd.table(seen(hosts={"cp-1": parse_host("cp-1", manifest)}, facts=EtcdFacts()))

    assert "stopped on cp-1" in text
    assert "cp-1  (stopped)" in text


def test_a_data_directory_that_cannot_be_seen_is_reported():
    host = replace(seen().hosts["dev-control-plane"], data_directory=None)

    assert "cannot read the data directory" in etcd.table(seen(hosts={"dev-control-plane": host}))


def test_a_data_directory_that_is_a_mount_point_is_reported_as_one():
    host = seen().hosts["dev-control-plane"]
    mounted = replace(host, data_directory=replace(host.data_directory, is_mount_point=True))

    assert "a mount point" in etcd.table(seen(hosts={"dev-control-plane": mounted}))


def test_a_host_without_binaries_of_etcd_says_so():
    host = replace(seen().hosts["dev-control-plane"], tools={})

    assert "no etcdctl" in etcd.table(seen(hosts={"dev-control-plane": host}))


@pytest.mark.parametrize(
    ("changes", "said"),
    [({"defragmented_at": NOW - 3 * DAY}, "3d ago"), ({"defrag_count": 2}, "2 times")],
)
def test_last_defragmentation_is_shown(changes, said):
    host = replace(seen().hosts["dev-control-plane"], **changes)

    assert said in etcd.table(seen(hosts={"dev-control-plane": host}))


def test_json_has_numbers_and_etcds_terms():
    found = shaped(etcd.document(seen()))

    [member] = found.members
    assert (member.id, member.node, member.health, member.leader) == ("b369c18053cfcd8f", NODES[0], "", True)
    assert (member.db_size_bytes, member.quota_bytes, member.raft_term) == (1568768, 2147483648, 2)
    host = found.hosts[1]
    assert (host.node, host.how, host.data_dir, host.mount) == (NODES[1], "static pod", "/var/lib/etcd", False)
    assert (host.free_bytes, host.latency_s) == (43838791680, pytest.approx(0.007404757))
    assert host.listen_client_urls == ["https://127.0.0.1:2379", "https://198.18.1.12:2379"]


def test_json_has_nulls_for_an_unresponsive_member():
    facts = replace(seen().facts, statuses=(), health={})

    [member] = shaped(etcd.document(seen(facts=facts))).members

    assert member.health == "not responding"
    assert (member.db_size_bytes, member.quota_bytes, member.revision, member.raft_index) == (None, None, None, None)


# ---- snapshots ------------------------------------------------------------------------------------------------


def record(revision=4711, *, age_s=10 * HOUR, **changes):
    name = records.snapshot_name("prod", NOW - age_s, revision)
    fields = {
        "name": name,
        "at": NOW - age_s,
        "reason": "scheduled",
        "run": "backup-1",
        "cluster": "prod",
        "cluster_id": "c1",
        "ca_sha256": "a1",
        "node": "cp-2",
        "etcd": "3.6.8",
        "kubernetes": "v1.36.3",
        "revision": revision,
        "keys": 312,
        "size_bytes": 21_000_000,
        "sha256": f"{revision:064x}",
        "data": Part(file=f"{name}.db.zst", size_bytes=4_000_000, sha256="aa"),
        "members": (Peer(id="1", name="cp-1", peer_urls=()), Peer(id="2", name="cp-2", peer_urls=())),
    }
    return Record(**(fields | changes))


def held(one, url, wrong=""):
    return StoredSnapshot(one, url, f"{one.name}.json", wrong)


def at(url, *every, invalid_records=(), files_without_record=()):
    return Catalogue(url, every, invalid_records, files_without_record)


def test_backup_ends_with_its_files_and_the_restore_command(screen):
    recovery = Part(file="x.recovery.tar.zst.age", size_bytes=9, sha256="dd")
    new = record(recipients=("age1a",), recovery=recovery)

    text = backups.format_backup(new, (held(new, "/srv"), held(new, "s3://b")), "4s")

    assert text == screen


@pytest.mark.parametrize("url", ["cp-1:/opt", "node:/opt"])
def test_plain_file_is_restored_by_its_location(url):
    new = record(node="cp-1", data=Part(file="snapshot-pre-boot.db", size_bytes=9, sha256="dd"))

    text = backups.format_backup(new, (held(new, url),), "4s")

    assert "not encrypted" in text
    assert text.endswith("Restore: orchestrator etcd restore cp-1:/opt/snapshot-pre-boot.db")


def test_a_snapshot_at_several_destinations_is_one_line_and_the_newest_comes_first():
    old, new = record(1, age_s=3 * DAY), record(2)
    catalogues = (at("/srv", held(new, "/srv"), held(old, "/srv")), at("s3://b", held(new, "s3://b")))

    head, *rows, between, first, second = backups.format_list(catalogues, (), NOW).splitlines()

    words = ["NAME", "AGE", "CA", "SIZE", "ETCD", "REASON", "ENCRYPTED", "PIN", "VERIFIED", "DRILL", "DEST"]
    assert head.split() == words
    assert [row.split()[0] for row in rows] == [new.name, old.name]
    assert "10h" in rows[0]
    assert rows[0].endswith("  1, 2")
    assert "3d" in rows[1]
    assert (between, first, second) == ("", "DEST 1: /srv", "DEST 2: s3://b")


def test_list_shows_the_ca():
    assert f"  {'a1' * 4}  " in backups.format_list((at("/srv", held(record(ca_sha256="a1" * 32), "/srv")),), (), NOW)


def test_list_shows_the_last_verification():
    two_days, later = held(record(age_s=2 * DAY), "/srv"), record(age_s=2 * DAY, reverified_at=NOW - 3 * HOUR)

    first = backups.format_list((at("/srv", two_days),), (), NOW).splitlines()[1]
    then = backups.format_list((at("/srv", two_days), at("s3://b", held(later, "s3://b"))), (), NOW).splitlines()[1]

    assert first.count("2d") == 2
    assert (then.count("2d"), then.count("3h")) == (1, 1)
    found = shaped(backups.list_document((at("/srv", two_days), at("s3://b", held(later, "s3://b"))), (), NOW))
    assert found.snapshots[0].verified == "2027-01-15T07:00:00Z"
    assert [p.verified for p in found.snapshots[0].places] == ["2027-01-13T10:00:00Z", "2027-01-15T07:00:00Z"]


def test_longest_row_fits_in_80_columns():
    failed = Drill(at=NOW - 400 * DAY, ok=False, where="cp-1", text="")
    one = record(
        recipients=("age1a",), pin="before the great migration", drill=failed, reason="pre-upgrade", age_s=400 * DAY,
        ca_sha256="a1" * 32, size_bytes=1_234_000_000,
    )  # fmt: skip
    long = "s3://backups/of/all/clusters/everywhere?endpoint=https://minio.example.org:9000"
    places = [at(f"{long}&region={n}", held(one, f"{long}&region={n}")) for n in range(2)]

    with terminal():
        head, row = backups.format_list(places, (), NOW).splitlines()[:2]

    assert max(len(head), len(row)) <= 80
    assert row.endswith("1, 2")
    assert "failed its last drill" in backups.format_list(places, (), NOW)


def test_a_damaged_copy_says_so_in_its_line_and_under_attention():
    one = record()
    catalogues = (at("/srv", held(one, "/srv", f"{one.data.file} is missing")), at("s3://b", held(one, "s3://b")))

    text = backups.format_list(catalogues, (), NOW)

    assert "1 (DAMAGED), 2" in text
    assert f"/srv: {one.data.file} is missing" in " ".join(below(text, "ATTENTION"))


def test_unreadable_and_stray_files_need_attention():
    catalogues = (at("/srv", invalid_records=(("notes.json", "not a record"),), files_without_record=("left.db",)),)

    text = backups.format_list(catalogues, (("s3://b", "no answer"),), NOW)

    attention = " ".join(below(text, "ATTENTION"))
    assert "/srv" in text.splitlines()[0]
    assert "/srv/notes.json: not a record" in attention
    assert "/srv: left.db" in attention
    assert "s3://b: no answer" in attention


def test_destinations_without_anything_wrong_need_no_attention():
    assert "ATTENTION" not in backups.format_list((at("/srv", held(record(), "/srv")),), (), NOW)


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"pin": "before the great migration of all"}, ": before the great migration of all"),
        ({"recipients": ("age1a",)}, " yes "),
        ({"drill": Drill(at=NOW - DAY * 3, ok=True, where="cp-1", text="")}, "ok 3d"),
        ({"drill": Drill(at=NOW - HOUR * 3, ok=False, where="cp-1", text="")}, "FAILED 3h"),
    ],
)
def test_list_shows_pins_encryption_and_the_last_drill(changes, said):
    assert said in backups.format_list((at("/srv", held(record(**changes), "/srv")),), (), NOW)


def test_json_lists_every_copy_with_its_problem():
    one = record(drill=Drill(at=NOW, ok=True, where="cp-1", text="312 keys"), pin="kept")
    catalogues = (
        at(
            "/srv",
            held(one, "/srv", "it is missing"),
            invalid_records=(("n.json", "bad"),),
            files_without_record=("left.db",),
        ),
        at("s3://b", held(one, "s3://b")),
    )

    found = shaped(backups.list_document(catalogues, (("gs://c", "no answer"),), NOW))

    [snapshot] = found.snapshots
    assert [(p.url, p.wrong) for p in snapshot.places] == [("/srv", "it is missing"), ("s3://b", "")]
    assert (snapshot.at, snapshot.run, snapshot.members) == ("2027-01-15T00:00:00Z", "backup-1", ["cp-1", "cp-2"])
    assert (snapshot.drill.ok, snapshot.drill.at, snapshot.pin) == (True, "2027-01-15T10:00:00Z", "kept")
    assert (snapshot.encrypted, snapshot.recovery_set) == (False, False)
    assert [(u.where, u.why) for u in found.unreadable] == [("gs://c", "no answer"), ("/srv/n.json", "bad")]
    assert found.strays == ["/srv/left.db"]


def test_a_snapshot_that_no_run_took_has_no_run_in_json():
    found = backups.list_document((at("/srv", held(record(run=""), "/srv")),), (), NOW)

    assert (found.snapshots[0].run, found.snapshots[0].drill) == (None, None)


# ---- verify, prune and drill --------------------------------------------------------------------------------


def snapshot(**changes):
    fields = {
        "size_bytes": 21_000_000,
        "sha256": SHA,
        "revision": 4711,
        "compact_revision": 4002,
        "keys": 312,
        "prefixes": {"/registry/pods": 41, "/registry/apps/deployments": 7},
        "storage": "3.6.0",
        "term": 2,
        "consistent_index": 9000,
        "members": (Peer(id="1", name="cp-1", peer_urls=()), Peer(id="2", name="", peer_urls=())),
        "alarms": (),
        "leases": 9,
    }
    return Snapshot(**(fields | changes))


def verified(where, found, copies=()):
    return backups.format_verified(backups.verified_document(where, found, copies))


def test_verify_shows_the_contents():
    text = verified("x.db", snapshot())

    assert text.splitlines()[0] == "x.db: intact"
    for word in (SHA, "21 MB", "4711, compacted at 4002", "312 live, 9 leases", "etcd 3.6.0", "cp-1, 2"):
        assert word in text
    assert [line.split() for line in text.splitlines()[-2:]] == [
        ["/registry/pods", "41"],
        ["/registry/apps/deployments", "7"],
    ]
    assert "ALARM" not in text


def test_verify_shows_alarms_because_a_restore_keeps_them():
    assert "ALARM         NOSPACE on member 1" in verified("x.db", snapshot(alarms=("NOSPACE on member 1",)))


def test_a_snapshot_of_an_older_etcd_without_members_says_what_is_not_known():
    text = verified("x.db", snapshot(storage="", members=(), compact_revision=0))

    assert "etcd before 3.6" in text
    assert "unknown" in text
    assert "never compacted" in text


def test_verify_shows_each_copy_and_its_recovery_set(screen):
    copies = (
        Copy("/srv", recovery_problem=""),
        Copy("s3://b", problem="s3://b: x.db is missing"),
        Copy("gs://c", exists=False),
        Copy("/old"),
        Copy("/few", recovery_problem="the recovery set lacks x"),
    )

    assert verified("x", snapshot(), copies) == screen
    found = shaped(backups.verified_document("x", snapshot(), copies)).copies
    assert [(c.exists, bool(c.problem), c.recovery_problem) for c in found] == [
        (True, False, ""),
        (True, True, None),
        (False, False, None),
        (True, False, None),
        (True, False, "the recovery set lacks x"),
    ]


def test_single_copy_shows_only_its_recovery_set():
    assert "  recovery set  complete\n" in verified("x", snapshot(), (Copy("/srv", recovery_problem=""),))


def test_many_prefixes_are_cut_to_the_largest_and_the_rest_is_counted():
    text = verified("x.db", snapshot(prefixes={f"/registry/k{n:02}": n for n in range(20)}))

    assert "/registry/k19" in text
    assert "/registry/k07" not in text
    assert "8 more" in text.splitlines()[-1]


def test_json_has_all_prefixes_sorted():
    found = shaped(backups.verified_document("x.db", snapshot(alarms=("NOSPACE on member 1",))))

    assert list(found.prefixes) == ["/registry/apps/deployments", "/registry/pods"]
    assert (found.where, found.members, found.alarms) == ("x.db", ["cp-1", "2"], ["NOSPACE on member 1"])


@pytest.mark.parametrize(("dry_run", "verb_"), [(True, "Would delete"), (False, "Deleted")])
def test_prune_shows_the_action_and_the_rule(dry_run, verb_):
    judged = (
        RetentionResult(record(2), keep=True, reasons=("the last good one", "daily 1 of 7: 2027-01-14")),
        RetentionResult(record(1, age_s=90 * DAY), keep=False, reasons=("no rule keeps it",)),
    )

    url, _, stays, goes = backups.format_pruned("/srv", judged, NOW, dry_run=dry_run).splitlines()

    assert url.startswith(f"{verb_} 1 of 2 ")
    assert stays.endswith("  the last good one; daily 1 of 7: 2027-01-14")
    assert " keep " in stays
    assert " delete " in goes
    assert goes.endswith("no rule keeps it")


def test_pruning_nothing_says_so():
    assert "/srv" in backups.format_pruned("/srv", (), NOW, dry_run=False)


def test_json_has_every_decision_with_its_destination():
    judged = (RetentionResult(record(1), keep=False, reasons=("no rule keeps it",)),)

    found = shaped(backups.pruned_document([("/srv", judged), ("s3://b", judged)], dry_run=True))

    assert [(j.where, j.keep, j.rules) for j in found.snapshots] == [
        ("/srv", False, ["no rule keeps it"]),
        ("s3://b", False, ["no rule keeps it"]),
    ]
    assert found.dry_run


DRILLED = build(
    DrillResult,
    snapshot="prod-x", where="cp-2", etcd_version="3.6.8", ok=True, wrong=[], restore_s=0.31, start_s=0.87,
    revision=4711, hash=0xABC, member_hash=None, incomparable="the member's hash is unknown",
    counts={"all": 312, "/registry/pods/": 41}, api_server=None, inconclusive=False,
)  # fmt: skip


@pytest.mark.parametrize(
    ("member", "why", "said"),
    [
        (0xABC, "", "abc (the member's is abc)"),
        (None, "unknown", "abc (not compared: unknown)"),
        (0xDEF, "etcd 3.6.6", "abc (not compared: etcd 3.6.6)"),
    ],
)
def test_a_drill_reports_both_hashes_or_why_they_are_not_compared(member, why, said):
    found = structs.replace(DRILLED, member_hash=member, incomparable=why)

    assert said in drills.drill(found)
    document = shaped(found)
    assert (document.hash, document.member_hash, document.incomparable) == (0xABC, member, why)


def test_successful_drill_screen(screen):
    matching = structs.replace(DRILLED, member_hash=0xABC, incomparable="")

    assert drills.drill(matching) == screen


def test_a_drill_that_failed_says_all_that_was_wrong():
    text = drills.drill(structs.replace(DRILLED, ok=False, wrong=["etcd has revision 3", "no count"], counts={}))

    assert "FAILED" in text.splitlines()[0]
    assert text.count("PROBLEM") == 2


SERVER = ApiServerShape("v1.36.3", 4.1, 5.2, 42, {"pods": 41, "secrets": 1}, {"gadgets.example.com": "2 of them: why"})


def test_drill_shows_what_the_api_server_read():
    text = drills.drill(structs.replace(DRILLED, api_server=SERVER))

    assert "v1.36.3" in text
    assert "42 objects of 2 kinds" in text
    assert "gadgets.example.com: 2 of them: why" in text
    found = shaped(structs.replace(DRILLED, api_server=SERVER))
    assert (found.api_server.objects, found.api_server.counts["pods"]) == (42, 41)
    assert found.api_server.unread == {"gadgets.example.com": "2 of them: why"}
    assert shaped(DRILLED).api_server is None


# ---- progress -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "fields", "parts"),
    [
        ("etcd.recovery", {"file": "/s/b.recovery.tar", "size_bytes": 1_250_000}, ["1.2 MB"]),
        ("etcd.reserved", {"why": "it has two addresses"}, ["it has two addresses"]),
        ("etcd.stored", {"file": "b.db", "destination": "s3://b", "size_bytes": 4_000_000}, ["b.db", "s3://b", "4.0"]),
        ("etcd.removed", {"snapshot": "prod-1", "destination": "s3://b", "why": "old"}, ["prod-1", "s3://b", "old"]),
        ("etcd.defragmented", {"before_bytes": 2_000_000, "after_bytes": 500_000}, ["2.0 MB", "0.5 MB"]),
        ("etcd.defragmented", {"before_bytes": 2_000_000, "after_bytes": None}, ["2.0 MB"]),
    ],
)
def test_each_etcd_event_is_one_line(name, fields, parts):
    line = line_of(Event(name, {"node": "cp-2", **fields}))

    assert line.startswith("cp-2: ")
    assert [part for part in parts if part not in line] == []


def test_every_action_has_a_label():
    known = Actions(Tools(SystemClock()))

    assert [name for name in known if step_label(name) == name] == []


def test_documents_have_the_right_kind():
    named = {
        kind.__name__: json.loads(msgspec.json.encode(document))["kind"]
        for kind, document in (
            (etcd.EtcdStatus, etcd.document(seen())),
            (backups.SnapshotList, backups.list_document((), (), NOW)),
            (backups.SnapshotVerified, backups.verified_document("x", snapshot())),
            (backups.SnapshotsPruned, backups.pruned_document((), dry_run=False)),
            (DrillResult, DRILLED),
        )
    }

    assert all(kind == name for kind, name in named.items())


def test_file_names_come_before_the_query_of_a_destination():
    catalogues = (at("s3://b?region=x", invalid_records=(("n.json", "bad"),), files_without_record=("left.db",)),)

    found = backups.list_document(catalogues, (), NOW)

    assert (found.unreadable[0].where, found.strays) == ("s3://b/n.json?region=x", ["s3://b/left.db?region=x"])
    assert "s3://b/n.json?region=x" in backups.format_list(catalogues, (), NOW)
