"""Backups: the checks before one is taken, finding and verifying snapshots, and metrics."""

import os
import re
import shlex
import shutil
import signal
import tempfile
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec
import pyrage
import pytest

from orchestrator.commands.etcd.backup import monitoring
from orchestrator.commands.etcd.output import table
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Needed, Plan
from orchestrator.engine.stopping import Stop
from orchestrator.errors import (
    ApiForbidden,
    ApiUnauthorized,
    ApiUnreachable,
    BackupError,
    BadUsage,
    CommandFailed,
    HostError,
    HostUnreachable,
    Interrupted,
    Locked,
    Refused,
    SnapshotInvalid,
    StoreError,
)  # fmt: skip
from orchestrator.kube.model import Node
from orchestrator.maintenance.backups import command as backups
from orchestrator.maintenance.backups import repository as library
from orchestrator.maintenance.backups.consistency import hash_findings
from orchestrator.maintenance.backups.max_age import check_age
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.recovery_set import DEFAULT_PKI
from orchestrator.maintenance.backups.store import retention
from orchestrator.maintenance.backups.verify import Copy, verify
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.queries import RESTORE_TOOL
from tests.fakes.crash import Life
from tests.fakes.disk import flip_a_bit, with_flipped_bit
from tests.fakes.lease import FakeLeases
from tests.fakes.metrics_file import read_backups
from tests.fakes.refusals import refused_by
from tests.fakes.site import FakeSiteView
from tests.fakes.site_answers import without_restore_tool
from tests.fakes.site_machines import snapshot_of
from tests.fakes.site_world import SERVER, At, Desk, good
from tests.fakes.steps import KINDS

HOUR_S, DAY_S = 3600.0, 86400.0


@pytest.fixture
def root(tmp_path):
    """Use a memory-backed directory if there is one, because stored files are synced to the disk."""
    memory = Path("/dev/shm")
    if not os.access(memory, os.W_OK):
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(dir=memory) as place:
        yield Path(place)


@pytest.fixture
def desk(root, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(root))
    return Desk(root)


@pytest.fixture
def three(root, monkeypatch):
    """With three control plane nodes; the member on cp-1 is the leader."""
    monkeypatch.setenv("XDG_STATE_HOME", str(root))
    return Desk(root, planes=3, workers=1)


def node_of(plan):
    [node] = plan.nodes()
    return node


# ---- whose member -----------------------------------------------------------------------------------------------


def test_a_snapshot_is_taken_of_a_follower(three):
    assert node_of(three.prepare()) == "cp-2"


def test_leader_is_used_if_it_is_the_only_member(desk):
    assert node_of(desk.prepare()) == "cp-1"


@pytest.mark.parametrize("fault", ["learner", "unhealthy"])
def test_learner_or_unhealthy_member_is_not_used(three, fault):
    three.site.machines["cp-2"].faults["etcd"] = fault

    assert node_of(three.prepare()) == "cp-3"


def test_the_leader_comes_before_a_follower_that_is_unhealthy(three):
    for name in ("cp-2", "cp-3"):
        three.site.machines[name].faults["etcd"] = "unhealthy"

    assert node_of(three.prepare()) == "cp-1"


def test_requested_member_is_used(three):
    assert node_of(three.prepare(node="cp-1")) == "cp-1"


@pytest.mark.parametrize("node", ["node-1", "cp-9", "cp-2"])
def test_requested_node_without_a_healthy_member_is_refused(three, node):
    three.site.machines["cp-2"].faults["etcd"] = "unhealthy"

    with pytest.raises(Refused, match=f"{node} .*healthy") as caught:
        three.prepare(node=node)

    assert caught.value.remedy.endswith(": cp-1, cp-3")


def test_without_any_member_that_is_healthy_it_is_refused_with_the_reasons(desk):
    desk.site.machines["cp-1"].faults["etcd"] = "unhealthy"

    with pytest.raises(Refused, match="https://cp-1:2379"):
        desk.prepare()


def test_members_that_differ_are_refused_by_name(three):
    three.site.machines["cp-3"].faults["etcd"] = "differs"

    with refused_by("DifferentKeys", match=r"revision 4: cp-1 (\w+), cp-2 \1, cp-3 (?!\1)"):
        three.prepare()


def test_requested_member_is_used_although_members_differ(three):
    three.site.machines["cp-3"].faults["etcd"] = "differs"

    assert node_of(three.prepare(node="cp-1")) == "cp-1"


def test_member_without_a_hash_does_not_count_as_different(three):
    three.site.machines["cp-3"].faults["etcd"] = "mute"

    assert node_of(three.prepare()) == "cp-2"


def test_an_external_etcd_is_refused_with_what_to_do_there(desk):
    desk.site.use_external_etcd("https://198.18.9.1:2379")

    with pytest.raises(Refused, match=r"external etcd \(https://198.18.9.1:2379\)") as caught:
        desk.prepare()

    assert "etcdctl snapshot save" in caught.value.remedy


def test_a_share_that_is_down_gets_no_snapshot_until_it_is_back(desk):
    share = Path(desk.url("a"))
    desk.take("a")
    share.rename(share.with_name("away"))

    for _ in range(2):
        with pytest.raises(StoreError, match="no longer exists"):
            desk.take("a")
    assert not share.exists()
    share.with_name("away").rename(share)
    desk.site.revision += 1
    desk.take("a")

    assert len(good(share)) == 2


def test_a_directory_whose_snapshots_were_moved_away_gets_the_next_one(desk):
    desk.take("a")
    for file in Path(desk.url("a")).iterdir():
        file.unlink()
    desk.site.revision += 1

    desk.take("a")

    assert len(good(Path(desk.url("a")))) == 1


URLS = "https://198.18.9.1:2379,https://198.18.9.2:2379"


def test_an_external_etcd_is_backed_up_from_a_control_plane_that_reaches_it(three):
    three.site.use_external_etcd(URLS, clients=("cp-2",))

    run = three.take()

    [held] = three.library().catalogues()[0][0].snapshots
    assert (held.record.run, held.record.node, held.record.etcd) == (run, "cp-2", "3.5.26")
    assert [(m.name, m.client_urls) for m in held.record.members] == [
        ("e1", ("https://198.18.9.1:2379",)), ("e2", ("https://198.18.9.2:2379",)),
    ]  # fmt: skip
    assert good(three.world.destination("a")) == [held.record.name]


def test_space_for_an_external_snapshot_is_checked_on_the_host(three):
    three.site.use_external_etcd(URLS, clients=("cp-2",))
    three.site.machines["cp-2"].free_bytes = 20_480

    with pytest.raises(CommandFailed, match="the snapshot needs 22528"):
        three.take()


