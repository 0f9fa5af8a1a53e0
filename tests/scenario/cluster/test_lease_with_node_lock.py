"""The cluster's Lease, held in addition to the lock on a disk: it shows a restore to others, and never blocks it."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from orchestrator.cluster import node_lock
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.commands.cordon import plan as cordon_plan
from orchestrator.commands.etcd.rebuild import plan as rebuild
from orchestrator.commands.etcd.rebuild.steps import RestoreMemberData, UploadFiles
from orchestrator.commands.etcd.restore import plan as restore
from orchestrator.engine import runs
from orchestrator.engine.events import Event
from orchestrator.engine.journal import Journal
from orchestrator.engine.lease import Lease
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiForbidden, Locked, Refused
from orchestrator.kube.lease import KubeLeases
from orchestrator.maintenance.backups import plan as backup
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane
from orchestrator.operations import App
from tests.fakes.api import Api
from tests.fakes.lease import FakeLeases, unkept
from tests.fakes.restores import restore_plan
from tests.fakes.sink import Recorder
from tests.fakes.time import FakeClock

PLANES = [ControlPlane("cp-1", "cp-1", "https://198.18.0.11:2380", "/var/lib/etcd")]
RESTORE = restore_plan(PLANES)
REBUILD = rebuild.rebuild(
    PLANES,
    UploadFiles.Params(
        plan="rebuild-1",
        cluster_name="prod",
        snapshot="f",
        recovery_set_file="r",
        identities=(),
        members=(),
        size_bytes=1,
    ),
    RestoreMemberData.Params(initial_cluster="", token="t", bump=1, trailer=True),
    snapshot="s",
    revision=2,
)


@pytest.fixture
def clock():
    return FakeClock()


@pytest.fixture
def store(clock):
    return FakeLeases(clock)


@pytest.fixture
def sink():
    return Recorder()


def lease(store, clock, run="restore-1"):
    return Lease(store, "ann@laptop", run, clock, Recorder(), start_thread=unkept, reverts_etcd=True)


def test_lease_is_held_during_the_run_and_released(store, clock, sink):
    with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        assert (store.record.holder, store.record.run) == ("ann@laptop", "restore-1")

    assert store.record is None


def test_nothing_starts_while_another_run_holds_the_lease(store, clock, sink):
    began = []

    def restored():
        with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
            began.append("restore-1")

    with lease(store, clock, "upgrade-1"), pytest.raises(Locked, match="upgrade-1"):
        restored()
    assert began == []


def test_undo_is_not_blocked_by_the_lease_of_the_failed_run(application):
    """It could not give its lease back, and API servers may be stopped."""
    back = restore.undo("restore-1", RESTORE, {s.id: {} for s in RESTORE.steps()})
    with lease(application.leases, application.clock, "restore-1"), pytest.raises(Refused, match="as far as this goes"):
        application.start("release-1", back)

    assert application.held == [("cp-1", "restore-1")]


def test_lease_that_comes_back_with_the_snapshot_is_deleted(store, clock, sink):
    with lease(store, clock, "backup-1"):
        in_snapshot = store.record
    clock.sleep(3600)
    store.down = True

    with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        store.down, store.record = False, in_snapshot

    assert store.record is None


def test_lease_of_a_run_that_began_after_the_restore_stays(store, clock, sink):
    store.down = True

    with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        clock.sleep(60)
        store.down = False
        lease(store, clock, "drain-1").__enter__()

    assert store.record.run == "drain-1"


@pytest.mark.parametrize(("holder", "is_deleted"), [("restore-1", True), ("drain-1", False)])
def test_failed_run_only_deletes_the_lease_of_a_stopped_run(store, clock, holder, is_deleted):
    lease(store, clock, holder).__enter__()

    with pytest.raises(Refused), node_lock.deleting_stale_lease(store, lambda held: held.run == "restore-1"):
        raise Refused("a step is blocked", remedy="resume")

    assert (store.record is None) == is_deleted


def test_api_that_is_down_is_not_waited_for(store, clock, sink):
    store.down, began = True, clock.now()

    with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        assert store.requests == ["read"]

    assert (store.requests, clock.now()) == (["read", "read"], began)
    [reported] = sink.events
    assert (reported.name, reported.level) == ("lease.unseen", "warning")
    assert (reported.fields["run"], "no answer" in reported.fields["why"]) == ("restore-1", True)


def test_run_continues_without_permission_for_the_lease(store, clock, sink):
    def forbidden(record):
        raise ApiForbidden("no", remedy="a role", status=403)

    store.create = forbidden
    with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        assert store.record is None
    assert sink.names() == ["lease.unseen"]


def test_api_outage_does_not_stop_the_run(store, clock, sink):
    with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        store.down = True
        clock.pass_to(clock.now() + 60)

    assert store.record.run == "restore-1"  # it runs out by itself


def test_lease_restored_from_the_snapshot_is_deleted(store, clock, sink):
    with lease(store, clock, "backup-1"):
        old = store.record
    clock.pass_to(clock.now() + 3600)

    with node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        store.record = replace(old, resource_version="1000000001")

    assert store.record is None


def test_restored_lease_is_also_deleted_if_a_later_step_fails(store, clock, sink):
    with lease(store, clock, "backup-1"):
        old = store.record
    clock.sleep(3600)

    def restore_and_fail():
        store.record = replace(old, resource_version="1000000001")
        raise Refused("a step is blocked", remedy="resume")

    with pytest.raises(Refused), node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        restore_and_fail()

    assert store.record is None


def test_restore_error_releases_the_lease_and_is_passed_on(store, clock, sink):
    with pytest.raises(ZeroDivisionError), node_lock.hold_api_lock_too(store, lease(store, clock), "restore-1", sink):
        raise ZeroDivisionError

    assert store.record is None


def test_failed_renewal_is_not_reported_during_planned_downtime():
    sink = Recorder()
    aside = node_lock.FilteredSink(sink)

    for name in ("lease.watched", "lease.renewal_failed", "lease.lost", "lease.kept", "lease.taken_over"):
        aside.emit(Event(name))

    assert [event.name for event in sink.events] == ["lease.watched", "lease.taken_over"]


@pytest.mark.parametrize(
    ("plan", "held"),
    [
        (RESTORE, True),
        (restore.undo("run-1", RESTORE, {s.id: {} for s in RESTORE.steps()}), True),
        (restore.cleanup("run-1", RESTORE), True),
        (REBUILD, False),  # there is no API
        (Plan("disarm", "", ()), False),  # it takes no writes
        (cordon_plan.cordon(["n1"], owner="ann", reason=""), False),  # its lock is that lease
        (backup.backup(backup.BackupRequest("backup-1", "cp-2", ("/srv",))), False),
        (
            backup.backup(backup.BackupRequest("backup-1", "cp-2", ("/srv",), lock_node="cp-1")),
            True,
        ),  # the API may come back
    ],
)
def test_restores_hold_the_lease_too(application, api, plan, held):
    with application._hold_api_lock_too(plan, "run-1"):
        assert (api.lease is not None) == held


class Watching(App):
    """Notes which host is asked for its lock, and which run has the Lease by then. The run ends there."""

    def __init__(self, session):
        super().__init__(ConnectionSettings(owner="ann@laptop"), Recorder())
        self.session, self.held = session, []
        self.leases = KubeLeases(session, self.clock)

    def host(self, node):
        def run(argv, **how):
            self.held.append((node, self.leases.read().run))
            raise Refused("as far as this goes", remedy="look")

        return SimpleNamespace(name=node, run=run)

    def start(self, run, plan):
        with Journal.create(runs.directory(run), run, plan, meta={}) as journal:
            self._execute(journal, resumed=False)


@pytest.fixture
def api():
    with Api() as running:
        yield running


@pytest.fixture
def application(monkeypatch, tmp_path, api):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return Watching(api.session(tmp_path))


def test_run_holds_both_the_lease_and_the_node_lock(application, api):
    with pytest.raises(Refused, match="as far as this goes"):
        application.start("restore-1", RESTORE)

    assert application.held == [("cp-1", "restore-1")]
    assert api.lease is None


def test_undo_takes_over_the_lease_of_the_dead_run_immediately(application):
    plan = restore.undo("restore-1", RESTORE, {step.id: {} for step in RESTORE.steps()})
    lease(application.leases, application.clock, "restore-1").__enter__()  # a killed run never releases it
    application._dead_run = "restore-1"

    with pytest.raises(Refused, match="as far as this goes"):
        application.start("release-1", plan)

    assert application.held == [("cp-1", "release-1")]


def test_a_run_does_not_start_in_the_middle_of_another(application):
    with lease(application.leases, application.clock, "upgrade-1"), pytest.raises(Locked) as caught:
        application.start("restore-1", RESTORE)

    assert application.held == []
    assert caught.value.run == ""


@pytest.mark.parametrize(("lock", "host"), [("", None), ("cp-1", "cp-1")])
def test_backup_without_the_api_uses_the_same_lock_as_restores(application, lock, host):
    plan = backup.backup(backup.BackupRequest("backup-1", "cp-2", ("/srv",), lock_node=lock))

    leases = application._lock(plan)

    assert isinstance(leases, KubeLeases) if host is None else leases._host.name == host
    assert application._lock(RESTORE)._host.name == "cp-1"
