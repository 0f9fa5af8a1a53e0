"""What each action of a backup finds, decides and does, on a cluster with hosts in memory."""

import hashlib
import json
import tarfile
from dataclasses import replace
from types import SimpleNamespace

import pyrage
import pytest
from msgspec import structs

from orchestrator.engine.actions import StepContext
from orchestrator.engine.plan import Done, History, Needed
from orchestrator.errors import (
    BackupError,
    CommandFailed,
    FactUnreadable,
    HostUnreachable,
    LeaseLost,
    SnapshotInvalid,
    StoreError,
)
from orchestrator.kube.model import Node
from orchestrator.maintenance.backups.plan import undo
from orchestrator.maintenance.backups.recovery_archive import read
from orchestrator.maintenance.backups.recovery_set import CONFIGMAPS, DEFAULT_PKI, KUBELET_FILES
from orchestrator.maintenance.backups.snapshot_steps import read_record
from orchestrator.maintenance.backups.store import catalogue
from orchestrator.maintenance.backups.store.destinations.directory import DirectoryStore
from orchestrator.maintenance.backups.store.encryption import unpack
from orchestrator.maintenance.backups.store.records import KeyHash
from orchestrator.maintenance.etcd.hosts import parse_hash
from orchestrator.maintenance.etcd.queries import ETCD_HASH
from tests.fakes import boltfiles
from tests.fakes.crash import Life
from tests.fakes.disk import flip_a_bit
from tests.fakes.site_machines import SECRET, snapshot_of
from tests.fakes.site_world import SiteWorld, good
from tests.fakes.stage import Stage

DAY_S = 86400.0


@pytest.fixture
def world(tmp_path):
    made = SiteWorld(tmp_path / "world")
    yield made
    assert made.site.rules.broken == []


@pytest.fixture(scope="module")
def identity():
    return pyrage.x25519.Identity.generate()


@pytest.fixture
def key(identity, tmp_path):
    """The file of the identity."""
    path = tmp_path / "key"
    path.write_text(f"{identity}\n")
    path.chmod(0o600)
    return path


@pytest.fixture
def recipients(identity):
    return (str(identity.to_public()),)


def stage_of(world, action, *names, life=None, **request):
    stage = Stage(world, action, "cp-1", plan=world.backup(*names, **request))
    if life:
        stage.writer = world.site.writer(life)
    return stage


def staged(world, name="backup-1.db"):
    return world.site.kept / "staging" / name


def taken(world, **request):
    """There is a new snapshot; its record."""
    stage_of(world, "etcd.snapshot", **request).apply()
    return read_record(staged(world))


def stored(world, *names):
    """There is a new snapshot, and it is stored."""
    record = taken(world)
    stage_of(world, "etcd.store", *names).apply()
    return record


def held(world, name="a"):
    """What a destination holds."""
    return catalogue.read(DirectoryStore(world.destination(name))).snapshots


def names_in(world, name="a"):
    there = world.destination(name)
    return sorted(path.name for path in there.iterdir()) if there.is_dir() else []


# ---- etcd.snapshot ----------------------------------------------------------------------------------------------


def test_snapshot_is_downloaded_and_recorded(world):
    stage = stage_of(world, "etcd.snapshot", reason="scheduled")
    assert isinstance(stage.decide(), Needed)

    found = stage.apply()

    path, content = staged(world), snapshot_of("cp-1", world.site.revision)
    record = read_record(path)
    assert found == Done(f"verified: {path}")
    assert path.read_bytes() == content
    assert record.name == "kubernetes-20261118T110641Z-r4"
    assert (record.reason, record.run, record.node, record.cluster) == ("scheduled", "run-1", "cp-1", "kubernetes")
    assert (record.cluster_id, record.ca_sha256) == ("1bb1b1d9c4e2e6d0", world.site.ca_sha256)
    assert (record.etcd, record.storage, record.kubernetes) == ("3.6.8", "3.6.0", "v1.36.3")
    assert (record.revision, record.keys, record.prefixes) == (4, 3, {"/registry/pods": 3})
    assert (record.size_bytes, record.sha256) == (len(content), hashlib.sha256(content).hexdigest())
    assert [(m.id, m.name, m.peer_urls) for m in record.members] == [("1", "cp-1", ("https://198.18.0.11:2380",))]
    reported = {"file": str(path), "size_bytes": len(content), "keys": 3, "revision": 4}
    assert stage.events == [("etcd.snapshot", reported)]