@pytest.mark.parametrize(("node", "fault"), [("cp-1", ""), ("", "unhealthy")])
def test_external_etcd_without_a_reachable_healthy_member_is_refused(three, node, fault):
    three.site.use_external_etcd(URLS, clients=("cp-2",))
    three.site.machines["cp-2"].faults["etcd"] = fault

    with pytest.raises(Refused, match=f"external etcd .* from {node or 'a control plane'}"):
        three.prepare(node=node)


def test_external_etcd_with_a_corrupt_member_is_refused(three):
    three.site.use_external_etcd(URLS, clients=("cp-2",))
    three.site.alarms = [{"memberID": 2, "alarm": 2}]

    with pytest.raises(Refused, match="external etcd"):
        three.prepare()


def test_members_on_other_machines_are_shown_with_who_reached_them(three):
    three.site.use_external_etcd(URLS, clients=("cp-2", "cp-3"))

    found = etcds.survey(three.app)

    assert [m.name for m in found.facts.members] == ["e1", "e2"]
    assert f"{URLS} (queried from cp-2)" in " ".join(table(found).split())


def test_a_control_plane_that_is_off_does_not_stop_a_backup(three):
    three.site.machines["cp-3"].power_off()
    three.site.pass_time(60)

    assert node_of(three.prepare()) == "cp-2"


# ---- warnings and refusals before the run -----------------------------------------------------------------------


@pytest.mark.parametrize(
    "asked",
    [{"destinations": ("ftp://host/dir",)}, {"destinations": ("s3://user:secret@bucket/x",)}, {"keep": "dayly=7"}],
)
def test_invalid_options_are_refused_before_any_host_is_contacted(desk, asked):
    with pytest.raises(BadUsage):
        backups.prepare(desk.app, replace(desk.wish(), **asked), desk.said.append)

    assert desk.site.machines["cp-1"].looks.total() == 0


def test_an_alarm_is_reported_and_the_backup_taken(desk):
    desk.site.alarms = [{"memberID": 1, "alarm": 1}]

    desk.prepare()

    [warning] = desk.said
    assert "NOSPACE on member 1" in warning
    assert warning.endswith("orchestrator etcd disarm")


def test_corrupt_member_is_avoided(three):
    three.site.alarms = [{"memberID": 2, "alarm": 2}]
    three.site.machines["cp-2"].faults["etcd"] = "differs"

    assert node_of(three.prepare()) == "cp-3"

    (said,) = three.said
    assert re.search("CORRUPT on member 2.*cp-2", said)
    assert said.endswith("orchestrator etcd replace-member cp-2")


def test_remaining_members_must_have_the_same_keys(three):
    three.site.alarms = [{"memberID": 2, "alarm": 2}]
    three.site.machines["cp-3"].faults["etcd"] = "differs"

    with refused_by("DifferentKeys", match=r"revision 4: cp-1 (\w+), cp-3 (?!\1)"):
        three.prepare()


def test_corrupt_member_does_not_choose_the_revision_to_compare(three):
    three.site.machines["cp-3"].faults["etcd"] = "differs"
    etcd = etcds.survey(three.app)
    statuses = tuple(msgspec.structs.replace(s, revision=1) if s.id == 2 else s for s in etcd.facts.statuses)
    etcd = replace(etcd, facts=replace(etcd.facts, statuses=statuses))

    [finding] = hash_findings(three.app.reader, etcd, corrupt=["cp-2"])

    assert "revision 4" in finding.text


def test_single_corrupt_member_is_refused(desk):
    desk.site.alarms = [{"memberID": 1, "alarm": 2}]

    with pytest.raises(Refused, match=r"healthy: .*CORRUPT"):
        desk.prepare()


@pytest.mark.parametrize(("alarms", "on_a_host"), [([], False), ([1], True), ([2], True)])
def test_while_the_api_takes_no_writes_the_lock_is_on_a_host(three, alarms, on_a_host):
    three.site.alarms = [{"memberID": 2, "alarm": alarm} for alarm in alarms]

    steps = tuple(
        three.prepare(recipients=(str(pyrage.x25519.Identity.generate().to_public()),), with_recovery_set=True).steps()
    )

    assert any(step.params.without_api for step in steps) is on_a_host
    assert {step.params.lock_node for step in steps if getattr(step.params, "lock_node", None)} == (
        {"cp-1"} if on_a_host else set()
    )


def test_lease_of_another_run_is_respected_during_an_alarm(three):
    three.site.alarms = [{"memberID": 2, "alarm": 1}]
    three.held = Locked("ann upgrades", remedy="wait")

    with pytest.raises(Locked, match="ann"):
        three.prepare()


# ---- while the API is down --------------------------------------------------------------------------------------


@pytest.fixture
def away(three):
    """All API servers are down, and an earlier snapshot exists."""
    members = three.peers("cp-1", "cp-2", "cp-3")
    three.world.hold(three.world.destination("a"), HOUR_S, members=members, cluster="prod")
    make = three.site.writer

    def writer(life):  # as of `App`: they share the hosts that were found
        made = make(life)
        made.machines.add_nodes([Node.at(m.name, m.address) for m in three.site.planes()])
        return made

    three.site.writer = writer
    three.app.session.ca_sha256 = three.site.ca_sha256
    three.app.machines = three.app.reader.machines
    for machine in three.site.planes():
        machine.components.pop("kube-apiserver")
    three.world.leases = FakeLeases(three.clock)  # on a host's disk
    three.site.cluster_name = "prod"
    three.said.clear()
    return three


def answers_with(desk, err):
    """The API answers each request with an error. Hosts answer as before."""

    class Failing(FakeSiteView):
        def _asked(self, what, of=""):
            raise err

    desk.app.reader = Failing(desk.site)
    desk.app.machines = desk.app.reader.machines


def test_hosts_come_from_the_last_snapshot_while_the_api_is_down(away):
    run = away.take()

    [[held]] = [c.snapshots for c in backups.result_of_run(away.app, [away.url("a")], run).catalogues]
    assert (held.record.cluster, held.record.node, held.problem) == ("prod", "cp-2", "")
    assert any("API server" in line and "cp-1, cp-2, cp-3" in line for line in away.said)
    steps = tuple(away.world.read(run).plan.with_typed_params(KINDS).steps())
    assert {step.params.lock_node for step in steps if step.params.without_api} == {"cp-1"}


