"""Rebuilds in memory: the checks, the refusals, and what each step does on its machine."""

import hashlib
import io
import re
import tarfile
from dataclasses import dataclass, replace
from types import SimpleNamespace

import msgspec
import pyrage
import pytest

from orchestrator.cluster.connection import DryRun
from orchestrator.commands.etcd.rebuild import command as rebuilds
from orchestrator.commands.etcd.rebuild import plan as planner
from orchestrator.commands.etcd.rebuild.steps import (
    WORKERS_S,
    FinishRebuild,
    InstallFiles,
    RestoreMemberData,
    StartKubelet,
    UndoRebuild,
    UploadFiles,
    WaitForNodes,
)
from orchestrator.commands.etcd.restore.staging import clear
from orchestrator.engine.actions import StepContext, Tools
from orchestrator.engine.plan import Blocked, Done, History, Needed
from orchestrator.errors import ApiForbidden, BadUsage, CommandFailed, FactUnreadable, Refused, SnapshotInvalid
from orchestrator.maintenance.backups.format.snapshot import Peer
from orchestrator.maintenance.backups.repository import Repository
from orchestrator.maintenance.backups.store import encryption, records
from orchestrator.maintenance.backups.store.records import Part, Record
from tests.fakes.encryption import NEW, SECRET, configuration, encrypted
from tests.fakes.newmachines import NewMachine, NewMachines
from tests.fakes.recoverysets import answer, archive, snapshot, texts
from tests.fakes.refusals import refused_by
from tests.fakes.time import FakeClock

NAME = "prod-20270115T100000Z-r2"
CA_SHA256 = hashlib.sha256(b"/etc/kubernetes/pki/ca.crt\n").hexdigest()
ALL = ("cp-1", "cp-2", "cp-3")


@dataclass
class Desk:
    """An operator with a key, a destination, and machines."""

    root: object

    def __post_init__(self):
        self.stored, self.key, self.said = self.root / "stored", self.root / "key.txt", []
        identity = pyrage.x25519.Identity.generate()
        self.key.write_text(f"{identity}\n")
        self.key.chmod(0o600)
        self.recipients = (str(identity.to_public()),)
        self.world = NewMachines(
            self.root / "orchestrator/snapshots",
            *(NewMachine(f"cp-{n}", f"198.18.0.{10 + n}") for n in (1, 2, 3)),
        )
        self.app = SimpleNamespace(
            clock=FakeClock(),
            reader=self.world,
            read_client=self.world,
            machines=self.world,
            session=SimpleNamespace(server="https://cp-1:6443", ca_sha256=CA_SHA256),
            settings=SimpleNamespace(dry_run=DryRun.NONE),
        )
        self.store()

    def put(self, name, content, *, level=3):
        plain = self.root / "plain"
        plain.write_bytes(content)
        target = self.stored / name
        target.unlink(missing_ok=True)
        sealed = encryption.pack(plain, target, level=level, recipients=self.recipients)
        plain.unlink()
        return Part(file=name, size_bytes=sealed.size_bytes, sha256=sealed.sha256)

    def store(self, *, found=None, objects=(), **changes):
        """A snapshot with its recovery set, as a backup stores them."""
        self.stored.mkdir(exist_ok=True)
        content = snapshot(objects=objects)
        reported = {
            "name": NAME, "at": 1_794_990_000.0, "reason": "manual", "cluster": "prod", "cluster_id": "1",
            "ca_sha256": CA_SHA256, "node": "cp-1", "etcd": "3.6.8", "kubernetes": "v1.36.3", "revision": 2, "keys": 1,
            "size_bytes": len(content), "sha256": hashlib.sha256(content).hexdigest(),
            "data": self.put(f"{NAME}.db.zst.age", content),
            "recovery": self.put(f"{NAME}.recovery.tar.zst.age", archive(found or texts())),
            "members": (Peer(id="1", name="cp-1", peer_urls=("https://198.18.0.11:2380",)),),
            "recipients": self.recipients, **changes,
        }  # fmt: skip
        self.record = Record(**reported)
        (self.stored / f"{NAME}.json").write_bytes(records.encode(self.record))

    def prepare(self, name="last", onto=ALL, **more):
        library = Repository(self.app, (str(self.stored),), identities=more.pop("identities", (self.key,)))
        return rebuilds.prepare(
            self.app, library, name, onto, more.get("set"), self.said.append, accept=more.get("accept", ())
        )

    @property
    def staged(self):
        directory = self.root / "orchestrator/snapshots/staging"
        return sorted(p.name for p in directory.iterdir()) if directory.is_dir() else []