def test_a_snapshot_is_recorded_with_the_hash_that_its_member_had_at_its_revision(world):
    reported = parse_hash(world.site.reader().ask("cp-1", ETCD_HASH, "4"))

    assert taken(world).key_hash == KeyHash(value=reported.hash, compact_revision=1)


@pytest.mark.parametrize("revision", [None, 5, 0])
def test_a_hash_of_another_revision_or_none_at_all_is_not_recorded(world, revision):
    world.machine("cp-1").faults["hash"] = revision

    assert taken(world).key_hash is None


def test_snapshot_is_private_and_removed_from_the_host(world):
    taken(world)

    here = staged(world).parent
    assert here.stat().st_mode & 0o077 == 0
    assert {path.stat().st_mode & 0o777 for path in here.iterdir()} == {0o600}
    assert [path for path in world.machine("cp-1").files if path.endswith(".db")] == []


@pytest.mark.parametrize("fault", ["truncated", "damaged"])
def test_a_snapshot_that_is_damaged_is_removed_here_and_taken_again(world, fault):
    stage = stage_of(world, "etcd.snapshot")
    world.machine("cp-1").faults["snapshot"] = fault
    with pytest.raises(SnapshotInvalid):
        stage.apply()
    assert list(staged(world).parent.iterdir()) == []
    world.machine("cp-1").faults.clear()
    stage.restart()

    assert stage.apply() == Done(f"verified: {staged(world)}")


def test_snapshot_without_keys_is_refused(world):
    world.machine("cp-1").faults["snapshot"] = "empty"

    with pytest.raises(FactUnreadable, match=r"cp-1 .*/registry/"):
        taken(world)

    assert not staged(world).exists()


def test_host_without_etcd_fails(world):
    world.machine("cp-1").gone(["etcd"], 0.0, 3600.0)

    with pytest.raises(CommandFailed, match="no etcd runs on this host") as caught:
        taken(world)

    assert "cp-1" in caught.value.remedy


def test_a_host_without_space_is_not_filled(world):
    world.machine("cp-1").free_bytes = 1000

    with pytest.raises(CommandFailed, match=r"/var/lib/orchestrator/backup-1 has 1000 bytes free; .* needs \d+"):
        taken(world)

    assert [path for path in world.machine("cp-1").files if path.endswith(".db")] == []


def test_a_snapshot_without_its_record_is_taken_again(world):
    taken(world)
    staged(world, "backup-1.json").unlink()

    assert isinstance(stage_of(world, "etcd.snapshot").decide(), Needed)


def test_a_snapshot_that_was_truncated_after_it_was_verified_is_taken_again(world):
    taken(world)
    staged(world).write_bytes(staged(world).read_bytes()[:-512])

    assert isinstance(stage_of(world, "etcd.snapshot").decide(), Needed)


def test_snapshot_modified_after_verification_is_taken_again(world):
    stage = stage_of(world, "etcd.snapshot")
    stage.apply()
    flip_a_bit(staged(world), at=100)

    assert isinstance(stage.decide(), Needed)


def test_alarms_of_etcd_do_not_spoil_a_snapshot(world):
    world.site.alarms = [{"memberID": 1, "alarm": 1}]

    assert taken(world).keys == 3


# ---- etcd.recovery ----------------------------------------------------------------------------------------------


def test_recovery_set_is_encrypted_and_never_on_disk_in_plaintext(world, recipients, key, tmp_path):
    plain_files = []

    def look():
        files = [path for path in tmp_path.rglob("*") if path.is_file() and path != key]
        plain_files.extend(path for path in files if SECRET in path.read_bytes())

    life = Life(then=dict.fromkeys(range(1, 10), look))
    stage = stage_of(world, "etcd.recovery", recipients=recipients, life=life)
    assert isinstance(stage.decide(), Needed)

    assert isinstance(stage.apply(), Done)

    look()
    path = staged(world, "backup-1.recovery.tar")
    assert plain_files == []
    assert path.read_bytes().startswith(b"age-encryption.org/v1\n")
    assert path.stat().st_mode & 0o777 == 0o600
    assert world.machine("cp-1").private == ["collect"]
    assert stage.events == [("etcd.recovery", {"file": str(path), "size_bytes": path.stat().st_size})]
    unpack(path, tmp_path / "tar", compressed=True, identities=[key])
    with tarfile.open(tmp_path / "tar") as tar:
        assert tar.extractfile("etc/kubernetes/pki/ca.key").read() == SECRET


