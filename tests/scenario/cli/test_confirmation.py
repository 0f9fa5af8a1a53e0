"""Which plans for a single node ask first."""

import pytest

from orchestrator.errors import Refused
from orchestrator.maintenance.kubeadm.api_address.facts import KEEPALIVED
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_address import use_virtual_ip

pytestmark = pytest.mark.slow
DEFRAG = "etcd defrag --above 0 --at-least 0"
#: A command line, and the number of control plane nodes.
ASKING = [
    ("upgrade apply --trial", 1),
    ("upgrade apply", 1),
    ("upgrade apply cp-1", 3),
    ("reboot cp-1", 1),
    ("reboot cp-1", 2),
    (DEFRAG, 1),
]


@pytest.fixture
def declining(tmp_path, monkeypatch):
    """Returns a function that makes a simulation of a cluster, with an operator who answers no."""

    def simulate(**size):
        simulation = Simulation(kubeadm_cluster(**size), tmp_path, monkeypatch)
        simulation.confirm = lambda _plan: False
        return simulation

    return simulate


@pytest.mark.parametrize(("line", "planes"), ASKING)
def test_terminal_asks_before_an_upgrade_or_api_downtime_but_a_script_keeps_running(declining, line, planes):
    cluster = declining(planes=planes, workers=0)

    declined = cluster.run(line, code=Refused.exit_code)

    assert "not confirmed" in declined.err
    assert "API downtime" in declined.err
    assert cluster.site.changes == []
    cluster.confirm = None
    cluster.run(line)


@pytest.mark.parametrize(("line", "planes"), [("reboot node-1", 1), ("reboot cp-1", 3), ("reboot cp-1 --yes", 1)])
def test_terminal_does_not_ask_without_api_downtime_or_with_yes(declining, line, planes):
    cluster = declining(planes=planes, workers=1)

    cluster.run(line)

    assert cluster.site.changes


@pytest.mark.parametrize(("nodes", "checks_api"), [(["cp-1"], True), ([], False)])
def test_terminal_asks_if_a_reboot_may_make_the_virtual_ip_unreachable(declining, nodes, checks_api):
    cluster = declining(planes=3, workers=0)
    use_virtual_ip(cluster.site, KEEPALIVED, *nodes)
    cluster.site.machines["cp-1"].virtual_ip.checks_api = checks_api

    assert "not confirmed" in cluster.run("reboot cp-1", code=Refused.exit_code).err


def test_backup_asks_before_it_replaces_a_file_but_only_on_a_terminal(tmp_path, monkeypatch):
    cluster, file = Simulation(kubeadm_cluster(), tmp_path, monkeypatch), tmp_path / "snapshot.db"
    cluster.confirm = lambda _plan: False
    cluster.run("etcd", "backup", "--to", file)
    first = file.read_bytes()
    cluster.site.revision += 1

    declined = cluster.run("etcd", "backup", "--to", file, code=20)
    assert str(file) in declined.err
    assert file.read_bytes() == first

    cluster.confirm = None
    cluster.run("etcd", "backup", "--to", file)
    assert file.read_bytes() != first
