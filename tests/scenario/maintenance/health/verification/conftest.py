import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_probes import add_dns


@pytest.fixture
def site():
    made = kubeadm_cluster(workers=3)
    made.add_applications()
    add_dns(made)
    return made


@pytest.fixture
def cluster(site, tmp_path, monkeypatch):
    simulation = Simulation(site, tmp_path, monkeypatch)
    simulation.use_settings("recovery-timeout: 3m\n")
    return simulation
