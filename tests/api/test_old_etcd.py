"""Restores, drills and extracts with etcd 3.4, which has no etcdutl. Before 3.5.10, no tool bumps the revision."""

import subprocess

import pytest
import yaml

from lab import programs, versions, wheels
from lab.api import tier
from lab.api.client import Client
from lab.processes import attempt, run
from orchestrator.maintenance import etcd as etcd_package
from orchestrator.maintenance.backups.format.snapshot import entries, examine
from orchestrator.shell import script
from tests.api.command import Command
from tests.api.test_snapshots_real import Etcd, ended

pytestmark = pytest.mark.api
BUMP = 5_000_000_000  # more than 32 bits


@pytest.fixture(params=[versions.READY_MADE_ETCD, pytest.param(versions.OLD_ETCD, marks=pytest.mark.lab_full)])
def old_etcd(request, tmp_path):
    is_3_5 = request.param == versions.OLD_ETCD
    binaries = wheels.old_etcd() if is_3_5 else programs.etcd(versions.API_TIER, ready_made=True)
    with ended(Etcd(binaries, tmp_path / "data")) as made:
        made.start("--heartbeat-interval=10", "--election-timeout=50")
        yield made


def restore(source, snapshot, directory, *, trailer="yes"):
    """Restore a snapshot with the script that runs on hosts. Return the member, which has not started yet."""
    member = Etcd(source.binaries, directory)
    text = script(etcd_package.__file__, "restore_snapshot.sh") + '\nset -eu; restore_snapshot "$@"'
    arguments = [directory, snapshot, "default", member.peer, f"default={member.peer}", "new", str(BUMP), trailer]
    done = subprocess.run(
        ["sh", "-c", text, "sh", source.binaries / "etcdctl", *arguments], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return member


@pytest.mark.parametrize("compacted", [pytest.param(False, marks=pytest.mark.essential), True])
def test_restore_raises_the_revision_and_expires_older_ones(old_etcd, tmp_path, compacted):
    old_etcd.put("/registry/pods/a/kept", "first")
    old_etcd.put("/registry/pods/a/deleted")
    old_etcd.ctl("del", "/registry/pods/a/deleted")
    before = old_etcd.revision()
    if compacted:  # this also removes the last revision from the keys
        old_etcd.ctl("compact", str(before), "--physical")
    snapshot = old_etcd.save(tmp_path / "s.db")

    with ended(restore(old_etcd, snapshot, tmp_path / "restored")) as member:
        member.start("--heartbeat-interval=10", "--election-timeout=50")
        client = [member.binaries / "etcdctl", f"--endpoints={member.url}"]

        assert member.revision() == before + BUMP
        assert "compacted" in attempt([*client, "get", "/", f"--rev={before + 1}"]).stderr
        assert member.put("/registry/pods/a/new") == before + BUMP + 1
        member.ctl("compact", str(before + BUMP + 1), "--physical")
        later = member.save(tmp_path / "later.db")

    assert {(each.key, each.value) for each in entries(later)} == {
        (b"/registry/pods/a/kept", b"first"),
        (b"/registry/pods/a/new", b"value"),
    }


def test_data_of_a_stopped_member_can_be_raised_twice(old_etcd, tmp_path):
    before = old_etcd.put("/a")
    old_etcd.end()

    first = restore(old_etcd, old_etcd.data / "member/snap/db", tmp_path / "first", trailer="no")
    second = restore(old_etcd, first.data / "member/snap/db", tmp_path / "second", trailer="no")

    found = examine(second.data / "member/snap/db", has_checksum=False)
    assert (found.revision, found.compact_revision, found.keys) == (before + 2 * BUMP, before + 2 * BUMP, 1)


def test_revision_is_raised_if_the_buckets_fill_several_pages(old_etcd, tmp_path):
    before = old_etcd.put("/a", "x" * 900)
    old_etcd.ctl("role", "add", "r" * 470)
    old_etcd.ctl("user", "add", "u" * 440 + ":password")
    for _ in range(24):
        old_etcd.ctl("lease", "grant", "3600")

    member = restore(old_etcd, old_etcd.save(tmp_path / "s.db"), tmp_path / "restored")

    found = examine(member.data / "member/snap/db", has_checksum=False)
    assert (found.revision, found.keys, found.leases) == (before + BUMP, 1, 24)


def test_file_that_is_not_a_database_is_left_unchanged(tmp_path):
    path = tmp_path / "db"
    path.write_bytes(b"x" * 16384)
    text = script(etcd_package.__file__, "bump_revision.sh") + '\nrecord_compaction "$1" 5 5'

    assert attempt(["sh", "-c", text, "sh", path]).returncode == 1
    assert path.read_bytes() == b"x" * 16384


@pytest.mark.parametrize("version", ["1.20.3", "1.21.2"])
def test_snapshot_is_verified_drilled_and_extracted(tmp_path, version):
    plane = tier.create(tmp_path / "plane", version=version, tied=True, ready_made=True)
    snapshot = str(tmp_path / "s.db")
    try:
        plane.start("etcd", "kube-apiserver")
        with Client(plane) as client:
            secret = {"metadata": {"name": "db"}, "data": {"a": "Yg=="}}
            client.ask("POST", "/api/v1/namespaces/kube-system/secrets", secret)
            budget = {"metadata": {"name": "db"}, "spec": {"minAvailable": 1}}
            client.ask("POST", "/apis/policy/v1/namespaces/kube-system/poddisruptionbudgets", budget)
        endpoint = f"--endpoints=http://{tier.ADDRESS}:{plane.ports.etcd}"
        run([str(plane.etcd_binaries / "etcdctl"), endpoint, "snapshot", "save", snapshot])
    finally:
        plane.stop()
    command = Command(tmp_path / "nowhere", tmp_path)
    here = ("--here", f"--programs={plane.etcd_binaries}", f"--programs={plane.binaries}")

    verified = command.json("etcd", "verify", snapshot, "--deep")
    drilled = command.json("etcd", "drill", snapshot, "--api-server", *here)
    extracted = yaml.safe_load(command("etcd", "extract", snapshot, "secret", "kube-system/db", *here).stdout)

    assert {kind["resource"]: kind["objects"] for kind in verified["kinds"]}["poddisruptionbudgets"] == 1
    assert (drilled["ok"], drilled["wrong"], drilled["apiServer"]["unread"]) == (True, [], {})
    assert drilled["apiServer"]["counts"]["poddisruptionbudgets.policy"] == 1
    assert (extracted["metadata"], extracted["data"]) == ({"name": "db", "namespace": "kube-system"}, secret["data"])
