"""A quick test for each fault that a random journey has found in the program."""

import json
from contextlib import closing
from dataclasses import replace

import pytest

from orchestrator.engine import journal, runs
from orchestrator.engine.plan import History
from orchestrator.errors import CommandFailed, Refused, SnapshotInvalid
from orchestrator.maintenance.runs.undo import plan_undo
from tests.fakes.crash import Crash, Life
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_machines import LEFT
from tests.fakes.site_world import At
from tests.scenario.operations.etcd import REPLACE_MEMBER, RESTORE, damage_a_member
from tests.scenario.operations.nodes import FLASH, install_flash
from tests.scenario.operations.operation import NEW
from tests.scenario.operations.upgrades import UPGRADE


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


class KilledWithTheLock(Life):
    """Dies before the journal has its first step."""

    def write(self, fd, line):
        self.dead = json.loads(line)["kind"] != "plan"
        self.check()
        super().write(fd, line)


def temporary_files(host):
    return [path for path in host.files if path.startswith(LEFT)]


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

    assert temporary_files(host) == []
    assert not host.left


def test_reboot_is_refused_if_another_member_fails_during_an_instant_drain(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3)
    life = At(("cordon",), site.machines["cp-2"].power_off)

    with closing(Simulation(site, tmp_path, monkeypatch)) as simulation:
        simulation.run("reboot cp-3 --yes", life=life, code=Refused.exit_code)

    assert site.machines["cp-3"].boots == 1


@pytest.mark.parametrize("is_cordoned", [True, False], ids=["with other work", "without other work"])
def test_undo_warns_about_the_files_of_a_command_on_an_unreachable_host(simulation, is_cordoned):
    host = simulation.site.machines["node-1"]
    install_flash(simulation)
    simulation.kill(FLASH, after="cordon")
    run = runs.resolve("last")
    if not is_cordoned:
        simulation.run("uncordon node-1")
    host.disconnect()

    output = simulation.run("undo", run, "--yes")

    assert f"node-1: WARNING: {LEFT}/node-run-" in output.err
    assert f"orchestrator undo {run}" in output.err
    assert temporary_files(host)
    host.reconnect()
    simulation.run("undo", run, "--yes")
    assert not temporary_files(host)


@pytest.mark.parametrize("line", [RESTORE, REPLACE_MEMBER, UPGRADE])
def test_undo_deletes_a_snapshot_that_was_not_downloaded(tmp_path, monkeypatch, line):
    site = kubeadm_cluster(planes=3)
    with closing(Simulation(site, tmp_path, monkeypatch)) as simulation:
        simulation.run("etcd backup")
        if line == REPLACE_MEMBER:
            damage_a_member(simulation)
        simulation.kill(line, after="save")
        [host] = [host for host in site.planes() if temporary_files(host)]

        simulation.run("undo last --yes")

    assert not temporary_files(host)


def test_undo_deletes_a_partial_snapshot_while_the_api_is_down(simulation):
    host = simulation.site.machines["cp-1"]
    simulation.run("etcd backup")
    simulation.kill(RESTORE, after="save")
    [path] = temporary_files(host)
    host.files[f"{path}.part"] = host.files.pop(path)
    host.stop_component("kube-apiserver")

    simulation.run("undo last --yes")

    assert not temporary_files(host)
    assert list(simulation.site.kept.glob("staging/*")) == []


def test_undo_warns_about_a_snapshot_on_an_unreachable_host(simulation):
    host = simulation.site.machines["cp-1"]
    simulation.run("etcd backup")
    simulation.kill(RESTORE, after="save")
    run = runs.resolve("last")
    [path] = temporary_files(host)
    host.disconnect()

    output = simulation.run("undo", run, "--yes")

    assert f"cp-1: WARNING: {path}" in output.err
    host.reconnect()
    simulation.run("undo", run, "--yes")
    assert not temporary_files(host)


def test_undo_removes_the_empty_directory_of_a_downloaded_snapshot(simulation):
    host = simulation.site.machines["cp-1"]
    simulation.run("etcd backup")
    simulation.kill(RESTORE, after="save")
    [path] = temporary_files(host)
    del host.files[path]

    simulation.run("undo last --yes")

    assert not host.left


def test_undo_of_an_upgrade_deletes_the_snapshot_although_other_nodes_got_further(simulation):
    simulation.kill(UPGRADE, after="save")
    stopped = journal.read(runs.directory(runs.resolve("last")))
    *_, last_download = (step for step in stopped.plan.steps() if step.action == "packages.prefetch")
    history = History({last_download.id: {}, **stopped.history})

    undo = plan_undo(stopped.run, stopped.plan, history)

    assert [step.node for step in undo.steps() if step.action == "etcd.discard"] == ["cp-1"]


def test_upgrade_is_not_complete_while_the_last_node_runs_its_old_kubelet(simulation):
    *_, host = simulation.site.machines.values()
    simulation.run(UPGRADE, life=At(("cordon", host.name), host.fill_disk), code=CommandFailed.exit_code)
    host.free_disk()
    simulation.run("undo last --yes")

    simulation.run(UPGRADE, code=Refused.exit_code)
    simulation.run(f"{UPGRADE} --accept UnfinishedPackages")

    assert host.running == NEW


@pytest.mark.parametrize("line", ["drain node-1 --yes", "cluster stop --yes"])
def test_undo_with_nothing_to_revert_releases_the_lock_of_the_killed_run(simulation, line):
    with pytest.raises(Crash):
        simulation.run(line, life=KilledWithTheLock())
    assert simulation.site.leases.record

    simulation.run("undo last --dry-run")
    assert simulation.site.leases.record
    simulation.run("undo last --yes")

    assert simulation.site.leases.record is None


def test_undo_with_nothing_to_revert_leaves_the_lock_of_another_run(simulation):
    with pytest.raises(Crash):
        simulation.run("drain node-1 --yes", life=KilledWithTheLock())
    leases = simulation.site.leases
    other = leases.put(replace(leases.record, run="reboot-20261231-0200-0000", holder="ci@runner"))

    simulation.run("undo last --yes")

    assert leases.record == other


def test_undo_leaves_a_lock_that_the_run_may_still_renew_on_another_machine(simulation):
    with pytest.raises(Crash):
        simulation.run("drain node-1 --yes", life=KilledWithTheLock())
    with runs.open_journal(runs.resolve("last"), simulation.site.clock.wall) as shared_journal:
        shared_journal.mark("resumed", machine="another machine")

    simulation.run("undo last --yes")

    assert simulation.site.leases.record


def test_undo_with_nothing_to_revert_does_not_wait_for_the_host_with_the_lock(simulation):
    site = simulation.site
    site.alarms = [{"memberID": 1, "alarm": 1}]  # NOSPACE
    with pytest.raises(Crash):
        simulation.run("etcd disarm --yes", life=KilledWithTheLock())
    site.machines["cp-1"].power_off()
    began = site.clock.now()

    simulation.run("undo last --yes")

    assert site.clock.now() == began


def test_undo_releases_a_lock_that_it_does_not_need_itself(simulation):
    simulation.kill("cluster stop --yes", after="save")
    assert simulation.host_lock.record

    simulation.run("undo last --yes")

    assert simulation.host_lock.record is None
