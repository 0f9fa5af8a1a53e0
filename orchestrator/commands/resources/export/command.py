"""Read all objects of a cluster, and write each to its own file.

An index file records the options and the kinds of the export. Exporting to the same directory again updates it, and
deletes the files of objects that are no longer found.
"""

from __future__ import annotations

import hashlib
import json
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from orchestrator.cluster.connection import Connection
from orchestrator.commands.resources.export.selection import ExportSelection, choose_types, relevant_failures
from orchestrator.commands.resources.export.unread_kinds import coverage_of, kinds_to_retain
from orchestrator.engine.parallel import TaskFailed, Workers
from orchestrator.errors import ApiError, ApiForbidden, BadUsage
from orchestrator.kube.discovery import ResourceType, discover
from orchestrator.kube.manifests import is_recreated_by_kubernetes, prepare_for_apply
from orchestrator.kube.objects import ApiObjects, is_refusal
from orchestrator.maintenance.exports.files import ExportWriter, as_file
from orchestrator.maintenance.exports.layout import ENCRYPTED_SECRET_SUFFIX, OMITTED_SECRET_SUFFIX, ObjectPath, path_of
from orchestrator.messages import suggest

#: How many kinds are read in parallel. More would only wait for the interpreter, and hold more pages in memory.
AT_ONCE = 4
#: Part of a selection -> its option.
_FLAGS = {"namespaces": "--namespace", "kinds": "--kind", "excluded": "--exclude", "selector": "--selector"}


class SecretValues(StrEnum):
    """How Secret values are exported."""

    OMIT = "omit"
    ENCRYPTED = "encrypted"
    PLAIN = "plain"


@dataclass(frozen=True, slots=True)
class ExportOptions:
    """How to export, and what."""

    target: Path
    selection: ExportSelection
    raw: bool = False  # write the objects as the server has them
    secrets: SecretValues = SecretValues.OMIT
    recipients: tuple[str, ...] = ()
    encrypt: Callable[[bytes], bytes] = bytes  # encrypts for the recipients; the default changes nothing


@dataclass(frozen=True, slots=True)
class Exported:
    """What an export wrote, and what it left out."""

    target: Path
    secrets: SecretValues
    counts: Mapping[str, int]  # `deployments.apps` -> objects with a file
    secrets_left_out: int  # Secrets without their values
    created_again: int  # objects without a file, because Kubernetes recreates them
    unread: Mapping[str, str]  # kinds and versions of API groups that could not be read -> why
    destinations: tuple[str, ...] = ()  # where the archive is, if it was not written to `target`, which is its name
    deleted: tuple[str, ...] = ()  # the names of old exports there


@dataclass(slots=True)
class _Tally:
    """What was written of one kind."""

    resource_type: ResourceType
    written: int = 0
    secrets_left_out: int = 0
    created_again: int = 0
    encrypted: dict[str, str] = field(default_factory=dict)  # path -> a fingerprint of the encryption's inputs


def export(app: Connection, options: ExportOptions) -> Exported:
    """Write the selected objects to files. Nothing is written if the selection or the target cannot be used."""
    reader = ApiObjects(app.session, app.clock, app.sink, retry_timeout_s=app.settings.retry_timeout_s)
    with ExportWriter(options.target, private=options.secrets is not SecretValues.OMIT) as writer:
        _check_previous_export(writer, options)
        discovery = discover(reader)
        types = choose_types(discovery, options.selection)
        _check_namespaces(reader, options.selection.namespaces)
        tallies, failed_kinds = _Exporter(reader, writer, options).run(types)
        failed_apis = relevant_failures(discovery.failed, options.selection)
        unread = {**failed_apis, **failed_kinds}
        coverage = coverage_of([tally.resource_type for tally in tallies], failed_kinds, failed_apis)
        # A kind that cannot be read now keeps its index entry and its files from the previous export.
        index = _index(options, tallies, unread, kinds_to_retain(writer.previous_index, coverage))
        with suppress(ApiForbidden):
            index["cluster"] = reader.identity()
        writer.finish(index, should_keep=lambda ref: coverage.is_unread(ref.resource, ref.group))
    return Exported(
        target=options.target,
        secrets=options.secrets,
        counts={tally.resource_type.full_name: tally.written for tally in tallies if tally.written},
        secrets_left_out=sum(tally.secrets_left_out for tally in tallies),
        created_again=sum(tally.created_again for tally in tallies),
        unread=unread,
    )


