"""Read bbolt databases: buckets of sorted pairs, in a tree of pages.

A file may be damaged or malicious. Each page is read at most once, the pairs of a page may not overlap, and pages
larger than etcd's are refused. So the time is limited by the size of the file, and the memory by that of a page.

Source: bbolt 1.4 and 1.5, `internal/common` (meta, page, bucket) and `tx_check.go`. Numbers are in the byte order of
the machine that wrote the file; big-endian ones (s390x) get a specific error.
"""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO, NamedTuple

from orchestrator.errors import SnapshotInvalid

#: An element of a page. This is a plain tuple for speed: a database has millions of them.
#: - On a leaf page: (flags, key, start of the value, end of the value).
#: - On a branch page: (the child's page number, the child's first key, unused, unused).
_Element = tuple[int, bytes, int, int]

#: bbolt uses the page size of the machine. Source: Go's ports to Linux.
PAGE_SIZES = (4096, 8192, 16384, 32768, 65536)
#: etcd suggests 8 GiB at most.
MAX_FILE_BYTES = 128 << 30
#: A leaf page has a few values. Source: etcd warns about `--max-request-bytes` above 10 MiB.
MAX_LEAF_BYTES = 64 << 20
#: For 65535 entries, the most that a page can count, with keys as long as etcd's.
MAX_BRANCH_BYTES = 4 << 20
#: bbolt's limit. Source: bbolt `bucket.go`, `MaxKeySize`.
MAX_KEY_BYTES = 32768
#: Levels of a tree. A branch page has at least two children.
MAX_DEPTH = 32
#: etcd has ten.
MAX_BUCKETS = 256

_MAGIC = 0xED0CDAED
_VERSION = 2
_NO_FREELIST = 0xFFFFFFFFFFFFFFFF
#: Page flags.
_BRANCH = 0x01
_LEAF = 0x02
_FREELIST = 0x10
_BUCKET = 0x01  # the flag of a leaf element whose value is a bucket
_BUCKET_HEADER_BYTES = 16  # root page and sequence
_HEADER = struct.Struct("<QHHI")  # number, flags, count, overflow
#: Magic, version, page size, flags, root, sequence, freelist, high water, txid, sum.
_META = struct.Struct("<IIIIQQQQQQ")
_LEAF_ELEMENT = struct.Struct("<IIII")  # flags, position, key size, value size
_BRANCH_ELEMENT = struct.Struct("<IIQ")  # position, key size, page
_META_CHECKSUM_BYTES = 8
_META_PAGES = 2
_PAGE_NUMBER_BYTES = 8
_ELEMENT_BYTES = 16
#: The states of a page during a walk.
_UNVISITED = 0
_VISITED = 1
_FREE = 2
_CHUNK_BYTES = 1 << 16


# ---- files ----------------------------------------------------------------------------------------------------


class Source:
    """An open file, with its name for errors and its size when it was opened."""

    def __init__(self, name: str, size_bytes: int, pread: Callable[[int, int], bytes]) -> None:
        self.name = name
        self.size_bytes = size_bytes
        self._pread = pread

    def read(self, offset: int, length: int) -> bytes:
        parts = []
        missing = length
        while missing:
            try:
                part = self._pread(missing, offset + length - missing)
            except OSError as err:
                raise self.invalid(f"is unreadable at byte {offset}: {err.strerror or err}") from err
            if not part:
                raise self.invalid(
                    f"is truncated at byte {offset + length - missing}; expected at least {offset + length}"
                )
            parts.append(part)
            missing -= len(part)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def invalid(self, what: str) -> SnapshotInvalid:
        return SnapshotInvalid(f"{self.name} {what}", remedy="use another snapshot: etcd may not start from this one")


