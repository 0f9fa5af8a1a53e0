"""Choose the objects of an export to restore. Pure."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from orchestrator.errors import BadUsage
from orchestrator.kube.discovery import ResourceType

_SYSTEM = "kube-system"
#: API group and resource -> its description in the note about skipping it.
_SENSITIVE = {
    ("rbac.authorization.k8s.io", "clusterroles"): "cluster-wide roles",
    ("rbac.authorization.k8s.io", "clusterrolebindings"): "cluster-wide roles",
    ("apiregistration.k8s.io", "apiservices"): "aggregated APIs",
}
_ADMISSION = "admissionregistration.k8s.io"


@dataclass(frozen=True, slots=True)
class RestoreSelection:
    """What to restore. Empty fields select everything except what must be selected explicitly."""

    namespaces: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()  # as kubectl accepts them, or API groups
    excluded: tuple[str, ...] = ()  # likewise
    everything: bool = False  # also what must otherwise be selected explicitly


def is_named(known: ResourceType, names: tuple[str, ...]) -> bool:
    """Whether one of the names means this kind, or its API group."""
    return any(map(known.is_selected_by, names))


def is_selected(selection: RestoreSelection, known: ResourceType, namespace: str) -> bool:
    """Whether the options select an object.

    `namespace` is that of the object, the name of a Namespace, or "" for other cluster-wide objects.
    """
    if is_named(known, selection.excluded):
        return False
    named = is_named(known, selection.kinds)
    if namespace:
        return (namespace in selection.namespaces or not selection.namespaces) and (named or not selection.kinds)
    return named or not (selection.kinds or selection.namespaces)


def has_to_be_named(selection: RestoreSelection, known: ResourceType, namespace: str) -> str:
    """Return what a selected object is part of, if that is only restored by name; otherwise ""."""
    if selection.everything:
        return ""
    if namespace == _SYSTEM:
        return "" if _SYSTEM in selection.namespaces else _SYSTEM
    group = "webhooks and admission policies" if known.group == _ADMISSION else ""
    sensitive = group or _SENSITIVE.get((known.group, known.name), "")
    return "" if is_named(known, selection.kinds) else sensitive


def check_names(
    selection: RestoreSelection,
    renamed: Iterable[str],
    namespaces: Collection[str],
    kinds: Collection[ResourceType],
    served: Collection[ResourceType],
) -> None:
    """Check that the names in the options mean something.

    `renamed` has the old names of namespaces that get another one. `namespaces` and `kinds` are those of the export.
    What only the cluster serves can be excluded, too.
    """
    names = {known.full_name for known in kinds}
    unknown = [
        *(("--namespace", name, namespaces) for name in selection.namespaces if name not in namespaces),
        *(("--rename", name, namespaces) for name in renamed if name not in namespaces),
        *(("--kind", name, names) for name in selection.kinds if not _has(kinds, name)),
        *(("--exclude", name, names) for name in selection.excluded if not _has((*kinds, *served), name)),
    ]
    for flag, name, known in unknown[:1]:
        close = difflib.get_close_matches(name, known, 1)
        raise BadUsage(
            f"{flag}={name}: not found in the export",
            remedy=f"did you mean {close[0]}?" if close else f"the export contains {', '.join(sorted(known)[:10])}",
        )
    for name in renamed if selection.namespaces else ():
        if name not in selection.namespaces:
            raise BadUsage(f"--rename={name}: this namespace is not selected", remedy=f"add --namespace {name}")


def _has(kinds: Iterable[ResourceType], name: str) -> bool:
    return any(known.is_selected_by(name) for known in kinds)
