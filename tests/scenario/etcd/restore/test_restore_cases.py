"""The use case of a restore: which cluster it is, what forbids it, by what it is confirmed, and what is warned of."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestrator.cluster.connection import ConnectionSettings, DryRun
from orchestrator.cluster.inventory import node_at, save_nodes
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.errors import ApiUnreachable, BadUsage, HostUnreachable, Locked, Refused
from orchestrator.etcd.backup import records
from orchestrator.etcd.backup.records import Part, Peer, Record
from orchestrator.etcd.backup.repository import Repository, default_directory
from orchestrator.etcd.backup.snapshot.snapshot import examine
from orchestrator.etcd.hosts import parse_host
from orchestrator.etcd.queries import ETCD_HOST, RESTORE_TOOL
from orchestrator.etcd.restore import command as restores
from orchestrator.etcd.restore import plan as planner
from orchestrator.etcd.restore.command import MARGIN, RestoreOptions
from orchestrator.etcd.restore.plan import RAISED
from tests.fakes import boltfiles
from tests.fakes.site import FakeSite, FakeSiteView
from tests.fakes.site_answers import without_restore_tool
from tests.fakes.time import FakeClock

NAME = "prod-20261124T010203Z-r5"
OURS = {f"cp-{n}": f"https://198.18.0.{10 + n}:2380" for n in (1, 2, 3)}


class Telling(FakeSiteView):
    """A view of hosts that tell otherwise: `told` gives, for a node, pairs of what is replaced by what."""

    def __init__(self, site):
        super().__init__(site)
        self.told = {}
        self.named = ""

    def ask(self, node, query, *words):
        answer = super().ask(node, query, *words)
        for before, after in self.told.get(node, ()) if query is ETCD_HOST else ():
            assert before in answer
            answer = answer.replace(before, after)
        return answer

    def kubeadm_configuration(self):
        found = super().kubeadm_configuration()
        return f"{found}clusterName: {self.named}\n" if self.named else found


class Desk:
    """An operator, three control planes, and a snapshot with its record."""

    def __init__(self, root):
        self.site = FakeSite(FakeClock(), root / "kept", planes=3, workers=1)
        self.reader = Telling(self.site)
        self.said, self.held = [], None
        self.file = root / f"{NAME}.db"
        self.app = SimpleNamespace(
            settings=ConnectionSettings(dry_run=DryRun.CLIENT), read_only=self.reader, reader=self.reader,
            machines=self.reader.machines, use_offline_session=lambda _: None,
            clock=self.site.clock, check_not_locked=self.check_not_locked,
            session=SimpleNamespace(server="", authority=""),
        )  # fmt: skip
        self.store()

    def check_not_locked(self):
        if self.held:
            raise self.held

    def store(self, members=OURS, *, storage="3.6.0", recorded=True, objects=(), **record):
        """The snapshot anew, with these members; and its record."""
        keys = boltfiles.Keys()
        for number in range(4):
            keys.put(b"/registry/pods/default/%d" % number)
        for key, value in objects:
            keys.put(key, value)
        listed = [
            (b"%x" % number, json.dumps({"id": number, "name": name, "peerURLs": [url]}).encode())
            for number, (name, url) in enumerate(members.items(), 1)
        ]
        meta = [(b"storageVersion", storage.encode())] if storage else []
        self.file.write_bytes(boltfiles.snapshot(keys.pairs, members=listed, meta=meta))
        found = examine(self.file)
        size, sha256 = found.size_bytes, found.sha256
        told = {
            "name": NAME, "at": 1.0, "reason": "manual", "cluster": "prod", "cluster_id": "1",
            "authority": self.site.authority, "node": "cp-1", "etcd": "3.6.8", "storage": storage,
            "kubernetes": "v1.36.3", "revision": found.revision, "keys": found.keys, "size_bytes": size,
            "sha256": sha256, "data": Part(file=self.file.name, size_bytes=size, sha256=sha256),
            "members": tuple(
                Peer(id=f"{number:x}", name=name, peer_urls=(members[name],)) for number, name in enumerate(members, 1)
            ),
        }  # fmt: skip
        beside = self.file.with_suffix(".json")
        beside.unlink(missing_ok=True)
        if recorded:
            beside.write_bytes(records.encode(Record(**{**told, **record})))

    def stop(self, *names, of="etcd"):
        """These do not run any more on those hosts, nor come back."""
        for name in names or OURS:
            self.site.machines[name].gone((of,), 0.0, 1e9)

    def api_down(self):
        self.stop(of="kube-apiserver")

    def tell(self, node, before, after):
        self.reader.told.setdefault(node, []).append((before, after))

    def prepare(self, **wish):
        library = Repository(self.app, (), trailer=wish.pop("trailer", True))
        wish = RestoreOptions(str(self.file), **wish)
        return restores.prepare(self.app, library, wish, self.said.append, rehearse=False)

    def refuses(self, kind=Refused, **wish):
        """How it is refused; nothing is changed, neither there nor here."""
        before = self.site.standing()
        with pytest.raises(kind) as caught:
            self.prepare(**wish)
        assert self.site.standing() == before
        assert not list(Path(default_directory(), "staging").glob("*"))
        return caught.value


@pytest.fixture
def desk(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "kept").mkdir()
    return Desk(tmp_path)


def step(found, action):
    return next(s for s in found.plan.steps() if s.action == action)


def staged(found):
    return step(found, "restore.stage").params


# ---- what it takes ----------------------------------------------------------------------------------------------


def test_a_snapshot_of_this_cluster_is_restored_on_all_control_planes(desk):
    found = desk.prepare()

    assert found.plan.nodes() == ("cp-1", "cp-2", "cp-3")
    assert staged(found).cluster == ",".join(f"{name}={url}" for name, url in OURS.items())


def test_the_revision_is_raised_above_the_live_one_where_every_member_tells_it(desk):
    desk.site.revision = 5000

    found = desk.prepare()

    assert staged(found).bump == 5000 - examine(desk.file).revision + MARGIN
    assert step(found, "restore.quorum").params.revision == 5000 + MARGIN


def test_the_revision_is_raised_by_a_constant_where_one_member_does_not_tell(desk):
    desk.site.revision = 5000
    desk.stop("cp-3")

    assert staged(desk.prepare(accept=("one-member-lost",))).bump == 5000 - examine(desk.file).revision + RAISED


def test_revision_of_an_etcd_that_lost_its_data_is_not_trusted(desk):
    desk.site.revision = 2

    assert staged(desk.prepare()).bump == RAISED


def test_second_restore_without_etcd_ends_above_the_first(desk):
    desk.app.session = SimpleNamespace(server="https://198.18.0.1:6443", authority="")
    desk.stop()
    first = desk.prepare()
    meta = {"server": desk.app.session.server, runs.HOSTS: {"cp-1": ("198.18.0.11", "")}}
    Journal.create(runs.directory(first.name), first.name, first.plan, meta=meta, wall=desk.site.clock.wall).close()

    assert staged(desk.prepare()).bump == 2 * RAISED


@pytest.mark.parametrize("alarm", [1, 2])  # NOSPACE, CORRUPT
def test_the_present_state_is_kept_first_although_an_alarm_is_raised(desk, alarm):
    desk.site.alarms = [{"memberID": 1, "alarm": alarm}]

    found = desk.prepare()

    assert step(found, "etcd.snapshot").params.reason == "pre-restore"
    assert not [text for text in found.warnings if "present state cannot be kept" in text]


def test_with_the_alarm_corrupt_the_present_state_is_that_of_a_member_with_the_others_data(desk):
    status = parse_host("cp-1", desk.reader.ask("cp-1", ETCD_HOST)).status
    desk.site.alarms = [{"memberID": status.id, "alarm": 2}]
    desk.tell("cp-1", '"raftIndex"', f'"errors": ["memberID:{status.id} alarm:CORRUPT "], "raftIndex"')

    assert step(desk.prepare(), "etcd.snapshot").node == "cp-2"


# ---- whose it is ------------------------------------------------------------------------------------------------

THEIRS = {"etcd-a": "https://203.0.113.1:2380", "etcd-b": "https://203.0.113.2:2380"}


@pytest.mark.parametrize("recorded", [True, False])
def test_a_snapshot_none_of_whose_members_is_here_is_another_cluster_s(desk, recorded):
    desk.store(THEIRS, recorded=recorded)

    err = desk.refuses()

    assert "the snapshot is of another cluster: its members are etcd-a (https://203.0.113.1:2380), etcd-b" in str(err)
    assert "those here cp-1 (https://198.18.0.11:2380), cp-2" in str(err)
    assert "--accept other-cluster" in err.remedy


@pytest.mark.parametrize(
    "members",
    [
        {"cp-1": "https://203.0.113.1:2380", **THEIRS},  # its address was changed since
        {"old": OURS["cp-2"], **THEIRS},  # its name was
    ],
)
def test_one_taken_before_control_planes_were_replaced_shares_a_member(desk, members):
    desk.store(members)

    assert desk.prepare().plan.waves


def test_one_whose_members_that_are_left_are_dead_is_this_cluster_s(desk):
    desk.store({"cp-3": "https://203.0.113.9:2380"})
    desk.site.machines["cp-3"].cut = True
    desk.stop("cp-2")

    assert desk.prepare(dead=("cp-3",)).plan.nodes() == ("cp-1", "cp-2")


def test_one_that_tells_no_members_is_warned_of(desk):
    desk.store({}, recorded=False)

    assert any("it may belong to any cluster" in text for text in desk.prepare().warnings)


def test_without_a_record_its_members_say_whose_it_is(desk):
    desk.store(recorded=False)

    said = desk.prepare().warnings

    assert "the file has no record next to it: only its members show that it belongs to this cluster" in said


def test_names_alone_are_those_of_many_clusters(desk):
    desk.store({"cp-1": "https://203.0.113.1:2380"}, recorded=False)

    [said] = [text for text in desk.prepare().warnings if "record" in text]

    assert "different addresses" in said


def test_another_authority_is_another_cluster_s(desk):
    desk.store(THEIRS, authority="f" * 64)

    err = desk.refuses()

    assert "the snapshot is of another cluster: its CA is ffff" in str(err)
    assert "--accept other-cluster" in err.remedy


def test_another_cluster_s_is_restored_where_that_is_said(desk):
    desk.store(THEIRS, authority="f" * 64)

    assert desk.prepare(accept=("other-cluster",)).plan.waves


@pytest.mark.parametrize("recorded", [True, False])
def test_the_name_to_type_is_that_of_the_cluster_that_is_there(desk, recorded):
    desk.store(recorded=recorded, cluster="elsewhere")
    desk.reader.named = "here"

    assert staged(desk.prepare()).cluster_name == "here"


def test_with_the_api_away_it_is_that_of_the_record(desk):
    desk.api_down()

    assert staged(desk.prepare()).cluster_name == "prod"


# ---- versions ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("down", [False, True])
def test_data_of_a_later_etcd_are_not_given_to_an_earlier_one(desk, down):
    desk.store(storage="3.7.0")
    if down:
        desk.stop()

    err = desk.refuses()

    assert "cp-1: etcd v3.6." in str(err)
    assert "cannot read data of 3.7.0" in str(err)
    assert "upgrade the control planes first" in err.remedy


@pytest.mark.parametrize("storage", ["3.6.0", "3.5.0", ""])
def test_data_of_an_earlier_etcd_are_read(desk, storage):
    desk.store(storage=storage)

    assert desk.prepare().plan.waves


@pytest.mark.parametrize(
    ("version", "says"),
    [
        ("v1.34.1", "cannot read objects in API versions that v1.36.3 does not know any more"),
        ("v1.37.0", "cannot read objects in API versions that v1.36.3 does not know yet"),
    ],
)
@pytest.mark.parametrize("away", [False, True])
def test_a_snapshot_of_another_minor_is_warned_of(desk, version, says, away):
    desk.store(kubernetes=version)
    if away:
        desk.api_down()

    [said] = [text for text in desk.prepare().warnings if "Kubernetes" in text]

    assert f"the snapshot is of Kubernetes {version}, the API server of cp-1 is v1.36.3" in said
    assert says in said


@pytest.mark.parametrize("record", [{"kubernetes": "v1.36.9"}, {"kubernetes": ""}, {"recorded": False}])
def test_another_patch_or_none_known_is_nothing_to_warn_of(desk, record):
    desk.store(**record)

    assert not [text for text in desk.prepare().warnings if "Kubernetes" in text]


# ---- hosts ------------------------------------------------------------------------------------------------------


def test_an_etcd_that_is_no_static_pod_is_restored_by_hand(desk):
    desk.site.machines["cp-2"].manifests.pop("etcd")
    desk.site.machines["cp-2"].components.pop("etcd")

    err = desk.refuses()

    assert "cp-2: etcd is no static pod there (there is none)" in str(err)
    assert "etcdutl snapshot restore" in err.remedy


def test_a_log_that_is_kept_apart_is_left_alone(desk):
    desk.tell("cp-3", "wal-dir=", "wal-dir=/wal")

    err = desk.refuses()

    assert "cp-3: etcd has a separate --wal-dir /wal" in str(err)
    assert err.remedy == "restore it by hand"


@pytest.mark.parametrize("etcd_runs", [True, False])
def test_missing_etcdutl_is_refused_with_an_image_to_pull(desk, etcd_runs):
    desk.site.machines["cp-1"].answers[RESTORE_TOOL] = lambda: without_restore_tool("3.6.4-0")
    if not etcd_runs:
        desk.stop()

    err = desk.refuses()

    assert "cp-1 has no etcdutl for registry.k8s.io/etcd:3.6.4-0" in str(err)
    assert "on cp-1, run: ctr -n k8s.io images pull registry.k8s.io/etcd:3.6.5-0\n" in err.remedy


def test_stopped_etcd_without_containerd_is_refused_with_the_binaries_to_copy(desk):
    answer = without_restore_tool("3.5.21-0", ctr=False, missing=["etcd"])
    desk.site.machines["cp-1"].answers[RESTORE_TOOL] = lambda: answer
    desk.stop()

    err = desk.refuses()

    assert err.remedy == "copy etcd, etcdctl and etcdutl from etcd-v3.5.21-linux-*.tar.gz to /usr/local/bin on cp-1"


def test_moved_manifest_is_collected_before_anything_else_changes(desk):
    desk.tell("cp-2", "@@end", "@@absent kube-apiserver\n abc  /root/kube-apiserver.yaml\n@@end")

    prepared = desk.prepare()

    first = next(s for s in prepared.plan.steps() if s.action.startswith("restore."))
    assert (first.node, first.params.manifests) == ("cp-2", (("kube-apiserver", "abc", "/root/kube-apiserver.yaml"),))
    assert any("/root/kube-apiserver.yaml" in warning for warning in prepared.warnings)


def test_missing_manifest_is_refused_by_name(desk):
    desk.tell("cp-2", "@@end", "@@absent kube-apiserver\n@@end")

    assert "cp-2: kube-apiserver.yaml is missing" in str(desk.refuses())


def test_run_has_the_id_that_the_old_data_carries(desk):
    prepared = desk.prepare()

    assert runs.id_for(prepared.plan, 0.0) == staged(prepared).plan
    assert runs.id_for(planner.confirm("run", prepared.plan), 0.0).startswith("confirm-")


def test_a_control_plane_that_cannot_be_reached_is_dead_or_it_is_not(desk):
    desk.stop("cp-2")
    desk.site.machines["cp-3"].cut = True

    err = desk.refuses(HostUnreachable)

    assert "cp-3: no connection" in str(err)
    assert "gone for good: --dead cp-3" in err.remedy
    assert desk.prepare(dead=("cp-3",)).plan.nodes() == ("cp-1", "cp-2")


def test_who_is_no_control_plane_cannot_be_dead(desk):
    err = desk.refuses(BadUsage, dead=("node-1",))

    assert 'invalid --dead "node-1": no such control plane' in str(err)
    assert "cp-1, cp-2, cp-3" in err.remedy


def test_with_every_control_plane_dead_there_is_none_to_restore_on(desk):
    err = desk.refuses(dead=tuple(OURS))

    assert "no control plane is left to restore on" in str(err)


# ---- whether it is needed ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("dead", [(), ("cp-3",)])
def test_while_a_quorum_lives_a_lost_member_is_replaced_and_nothing_taken_back(desk, dead):
    desk.stop("cp-3")

    err = desk.refuses(dead=dead)

    assert "2 of 3 members are healthy, a quorum: only cp-3 is lost" in str(err)
    assert err.remedy.startswith("orchestrator etcd replace-member cp-3")
    assert "--accept one-member-lost" in err.remedy
    assert desk.prepare(dead=dead, accept=("one-member-lost",)).plan.waves


# ---- other runs -------------------------------------------------------------------------------------------------


def test_while_another_run_holds_the_cluster_nothing_is_begun(desk):
    desk.held = Locked("bo holds the cluster with run upgrade-1", remedy="wait for it")

    assert desk.refuses(Locked) is desk.held


def test_who_holds_it_cannot_be_asked_while_the_api_is_away(desk):
    desk.held = ApiUnreachable("no answer", remedy="wait")

    assert desk.prepare().plan.waves
    desk.held = Locked("bo holds the cluster", remedy="wait for it")
    desk.api_down()
    assert desk.prepare().plan.waves


# ---- the API is away --------------------------------------------------------------------------------------------


def test_without_the_api_a_file_without_a_record_tells_no_control_planes(desk):
    desk.store(recorded=False)
    desk.api_down()

    assert "no answer" in str(desk.refuses(ApiUnreachable))


def save_node_list(desk, *names):
    desk.app.session = SimpleNamespace(server="https://198.18.0.1:6443", authority="")
    save_nodes(desk.app.session, [node_at(name, name, control_plane=True) for name in names])


def test_snapshot_does_not_choose_the_hosts_of_another_cluster_while_the_api_is_down(desk):
    desk.app.session = SimpleNamespace(server="https://198.18.9.1:6443", authority="the CA of staging")
    desk.api_down()

    assert "--accept other-cluster" in desk.refuses().remedy
    assert desk.prepare(accept=("other-cluster",)).plan.nodes() == tuple(OURS)


def test_saved_hosts_are_restored_although_the_kubeconfig_has_the_ca_of_a_proxy(desk):
    desk.app.session = SimpleNamespace(server="https://198.18.9.1:443", authority="the CA of a proxy")
    save_nodes(desk.app.session, [node_at(f"cp-{n}", f"198.18.0.{10 + n}", control_plane=True) for n in (1, 2, 3)])
    desk.api_down()

    assert desk.prepare().plan.nodes() == tuple(OURS)


def test_missing_manifest_of_the_scheduler_is_a_warning(desk):
    desk.tell("cp-2", "@@end", "@@absent kube-scheduler\n@@end")

    assert any("cp-2: kube-scheduler.yaml is missing" in warning for warning in desk.prepare().warnings)


def test_file_without_a_record_uses_the_saved_node_list_while_the_api_is_down(desk):
    desk.store(recorded=False)
    save_node_list(desk, *OURS)
    desk.api_down()

    assert desk.prepare().plan.nodes() == tuple(OURS)


@pytest.mark.parametrize("etcd_runs", [True, False])
def test_member_that_the_saved_node_list_lacks_is_refused(desk, etcd_runs):
    desk.store(recorded=False)
    save_node_list(desk, "cp-1", "cp-2")
    desk.api_down()
    if not etcd_runs:
        desk.stop()

    assert "--dead cp-3" in desk.refuses().remedy


def later(desk):
    """The snapshot was taken before cp-3 joined, whose name is in nobody's manifest but its own and a later one's."""
    desk.store({name: OURS[name] for name in ("cp-1", "cp-2")})
    desk.tell("cp-2", "cp-2=https://198.18.0.12:2380", f"cp-2=https://198.18.0.12:2380,cp-3={OURS['cp-3']}")


def test_a_control_plane_that_joined_since_is_named_where_the_api_cannot_tell_of_it(desk):
    later(desk)
    desk.stop()
    desk.api_down()

    err = desk.refuses()

    assert (
        "cp-2: etcd.yaml names the member cp-3 (https://198.18.0.13:2380), which is not in the snapshot's record"
        in str(err)
    )
    assert "--dead cp-3" in err.remedy
    assert 'invalid --dead "cp-7": no such control plane' in str(desk.refuses(BadUsage, dead=("cp-3", "cp-7")))
    assert desk.prepare(dead=("cp-3",)).plan.nodes() == ("cp-1", "cp-2")


def test_where_the_api_answers_it_tells_of_all_of_them(desk):
    later(desk)

    assert desk.prepare().plan.nodes() == ("cp-1", "cp-2", "cp-3")
