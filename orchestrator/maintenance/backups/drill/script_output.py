"""Parse what the script of a drill (a test restore) printed about its temporary etcd and API server."""

from __future__ import annotations

import re
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import Section, Sections
from orchestrator.maintenance.etcd import members as etcd
from orchestrator.maintenance.etcd.hosts import parse_etcd_version

_GIT_VERSION = re.compile(r'"gitVersion": *"([^"]+)"')


@dataclass(frozen=True, slots=True)
class RestoredEtcd:
    """What the temporary etcd reported."""

    version: str
    key_hash: etcd.MemberHash | None
    revision: int
    key_counts: dict[str, int]  # a key prefix, or `all` -> the number of keys

    @property
    def hash_value(self) -> int:
        return self.key_hash.hash if self.key_hash else 0


def parse_etcd(parts: Sections) -> RestoredEtcd:
    status = parts.text("status")
    hashes = parts.text("hash")
    counted = [section for section in parts.get("count", ()) if section.text.strip().isdigit()]
    return RestoredEtcd(
        version=parse_etcd_version(parts.text("version")),
        key_hash=etcd.parse_hashes(hashes)[0] if hashes else None,  # the temporary etcd has one member
        revision=etcd.parse_status(status)[0].revision if status else 0,
        key_counts={section.fields[0]: int(section.text) for section in counted},
    )


@dataclass(frozen=True, slots=True)
class _ApiServerReads:
    """What the temporary API server reported."""

    version: str
    start_s: float
    read_s: float
    served_resources: set[str]
    counts: dict[str, int]  # resource -> the number of objects that were read
    errors: dict[str, str]  # resource -> why it could not be read


def parse_api_server(parts: Sections) -> _ApiServerReads | None:
    """Parse the following sections of the output. Return None if the script did not finish.

    server-began, ready    the times before and after the server's start
    kubernetes             its version, as JSON
    served                 the output of `kubectl api-resources`
    read RESOURCE COUNT    a resource that was read completely
    unread RESOURCE        the error of one that was not
    listed                 the time after the last read
    """
    if "listed" not in parts:
        return None
    version = _GIT_VERSION.search(parts.text("kubernetes"))
    return _ApiServerReads(
        version=version[1] if version else "",
        start_s=seconds_between(parts, "server-began", "ready"),
        read_s=seconds_between(parts, "ready", "listed"),
        served_resources={_served_resource(line) for line in parts.text("served").splitlines()},
        counts={section.fields[0]: int(section.fields[1]) for section in parts.get("read", ())},
        errors={section.fields[0]: end_of_output(section) for section in parts.get("unread", ())},
    )


def _served_resource(line: str) -> str:
    """Parse a line of `kubectl api-resources`: name, short names if any, version, namespaced, kind."""
    name, *rest = line.split()
    api_version = rest[-3]  # counted from the end, because the short names may be missing
    group, slash, _ = api_version.partition("/")
    return f"{name}.{group}" if slash else name


def seconds_between(parts: Sections, start: str, end: str) -> float:
    """Return the time between two sections that contain timestamps; 0 if the script did not reach `end`."""
    return max(0.0, float(parts.text(end) or 0.0) - float(parts.text(start) or 0.0))


def end_of_output(section: Section) -> str:
    """Return the last 300 characters of a section, on one line."""
    return " ".join(section.text.split())[-300:]
