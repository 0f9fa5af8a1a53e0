"""Find the kinds that an export could not read. They keep their files and index entries from the previous export."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from orchestrator.kube.discovery import ResourceType


@dataclass(frozen=True, slots=True)
class KindCoverage:
    """Which kinds an export could read, and which it could not."""

    read_kinds: set[str]  # such as `deployments.apps`
    failed_kinds: set[str]
    failed_groups: set[str]  # API groups with a version whose discovery failed

    def is_unread(self, resource: str, group: str) -> bool:
        """Return whether the kind was missed because listing it, or discovering its group, failed."""
        kind = f"{resource}.{group}" if group else resource
        if kind in self.read_kinds:
            return False
        return kind in self.failed_kinds or group in self.failed_groups


def coverage_of(
    read_types: Iterable[ResourceType], failed_kinds: Iterable[str], failed_api_versions: Iterable[str]
) -> KindCoverage:
    """Combine the results of listing each kind with the API versions whose discovery failed."""
    return KindCoverage(
        read_kinds={resource_type.full_name for resource_type in read_types},
        failed_kinds=set(failed_kinds),
        failed_groups={_group_of(api_version) for api_version in failed_api_versions if "/" in api_version},
    )


def kinds_to_retain(previous_index: Mapping[str, Any], coverage: KindCoverage) -> list[dict[str, Any]]:
    """Return the previous index's entries for the kinds that cannot be read now."""
    previous_kinds = previous_index.get("kinds", ())
    return [kind for kind in previous_kinds if coverage.is_unread(kind["resource"], _group_of(kind["apiVersion"]))]


def _group_of(api_version: str) -> str:
    """Return `apps` for `apps/v1`, and "" for `v1`."""
    return api_version.rpartition("/")[0]
