"""The snapshot before the only etcd member reboots."""

import json
import re

import pytest
from pyrage import x25519

from orchestrator.engine import runs
from tests.fakes.simulation import Simulation, kubeadm_cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(), tmp_path, monkeypatch)


def plane(cluster):
    return cluster.site.planes()[0]


def reboot(cluster, *flags):
    cluster.site.revision += 1
    cluster.site.pass_time(3600)
    return cluster.run("reboot", plane(cluster).name, "--yes", *flags)


def reasons():
    return sorted(json.loads(path.read_text())["reason"] for path in runs.snapshots().glob("*.json"))


def test_snapshot_is_encrypted_and_leaves_nothing_on_the_host(cluster):
    identity = x25519.Identity.generate()
    (cluster.home / "key.txt").touch(mode=0o600)
    (cluster.home / "key.txt").write_text(f"{identity}\n")
    cluster.use_settings(f"backup:\n  recipients: [{identity.to_public()}]\n")

    result = reboot(cluster).out

    assert (reasons(), list(runs.snapshots().glob("*.db")), plane(cluster).left) == (["pre-reboot"], [], set())
    cluster.run("etcd", "verify", re.search(r"Backup: (\S+)", result)[1], "-i", "key.txt")


@pytest.mark.parametrize("fault", ["refuses", "damaged", "no recipients", "no directory"])
def test_failed_snapshot_is_a_warning(cluster, fault):
    plane(cluster).faults["snapshot"] = fault
    if fault == "no recipients":
        cluster.use_settings(f'backup:\n  recipients: ["@{cluster.home}/missing"]\n')
    if fault == "no directory":
        runs.snapshots().parent.mkdir(parents=True)
        runs.snapshots().touch()

    output = reboot(cluster)

    assert "without an etcd snapshot" in output.err
    assert "Backup:" not in output.out
    assert (plane(cluster).boots, list(runs.snapshots().glob("*")), plane(cluster).left) == (2, [], set())


def test_three_are_kept_and_they_never_displace_a_backup(cluster):
    cluster.run("etcd backup")

    for _night in range(4):
        reboot(cluster)

    assert reasons() == ["manual", "pre-reboot", "pre-reboot", "pre-reboot"]
    cluster.run("etcd prune --keep last=1,min=1")
    assert reasons() == ["manual", "pre-reboot"]


@pytest.mark.parametrize(("asking", "expected"), [(set(), []), ({"curl"}, ["pre-reboot"])])
def test_update_takes_a_snapshot_only_if_it_needs_a_reboot(cluster, asking, expected):
    plane(cluster).system.offered, plane(cluster).system.asks = {"curl": "8.1"}, asking

    cluster.run("os-upgrade", plane(cluster).name, "--yes")

    assert reasons() == expected


def test_no_snapshot_on_request_or_for_a_worker(cluster):
    reboot(cluster, "--no-snapshot")
    cluster.run("reboot node-1 --yes")

    assert reasons() == []


def test_no_snapshot_with_several_members(tmp_path, monkeypatch):
    reboot(Simulation(kubeadm_cluster(planes=3), tmp_path, monkeypatch))

    assert reasons() == []
