"""The checks of etcd's members that several commands share. Pure."""

from __future__ import annotations

from orchestrator.maintenance.preflight import Check, Severity

ETCD_ALARM = Check("EtcdAlarm", Severity.FORBIDDEN, "etcd has an active alarm", also=(Severity.ERROR,))
DIFFERENT_KEYS = Check(
    "DifferentKeys", Severity.FORBIDDEN, "etcd members have different keys, or their keys cannot be compared"
)
ETCD_HEALTH = Check("EtcdHealth", Severity.ERROR, "an etcd member is unhealthy", also=(Severity.FORBIDDEN,))
ETCD_QUORUM = Check(
    "EtcdQuorum",
    Severity.ERROR,
    "restarting one etcd member would lose quorum",
    also=(Severity.FORBIDDEN, Severity.WARNING, Severity.NOTE),
)
ETCD_VERSION = Check(
    "EtcdVersion",
    Severity.ERROR,
    "[a stale member list](upgrade-details.md) would break etcd 3.6, or cannot be ruled out",
)
TWO_ETCD_MEMBERS = Check("TwoEtcdMembers", Severity.ERROR, "etcd has only two members, so restarting one loses quorum")
