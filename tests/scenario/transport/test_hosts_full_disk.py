"""The files that the program keeps on a host, on a real file system that runs out of space."""

import subprocess
from pathlib import Path

import pytest

from orchestrator.cluster.node_lock import NodeLock
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.host import check_result
from orchestrator.errors import ApiUnreachable, CommandFailed
from orchestrator.shell import script
from orchestrator.transport import detached
from orchestrator.transport.detached import Unit, run_detached
from tests.contract.test_leases_contract import RECORD
from tests.fakes.hosts import local
from tests.lab import disks


@pytest.fixture
def disk(tmp_path):
    """A small file system. It is mounted in a namespace, which needs no root, and is reached through /proc."""
    mount = 'mount -t tmpfs -o size=1m small "$0" && echo mounted && exec cat'
    argv = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, tmp_path]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        assert owner.stdout.readline() == b"mounted\n"
        yield Path(f"/proc/{owner.pid}/root{tmp_path}")


@pytest.fixture
def unit(disk):
    return Unit("run-1", "step", root=str(disk), systemd=False)


def fill(disk):
    subprocess.run(["sh", "-c", disks.fill(disk)], check=False)


@pytest.mark.parametrize("status", [0, 100])
def test_exit_status_is_stored_if_the_disk_fills_up_during_the_command(disk, unit, status):
    argv = ["sh", "-c", f"{disks.fill(disk)}; exit {status}"]

    done = run_detached(local(), argv, unit=unit, timeout_s=60.0, clock=SystemClock())

    assert done.rc == status


def test_command_does_not_start_if_the_disk_fills_up_after_its_upload(disk, unit, tmp_path):
    Path(unit.directory).mkdir(parents=True)
    fill(disk)

    run = script(detached.__file__, "detached_run.sh")
    subprocess.run(["sh", "-c", run, "sh", unit.directory, "60", "touch", tmp_path / "ran"], check=False)

    assert not (tmp_path / "ran").exists()
    assert list(Path(unit.directory).iterdir()) == []


def test_empty_exit_status_from_an_earlier_release_counts_as_none(unit):
    directory = Path(unit.directory)
    directory.mkdir(parents=True)
    (directory / "started").write_text("1 1 another-boot\n")
    (directory / "rc").touch()

    assert detached.state(local(), unit) == ("vanished", -1)


def test_failed_renewal_keeps_the_lock_and_leaves_no_other_file(disk):
    lock = NodeLock(local(), SystemClock(), str(disk / "state"))
    record = lock.create(RECORD)
    fill(disk)

    with pytest.raises(ApiUnreachable, match="run lock"):
        lock.replace(record)

    assert lock.read() == record
    lock.delete(record)
    assert list(disk.glob("state/run-lock*")) == []


def test_errors_point_to_the_full_disk_even_if_the_shell_does_not(disk):
    host, cause = local(), "disk may be full|No space left"
    fill(disk)

    with pytest.raises(CommandFailed, match=cause):
        check_result(host, host.run(["sh", "-c", f"echo > {disk}/file"], timeout_s=60.0))
    with pytest.raises(ApiUnreachable, match=cause):
        NodeLock(host, SystemClock(), str(disk / "state")).create(RECORD)
