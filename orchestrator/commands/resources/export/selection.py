"""Choose the kinds of an export. Pure."""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.errors import BadUsage
from orchestrator.kube.discovery import Discovery, ResourceType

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
    named = set(_named(discovery, selection.kinds, "--kind"))
    excluded = set(_named(discovery, selection.excluded, "--exclude"))
    chosen = named if selection.kinds else {known for known in discovery.types if _is_stored(known)}
    if selection.namespaces:  # the namespaces themselves have no labels to select
        chosen = {k for k in chosen if k.namespaced or (k.full_name == "namespaces" and not selection.selector)}
    return tuple(known for known in discovery.types if known in chosen - excluded)


def relevant_failures(failed: Mapping[str, str], selection: ExportSelection) -> dict[str, str]:
    """Return the APIs whose discovery failed, and that would have been exported."""

    def concerns(version: str) -> bool:
        group = version.partition("/")[0]
        return group in selection.kinds if selection.kinds else group not in {*selection.excluded, *_METRICS_GROUPS}

    return {version: why for version, why in failed.items() if concerns(version)}


def _is_stored(known: ResourceType) -> bool:
    return "create" in known.verbs and known.name != "events" and known.group not in _METRICS_GROUPS


def _named(discovery: Discovery, names: Sequence[str], flag: str) -> Iterable[ResourceType]:
    """Yield the kinds that a flag selects. `pods` does not include pod metrics."""
    groups = {version.partition("/")[0] for version in discovery.failed}
    for name in names:
        called = [known for known in discovery.types if known.is_selected_by(name)]
        if not called and name not in groups:
            known_names = [known.full_name for known in discovery.types]
            close = difflib.get_close_matches(name.lower(), known_names, 3)
            raise BadUsage(
                f"{flag}={name}: the cluster has no such kind",
                remedy=f"did you mean {' or '.join(close)}?" if close else suggest.kubectl("api-resources"),
            )
        yield from [known for known in called if _is_stored(known)] or called
