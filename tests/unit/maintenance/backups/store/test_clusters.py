"""Which cluster a snapshot belongs to."""

from types import SimpleNamespace

import pytest

from orchestrator.maintenance.backups.store.clusters import current_clusters, key_of, matches, successors


def record(ca, at, revision, cluster="kubernetes", cluster_id="1"):
    return SimpleNamespace(cluster=cluster, ca_sha256=ca * 64, at=at, revision=revision, cluster_id=cluster_id)


@pytest.mark.parametrize(
    ("name", "selector", "expected"),
    [
        ("prod", "", True),
        ("prod", "prod", True),
        ("prod", "prod/AAAAAAAA", True),
        ("prod", "prod/bbbbbbbb", False),
        ("prod", "test/aaaaaaaa", False),
        ("eu/beef", "eu/beef", True),
    ],
)
def test_selector_is_a_name_with_an_optional_ca(name, selector, expected):
    assert matches(record("a", 1, 1, name), selector) is expected


@pytest.mark.parametrize(
    ("later", "clusters"),
    [
        (record("b", 30, 300), 1),
        (record("b", 15, 300), 2),
        (record("b", 30, 5), 2),
        (record("b", 30, 300, cluster_id="2"), 2),
        (record("b", 30, 300, cluster="test"), 2),
    ],
    ids=["replaced CA", "at the same time", "lower revision", "other etcd", "other name"],
)
def test_cluster_with_a_replaced_ca_counts_once(later, clusters):
    current = current_clusters([record("a", 10, 100), later, record("a", 20, 200)])

    assert len(current) == clusters
    assert (later.cluster, later.ca_sha256) in current


def test_successor_is_the_cluster_under_its_new_ca():
    old, new, other = records = record("a", 10, 100), record("b", 30, 300), record("c", 30, 300, cluster_id="2")

    assert successors(records, {key_of(old)}) == [key_of(new)]
    assert successors(records, {key_of(old), key_of(new)}) == successors(records, {key_of(other)}) == []