def test_the_lock_is_on_the_first_control_plane_that_is_reached(away):
    away.site.machines["cp-1"].power_off()

    assert {step.params.lock_node for step in away.prepare().steps() if getattr(step.params, "lock_node", None)} == {
        "cp-2"
    }


def test_unknown_cluster_needs_via(away, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "nothing"))

    with pytest.raises(ApiUnreachable) as caught:
        backups.prepare(
            away.app, BackupRequest(destinations=("node:/srv", "/srv/x.db", away.url("empty"))), away.said.append
        )
    assert "orchestrator etcd backup --via HOST" in caught.value.remedy

    assert node_of(away.prepare("empty", node="cp-3")) == "cp-3"


def test_host_of_a_different_cluster_is_skipped(away):
    away.site.machines["cp-2"].ca_sha256 = "0" * 64

    assert node_of(away.prepare()) == "cp-3"

    assert any(line.startswith("cp-2 ") and "CA" in line for line in away.said)


def test_new_ca_on_all_hosts_is_accepted(away):
    away.site.ca_sha256 = "1" * 64

    assert node_of(away.prepare()) == "cp-2"

    assert any("its CA" in line for line in away.said)


def test_the_ca_of_the_kubeconfig_counts_as_well_as_that_of_the_snapshot(away):
    """The CA was replaced on one host, but not yet on the others."""
    members = away.peers("cp-1", "cp-2", "cp-3")
    away.world.hold(away.world.destination("a"), 60.0, members=members, run="backup-0", revision=4)
    meta = {"server": SERVER, runs.HOSTS: {"node-1": ("198.18.0.21", "")}}
    Journal.create(runs.directory("backup-0"), "backup-0", Plan("backup", "", ()), meta=meta).close()
    away.app.session.ca_sha256 = away.site.machines["cp-2"].ca_sha256 = "1" * 64

    assert node_of(away.prepare()) == "cp-2"


def test_scheduled_backup_does_not_hide_expired_credentials(away):
    answers_with(away, ApiUnauthorized("the certificate ended", remedy="a fresh one", status=401))

    with pytest.raises(ApiUnauthorized):
        away.prepare(reason="scheduled")
    away.prepare()
    assert any("kubeconfig" in line for line in away.said)


def test_active_local_run_is_detected_during_an_alarm(three):
    three.site.alarms = [{"memberID": 2, "alarm": 1}]

    with (
        Journal.create(runs.directory("replace-1"), "replace-1", Plan("x", "", ()), meta={"server": SERVER}),
        pytest.raises(Locked, match="replace-1"),
    ):
        three.prepare()


def test_different_ca_on_a_requested_host_is_a_warning(away):
    away.app.session.ca_sha256 = "0" * 64

    assert node_of(away.prepare("empty", node="cp-3")) == "cp-3"

    assert any(line.startswith("cp-3: its CA") for line in away.said)


def test_requested_host_is_queried_along_with_known_ones(away):
    away.world.hold(away.world.destination("a"), 60.0, members=away.peers("cp-1"), cluster="prod", revision=4)

    assert node_of(away.prepare(node="cp-3")) == "cp-3"


def test_hosts_that_cannot_be_reached_are_the_error_and_not_etcd(away):
    for machine in away.site.planes():
        machine.power_off()

    with pytest.raises(HostUnreachable, match="cp-1: no connection; cp-2: no conn"):
        away.prepare()


def test_member_on_an_unreachable_host_is_not_called_unhealthy(three):
    three.site.machines["cp-2"].power_off()

    with pytest.raises(HostUnreachable, match="cp-2: no connection"):
        three.prepare(node="cp-2")


def test_no_fallback_without_a_known_cluster(away):
    away.app.session.server = ""

    with pytest.raises(ApiUnreachable, match="no answer"):
        away.prepare(node="cp-2")


def test_no_fallback_while_a_local_run_is_active(away):
    plan = away.prepare()

    with (
        Journal.create(runs.directory("upgrade-1"), "upgrade-1", plan, meta={"server": SERVER}),
        pytest.raises(Locked, match="upgrade-1"),
    ):
        away.prepare()


def test_a_worker_that_a_run_knew_has_no_lock(away, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "other"))
    worker = away.site.machines["a-worker"] = away.site.machines.pop("node-1")
    worker.name = "a-worker"
    where = {name: (machine.address, "") for name, machine in away.site.machines.items()}
    meta = {"server": SERVER, runs.HOSTS: where}
    Journal.create(runs.directory("drain-1"), "drain-1", Plan("drain", "", ()), meta=meta).close()

    assert {
        step.params.lock_node for step in away.prepare("empty").steps() if getattr(step.params, "lock_node", None)
    } == {"cp-1"}


def test_no_fallback_if_the_api_says_forbidden(away):
    answers_with(away, ApiForbidden("may not list nodes", remedy="a role", status=403))

    with pytest.raises(ApiForbidden):
        away.prepare(node="cp-2")


@pytest.mark.parametrize(("fault", "warnings"), [("unhealthy", 1), ("learner", 0)])
def test_unhealthy_member_is_a_warning_and_another_is_used(three, fault, warnings):
    three.site.machines["cp-2"].faults["etcd"] = fault

    plan = three.prepare()

    assert node_of(plan) == "cp-3"
    assert len(three.said) == warnings
    assert all("https://cp-2:2379" in line and "orchestrator etcd status" in line for line in three.said)


def test_unreachable_member_is_a_warning_and_another_is_used(three):
    three.site.machines["cp-3"].power_off()
    three.site.pass_time(60)

    three.prepare()

    away, members = three.said
    assert away.startswith("cp-3 ")
    assert "member cp-3" in members


@pytest.mark.parametrize(
    ("compress", "name", "needed"),
    [(False, "a", "needs 5 kB"), (True, "a", "at least 0 kB"), (True, "c/now.db", "needs 5 kB")],
)
def test_destinations_that_are_all_too_full_are_refused_before_a_run(desk, compress, name, needed):
    desk.site.machines["cp-1"].db_size_bytes = 5000
    directory = desk.url(name.removesuffix("/now.db"))
    desk.site.full.add(directory)

    with refused_by("DiskSpace", match=f"{needed} hint: .*etcd prune") as refusal:
        desk.prepare(name, compress=compress)

    assert desk.url(name) in refusal.text


def test_one_full_destination_is_only_a_warning(desk):
    desk.site.full.add(desk.url("a"))
    desk.world.take_away("b")

    plan = desk.prepare("a", "b")

    assert plan.nodes() == ("cp-1",)
    [line] = desk.said
    assert line.startswith(f"{desk.url('a')} has 0 kB free")


