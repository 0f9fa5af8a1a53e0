"""A restore of three members fails on one host, in each step before etcd starts on the restored data."""

import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_outcome import shortcomings
from tests.scenario.operations import etcd
from tests.scenario.operations.operation import OLD


@pytest.mark.slow
@pytest.mark.parametrize("script", ["restore", "stop kube-scheduler", "stop etcd", "swap"])
def test_failure_on_one_host_is_undone_on_all(tmp_path, monkeypatch, script):
    site = kubeadm_cluster(planes=3)
    simulation = Simulation(site, tmp_path, monkeypatch)
    etcd.back_up(simulation)
    site.machines["cp-2"].etcd.fails_once = script

    failed = simulation.run(etcd.RESTORE, code=11)

    assert "Input/output error" in failed.err
    assert "the restore was undone" in failed.err
    assert "hint: fix that on cp-2, then restore again" in failed.err
    assert "resume" not in failed.err
    assert etcd.data_of(site) == {"original"}
    assert etcd.has_one_copy_of_the_data(site)
    assert shortcomings(site, OLD) == []
    assert site.leases.read() is None
    assert "cannot take the cluster's lock" not in failed.err


@pytest.mark.slow
@pytest.mark.parametrize("line", ["undo last --yes", "resume last"])
def test_lease_is_free_after_a_restore_was_killed_with_the_api_down(tmp_path, monkeypatch, line):
    site = kubeadm_cluster()
    simulation = Simulation(site, tmp_path, monkeypatch)
    etcd.back_up(simulation)
    simulation.kill(etcd.RESTORE, after="swap")
    assert not site.serves()

    output = simulation.run(line)

    assert site.leases.read() is None
    assert "cannot take the cluster's lock" not in output.err
