"""Compare two exports, or an export with the cluster."""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from orchestrator.cluster.connection import Connection
from orchestrator.commands.resources.export.command import ExportOptions, SecretValues, export
from orchestrator.commands.resources.export.selection import ExportSelection
from orchestrator.errors import ApiError, BadUsage
from orchestrator.kube.manifests import belongs_to_pod_or_node, has_controller
from orchestrator.maintenance.exports.compare import LEFT_OUT as VALUES_LEFT_OUT
from orchestrator.maintenance.exports.compare import Difference, ObjectKey, compare, implied_namespaces, key_of
from orchestrator.maintenance.exports.layout import (
    ENCRYPTED_SECRET_SUFFIX,
    OMITTED_SECRET_SUFFIX,
    ObjectPath,
    parse_path,
)
from orchestrator.maintenance.exports.read_export import Export, ExportedObject, read_export
from orchestrator.messages import suggest
from orchestrator.output.text import count


@dataclass(slots=True)
class _Dependents:
    """The objects that are not compared because of their owners. The objects of a raw export are always compared."""

    skip_controlled: bool  # an export of 0.3.0 or earlier lacks them, so they would all seem to be new
    _skipped: dict[str, set[ObjectKey]] = field(default_factory=dict)  # by the reason

    def skips(self, exported: ExportedObject) -> bool:
        """Whether an object is not compared. Count it if so."""
        owners = exported.restore_metadata.get("ownerReferences", ())
        key = key_of(exported.manifest)
        was_always_exported = not key.group and key.kind in ("PersistentVolumeClaim", "Secret")
        if belongs_to_pod_or_node(owners):  # they come and go with their pods
            why = "of pods or nodes"
        elif self.skip_controlled and has_controller(owners) and not was_always_exported:
            why = "of operators, which exports of 0.3.0 and earlier lack"
        else:
            return False
        self._skipped.setdefault(why, set()).add(key)
        return True

    def notes(self) -> list[str]:
        """Return a line for each reason."""
        return [f"did not compare {count(len(keys), 'object')} {why}" for why, keys in self._skipped.items()]


def diff(before: Path, after: Path) -> Difference:
    """Compare two exports."""
    old = read_export(before)
    new = read_export(after)
    dependents = _Dependents(skip_controlled=old.omits_controlled_objects or new.omits_controlled_objects)
    difference = compare(_objects(old, dependents), _objects(new, dependents))
    notes = [*_notes(old, new), *dependents.notes()]
    # Handwritten manifests often leave the namespace to `kubectl -n`. Compare again, with each such object in the
    # namespace of its counterpart.
    if namespace_by_object := implied_namespaces(difference):
        old_objects = _with_namespaces(_objects(old, dependents), namespace_by_object)
        new_objects = _with_namespaces(_objects(new, dependents), namespace_by_object)
        difference = compare(old_objects, new_objects)
        notes.append(f"{count(len(namespace_by_object), 'object')} without a namespace matched by kind and name")
    return replace(difference, notes=tuple(notes))


def diff_live(app: Connection, before: Path) -> Difference:
    """Compare an export with the same selection of objects in the cluster."""
    index = read_export(before).index  # the export's options; empty for a plain directory of manifests
    if not index:
        raise BadUsage(
            f"--live needs an export, but {before} is not one", remedy=suggest.orchestrator("resources export DIR")
        )
    if "selection" not in index:  # an export records its options last
        raise BadUsage(
            f"--live needs a finished export, but {before} was interrupted",
            remedy=suggest.orchestrator("resources export DIR"),
        )
    chosen = index["selection"]
    selection = ExportSelection(
        namespaces=tuple(chosen.get("namespaces", ())),
        kinds=tuple(chosen.get("kinds", ())),
        excluded=tuple(chosen.get("excluded", ())),
        selector=chosen.get("selector", ""),
    )
    # Secret values are read only if the export contains them. Only this user can read the directory.
    secrets = SecretValues.PLAIN if index["secrets"] == SecretValues.PLAIN else SecretValues.OMIT
    with tempfile.TemporaryDirectory(prefix="orchestrator-") as directory:
        target = Path(directory, "live")
        result = export(app, ExportOptions(target, selection, raw=index["raw"], secrets=secrets))
        if result.unread:
            raise ApiError(
                f"cannot read all of the cluster: {'; '.join(f'{name}: {why}' for name, why in result.unread.items())}",
                remedy=f"export without these kinds: {suggest.orchestrator('resources export DIR --exclude KIND')}",
            )
        return diff(before, target)


def _with_namespaces(
    manifests: Iterable[dict[str, Any]], namespace_by_object: Mapping[ObjectKey, str]
) -> Iterator[dict[str, Any]]:
    """Fill in missing namespaces."""
    for manifest in manifests:
        namespace = namespace_by_object.get(key_of(manifest))
        yield {**manifest, "metadata": {**manifest["metadata"], "namespace": namespace}} if namespace else manifest


def _notes(before: Export, after: Export) -> Iterator[str]:
    """Yield reasons why the comparison may be unreliable. Call this after reading both exports."""
    for source in (before, after):
        yield from source.notes()
        if not source.index.get("complete", True):
            unread = ", ".join(source.index.get("unread", ())) or "its export was interrupted"
            yield f"{source.title} is incomplete: {unread}"
    for name in ("selection", "raw"):
        if before.index and after.index and before.index.get(name) != after.index.get(name):
            yield f"the exports were made with different options ({name})"


def _objects(source: Export, dependents: _Dependents) -> Iterator[dict[str, Any]]:
    """Yield the objects, and a placeholder for each Secret whose values are omitted or encrypted."""
    for path, content in source.files():
        for exported in source.objects_of(path, content):
            if not dependents.skips(exported):
                yield exported.manifest
        ref = parse_path(path)
        if ref and path.endswith(OMITTED_SECRET_SUFFIX):
            try:
                type_and_keys = yaml.safe_load(content)
            except yaml.YAMLError as err:
                raise BadUsage(f"{source.name_of(path)}: not valid YAML", remedy="fix or remove the file") from err
            yield _placeholder_secret(ref, type_and_keys)
        elif ref and path.endswith(ENCRYPTED_SECRET_SUFFIX):
            # Ciphertext differs each time. The fingerprint changes with the Secret's resourceVersion or recipients.
            fingerprint = source.index.get("encrypted", {}).get(path)
            yield _placeholder_secret(ref, {"encrypted": fingerprint})


def _placeholder_secret(ref: ObjectPath, substitute: object) -> dict[str, Any]:
    """Return a Secret in which `substitute` is compared instead of the values."""
    metadata = {"name": ref.name, "namespace": ref.namespace}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, VALUES_LEFT_OUT: substitute}
