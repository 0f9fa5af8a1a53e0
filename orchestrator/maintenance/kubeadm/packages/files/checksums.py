"""Verify the binaries and archives of `--files` against the checksum files that come with them."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from pathlib import Path

from orchestrator.errors import Refused
from orchestrator.maintenance.kubeadm.packages.files.facts import listed_checksum
from orchestrator.messages.text import decode_text

#: A larger file is not a checksum file.
MAX_BYTES = 4 << 20
_LISTS = ("SHA256SUMS", "SHA512SUMS", "sha256sums", "sha256sums.txt", "SHA256SUMS.txt")


def digest(path: Path, algorithm: str = "sha256") -> str:
    """Return the checksum of a file."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, algorithm).hexdigest()


def expected_checksum(path: str, read: Callable[[str], bytes | None], shown_as: str) -> str:
    """Find the checksum of a file: next to it, or in a list in its directory or above.

    `read(relative_path)` returns a file's contents, or None. `shown_as` is the file's name in messages.
    """

    def read_text(name: str) -> str:
        try:
            return decode_text(read(name) or b"")
        except UnicodeDecodeError:
            return ""

    for extension in ("sha256", "sha512", "sha256sum"):
        if checksum := listed_checksum(read_text(f"{path}.{extension}"), path, ignore_names=True):
            return checksum
    for list_path, listed_as in _checksum_lists(path):
        if checksum := listed_checksum(read_text(list_path), listed_as, ignore_names=False):
            return checksum
    file_name = path.rpartition("/")[2]
    raise Refused(
        f"{shown_as} has no checksum; nothing was changed",
        remedy=f"put the publisher's {file_name}.sha256 next to it, or a SHA256SUMS that lists it",
    )


def _checksum_lists(path: str) -> Iterator[tuple[str, str]]:
    """Yield the lists that may have the checksum, each with the name under which it would list `path`.

    For `bin/kubelet`, these include (`bin/SHA256SUMS`, `kubelet`), and then (`SHA256SUMS`, `bin/kubelet`).
    """
    parts = path.split("/")
    for depth in reversed(range(len(parts))):
        relative_path = "/".join(parts[depth:])
        for name in _LISTS:
            yield "/".join([*parts[:depth], name]), relative_path


def verify(file: Path, expected: str, shown_as: str) -> str:
    """Return the SHA-256 of a file, or raise if the file does not have the expected SHA-256 or SHA-512."""
    sha256 = digest(file)
    expects_sha256 = len(expected) == len(sha256)
    actual = sha256 if expects_sha256 else digest(file, "sha512")
    if actual != expected:
        raise Refused(
            f"{shown_as} has the wrong checksum: got {actual[:16]}…, expected {expected[:16]}…; nothing was changed",
            remedy="download the file and its checksum again",
        )
    return sha256
