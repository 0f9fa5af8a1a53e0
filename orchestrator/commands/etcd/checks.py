"""The checks that several `etcd` commands share. Each command has its own facts for them."""

from __future__ import annotations

from orchestrator.maintenance.preflight import Check, Severity

UNKNOWN_HOST = Check("UnknownHost", Severity.FORBIDDEN, "the host of an etcd member is unknown")
UNMANAGED_COMPONENT = Check(
    "UnmanagedComponent", Severity.FORBIDDEN, "a component is neither a static pod nor a systemd service"
)
SEPARATE_WAL = Check("SeparateWal", Severity.FORBIDDEN, "etcd has a separate `--wal-dir`")
