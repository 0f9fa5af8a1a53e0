"""A run that `undo` closes leaves no files of its commands on hosts."""

import pytest

from orchestrator.engine import runs
from tests.fakes.simulation import Simulation, kubeadm_cluster

UPDATE = "os-upgrade node-1 --yes"


@pytest.fixture
def cli(tmp_path, monkeypatch):
    simulation = Simulation(kubeadm_cluster(), tmp_path, monkeypatch)
    for host in simulation.site.machines.values():
        host.system.offered["libc6"] = "9.1"
    return simulation


def hosts_with_files(cli):
    return [name for name, host in cli.site.machines.items() if host.left]


def kill_after_the_first_job(cli, command):
    cli.kill(command, after="start")
    cli.site.pass_time(600)
    assert hosts_with_files(cli)
    return runs.last().id


@pytest.mark.parametrize("command", [UPDATE, "upgrade apply --to 1.37.2 --yes", "certificates renew --yes"])
def test_abandoned_run_leaves_no_files(cli, command):
    run = kill_after_the_first_job(cli, command)

    cli("undo", run, "--abandon", "--yes")

    assert hosts_with_files(cli) == []


def test_undo_that_uncordons_also_deletes_the_files(cli):
    cli.kill("upgrade apply --to 1.37.2 --yes", after="cordon")
    assert hosts_with_files(cli)

    cli("undo", "last", "--yes")

    assert hosts_with_files(cli) == []


@pytest.mark.parametrize("flags", [(), ("--abandon", "--dry-run")])
def test_run_that_stays_open_keeps_its_files_for_resume(cli, flags):
    run = kill_after_the_first_job(cli, UPDATE)
    before = hosts_with_files(cli)

    cli("undo", run, *flags)

    assert runs.last().open
    assert hosts_with_files(cli) == before


def test_files_of_a_running_command_stay(cli):
    cli.kill(UPDATE, after="start")
    [busy] = [host for host in cli.site.machines.values() if host.left]

    output = cli("undo", "last", "--abandon")

    [plan] = busy.left
    assert "a command of the run is still running" in output.err
    assert f"rm -rf /var/lib/orchestrator/{plan}" in output.err
    assert not runs.last().open


def test_unreachable_host_is_reported_and_the_run_is_closed(cli):
    run = kill_after_the_first_job(cli, UPDATE)
    name, *_ = hosts_with_files(cli)
    cli.site.machines[name].power_off()

    output = cli("undo", run, "--abandon")

    assert f"{name}: WARNING" in output.err
    assert hosts_with_files(cli) == [name]
    assert not runs.last().open
