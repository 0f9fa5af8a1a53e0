"""Before a restore or a rebuild is undone, the operator sees what that costs."""

import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.operations import etcd

REBUILD = "etcd restore last --from ./backups -i key.txt --onto cp-1 --yes"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("prepare", "command", "consequence"),
    [(etcd.back_up, etcd.RESTORE, "Data loss: "), (etcd.lose_the_control_plane, REBUILD, "until you rebuild")],
)
def test_undo_says_what_is_lost_before_it_asks(tmp_path, monkeypatch, prepare, command, consequence):
    simulation = Simulation(kubeadm_cluster(), tmp_path, monkeypatch)
    prepare(simulation)
    simulation.run(command)
    simulation.confirm = lambda _plan: False

    assert consequence in simulation.run("undo last", code=20).err


@pytest.mark.slow
def test_scripts_still_undo_the_restore_of_one_node_without_yes(tmp_path, monkeypatch):
    simulation = Simulation(kubeadm_cluster(), tmp_path, monkeypatch)
    etcd.back_up(simulation)
    simulation.run(etcd.RESTORE)

    assert "Undid run restore-" in simulation.run("undo last").out
