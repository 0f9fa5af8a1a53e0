from contextlib import ExitStack, closing

import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster


@pytest.fixture
def simulate(tmp_path, monkeypatch):
    """Returns the `Simulation` of a cluster with applications, which control plane nodes can join."""
    with ExitStack() as stack:

        def make(**shape):
            site = kubeadm_cluster(**shape)
            site.stored += "controlPlaneEndpoint: api.example.org:6443\n"
            site.add_applications()
            return stack.enter_context(closing(Simulation(site, tmp_path, monkeypatch)))

        yield make
