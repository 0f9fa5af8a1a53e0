"""Compare the output of a temporary etcd and API server with the snapshot's contents."""

import json
import re
from types import SimpleNamespace

import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts.sections import sections
from orchestrator.errors import BackupError, BadUsage
from orchestrator.maintenance.backups.drill.results import (
    add_api_server,
    check_decryption,
    compare,
    objects_by_resource,
    only_decryption_failed,
    summary,
)
from orchestrator.maintenance.backups.format.contents import Kind
from orchestrator.maintenance.backups.store.records import KeyHash

STATUS = (CHECKOUT / "tests/facts/etcd/status.three.json").read_text()
REVISION = min(each["Status"]["header"]["revision"] for each in json.loads(STATUS))
EXPECTED = SimpleNamespace(
    revision=REVISION, keys=3, prefixes={"/registry/pods": 2}, storage="3.6.0", data_version="3.6.0"
)


#: At its revision, and after the last compaction.
HASH = {"hash": 0xABC, "compact_revision": 7, "hash_revision": REVISION}


def hashes(**changes):
    return json.dumps([{"Endpoint": "unix://127.0.0.1:1", "HashKV": HASH | changes}])


def recorded(value=0xABC, compact_revision=7, etcd="3.6.8"):
    hashed = KeyHash(value=value, compact_revision=compact_revision)
    return SimpleNamespace(node="cp-2", etcd=etcd, key_hash=hashed)


def kind(name, resource, objects, group=""):
    return Kind(name, group, resource, objects, 100, 0, {"": objects})


KINDS = (
    kind("Pod", "pods", 2),
    kind("Deployment", "deployments", 1, "apps"),
    kind("Lease", "leases", 5, "coordination.k8s.io"),
    kind("widgets.example.com", "widgets", 1, "example.com"),
    kind("MasterLease", "masterleases", 1),
    kind("(other)", "", 1),
)
SERVED = (
    "pods po v1 true Pod",
    "deployments deploy apps/v1 true Deployment",
    "leases coordination.k8s.io/v1 true Lease",
    "widgets wi,wis example.com/v1 true Widget",
)


def etcds(**changes):
    """What etcd answered."""
    sections = {
        "version": "etcd Version: 3.6.8",
        "began": "100.0",
        "restored": "100.5",
        "started": "101.5",
        "status": STATUS,
        "count all": "3",
        "count /registry/pods/": "2",
        "ended": "102",
        **changes,
    }
    return "".join(f"@@{name}\n {text}\n" for name, text in sections.items() if text is not None)


def servers(read, *more, served=SERVED):
    lines = ["@@server-began", " 110.0", "@@ready", " 112.5", "@@kubernetes", '   "gitVersion": "v1.36.3",', "@@served"]
    lines += [f" {line}" for line in served]
    lines += [f"@@read {name} {number}" for name, number in read.items()]
    return "\n".join([*lines, *more, "@@listed", " 114.0", ""])


READ = {"pods": 2, "deployments.apps": 1, "leases.coordination.k8s.io": 5, "widgets.example.com": 1}


def both(answer):
    return add_api_server(compare("s", "cp-1", etcds(), EXPECTED, None), answer, KINDS)


KEYLESS = "@@failed keys\n cp: cannot stat '/etc/kubernetes/enc/config.yaml'\n"


def test_missing_encryption_keys_do_not_fail_the_snapshot():
    found = compare("s", "", etcds() + KEYLESS, EXPECTED, None)

    assert found.wrong == []
    with pytest.raises(BackupError, match=r"cp-1: .*keys.*: cp: ") as caught:
        check_decryption(sections(etcds() + KEYLESS), "cp-1")
    assert "--encryption-config FILE" in caught.value.remedy


def test_snapshot_problems_are_reported_despite_missing_keys():
    found = compare("s", "", etcds(**{"count all": "2"}) + KEYLESS, EXPECTED, None)

    [problem] = found.wrong
    assert problem.startswith("all: 2 keys")


def test_keys_are_not_mentioned_without_a_decryption_failure():
    check_decryption(sections(etcds()), "cp-1")
    check_decryption(sections(etcds() + "@@failed server\n no\n"), "cp-1")


DENIED = 'Internal error occurred: unable to transform key "/registry/secrets/a/b": no matching prefix found'