def test_a_destination_that_cannot_be_queried_is_left_to_the_run(three):
    three.site.machines["cp-3"].power_off()
    three.site.pass_time(60)

    plan = backups.prepare(three.app, replace(three.wish(), destinations=("cp-3:/srv",)), three.said.append)

    assert node_of(plan) == "cp-2"


def test_without_a_recipient_keys_are_left_out_and_that_is_reported(desk):
    plan = desk.prepare(with_recovery_set=True)

    assert [step.action for step in plan.steps() if step.action == "etcd.recovery"] == []
    assert any("--recipient" in line for line in desk.said)


def test_backup_warns_if_a_restore_would_lack_its_tool(desk):
    desk.site.machines["cp-1"].answers[RESTORE_TOOL] = lambda: without_restore_tool("3.6.4-0")

    plan = desk.prepare()

    [warning] = [line for line in desk.said if "etcdutl" in line]
    assert "ctr -n k8s.io images pull registry.k8s.io/etcd:3.6.5-0" in warning
    assert plan.waves


def test_the_same_destination_twice_is_one(desk):
    plan = desk.prepare("a", "b", "a")

    [step] = [s for s in plan.steps() if s.action == "etcd.store"]
    assert step.params.destinations == (desk.url("a"), desk.url("b"))


def test_default_destination_is_the_state_directory(desk):
    plan = backups.prepare(desk.app, BackupRequest(), desk.said.append)

    [step] = [s for s in plan.steps() if s.action == "etcd.store"]
    assert step.params.destinations == (str(library.default_directory()),)


def test_unfinished_runs_are_passed_to_retention(desk):
    plan = desk.world.backup(name="backup-0")
    desk.world.take_away("a")
    with pytest.raises(StoreError):
        desk.world.start(plan, run="run-0")
    desk.world.bring_back("a")

    [step] = [s for s in desk.prepare(keep="last=3").steps() if s.action == "etcd.retain"]

    assert step.params.unfinished == ("run-0",)


def test_dry_run_changes_nothing(desk, root):
    files = {path for path in root.rglob("*") if path.is_file()}

    found = desk.world.preview(desk.prepare("a", "b", keep="last=3"))

    assert {type(each.decision) for each in found} == {Needed}
    assert {path for path in root.rglob("*") if path.is_file()} == files


# ---- temporary files of failed runs -----------------------------------------------------------------------------


def fail(desk, *, server=SERVER, **asked):
    """A run whose destination is down, so its temporary files are the only copy of its snapshot."""
    desk.world.take_away("b")
    desk.world.meta = {**desk.world.meta, "server": server}
    with pytest.raises(StoreError):
        desk.take("b", **{"reason": "scheduled", **asked})
    desk.world.meta = {**desk.world.meta, "server": SERVER}
    desk.world.bring_back("b")
    desk.clock.sleep(60)
    return desk.staged()


def test_next_scheduled_backup_deletes_the_leftovers(desk):
    left = fail(desk)

    plan = desk.prepare(reason="scheduled")

    assert len(left) == 2
    assert desk.staged() == left
    desk.world.start(plan)
    assert desk.staged() == []


def test_partial_snapshot_of_a_scheduled_run_is_deleted(desk):
    [name, _] = fail(desk)
    (desk.site.kept / "staging" / name.replace(".db", ".json")).unlink()

    desk.take(reason="scheduled")

    assert desk.staged() == []


@pytest.mark.parametrize(
    ("of", "next_one"),
    [
        ({"reason": "manual"}, "scheduled"),
        ({"reason": "scheduled"}, "manual"),
        ({"server": "https://other:6443"}, "scheduled"),
    ],
)
def test_leftovers_of_manual_runs_and_other_clusters_are_kept(desk, of, next_one):
    left = fail(desk, **of)

    desk.take(reason=next_one)

    assert desk.staged() == left


def test_files_of_an_active_backup_are_kept(desk):
    refused = []
    desk.take()
    desk.clock.sleep(60)

    def overlap():
        before = desk.staged()
        with pytest.raises(Locked) as caught:
            desk.take("a", "b", reason="scheduled")
        refused.append(caught.value)
        assert desk.staged() == before
        assert desk.told().attempt_ok is False

    run = desk.take("a", "b", reason="scheduled", life=At(("store", desk.url("a")), overlap))
    desk.clock.sleep(60)
    desk.take("a", "b", reason="scheduled", life=At(("store", desk.url("b")), overlap))

    assert len(refused) == 2
    assert len(good(desk.world.destination("b"))) == 2
    assert backups.result_of_run(desk.app, [desk.url("b")], run).record.run == run
    assert desk.told().attempt_ok


def test_run_resumed_before_the_next_one_locks_keeps_its_files(desk):
    left = fail(desk)
    plan = desk.prepare(reason="scheduled")
    refused = []

    def overlap():
        with pytest.raises(Locked):
            desk.world.start(plan, run="backup-9999")
        refused.append(desk.staged())

    desk.world.resume("backup-0001", life=At(("store", desk.url("b")), overlap))

    assert refused == [left]
    assert (len(good(desk.world.destination("b"))), desk.staged()) == (1, [])


def test_two_backups_prepared_in_the_same_second_both_succeed(desk):
    fail(desk)
    first, second = (desk.prepare(reason="scheduled") for _ in range(2))

    desk.world.start(first, run="backup-0011")
    desk.clock.sleep(60)
    desk.world.start(second, run="backup-0012")

    assert len(good(desk.world.destination("a"))) == 2
    assert desk.staged() == []


def test_space_freed_by_the_run_counts(desk):
    """Otherwise a disk that is full of a run's leftovers would stay full."""
    [name, _] = fail(desk)
    file = desk.site.kept / "staging" / name
    with file.open("r+b") as sparse:
        sparse.truncate(1 << 40)
    desk.site.machines["cp-1"].db_size_bytes = shutil.disk_usage(file).free

    plan = desk.prepare(reason="scheduled", compress=True)

    assert [step.action for step in plan.steps()][:3] == ["etcd.supersede", "host.tidy", "etcd.snapshot"]


# ---- what there is ----------------------------------------------------------------------------------------------


def hold(desk, ago_s, name="a", **changes):
    return desk.world.hold(desk.world.destination(name), ago_s, **changes)


def test_last_is_the_newest_complete_snapshot(desk):
    old, new = hold(desk, 2 * DAY_S), hold(desk, DAY_S)
    assert desk.library().find("last").record.name == new.name

    (desk.world.destination("a") / new.data.file).unlink()

    assert desk.library().find("last").record.name == old.name


