"""Command lines of a rebuild that must change nothing."""

import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.operations import etcd


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "code", "text"),
    [("--onto cp-1 --dry-run", 3, "cp-1"), ("--onto cp-1", 20, "--yes"), ("--recovery-set set --yes", 2, "--onto")],
)
def test_dry_run_or_refusal_leaves_the_machine_clean_and_no_staged_file(tmp_path, monkeypatch, flags, code, text):
    site = kubeadm_cluster()
    simulation = Simulation(site, tmp_path, monkeypatch)
    etcd.lose_the_control_plane(simulation)

    output = simulation.run(f"etcd restore last --from ./backups -i key.txt {flags}", code=code)

    assert text in output.out + output.err
    assert site.machines["cp-1"].joining.clean
    assert list(site.kept.glob("staging/*")) == []
