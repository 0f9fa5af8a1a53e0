"""A newer containerd, in an upgrade that needs it or on request."""

import pytest

from orchestrator.errors import Refused
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_incidents import cordoned

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("line", ["upgrade apply --to 1.37 --no-try-data", "os-upgrade --all --packages containerd"])
def test_rejected_configuration_blocks_before_any_drain(tmp_path, monkeypatch, line):
    site = kubeadm_cluster()
    containerd = site.machines["node-1"].containerd
    containerd.neglect(offered="2.2.0")
    containerd.rejection = "containerd: `mirrors` cannot be set when `config_path` is provided"

    output = Simulation(site, tmp_path, monkeypatch).run(f"{line} --yes", code=Refused.exit_code)

    assert "hosts.toml" in output.out + output.err
    assert (containerd.running, cordoned(site)) == ("1.5.9", [])