def test_files_in_api_server_flags_are_collected(world, recipients):
    flags = (
        "--audit-policy-file=/etc/audit.yaml",
        "--audit-log-path=/var/log/audit.log",
        "--log-outputs=/var/log/x",
        "--secure-port=6443",
    )
    world.machine("cp-1").server_flags = flags

    stage_of(world, "etcd.recovery", recipients=recipients).apply()

    assert world.machine("cp-1").collected == [*KUBELET_FILES, "/etc/audit.yaml"]


def test_failure_to_pack_the_set_is_a_warning_with_its_cause(world, recipients):
    taken(world)
    world.machine("cp-1").faults["collect"] = "refuses"

    assert "Input/output error" in stage_of(world, "etcd.recovery", recipients=recipients).apply().warning


@pytest.mark.parametrize(
    ("fault", "error", "cause"),
    [
        ("refuses", CommandFailed, "Input/output error"),
        ("garbles", BackupError, "recovery set"),
        (f"{DEFAULT_PKI}/sa.key", BackupError, "sa.key"),
    ],
)
def test_cluster_stop_does_not_continue_without_a_complete_recovery_set(world, recipients, fault, error, cause):
    taken(world, reason="pre-stop")
    world.machine("cp-1").faults["collect"] = fault
    stage = stage_of(world, "etcd.recovery", recipients=recipients, reason="pre-stop")

    with pytest.raises(error, match=cause) as caught:
        stage.apply()

    assert "etcd backup --no-recovery-set" in caught.value.remedy  # `cluster stop` has no such flag
    assert "--no-snapshot" in caught.value.remedy
    assert list(world.site.kept.rglob("*recovery*")) == []
    assert isinstance(stage.decide(), Needed)

    del world.machine("cp-1").faults["collect"]

    assert stage.apply().why == "collected"


def test_hint_asks_for_the_destinations_if_the_journal_has_none(world, recipients):
    taken(world, reason="pre-stop")
    world.machine("cp-1").faults["collect"] = "refuses"

    with pytest.raises(CommandFailed) as caught:
        stage_of(world, "etcd.recovery", recipients=recipients, reason="pre-stop", destinations=()).apply()

    assert "with your --to" in caught.value.remedy


def test_incomplete_set_is_collected_again_if_the_run_died_before_staging_it(world, recipients):
    world.machine("cp-1").faults["collect"] = f"{DEFAULT_PKI}/sa.key"
    stage = stage_of(world, "etcd.recovery", recipients=recipients)
    stage.apply()

    staged(world, "backup-1.recovery.tar").unlink()

    assert isinstance(stage.decide(), Needed)


@pytest.mark.parametrize(
    ("path", "remedy"),
    [
        (CONFIGMAPS, "kubectl on cp-1"),
        (f"{DEFAULT_PKI}/sa.key", "missing on cp-1"),
    ],
)
def test_incomplete_recovery_set_is_stored_and_fails_the_backup(world, recipients, path, remedy):
    world.machine("cp-1").faults["collect"] = path
    world.site.configured = False
    taken(world)
    assert isinstance(stage_of(world, "etcd.recovery", recipients=recipients).apply(), Done)
    stage_of(world, "etcd.store", recipients=recipients).apply()

    stage_of(world, "etcd.unstage", recipients=recipients).apply()
    said = f"^the snapshot is stored, but the recovery set of cp-1 lacks .*: {path}$"
    complete = stage_of(world, "etcd.complete", recipients=recipients)
    with pytest.raises(BackupError, match=said) as caught:
        complete.apply()

    assert remedy in caught.value.remedy
    assert "--no-recovery-set" in caught.value.remedy
    assert len(good(world.destination("a"))) == 1
    assert list((world.site.kept / "staging").iterdir()) == []
    again = complete.decide()  # a resumed run finishes
    assert isinstance(again, Done)
    assert again.why.startswith("reported before: ")
    assert path in again.why
    assert path in again.warning


