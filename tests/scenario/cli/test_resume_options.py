"""The options of a resumed run."""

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


def test_resume_accepts_yes_like_the_command_that_it_continues(tmp_path, monkeypatch):
    with closing(Simulation(kubeadm_cluster(), tmp_path, monkeypatch)) as simulation:
        simulation.kill("upgrade apply --trial --no-try-data -y", after="start")

        resumed = simulation.run("resume last -y", code=None)

    assert resumed.code == 0, resumed.err