def test_snapshot_is_found_by_name_or_unique_prefix(desk):
    old = hold(desk, 2 * DAY_S)
    hold(desk, DAY_S)

    assert desk.library().find(old.name).record.name == old.name
    assert desk.library().find(old.name[:19]).record.name == old.name


def test_ambiguous_prefix_is_refused(desk):
    old, new = hold(desk, 2 * DAY_S), hold(desk, DAY_S)

    with pytest.raises(BadUsage, match="'kube'") as caught:
        desk.library().find("kube")

    assert caught.value.remedy.endswith(f"{old.name}, {new.name}")


def test_intact_copy_is_preferred(desk):
    record = hold(desk, DAY_S)
    hold(desk, DAY_S, "b")
    (desk.world.destination("a") / record.data.file).unlink()

    assert desk.library("a", "b").find("kube").url == desk.url("b")


@pytest.mark.parametrize("name", ["last", "nothing"])
def test_missing_snapshot_error_lists_searched_and_failed_destinations(desk, name):
    desk.world.take_away("b")

    with pytest.raises(BadUsage, match=f"'{name}' .*cannot read {desk.url('b')}"):
        desk.library("a", "b").find(name)


def test_last_ignores_future_snapshots(desk):
    hold(desk, -40 * DAY_S, revision=3)
    new = hold(desk, HOUR_S, revision=9)

    assert desk.library().find("last").record.name == new.name


def test_destinations_that_are_down_do_not_hide_the_others(desk):
    record = hold(desk, DAY_S)
    desk.world.take_away("b")

    found, failed = desk.library("a", "b").catalogues()

    assert [h.record.name for each in found for h in each.snapshots] == [record.name]
    assert [url for url, _ in failed] == [desk.url("b")]


def test_only_the_snapshots_of_one_cluster_are_listed_when_it_is_named(desk):
    hold(desk, DAY_S)
    mine = hold(desk, DAY_S, cluster="prod")

    [found], _ = desk.library().catalogues("prod")

    assert [h.record.name for h in found.snapshots] == [mine.name]


def age_problem(desk):
    desk.app.session_without_login = lambda: None
    repository = desk.library()
    found, _ = repository.catalogues()
    return "".join(check_age(desk.app, repository, found, 26 * HOUR_S, download=False).problems)


@pytest.mark.parametrize(
    ("ages_s", "says"),
    [
        ((), "no complete snapshot found"),
        ((DAY_S,), ""),
        ((27 * HOUR_S, 40 * HOUR_S), "the newest snapshot is 27h old, but --max-age is 26h"),
    ],
)
def test_age_of_the_newest_snapshot(desk, ages_s, says):
    for age_s in ages_s:
        hold(desk, age_s)

    assert age_problem(desk) == says


def test_damaged_snapshot_does_not_count_as_the_newest(desk):
    hold(desk, 30 * HOUR_S)
    (desk.world.destination("a") / hold(desk, HOUR_S).data.file).write_bytes(b"")

    assert " 30h " in age_problem(desk)


def test_future_snapshot_does_not_count_as_the_newest(desk):
    hold(desk, 30 * HOUR_S)
    hold(desk, -40 * DAY_S)

    assert age_problem(desk) != ""


# ---- verify ------------------------------------------------------------------------------------------------------


def test_a_file_is_verified_whoever_made_it(desk, tmp_path):
    (tmp_path / "x.db").write_bytes(snapshot_of("cp-1", 9))

    found = verify(desk.library(), str(tmp_path / "x.db")).first_intact

    assert (found.where, found.record, found.snapshot.revision) == (str(tmp_path / "x.db"), None, 9)


def test_a_copy_of_a_database_has_no_checksum(desk, tmp_path):
    (tmp_path / "x.db").write_bytes(snapshot_of("cp-1", 9)[:-32])

    assert (
        verify(desk.library(expects_checksum_trailer=False), str(tmp_path / "x.db")).first_intact.snapshot.revision == 9
    )
    with pytest.raises(SnapshotInvalid, match="member/snap/db"):
        verify(desk.library(), str(tmp_path / "x.db"))


def test_file_that_differs_from_its_record_is_refused(desk):
    record = hold(desk, DAY_S)
    file = desk.world.destination("a") / record.data.file
    assert verify(desk.library(), str(file)).first_intact.record.name == record.name

    file.write_bytes(snapshot_of("cp-2", 9))

    with pytest.raises(SnapshotInvalid, match=r"record"):
        verify(desk.library(), str(file))


def test_missing_file_is_not_treated_as_a_name(desk):
    with pytest.raises(BadUsage, match=r"\./nothing"):
        verify(desk.library(), "./nothing")


@dataclass
class Keys:
    """An identity in a file, and its recipient."""

    path: Path
    recipient: str


def keys(directory, name="key"):
    identity, path = pyrage.x25519.Identity.generate(), directory / name
    path.write_text(f"{identity}\n")
    path.chmod(0o600)
    return Keys(path, str(identity.to_public()))


@pytest.mark.parametrize("compress", [True, False])
@pytest.mark.parametrize("encrypt", [True, False])
def test_stored_snapshot_is_verified_without_leftovers(desk, tmp_path, compress, encrypt):
    key = keys(tmp_path)
    desk.take(compress=compress, recipients=(key.recipient,) if encrypt else (), with_recovery_set=encrypt)

    verified = verify(desk.library(identities=(key.path,)), "last")

    found = verified.first_intact
    assert verified.copies == (Copy(desk.url("a"), recovery_problem="" if encrypt else None),)
    assert found.where == f"{found.record.name} at {desk.url('a')}"
    assert (found.snapshot.keys, found.snapshot.sha256) == (3, found.record.sha256)
    assert [path for path in library.default_directory().rglob("*") if path.is_file()] == []


@pytest.mark.parametrize(
    ("spoil", "error", "text"),
    [
        (lambda content: with_flipped_bit(content, at=-1), SnapshotInvalid, "SHA-256"),
        (lambda content: content[:-1], SnapshotInvalid, "bytes, not"),
        (None, SnapshotInvalid, "is missing"),
    ],
)
def test_modified_copy_is_reported_with_its_destination(desk, tmp_path, spoil, error, text):
    key = keys(tmp_path)
    desk.take(compress=True, recipients=(key.recipient,))
    [file] = desk.world.destination("a").glob("*.db.zst.age")
    name = desk.library().find("last").record.name
    if spoil:
        file.write_bytes(spoil(file.read_bytes()))
    else:
        file.unlink()

    with pytest.raises(error, match=text) as caught:
        verify(desk.library(identities=(key.path,)), name)

    assert str(caught.value).startswith(desk.url("a"))


