"""The cluster of these tests; files with another one have a fixture of the same name."""

import pytest

from tests.fakes.world import World


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    for node in ("node-1", "node-2"):
        world.cluster.add_node(node)
    return world


@pytest.fixture
def cluster(world):
    return world.cluster


@pytest.fixture
def third_node(cluster):
    cluster.add_node("node-3")
