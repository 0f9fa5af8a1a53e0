"""The tar archive of a recovery set: the files of one control plane node from which new machines can be rebuilt.

It contains the cluster's keys, so it is only opened in memory.
"""

from __future__ import annotations

import contextlib
import io
import json
import posixpath
import tarfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import IO

import msgspec

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.errors import BackupError, OrchestratorError, SnapshotInvalid
from orchestrator.maintenance.backups import recovery_set
from orchestrator.maintenance.backups.recovery_set import (
    CONFIGMAPS,
    ETCDUTL_PATH,
    LAYOUT,
    MANIFESTS,
    PER_NODE_CERTIFICATES,
    NewMember,
    RecoverySetInfo,
)
from orchestrator.maintenance.kubeadm.site.facts import is_kubeadm_pod

#: etcd's binaries make up most of a set.
LIMIT_BYTES = 1 << 30
#: In the archive for a new host: the directory with the host's files.
HOST = "host"
#: In the same archive: the configuration of `kubeadm init`.
CONFIGURATION = "kubeadm.yaml"


@dataclass(frozen=True, slots=True)
class ArchivedFile:
    """A file as it was on its host. The owner is numeric, because a new machine may have different user names."""

    content: bytes
    mode: int = 0o600
    uid: int = 0
    gid: int = 0
    modified_s: float = 0.0


@dataclass(frozen=True, slots=True)
class RecoverySet:
    #: Absolute path on the host -> file. Files that the backup adds have relative paths: `CONFIGMAPS` and `tools/…`.
    files: Mapping[str, ArchivedFile]
    info: RecoverySetInfo


def with_configuration(archive: bytes, configuration: Callable[[], str]) -> bytes:
    """Add kubeadm's configuration to a set from a host without kubectl. It is fetched only if the set lacks it."""
    with _open(io.BytesIO(archive), "the collected archive") as tar:
        has_configuration = CONFIGMAPS in map(_path_in_set, tar.getnames())
    if has_configuration:
        return archive
    text = configuration()
    if not text:
        return archive
    item = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "kubeadm-config"},
        "data": {"ClusterConfiguration": text},
    }
    return _append(archive, CONFIGMAPS, json.dumps({"apiVersion": "v1", "kind": "List", "items": [item]}).encode())


def with_layout(archive: bytes, layout: HostLayout) -> bytes:
    """Add the host's file layout to a set."""
    return _append(archive, LAYOUT, msgspec.json.encode(layout))


def _append(archive: bytes, name: str, content: bytes) -> bytes:
    file = io.BytesIO(archive)
    with _open(file, "the collected archive", append=True) as tar:
        _add(tar, name, ArchivedFile(content))
    return file.getvalue()


def read(archive: IO[bytes], where: str) -> RecoverySet:
    files = _unpack(archive, where)
    return RecoverySet(files, recovery_set.parse_set(_decode_config_files(files), files.keys()))


def check_collected(archive: IO[bytes], node: str) -> tuple[str, ...]:
    """Check a new set, and return warnings for the operator.

    A missing file that the node should have is an error, because the operator can still provide it. A file that was
    never on the nodes, such as the key of an external CA, is only a warning, because no backup could contain it.
    """
    files = _unpack(archive, f"the archive from {node}")
    texts = _decode_config_files(files)
    optional = recovery_set.optional_files(texts, files)
    missing = recovery_set.missing_files(texts, files)
    if missing_required := [path for path in missing if path not in optional]:
        raise _incomplete_error(node, missing_required)
    by_hand = "`etcd restore --onto` cannot use its recovery set, so you would have to rebuild manually"
    if missing:  # only optional files
        return (f"{node} has no {', '.join(missing)}: {by_hand}; back up the missing files separately",)
    try:
        if why := recovery_set.why_not_rebuildable(texts):
            return (f"{node} {why}: {by_hand}",)
        info = recovery_set.parse_set(texts, files.keys())
    except OrchestratorError as err:
        err.remedy = f"fix that on {node}"
        raise
    return recovery_set.rebuild_warnings(info, texts)


def _incomplete_error(node: str, missing: list[str]) -> BackupError:
    # The ConfigMaps come from the API, and the rest from the disk. Source: `collect_recovery_set.sh`.
    remedies = []
    if CONFIGMAPS in missing:
        remedies.append(f"check that the API server responds, or install kubectl on {node}")
    if any(path != CONFIGMAPS for path in missing):
        remedies.append(f"find out why these files are missing on {node}")
    return BackupError(
        f"the recovery set of {node} lacks files that a rebuild needs: {', '.join(missing)}",
        remedy="; ".join(remedies),
    )


