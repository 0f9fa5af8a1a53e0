"""Find the differences between a node before and after kubeadm that nothing explains. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.maintenance.kubeadm.edits import objects
from orchestrator.maintenance.kubeadm.edits.older_addons import find_older, is_from_old_template
from orchestrator.maintenance.kubeadm.edits.older_manifests import with_kubeadm_defaults_of
from orchestrator.maintenance.kubeadm.edits.settings import (
    ADDONS,
    KUBECONFIGS,
    KUBELET,
    KUBELET_FLAGS,
    RUNTIME_ENDPOINT,
    RUNTIME_ENDPOINT_FLAG,
    Edit,
    SettingPath,
    differences,
    is_managed_by_kubeadm,
    is_object,
)

#: Source: kubeadm's `postupgrade.go`. 1.26 removes the first, 1.34 moves the second to the kubelet's configuration, and
#: 1.35 removes the third.
_REMOVED_FLAGS = (("--container-runtime",), (RUNTIME_ENDPOINT_FLAG,), ("--pod-infra-container-image",))
#: Source: `SetDefaults_DaemonSet`: from 1.21 on, the API server adds this field as 0.
_MAX_SURGE = ("updateStrategy", "rollingUpdate", "maxSurge")
_SUPER_ADMIN = "super-admin.conf"


class Setting(msgspec.Struct, frozen=True):
    """A setting that a plan has announced to change. Without a path, it stands for its whole target."""

    target: str
    path: tuple[str, ...] = ()


class ComparedState(msgspec.Struct, frozen=True):
    """A node at one moment."""

    documents: dict[str, dict[str, Any]] = {}  # by target; empty for an object that does not exist
    defaults: dict[str, dict[str, Any]] = {}  # what the node's kubeadm writes without extra arguments and patches
    announced: tuple[Setting, ...] = ()  # before an upgrade: what its plan lets change
    versions: dict[str, str] = {}  # before an upgrade: those of `kubelet` and `kubeadm`, for a rollback


def find_unplanned(before: ComparedState, after: ComparedState, announced: Sequence[Setting]) -> dict[str, list[Edit]]:
    """Return the unexplained changes by target. `value` is the old value, and `kubeadm_value` the new one."""
    unplanned = {}
    for target, old in before.documents.items():
        if target == objects.KUBEADM_CONFIG:  # kubeadm converts it to its own API version, and keeps the other keys
            continue
        if not old and target in objects.not_yet_created(before.documents):
            continue
        expected = [setting.path for setting in announced if setting.target == target]
        new_defaults = _changed_defaults(target, before, after)
        is_usual = _is_usual_for_object if is_object(target) else _is_usual_for_file
        changes = [
            change
            for change in differences(target, old, after.documents.get(target, {}))
            if not any(_is_within(change.path, path) or _is_within(path, change.path) for path in expected)
            and not any(_is_within(change.path, path) for path in new_defaults)
            and not is_usual(change, before, after)
        ]
        if changes:
            unplanned[target] = changes
    return unplanned


def _is_within(path: SettingPath, parent: SettingPath) -> bool:
    return path[: len(parent)] == parent


def _changed_defaults(target: str, before: ComparedState, after: ComparedState) -> list[SettingPath]:
    """Return the settings that the two versions of kubeadm write differently."""
    old, new = before.defaults.get(target), after.defaults.get(target)
    if not old or not new:
        return []
    if target in STATIC_PODS:  # the manifest may be older than the previous kubeadm, as after an interrupted upgrade
        old = with_kubeadm_defaults_of(old, before.documents[target])
    return [change.path for change in differences(target, old, new)]


def _is_usual_for_file(change: Edit, before: ComparedState, after: ComparedState) -> bool:
    target, path = change.target, change.path
    if target == KUBELET_FLAGS:
        # Source: kubeadm 1.24, `UpdateKubeletDynamicEnvFileWithURLScheme`.
        got_scheme = path == (RUNTIME_ENDPOINT_FLAG,) and change.kubeadm_value == f"unix://{change.value}"
        return got_scheme or (path in _REMOVED_FLAGS and change.kubeadm_value is None)
    if target == KUBELET and path == RUNTIME_ENDPOINT:
        return not change.value or RUNTIME_ENDPOINT_FLAG in before.documents.get(KUBELET_FLAGS, {})
    if target == KUBECONFIGS and path[0] in ("admin.conf", _SUPER_ADMIN):
        # Source: kubeadm 1.29, `createSuperAdminKubeConfig`: it writes both files from scratch.
        return _SUPER_ADMIN not in before.documents[KUBECONFIGS] and _SUPER_ADMIN in after.documents.get(target, {})
    if target == KUBECONFIGS:
        # Source: kubeadm 1.33, `UpdateKubeletKubeconfigServer`: a control plane node's kubelet gets its own API server.
        return path[0] == "kubelet.conf" and path[-1] == "server" and "kube-apiserver" in before.documents
    return is_managed_by_kubeadm(change)


def _is_usual_for_object(change: Edit, before: ComparedState, after: ComparedState) -> bool:
    target, path = change.target, change.path
    if target == objects.COREDNS_CONFIG_MAP and path[:2] in (("data", "Corefile"), ("data", "Corefile-backup")):
        return _is_new_version_of_corefile(before, after)
    if path[:2] in (("data", "kubelet"), ("data", "config.conf")):  # each version stores the fields that it knows
        return change.value is None or change.kubeadm_value is None or not change.value
    if path[-3:] == _MAX_SURGE and change.value is None and change.kubeadm_value == 0:
        return True
    return is_from_old_template(change, _older_addons(before), before.documents)


def _is_new_version_of_corefile(before: ComparedState, after: ComparedState) -> bool:
    """Whether kubeadm has migrated the Corefile, or has replaced an older default with its own."""
    old, new = (state.documents[objects.COREDNS_CONFIG_MAP] for state in (before, after))
    if (new.get("data") or {}).get("Corefile-backup") == objects.corefile_of(old):
        return True
    carried = objects.with_carried_data({objects.COREDNS_CONFIG_MAP: new}, {objects.COREDNS_CONFIG_MAP: old})
    return objects.corefile_of(carried.get(objects.COREDNS_CONFIG_MAP, {})) == objects.corefile_of(old)


def _older_addons(state: ComparedState) -> set[str]:
    addons = [addon for addon in ADDONS if state.documents.get(addon) and state.defaults.get(addon)]
    found = [each for addon in addons for each in differences(addon, state.documents[addon], state.defaults[addon])]
    return find_older(found, state.documents)