def test_unreadable_recovery_set_fails_the_backup_with_a_hint_to_skip_it(world, recipients):
    world.machine("cp-1").faults["collect"] = "garbles"
    taken(world)
    stage_of(world, "etcd.recovery", recipients=recipients).apply()

    with pytest.raises(BackupError, match="recovery set") as caught:
        stage_of(world, "etcd.complete", recipients=recipients).apply()

    assert "--no-recovery-set" in caught.value.remedy


def test_undo_discards_the_saved_problem(world, recipients):
    world.machine("cp-1").faults["collect"] = f"{DEFAULT_PKI}/sa.key"
    stage_of(world, "etcd.recovery", recipients=recipients).apply()
    plan = world.backup(recipients=recipients)

    given_up = Stage(world, "etcd.unstage", "cp-1", plan=undo("run-1", plan, History({"0/cp-1/etcd.snapshot": {}})))

    given_up.apply()
    assert list((world.site.kept / "staging").iterdir()) == []


def test_incomplete_recovery_set_disables_retention(world, recipients):
    """The older snapshots' sets may be complete."""
    world.hold(world.destination("a"), 9 * DAY_S)
    world.machine("cp-1").faults["collect"] = f"{DEFAULT_PKI}/sa.key"
    stored(world)
    stage_of(world, "etcd.recovery", recipients=recipients).apply()

    stage = stage_of(world, "etcd.retain", keep="last=1", recipients=recipients)

    assert stage.decide().why.endswith("incomplete")


def test_complete_recovery_set_passes(world, recipients):
    world.machine("cp-1").faults["collect"] = f"{DEFAULT_PKI}/sa.key"
    stage_of(world, "etcd.recovery", recipients=recipients).apply()
    staged(world, "backup-1.recovery.tar").unlink()
    world.machine("cp-1").faults.clear()
    stage_of(world, "etcd.recovery", recipients=recipients).apply()

    assert isinstance(stage_of(world, "etcd.complete", recipients=recipients).apply(), Done)


def test_configuration_comes_from_the_api_if_the_host_has_no_kubectl(world, recipients, key, tmp_path):
    world.machine("cp-1").faults["collect"] = CONFIGMAPS

    assert isinstance(stage_of(world, "etcd.recovery", recipients=recipients).apply(), Done)

    unpack(staged(world, "backup-1.recovery.tar"), tmp_path / "set", compressed=True, identities=[key])
    with (tmp_path / "set").open("rb") as archive:
        assert read(archive, "it").info.configuration == world.site.reader().kubeadm_configuration()


def test_configuration_comes_from_the_snapshot_if_the_api_is_down(world, recipients, key, tmp_path):
    world.machine("cp-1").faults["collect"] = CONFIGMAPS
    world.machine("cp-1").components.pop("kube-apiserver")
    stage = stage_of(world, "etcd.recovery", recipients=recipients, lock_node="cp-1")
    stage.writer.machines.add_nodes([Node.at("cp-1", "198.18.0.11")])
    reported = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n"
    kept = boltfiles.Keys().put(
        b"/registry/configmaps/kube-system/kubeadm-config", boltfiles.config_map(ClusterConfiguration=reported)
    )
    staged(world).parent.mkdir(parents=True)
    staged(world).write_bytes(boltfiles.snapshot(kept.pairs))

    stage.apply()

    unpack(staged(world, "backup-1.recovery.tar"), tmp_path / "set", compressed=True, identities=[key])
    with (tmp_path / "set").open("rb") as archive:
        assert read(archive, "it").info.configuration == reported


def test_file_that_the_cluster_never_had_is_only_a_warning(world, recipients):
    world.machine("cp-1").faults["collect"] = f"{DEFAULT_PKI}/front-proxy-ca.key"
    stage = stage_of(world, "etcd.recovery", recipients=recipients)

    assert isinstance(stage.apply(), Done)

    _, (name, reported) = stage.events
    assert (name, reported["level"]) == ("etcd.reserved", "warning")
    assert f"{DEFAULT_PKI}/front-proxy-ca.key" in reported["why"]