@pytest.mark.parametrize(
    ("said", "pods", "sealed"),
    [
        (DENIED, 2, True), (DENIED, 1, False), ("deadline exceeded", 2, False),
        ("conversion webhook for v1 failed", 2, False),
    ],
)  # fmt: skip
def test_decryption_only_failure_is_recognized(said, pods, sealed):
    kinds = (kind("Secret", "secrets", 2), kind("Pod", "pods", 2))
    served = ("pods po v1 true Pod", "secrets v1 true Secret")
    answer = servers({"pods": pods}, "@@unread secrets", f" {said}", served=served)

    result = add_api_server(compare("s", "cp-1", etcds(), EXPECTED, None), answer, kinds)

    assert only_decryption_failed(result) == sealed


# ---- etcd -----------------------------------------------------------------------------------------------------


def test_etcd_with_all_keys_passes():
    found = compare("s", "", etcds(), EXPECTED, None)

    assert found.wrong == []
    assert (found.where, found.etcd_version, found.restore_s, found.start_s) == ("this machine", "3.6.8", 0.5, 1.0)
    assert f"revision {found.revision} and 3 keys" in summary(found)
    assert "hash" not in summary(found)


STACK = ["main.main", "\tgo.etcd.io/etcd/server/v3@v3.6.5/main.go:31"] * 20
FATAL = json.dumps(
    {"level": "fatal", "msg": "discovery failed", "error": "no space left on device", "stacktrace": "\n".join(STACK)},
    separators=(",", ":"),
)
PANIC = "\n ".join(["panic: invalid freelist page: 2", "goroutine 1 [running]:", *STACK])


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"count all": "2"}, "all: 2 keys, but 3 in the snapshot"),
        ({"count all": None}, "the keys could not be counted: etcdctl printed nothing"),
        ({"count /registry/pods/": "1"}, "/registry/pods/: 1 keys, but 2 in the snapshot"),
        ({"ended": None}, "the script did not finish"),
        ({"failed server": "no\n room"}, "kube-apiserver failed: no room"),
        ({"failed start": FATAL}, "start failed: discovery failed: no space left on device"),
        ({"failed restore": PANIC}, "restore failed: panic: invalid freelist page: 2"),
        ({"status": None}, "the keys could not be counted: etcdctl printed nothing"),
    ],
)
def test_differences_are_reported(changes, said):
    found = compare("s", "cp-1", etcds(**changes), EXPECTED, None)

    assert said in found.wrong
    assert said in summary(found)


@pytest.mark.parametrize("failure", [{}, {"failed start": FATAL}], ids=["it starts", "it exits"])
def test_etcd_that_is_too_old_is_refused_without_blaming_the_snapshot(failure):
    output = etcds(version="etcd Version: 3.5.9", **failure)

    with pytest.raises(BadUsage, match=r"etcd 3\.5\.9 on cp-1 cannot read a snapshot with storage version 3\.6\.0"):
        compare("s", "cp-1", output, EXPECTED, None)


def test_matching_hash_passes():
    found = compare("s", "", etcds(hash=hashes()), EXPECTED, recorded())

    assert (found.wrong, found.incomparable, found.hash, found.member_hash) == ([], "", 0xABC, 0xABC)
    assert "hash matches" in summary(found)


def test_different_hash_fails_the_drill():
    found = compare("s", "", etcds(hash=hashes()), EXPECTED, recorded(value=0xDEF))

    [problem] = found.wrong
    assert re.search("abc.*def.*cp-2", problem)


@pytest.mark.parametrize(
    ("answer", "record", "why"),
    [
        (hashes(), None, "unknown"),
        (hashes(), SimpleNamespace(key_hash=None), "unknown"),
        (None, recorded(), "report"),
        (hashes(hash_revision=REVISION + 1), recorded(), "report"),
        (hashes(), recorded(1, compact_revision=9), "compacted up to 9"),
        (hashes(), recorded(1, etcd="3.6.6"), "3.6.6"),
    ],
)
def test_incomparable_hashes_are_not_compared(answer, record, why):
    found = compare("s", "", etcds(hash=answer), EXPECTED, record)

    assert found.wrong == []
    assert why in found.incomparable
    assert "hash" not in summary(found)


def test_missing_binary_is_not_a_failed_drill():
    with pytest.raises(BadUsage, match=r"etcdutl .* cp-1"):
        compare("s", "cp-1", "@@missing etcdutl\n", EXPECTED, None)


