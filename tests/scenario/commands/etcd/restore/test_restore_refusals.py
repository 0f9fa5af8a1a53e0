"""What blocks a restore into a new directory, and the arguments that `etcd diff` needs to find its snapshot."""

from dataclasses import replace
from pathlib import Path

import pytest

from orchestrator.cluster.facts.host import Disk
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.etcd.restore import command as restores
from orchestrator.commands.etcd.restore.options import RestoreOptions
from orchestrator.commands.etcd.restore.preflight import member_findings, new_directory_findings
from orchestrator.errors import BadUsage
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, default_directory
from orchestrator.maintenance.backups.store.catalogue import StoredSnapshot
from orchestrator.maintenance.backups.store.records import Part, Record
from orchestrator.maintenance.etcd.hosts import DataDirectory, EtcdHost

PLACE = DataDirectory("/var/lib/etcd", "0:0", "700", is_mount_point=False, disk=Disk("/", 1, 1), size_bytes=1)
HOST = EtcdHost("cp-1", "static pod", flags={"data-dir": "/var/lib/etcd"}, data_directory=PLACE)


class Reader:
    """A host that reports whether a path exists."""

    def __init__(self, *, occupied=False):
        self.answer = "@@target_exists\n@@end\n" if occupied else "@@end\n"

    def ask(self, node, query, *words):
        assert (node, query.name, words[:2]) == ("cp-1", "restore", ("plan-1", "/var/lib/etcd"))
        return self.answer

    def layout(self, node):
        return HostLayout(kubectl="/usr/bin/kubectl")


def findings_for(target, *, host=HOST, occupied=False):
    return list(new_directory_findings(Reader(occupied=occupied), "plan-1", {"cp-1": host}, target))


def test_unused_path_is_accepted():
    assert findings_for("/var/lib/etcd-from-backup") == []


def test_new_path_needs_kubectl_to_update_kubeadm_config():
    reader = Reader()
    reader.layout = lambda _: HostLayout()

    [finding] = new_directory_findings(reader, "plan-1", {"cp-1": HOST}, "/var/lib/new")

    assert "kubectl" in finding.text


@pytest.mark.parametrize("target", ["/var/lib/etcd", "/var/lib/etcd/new", "/var/lib"])
def test_path_that_overlaps_the_old_data_is_refused(target):
    [finding] = findings_for(target)

    assert "overlaps" in finding.text


def test_existing_path_is_refused_with_an_alternative():
    [finding] = findings_for("/var/lib/new", occupied=True)

    assert "--data-dir /var/lib/new-2" in finding.remedy


def test_data_mounted_at_another_path_is_refused():
    [finding] = findings_for("/var/lib/new", host=replace(HOST, flags={"data-dir": "/data"}))

    assert "--data-dir-mode" in finding.remedy


def test_all_problems_of_a_member_are_listed():
    flags = {"name": "cp-1", "listen-peer-urls": "https://10.0.0.1:2380", "wal-dir": "/wal"}
    manifest = Manifest("/etc/kubernetes/manifests/etcd.yaml", "")
    host = replace(HOST, flags=flags, manifest=manifest, version="3.5.21", addresses=("127.0.0.1", "10.0.0.7"))

    checks = [finding.check for finding in member_findings(host, "3.6.0")]

    assert checks == ["ChangedAddress", "UnknownMember", "SeparateWal", "NewerSnapshot"]


@pytest.mark.parametrize("target", ["new", "/", "/etcd", "/var/lib/../etcd", "/var/lib/x y", "/var/lib/x/", "/a/$(b)"])
def test_invalid_data_dir_is_refused_before_anything_is_read(target):
    class Nothing:
        pass

    app = Nothing()
    app.clock = Nothing()
    app.clock.wall = lambda: 0.0
    with pytest.raises(BadUsage, match="invalid --data-dir"):
        restores.prepare(app, None, RestoreOptions("last", target=target), print, drill=False)


# ---- the arguments of `etcd diff` -------------------------------------------------------------------------------


def held(url, *, encrypted=False):
    record = Record(
        name="prod-20261124T010203Z-r70", at=1.0, reason="manual", run="", cluster="prod", cluster_id="1",
        ca_sha256="a", node="cp-1", etcd="3.6.8", storage="3.6.0", kubernetes="", revision=70, compact_revision=1,
        raft_index=1, raft_term=1, keys=1, prefixes={}, alarms=(), size_bytes=1, sha256="x",
        data=Part(file="x.db.zst.age" if encrypted else "x.db", size_bytes=1, sha256="x"), members=(), tool="1",
        recipients=("age1",) if encrypted else (),
    )  # fmt: skip
    return StoredSnapshot(record, url, "x.json")


def shown(found, identities=(), sources=()):
    sources = sources or ([found.stored.url] if found.stored else [])
    return restores._diff_arguments(found, Repository(None, sources, identities=identities))


def proven(held=None, *, has_checksum=True):
    return VerifiedSnapshot(Path("x.db"), "", None, held.record if held else None, held, has_checksum=has_checksum)


def test_local_snapshot_is_found_by_its_name():
    assert shown(proven(held(str(default_directory())))) == ("prod-20261124T010203Z-r70",)


def test_remote_encrypted_snapshot_needs_its_sources_and_identity(tmp_path):
    key = tmp_path / "key"

    words = shown(proven(held("s3://b/p", encrypted=True)), identities=(key,))

    assert words == (
        "prod-20261124T010203Z-r70",
        "--from",
        str(default_directory()),
        "--from",
        "s3://b/p",
        "-i",
        str(key),
    )


def test_file_is_found_by_its_location():
    assert shown(replace(proven(), location="cp-1:/opt/x.db")) == ("cp-1:/opt/x.db",)


def test_previous_state_is_found_if_the_restore_had_another_source():
    arguments = shown(replace(proven(), location="/srv/x.db"), sources=["/srv"])

    assert arguments == ("/srv/x.db", "--from", str(default_directory()))


def test_database_copy_without_a_checksum_gets_no_diff_command():
    assert shown(proven(has_checksum=False)) == ()
