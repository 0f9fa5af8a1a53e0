"""The downtime that upgrades and rollbacks announce, and what remains of an upgrade after its rollback."""

import re
from contextlib import closing

import pytest

from orchestrator.commands.upgrade.trial import record
from orchestrator.engine import runs
from orchestrator.engine.lease import LeaseRecord
from orchestrator.errors import CommandFailed, Refused
from orchestrator.operations import WORK_NEEDED
from tests.fakes.simulation import Simulation, kubeadm_cluster

UPGRADE = "upgrade apply --to 1.37 --no-try-data --yes cp-1"
ROLLBACK = "upgrade rollback cp-1 --yes"


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    with closing(Simulation(kubeadm_cluster(), tmp_path, monkeypatch)) as simulated:
        yield simulated


def fail_an_upgrade(simulation, fault):
    host = simulation.site.machines["cp-1"]
    old_manifests = dict(host.manifests)
    host.faults["kubeadm"] = fault
    simulation.run(UPGRADE, code=CommandFailed.exit_code)
    host.faults.clear()
    if host.manifests != old_manifests:
        host.kept = [("2026-11-24-10-00-00", old_manifests, True)]
    return host


def test_rollback_announces_the_downtime_of_its_drain(simulation):
    fail_an_upgrade(simulation, "refuses")
    simulation.site.add_controller("StatefulSet", "shop", "cache", 1, on=("cp-1",))

    output = simulation.run(f"{ROLLBACK} --dry-run", code=WORK_NEEDED)

    assert re.search("Workload downtime: .*shop/cache", output.err)


def test_rollback_removes_the_files_of_the_failed_upgrade(simulation):
    host = fail_an_upgrade(simulation, "fails late")
    assert host.left

    simulation.run(ROLLBACK)

    assert not host.left


def test_rollback_without_the_api_deletes_the_lease_in_the_restored_data(simulation):
    site = simulation.site
    host = fail_an_upgrade(simulation, "fails late")
    site.leases.create(LeaseRecord("ann", "upgrade-1", site.clock.wall(), site.clock.wall(), duration_s=15))
    site.pass_time(60)
    del host.components["kube-apiserver"]

    output = simulation.run(ROLLBACK)

    assert "already down" in output.err
    assert site.leases.read() is None


def test_upgrade_of_the_remaining_workers_announces_no_api_downtime(simulation):
    assert "15-45s" in simulation.run(UPGRADE).err

    output = simulation.run("upgrade apply --to 1.37 --no-try-data --yes")

    assert re.search("API downtime: +none expected", output.err)
    assert "15-45s" not in output.err
    assert "upgrade control plane" not in output.err


def test_rollback_of_a_trial_without_the_api_deletes_its_options(simulation):
    host = simulation.site.machines["cp-1"]
    simulation.run("upgrade apply --trial --yes")
    assert record.PATH in host.files
    simulation.site.pass_time(60)
    del host.components["kube-apiserver"]

    assert "already down" in simulation.run(ROLLBACK).err

    assert record.PATH not in host.files


def open_runs():
    return [run.id for run in runs.listing() if run.open]


def test_rollback_closes_the_failed_upgrade(simulation):
    fail_an_upgrade(simulation, "fails late")
    [upgrade] = open_runs()

    output = simulation.run(ROLLBACK)

    assert open_runs() == []
    assert "To uncordon" not in output.out
    assert "it was undone" in simulation.run("resume", upgrade, code=Refused.exit_code).err


def test_rollback_says_how_to_remove_the_cordon_of_the_closed_upgrade(simulation):
    host = simulation.site.machines["cp-1"]
    old_manifests = dict(host.manifests)
    simulation.kill(UPGRADE, after="cordon cp-1")
    host.kept = [("2026-11-24-10-00-00", old_manifests, True)]
    simulation.site.pass_time(60)
    [upgrade] = open_runs()

    assert f"To uncordon: orchestrator undo {upgrade}" in simulation.run(ROLLBACK).out

    simulation.run("undo", upgrade, "--yes")
    assert not any(simulation.site.cordons().values())


@pytest.mark.lab_full
def test_partly_rolled_back_upgrade_cannot_be_resumed(tmp_path, monkeypatch):
    simulation = Simulation(kubeadm_cluster(planes=3), tmp_path, monkeypatch)
    simulation.site.machines["cp-1"].faults["kubeadm"] = "refuses"  # etcd's leader comes last
    simulation.run("upgrade apply --trial --yes", code=CommandFailed.exit_code)
    simulation.site.machines["cp-1"].faults.clear()
    [upgrade] = open_runs()

    for node in ("cp-1", "cp-3", "cp-2"):
        simulation.site.pass_time(60)
        simulation.run(f"upgrade rollback {node} --yes")

        assert open_runs() == []
        assert "it was undone" in simulation.run("resume", upgrade, code=Refused.exit_code).err
