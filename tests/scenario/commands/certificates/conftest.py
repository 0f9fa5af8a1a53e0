"""The operator of a simulated cluster."""

import pytest

from tests.fakes.simulation import Simulation

pytest.register_assert_rewrite("tests.scenario.commands.certificates.checks")


@pytest.fixture
def operate(tmp_path, monkeypatch):
    """Returns the command line of a user who has a copy of the cluster's admin.conf."""
    return lambda cluster: Simulation(cluster, tmp_path, monkeypatch)