def test_partial_recovery_set_is_replaced(world, recipients):
    part = staged(world, ".backup-1.recovery.tar.part")
    part.parent.mkdir(parents=True)
    part.write_bytes(b"half")

    assert isinstance(stage_of(world, "etcd.recovery", recipients=recipients).apply(), Done)

    assert [path.name for path in part.parent.iterdir()] == ["backup-1.recovery.tar"]


# ---- etcd.store -------------------------------------------------------------------------------------------------


def test_a_snapshot_is_stored_at_every_destination_with_its_record(world):
    record = taken(world)
    stage = stage_of(world, "etcd.store", "a", "b")
    assert stage.decide() == Needed(f"to {world.destination('a')}, {world.destination('b')}")

    assert isinstance(stage.apply(), Done)

    for name in ("a", "b"):
        [found] = held(world, name)
        assert names_in(world, name) == [f"{record.name}.db", f"{record.name}.json"]
        data = structs.replace(record.data, file=f"{record.name}.db")
        assert found.record == structs.replace(record, data=data)
        assert (world.destination(name) / f"{record.name}.db").read_bytes() == staged(world).read_bytes()
    reported = {"file": f"{record.name}.db", "size_bytes": record.size_bytes}
    assert stage.events == [
        ("etcd.stored", {"destination": str(world.destination(name)), **reported}) for name in ("a", "b")
    ]


@pytest.mark.parametrize(
    ("level", "encrypted", "ending"),
    [(None, False, ""), (3, False, ".zst"), (None, True, ".age"), (3, True, ".zst.age")],
)
def test_stored_snapshot_matches_the_original(world, recipients, key, tmp_path, level, encrypted, ending):
    record = taken(world)
    stage = stage_of(world, "etcd.store", compression_level=level, recipients=recipients if encrypted else ())

    stage.apply()

    [found] = held(world)
    file = world.destination("a") / f"{record.name}.db{ending}"
    assert (found.record.data.file, found.record.encrypted) == (file.name, encrypted)
    assert found.record.data.sha256 == hashlib.sha256(file.read_bytes()).hexdigest()
    opened = unpack(file, tmp_path / "plain", compressed=level is not None, identities=[key])
    assert (opened.size_bytes, opened.sha256) == (record.size_bytes, record.sha256)


def test_recovery_set_is_stored_with_the_snapshot(world, recipients):
    record = taken(world)
    stage_of(world, "etcd.recovery", recipients=recipients).apply()

    stage_of(world, "etcd.store", recipients=recipients).apply()

    [found] = held(world)
    assert found.record.recovery.file == f"{record.name}.recovery.tar.zst.age"
    assert found.problem == ""
    assert names_in(world) == [f"{record.name}.db.age", f"{record.name}.json", found.record.recovery.file]


@pytest.mark.parametrize("away", [("b",), ("a",), ("a", "c")])
def test_a_destination_that_is_down_is_reported_and_the_others_have_it(world, away):
    taken(world)
    for name in away:
        world.take_away(name)
    stage = stage_of(world, "etcd.store", "a", "b", "c")

    with pytest.raises(StoreError, match=str(world.destination(away[0]))) as caught:
        stage.apply()

    there = [name for name in ("a", "b", "c") if name not in away]
    assert caught.value.__notes__[-1] == f"stored at {', '.join(str(world.destination(n)) for n in there)}"
    assert [n for n in caught.value.__notes__[:-1] if str(world.destination(away[-1])) in n] or len(away) == 1
    assert all(len(good(world.destination(name))) == 1 for name in there)


def test_a_resumed_run_writes_only_where_it_is_missing(world):
    taken(world)
    world.take_away("b")
    stage = stage_of(world, "etcd.store", "a", "b", "c")
    with pytest.raises(StoreError):
        stage.apply()
    world.bring_back("b")
    stage.restart()

    assert stage.decide() == Needed(f"to {world.destination('b')}")
    assert isinstance(stage.apply(), Done)

    assert {of[1] for of in stage.life.effects if of[0] == "store"} == {str(world.destination("b"))}


def test_failure_at_all_destinations_mentions_the_local_copy(world):
    taken(world)
    world.site.full |= {str(world.destination("a")), str(world.destination("b"))}

    with pytest.raises(StoreError, match="0 are free") as caught:
        stage_of(world, "etcd.store", "a", "b").apply()

    assert "no destination" in caught.value.__notes__[-1]
    assert staged(world).is_file()