def test_every_copy_is_verified(desk):
    record = hold(desk, DAY_S, "a")
    for name in "bc":
        hold(desk, DAY_S, name)
    spoilt = desk.world.destination("b") / record.data.file
    flip_a_bit(spoilt, at=-1)

    found = verify(desk.library("a", "b", "c"), record.name)

    one, two, three = found.copies
    assert (one, three) == (Copy(desk.url("a")), Copy(desk.url("c")))
    assert two.problem.startswith(f"{desk.url('b')}: {record.data.file} has SHA-256")
    assert [type(err) for err in found.failures] == [SnapshotInvalid]
    assert found.first_intact.where == f"{record.name} at {desk.url('a')}"


def test_missing_copy_is_reported_and_an_unreadable_destination_fails(desk):
    record = hold(desk, DAY_S)
    hold(desk, 2 * DAY_S, "b")
    desk.world.take_away("c")

    found = verify(desk.library("a", "b", "c"), record.name)

    assert found.copies == (Copy(desk.url("a")), Copy(desk.url("b"), exists=False))
    assert [type(err) for err in found.failures] == [StoreError]


def test_all_errors_are_reported_if_no_copy_is_intact(desk):
    record = hold(desk, DAY_S)
    hold(desk, DAY_S, "b")
    for name in "ab":
        (desk.world.destination(name) / record.data.file).write_bytes(b"")

    with pytest.raises(SnapshotInvalid, match="has 0 bytes") as caught:
        verify(desk.library("a", "b"), record.name)

    assert caught.value.__notes__[0].startswith(desk.url("b"))


def test_verification_is_recorded_only_for_intact_copies(desk):
    record = hold(desk, DAY_S)
    hold(desk, DAY_S, "b")
    verify(desk.library("a"), "last")

    (one, two), _, _ = desk.library("a", "b").copies(record.name)

    assert (one.record.verified_at, two.record.verified_at) == (desk.clock.wall(), record.at)
    assert one.record.reverified_at == desk.clock.wall()


def test_a_record_that_cannot_be_written_does_not_spoil_a_verification_and_is_reported(desk):
    class Kept(library.Repository):
        def rewrite_copy(self, held, **changes):
            raise StoreError(f"{held.record_file}: read-only", remedy="x")

    record = hold(desk, DAY_S)

    found = verify(Kept(desk.app, [desk.url("a")]), "last")

    assert found.copies == (Copy(desk.url("a")),)
    assert [(url, str(err)) for url, err in found.failed_updates] == [(desk.url("a"), f"{record.name}.json: read-only")]
    assert found.failures == ()


def test_incomplete_recovery_set_is_reported(desk, tmp_path):
    key = keys(tmp_path)
    desk.site.machines["cp-1"].faults["collect"] = f"{DEFAULT_PKI}/ca.key"
    desk.take(recipients=(key.recipient,), with_recovery_set=True)

    found = verify(desk.library(identities=(key.path,)), "last")

    assert found.copies == (Copy(desk.url("a"), recovery_problem=f"the recovery set lacks {DEFAULT_PKI}/ca.key"),)
    assert found.failures == ()


@pytest.mark.parametrize(("fault", "cause"), [("refuses", "Input/output error"), ("hangs", "timed out")])
def test_snapshot_is_stored_if_the_host_cannot_pack_a_recovery_set(desk, tmp_path, fault, cause):
    key = keys(tmp_path)
    directory = desk.world.destination("a")
    desk.take(recipients=(key.recipient,), with_recovery_set=True)
    [earlier_set] = directory.glob("*.recovery.*")
    desk.clock.sleep(3600)
    desk.site.machines["cp-1"].faults["collect"] = fault

    with pytest.raises(HostError, match=f"^the snapshot is stored, but .*{cause}") as caught:
        desk.take(recipients=(key.recipient,), with_recovery_set=True, keep="last=1")

    assert "--no-recovery-set" in caught.value.remedy
    assert len(list(directory.glob("*.db.age"))) == 2
    assert list(directory.glob("*.recovery.*")) == [earlier_set]
    assert verify(desk.library(identities=(key.path,)), "last").failures == ()
    assert list((desk.site.kept / "staging").iterdir()) == []


def test_prune_keeps_the_last_complete_recovery_set(desk, tmp_path):
    recipients = (keys(tmp_path).recipient,)
    desk.take(recipients=recipients, with_recovery_set=True)
    [complete_set] = desk.world.destination("a").glob("*.recovery.*")
    desk.clock.sleep(3600)
    desk.site.machines["cp-1"].faults["collect"] = f"{DEFAULT_PKI}/sa.key"
    with pytest.raises(BackupError, match="the snapshot is stored, but"):
        desk.take(recipients=recipients, with_recovery_set=True)

    backups.prune(desk.library(), retention.parse("last=1"), desk.clock.wall(), dry_run=False)

    assert complete_set.exists()


def test_modified_recovery_set_makes_the_copy_damaged(desk, tmp_path):
    key = keys(tmp_path)
    desk.take(recipients=(key.recipient,), with_recovery_set=True)
    [file] = desk.world.destination("a").glob("*.recovery.tar.zst.age")
    flip_a_bit(file, at=-1)

    with pytest.raises(SnapshotInvalid, match=f"{file.name} has SHA-256"):
        verify(desk.library(identities=(key.path,)), "last")

    assert desk.library().find("last").record.recovery_is_incomplete  # so that retention keeps an older set


def test_unreadable_record_fails_a_pin_and_a_check(desk):
    class OnSite(library.Repository):
        def store(self, url):
            return desk.site.destination(url, "", Life()) if url == desk.url("b") else super().store(url)

    hold(desk, 2 * DAY_S, "b")
    name = hold(desk, DAY_S).name
    hold(desk, DAY_S, "b")
    desk.site.unreadable_files.append(f"{name}.json")
    both, only_b = OnSite(desk.app, [desk.url("a"), desk.url("b")]), OnSite(desk.app, [desk.url("b")])

    assert "is refused" in str(*verify(both, name).failures)
    for command in (
        lambda: backups.pin(both, name, "audit"),
        lambda: verify(only_b, name),
        lambda: verify(only_b, "last"),
    ):
        with pytest.raises(StoreError, match="is refused"):
            command()


def test_an_identity_is_needed_and_has_to_be_the_right_one(desk, tmp_path):
    key, other = keys(tmp_path), keys(tmp_path, "other")
    desk.take(recipients=(key.recipient,))

    with pytest.raises(BadUsage, match="is encrypted"):
        verify(desk.library(), "last")
    with pytest.raises(SnapshotInvalid, match="no identity matches"):
        verify(desk.library(identities=(other.path,)), "last")


