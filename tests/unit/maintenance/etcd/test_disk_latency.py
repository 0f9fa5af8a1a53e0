"""When etcd's histograms show a slow disk."""

import pytest

from orchestrator.maintenance.etcd.disk_latency import why_disk_is_slow
from tests.fakes.site_etcd import fsync_histogram


@pytest.mark.parametrize(
    "metrics",
    ["", fsync_histogram(fast=100, slow=100), fsync_histogram(fast=9900, slow=100)],
    ids=["no metrics", "too few samples", "99% may be under the limit"],
)
def test_no_warning_without_proof(metrics):
    assert why_disk_is_slow(metrics) == ""


def test_large_counts_have_an_exponent():
    assert why_disk_is_slow(fsync_histogram(fast=9_500_000, slow=500_000)).startswith("5.0% of WAL fsyncs")


def test_commits_have_their_own_limit():
    commits = fsync_histogram(fast=5000, slow=5000).replace("wal_fsync", "backend_commit")

    assert why_disk_is_slow(commits) == ""
    assert "commits took over 32 ms" in why_disk_is_slow(commits.replace('"0.032"} 10000', '"0.032"} 9000'))