def test_vanished_directory_is_not_recreated(world):
    taken(world)
    stage = stage_of(world, "etcd.store", "a", "b", vanished_directories=(str(world.destination("a")),))

    with pytest.raises(StoreError, match="no longer exists") as caught:
        stage.apply()

    assert caught.value.__notes__ == [f"stored at {world.destination('b')}"]
    assert names_in(world) == []
    world.destination("a").mkdir(parents=True)
    assert isinstance(stage.apply(), Done)


def test_destination_on_a_node_fails_while_the_node_is_down(world):
    taken(world)
    plan = world.backup(destinations=("node-1:/srv/backups", "node:/srv/backups"))
    world.machine("node-1").cut = True
    stage = Stage(world, "etcd.store", "cp-1", plan=plan)

    with pytest.raises(HostUnreachable, match="node-1") as caught:
        stage.apply()

    assert caught.value.__notes__ == ["stored at node:/srv/backups"]
    world.machine("node-1").cut = False
    assert isinstance(stage.apply(), Done)
    assert [of[1] for of in stage.life.effects if of[0] == "store"] == [
        *["node:/srv/backups"] * 2,
        *["node-1:/srv/backups"] * 2,
    ]


def test_a_destination_that_is_a_file_gets_it_plain_with_its_record(world, recipients):
    record = taken(world)
    file = world.destination("a") / "before.db"
    plan = world.backup(destinations=(str(file),), recipients=recipients, compression_level=3, pin="before the move")

    found = Stage(world, "etcd.store", "cp-1", plan=plan).apply()

    there = json.loads(file.with_suffix(".json").read_bytes())
    assert isinstance(found, Done)
    assert file.read_bytes() == staged(world).read_bytes()
    assert (there["name"], there["data"]["file"], there["pin"]) == (record.name, "before.db", "before the move")
    assert (there["recipients"], there["recovery"]) == ([], None)


def test_a_file_that_has_another_snapshot_is_replaced(world):
    file = world.destination("a") / "before.db"
    plan = world.backup(destinations=(str(file),))
    taken(world)
    Stage(world, "etcd.store", "cp-1", plan=plan).apply()
    staged(world).unlink()
    world.site.revision += 1
    taken(world)

    stage = Stage(world, "etcd.store", "cp-1", plan=plan)

    assert stage.decide() == Needed(f"to {file}")
    assert isinstance(stage.apply(), Done)
    assert [h.record.revision for h in held(world)] == [5]


def test_another_snapshot_of_the_same_name_is_not_taken_for_it(world):
    record = taken(world)
    content = snapshot_of("cp-2", 4)
    digest = hashlib.sha256(content).hexdigest()
    world.hold(world.destination("a"), 0.0, name=record.name, sha256=digest)
    stage = stage_of(world, "etcd.store")

    assert isinstance(stage.decide(), Needed)
    assert isinstance(stage.apply(), Done)

    assert [h.record.sha256 for h in held(world)] == [record.sha256]


def test_truncated_copy_is_stored_again(world):
    record = stored(world, "a", "b")
    file = world.destination("a") / f"{record.name}.db"
    file.write_bytes(file.read_bytes()[:-1])
    stage = stage_of(world, "etcd.store", "a", "b")

    assert stage.decide() == Needed(f"to {world.destination('a')}")
    assert isinstance(stage.apply(), Done)

    assert good(world.destination("a")) == [record.name]


@pytest.mark.parametrize(("level", "encrypted"), [(None, False), (3, False), (None, True), (3, True)])
def test_modified_snapshot_is_not_stored(world, recipients, level, encrypted):
    """For example, by a faulty disk or faulty memory."""
    taken(world)
    flip_a_bit(staged(world), at=100)

    with pytest.raises((StoreError, SnapshotInvalid), match=r"SHA-256"):
        stage_of(world, "etcd.store", compression_level=level, recipients=recipients if encrypted else []).apply()

    assert names_in(world) == []