# ---- prune and pin -----------------------------------------------------------------------------


def test_prune_dry_run_only_evaluates(desk):
    old, new = hold(desk, 9 * DAY_S), hold(desk, DAY_S)

    [(_, judged)] = backups.prune(desk.library(), retention.parse("last=1"), desk.clock.wall(), dry_run=True)

    assert [(j.record.name, j.keep) for j in judged] == [(new.name, True), (old.name, False)]
    assert set(good(desk.world.destination("a"))) == {old.name, new.name}


def test_prune_deletes_expired_snapshots_and_partial_files(desk):
    hold(desk, 9 * DAY_S)
    new = hold(desk, DAY_S)
    there = desk.world.destination("a")
    left = there / f".{new.data.file}.part-{'0' * 16}"
    left.write_bytes(b"half")
    os.utime(left, (0, 0))
    young = there / f".{new.data.file}.part-{'1' * 16}"
    young.write_bytes(b"half")
    os.utime(young, (desk.clock.wall(),) * 2)

    backups.prune(desk.library(), retention.parse("last=1"), desk.clock.wall(), dry_run=False)

    assert not left.exists()
    assert {path.name for path in there.iterdir()} == {new.data.file, f"{new.name}.json", young.name}


def test_prune_treats_each_cluster_separately(desk):
    for cluster in ("prod", "test"):
        for days in (3, 2, 1):
            hold(desk, days * DAY_S, cluster=cluster)

    backups.prune(desk.library(), retention.parse("last=2"), desk.clock.wall(), dry_run=False)

    [found], _ = desk.library().catalogues()
    assert sorted(h.record.cluster for h in found.snapshots) == ["prod"] * 2 + ["test"] * 2


def test_a_pin_is_set_and_taken_away_wherever_the_snapshot_is(desk):
    record = hold(desk, 9 * DAY_S)
    hold(desk, 9 * DAY_S, "b")
    policy = retention.parse("last=1")
    for name in ("a", "b"):
        hold(desk, DAY_S, name)

    pinned = backups.pin(desk.library("a", "b"), record.name, "before the move")
    assert pinned == (record.name, (desk.url("a"), desk.url("b")))

    backups.prune(desk.library("a", "b"), policy, desk.clock.wall(), dry_run=False)
    assert all(record.name in good(desk.world.destination(name)) for name in ("a", "b"))
    backups.pin(desk.library("a", "b"), record.name, "")
    backups.prune(desk.library("a", "b"), policy, desk.clock.wall(), dry_run=False)
    assert not any(record.name in good(desk.world.destination(name)) for name in ("a", "b"))


@pytest.mark.parametrize(("why", "done"), [("before the move", "pinned"), ("", "no longer pinned")])
def test_pin_reports_the_destinations_that_were_down(desk, why, done):
    record = hold(desk, 9 * DAY_S, "a", pin="" if why else "old")
    for name in ("b", "c"):
        hold(desk, 9 * DAY_S, name)
        desk.world.take_away(name)

    with pytest.raises(StoreError) as caught:
        backups.pin(desk.library("b", "a", "c"), "last", why)

    assert desk.library("a").find(record.name).record.pin == why
    notes = caught.value.__notes__
    assert notes[0] == f"nothing was changed at {desk.url('b')}"
    assert notes[1].startswith(f"nothing was changed at {desk.url('c')}: ")
    assert notes[2] == f"{done} at {desk.url('a')}"
    again = f"orchestrator etcd pin {record.name} --reason {shlex.quote(why)}"
    assert f"{again} --from " in caught.value.remedy.splitlines()[-1]


def test_pin_continues_after_a_failed_destination(desk):
    record = hold(desk, DAY_S, "a")
    hold(desk, DAY_S, "b")
    library = desk.library("a", "b")
    stores = library.store

    def store(url):
        found = stores(url)
        if url == desk.url("a"):
            found.put_bytes = full
        return found

    def full(content, name):
        raise StoreError(f"no room for {name}", remedy="make room")

    library.store = store
    with pytest.raises(StoreError, match="no room for") as caught:
        backups.pin(library, record.name, "why")

    assert f"pinned at {desk.url('b')}" in caught.value.__notes__
    assert desk.library("b").find(record.name).record.pin == "why"


def test_rewriting_a_record_keeps_concurrent_changes(desk):
    desk.take()
    library = desk.library()
    [held] = library.catalogues()[0][0].snapshots
    desk.library().rewrite(held.record, pin="before the audit")

    library.rewrite_copy(held, reverified_at=1.0)

    [later] = desk.library().catalogues()[0][0].snapshots
    assert (later.record.pin, later.record.reverified_at) == ("before the audit", 1.0)


def test_record_of_a_deleted_copy_is_not_rewritten(desk):
    desk.take()
    library = desk.library()
    [held] = library.catalogues()[0][0].snapshots
    for file in held.files:
        library.store(held.url).remove(file)

    with pytest.raises(StoreError, match="not found"):
        library.rewrite_copy(held, reverified_at=1.0)

    assert desk.library().catalogues()[0][0].snapshots == ()


def test_missing_snapshot_cannot_be_pinned(desk):
    with pytest.raises(BadUsage, match="'x'"):
        backups.pin(desk.library(), "x", "why")


# ---- the result of a run, and its metrics ---------------------------------------------------------------


def test_result_of_a_run_lists_its_copies(desk):
    hold(desk, DAY_S)
    run = desk.take("a", "b")

    found = backups.result_of_run(desk.app, [desk.url("a"), desk.url("b")], run)

    assert (found.record.run, [copy.url for copy in found.copies]) == (run, [desk.url("a"), desk.url("b")])
    assert [len(each.snapshots) for each in found.catalogues] == [1, 1]


def test_result_of_a_run_ignores_other_tools_files(desk):
    run = desk.take("a")
    Path(desk.url("a"), "etcd-old.db").write_bytes(b"x")

    [found] = backups.result_of_run(desk.app, [desk.url("a")], run).catalogues

    assert (len(found.snapshots), found.foreign_snapshots) == (1, ())


def test_run_without_a_stored_snapshot_is_an_error(desk):
    hold(desk, DAY_S)

    with pytest.raises(BackupError, match="run-9"):
        backups.result_of_run(desk.app, [desk.url("a")], "run-9")