def _check_previous_export(writer: ExportWriter, options: ExportOptions) -> None:
    """Refuse a directory in which this export would delete other objects, or the only copy of Secret values."""
    previous = writer.previous_index.get("selection")
    if previous is not None and _comparable(previous) != _comparable(selection_of(options)):
        raise BadUsage(
            f"{options.target} contains an export with a different selection: {_as_flags(previous) or 'all objects'}",
            remedy="use the same selection, or a new directory",
        )
    secrets = writer.previous_index.get("secrets", SecretValues.OMIT)
    if options.secrets is SecretValues.OMIT and secrets != SecretValues.OMIT:
        raise BadUsage(
            f"{options.target} contains Secret values, which this export would delete",
            remedy=f"add --secrets {secrets}, or use a new directory",
        )


def _comparable(selection: Mapping[str, Any]) -> dict[str, Any]:
    """Ignore the order of values, and --exclude, which may change between exports to skip an API that is down."""
    comparable = {name: value if isinstance(value, str) else set(value) for name, value in selection.items()}
    comparable.pop("excluded", None)
    return comparable


def _as_flags(selection: Mapping[str, Any]) -> str:
    """Format the selection of an index as command-line flags."""
    flags = []
    for name, flag in _FLAGS.items():
        if value := selection.get(name):
            flags.append(f"{flag} {value if isinstance(value, str) else ','.join(value)}")
    return " ".join(flags)


def _check_namespaces(reader: ApiObjects, namespaces: tuple[str, ...]) -> None:
    """Refuse a namespace that does not exist: its lists would be empty. Not everybody may read namespaces."""
    for name in namespaces:
        with suppress(ApiForbidden):
            if not reader.get_or_none(f"/api/v1/namespaces/{quote(name, safe='')}"):
                raise BadUsage(f'namespace "{name}" not found', remedy=suggest.kubectl("get namespaces"))


def selection_of(options: ExportOptions) -> dict[str, Any]:
    """Return the selection in the format of the index."""
    chosen = asdict(options.selection).items()
    return {name: value if isinstance(value, str) else list(value) for name, value in chosen if value}


def _index(
    options: ExportOptions, tallies: list[_Tally], unread: Mapping[str, str], retained_kinds: list[dict[str, Any]]
) -> dict[str, Any]:
    """Return the contents of the index. It has no times, so that it only changes if something else does.

    `retained_kinds` are the kinds of the previous export that could not be read.
    """
    written = [tally.resource_type for tally in tallies if tally.written]
    fingerprints: dict[str, str] = {}
    for tally in tallies:
        fingerprints.update(sorted(tally.encrypted.items()))
    kinds = [
        {
            "apiVersion": resource_type.api_version,
            "kind": resource_type.kind,
            "resource": resource_type.name,
            "namespaced": resource_type.namespaced,
        }
        for resource_type in written
    ]
    return {
        "complete": not unread,
        "raw": options.raw,
        "secrets": options.secrets.value,
        "selection": selection_of(options),
        "kinds": sorted([*kinds, *retained_kinds], key=lambda kind: (kind["apiVersion"], kind["resource"])),
        "unread": dict(unread),
        "encrypted": fingerprints,
    }


