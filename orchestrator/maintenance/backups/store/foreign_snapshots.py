"""Snapshots from other tools: `etcdctl snapshot save` in a cron job, k0s, RKE, copies of `member/snap/db`.

They may have any name, and lack the JSON record that describes orchestrator's own snapshots. So their first bytes have
to show whether they are compressed, or encrypted with age. `identities` are files with age's private keys.
"""

from __future__ import annotations

import bz2
import gzip
import lzma
import re
import zlib
from collections.abc import Callable, Generator, Mapping, Sequence
from pathlib import Path

from orchestrator.errors import BadUsage, SnapshotInvalid
from orchestrator.maintenance.backups.store import encryption
from orchestrator.maintenance.backups.store.destinations.base import PIECE_BYTES, save
from orchestrator.maintenance.backups.store.keys import AGE_HEADERS

#: Stops a decompression bomb, and is far above any real database. Source: etcd, "System limits", suggests 8 GiB.
LIMIT_BYTES = 64 << 30
_ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
_Opener = Callable[[Path], gzip.GzipFile | bz2.BZ2File | lzma.LZMAFile]
#: First bytes of a compressed file -> the function that opens it.
_OPENERS: Mapping[bytes, _Opener] = {
    b"\x1f\x8b": gzip.GzipFile,
    b"BZh": bz2.BZ2File,
    b"\xfd7zXZ\x00": lzma.LZMAFile,
}
#: First bytes of an archive -> the command that unpacks it.
_ARCHIVES = {b"PK\x03\x04": "unzip", b"7z\xbc\xaf\x27\x1c": "7z x"}
_SNAPSHOT_NAME = re.compile(r"\.(db|snap|snapshot|bak|backup)(\.|$)|etcd|snapshot", re.IGNORECASE)
_UNRELATED_SUFFIX = re.compile(r"\.(json|ya?ml|txt|log|sh|py|md|part|tmp|sum|sig|asc|md5|sha\d+(sum)?)$", re.IGNORECASE)


def looks_like_snapshot(name: str) -> bool:
    """Guess from a file name whether the file is a snapshot."""
    return bool(_SNAPSHOT_NAME.search(name)) and not _UNRELATED_SUFFIX.search(name)


def is_packed(path: Path) -> bool:
    """Return whether a file is encrypted, compressed or an archive."""
    return _first_bytes(path).startswith((*AGE_HEADERS, *_OPENERS, *_ARCHIVES, _ZSTD_MAGIC))


def _first_bytes(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(max(map(len, AGE_HEADERS)))


def unpack(path: Path, directory: Path, identities: Sequence[Path] = ()) -> Path:
    """Decrypt and decompress a file into `directory`. Return the new file, or `path` if it is plain."""
    header = _first_bytes(path)
    plain = directory / f"{path.name}.plain"
    if header.startswith(AGE_HEADERS):
        if not identities:
            raise BadUsage(f"{path} is encrypted", remedy="pass the private key with --identity FILE")
        encryption.unpack(path, plain, compressed=False, identities=identities, limit_bytes=LIMIT_BYTES)
        return unpack(plain, directory)  # it may still be compressed
    if header.startswith(_ZSTD_MAGIC):
        encryption.unpack(path, plain, compressed=True, identities=(), limit_bytes=LIMIT_BYTES)
        return plain
    for magic, tool in _ARCHIVES.items():
        if header.startswith(magic):
            raise BadUsage(f"{path} is an archive", remedy=f"extract the snapshot first: {tool} {path}")
    opener = next((opener for magic, opener in _OPENERS.items() if header.startswith(magic)), None)
    if opener is None:
        return path
    save(_decompress(path, opener), plain)
    return plain


def _decompress(path: Path, opener: _Opener) -> Generator[bytes]:
    size_bytes = 0
    try:
        with opener(path) as source:
            while piece := source.read(PIECE_BYTES):
                size_bytes += len(piece)
                if size_bytes > LIMIT_BYTES:
                    raise SnapshotInvalid(
                        f"{path} expands to more than {LIMIT_BYTES >> 30} GiB, too large for a snapshot",
                        remedy="use another snapshot",
                    )
                yield piece
    except (OSError, EOFError, zlib.error, lzma.LZMAError) as err:
        raise SnapshotInvalid(f"cannot decompress {path}: {err}", remedy="use another snapshot") from err
