"""A run that takes the cluster's data back to an earlier time, and the lease with them, keeps what it holds."""

from dataclasses import replace

import pytest

from orchestrator.engine.lease import Lease
from orchestrator.errors import LeaseLost
from tests.fakes.lease import FakeLeases, unkept
from tests.fakes.sink import Recorder
from tests.fakes.time import FakeClock

LONG_S = 20.0


@pytest.fixture
def clock():
    return FakeClock()


@pytest.fixture
def store(clock):
    return FakeLeases(clock)


def lease(store, clock, *, reverts_etcd, run="rollback-1"):
    return Lease(store, "ann@laptop", run, clock, Recorder(), start_thread=unkept, reverts_etcd=reverts_etcd)


def an_earlier_run(store, clock):
    """What was stored while another run, which is over, held the cluster."""
    with lease(store, clock, reverts_etcd=False, run="upgrade-1"):
        return store.record


def turned_back(store, clock, record):
    """The store as it was then."""
    clock.pass_to(clock.now() + LONG_S)
    store.record = record and replace(record, resource_version="1000000001")


@pytest.mark.parametrize("there", [True, False])
def test_outdated_lease_record_is_replaced_and_the_run_continues(store, clock, there):
    old = an_earlier_run(store, clock)
    clock.pass_to(clock.now() + LONG_S)

    with lease(store, clock, reverts_etcd=True) as held:
        turned_back(store, clock, old if there else None)
        held.raise_if_lost()
        assert store.record.run == "rollback-1"
    assert store.record is None


def test_run_that_does_not_restore_etcd_loses_the_lease(store, clock):
    old = an_earlier_run(store, clock)
    clock.pass_to(clock.now() + LONG_S)

    with lease(store, clock, reverts_etcd=False) as held:
        turned_back(store, clock, old)
        with pytest.raises(LeaseLost):
            held.raise_if_lost()


def test_lease_taken_over_meanwhile_stays_with_its_new_holder(store, clock):
    with lease(store, clock, reverts_etcd=True) as held:
        now = clock.wall() + LONG_S
        taken = replace(store.record, holder="bob", run="drain-9", acquired=now, renewed=now, resource_version="99")
        turned_back(store, clock, taken)
        with pytest.raises(LeaseLost, match="bob"):
            held.raise_if_lost()