@contextlib.contextmanager
def _open(archive: IO[bytes], where: str, *, append: bool = False) -> Iterator[tarfile.TarFile]:
    try:
        with tarfile.open(fileobj=archive, mode="a:" if append else "r:") as tar:
            yield tar
    except (tarfile.TarError, EOFError, OSError) as err:
        raise SnapshotInvalid(
            f"{where} is not a recovery set: {err}", remedy="use an unmodified NAME.recovery.tar.zst.age file"
        ) from err


def _unpack(archive: IO[bytes], where: str) -> dict[str, ArchivedFile]:
    files: dict[str, ArchivedFile] = {}
    with _open(archive, where) as tar:
        for entry in tar:
            content = tar.extractfile(entry) if entry.isfile() else None
            if content is not None:
                files[_path_in_set(entry.name)] = ArchivedFile(
                    content.read(), mode=entry.mode & 0o7777, uid=entry.uid, gid=entry.gid, modified_s=entry.mtime
                )
            elif entry.islnk() and _path_in_set(entry.linkname) in files:
                # Only sets from before 0.3.0 have these.
                # Source: GNU tar with `--dereference` stores a second path to a file, even a symlink, as a hard link.
                files[_path_in_set(entry.name)] = files[_path_in_set(entry.linkname)]
    if unsafe_paths := [name for name in files if ".." in name.split("/")]:
        raise SnapshotInvalid(
            f"{where} contains the invalid path {unsafe_paths[0]}", remedy="find out what wrote that file"
        )
    return files


def _decode_config_files(files: Mapping[str, ArchivedFile]) -> dict[str, str]:
    """Return path -> text of the layout, kubeadm's ConfigMaps, the manifests and the kubelet's settings."""

    def decode(paths: Iterable[str]) -> dict[str, str]:
        return {path: files[path].content.decode(errors="replace") for path in paths if path in files}

    texts = decode([LAYOUT, CONFIGMAPS, *(path for path in files if path.startswith(f"{MANIFESTS}/"))])
    layout = recovery_set.layout_of(texts)  # says where the kubelet's files are
    return texts | decode(recovery_set.kubelet_files(layout))


def _path_in_set(name: str) -> str:
    """Return the key in `RecoverySet.files`. The host packs its files without the leading slash."""
    name = name.removeprefix("./")
    is_added_by_backup = name == CONFIGMAPS or name.startswith("tools/")
    return name if is_added_by_backup else f"/{name}"


def pack_for_node(
    source: RecoverySet, node: NewMember, members: Iterable[NewMember], parked_manifests_dir: str
) -> bytes:
    """Pack the tar archive from which `node` is rebuilt: the set's files, adapted to its name and address.

    kubeadm's manifests go into `parked_manifests_dir`, so that they do not start before etcd's data is there. Other
    static pods start with the kubelet, because the API's address may depend on them, as with kube-vip.
    """
    members = tuple(members)
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for path, file in sorted(source.files.items()):
            is_host_file = path.startswith("/")
            is_recreated_by_kubeadm = path in PER_NODE_CERTIFICATES or _is_kubeconfig(path)
            if not is_host_file or is_recreated_by_kubeadm:
                continue
            is_manifest = path.startswith(f"{MANIFESTS}/")
            is_parked = is_manifest and is_kubeadm_pod(Manifest(path, file.content.decode()))
            target = f"{parked_manifests_dir}/{posixpath.basename(path)}" if is_parked else path
            content = file.content
            if is_adapted_to_node(path, source):
                content = recovery_set.file_for_node(path, content.decode(), source.info, node, members).encode()
            _add(tar, f"{HOST}{target}", replace(file, content=content))
        if tool := source.info.restore_tool:
            _add(tar, ETCDUTL_PATH, replace(source.files[tool], mode=0o700, uid=0, gid=0))
        _add(tar, CONFIGURATION, ArchivedFile(recovery_set.init_configuration(source.info, node).encode()))
    return archive.getvalue()


def is_adapted_to_node(path: str, source: RecoverySet) -> bool:
    """Return whether `pack_for_node` replaces the node's name and address in this file."""
    return path.startswith(f"{MANIFESTS}/") or path in source.info.kubelet_files


def _is_kubeconfig(path: str) -> bool:
    """Check for a kubeadm kubeconfig. It contains a node's own, expiring certificate, so kubeadm creates a new one."""
    return posixpath.dirname(path) == "/etc/kubernetes" and path.endswith(".conf")


def _add(tar: tarfile.TarFile, name: str, file: ArchivedFile) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(file.content)
    entry.mtime = file.modified_s
    entry.mode = file.mode
    entry.uid = file.uid
    entry.gid = file.gid
    tar.addfile(entry, io.BytesIO(file.content))
