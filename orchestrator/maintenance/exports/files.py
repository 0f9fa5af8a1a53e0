"""Write the files of an export: a directory, or one archive.

`resources export` saves each object of a cluster as a YAML file. An index file lists the exported kinds, and says
whether the export is complete. Exporting into the same directory again updates it in place.
"""

from __future__ import annotations

import json
import os
import re
import stat
import tarfile
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

import msgspec
import yaml

from orchestrator.errors import BadUsage, StoreError
from orchestrator.formats.compression import import_zstd
from orchestrator.local.paths import exists, is_dir, refuse_special_file
from orchestrator.maintenance.exports.layout import INDEX, ObjectPath, parse_path
from orchestrator.output.manifests import as_yaml

#: The ending of an archive.
ARCHIVE_SUFFIX = ".tar.zst"
#: A field of the index. Up to 0.3.0, exports omitted objects with a controller, and did not have it.
HAS_CONTROLLED_OBJECTS = "controlledObjects"
#: A comment with metadata that a restore needs; see `orchestrator.kube.manifests`.
_METADATA_COMMENT = re.compile(
    r"^# (finished|lastApplied|managedFields|ownerReferences|reclaimPolicy): (.*)$", re.MULTILINE
)
#: These are too long to put before the object.
_TRAILING_COMMENTS = ("managedFields", "lastApplied")
_LEADING_FIELDS = ("apiVersion", "kind", "metadata")
_LEADING_METADATA = ("name", "namespace", "labels", "annotations")


def as_file(manifest: Mapping[str, Any], restore_metadata: Mapping[str, Any]) -> bytes:
    """Format an object. `restore_metadata` goes into comments, because a manifest has no fields for it."""
    comments = {name: f"# {name}: {json.dumps(value)}\n" for name, value in restore_metadata.items()}
    header = "".join(comment for name, comment in comments.items() if name not in _TRAILING_COMMENTS)
    footer = "".join(comment for name, comment in comments.items() if name in _TRAILING_COMMENTS)
    text = header + as_yaml(_in_stable_order(manifest)) + footer
    return text.encode(errors="surrogateescape")


def _in_stable_order(manifest: Mapping[str, Any]) -> dict[str, Any]:
    """Put the well-known fields first and sort all others, so that an object always gives the same text."""
    sorted_manifest: dict[str, Any] = msgspec.to_builtins(manifest, order="deterministic")
    if isinstance(metadata := sorted_manifest.get("metadata"), dict):
        sorted_manifest["metadata"] = _with_keys_first(_LEADING_METADATA, metadata)
    return _with_keys_first(_LEADING_FIELDS, sorted_manifest)


def _with_keys_first(names: Sequence[str], fields: dict[str, Any]) -> dict[str, Any]:
    return {name: fields[name] for name in names if name in fields} | fields


def read_restore_metadata(text: str) -> dict[str, Any]:
    """Return what `as_file` wrote into comments. Raise ValueError if a comment is not JSON."""
    return {name: json.loads(value) for name, value in _METADATA_COMMENT.findall(text)}


def _index_file(index: Mapping[str, Any]) -> bytes:
    """Format the index. It is also an empty List, so that `kubectl apply -R` ignores it."""
    return as_file({"apiVersion": "v1", "kind": "List", "items": [], "format": 1, **index}, {})