def test_file_without_a_record_does_not_count_as_stored(world):
    record = taken(world)
    world.destination("a").mkdir(parents=True)
    (world.destination("a") / f"{record.name}.db").write_bytes(staged(world).read_bytes())

    assert isinstance(stage_of(world, "etcd.store").decide(), Needed)


def test_file_encrypted_by_an_earlier_process_is_encrypted_again(world, recipients):
    """The earlier process may have been killed halfway."""
    taken(world)
    staged(world, "backup-1.db.zst.age").write_bytes(b"half of it")

    stage_of(world, "etcd.store", compression_level=3, recipients=recipients).apply()

    assert len(good(world.destination("a"))) == 1


def test_without_the_snapshot_here_nothing_can_be_stored(world):
    stage = stage_of(world, "etcd.store")
    assert stage.decide() == Needed(f"to {world.destination('a')}")

    with pytest.raises(FactUnreadable, match="staged"):
        stage.apply()


def test_a_pin_is_in_the_record(world):
    taken(world)

    stage_of(world, "etcd.store", pin="before the migration").apply()

    assert [h.record.pin for h in held(world)] == ["before the migration"]


# ---- etcd.retain ------------------------------------------------------------------------------------------------


def test_retention_applies_at_every_destination(world):
    old = [world.hold(world.destination(name), 9 * DAY_S) for name in ("a", "b")]
    record = stored(world, "a", "b")
    stage = stage_of(world, "etcd.retain", "a", "b", keep="last=1")
    assert stage.decide().why.endswith(f": {old[0].name}, {old[0].name}")

    assert isinstance(stage.apply(), Done)

    assert [good(world.destination(name)) for name in ("a", "b")] == [[record.name]] * 2
    assert [(name, of["snapshot"]) for name, of in stage.events] == [("etcd.removed", old[0].name)] * 2


def test_record_is_deleted_last(world):
    old = world.hold(world.destination("a"), 9 * DAY_S)
    stored(world)
    stage = stage_of(world, "etcd.retain", keep="last=1")

    stage.apply()

    where = str(world.destination("a"))
    assert stage.life.effects == [("remove", where, f"{old.name}.db"), ("remove", where, f"{old.name}.json")]


@pytest.mark.parametrize("changes", [{"cluster": "another"}, {"ca_sha256": "0" * 64}])
def test_snapshots_of_other_clusters_stay(world, changes):
    for days in range(5, 9):
        world.hold(world.destination("a"), days * DAY_S, **changes)
    stored(world)

    assert isinstance(stage_of(world, "etcd.retain", keep="last=1").decide(), Done)


def test_pinned_snapshot_is_kept(world):
    world.hold(world.destination("a"), 9 * DAY_S, pin="before the migration")
    stored(world)

    assert isinstance(stage_of(world, "etcd.retain", keep="last=1").decide(), Done)


@pytest.mark.parametrize(("unfinished", "goes"), [(("upgrade-1",), 0), (("upgrade-2",), 1)])
def test_pre_upgrade_snapshot_is_kept_until_the_upgrade_completes(world, unfinished, goes):
    world.hold(world.destination("a"), 9 * DAY_S, reason="pre-upgrade", run="upgrade-1")
    stored(world)
    stage = stage_of(world, "etcd.retain", keep="last=1", unfinished_runs=unfinished)

    assert sum(len(going) for going in stage.facts().to_delete.values()) == goes


def test_destinations_are_not_asked_before_there_is_a_new_snapshot(world):
    world.hold(world.destination("a"), 9 * DAY_S)
    world.take_away("a")

    assert isinstance(stage_of(world, "etcd.retain", keep="last=1").decide(), Needed)


def test_strays_and_records_that_cannot_be_read_stay_and_stop_nothing(world):
    old = world.hold(world.destination("a"), 9 * DAY_S)
    for name, content in (("stray.db", b"x"), ("broken.json", b"{"), ("later.json", b'{"shape": 99}'), ("note", b"")):
        (world.destination("a") / name).write_bytes(content)
    record = stored(world)

    assert isinstance(stage_of(world, "etcd.retain", keep="last=1").apply(), Done)

    assert old.name not in [h.record.name for h in held(world)]
    assert {"stray.db", "broken.json", "later.json", "note", f"{record.name}.db"} <= set(names_in(world))