@pytest.fixture
def desk(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return Desk(tmp_path)


# ---- preparation ------------------------------------------------------------------------------------------------


def test_rebuild_reaches_machines_at_the_addresses_in_the_snapshot(desk):
    found = desk.prepare()

    assert found.plan.nodes() == ALL
    assert [(n.name, n.internal_ip, n.provider_id) for n in desk.world.known] == [
        (f"cp-{n}", f"198.18.0.{10 + n}", f"kind://docker/x/cp-{n}") for n in (1, 2, 3)
    ]
    assert all(machine.ran == [] for machine in desk.world.machines.values())


def test_staged_files_stay_encrypted_and_are_deleted_if_the_run_does_not_start(desk):
    found = desk.prepare()

    assert desk.staged == [f"{found.name}.db.zst.age", f"{found.name}.recovery.tar.zst.age"]
    clear(found.name)
    assert desk.staged == []


def test_rebuild_is_refused_if_neither_the_set_nor_a_machine_has_a_restore_tool(desk):
    desk.store(found={path: text for path, text in texts().items() if path != "tools/etcdutl"})

    with refused_by("RestoreTool", match=r"etcdutl.*registry\.k8s\.io/etcd:3\.6\.8-0"):
        desk.prepare()


@pytest.mark.parametrize("value", [encrypted("aescbc", "k0"), encrypted("aescbc", "k1", NEW)], ids=["name", "secret"])
def test_rebuild_is_refused_if_the_set_cannot_decrypt_the_snapshot(desk, value):
    desk.store(objects=[(SECRET, value)])

    with refused_by("UndecryptableData", match=r'aescbc key "k[01]"') as refusal:
        desk.prepare()

    assert (desk.staged, refusal.with_flags) == ([], ("--accept UndecryptableData",))
    for name in ("UndecryptableData", "undecryptable-data"):
        assert desk.prepare(accept=[name]).plan.nodes() == ALL


def test_rebuild_with_the_right_key_has_no_further_warning(desk):
    without_secrets = desk.prepare().warnings
    desk.store(objects=[(SECRET, encrypted("aescbc", "k1"))])

    assert desk.prepare().warnings == without_secrets


def test_rebuild_warns_of_the_kms_plugin_that_it_needs(desk):
    files = texts(enc=configuration({"kms": {"name": "vault", "apiVersion": "v2"}}))
    desk.store(found=files, objects=[(SECRET, b"k8s:enc:kms:v2:vault:data")])

    assert '"vault"' in desk.prepare().warnings[-1]


def test_rebuild_warns_of_a_set_from_before_a_ca_replacement(desk):
    desk.app.session.ca_sha256 = "the new CA"

    assert "CA replacement" in desk.prepare().warnings[-1]


def test_control_plane_nodes_that_are_not_rebuilt_get_a_warning(desk):
    found = desk.prepare(onto=["cp-1"])

    assert [w.split()[0] for w in found.warnings if "kubectl delete node" in w] == ["cp-2", "cp-3"]


def test_confirmation_of_a_rebuild(desk, screen):
    desk.store(at=desk.app.clock.wall() - 3 * 3600)

    assert desk.prepare().summary_for("prod") == screen


def test_local_files_are_used_in_place(desk):
    file, kept = desk.stored / f"{NAME}.db.zst.age", desk.stored / f"{NAME}.recovery.tar.zst.age"
    beside = desk.prepare(str(file))
    named = desk.prepare(str(file), set=kept)
    (desk.stored / f"{NAME}.json").unlink()
    alone = desk.prepare(str(file), set=kept)

    for found in (beside, named, alone):
        bring = next(found.plan.steps()).params
        assert (bring.snapshot, bring.recovery_set_file) == (str(file), str(kept))
    assert desk.staged == []
    assert any("no record" in w for w in alone.warnings)
    assert next(alone.plan.steps()).params.cluster_name == "prod"  # of kubeadm's configuration


def test_plain_snapshot_needs_no_key_and_ignores_json_from_other_tools(desk):
    plain = desk.stored / "x.db"
    plain.write_bytes(snapshot())
    plain.with_suffix(".json").write_text('{"hash":1543879286,"revision":4102}')

    found = desk.prepare(str(plain), set=desk.stored / f"{NAME}.recovery.tar.zst.age")

    assert next(found.plan.steps()).params.snapshot == str(plain)


def refused(desk, kind, said, *words, **more):
    with pytest.raises(kind, match=said):
        desk.prepare(*words, **more)
    assert desk.staged == []


def blocked(desk, check, said):
    with refused_by(check, match=said):
        desk.prepare()
    assert desk.staged == []


def test_running_cluster_is_not_rebuilt(desk):
    desk.world.nodes_there = ()
    blocked(desk, "ApiIsUp", "0 nodes.*--onto")

    desk.world.nodes_there = ApiForbidden("you may not", remedy="ask")
    blocked(desk, "ApiIsUp", "you may not.*--onto")


def test_invalid_arguments_are_refused(desk):
    refused(desk, BadUsage, "no such file: /nowhere", "/nowhere")
    refused(desk, BadUsage, "no such file", set=desk.root / "nothing")
    refused(desk, BadUsage, '--onto "node-1"', onto=["node-1"])
    refused(desk, BadUsage, "OtherCluster", accept=["OtherCluster"])


def test_a_snapshot_without_a_set_needs_one(desk):
    desk.store(recovery=None)
    refused(desk, BadUsage, "recovery set")

    desk.store()
    (desk.stored / f"{NAME}.recovery.tar.zst.age").unlink()
    refused(desk, SnapshotInvalid, "recovery.tar.zst.age", NAME)
    refused(desk, BadUsage, "no such file", str(desk.stored / f"{NAME}.db.zst.age"))


def test_a_snapshot_of_an_etcd_that_is_a_service_is_refused(desk):
    desk.store(hosts=(records.RecordedHost("etcd-1", "198.18.0.21"),))

    refused(desk, Refused, "--onto.*service")


def test_file_that_differs_from_its_record_is_refused(desk):
    desk.store(sha256="0" * 64)
    refused(desk, SnapshotInvalid, "record")

    desk.store()
    other = msgspec.structs.replace(desk.record.recovery, sha256="0" * 64)
    (desk.stored / f"{NAME}.json").write_bytes(records.encode(msgspec.structs.replace(desk.record, recovery=other)))
    refused(desk, SnapshotInvalid, "recovery.tar.zst.age")


def test_a_set_of_another_cluster_is_refused(desk):
    desk.store(ca_sha256="1" * 64)

    blocked(desk, "OtherRecoverySet", "CA.*1111")


def test_set_that_cannot_be_adapted_to_other_nodes_is_refused_first(desk):
    found = texts()
    found["/var/lib/kubelet/kubeadm-flags.env"] = '"--node-ip=198.18.0.11,fd00::1"'
    desk.store(found=found)

    blocked(desk, "DualStackSet", "address")


def test_problems_of_all_machines_are_reported_together(desk):
    desk.world.machines["cp-1"].heads = ["occupied /etc/kubernetes/kubelet.conf"]
    desk.world.machines["cp-3"].changes = {"kubeadm": "v1.37.2"}

    blocked(desk, "UnsuitableMachine", r"\(cp-1\): .*/etc/kubernetes/kubelet.conf.*\(cp-3\): kubeadm .*v1.37.2")


# ---- on a machine -----------------------------------------------------------------------------------------------


@dataclass
class Work:
    """Steps of one plan, outside of a run."""

    desk: Desk

    def __post_init__(self):
        self.plan = self.desk.prepare().plan
        self.events, self.history = [], {}
        clock = self.desk.app.clock
        self.actions = {
            "rebuild.bring": UploadFiles(), "rebuild.place": InstallFiles(),
            "rebuild.data": RestoreMemberData(),
            "rebuild.kubelet": StartKubelet(),
            "rebuild.finish": FinishRebuild(),
            "rebuild.nodes": WaitForNodes(Tools(clock)), "rebuild.undo": UndoRebuild(),
        }  # fmt: skip

    def step(self, action, node="cp-2"):
        return next(s for s in self.plan.steps() if s.action == action and s.node == node)

    def decide(self, action, node="cp-2"):
        doing, step = self.actions[action], self.step(action, node)
        return doing.decide(doing.probe(self.desk.world, step), step, History(self.history))

    def apply(self, action, node="cp-2"):
        doing, step = self.actions[action], self.step(action, node)
        now = doing.probe(self.desk.world, step)
        self.history.setdefault(step.id, now)
        emit = lambda name, **fields: self.events.append((name, fields))  # noqa: E731
        run = StepContext("run-1", step, None, self.desk.app.clock, emit, lambda: None)
        doing.apply(self.desk.world, step, now, run)
        return self.decide(action, node)


def test_machine_is_prepared_step_by_step(desk):
    work, there = Work(desk), desk.world.machines["cp-2"]
    for action in ("rebuild.bring", "rebuild.place", "rebuild.data", "rebuild.kubelet", "rebuild.finish"):
        assert isinstance(work.decide(action), Needed)
        assert isinstance(work.apply(action), Done)
    assert [ran[0] for ran in there.ran] == ["own", "placed", "member", "kubelet", "ended"]


def test_machine_gets_the_snapshot_and_its_part_of_the_set_readable_only_by_root(desk):
    work, there = Work(desk), desk.world.machines["cp-2"]
    work.apply("rebuild.bring")

    directory = f"/var/lib/orchestrator/{work.step('rebuild.bring').params.plan}"
    assert there.files[f"{directory}/snapshot.db"] == (snapshot(), 0o600, "root:root")
    packed, *how = there.files[f"{directory}/set.tar"]
    assert how == [0o600, "root:root"]
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        assert b"name: cp-2" in tar.extractfile("kubeadm.yaml").read()
    assert all(path.suffix == ".age" for path in (desk.root / "orchestrator").rglob("*.*") if path.is_file())


def test_uploaded_files_are_not_uploaded_again(desk):
    work, there = Work(desk), desk.world.machines["cp-2"]
    work.apply("rebuild.bring")
    there.files.clear()
    there.heads.remove("snapshot")
    work.actions["rebuild.bring"] = UploadFiles()  # another process
    work.apply("rebuild.bring")

    assert [path.rpartition("/")[2] for path in there.files] == ["snapshot.db"]


def test_plain_snapshot_is_uploaded_from_its_own_path(desk):
    plain = desk.root / "x.db"
    plain.write_bytes(snapshot())
    work = Work(desk)
    work.plan = desk.prepare(str(plain), set=desk.stored / f"{NAME}.recovery.tar.zst.age").plan

    assert isinstance(work.apply("rebuild.bring"), Done)


def test_machine_that_came_into_use_after_planning_is_left_alone(desk):
    work = Work(desk)
    desk.world.machines["cp-2"].heads = ["occupied /var/lib/etcd/member"]

    assert isinstance(work.decide("rebuild.bring"), Blocked)


def test_missing_staged_file_fails_the_upload(desk):
    work = Work(desk)
    clear(work.step("rebuild.bring").params.plan)

    with pytest.raises(FactUnreadable, match="is missing"):
        work.apply("rebuild.bring")


def test_a_set_that_cannot_be_opened_leaves_no_open_file(desk):
    work = Work(desk)
    desk.key.write_text(f"{pyrage.x25519.Identity.generate()}\n")

    with pytest.raises(SnapshotInvalid, match="identit"):
        work.apply("rebuild.bring")


def test_failed_script_reports_its_output_and_offers_undo(desk):
    work = Work(desk)
    desk.world.machines["cp-2"].fails = "placed"
    work.apply("rebuild.bring")

    with pytest.raises(CommandFailed, match="it does not work") as caught:
        work.apply("rebuild.place")
    assert "undo" in caught.value.remedy
    assert rebuilds.describe_progress(desk.app, work.plan) == tuple(f"{name}: nothing done" for name in ALL)


def test_progress_of_each_machine_is_described(desk):
    work = Work(desk)
    for action in ("rebuild.bring", "rebuild.place", "rebuild.data", "rebuild.kubelet"):
        work.apply(action)
    desk.world.machines["cp-2"].heads.append("process etcd 7")

    assert rebuilds.describe_progress(desk.app, work.plan)[1] == (
        "cp-2: files installed, etcd's data restored, kubelet running, etcd running"
    )


def test_undo_removes_what_was_installed(desk):
    work = Work(desk)
    work.apply("rebuild.bring")
    work.plan = planner.undo("run-1", work.plan, work.history)

    assert isinstance(work.apply("rebuild.undo"), Done)
    assert desk.world.machines["cp-2"].ran[-1][3:] == ("no",)


# ---- nodes ------------------------------------------------------------------------------------------------------


def kubelets(**ages):
    """Node -> the age of its lease, and whether it is Ready."""
    lines = []
    for name, (age, ready) in ages.items():
        name = name.replace("_", "-")  # noqa: PLW2901
        lines += [f"@@node {name} {ready}", " no network", f"@@lease {name} {age}"]
    return "\n".join([*lines, "@@end", ""])


PLANES = {"cp_1": (3, "True"), "cp_2": (3, "True"), "cp_3": (3, "True")}


def waited(desk, *answers):
    work = Work(desk)
    work.history = {"0/cp-1/rebuild.bring": {}}
    desk.world.kubelets = list(answers)
    return work


def test_no_wait_if_all_kubelets_send_heartbeats(desk):
    work = waited(desk, kubelets(**PLANES, node_1=(9, "True")))

    assert isinstance(work.decide("rebuild.nodes", "cp-1"), Done)


def test_missing_worker_gets_a_warning_after_the_wait(desk):
    work = waited(desk, kubelets(**PLANES, node_1=(90, "True")))

    assert isinstance(work.decide("rebuild.nodes", "cp-1"), Needed)
    done = work.apply("rebuild.nodes", "cp-1")

    assert isinstance(done, Done)
    [(name, fields)] = work.events
    assert (name, fields["level"]) == ("rebuild.silent", "warning")
    assert "kubectl delete node node-1" in fields["why"] == done.why
    assert desk.app.clock.now() >= WORKERS_S


def test_failed_node_listing_does_not_end_the_wait_for_workers(desk):
    away = kubelets(**PLANES, node_1=(90, "True"))
    work = waited(desk, away, "", away)

    decision = work.apply("rebuild.nodes", "cp-1")

    assert isinstance(decision, Needed)
    assert decision.again


def test_worker_that_reconnects_gets_no_warning(desk):
    away, back = kubelets(**PLANES, node_1=(90, "True")), kubelets(**PLANES, node_1=(2, "True"))
    work = waited(desk, away, away, back)

    assert isinstance(work.apply("rebuild.nodes", "cp-1"), Done)
    assert work.events == []


@pytest.mark.parametrize(
    ("said", "why"),
    [
        ("", "API server"),
        (kubelets(**{**PLANES, "cp_2": (90, "True")}), "heartbeat.*cp-2"),  # restored nodes show as Ready
        (kubelets(**{**PLANES, "cp_2": (3, "False")}), "cp-2.*no network"),
        (kubelets(cp_1=(3, "True"), cp_2=(3, "True")), "cp-3.*Node"),
    ],
)
def test_control_plane_nodes_must_be_ready_and_send_heartbeats(desk, said, why):
    work = waited(desk, said)

    for decision in (work.decide("rebuild.nodes", "cp-1"), work.apply("rebuild.nodes", "cp-1")):
        assert (type(decision), decision.again) == (Needed, True)
        assert re.search(why, decision.why)


def test_unreachable_machine_is_left_out_of_the_progress(desk):
    work = Work(desk)
    desk.world.machines["cp-1"].changes = {"name": "x"}
    plan = replace(work.plan)
    desk.world.ask = lambda node, query, *words: "" if node == "cp-1" else answer(name=node)

    assert len(rebuilds.describe_progress(desk.app, plan)) == 2