@contextmanager
def open_source(file: Path | BinaryIO) -> Iterator[Source]:
    """Open a path, or use a file object that can seek."""
    if not isinstance(file, Path):
        yield _check_size(Source(str(getattr(file, "name", "the file")), file.seek(0, os.SEEK_END), _pread_for(file)))
        return
    try:
        # Without O_NONBLOCK, opening a FIFO would wait for a writer.
        handle = os.open(file, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as err:
        raise SnapshotInvalid(f"cannot read {file}: {err.strerror}", remedy=f"ls -l {file}") from err
    try:
        status = os.fstat(handle)
        if not stat.S_ISREG(status.st_mode):
            raise SnapshotInvalid(f"{file} is not a regular file", remedy=f"ls -l {file}")
        yield _check_size(Source(str(file), status.st_size, partial(os.pread, handle)))
    finally:
        os.close(handle)


def _check_size(source: Source) -> Source:
    if source.size_bytes > MAX_FILE_BYTES:
        raise source.invalid(f"has {source.size_bytes} bytes, more than any etcd database ({MAX_FILE_BYTES})")
    return source


def _pread_for(file: BinaryIO) -> Callable[[int, int], bytes]:
    def pread(length: int, offset: int) -> bytes:
        file.seek(offset)
        return file.read(length)

    return pread


# ---- metas ----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class MetaPage:
    page_size_bytes: int
    root: int  # the page of the root bucket, which contains the others
    freelist: int | None  # the page with the list of free pages; None without one, as in etcd 3.3 and later
    high_water: int  # the highest page in use, plus one
    txid: int  # the id of the transaction that wrote it


def newest_meta(source: Source, database_bytes: int) -> MetaPage:
    """Return the valid meta page with the higher transaction id. `database_bytes` excludes any trailer."""
    if database_bytes < 3 * PAGE_SIZES[0]:
        raise source.invalid(f"has {database_bytes} bytes of data, too few for two meta pages and a bucket page")
    first = _meta_or_problem(source.read(0, _HEADER.size + _META.size))
    if isinstance(first, MetaPage):
        metas = [first, *_second_metas(source, database_bytes, (first.page_size_bytes,))]
    else:
        # The page size is unknown, so try each usual one as the offset of the second. Source: bbolt `db.go`.
        metas = list(_second_metas(source, database_bytes, PAGE_SIZES))
        if not metas:
            raise source.invalid(f"has no valid meta page; the one at byte 0 {first}")
    best = max(metas, key=lambda meta: meta.txid)
    if best.high_water * best.page_size_bytes > database_bytes:
        raise source.invalid(
            f"is truncated: its meta page lists {best.high_water} pages of {best.page_size_bytes} bytes,"
            f" but it has only {database_bytes} bytes"
        )
    return best


def _second_metas(source: Source, database_bytes: int, page_sizes: tuple[int, ...]) -> Iterator[MetaPage]:
    """Try each page size, and yield the second meta page if it is valid with that size."""
    for page_size in page_sizes:
        if page_size + _HEADER.size + _META.size > database_bytes:
            continue
        meta = _meta_or_problem(source.read(page_size, _HEADER.size + _META.size))
        if isinstance(meta, MetaPage) and meta.page_size_bytes == page_size:
            yield meta


def _meta_or_problem(page: bytes) -> MetaPage | str:
    """Parse a meta page, or return why it is invalid."""
    magic, version, size, _, root, _, freelist, high_water, txid, checksum = _META.unpack_from(page, _HEADER.size)
    if magic == int.from_bytes(_MAGIC.to_bytes(4, "little"), "big"):
        return "was written on a big-endian machine, which is not supported"
    if magic != _MAGIC:
        return f"has magic {magic:08x} instead of {_MAGIC:08x}: this is not a bbolt file"
    if version != _VERSION:
        return f"has version {version} instead of {_VERSION}"
    if checksum != fnv1a(page[_HEADER.size : _HEADER.size + _META.size - _META_CHECKSUM_BYTES]):
        return f"does not match its checksum {checksum:016x}"
    if size not in PAGE_SIZES:
        return f"has an invalid page size of {size} bytes"
    return MetaPage(
        page_size_bytes=size,
        root=root,
        freelist=None if freelist == _NO_FREELIST else freelist,
        high_water=high_water,
        txid=txid,
    )


def fnv1a(content: bytes) -> int:
    """Return the 64-bit FNV-1a hash, which is the checksum of meta pages."""
    total = 0xCBF29CE484222325
    for byte in content:
        total = (total ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return total


# ---- pages ----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Bucket:
    name: bytes
    page: int  # the page that has its name
    root: int  # the root page of its tree; 0 for a small bucket, whose only page is `inline`
    inline: bytes


@dataclass(frozen=True, slots=True)
class Leaf:
    number: int
    body: bytes
    pairs: list[_Element]  # sorted by key


class _ChildPage(NamedTuple):
    number: int
    first_key: bytes


class Walk:
    """Reads a database once: each page may be read at most once."""

    def __init__(self, source: Source, database_bytes: int) -> None:
        self.meta = newest_meta(source, database_bytes)
        self._source = source
        self._page_states = bytearray(self.meta.high_water)  # 512 KiB for 2 GiB
        self._mark_visited(0, pages=min(_META_PAGES, self.meta.high_water))  # a damaged file may claim fewer pages
        if self.meta.freelist is not None:
            self._read_freelist(self.meta.freelist)

    def invalid(self, number: int, what: str) -> SnapshotInvalid:
        return self._source.invalid(f"is damaged: page {number} {what}")

    def buckets(self) -> dict[bytes, Bucket]:
        buckets: dict[bytes, Bucket] = {}
        for leaf in self._tree_leaves(self.meta.root):
            for flags, name, start, stop in leaf.pairs:
                if flags != _BUCKET:
                    raise self.invalid(leaf.number, f"has flags {flags:#x} for {name[:32]!r}, which must be a bucket")
                value_bytes = stop - start
                # An inline bucket takes at most a quarter of a page, so one page is a safe upper bound.
                if not _BUCKET_HEADER_BYTES <= value_bytes <= self.meta.page_size_bytes:
                    raise self.invalid(leaf.number, f"has {value_bytes} bytes for bucket {name[:32]!r}")
                if len(buckets) >= MAX_BUCKETS:
                    raise self.invalid(leaf.number, f"has more than {MAX_BUCKETS} buckets; etcd has ten")
                (root,) = struct.unpack_from("<Q", leaf.body, start)
                inline = b"" if root else leaf.body[start + _BUCKET_HEADER_BYTES : stop]
                buckets[name] = Bucket(name, leaf.number, root, inline)
        return buckets

    def leaves(self, bucket: Bucket) -> Iterator[Leaf]:
        """Return the leaf pages of a bucket, sorted by key."""
        for leaf in self._tree_leaves(bucket.root) if bucket.root else self._inline_leaves(bucket):
            for flags, key, _, _ in leaf.pairs:
                if flags:  # etcd has no nested buckets
                    problem = f"has flags {flags:#x} for {key[:32]!r} in bucket {bucket.name[:32]!r}"
                    raise self.invalid(leaf.number, problem)
            yield leaf

    def _inline_leaves(self, bucket: Bucket) -> Iterator[Leaf]:
        body = bucket.inline
        if len(body) < _HEADER.size:
            raise self.invalid(bucket.page, f"has {len(body)} bytes for the pairs of bucket {bucket.name[:32]!r}")
        _, flags, count, _ = _HEADER.unpack_from(body)
        if flags != _LEAF:
            raise self.invalid(bucket.page, f"has flags {flags:#x} for the pairs of bucket {bucket.name[:32]!r}")
        yield Leaf(bucket.page, body, self._parse_elements(bucket.page, body, count))

    def _tree_leaves(self, root: int) -> Iterator[Leaf]:
        """Return the leaf pages below `root`. Their keys must be in the range set by the parent, so all are sorted."""
        # Page number, lowest allowed key, exclusive upper bound (None for no bound), and depth.
        stack: list[tuple[int, bytes, bytes | None, int]] = [(root, b"", None, 1)]
        while stack:
            number, low, high, depth = stack.pop()
            flags, count, body = self._visit_page(number)
            if depth > MAX_DEPTH:
                raise self.invalid(number, f"is more than {MAX_DEPTH} levels down")
            if flags == _LEAF:
                leaf = Leaf(number, body, self._parse_elements(number, body, count))
                if leaf.pairs:
                    _, first_key, _, _ = leaf.pairs[0]
                    _, last_key, _, _ = leaf.pairs[-1]
                    self._check_range(number, first_key, last_key, low=low, high=high)
                yield leaf
                continue
            children = self._parse_children(number, body, count)
            self._check_range(number, children[0].first_key, children[-1].first_key, low=low, high=high)
            # Each child's range ends at the first key of the next one. The first child must end up on top.
            upper_bound = high
            for page, first_key in reversed(children):
                stack.append((page, first_key, upper_bound, depth + 1))
                upper_bound = first_key

    def _parse_children(self, number: int, body: bytes, count: int) -> list[_ChildPage]:
        return [_ChildPage(page, key) for page, key, _, _ in self._parse_elements(number, body, count, branch=True)]

    def _check_range(self, number: int, first: bytes, last: bytes, *, low: bytes, high: bytes | None) -> None:
        if first < low:
            raise self.invalid(number, f"begins with key {first[:32].hex()}, below its parent's {low[:32].hex()}")
        if high is not None and last >= high:
            raise self.invalid(number, f"ends with key {last[:32].hex()}, not below the next page's {high[:32].hex()}")

    def _visit_page(self, number: int) -> tuple[int, int, bytes]:
        """Return flags, count and bytes of a branch or leaf page, with its overflow pages."""
        size = self.meta.page_size_bytes
        self._check_in_file_and_unvisited(number, pages=1)
        body = self._source.read(number * size, size)
        claimed_number, flags, count, overflow = _HEADER.unpack_from(body)
        if claimed_number != number:
            raise self.invalid(number, f"claims to be page {claimed_number}")
        if flags not in (_BRANCH, _LEAF):
            raise self.invalid(number, f"has flags {flags:#x}, so it is neither a branch nor a leaf")
        if overflow:
            total_bytes = (overflow + 1) * size
            if total_bytes > (MAX_LEAF_BYTES if flags == _LEAF else MAX_BRANCH_BYTES):
                raise self.invalid(number, f"has {total_bytes} bytes, more than an etcd page can have")
            self._check_in_file_and_unvisited(number, overflow + 1)
            body = self._source.read(number * size, total_bytes)
        self._mark_visited(number, overflow + 1)
        return flags, count, body

    def _mark_visited(self, number: int, pages: int) -> None:
        self._page_states[number : number + pages] = bytes([_VISITED]) * pages

    def _check_in_file_and_unvisited(self, number: int, pages: int) -> None:
        top = self.meta.high_water
        if number < _META_PAGES or number + pages > top:
            raise self.invalid(number, f"(length {pages}) is outside pages 2 to {top - 1} of this file")
        all_unvisited = self._page_states.count(_UNVISITED, number, number + pages) == pages
        if not all_unvisited:
            state = "free" if _FREE in self._page_states[number : number + pages] else "referenced twice"
            raise self.invalid(number, f"(length {pages}) is in use and {state}")

    def _parse_elements(self, number: int, body: bytes, count: int, *, branch: bool = False) -> list[_Element]:
        """Return the pairs of a leaf page, or the children of a branch page.

        Keys must be strictly ascending. Elements may neither overlap nor leave the page.
        """
        noun, nouns = ("child", "children") if branch else ("pair", "pairs")
        element_offset = _HEADER.size
        size = len(body)
        previous_end = element_offset + _ELEMENT_BYTES * count
        if branch and not count:
            raise self.invalid(number, "has 0 children")
        if previous_end > size:
            raise self.invalid(number, f"has {count} {nouns}, too many for its {size} bytes")
        table = memoryview(body)[element_offset:previous_end]
        rows: Iterator[tuple[int, int, int, int]]
        if branch:
            # Shaped like a leaf's rows, so that one loop checks both: the child replaces the flags, with no value.
            rows = ((child, position, length, 0) for position, length, child in _BRANCH_ELEMENT.iter_unpack(table))
        else:
            rows = _LEAF_ELEMENT.iter_unpack(table)
        previous_key = b""
        elements: list[_Element] = []
        for flags_or_child, position, key_size, value_size in rows:
            key_start = element_offset + position  # `position` is relative to the element's own row in the table
            value_start = key_start + key_size
            value_end = value_start + value_size
            if key_start < previous_end or value_end > size or key_size > MAX_KEY_BYTES:
                extent = f"at bytes {key_start} to {value_end}, not in {previous_end} to {size}"
                raise self.invalid(number, f"has {noun} {len(elements)} {extent}")
            key = body[key_start:value_start]
            if key <= previous_key:
                raise self.invalid(number, f"has key {key[:32].hex()} after {previous_key[:32].hex()}: out of order")
            elements.append((flags_or_child, key, value_start, value_end))
            previous_key = key
            previous_end = value_end
            element_offset += _ELEMENT_BYTES
        return elements

    def _read_freelist(self, freelist_page: int) -> None:
        """Mark the pages in the free list as free. None of them may be in use."""
        list_start, list_end = self._visit_freelist_page(freelist_page)
        for offset in range(list_start, list_end, _CHUNK_BYTES):
            chunk = self._source.read(offset, min(_CHUNK_BYTES, list_end - offset))
            for (page,) in struct.iter_unpack("<Q", chunk):
                if page >= len(self._page_states) or self._page_states[page] != _UNVISITED:
                    raise self.invalid(freelist_page, f"lists page {page} as free, but it is in use or out of range")
                self._page_states[page] = _FREE

    def _visit_freelist_page(self, number: int) -> tuple[int, int]:
        """Check the page's header. Return the file offsets at which its list of page numbers starts and ends."""
        size = self.meta.page_size_bytes
        self._check_in_file_and_unvisited(number, pages=1)
        claimed_number, flags, count, overflow = _HEADER.unpack(self._source.read(number * size, _HEADER.size))
        if claimed_number != number or flags != _FREELIST:
            problem = f"has flags {flags:#x} and claims to be page {claimed_number}, but must be the free list"
            raise self.invalid(number, problem)
        pages = overflow + 1
        self._check_in_file_and_unvisited(number, pages)
        list_start = number * size + _HEADER.size
        # Source: bbolt: if the count is 65535, the first entry holds the real count.
        if count == 0xFFFF:
            (count,) = struct.unpack("<Q", self._source.read(list_start, _PAGE_NUMBER_BYTES))
            list_start += _PAGE_NUMBER_BYTES
        list_end = list_start + count * _PAGE_NUMBER_BYTES
        page_end = (number + pages) * size
        if list_end > page_end:
            raise self.invalid(number, f"lists {count} free pages, too many for its {pages} pages")
        self._mark_visited(number, pages)
        return list_start, list_end
