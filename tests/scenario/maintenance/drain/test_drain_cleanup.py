"""A drain that fails cleans up, even if more calls fail in the meantime."""

import pytest

from orchestrator.errors import ApiForbidden
from tests.fakes.world import drain


def test_eviction_requests_are_withdrawn_after_two_evictions_fail(world, cluster):
    cluster.lifecycle.served = cluster.lifecycle.controlled = True
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",), responders=("example.com/db",))
    cluster.add_controller("ReplicaSet", "shop", "web", 2, on=("node-1",))
    cluster.forbidden.add("evict")

    with pytest.raises(ApiForbidden):  # with a grace period, pods without responders are evicted directly
        world.start(drain("node-1", eviction_requests=True, grace_period_s=5))

    assert ("request_eviction", "shop/db-0") in world.effects
    assert cluster.lifecycle.requests == {}
