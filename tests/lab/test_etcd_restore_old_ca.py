"""A snapshot from before `certificates replace-ca`, restored after it."""

from dataclasses import replace

import pytest

from lab.state import Shape
from tests.lab.upgrading import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

KUBECTL = "kubectl --kubeconfig=/etc/kubernetes/admin.conf"
REPLACE_CA = ("certificates", "replace-ca", "--yes")


def publishes_current_ca(site):
    cluster_info = site.access.ssh(site.plane, f"{KUBECTL} -n kube-public get configmap cluster-info -o yaml")
    return site.access.ssh(site.plane, "base64 -w 0 /etc/kubernetes/pki/ca.crt") in cluster_info


def restore_anyway(site, tmp_path):
    """The cluster stays unhealthy if kube-proxy starts before the controller manager has updated the pods' CA."""
    settings = tmp_path / "impatient.yaml"
    settings.write_text("recovery-timeout: 1m\n")
    impatient = replace(site.command, extra={**site.command.extra, "ORCHESTRATOR_CONFIG": str(settings)})
    done = impatient("etcd", "restore", "last", "--yes", "--accept", "other-cluster", code=None)
    assert done.returncode in (0, 30), done.stderr
    return done


def test_snapshot_with_the_old_ca_is_refused_and_the_remedy_repairs_an_accepted_one(tmp_path):
    with own_cluster("old-ca", tmp_path, shape=Shape(1, 0), packages="none") as site:
        site.command.extra["ORCHESTRATOR_SSH"] = "true"
        site.command("etcd", "backup")
        site.command(*REPLACE_CA, timeout_s=1800)

        refused = site.command("etcd", "restore", "last", "--yes", code=20)
        accepted = restore_anyway(site, tmp_path)
        after_restore = publishes_current_ca(site)
        site.command(*REPLACE_CA, timeout_s=1800)
        [restore] = [path.name for path in site.command.runs.glob("restore-*")]
        if accepted.returncode:
            assert "before you resume, run: orchestrator certificates replace-ca" in accepted.stderr
            site.command("resume", restore)
        site.command("etcd", "cleanup", restore, "--yes")

        site.command("status", "--check", "--probe")
        assert "certificates replace-ca" in refused.stderr
        assert (after_restore, publishes_current_ca(site)) == (False, True)
