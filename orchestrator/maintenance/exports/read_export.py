"""Read the objects of an export, or of other manifests.

An export is a directory or an archive that `resources export` wrote: manifests, and an index file that describes them.
"""

from __future__ import annotations

import json
import os
import tarfile
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from orchestrator.errors import BadUsage
from orchestrator.formats.compression import import_zstd
from orchestrator.formats.kubernetes_yaml import TOO_DEEP, read_documents
from orchestrator.local.paths import is_dir
from orchestrator.maintenance.exports.files import (
    ARCHIVE_SUFFIX,
    HAS_CONTROLLED_OBJECTS,
    parse_index,
    read_restore_metadata,
)
from orchestrator.maintenance.exports.layout import ENCRYPTED_SECRET_SUFFIX, INDEX
from orchestrator.maintenance.exports.read_content import as_text, read_file, read_stream
from orchestrator.messages.text import names
from orchestrator.output.text import count

#: The endings that `kubectl apply -R` reads.
MANIFEST_SUFFIXES = (".yaml", ".yml", ".json")


class ExportedObject(NamedTuple):
    """An object of a file."""

    path: str
    manifest: dict[str, Any]
    restore_metadata: dict[str, Any]  # what the export noted about the object, in comments of the file


@dataclass(frozen=True, slots=True)
class Export:
    """An export, or other manifests. Each call reads the files again, one at a time."""

    source: Path
    index: Mapping[str, Any]  # empty without an index
    #: The files that contain no Kubernetes objects. It is filled while they are read.
    skipped_files: set[str] = field(default_factory=set)
    single_file_content: bytes | None = field(default=None, repr=False)  # a pipe can be read only once

    @property
    def title(self) -> str:
        """The source as shown in messages. An archive's path is omitted, because it may be a temporary copy."""
        return self.source.name if self.source.name.endswith(ARCHIVE_SUFFIX) else str(self.source)

    @property
    def is_single_file(self) -> bool:
        """Whether the source is neither a directory nor an archive."""
        return self.single_file_content is not None

    @property
    def omits_controlled_objects(self) -> bool:
        """Whether a release up to 0.3.0 wrote the export, without the objects that operators control."""
        return self.index.get("raw") is False and not self.index.get(HAS_CONTROLLED_OBJECTS)

    def files(self, wanted: Callable[[str], bool] = lambda _: True) -> Iterator[tuple[str, bytes]]:
        """Yield the path and the contents of each wanted file, except for the index and hidden files.

        A single file is always yielded, because the user named it.
        """
        if self.single_file_content is None:
            yield from _files(self.source, lambda path: path != INDEX and wanted(path))
        else:
            name = self.source.name
            # Add a suffix if needed, because `objects_of` skips files with an unknown one.
            path = name if name.endswith((*MANIFEST_SUFFIXES, ENCRYPTED_SECRET_SUFFIX)) else f"{name}.yaml"
            yield path, self.single_file_content

    def name_of(self, path: str) -> str:
        """Return the name of one of `files` for messages."""
        return str(self.source) if self.is_single_file else f"{self.source}/{path}"

    def notes(self) -> Iterator[str]:
        """Yield notes for the user. Call this after reading all files."""
        if self.skipped_files:
            skipped = sorted(self.skipped_files)
            yield f"skipped {count(len(skipped), 'file')} without objects: {names(skipped, 5)}"

    def objects(self, decrypt: Callable[[bytes], bytes] | None = None) -> Iterator[ExportedObject]:
        """Yield the objects of all manifests.

        Without `decrypt`, encrypted Secrets are skipped. If the source itself is such a file, that is an error.
        """
        for path, content in self.files():
            yield from self.objects_of(path, content, decrypt)

    def objects_of(
        self, path: str, content: bytes, decrypt: Callable[[bytes], bytes] | None = None
    ) -> Iterator[ExportedObject]:
        """Yield the objects of one of `files`, like `objects`."""
        if not path.endswith((*MANIFEST_SUFFIXES, ENCRYPTED_SECRET_SUFFIX)):
            return
        if path.endswith(ENCRYPTED_SECRET_SUFFIX):
            if decrypt is None:
                if self.is_single_file:
                    raise BadUsage(
                        f"{self.source} is encrypted",
                        remedy="to restore it, add --identity FILE; to compare it, decrypt it first with age --decrypt",
                    )
                return
            content = decrypt(content)
        name = self.name_of(path)
        text = as_text(name, content)
        manifests = list(list_items(parse_documents(name, text)))
        restore_metadata = _parse_restore_metadata(name, text)
        # A directory may also contain other tools' files. A file that the user named has to be a manifest.
        if not self.is_single_file and manifests and not any(map(is_meant_for_clusters, manifests)):
            self.skipped_files.add(path)
            return
        for manifest in manifests:
            if not is_object(manifest):
                raise BadUsage(
                    f"{self.name_of(path)}: not a Kubernetes object: it needs apiVersion, kind and metadata.name",
                    remedy="fix or remove the file; a numeric name needs quotes",
                )
            yield ExportedObject(path, manifest, restore_metadata)


def read_export(source: Path) -> Export:
    """Open an export, a directory of manifests, or one file with manifests."""
    try:
        has_many_files = source.name.endswith(ARCHIVE_SUFFIX) or is_dir(source)
        if not has_many_files:
            return Export(source, index={}, single_file_content=read_file(source))
    except OSError as err:
        raise _unreadable(source, err) from err
    index_file = next(_files(source, lambda path: path == INDEX), None)
    if index_file is None:
        return Export(source, index={})
    _, content = index_file
    return Export(source, parse_index(content, source / INDEX))


