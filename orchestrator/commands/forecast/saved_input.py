"""Read the sources of `forecast --from`: the output of kubectl and of the API server, in all its forms.

Every source is read as an `Export`. Only those that `orchestrator resources export` wrote have an `index`.

Files may show only a part of the cluster. The forecast warns about that, unless this module finds evidence against it:

- `saved.cluster_wide`: the kinds that were saved from all namespaces. They get no warning about a forgotten `-A`.
- `saved.typed_lists`: the kinds that came in a list such as `PodDisruptionBudgetList`. Even an empty one counts as
  saved, so it means that the cluster has no such objects.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from orchestrator.commands.forecast.saved_objects import (
    CONTROLLERS,
    GET_ALL,
    PDB,
    POD,
    SERVICE,
    SavedObjects,
    kind_of,
    namespace_of,
    save_hint,
)
from orchestrator.commands.forecast.saved_values import TEXT_FIELDS, normalize
from orchestrator.errors import BadUsage
from orchestrator.formats.kubernetes_yaml import TOO_DEEP
from orchestrator.maintenance.exports.layout import ENCRYPTED_SECRET_SUFFIX, OMITTED_SECRET_SUFFIX
from orchestrator.maintenance.exports.read_content import as_text, read_stream
from orchestrator.maintenance.exports.read_export import (
    MANIFEST_SUFFIXES,
    Export,
    is_list,
    is_meant_for_clusters,
    is_object,
    item_type,
    list_items,
    parse_documents,
    read_export,
)
from orchestrator.messages import suggest
from orchestrator.messages.text import names

STDIN = Path("-")
_SUFFIXES = (*MANIFEST_SUFFIXES, ".jsonl", ".ndjson")
#: Secrets of an export, and the container logs of `kubectl cluster-info dump`.
_IRRELEVANT = (ENCRYPTED_SECRET_SUFFIX, OMITTED_SECRET_SUFFIX, "/logs.txt")
_NAMESPACED = CONTROLLERS | {POD, PDB, SERVICE}
_WATCH_EVENTS = ("ADDED", "MODIFIED", "DELETED", "BOOKMARK", "ERROR")

#: Source: kubectl, `clusterinfo_dump.go`: without --output-directory, the logs are printed between the lists.
_LOGS = re.compile(r"^==== START logs for .*?(?:==== END logs for [^\n]*|\Z)", re.MULTILINE | re.DOTALL)
#: What kubectl prints to stderr. It is in the file after `2>&1`, and some of it is valid YAML.
_WARNINGS = re.compile(r"^(?:Warning: |No resources found|[IWE]\d{4} \d\d:\d\d:\d\d).*", re.MULTILINE)
_ERRORS = re.compile(
    r"^(?:Error from server|error: |Unable to connect to|The connection to the server).*", re.MULTILINE
)
_NOT_OBJECTS = {
    "a table printed by kubectl": re.compile(r"\s*(?:NAMESPACE|NAME)[ \t]+[A-Z]"),
    "a description printed by kubectl": re.compile(r"\s*Name: {2,}\S"),
}


def read_sources(sources: Sequence[Path]) -> SavedObjects:
    """Read the sources in order, so that later objects replace earlier ones."""
    if sources.count(STDIN) > 1:
        raise BadUsage("standard input can be read only once", remedy="remove the second --from -")
    saved = SavedObjects()
    for source in sources:
        _read_source(saved, _read_stdin() if source == STDIN else read_export(source))
    return saved


def _read_stdin() -> Export:
    remedy = f"pipe the objects in: {GET_ALL} | {suggest.orchestrator('forecast NODE --from -')}"
    if sys.stdin is None or sys.stdin.isatty():
        raise BadUsage("--from - reads standard input, which is a terminal or closed", remedy=remedy)
    try:
        content = read_stream("standard input", sys.stdin.buffer)
    except OSError as err:
        raise BadUsage(f"standard input cannot be read: {err.strerror}", remedy=remedy) from err
    if not content.strip():
        raise BadUsage("standard input is empty", remedy=remedy)
    return Export(Path("standard input"), {}, single_file_content=content)


def _read_source(saved: SavedObjects, export: Export) -> None:
    skipped = []

    def select_or_skip(path: str) -> bool:
        """Return whether to read a file. If not, add it to `skipped`, unless it is known to be irrelevant."""
        if path.lower().removesuffix(".gz").endswith(_SUFFIXES):
            return True
        if not path.endswith(_IRRELEVANT):
            skipped.append(path)
        return False

    for path, content in export.files(select_or_skip):
        file_name = export.name_of(path)
        try:
            documents, kubectl_error = _parse(file_name, content)
            if kubectl_error:
                saved.problems.append(f"Objects may be missing, because {file_name} contains an error: {kubectl_error}")
            if export.is_single_file or any(map(_is_from_kubernetes, documents)):
                _add_file(saved, file_name, documents)
            else:
                skipped.append(path)
        except RecursionError as err:
            raise BadUsage(f"{file_name}: {TOO_DEEP}", remedy=save_hint()) from err
    if skipped:
        saved.problems.append(
            f"Skipped files in {export.title} that are empty, have an unknown extension or contain no objects: "
            f"{names(sorted(skipped), 5)}. To read one of them, pass it with --from."
        )
    _record_export_scope(saved, export)


def _record_export_scope(saved: SavedObjects, export: Export) -> None:
    """Record how much of the cluster an export covers, according to its index."""
    if not export.index.get("complete", True):
        saved.problems.append(f"The export {export.title} is incomplete, so objects may be missing.")
    if any(export.index.get("selection", {}).get(option) for option in ("namespaces", "selector")):
        saved.problems.append(f"The export {export.title} is limited to some namespaces or labels.")
    elif export.index:
        saved.cluster_wide.update(_NAMESPACED)


def _parse(file_name: str, content: bytes) -> tuple[list[Any], str]:
    """Return the documents in a file, and the first error that kubectl wrote into it, or ""."""
    # Only annotations and messages contain non-ASCII text, so a wrong encoding cannot change the forecast.
    text = as_text(file_name, content, guess_encoding=True).replace("\ufeff", "")
    if "==== START logs for " in text:
        text = _LOGS.sub("", text)
    kubectl_error = ""
    if match := _ERRORS.search(text):
        kubectl_error = match[0].strip()[:200]
        text = _ERRORS.sub("", text)
    text = _WARNINGS.sub("", text)
    for description, pattern in _NOT_OBJECTS.items():
        if pattern.match(text):
            raise BadUsage(f"{file_name} is {description}, not JSON or YAML objects", remedy=save_hint())
    documents = parse_documents(file_name, text, text_fields=TEXT_FIELDS, split_appended=True)
    if not documents and kubectl_error:
        raise BadUsage(f"{file_name} contains only an error: {kubectl_error}", remedy=save_hint())
    return documents, kubectl_error


def _is_from_kubernetes(document: Any) -> bool:
    """Distinguish objects and API responses from the settings of other tools in the same directory."""
    if isinstance(document, list):
        return any(map(_is_from_kubernetes, document))
    return is_list(document) or _is_watch_event(document) or is_meant_for_clusters(document)


def _is_watch_event(document: Any) -> bool:
    return isinstance(document, dict) and document.get("type") in _WATCH_EVENTS and "object" in document


def _add_file(saved: SavedObjects, file_name: str, documents: list[Any]) -> None:
    if not documents:
        raise BadUsage(f"{file_name} is empty", remedy=save_hint())
    standalone_objects: list[dict[str, Any]] = []
    for document in _flatten(documents):
        if is_list(document):
            _add_list(saved, file_name, document)
        elif _is_watch_event(document):
            standalone_objects += _apply_watch_event(saved, file_name, document)
        else:
            standalone_objects.append(_add(saved, file_name, document))
    _record_scope(saved, standalone_objects)


def _add_list(saved: SavedObjects, file_name: str, document: dict[str, Any]) -> None:
    _refuse_other_responses(file_name, document)
    _record_completeness(saved, file_name, document)
    added = [_add(saved, file_name, item) for item in list_items([document])]
    _record_scope(saved, added)


def _apply_watch_event(saved: SavedObjects, file_name: str, event: dict[str, Any]) -> list[dict[str, Any]]:
    """Apply an event, and return the objects that it added."""
    if event["type"] == "BOOKMARK":
        return []
    if event["type"] == "DELETED":
        saved.remove(_as_manifest(saved, file_name, event["object"]))
        return []
    return [_add(saved, file_name, event["object"])]  # the object of an ERROR event is a Status, which is refused


def _flatten(documents: list[Any]) -> Iterable[Any]:
    """Yield documents, with arrays (`jq .items`, `jq -s`) replaced by their items."""
    for document in documents:
        if isinstance(document, list):
            yield from _flatten(document)
        else:
            yield document


def _record_completeness(saved: SavedObjects, file_name: str, document: dict[str, Any]) -> None:
    """Record what a list shows about its own completeness."""
    if typed := item_type(document):  # such as a PodList, unlike kubectl's generic List
        saved.typed_lists.add(kind_of(typed))
    metadata = document.get("metadata")
    # Source: Kubernetes, "API Concepts", "Retrieving large results sets in chunks".
    if isinstance(metadata, dict) and metadata.get("continue"):
        note = f"{file_name} contains one page of a longer list (metadata.continue is set), so objects may be missing."
        if note not in saved.problems:
            saved.problems.append(note)
    # kubectl sorts the keys, so `kind` follows the items. YAML that is cut off before it is still valid.
    if "apiVersion" in document and "kind" not in document:
        saved.problems.append(
            f"{file_name} seems to be truncated: its list has no `kind`, which kubectl writes at the end."
        )


def _record_scope(saved: SavedObjects, manifests: list[dict[str, Any]]) -> None:
    """Record that objects which were saved together come from `kubectl get -A`, if they span namespaces."""
    if len({namespace_of(manifest) for manifest in manifests} - {""}) > 1:
        saved.cluster_wide.update(map(kind_of, manifests))


def _add(saved: SavedObjects, file_name: str, document: Any) -> dict[str, Any]:
    manifest = _as_manifest(saved, file_name, document)
    saved.add(file_name, manifest)
    return manifest


def _as_manifest(saved: SavedObjects, file_name: str, document: Any) -> dict[str, Any]:
    """Check and normalize one object. If it lacks a namespace, use `default`, and note that in `saved`."""
    _refuse_other_responses(file_name, document)
    match document:
        case {"apiVersion": str(), "kind": str()}:
            pass
        case {"metadata": {"name": object_name}}:
            raise BadUsage(
                f"{file_name}: cannot tell whether {object_name} is a Pod or another kind: "
                "apiVersion or kind is missing",
                remedy=f"pass the whole API response instead of its items, or {save_hint()}",
            )
        case _:
            raise _not_an_object(file_name)
    try:
        manifest = normalize(document)
    except ValueError as err:
        raise BadUsage(f"{file_name}: {err}", remedy=save_hint()) from err
    if not is_object(manifest):
        raise _not_an_object(file_name)
    if kind_of(manifest) in _NAMESPACED and not namespace_of(manifest):
        manifest["metadata"]["namespace"] = "default"
        saved.without_namespace.append(f"{manifest['kind']} {manifest['metadata']['name']}")
    return manifest


def _not_an_object(file_name: str) -> BadUsage:
    message = f"{file_name}: not a Kubernetes object: apiVersion, kind and metadata.name are required"
    return BadUsage(message, remedy=save_hint())


def _refuse_other_responses(file_name: str, document: Any) -> None:
    match document:
        case {"kind": "Table", "rows": _}:
            problem = "a server-side Table, not the objects themselves"
        case {"kind": "PartialObjectMetadata" | "PartialObjectMetadataList"}:
            problem = "only metadata (PartialObjectMetadata), without spec and status"
        case {"kind": "Status", "message": message}:
            problem = f"an error from the API server: {message}"
        case _:
            return
    raise BadUsage(f"{file_name} contains {problem}", remedy=save_hint())
