"""A quick test for each fault that a random journey has found in the program."""

import json
from contextlib import closing

import pytest

from orchestrator.engine import runs
from orchestrator.errors import Refused, SnapshotInvalid
from tests.fakes.crash import Crash, Life
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_machines import LEFT
from tests.fakes.site_world import At


class KilledAtTheEnd(Life):
    """Dies right before or after its journal's last record."""

    def __init__(self, *, written):
        super().__init__()
        self._written = written

    def write(self, fd, line):
        is_last = json.loads(line)["kind"] == "ended"
        if self._written or not is_last:
            super().write(fd, line)
        self.dead = is_last
        self.check()


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    with closing(Simulation(kubeadm_cluster(), tmp_path, monkeypatch)) as simulated:
        yield simulated


@pytest.mark.parametrize("written", [True, False])
def test_undone_run_is_not_resumed_after_its_undo_was_killed_at_the_end(simulation, written):
    simulation.kill("drain node-1 --yes", after="cordon")
    drain = runs.resolve("last")
    with pytest.raises(Crash):
        simulation.run("undo last --yes", life=KilledAtTheEnd(written=written))

    simulation.run("resume", drain, code=Refused.exit_code)
    simulation.run("resume last")

    assert not simulation.site.nodes["node-1"].unschedulable
    assert not any(run.open for run in runs.listing())


def test_restore_whose_own_snapshot_fails_leaves_nothing_on_the_host(simulation):
    host = simulation.site.machines["cp-1"]
    simulation.run("etcd backup")
    host.faults["snapshot"] = "damaged"

    simulation.run("etcd restore last --yes", code=SnapshotInvalid.exit_code)

    assert [path for path in host.files if path.startswith(LEFT)] == []
    assert not host.left


def test_reboot_is_refused_if_another_member_fails_during_an_instant_drain(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3)
    life = At(("cordon",), site.machines["cp-2"].power_off)

    with closing(Simulation(site, tmp_path, monkeypatch)) as simulation:
        simulation.run("reboot cp-3 --yes", life=life, code=Refused.exit_code)

    assert site.machines["cp-3"].boots == 1
