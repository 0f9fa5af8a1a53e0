"""Judge a member's disk by etcd's own latency histograms. Pure."""

from __future__ import annotations

import re
from typing import NamedTuple


class _Limit(NamedTuple):
    histogram: str
    operations: str  # for messages
    p99_s: float


#: Source: etcd's FAQ, on "failed to send out heartbeat on time" and "apply entries took too long".
_LIMITS = (
    _Limit("etcd_disk_wal_fsync_duration_seconds", "WAL fsyncs", p99_s=0.010),
    _Limit("etcd_disk_backend_commit_duration_seconds", "commits", p99_s=0.025),
)
#: With fewer, a handful of slow writes while the host booted would exceed the 99th percentile.
MIN_SAMPLES = 5000
_ALLOWED_SHARE = 0.01


def why_disk_is_slow(metrics: str) -> str:
    """Return how the latencies since etcd's start exceed its recommendations; "" if they do not, or are unknown."""
    return "; ".join(problem for limit in _LIMITS if (problem := _why_exceeded(limit, metrics)))


def _why_exceeded(limit: _Limit, metrics: str) -> str:
    # Source: Prometheus' text format: a bucket counts all samples up to `le`, and the last bound is `+Inf`.
    buckets = re.findall(rf'^{limit.histogram}_bucket\{{le="([0-9.]+|\+Inf)"\}} ([0-9.e+]+)$', metrics, re.MULTILINE)
    count_by_bound_s = {float(bound): float(count) for bound, count in buckets}
    total = count_by_bound_s.get(float("inf"), 0.0)
    if total < MIN_SAMPLES:
        return ""
    # The limit lies inside a bucket, whose samples may all be below it. So only the later buckets count.
    bound_s = min(bound_s for bound_s in count_by_bound_s if bound_s >= limit.p99_s)
    slow_share = (total - count_by_bound_s[bound_s]) / total
    if slow_share <= _ALLOWED_SHARE:
        return ""
    return (
        f"{slow_share:.1%} of {limit.operations} took over {bound_s * 1000:g} ms, "
        f"but 99% should take under {limit.p99_s * 1000:g} ms"
    )
