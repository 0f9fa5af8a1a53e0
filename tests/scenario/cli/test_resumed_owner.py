"""A resumed run keeps its `--owner`."""

from contextlib import closing

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_world import At


def test_resumed_run_holds_the_lock_as_its_owner(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    holders = []

    with closing(Simulation(site, tmp_path, monkeypatch)) as simulation:
        simulation.kill("upgrade apply --trial --no-try-data --yes --owner night-shift", after="start")
        simulation.run("resume last", life=At(("start",), lambda: holders.append(site.leases.read().holder)))

    assert holders == ["night-shift"]
