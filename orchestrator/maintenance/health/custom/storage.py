"""Interpret the statuses of Rook-Ceph and Longhorn, where the settings of a health check are not enough. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any

from orchestrator.errors import BadUsage
from orchestrator.kube import jsonpath
from orchestrator.kube.durations import duration
from orchestrator.messages.text import elapsed

CEPH = "cephclusters.ceph.rook.io"
LONGHORN = "volumes.longhorn.io"
#: A Ceph status is stale once it is this old and has also missed `_MISSED_UPDATES` updates.
#: This leaves time for Rook's operator to move to another node, and for clock skew.
STALE_AFTER_S = 600.0
_MISSED_UPDATES = 3
_PERCENT = "percent"
#: The share of degraded objects drifts as clients write.
_DRIFT_PERCENT = 1.0
#: (warning, unit, pattern) of the numbers that grow when a node is down. Object counts are left out, because they
#: also grow with every write.
#: Source: the output of `ceph status`, which Rook's `cephstatus.go` copies into `message`: "1 osds down", "1/3 mons
#: down", "Degraded data redundancy: 45/135 objects degraded (33.333%), 30 pgs degraded, 113 pgs undersized".
_CEPH_NUMBERS = (
    ("PG_DEGRADED", "pgs", r"(\d+) pgs? "),
    ("PG_DEGRADED", _PERCENT, r"\((\d+(?:\.\d+)?)%\)"),
    ("PG_AVAILABILITY", "pgs", r"(\d+) pgs? "),
    ("OSD_DOWN", "osds", r"(\d+) osds? down"),
    ("MON_DOWN", "mons", r"(\d+)/\d+ mons down"),
)


def is_in_transition(volume: Mapping[str, Any]) -> bool:
    """Return whether a Longhorn volume has no robustness only because it is being created, attached or detached."""
    # Source: longhorn-manager, `controller/volume_controller.go`: it is `unknown` from detaching until attached.
    return _text(volume, ".status.robustness") in ("", "unknown") and _text(volume, ".status.state") != "attached"


def why_stale(ceph: Mapping[str, Any], now: float) -> str:
    """Return why the status of a CephCluster is too old to trust; "" if it is not, or if its age is unknown."""
    # Source: Rook, `pkg/operator/ceph/cluster/cephstatus.go`: only a running operator updates it, by default every 60s.
    try:
        age_s = now - datetime.fromisoformat(_text(ceph, ".status.ceph.lastChecked")).timestamp()
        interval_s = duration(_text(ceph, ".spec.healthCheck.daemonHealth.status.interval") or "60s", "interval")
    except ValueError, BadUsage:
        return ""
    if age_s <= max(STALE_AFTER_S, _MISSED_UPDATES * interval_s):
        return ""
    return f"its status is {elapsed(age_s)} old, so Rook's operator may not be running"


def ceph_numbers(ceph: Mapping[str, Any]) -> Iterator[tuple[str, float, str]]:
    """Yield the name, value and message of each number that measures lost redundancy.

    For example, `("OSD_DOWN osds", 1.0, "1 osds down")`. A run tolerates a warning that Ceph already had when it
    began, but only while these numbers do not grow.
    """
    for warning, unit, pattern in _CEPH_NUMBERS:
        message = _text(ceph, f".status.ceph.details.{warning}.message")
        if message:
            numbers = map(float, re.findall(pattern, message))
            # Of "30 pgs degraded, 113 pgs undersized", take the larger number. The smaller one grows by itself, because
            # an empty undersized placement group becomes degraded with its first write.
            yield f"{warning} {unit}", max(numbers, default=0.0), message


def is_worse(name: str, before: float, now: float) -> bool:
    """Return whether one of `ceph_numbers` has grown."""
    tolerance = _DRIFT_PERCENT if name.endswith(_PERCENT) else 0.0
    return now > before + tolerance


def _text(manifest: Mapping[str, Any], path: str) -> str:
    return next((str(value) for value in jsonpath.parse(path).find(manifest) if value), "")
