"""A backup that nobody watches waits for other runs, and records its result."""

import json

import pytest

from orchestrator.cluster.facts.queries import HOST_VERSIONS
from orchestrator.engine import runs
from orchestrator.engine.lease import LeaseRecord
from orchestrator.maintenance.etcd.queries import ETCD_HASH
from tests.fakes.metrics_file import read_backups
from tests.fakes.simulation import Simulation, kubeadm_cluster

pytestmark = pytest.mark.slow
BACKUP = "etcd backup --scheduled --metrics-file etcd.prom"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(), tmp_path, monkeypatch)


def lock(cluster, seconds):
    now = cluster.site.clock.wall()
    cluster.site.leases.create(LeaseRecord("bob", "upgrade-1", now - seconds, now, seconds))


def results(cluster):
    return [backup.attempt_ok for backup in read_backups(cluster.home / "etcd.prom")]


def test_backup_waits_for_the_lock(cluster):
    lock(cluster, 60)

    assert "waiting: " in cluster.run(f"{BACKUP} --wait 5m").err
    assert results(cluster) == [True]


def test_backup_that_gave_up_is_a_failure_until_the_next_success(cluster):
    lock(cluster, 60)
    cluster.run(f"{BACKUP} --wait 10s", code=21)
    assert results(cluster) == [False]

    cluster.run(f"{BACKUP} --wait 5m")

    assert results(cluster) == [True]


def test_dry_run_does_not_wait(cluster):
    lock(cluster, 60)

    assert "waiting: " not in cluster.run(f"{BACKUP} --wait 5m --dry-run", code=3).err


def test_backup_with_wait_still_works_without_the_api(cluster):
    cluster.run(BACKUP)
    for machine in cluster.site.planes():
        machine.gone(("kube-apiserver",), 0.0, 1e9)

    cluster.run(f"{BACKUP} --wait 5m")

    assert results(cluster) == [True]


def test_backup_works_on_an_overloaded_host_that_is_slow_to_report_its_versions(cluster):
    for machine in cluster.site.planes():
        machine.query_s[HOST_VERSIONS.name] = 90.0

    cluster.run(BACKUP)

    assert results(cluster) == [True]


@pytest.mark.parametrize("query", [HOST_VERSIONS, ETCD_HASH], ids=lambda query: query.name)
def test_snapshot_is_kept_if_an_optional_fact_for_its_record_times_out(cluster, query):
    cluster.run(BACKUP)
    [first] = runs.snapshots().glob("*.json")
    cluster.site.cluster_name = "east"  # without the API, only the manifests have the name
    for machine in cluster.site.planes():
        machine.gone(("kube-apiserver",), 0.0, 1e9)
        machine.query_s[query.name] = float("inf")

    cluster.run(BACKUP)

    [second] = runs.snapshots().glob("east-*.json")
    assert json.loads(second.read_text())["kubernetes"] == json.loads(first.read_text())["kubernetes"] != ""
