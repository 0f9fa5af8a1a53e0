"""The lease contract for the lock on a host's disk, and what is specific to that lock."""

import threading
from dataclasses import replace

import pytest

from orchestrator.cluster.node_lock import NodeLock
from orchestrator.engine.clock import SystemClock
from orchestrator.errors import ApiConflict, ApiUnreachable
from tests.fakes.hosts import local

pytest.register_assert_rewrite("tests.contract.test_leases_contract")
from tests.contract.test_leases_contract import *  # noqa: E402, F403
from tests.contract.test_leases_contract import RECORD  # noqa: E402


class OnDisk:
    """This machine's disk."""

    def __init__(self, directory):
        self.directory = directory / "orchestrator"
        self.leases = NodeLock(local(), SystemClock(), str(self.directory))

    def soon(self, change):
        threading.Timer(0.2, change).start()


@pytest.fixture
def harness(tmp_path):
    return OnDisk(tmp_path)


def test_only_one_of_many_concurrent_callers_gets_the_lock(harness):
    got, refused = [], []

    def take(number):
        try:
            got.append(harness.leases.create(replace(RECORD, holder=f"operator-{number}")))
        except ApiConflict:
            refused.append(number)

    workers = [threading.Thread(target=take, args=(number,)) for number in range(8)]
    for each in workers:
        each.start()
    for each in workers:
        each.join()

    assert (len(got), len(refused)) == (1, 7)
    assert harness.leases.read() == got[0]


def test_it_is_readable_by_nobody_else(harness):
    harness.leases.create(RECORD)

    assert harness.directory.stat().st_mode & 0o077 == 0
    assert (harness.directory / "run-lock").stat().st_mode & 0o077 == 0


def test_unreadable_lock_is_not_treated_as_absent(harness):
    harness.leases.create(RECORD)
    (harness.directory / "run-lock").write_text("someone/1\nnot a record\n")

    with pytest.raises(ApiUnreachable, match="parse"):
        harness.leases.read()


def test_a_disk_that_cannot_be_written_is_reported(tmp_path):
    (tmp_path / "file").touch()

    with pytest.raises(ApiUnreachable, match="run lock"):
        NodeLock(local(), SystemClock(), str(tmp_path / "file" / "below")).create(RECORD)
