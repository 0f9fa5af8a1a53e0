"""Create, update or recreate one object in the cluster."""

from __future__ import annotations

from typing import Any

from orchestrator.commands.resources.restore.records import Entry
from orchestrator.errors import ApiConflict
from orchestrator.kube.objects import ApiObjects


def restore_object(api: ApiObjects, entry: Entry, existing: str, *, field_manager: str) -> str:
    """Restore one object, and return what was done.

    `existing` says what to do with an object that existed before the run: `update` or `recreate`.
    Raise ApiError if the object is rejected, or if something has to happen before it can be applied.
    """
    if entry.replaces_default:
        existing = "update"
    if entry.existed and existing == "recreate":
        _delete_old(api, entry)
    if entry.deleted_claim_uid:  # the UID of a deleted PVC, to which this PVC's volume is still bound
        _free_volume(api, entry)
    _write(api, entry, field_manager, is_update=entry.existed and existing == "update")
    if entry.manifest["kind"] == "CustomResourceDefinition":
        _require_established(api, entry)
    if not entry.existed:
        return "created"
    return {"update": "updated", "recreate": "recreated"}[existing]


def _delete_old(api: ApiObjects, entry: Entry) -> None:
    api.remove(entry.path, entry.uid)
    live = api.get_or_none(entry.path)
    if live and live["metadata"]["uid"] == entry.uid:
        raise _retry_later(entry, "it is still being deleted")


def _write(api: ApiObjects, entry: Entry, field_manager: str, *, is_update: bool) -> None:
    """Write the object, and then put back the exported managedFields, or else the live ones.

    Our write makes us the field manager, so the next apply of Helm or Argo CD would otherwise conflict.
    """
    managed_fields = entry.managers
    if is_update and not managed_fields:
        managed_fields = read_section(api, entry, "metadata").get("managedFields") or ()
    api.write(entry.path, entry.manifest, manager=field_manager, skip_create=is_update)
    if managed_fields:
        api.merge(entry.path, {"metadata": {"managedFields": managed_fields}})


def _require_established(api: ApiObjects, crd: Entry) -> None:
    # Source: CustomResourceDefinitionStatus: the API server serves the kind once it is `Established`.
    conditions = read_section(api, crd, "status").get("conditions") or ()
    if not any((condition["type"], condition["status"]) == ("Established", "True") for condition in conditions):
        raise _retry_later(crd, "it is not established")


def read_section(api: ApiObjects, entry: Entry, name: str) -> dict[str, Any]:
    """Read a top-level field of the object in the cluster; empty if either does not exist."""
    live = api.get_or_none(entry.path) or {}
    return live.get(name) or {}


def _free_volume(api: ApiObjects, entry: Entry) -> None:
    """Make a deleted PVC's volume available to the new PVC."""
    # Source: component-helpers, `storage/volume/pv_helpers.go`, IsVolumeBoundToClaim: a claimRef without a UID matches
    # any PVC with that namespace and name.
    volume = api.get_or_none(entry.volume_path)
    if volume and (volume["spec"].get("claimRef") or {}).get("uid") == entry.deleted_claim_uid:
        precondition = {"resourceVersion": volume["metadata"]["resourceVersion"]}  # refused if somebody else was faster
        api.merge(
            entry.volume_path, {"metadata": precondition, "spec": {"claimRef": {"uid": None, "resourceVersion": None}}}
        )


def _retry_later(entry: Entry, why: str) -> ApiConflict:
    """Imitate a rejection by the API server, so that the step retries the object and reports `why`."""
    return ApiConflict(f"{entry.title}: {why}", remedy="check its status and finalizers", status=409)
