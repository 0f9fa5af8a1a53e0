"""Choose the objects of an export to restore. Pure.

Objects that affect the whole cluster are opt-in: those in kube-system, cluster-wide roles, webhooks and aggregated
APIs. They are only restored if --namespace or --kind names them, or with --all.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from orchestrator.errors import BadUsage
from orchestrator.kube.discovery import ResourceType
from orchestrator.messages.spelling import did_you_mean

_SYSTEM = "kube-system"
#: API group and resource -> its description in the note about skipping it.
_OPT_IN_CATEGORIES = {
    ("rbac.authorization.k8s.io", "clusterroles"): "cluster-wide roles",
    ("rbac.authorization.k8s.io", "clusterrolebindings"): "cluster-wide roles",
    ("apiregistration.k8s.io", "apiservices"): "aggregated APIs",
}
_ADMISSION_GROUP = "admissionregistration.k8s.io"


@dataclass(frozen=True, slots=True)
class RestoreSelection:
    """What to restore. Empty fields select everything except the opt-in objects."""

    namespaces: tuple[str, ...] = ()
    kinds: tuple[str, ...] = ()  # as kubectl accepts them, or API groups
    excluded: tuple[str, ...] = ()  # in the same form as `kinds`
    everything: bool = False  # --all: include the opt-in objects


def is_named(resource: ResourceType, names: tuple[str, ...]) -> bool:
    """Whether one of the names means this kind, or its API group."""
    return any(map(resource.is_selected_by, names))


def is_selected(selection: RestoreSelection, resource: ResourceType, namespace: str) -> bool:
    """Whether the options select an object.

    `namespace` is that of the object, the name of a Namespace, or "" for other cluster-wide objects.
    """
    if is_named(resource, selection.excluded):
        return False
    is_kind_named = is_named(resource, selection.kinds)
    if selection.kinds and not is_kind_named:
        return False
    if not selection.namespaces:
        return True
    # With --namespace, cluster-scoped objects are only restored if --kind selects them.
    is_cluster_scoped = not namespace
    return is_kind_named if is_cluster_scoped else namespace in selection.namespaces


def opt_in_category(selection: RestoreSelection, resource: ResourceType, namespace: str) -> str:
    """Return the object's category, such as `kube-system`, if it needs an explicit selection and has none; else ""."""
    if selection.everything:
        return ""
    if namespace == _SYSTEM:
        return "" if _SYSTEM in selection.namespaces else _SYSTEM
    if is_named(resource, selection.kinds):
        return ""
    if resource.group == _ADMISSION_GROUP:
        return "webhooks and admission policies"
    return _OPT_IN_CATEGORIES.get((resource.group, resource.name), "")


def check_names(
    selection: RestoreSelection,
    renamed: Collection[str],
    namespaces: Collection[str],
    kinds: Collection[ResourceType],
    served: Collection[ResourceType],
) -> None:
    """Raise BadUsage if the options refer to a namespace or kind that the export does not contain.

    `renamed` has the old names of namespaces that get another one. `namespaces` and `kinds` are those of the export.
    --exclude also accepts the cluster's kinds, which are in `served`.
    """
    kind_names = {resource.full_name for resource in kinds}
    _require_known("--namespace", selection.namespaces, namespaces)
    _require_known("--rename", renamed, namespaces)
    for name in selection.kinds:
        if not _matches_any(kinds, name):
            raise _not_found("--kind", name, kind_names)
    for name in selection.excluded:
        if not _matches_any((*kinds, *served), name):
            raise _not_found("--exclude", name, kind_names)
    for name in renamed:
        if selection.namespaces and name not in selection.namespaces:
            raise BadUsage(f"--rename={name}: this namespace is not selected", remedy=f"add --namespace {name}")


def _require_known(flag: str, names: Iterable[str], choices: Collection[str]) -> None:
    for name in names:
        if name not in choices:
            raise _not_found(flag, name, choices)


def _not_found(flag: str, name: str, choices: Collection[str]) -> BadUsage:
    contents = f"the export contains {', '.join(sorted(choices)[:10])}"
    return BadUsage(f"{flag}={name}: not found in the export", remedy=did_you_mean(name, choices, otherwise=contents))


def _matches_any(kinds: Iterable[ResourceType], name: str) -> bool:
    return any(resource.is_selected_by(name) for resource in kinds)
