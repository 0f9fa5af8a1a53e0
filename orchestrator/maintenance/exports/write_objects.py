"""Save the objects that `etcd extract` has read from a snapshot.

The format is that of `resources export`: one manifest for each object, and an index file that describes them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from orchestrator.errors import BadUsage
from orchestrator.kube.manifests import is_recreated_by_kubernetes, prepare_for_apply
from orchestrator.maintenance.exports.files import ExportWriter, as_file
from orchestrator.maintenance.exports.layout import ObjectPath, path_of


def open_new_export(target: Path) -> ExportWriter:
    """Check that Secrets can be written there, and that no other export would be replaced."""
    writer = ExportWriter(target, private=True)
    if writer.previous_index:
        raise BadUsage(f"{target} already contains an export", remedy="use a new directory")
    return writer


def write_objects(
    writer: ExportWriter,
    objects: Sequence[Mapping[str, Any]],
    resources: Mapping[tuple[str, str], str],
    *,
    namespace: str,
    raw: bool,
    why_incomplete: str,
) -> int:
    """Write the objects, including Secrets, and return how many have a file.

    `resources` maps apiVersion and kind to a name such as `deployments`. With `raw`, all objects are written with all
    fields. The index records the `namespace` that the objects came from, and `why_incomplete`: why some are missing,
    or "".
    """
    kinds = {}
    to_write = [stored for stored in objects if raw or not is_recreated_by_kubernetes(stored)]
    for stored in to_write:
        api_version = stored["apiVersion"]
        kind = stored["kind"]
        metadata = stored["metadata"]
        resource = resources[api_version, kind]
        object_namespace = metadata.get("namespace", "")
        if raw:
            content = as_file(stored, {})
        else:
            cleaned = prepare_for_apply(stored)  # without the fields that only the server writes
            content = as_file(cleaned.manifest, cleaned.restore_metadata)
        group = api_version.rpartition("/")[0]
        writer.add(path_of(ObjectPath(object_namespace, resource, group, metadata["name"])), content)
        kinds[resource, api_version] = {
            "apiVersion": api_version, "kind": kind, "resource": resource, "namespaced": bool(object_namespace),
        }  # fmt: skip
    index = {
        "complete": not why_incomplete,
        "raw": raw,
        "secrets": "plain",
        "selection": {"namespaces": [namespace]},
        "kinds": [kinds[key] for key in sorted(kinds)],
        "unread": {"objects": why_incomplete} if why_incomplete else {},
        "encrypted": {},  # the fingerprints of encrypted Secrets
    }
    writer.finish(index, should_keep=lambda _: False)  # a new export has no earlier files to keep
    return len(to_write)
