"""What the commands that work on hosts print after a resume, and if a host is off."""

import pytest

from tests.fakes.crash import Crash, Death, Life
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.operations import clusters, nodes


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(workers=2), tmp_path, monkeypatch)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        (clusters.OPERATIONS["new worker"], "To undo: orchestrator node remove new-1"),
        (nodes.OPERATIONS["script"], "node/node-1 ran the command"),
        (nodes.OPERATIONS["reboot"], "node/node-1 rebooted"),
        (nodes.OPERATIONS["OS updates"], "node/node-1 updated (1 package)"),
        (nodes.OPERATIONS["OS updates on a new machine"], "node/node-1 replaced by node-1-"),
    ],
)
def test_resumed_run_ends_with_the_summary_of_its_command(simulation, operation, expected):
    operation.before(simulation)
    with pytest.raises(Crash):
        simulation.run(operation.line, life=Life(Death("write", 3, "after")))
    simulation.site.pass_time(60)

    assert expected in simulation.run("resume last").out


def test_resumed_removal_says_how_to_join_the_host_again(simulation):
    simulation.kill("node remove node-1 --yes", after="cordon")
    simulation.site.pass_time(60)

    assert "To join a host again: orchestrator node add" in simulation.run("resume last").out


@pytest.mark.parametrize(("node", "downtime"), [("node-1", "shop/cache"), ("node-2", "none expected")])
def test_removal_announces_the_downtime_of_its_drain(simulation, node, downtime):
    simulation.site.add_controller("StatefulSet", "shop", "cache", 1, on=("node-1",))

    assert f"Workload downtime: {downtime}\n" in simulation.run(f"node remove {node} --yes").err


def test_host_that_is_off_fails_at_once_with_a_command_that_skips_it(simulation):
    simulation.site.machines["node-2"].power_off()
    began = simulation.site.wall()

    refusal = simulation.run("reboot --all --dry-run", code=11)

    assert simulation.site.wall() - began < 5
    assert "hint: orchestrator reboot --all --dry-run --skip-node node-2" in refusal.err
    simulation.run("reboot --all --dry-run --skip-node node-2", code=3)


def test_only_selected_host_cannot_be_skipped(simulation):
    simulation.site.machines["node-2"].power_off()

    assert "--skip-node" not in simulation.run("reboot node-2 --dry-run", code=11).err


def test_hints_leave_out_ssh_if_the_settings_file_has_it(simulation):
    (simulation.home / "settings.yaml").write_text("ssh: true\n")
    simulation.site.machines["node-2"].power_off()

    from_file = simulation.run("reboot node-2 --config settings.yaml", code=11)
    typed = simulation.run("reboot node-2 --ssh", code=11)

    assert "--ssh" not in from_file.err
    assert "--ssh" in typed.err
