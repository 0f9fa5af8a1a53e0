"""Choose the kinds of an export. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from orchestrator.errors import BadUsage
from orchestrator.kube.discovery import Discovery, ResourceType
from orchestrator.messages import suggest
from orchestrator.messages.spelling import did_you_mean

#: API groups whose objects are metrics. Source: k8s.io/metrics.
_METRICS_GROUPS = {"metrics.k8s.io", "custom.metrics.k8s.io", "external.metrics.k8s.io"}


@dataclass(frozen=True, slots=True)
class ExportSelection:
    """What to export. Empty fields select everything."""

    namespaces: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()  # as kubectl accepts them, or API groups
    excluded: tuple[str, ...] = ()  # likewise
    selector: str = ""  # a label selector


def choose_types(discovery: Discovery, selection: ExportSelection) -> tuple[ResourceType, ...]:
    """Return the kinds to read.

    Events, metrics and read-only kinds are read only if `kinds` lists them.
    """
    named = set(_resolve_kinds(discovery, selection.kinds, "--kind"))
    excluded = set(_resolve_kinds(discovery, selection.excluded, "--exclude"))
    chosen = named if selection.kinds else set(filter(_is_exported_by_default, discovery.types))
    if selection.namespaces:
        # Of the cluster-scoped kinds, only the Namespaces themselves are exported, and only without a label selector.
        cluster_scoped = () if selection.selector else ("namespaces",)
        chosen = {resource for resource in chosen if resource.namespaced or resource.full_name in cluster_scoped}
    return tuple(resource for resource in discovery.types if resource in chosen - excluded)


def relevant_failures(failed: Mapping[str, str], selection: ExportSelection) -> dict[str, str]:
    """Return the APIs whose discovery failed, and that would have been exported.

    Both `failed` and the result map an API version, such as `metrics.k8s.io/v1beta1`, to its error.
    """

    def is_relevant(version: str) -> bool:
        group = version.partition("/")[0]
        if selection.kinds:
            return group in selection.kinds
        return group not in selection.excluded and group not in _METRICS_GROUPS

    return {version: why for version, why in failed.items() if is_relevant(version)}


def _is_exported_by_default(resource: ResourceType) -> bool:
    return "create" in resource.verbs and resource.name != "events" and resource.group not in _METRICS_GROUPS


def _resolve_kinds(discovery: Discovery, names: Sequence[str], flag: str) -> Iterable[ResourceType]:
    """Yield the kinds that a flag selects."""
    unavailable_groups = {version.partition("/")[0] for version in discovery.failed}
    for name in names:
        matches = [resource for resource in discovery.types if resource.is_selected_by(name)]
        if not matches and name not in unavailable_groups:
            known_names = [resource.full_name for resource in discovery.types]
            raise BadUsage(
                f"{flag}={name}: the cluster has no such kind",
                remedy=did_you_mean(name.lower(), known_names, otherwise=str(suggest.kubectl("api-resources"))),
            )
        # `pods` matches both Pods and pods.metrics.k8s.io. `events` has no preferred match, but was asked for.
        preferred = [resource for resource in matches if _is_exported_by_default(resource)]
        yield from preferred or matches
