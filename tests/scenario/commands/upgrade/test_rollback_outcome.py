"""The downtime that a rollback announces, and what remains of the upgrade afterwards."""

import re
from contextlib import closing

import pytest

from orchestrator.engine.lease import LeaseRecord
from orchestrator.errors import CommandFailed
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
