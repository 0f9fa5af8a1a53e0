"""Which nodes are drained at the same time."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestrator.errors import BadUsage
from orchestrator.kube.model import OwnerRef, Pod
from orchestrator.maintenance.drain.rules.waves import WaveSize, parse_size, waves

NODES = ("a", "b", "c", "d", "e")


def pods(name, nodes, *, ready=True):
    owner = OwnerRef("StatefulSet", name, "apps/v1")
    return [Pod("shop", f"{name}-{n}", f"{name}-{n}", n, "Running", ready, controller=owner) for n in nodes]


@pytest.mark.parametrize(("text", "size"), [("3", 3), ("10%", 2), (" 25 %", 6), ("1%", 1), ("100%", 25)])
def test_a_share_is_rounded_down_but_not_to_nothing(text, size):
    assert parse_size(text).of(25) == size


@pytest.mark.parametrize("text", ["0", "0%", "101%", "-1", "1.5", "ten", "", "%", "9" * 5000])
def test_other_sizes_are_refused(text):
    with pytest.raises(BadUsage, match="invalid --max-unavailable"):
        parse_size(text)


def test_nodes_keep_their_order():
    assert waves(NODES, WaveSize(2), pods("db", "ac")) == (("a", "b"), ("c", "d"), ("e",))
    assert waves(NODES, WaveSize(1), pods("db", "ab")) == tuple((node,) for node in NODES)


def test_two_nodes_with_the_last_ready_pods_of_a_workload_are_not_drained_together():
    db = [*pods("db", "ab"), *pods("db", "z", ready=False)]

    assert waves(NODES, WaveSize(2), db) == (("a", "c"), ("b", "d"), ("e",))


def test_a_ready_pod_on_another_node_lets_them_go_together():
    assert waves(NODES, WaveSize(2), pods("db", "abz"))[0] == ("a", "b")


@settings(max_examples=60, derandomize=True, deadline=None)
@given(st.lists(st.sets(st.sampled_from(NODES), min_size=2), max_size=6), st.integers(1, 5))
def test_each_node_is_in_one_wave_and_no_wave_has_a_whole_workload(places, size):
    found = waves(NODES, WaveSize(size), [pod for i, own in enumerate(places) for pod in pods(f"app{i}", own)])

    assert sorted(node for wave in found for node in wave) == list(NODES)
    assert all(len(wave) <= size and not own <= {*wave} for wave in found for own in places)
