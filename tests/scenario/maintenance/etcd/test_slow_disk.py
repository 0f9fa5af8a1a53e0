"""The warning about a slow etcd disk."""

import json

import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_etcd import fsync_histogram

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.machines["cp-1"].etcd.metrics = fsync_histogram(fast=9000, slow=1000)
    return Simulation(site, tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("upgrade plan --to 1.37 --no-try-data", [("cp-1", "warning")]),
        ("reboot cp-1 --dry-run", [("cp-1", "warning")]),
        ("reboot node-1 --dry-run", []),
    ],
)
def test_warning_before_the_member_restarts(cluster, line, expected):
    findings = json.loads(cluster.run(f"{line} -o json", code=None).out)["findings"]

    assert [(each["where"], each["severity"]) for each in findings if each["check"] == "EtcdDisk"] == expected


def test_status_reports_it_without_calling_the_member_unhealthy(cluster):
    status = json.loads(cluster.run("etcd status -o json").out)

    assert (status["troubles"], status["hosts"][0]["slowDisk"][:5]) == ([], "10.0%")
    assert "cp-1 has a slow disk" in cluster.run("etcd status").out