def test_damaged_snapshot_does_not_displace_a_good_one(world):
    older, newer = (world.hold(world.destination("a"), days * DAY_S) for days in (9, 2))
    (world.destination("a") / newer.data.file).write_bytes(b"cut")
    record = stored(world)

    stage_of(world, "etcd.retain", keep="last=2").apply()

    assert set(good(world.destination("a"))) == {older.name, record.name}


def test_partly_deleted_snapshot_is_deleted_next_time(world):
    old = world.hold(world.destination("a"), 9 * DAY_S)
    (world.destination("a") / old.data.file).unlink()
    record = stored(world)

    stage_of(world, "etcd.retain", keep="last=1").apply()

    assert names_in(world) == [f"{record.name}.db", f"{record.name}.json"]


def test_a_destination_that_is_one_file_is_not_evaluated(world):
    taken(world)
    plan = world.backup(destinations=(str(world.destination("a") / "x.db"),), keep="last=1")

    assert Stage(world, "etcd.retain", "cp-1", plan=plan).facts().to_delete == {}


# ---- etcd.supersede ---------------------------------------------------------------------------------------------


def test_only_files_of_superseded_plans_are_deleted(world):
    taken(world)
    for name in ("backup-0.db", ".backup-0.recovery.tar.part", "backup-9.db.zst", "backup-1.db", "backup-91.db"):
        staged(world, name).write_bytes(b"x")
    plan = world.backup(superseded_plans=("backup-0", "backup-9"))
    stage = Stage(world, "etcd.supersede", "cp-1", plan=plan)
    assert stage.decide().why.endswith(": backup-0, backup-9")

    assert isinstance(stage.apply(), Done)

    assert {path.name for path in staged(world).parent.iterdir()} == {"backup-1.db", "backup-1.json", "backup-91.db"}


# ---- etcd.unstage -----------------------------------------------------------------------------------------------


def test_only_this_backups_temporary_files_are_deleted(world, recipients):
    taken(world)
    stage_of(world, "etcd.recovery", recipients=recipients).apply()
    stage_of(world, "etcd.store", compression_level=3, recipients=recipients).apply()
    for name in (".backup-1.json.part", "backup-2.db", "backup-12.db"):
        staged(world, name).write_bytes(b"x")
    world.hold(world.site.kept, DAY_S)
    before = {path.name for path in world.site.kept.iterdir()}
    stage = stage_of(world, "etcd.unstage")
    assert isinstance(stage.decide(), Needed)

    stage.history["0/cp-1/etcd.snapshot"] = {}

    assert isinstance(stage.apply(), Done)
    assert {path.name for path in staged(world).parent.iterdir()} == {"backup-2.db", "backup-12.db"}
    assert {path.name for path in world.site.kept.iterdir()} == before


def test_cleanup_is_needed_in_a_preview(world):
    stage = stage_of(world, "etcd.unstage")
    assert isinstance(stage.decide(), Needed)

    assert isinstance(replace(stage, history={"0/cp-1/etcd.snapshot": {}}).decide(), Done)


# ---- interrupted runs -------------------------------------------------------------------------------------------


def lose_the_lock():
    raise LeaseLost("another run has the lock", remedy="wait for it")


@pytest.mark.parametrize("action", ["etcd.snapshot", "etcd.unstage"])
def test_local_snapshot_is_neither_encrypted_nor_deleted_after_the_lock_is_lost(world, recipients, action):
    taken(world)
    stage = stage_of(world, action)
    facts = stage.facts()
    if action == "etcd.snapshot":
        facts = structs.replace(facts, pending_recipients=list(recipients))

    with pytest.raises(LeaseLost):
        stage.doing.apply(stage.writer, stage.step, facts, SimpleNamespace(guard=lose_the_lock))

    assert staged(world).exists()


def test_intact_snapshot_is_encrypted_without_being_taken_again(world, recipients):
    taken(world)
    stage = stage_of(world, "etcd.snapshot")
    facts = structs.replace(stage.facts(), pending_recipients=list(recipients))
    run = StepContext("run-1", stage.step, None, world.clock, lambda *_, **__: None, lambda: None)

    stage.doing.apply(stage.writer, stage.step, facts, run)

    assert (stage.life.effects, read_record(staged(world)).recipients) == ([], recipients)
