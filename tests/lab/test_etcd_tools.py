"""Backups and restores with etcd's image as it is published, on a control plane that was stopped by hand."""

import shlex

import pytest
from pyrage import x25519

from lab import docker, images
from tests.api.command import Command
from tests.lab.real import CONTROL_PLANE, ETCD, until

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
RETRY_TIMEOUT_S = 900
STOP_BY_HAND = """
mkdir -p /root/stopped
mv /etc/kubernetes/manifests/*.yaml /root/stopped/
"""


@pytest.fixture
def orchestrator(real, tmp_path):
    command = Command(real.cluster.kubeconfig, tmp_path, {"DOCKER_HOST": f"unix://{docker.current().socket}"})
    yield command
    command.end()


def test_encrypted_backup_is_complete_with_the_published_image(real, orchestrator, tmp_path):
    binaries = real.ssh(CONTROL_PLANE, "ls /proc/$(pidof -s etcd)/root/usr/local/bin").split()
    assert tuple(binaries) == images.etcd_binaries(ETCD)
    identity, key = x25519.Identity.generate(), tmp_path / "key.txt"
    key.touch(mode=0o600)
    key.write_text(f"{identity}\n")

    backup = orchestrator("etcd", "backup", "--recipient", str(identity.to_public()), timeout_s=RETRY_TIMEOUT_S)

    assert "etcdutl" not in backup.stderr
    [copy] = orchestrator.json("etcd", "verify", "last", "-i", str(key))["copies"]
    assert copy["recoverySet"] == ""


def test_restore_starts_a_control_plane_whose_manifests_were_moved_away(real, place, orchestrator):
    place.kubectl("create", "configmap", "kept")
    backup = orchestrator("etcd", "backup", "--to", f"{CONTROL_PLANE}:/opt/stopped.db", timeout_s=RETRY_TIMEOUT_S)
    _, *restore = shlex.split(backup.stdout.rpartition("Restore:")[2])
    place.kubectl("delete", "configmap", "kept")
    real.ssh(CONTROL_PLANE, STOP_BY_HAND)
    until("the control plane to stop", lambda: not real.ssh(CONTROL_PLANE, "pidof etcd kube-apiserver || true").strip())

    result = orchestrator(*restore, "--yes", timeout_s=RETRY_TIMEOUT_S)

    assert "no record" not in result.stderr
    assert place.read("configmap", "kept")
    assert real.ssh(CONTROL_PLANE, "ls /root/stopped").strip() == ""
    cleanup = ["etcd", "cleanup", *shlex.split(result.stdout.partition("orchestrator etcd cleanup")[2].splitlines()[0])]
    assert f"/var/lib/etcd.before-{cleanup[2]}" in result.stdout
    orchestrator(*cleanup, "--yes", timeout_s=RETRY_TIMEOUT_S)
    real.ssh(CONTROL_PLANE, "rm -r /root/stopped /opt/stopped.db /opt/stopped.json")
