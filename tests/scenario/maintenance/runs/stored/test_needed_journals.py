"""Journals are only pruned if nothing needs them, and a restore keeps holds."""

from collections import Counter

import pytest

from orchestrator.engine import runs
from orchestrator.errors import ApiForbidden, Paused
from tests.fakes.stored_runs import DRAIN, RESTORE, kill_once, newest, restore

pytestmark = pytest.mark.slow


@pytest.fixture
def run(simulate):
    simulation = simulate(workers=2)
    simulation.kept_runs = 1
    return simulation


def back_up_hourly(run, times=3):
    for _ in range(times):
        run.site.revision += 1
        run.site.pass_time(3600)
        run("etcd backup -q --scheduled --keep last=1")


def kinds():
    return Counter(runs.kind_of(each.id) for each in runs.listing())


def test_backups_do_not_push_out_other_kinds_of_runs(run):
    run(DRAIN)
    drain = newest()

    back_up_hourly(run)

    assert kinds() == {"backup": 1, "drain": 1}
    run("undo", drain)


def test_restore_is_kept_until_its_old_data_is_deleted(run):
    first = restore(run)
    second = restore(run)
    back_up_hourly(run)

    run(f"etcd cleanup {first} --yes")
    back_up_hourly(run, times=1)

    assert [each.id for each in runs.listing() if runs.kind_of(each.id) == "restore"] == [second]


def test_snapshot_of_an_open_trial_outlives_backups_and_later_upgrade_runs(run):
    run.kept_runs = 0
    run("upgrade apply --trial --yes")
    [snapshot] = run.site.kept.glob("*.db")

    back_up_hourly(run)

    assert snapshot.exists()


def test_failed_scheduled_backups_do_not_pile_up(run):
    for _ in range(3):
        run.site.machines["cp-1"].faults["snapshot"] = "refuses"
        run("etcd backup -q --scheduled --keep last=1", code=11)
        run.site.machines["cp-1"].faults.clear()
        back_up_hourly(run, times=1)

    assert kinds() == {"backup": 1}


def test_run_from_before_a_ca_replacement_still_knows_its_cluster(run):
    run.kept_runs = 0
    run.kill(DRAIN, after="cordon")
    drain = newest()
    run("certificates replace-ca --yes")

    run("undo", drain)

    assert not run.site.nodes["node-1"].unschedulable


def hold_elsewhere(run, command):
    run.site.revision += 1
    run.site.pass_time(1)
    run.use_machine("elsewhere")
    run(command)
    run.use_machine("state")


def test_restore_keeps_a_hold(run):
    run("etcd backup")
    hold_elsewhere(run, "hold --reason incident")

    run(RESTORE)

    assert "incident" in run(DRAIN, code=Paused.exit_code).err


def test_hold_is_back_as_soon_as_the_control_plane_runs(run):
    run("etcd backup")
    hold_elsewhere(run, "hold")
    etcd = run.site.machines["cp-1"].etcd
    old_token = etcd.live.token

    kill_once(run, RESTORE, lambda: etcd.live and etcd.live.token != old_token and not etcd.aside)

    run.site.pass_time(120)
    run(DRAIN, code=Paused.exit_code)


def test_restore_does_not_bring_back_a_hold_that_was_lifted(run):
    hold_elsewhere(run, "hold")
    run("etcd backup")
    hold_elsewhere(run, "continue")

    run(RESTORE)

    run(DRAIN)


def test_undo_of_a_restore_keeps_a_hold(run):
    restored = restore(run)
    hold_elsewhere(run, "hold")

    run(f"undo {restored} --yes")

    run(DRAIN, code=Paused.exit_code)


def test_restore_without_the_api_keeps_a_hold_of_this_machine(run):
    run("etcd backup")
    run.site.revision += 1
    run("hold")
    run.site.machines["cp-1"].stop_component("kube-apiserver")

    run(RESTORE)

    run(DRAIN, code=Paused.exit_code)


def test_restore_warns_if_it_may_not_store_a_hold_again(run):
    def forbid():
        raise ApiForbidden("no permission", remedy="ask", status=403)

    run("etcd backup")
    run("hold")
    run.records.before = forbid

    assert "holds may have changed" in run(RESTORE).err