def _files(source: Path, wanted: Callable[[str], bool]) -> Iterator[tuple[str, bytes]]:
    """Yield the path and the contents of each wanted file below the source, by name."""
    try:
        if source.name.endswith(ARCHIVE_SUFFIX):
            yield from _unpack(source, wanted)
        else:
            for directory, subdirectories, file_names in os.walk(source, onerror=_raise):
                subdirectories[:] = sorted(name for name in subdirectories if not _is_skipped_directory(name))
                for name in sorted(name for name in file_names if not name.startswith(".")):
                    file = Path(directory, name)
                    path = file.relative_to(source).as_posix()
                    if wanted(path):
                        yield path, read_file(file)
    except OSError as err:
        raise _unreadable(source, err) from err


def _is_skipped_directory(name: str) -> bool:
    return name.startswith(".") or name == "lost+found"  # only root can list a disk's lost+found


def _raise(err: OSError) -> None:
    """Stop `os.walk` at a directory that it cannot list. Otherwise, the objects in it would seem to be absent."""
    raise err


def _unreadable(source: Path, err: OSError) -> BadUsage:
    path = err.filename or source
    return BadUsage(f"cannot read {path}: {err.strerror}", remedy=f"ls -ld {path}")


def _unpack(archive: Path, wanted: Callable[[str], bool]) -> Iterator[tuple[str, bytes]]:
    """Yield the path and the contents of each wanted file in an archive."""
    zstd = import_zstd()
    try:
        with zstd.ZstdFile(archive) as file, tarfile.open(fileobj=file, mode="r|") as tar:
            for entry in tar:
                path = entry.name.removeprefix("./")  # `tar -C DIR .` adds this prefix
                if entry.isfile() and wanted(path) and (content := tar.extractfile(entry)):
                    yield path, read_stream(f"{archive}/{path}", content)
    except (zstd.ZstdError, tarfile.TarError, EOFError) as err:
        raise BadUsage(f"{archive} is damaged: {err}", remedy="use another export") from err


def parse_documents(
    name: str, text: str, *, text_fields: Collection[str] = (), split_appended: bool = False
) -> list[Any]:
    """Like `read_documents`, but raise BadUsage with the file name, the line and the cause."""
    remedy = "fix or remove the file"
    try:
        return read_documents(text, text_fields=text_fields, split_appended=split_appended)
    except json.JSONDecodeError as err:
        raise BadUsage(f"{name}:{err.lineno}: {err.msg}", remedy=remedy) from err
    except yaml.MarkedYAMLError as err:
        line = f":{err.problem_mark.line + 1}" if err.problem_mark else ""
        if "{{" in text:
            remedy = "if it is a Helm template, render it first (helm template), or remove the file"
        raise BadUsage(f"{name}{line}: {err.problem}", remedy=remedy) from err
    except yaml.YAMLError as err:
        raise BadUsage(f"{name}: not JSON or YAML: it contains control characters", remedy=remedy) from err
    except RecursionError as err:
        raise BadUsage(f"{name}: {TOO_DEEP}", remedy=remedy) from err
    except (ValueError, OverflowError) as err:
        raise BadUsage(f"{name}: {err}", remedy=remedy) from err


def _parse_restore_metadata(name: str, text: str) -> dict[str, Any]:
    try:
        return read_restore_metadata(text)
    except (ValueError, RecursionError) as err:
        message = f"{name}: a comment written by `resources export` is not valid JSON"
        raise BadUsage(message, remedy="fix or remove the file") from err


def is_list(document: object) -> bool:
    """Return whether a document is a List. Source: apimachinery, `unstructured/helpers.go`: it has `items`."""
    return isinstance(document, dict) and "items" in document and isinstance(document["items"], list | None)


def item_type(document: Mapping[str, Any]) -> dict[str, str]:
    """Return `apiVersion` and `kind` of the items of a typed list, such as a PodList. Empty for a generic List."""
    match document:
        case {"apiVersion": str(version), "kind": str(kind)} if kind.endswith("List") and kind != "List":
            return {"apiVersion": version, "kind": kind.removesuffix("List")}
        case _:
            return {}


def list_items(documents: Iterable[Any]) -> Iterator[Any]:
    """Yield the objects of documents, with Lists and arrays replaced by their items."""
    for document in documents:
        if isinstance(document, list):
            yield from list_items(document)
        elif is_list(document):
            # Source: apimachinery, `unstructured/helpers.go`, decodeToList: the API server omits the type of items.
            inherited = item_type(document)
            for item in list_items(document["items"] or ()):
                yield inherited | item if inherited and isinstance(item, dict) else item
        else:
            yield document


def is_meant_for_clusters(document: object) -> bool:
    """Distinguish manifests, even invalid ones, from other tools' files, such as values.yaml and kustomization.yaml."""
    match document:
        case {"apiVersion": str(version), "kind": str(), **rest}:
            return "metadata" in rest and not version.startswith("kustomize.config.k8s.io/")
        case _:
            return False


def is_object(manifest: object) -> bool:
    """Return whether a document has a type and a name."""
    match manifest:
        case {"apiVersion": str(), "kind": str(), "metadata": {"name": str()} as metadata}:
            return isinstance(metadata.get("namespace") or "", str)
        case _:
            return False