class _Exporter:
    """One export, with a thread for each kind that is read."""

    def __init__(self, reader: ApiObjects, writer: ExportWriter, options: ExportOptions) -> None:
        self._reader = reader
        self._writer = writer
        self._options = options
        self._stopped = threading.Event()

    def run(self, types: tuple[ResourceType, ...]) -> tuple[list[_Tally], dict[str, str]]:
        """Write all objects of these kinds. Return what was written, and the kinds that could not be read."""
        tallies: list[_Tally] = []
        failures: dict[str, ApiError] = {}
        with Workers(AT_ONCE) as workers:
            try:
                for resource_type in types:
                    workers.submit(resource_type.full_name, partial(self._export_kind, resource_type))
                while len(tallies) + len(failures) < len(types):
                    match workers.take(timeout_s=1.0):
                        case _Tally() as tally:
                            tallies.append(tally)
                        case TaskFailed(name, ApiError() as err) if is_refusal(err):
                            failures[name] = err
                        case TaskFailed(_, err):
                            raise err
                        case _:  # nothing arrived yet
                            continue
            finally:
                self._stopped.set()
        if failures and not tallies:
            raise next(iter(failures.values()))
        tallies.sort(key=lambda tally: tally.resource_type.full_name)
        return tallies, {name: str(err) for name, err in sorted(failures.items())}

    def _export_kind(self, resource_type: ResourceType) -> _Tally:
        tally = _Tally(resource_type)
        for page in self._pages(resource_type):
            for item in page:
                if self._stopped.is_set():
                    return tally
                self._write({"apiVersion": resource_type.api_version, "kind": resource_type.kind, **item}, tally)
        return tally

    def _pages(self, resource_type: ResourceType) -> Iterator[list[dict[str, Any]]]:
        namespaces = self._options.selection.namespaces
        selector = self._options.selection.selector
        query = {"labelSelector": selector} if selector else {}
        if not namespaces:
            yield from self._reader.pages(resource_type.path(), query)
        elif resource_type.namespaced:
            for namespace in namespaces:
                yield from self._reader.pages(resource_type.path(namespace), query)
        else:  # with --namespace, the only cluster-scoped kind that is exported is Namespace itself
            for namespace in namespaces:
                if namespace_object := self._reader.get_or_none(resource_type.path(name=namespace)):
                    yield [namespace_object]

    def _write(self, live_object: dict[str, Any], tally: _Tally) -> None:
        """Write the file of an object, unless Kubernetes recreates the object."""
        resource_type = tally.resource_type
        metadata = live_object["metadata"]
        options = self._options
        if not options.raw and is_recreated_by_kubernetes(live_object):
            tally.created_again += 1
            return
        ref = ObjectPath(metadata.get("namespace", ""), resource_type.name, resource_type.group, metadata["name"])
        tally.written += 1
        if resource_type.full_name == "secrets" and options.secrets is SecretValues.OMIT:
            tally.secrets_left_out += 1
            secret_type = json.dumps(live_object.get("type", ""))
            keys = json.dumps(sorted(live_object.get("data") or ()))
            self._writer.add(path_of(ref, OMITTED_SECRET_SUFFIX), f"type: {secret_type}\nkeys: {keys}\n".encode())
        elif resource_type.full_name == "secrets" and options.secrets is SecretValues.ENCRYPTED:
            self._write_encrypted(live_object, path_of(ref, ENCRYPTED_SECRET_SUFFIX), tally)
        else:
            self._writer.add(path_of(ref), self._content(live_object))

    def _write_encrypted(self, secret: dict[str, Any], path: str, tally: _Tally) -> None:
        """Write an encrypted Secret. Ciphertext differs each time, so the old file stays until an input changes."""
        metadata = secret["metadata"]
        inputs = [metadata.get("uid"), metadata.get("resourceVersion"), self._options.recipients, self._options.raw]
        fingerprint = hashlib.sha256(json.dumps(inputs).encode()).hexdigest()[:32]
        tally.encrypted[path] = fingerprint
        is_unchanged = self._writer.previous_index.get("encrypted", {}).get(path) == fingerprint
        old_ciphertext = self._writer.read_previous(path) if is_unchanged else None
        self._writer.add(path, old_ciphertext or self._options.encrypt(self._content(secret)))

    def _content(self, live_object: dict[str, Any]) -> bytes:
        if self._options.raw:
            return as_file(live_object, restore_metadata={})
        cleaned = prepare_for_apply(live_object)
        return as_file(cleaned.manifest, cleaned.restore_metadata)
