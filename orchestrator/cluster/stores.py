"""Stores: the directories and buckets where backups are kept, as steps see them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from orchestrator.engine.host import Host

#: The default limit of `get_bytes`. A snapshot's record, the file that describes it, is smaller than this.
RECORD_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class StoreEntry:
    """A file of a store. `modified` is in seconds since the epoch, by the store's clock."""

    name: str
    size_bytes: int
    modified: float


class ReadOnlyStore(Protocol):
    """A store that can only be read. All methods raise StoreError, and HostError too if the store is on a host."""

    @property
    def url(self) -> str:
        """The URL, for messages and logs. It reopens the same store, and contains no credentials."""

    def list_files(self) -> tuple[StoreEntry, ...]:
        """List the files by name, without unfinished ones. A store that does not exist yet has none."""

    def get(self, name: str, target: Path, *, limit_bytes: int | None = None) -> None:
        """Download a file of at most `limit_bytes` to `target`, which is replaced in one step, for this user only."""

    def get_bytes(self, name: str, limit_bytes: int = RECORD_BYTES) -> bytes:
        """Return the contents of a small file."""

    def free_bytes(self) -> int | None:
        """Return the free space; None if it is not known."""


class Store(ReadOnlyStore, Protocol):
    """A store that can be read and written."""

    def put(self, source: Path, name: str, sha256: str) -> None:
        """Upload a file and read it back. A file of that name is replaced in one step."""

    def put_bytes(self, content: bytes, name: str) -> None:
        """Upload a small file, like `put`."""

    def remove(self, name: str) -> None:
        """Delete a file, if it exists."""

    def tidy(self, older_than_s: float, now: float) -> tuple[str, ...]:
        """Delete the unfinished files of killed runs, and return their names. Younger ones may still be written."""


class OpenStore(Protocol):
    """The signature of `open_store`, which a higher layer provides."""

    def __call__(self, url: str, *, resolve_host: Callable[[str], Host] | None) -> Store:
        """Open the store of a URL."""


class ReadOnlyView:
    """The read-only half of a store, so that a dry run cannot write."""

    def __init__(self, store: ReadOnlyStore) -> None:
        self.url = store.url
        self.list_files = store.list_files
        self.get = store.get
        self.get_bytes = store.get_bytes
        self.free_bytes = store.free_bytes
