"""Pods that start from a snapshot with an old CA keep that CA, and so cannot reach the API."""

import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_incidents import crash
from tests.scenario.operations import etcd

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_new_ca", [True, False])
def test_unhealthy_cluster_is_told_to_replace_the_ca_only_if_the_snapshot_has_another(
    tmp_path, monkeypatch, has_new_ca
):
    site = kubeadm_cluster()
    proxy = site.add_controller("DaemonSet", "kube-system", "proxy", 1, on=["node-1"])
    cli = Simulation(site, tmp_path, monkeypatch)
    cli.use_settings("recovery-timeout: 30s\n")
    etcd.back_up(cli)
    if has_new_ca:
        site.ca_sha256 = "the new CA"
    cli.kill(f"{etcd.RESTORE} --accept OtherCluster", after="swap")
    crash(site, proxy)

    error = cli("resume last", code=30).err

    assert "kube-system/proxy" in error
    assert ("before you resume, run: orchestrator certificates replace-ca" in error) == has_new_ca