# ---- an API server --------------------------------------------------------------------------------------------


def test_only_kinds_that_clients_see_are_counted():
    assert objects_by_resource(KINDS) == READ


def test_api_server_with_all_objects_passes():
    found = both(servers(READ))

    assert found.wrong == []
    server = found.api_server
    assert (server.version, server.start_s, server.read_s, server.counts, server.unread) == (
        "v1.36.3",
        2.5,
        1.5,
        READ,
        {},
    )
    assert "9 objects of 4 kinds" in summary(found)


def test_missing_objects_fail_but_extra_objects_pass():
    assert both(servers(READ | {"pods": 1})).wrong == ["pods: 1 objects, but 2 in the snapshot"]
    assert both(servers(READ | {"pods": 3})).wrong == []


def test_objects_that_the_api_server_deletes_may_be_missing():
    assert both(servers(READ | {"leases.coordination.k8s.io": 1})).wrong == []


def test_unreadable_kind_fails_with_its_error():
    less = {name: number for name, number in READ.items() if name != "pods"}

    found = both(servers(less, "@@unread pods", " Error: no matching prefix found"))

    assert found.wrong == ["pods could not be read: Error: no matching prefix found"]


def test_skipped_kind_fails():
    less = {name: number for name, number in READ.items() if name != "pods"}

    assert both(servers(less)).wrong == ["pods: not read"]


def test_unserved_kind_is_reported_but_passes():
    less = {name: number for name, number in READ.items() if name != "widgets.example.com"}

    found = both(servers(less, served=SERVED[:3]))

    assert found.wrong == []
    assert list(found.api_server.unread) == ["widgets.example.com"]
    assert "not served" in found.api_server.unread["widgets.example.com"]


def test_kind_with_a_conversion_webhook_is_reported_but_passes():
    less = {name: number for name, number in READ.items() if name != "widgets.example.com"}
    said = " Error from server: conversion webhook for example.com/v1, Kind=Widget failed: no"

    found = both(servers(less, "@@unread widgets.example.com", said))

    assert found.wrong == []
    assert "webhook" in found.api_server.unread["widgets.example.com"]


def test_unfinished_api_server_fails():
    answer = servers(READ).partition("@@listed")[0]

    assert both(answer).wrong == ["the API server did not finish"]


def test_api_server_that_did_not_start_fails():
    answer = etcds(**{"failed server": "x"})

    found = add_api_server(compare("s", "cp-1", answer, EXPECTED, None), answer, KINDS)

    assert "kube-apiserver failed: x" in summary(found)
    assert found.api_server is None


def test_api_server_that_read_no_objects_fails():
    result = add_api_server(compare("s", "cp-1", etcds(), EXPECTED, None), servers({}), [kind("(other)", "", 3)])

    assert not result.ok


@pytest.mark.parametrize(
    ("heading", "log", "inconclusive"),
    [
        ("failed restore 1", "Error: expected sha256 [1 2], got [3 4]", False),
        ("failed start", "panic: freepages: failed to get all reachable pages", False),
        ("failed restore", "Error: write data/member/snap/db: no space left on device", True),
        ("failed restore", "nice: './etcdutl': Permission denied", True),
        ("failed restore", "", True),
        ("failed start", "Failed to connect to bus: Host is down", True),
        ("failed start 137", "", True),
        ("failed start 0", "Error: context deadline exceeded", True),
        ("failed server", "Error: unable to load server certificate", True),
    ],
)
def test_snapshot_is_only_blamed_if_etcd_rejects_it(heading, log, inconclusive):
    found = compare("s", "", etcds(ended=None) + f"@@{heading}\n {log}\n", EXPECTED, None)

    assert (found.ok, found.inconclusive) == (False, inconclusive)
    assert log.rpartition(": ")[2] in summary(found)


def test_keys_that_could_not_be_counted_say_nothing_about_the_snapshot():
    found = compare("s", "", etcds(**{"count all": "", "errors": "Error: context deadline exceeded"}), EXPECTED, None)

    assert found.inconclusive
    assert "context deadline exceeded" in summary(found)


def test_missing_keys_are_the_fault_of_the_snapshot():
    assert not compare("s", "", etcds(**{"count all": "2"}), EXPECTED, None).inconclusive
