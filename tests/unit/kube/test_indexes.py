"""A snapshot's inherited indexes equal new ones."""

from types import SimpleNamespace

import pytest

from orchestrator.kube.indexes import IndexedObjects, grouped, having, in_namespaces, on_nodes


def tens(number):
    return number // 10 or None


@pytest.mark.parametrize(
    "changes", [{}, {"a": 12}, {"a": None}, {"b": 2}, {"b": 22, "c": None}, {"d": None}, {"e": 35}, {"e": None}]
)
def test_index_follows_changes_and_the_old_snapshot_stays(changes):
    before = IndexedObjects.of({"a": 1, "b": 10, "c": 11, "d": 20})
    grouped(before, tens)

    after = before.updated(changes)

    assert set(after) == set((before.by_name | changes).values()) - {None}
    assert {key: sorted(group) for key, group in grouped(after, tens).items()} == grouped(sorted(after), tens)
    assert grouped(before, tens) == {1: (10, 11), 2: (20,)}


def test_update_looks_only_at_what_has_changed():
    seen = []

    def is_negative(number):
        seen.append(number)
        return number < 0

    before = IndexedObjects.of({str(number): number for number in range(100)})
    having(before, is_negative)
    seen.clear()

    assert having(before.updated({"7": -7}), is_negative) == (-7,)
    assert seen == [7, -7]


def test_new_object_is_sorted_in():
    assert IndexedObjects.of({"b": 2}).updated({"a": 1}, sort=True) == (1, 2)


def test_objects_are_selected_by_namespace_or_node():
    pods = [SimpleNamespace(namespace="a", node="n1"), SimpleNamespace(namespace="b", node="n2")]

    assert in_namespaces(pods, ["b", "b", "c"]) == on_nodes(pods, ["n2"]) == pods[1:]
