"""Tell from an object's `managedFields` whether somebody other than kubeadm has set a field. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from orchestrator.maintenance.kubeadm.edits.settings import Document, Edit


def is_set_by_hand(edit: Edit, addon: Document) -> bool:
    """Return whether a field manager other than kubeadm owns the edited setting."""
    entries = (entry for entry in addon["metadata"].get("managedFields") or () if entry.get("manager") != "kubeadm")
    return any(_owns(entry["fieldsV1"], edit.path) for entry in entries if entry.get("fieldsV1"))


def _owns(fields: Mapping[str, Any], path: Sequence[str]) -> bool:
    # Source: Kubernetes' documentation, "Server-Side Apply": `f:NAME` is a field, `k:{…}` an item of a list, and a
    # field without children is owned as a whole.
    if not path or not fields:
        return True
    first, *rest = path
    if not first.startswith("["):
        keys = [f"f:{first}"]
    elif any(key.startswith('k:{"name":') for key in fields):
        item_name = first[1:-1]
        keys = [f'k:{{"name":"{item_name}"}}']
    else:  # mounts and ports are not keyed by name, so any item may be the one
        keys = [key for key in fields if key.startswith("k:")]
    return any(_owns(fields[key], rest) for key in keys if key in fields)
