"""Checks that upgrades share with other commands that change a host. Each command has its own facts for them."""

from __future__ import annotations

from orchestrator.maintenance.preflight import Check, Severity

REMOVED_APIS = Check("RemovedApis", Severity.ERROR, "clients use an API that the new version removes")
APIS_UNREAD = Check(
    "ApisUnread", Severity.NOTE, "the use of removed APIs could not be checked", also=(Severity.WARNING,)
)
UNFINISHED_PACKAGES = Check(
    "UnfinishedPackages", Severity.ERROR, "a package installation was interrupted", also=(Severity.WARNING,)
)
MISSING_BINARY = Check("MissingBinary", Severity.FORBIDDEN, "a host lacks a binary that the run needs")
DISK_SPACE = Check(
    "DiskSpace", Severity.ERROR, "too little space for packages, images or backups", also=(Severity.FORBIDDEN,)
)
HOST_UNKNOWN = Check(
    "HostUnknown",
    Severity.FORBIDDEN,
    "a host is unreachable; `--skip-node` leaves out a worker",
    also=(Severity.ERROR, Severity.WARNING),
)