class ExportWriter:
    """Writes the files of an export. Unchanged files from the previous export are not touched. Thread-safe."""

    def __init__(self, target: Path, *, private: bool) -> None:
        """Check the target: a directory, or the name of an archive. Nothing is written before the first file.

        If `private`, only this user may read the files.
        """
        self.previous_index: Mapping[str, Any] = {}  # the index of the export that the directory already has
        self._target = target
        self._is_archive = target.name.endswith(ARCHIVE_SUFFIX)
        self._private = private
        self._written: set[str] = set()
        self._started = False
        self._known_directories: set[str] = set()  # these exist, so they need no further system calls
        self._new_directories: set[str] = set()  # this export created them, so they have no previous files
        self._lock = threading.Lock()
        self._closed = False
        self._temporary: tempfile.TemporaryDirectory[str] | None = None
        self._directory = target  # where the files go; for an archive, `_temporary` once writing has started
        try:
            refuse_special_file(target)
            if self._is_archive:
                self._check_archive()
            else:
                self._check_directory()
        except OSError as err:
            raise BadUsage(f"cannot use {target}: {err.strerror}", remedy=f"ls -ld {target}") from err

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        with self._lock:  # worker threads that outlive the `with` block must not write
            self._closed = True
            if self._temporary:
                self._temporary.cleanup()

    def _check_archive(self) -> None:
        if is_dir(self._target):
            raise BadUsage(
                f"{self._target} is a directory", remedy="use a file name, or a directory without this suffix"
            )
        if not is_dir(self._target.parent):
            raise BadUsage(f"directory {self._target.parent} not found", remedy=f"mkdir -p {self._target.parent}")

    def _check_directory(self) -> None:
        if not exists(self._target):
            return
        if not is_dir(self._target):
            raise BadUsage(f"{self._target} is a file", remedy=f"use a directory, or an archive: FILE{ARCHIVE_SUFFIX}")
        mode = stat.S_IMODE(self._target.stat().st_mode)
        if self._private and mode & 0o077:
            raise BadUsage(
                f"{self._target} would contain Secrets, but other users can access it (mode {mode:04o})",
                remedy=f"chmod 700 {self._target}",
            )
        if exists(self._target / INDEX):
            self.previous_index = parse_index((self._target / INDEX).read_bytes(), self._target / INDEX)
        elif others := sorted(path.name for path in self._target.iterdir() if not path.name.startswith(".")):
            raise BadUsage(
                f"{self._target} is not an export, and contains other files, such as {others[0]}",
                remedy="use a new directory",
            )

    def read_previous(self, path: str) -> bytes | None:
        """Return a file of the previous export, or None."""
        if _directory_of(path) in self._new_directories:
            return None
        with suppress(OSError), open(f"{self._directory}/{path}", "rb") as file:  # noqa: PTH123  faster than Path
            return file.read()
        return None

    def add(self, path: str, content: bytes) -> None:
        """Write the file of an object. After the `with` block has ended, do nothing."""
        try:
            with self._lock:
                if self._closed:
                    return
                self._ensure_started()
                self._write_if_changed(path, content)
                self._written.add(path)
        except OSError as err:
            raise _unwritable(self._target, err) from err

    def finish(self, index: Mapping[str, Any], *, should_keep: Callable[[ObjectPath], bool]) -> None:
        """Delete the files of objects that are gone, and write the index.

        `should_keep` decides whether to keep an object's file although it was not written.
        """
        try:
            self._ensure_started()
            exported_resources = _resources_in(self.previous_index) | _resources_in(index)
            for path in self._old_files():
                ref = parse_path(path)
                # The user's own files may have similar names, such as apps/base/kustomization.yaml.
                if ref and (ref.resource, ref.group) in exported_resources and not should_keep(ref):
                    self._delete(path)
            self._write_if_changed(INDEX, _index_file({**index, HAS_CONTROLLED_OBJECTS: True}))
            if self._is_archive:
                self._pack()
        except OSError as err:
            raise _unwritable(self._target, err) from err

    def _ensure_started(self) -> None:
        """Create the directory. Until the end, the index says that the export is not complete."""
        if self._started:
            return
        if self._is_archive:
            self._temporary = tempfile.TemporaryDirectory(dir=self._target.parent, prefix=f".{self._target.name}.")
            self._directory = Path(self._temporary.name)
        else:
            self._directory.mkdir(mode=0o700 if self._private else 0o777, parents=True, exist_ok=True)
        self._started = True
        self._write(INDEX, _index_file({**self.previous_index, "complete": False}))

    def _ensure_directory(self, directory: str) -> None:
        if directory in self._known_directories:
            return
        full_path = self._directory / directory
        if not is_dir(full_path):
            full_path.mkdir(mode=0o700 if self._private else 0o777, parents=True, exist_ok=True)
            self._new_directories.add(directory)
        self._known_directories.add(directory)

    def _write_if_changed(self, path: str, content: bytes) -> None:
        self._ensure_directory(_directory_of(path))
        if self.read_previous(path) != content:
            self._write(path, content)

    def _write(self, path: str, content: bytes) -> None:
        mode = 0o600 if self._private else 0o666
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        with os.fdopen(os.open(f"{self._directory}/{path}", flags, mode), "wb") as file:
            if self._private:
                os.fchmod(file.fileno(), mode)
            file.write(content)

    def _old_files(self) -> Iterator[str]:
        """Yield the files that this export did not write. Skip hidden top-level directories, such as .git."""
        for directory, subdirectories, names in os.walk(self._directory):
            if Path(directory) == self._directory:
                subdirectories[:] = [name for name in subdirectories if not name.startswith(".")]
            for name in names:
                path = (Path(directory) / name).relative_to(self._directory).as_posix()
                if path not in self._written:
                    yield path

    def _delete(self, path: str) -> None:
        file = self._directory / path
        file.unlink()
        with suppress(OSError):  # remove empty parents; rmdir fails at the first one that is not empty
            for directory in file.relative_to(self._directory).parents:
                if directory != Path():
                    (self._directory / directory).rmdir()

    def _pack(self) -> None:
        """Pack the files by name, without times and owners, so that the same files give the same archive."""
        packed = self._directory / f"packed{ARCHIVE_SUFFIX}"
        mode = 0o600 if self._private else 0o644

        def normalize(entry: tarfile.TarInfo) -> tarfile.TarInfo:
            entry.uid = entry.gid = entry.mtime = 0
            entry.uname = entry.gname = ""
            entry.mode = mode
            return entry

        with import_zstd().ZstdFile(packed, "wb") as file, tarfile.open(fileobj=file, mode="w|") as tar:
            for path in (INDEX, *sorted(self._written)):
                tar.add(self._directory / path, path, recursive=False, filter=normalize)
        packed.chmod(mode)
        packed.replace(self._target)


def _directory_of(path: str) -> str:
    return path.rpartition("/")[0]


def _resources_in(index: Mapping[str, Any]) -> set[tuple[str, str]]:
    """Return the resources of an export, with their groups."""
    return {(kind["resource"], kind["apiVersion"].rpartition("/")[0]) for kind in index.get("kinds", ())}


def parse_index(content: bytes, path: Path) -> Mapping[str, Any]:
    """Return the index of an export. `path` is its name in messages."""
    with suppress(yaml.YAMLError, UnicodeDecodeError):
        index = yaml.safe_load(content)
        if isinstance(index, dict) and index.get("format") == 1:
            return index
    raise BadUsage(f"{path} is not an export index that this version can read", remedy="use another export")


def _unwritable(path: Path, err: OSError) -> StoreError:
    return StoreError(
        f"cannot write {path}: {err.strerror}", remedy=f"check permissions and free space: ls -ld {path}; df -h {path}"
    )
