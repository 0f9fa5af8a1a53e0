"""Preparing a restore: the snapshot's origin, the refusals, the confirmation, and the warnings."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestrator.cluster.connection import ConnectionSettings, DryRun
from orchestrator.cluster.inventory import node_at, save_nodes
from orchestrator.commands.etcd.restore import command as restores
from orchestrator.commands.etcd.restore import plan as planner
from orchestrator.commands.etcd.restore.options import RestoreOptions
from orchestrator.commands.etcd.restore.plan import LARGE_REVISION_BUMP
from orchestrator.commands.etcd.restore.revision import MARGIN
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.errors import ApiUnreachable, BadUsage, HostUnreachable, Locked, Refused
from orchestrator.maintenance.backups.format.snapshot import Peer, examine
from orchestrator.maintenance.backups.repository import Repository, default_directory
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.records import Part, Record
from orchestrator.maintenance.etcd.hosts import parse_host
from orchestrator.maintenance.etcd.queries import ETCD_HOST, RESTORE_TOOL
from orchestrator.maintenance.kubeadm.components.static_pod_steps import STATIC_POD_FACTS
from tests.fakes import boltfiles
from tests.fakes.application import SiteApps
from tests.fakes.boltfiles import field
from tests.fakes.refusals import blocking_checks, unwrapped
from tests.fakes.site import FakeSite, FakeSiteView
from tests.fakes.site_answers import without_restore_tool
from tests.fakes.terminal import on_terminal
from tests.fakes.time import FakeClock

NAME = "prod-20261124T010203Z-r5"
OURS = {f"cp-{n}": f"https://198.18.0.{10 + n}:2380" for n in (1, 2, 3)}


class Telling(FakeSiteView):
    """A reader whose hosts report something else: `told` maps a node to pairs of old and new text."""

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
    """An operator, three control plane nodes, and a snapshot with its record."""

    def __init__(self, root):
        self.site = FakeSite(FakeClock(), root / "kept", planes=3, workers=1)
        self.reader = Telling(self.site)
        self.said, self.held = [], None
        self.file = root / f"{NAME}.db"
        self.app = SimpleNamespace(
            settings=ConnectionSettings(dry_run=DryRun.CLIENT), read_client=self.reader, reader=self.reader,
            machines=self.reader.machines, use_offline_session=lambda _: None,
            clock=self.site.clock, check_not_locked=self.check_not_locked,
            session=SimpleNamespace(server="", ca_sha256="", choice=None),
        )  # fmt: skip
        self.store()

    def check_not_locked(self):
        if self.held:
            raise self.held

    def store(self, members=OURS, *, storage="3.6.0", recorded=True, objects=(), **record):
        """Write the snapshot with these members, and its record."""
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
            "ca_sha256": self.site.ca_sha256, "node": "cp-1", "etcd": "3.6.8", "storage": storage,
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
        """Stop a component on these hosts, permanently."""
        for name in names or OURS:
            self.site.machines[name].gone((of,), 0.0, 1e9)

    def api_down(self):
        self.stop(of="kube-apiserver")

    def tell(self, node, before, after):
        self.reader.told.setdefault(node, []).append((before, after))

    def prepare(self, **wish):
        library = Repository(self.app, (), expects_checksum_trailer=wish.pop("trailer", True))
        wish = RestoreOptions(str(self.file), **wish)
        return restores.prepare(self.app, library, wish, self.said.append, drill=False)

    def refuses(self, kind=Refused, **wish):
        """Return the error, and check that nothing changed on the hosts or on this machine."""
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


# ---- the plan ---------------------------------------------------------------------------------------------------


def test_a_snapshot_of_this_cluster_is_restored_on_all_control_plane_nodes(desk):
    found = desk.prepare()

    assert found.plan.nodes() == ("cp-1", "cp-2", "cp-3")
    assert staged(found).initial_cluster == ",".join(f"{name}={url}" for name, url in OURS.items())


def test_revision_is_raised_above_the_live_one_if_every_member_reports_it(desk):
    desk.site.revision = 5000

    found = desk.prepare()

    assert staged(found).bump == 5000 - examine(desk.file).revision + MARGIN
    assert step(found, "restore.quorum").params.revision == 5000 + MARGIN


def test_revision_is_raised_by_a_constant_if_a_member_does_not_respond(desk):
    desk.site.revision = 5000
    desk.stop("cp-3")

    assert (
        staged(desk.prepare(accept=("one-member-lost",))).bump
        == 5000 - examine(desk.file).revision + LARGE_REVISION_BUMP
    )


def test_revision_of_an_etcd_that_lost_its_data_is_not_trusted(desk):
    desk.site.revision = 2

    assert staged(desk.prepare()).bump == LARGE_REVISION_BUMP


def test_second_restore_without_etcd_ends_above_the_first(desk):
    desk.app.session = SimpleNamespace(server="https://198.18.0.1:6443", ca_sha256="", choice=None)
    desk.stop()
    first = desk.prepare()
    meta = {"server": desk.app.session.server, runs.HOSTS: {"cp-1": ("198.18.0.11", "")}}
    Journal.create(runs.directory(first.name), first.name, first.plan, meta=meta, wall=desk.site.clock.wall).close()

    assert staged(desk.prepare()).bump == 2 * LARGE_REVISION_BUMP


@pytest.mark.parametrize("alarm", [1, 2])  # NOSPACE, CORRUPT
def test_current_state_is_backed_up_despite_an_alarm(desk, alarm):
    desk.site.alarms = [{"memberID": 1, "alarm": alarm}]

    found = desk.prepare()

    assert step(found, "etcd.snapshot").params.reason == "pre-restore"
    assert not [text for text in found.warnings if "backed up" in text]


def test_backup_avoids_the_member_with_the_corrupt_alarm(desk):
    status = parse_host("cp-1", desk.reader.ask("cp-1", ETCD_HOST)).status
    desk.site.alarms = [{"memberID": status.id, "alarm": 2}]
    desk.tell("cp-1", '"raftIndex"', f'"errors": ["memberID:{status.id} alarm:CORRUPT "], "raftIndex"')

    assert step(desk.prepare(), "etcd.snapshot").node == "cp-2"


# ---- the snapshot's origin --------------------------------------------------------------------------------------

THEIRS = {"etcd-a": "https://203.0.113.1:2380", "etcd-b": "https://203.0.113.2:2380"}


@pytest.mark.parametrize("recorded", [True, False])
def test_snapshot_without_a_common_member_belongs_to_another_cluster(desk, recorded):
    desk.store(THEIRS, recorded=recorded)

    err = desk.refuses()

    assert "etcd-a (https://203.0.113.1:2380)" in str(err)
    assert "cp-1 (https://198.18.0.11:2380)" in str(err)
    assert err.with_flags == ("--accept OtherCluster",)


@pytest.mark.parametrize(
    "members",
    [
        {"cp-1": "https://203.0.113.1:2380", **THEIRS},  # its address was changed since
        {"old": OURS["cp-2"], **THEIRS},  # its name was
    ],
)
def test_one_common_name_or_address_is_enough(desk, members):
    desk.store(members)

    assert desk.prepare().plan.waves


def test_skipped_node_counts_as_a_common_member(desk):
    desk.store({"cp-3": "https://203.0.113.9:2380"})
    desk.site.machines["cp-3"].cut = True
    desk.stop("cp-2")

    assert desk.prepare(skipped_nodes=("cp-3",)).plan.nodes() == ("cp-1", "cp-2")


def test_snapshot_without_members_gets_a_warning(desk):
    desk.store({}, recorded=False)

    assert any("it may belong to any cluster" in text for text in desk.prepare().warnings)


def test_snapshot_without_a_record_is_recognized_by_its_members(desk):
    desk.store(recorded=False)

    said = desk.prepare().warnings

    assert [text for text in said if "no record" in text and "members" in text and "addresses" not in text]


def test_matching_names_with_different_addresses_get_a_warning(desk):
    desk.store({"cp-1": "https://203.0.113.1:2380"}, recorded=False)

    [said] = [text for text in desk.prepare().warnings if "record" in text]

    assert "different addresses" in said


def test_snapshot_with_a_different_ca_belongs_to_another_cluster(desk):
    desk.store(THEIRS, ca_sha256="f" * 64)

    err = desk.refuses()

    assert "CA is ffff" in str(err)
    assert err.with_flags == ("--accept OtherCluster",)


@pytest.mark.parametrize("name", ["OtherCluster", "other-cluster"])
def test_snapshot_of_another_cluster_is_restored_if_accepted(desk, name):
    desk.store(THEIRS, ca_sha256="f" * 64)

    assert desk.prepare(accept=(name,)).plan.waves


@pytest.mark.parametrize("recorded", [True, False])
def test_name_to_type_is_that_of_the_running_cluster(desk, recorded):
    desk.store(recorded=recorded, cluster="elsewhere")
    desk.reader.named = "here"

    assert staged(desk.prepare()).cluster_name == "here"


def test_name_to_type_is_the_context_as_in_other_commands(desk):
    desk.app.session.choice = SimpleNamespace(context="kind-prod")

    assert staged(desk.prepare()).cluster_name == "kind-prod"


def test_name_to_type_comes_from_the_record_while_the_api_is_down(desk):
    desk.api_down()

    assert staged(desk.prepare()).cluster_name == "prod"


# ---- versions ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("down", [False, True])
def test_snapshot_of_a_newer_etcd_is_refused(desk, down):
    desk.store(storage="3.7.0")
    if down:
        desk.stop()

    err = desk.refuses()

    assert "NewerSnapshot (cp-1, cp-2, cp-3)" in str(err)
    assert "3.7.0" in str(err)
    assert "upgrade" in str(err)


@pytest.mark.parametrize("storage", ["3.6.0", "3.5.0", ""])
def test_snapshot_of_an_older_etcd_is_accepted(desk, storage):
    desk.store(storage=storage)

    assert desk.prepare().plan.waves


@pytest.mark.parametrize("version", ["v1.34.1", "v1.37.0"])
@pytest.mark.parametrize("away", [False, True])
def test_snapshot_of_another_minor_version_gets_a_warning(desk, version, away):
    desk.store(kubernetes=version)
    if away:
        desk.api_down()

    [said] = [text for text in desk.prepare().warnings if "Kubernetes" in text]

    assert all(word in said for word in (version, "cp-1", "v1.36.3"))


@pytest.mark.parametrize("record", [{"kubernetes": "v1.36.9"}, {"kubernetes": ""}, {"recorded": False}])
def test_other_patch_version_or_unknown_version_gets_no_warning(desk, record):
    desk.store(**record)

    assert not [text for text in desk.prepare().warnings if "Kubernetes" in text]


# ---- hosts ------------------------------------------------------------------------------------------------------


def test_missing_etcd_is_refused_with_the_manual_procedure(desk):
    desk.site.machines["cp-2"].manifests.pop("etcd")
    desk.site.machines["cp-2"].components.pop("etcd")

    err = desk.refuses()

    assert "(cp-2): etcd" in str(err)
    assert "etcdutl snapshot restore" in str(err)


def test_separate_wal_directory_is_refused(desk):
    desk.tell("cp-3", "wal-dir=", "wal-dir=/wal")

    err = desk.refuses()

    assert "--wal-dir /wal" in str(err)
    assert "etcdutl snapshot restore" in str(err)


@pytest.mark.parametrize("etcd_runs", [True, False])
def test_missing_etcdutl_is_refused_with_an_image_to_pull(desk, etcd_runs):
    desk.site.machines["cp-1"].answers[RESTORE_TOOL] = lambda: without_restore_tool("3.6.4-0")
    if not etcd_runs:
        desk.stop()

    err = desk.refuses()

    assert all(word in str(err) for word in ("cp-1", "etcdutl", "registry.k8s.io/etcd:3.6.4-0"))
    assert "ctr -n k8s.io images pull registry.k8s.io/etcd:3.6.5-0\n" in str(err)


def test_stopped_etcd_without_containerd_is_refused_with_the_binaries_to_copy(desk):
    answer = without_restore_tool("3.5.21-0", ctr=False, missing=["etcd"])
    desk.site.machines["cp-1"].answers[RESTORE_TOOL] = lambda: answer
    desk.stop()

    err = desk.refuses()

    assert all(word in str(err) for word in ("etcdctl", "etcd-v3.5.21-linux-*.tar.gz", "/usr/local/bin", "cp-1"))


def test_moved_manifest_is_collected_before_anything_else_changes(desk):
    desk.tell("cp-2", "@@end", "@@absent kube-apiserver\n abc  /root/kube-apiserver.yaml\n@@end")

    prepared = desk.prepare()

    first = next(s for s in prepared.plan.steps() if s.action.startswith("restore."))
    assert (first.node, first.params.manifests) == ("cp-2", (("kube-apiserver", "abc", "/root/kube-apiserver.yaml"),))
    assert any("/root/kube-apiserver.yaml" in warning for warning in prepared.warnings)


def test_missing_manifest_is_refused_by_name(desk):
    desk.tell("cp-2", "@@end", "@@absent kube-apiserver\n@@end")

    assert "(cp-2): kube-apiserver.yaml" in str(desk.refuses())


def test_run_has_the_id_that_the_old_data_carries(desk):
    prepared = desk.prepare()

    assert runs.id_for(prepared.plan, 0.0) == staged(prepared).plan
    assert runs.id_for(planner.cleanup("run", prepared.plan), 0.0).startswith("cleanup-")


def test_unreachable_node_is_refused_unless_it_is_skipped(desk):
    desk.stop("cp-2")
    desk.site.machines["cp-3"].cut = True

    err = desk.refuses(HostUnreachable)

    assert "cp-3" in str(err)
    assert "--skip-node cp-3" in err.remedy
    assert desk.prepare(skipped_nodes=("cp-3",)).plan.nodes() == ("cp-1", "cp-2")


def test_only_control_plane_nodes_can_be_skipped(desk):
    err = desk.refuses(BadUsage, skipped_nodes=("node-1",))

    assert '--skip-node "node-1"' in str(err)
    assert "cp-1, cp-2, cp-3" in err.remedy


def test_skipping_every_control_plane_node_is_refused(desk):
    err = desk.refuses(skipped_nodes=tuple(OURS))

    assert "--onto" in err.remedy


# ---- whether it is needed ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("dead", [(), ("cp-3",)])
def test_single_lost_member_should_be_replaced_instead(desk, dead):
    desk.stop("cp-3")

    err = desk.refuses(skipped_nodes=dead)

    assert "2 of 3" in str(err)
    assert "orchestrator etcd replace-member cp-3" in str(err)
    assert err.with_flags == ("--accept OneMemberLost",)
    assert desk.prepare(skipped_nodes=dead, accept=("one-member-lost",)).plan.waves


# ---- other runs -------------------------------------------------------------------------------------------------


def test_lock_of_another_run_blocks_the_restore(desk):
    desk.held = Locked("bo holds the cluster with run upgrade-1", remedy="wait for it")

    assert desk.refuses(Locked) is desk.held


def test_lock_is_not_checked_while_the_api_is_down(desk):
    desk.held = ApiUnreachable("no answer", remedy="wait")

    assert desk.prepare().plan.waves
    desk.held = Locked("bo holds the cluster", remedy="wait for it")
    desk.api_down()
    assert desk.prepare().plan.waves


# ---- the API is down --------------------------------------------------------------------------------------------


def test_file_without_a_record_needs_the_api_or_a_saved_node_list(desk):
    desk.store(recorded=False)
    desk.api_down()

    assert "NODE:/PATH" in desk.refuses(ApiUnreachable).remedy


def save_node_list(desk, *names):
    desk.app.session = SimpleNamespace(server="https://198.18.0.1:6443", ca_sha256="", choice=None)
    save_nodes(desk.app.session, [node_at(name, name, control_plane=True) for name in names])


def test_snapshot_does_not_choose_the_hosts_of_another_cluster_while_the_api_is_down(desk):
    desk.app.session = SimpleNamespace(server="https://198.18.9.1:6443", ca_sha256="the CA of staging", choice=None)
    desk.api_down()

    assert desk.refuses().with_flags == ("--accept OtherCluster",)
    assert desk.prepare(accept=("other-cluster",)).plan.nodes() == tuple(OURS)


def test_saved_hosts_are_restored_although_the_kubeconfig_has_the_ca_of_a_proxy(desk):
    desk.app.session = SimpleNamespace(server="https://198.18.9.1:443", ca_sha256="the CA of a proxy", choice=None)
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

    refusal = str(desk.refuses())

    assert blocking_checks(refusal) == {"UnknownHost"}
    assert "--skip-node cp-3" in refusal


def later(desk):
    """Take the snapshot before cp-3 joined. Only its own manifest and a later one list it."""
    desk.store({name: OURS[name] for name in ("cp-1", "cp-2")})
    desk.tell("cp-2", "cp-2=https://198.18.0.12:2380", f"cp-2=https://198.18.0.12:2380,cp-3={OURS['cp-3']}")


def test_member_that_joined_after_the_snapshot_is_refused_while_the_api_is_down(desk):
    later(desk)
    desk.stop()
    desk.api_down()

    err = desk.refuses()

    assert "cp-3 (https://198.18.0.13:2380)" in unwrapped(str(err))
    assert blocking_checks(str(err)) == {"UnknownHost"}
    assert "--skip-node cp-3" in str(err)
    assert '--skip-node "cp-7"' in str(desk.refuses(BadUsage, skipped_nodes=("cp-3", "cp-7")))
    assert desk.prepare(skipped_nodes=("cp-3",)).plan.nodes() == ("cp-1", "cp-2")


def test_member_that_joined_after_the_snapshot_is_found_through_the_api(desk):
    later(desk)

    assert desk.prepare().plan.nodes() == ("cp-1", "cp-2", "cp-3")


# ---- the command line -------------------------------------------------------------------------------------------


def command_line(desk, *words):
    """Run `etcd restore` as a dry run."""
    apps = SiteApps(desk.site)
    return on_terminal("etcd", "restore", desk.file, *words, "--dry-run", make_app=apps)


@pytest.mark.parametrize("flag", ["--skip-node", "--dead"])
def test_skipped_node_reaches_the_checks_under_both_names(desk, kubeconfig, flag):
    session = command_line(desk, flag, "node-1")

    assert session.code == BadUsage.exit_code
    assert '--skip-node "node-1"' in session.text


def test_refusal_of_a_restore_that_is_not_needed(desk, kubeconfig, monkeypatch, screen):
    monkeypatch.chdir(desk.file.parent)
    desk.stop("cp-3")

    session = on_terminal("etcd", "restore", desk.file.name, make_app=SiteApps(desk.site))

    assert (session.code, session.text) == (Refused.exit_code, screen)


def test_declined_restore_shows_the_summary_and_leaves_no_staged_file(desk, kubeconfig, monkeypatch, screen):
    monkeypatch.chdir(desk.file.parent)
    desk.store(at=desk.site.clock.wall() - 3 * 3600)
    for name in OURS:
        desk.site.machines[name].answers[STATIC_POD_FACTS] = lambda: "@@has_member_dir\n@@end\n"
    apps = SiteApps(desk.site, asks=True)

    session = on_terminal("etcd", "restore", desk.file.name, make_app=apps, typed="no\n")

    assert (session.code, apps[0].plan) == (Refused.exit_code, None)
    assert session.text == screen
    assert not list(Path(default_directory(), "staging").glob("*"))


def test_confirmation_of_a_restore(desk, screen):
    desk.store(at=desk.site.clock.wall() - 3 * 3600)
    desk.stop("cp-3")

    assert desk.prepare(accept=("OneMemberLost",)).summary_for("prod") == screen


def lease(renewed_at):
    spec = field(1, b"holder") + field(4, field(1, renewed_at))
    return b"k8s\x00" + field(1, field(2, b"Lease")) + field(2, field(1, field(1, b"a")) + field(2, spec))


@pytest.mark.parametrize(
    ("values", "taken"),
    [
        ([lease(1_900_000_000), lease(1_794_990_000)], "2026-11-18 08:20 UTC"),
        ([lease(1_794_990_000), b"k8s:enc:aescbc:v1:k1:x", b"k8s\x00\x12\x7f", lease(0)], "2026-11-18 08:20 UTC"),
        ([lease(2**62)], "unknown"),
        ([], "unknown"),
    ],
)
def test_time_of_a_file_without_a_record_is_that_of_the_last_renewed_lease(desk, values, taken):
    leases = [(b"/registry/leases/kube-node-lease/n%d" % number, value) for number, value in enumerate(values)]
    desk.store(recorded=False, objects=leases)

    assert taken in desk.prepare(accept=("UndecryptableData",)).summary