def test_a_snapshot_of_an_etcd_that_nobody_wrote_to_is_stored_under_its_own_name(desk):
    desk.take()
    desk.clock.step_wall(60.0)

    run = desk.take(pin="before the move")

    assert backups.result_of_run(desk.app, [desk.url("a")], run).record.pin == "before the move"


def test_a_success_is_reported_with_the_snapshot(desk):
    desk.take("a", "b")

    found, record = desk.told(), desk.library().find("last").record
    assert (found.cluster, found.attempt_ok, found.success_at, found.verified) == ("kubernetes", True, record.at, True)
    assert (found.revision, found.keys, found.size_bytes) == (record.revision, 3, record.size_bytes)
    assert [(c.destination, c.ok, c.success_at) for c in found.copies] == [
        (desk.url(name), True, record.at) for name in ("a", "b")
    ]


def test_a_destination_that_missed_one_is_reported_and_the_last_success_stays(desk):
    desk.take("a", "b")
    first = desk.told()
    desk.clock.step_wall(HOUR_S)
    desk.site.revision += 1
    desk.world.take_away("b")

    with pytest.raises(StoreError):
        desk.take("a", "b")

    found = desk.told()
    assert (found.attempt_ok, found.attempt_at) == (False, desk.clock.wall())
    assert (found.success_at, found.revision) == (first.success_at, first.revision)
    assert [(c.ok, c.success_at) for c in found.copies] == [
        (True, first.success_at + HOUR_S), (False, first.success_at)
    ]  # fmt: skip


def test_a_failed_drill_of_a_stored_snapshot_is_reported_with_the_failed_attempt(desk):
    desk.take(drill=True)
    assert (desk.told().attempt_ok, desk.told().drill_ok) == (True, True)
    desk.site.machines["cp-1"].faults["drill"] = "loses"
    desk.clock.step_wall(HOUR_S)

    with pytest.raises(BackupError):
        desk.take(node="cp-1", drill=True)

    assert (desk.told().attempt_ok, desk.told().drill_ok) == (False, False)


def test_interrupted_run_is_a_failed_attempt_and_its_resume_a_success(desk):
    stop = Stop()
    with pytest.raises(Interrupted):
        desk.take(life=At(("save", "cp-1"), stop.request), stop=stop)
    began, first = desk.clock.wall(), read_metrics(desk)
    desk.clock.sleep(HOUR_S)

    outcome = monitoring.resume(desk.app, "last", desk.app.resume)

    found = read_metrics(desk)["kubernetes"]
    assert [each.attempt_ok for each in first.values()] == [False]
    assert (outcome.run, found.attempt_ok, found.attempt_at) == ("backup-0001", True, desk.clock.wall())
    assert found.duration_s == pytest.approx(desk.clock.wall() - began, abs=60)
    assert [(c.destination, c.ok) for c in found.copies] == [(desk.url("a"), True)]


@pytest.mark.parametrize(("fault", "error"), [(f"{DEFAULT_PKI}/sa.key", BackupError), ("refuses", HostError)])
def test_resuming_without_a_complete_recovery_set_is_not_a_success(desk, fault, error):
    desk.site.machines["cp-1"].faults["collect"] = fault
    recipient = str(pyrage.x25519.Identity.generate().to_public())
    with pytest.raises(error, match="the snapshot is stored, but"):
        desk.take(recipients=(recipient,), with_recovery_set=True)

    with pytest.raises(BackupError, match="has finished, and its snapshot is stored, but"):
        monitoring.resume(desk.app, "last", desk.app.resume)

    [found] = read_metrics(desk).values()
    assert (found.attempt_ok, found.success_at is None) == (False, False)


def read_metrics(desk):
    return {each.cluster: each for each in read_backups(desk.metrics)}


def test_interrupt_after_storing_is_a_failed_attempt_with_a_new_success_time(desk):
    stop = Stop()
    with pytest.raises(Interrupted):
        desk.take(keep="last=1", life=At(("store", desk.url("a")), stop.request, time=2), stop=stop)

    [found] = read_metrics(desk).values()
    assert (found.attempt_ok, found.success_at) == (False, desk.library().find("last").record.at)


def test_failed_resume_is_a_failed_attempt(desk):
    desk.world.take_away("b")
    with pytest.raises(StoreError):
        desk.take("a", "b")
    desk.clock.sleep(HOUR_S)

    with pytest.raises(StoreError):
        monitoring.resume(desk.app, "last", desk.app.resume)

    found = desk.told()
    assert (found.attempt_ok, found.attempt_at) == (False, desk.clock.wall())
    assert [c.ok for c in found.copies] == [True, False]


def test_terminated_resume_is_a_failed_attempt(desk):
    desk.world.take_away("b")
    with pytest.raises(StoreError):
        desk.take("a", "b")
    desk.clock.sleep(HOUR_S)

    def terminate(_run):
        handler = signal.getsignal(signal.SIGTERM)
        handler(signal.SIGTERM, None)

    with pytest.raises(KeyboardInterrupt):
        monitoring.resume(desk.app, "last", terminate)

    found = desk.told()
    assert (found.attempt_ok, found.attempt_at) == (False, desk.clock.wall())
    assert [copy.ok for copy in found.copies] == [True, False]


def test_resume_that_does_nothing_writes_no_metrics(desk):
    desk.take()
    before = desk.metrics.read_text()
    desk.clock.sleep(HOUR_S)

    monitoring.resume(desk.app, "last", desk.app.resume)
    with pytest.raises(BadUsage):
        monitoring.resume(desk.app, "backup-9", desk.app.resume)

    assert desk.metrics.read_text() == before


def test_run_without_a_metrics_file_resumes_normally(desk):
    """This covers runs from earlier versions, and runs without --metrics-file."""
    del desk.world.meta[runs.METRICS]
    fail(desk)
    before = desk.metrics.read_text()

    monitoring.resume(desk.app, "last", desk.app.resume)

    assert len(good(desk.world.destination("b"))) == 1
    assert desk.metrics.read_text() == before


@pytest.mark.parametrize(("before", "cluster"), [(True, "kubernetes"), (False, "lab")])
def test_early_failure_is_recorded_for_the_known_cluster(desk, before, cluster):
    if before:
        desk.take()
        desk.clock.sleep(HOUR_S)
    desk.site.machines["cp-1"].faults["etcd"] = "unhealthy"

    with pytest.raises(Refused):
        desk.take()

    found = desk.told()
    assert (found.cluster, found.attempt_ok) == (cluster, False)
    assert (found.success_at is not None) is before
    assert [(c.destination, c.ok) for c in found.copies] == [(desk.url("a"), False)]
