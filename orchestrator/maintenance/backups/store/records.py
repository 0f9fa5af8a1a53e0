"""The record of a snapshot: a JSON file next to it. Pure.

A destination has `NAME.db` (with `.zst` if it is compressed, then `.age` if it is encrypted), the record `NAME.json`,
and optionally the recovery set `NAME.recovery.tar` with the same endings. A recovery set contains a control plane
node's certificates, keys, manifests and kubeconfigs.
"""

from __future__ import annotations

import contextlib
import re
from datetime import UTC, datetime

import msgspec

from orchestrator.errors import SnapshotInvalid
from orchestrator.formats.decoding import decoder
from orchestrator.maintenance.backups.format.snapshot import Peer

#: The version of the format. Records with a higher number are refused.
FORMAT_VERSION = 1
RECORD_SUFFIX = ".json"
DATA_SUFFIX = ".db"
RECOVERY_SUFFIX = ".recovery.tar"
#: The suffixes of stored files: plain, compressed, encrypted, both.
ENDINGS = ("", ".zst", ".age", ".zst.age")
#: Why a snapshot was taken. Those that begin with `pre-` are kept until their run has completed.
PRE_REBOOT = "pre-reboot"
REASONS = ("manual", "scheduled", "pre-upgrade", "pre-restore", "pre-replace", "pre-stop", PRE_REBOOT)

#: `CLUSTER-TIME-rREVISION`, such as `prod-20261218T015824Z-r4711`.
_NAME = re.compile(r"[a-z0-9](?:[a-z0-9.-]{0,80}[a-z0-9])?-[0-9]{8}T[0-9]{6}Z-r[0-9]+")
_REMEDY = "find out what wrote that file"
#: Matches the start of a record, even a truncated one.
_RECORD_START = re.compile(rb'\s*\{\s*"name"')
_FORMAT_VERSION_KEY = b'"shape"'  # the stored name of `format_version`


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """One stored file of a backup."""

    file: str
    size_bytes: int
    sha256: str


class RecordedHost(msgspec.Struct, frozen=True):
    """A host with an API server or an etcd member, and its address."""

    name: str
    address: str
    provider: str = ""


class KeyHash(msgspec.Struct, frozen=True, kw_only=True):
    """The member's hash of its keys at the snapshot's revision. Only keys after `compact_revision` are hashed."""

    value: int
    compact_revision: int


class Drill(msgspec.Struct, frozen=True, kw_only=True):
    """The last test restore."""

    at: float  # seconds since the epoch
    ok: bool
    where: str  # the machine that ran it
    text: str  # the result in one line


class Record(msgspec.Struct, frozen=True, kw_only=True):
    name: str  # `CLUSTER-TIME-rREVISION`; the files have this name
    at: float  # when it was taken, in seconds since the epoch
    reason: str  # one of `REASONS`
    cluster: str  # the cluster's name in kubeadm's configuration
    cluster_id: str  # etcd's id of the cluster, in hex
    ca_sha256: str = msgspec.field(name="authority")  # SHA-256 of the cluster's CA certificate, in hex
    node: str  # the node where it was taken
    etcd: str  # the version of the member
    kubernetes: str  # the version of the API server on that node
    revision: int
    keys: int
    size_bytes: int  # of the plain snapshot, as is `sha256`
    sha256: str
    data: Part
    members: tuple[Peer, ...]
    format_version: int = msgspec.field(name="shape", default=FORMAT_VERSION)
    run: str = ""  # the run that took it; "" if there was none
    storage: str = ""  # the version of its data; "" before etcd 3.6
    compact_revision: int = 0  # 0 if nothing was compacted
    raft_index: int = 0
    raft_term: int = 0
    prefixes: dict[str, int] = {}  # `/registry/pods` -> live keys under it
    alarms: tuple[str, ...] = ()  # as text. They survive a restore
    recovery: Part | None = None  # the stored recovery set; None without one
    recovery_is_incomplete: bool = False  # the set failed a check. Not recorded before 0.3.0
    recipients: tuple[str, ...] = ()  # age public keys; none if the files are not encrypted
    tool: str = ""  # the version of orchestrator that wrote it
    pin: str = ""  # why it is pinned, which exempts it from pruning; "" if it is not
    drill: Drill | None = None  # the last test restore; None without one
    key_hash: KeyHash | None = msgspec.field(name="hashed", default=None)  # None if unknown at this revision
    #: For a restore while the API is down. Empty for kubeadm's etcd, whose members are named after their nodes.
    hosts: tuple[RecordedHost, ...] = ()
    reverified_at: float = msgspec.field(name="verified", default=0.0)  # of this copy; 0.0 if never
    damage: str = ""  # what was wrong with this copy's snapshot file when it was last read; "" if nothing

    @property
    def encrypted(self) -> bool:
        """The files can only be read with an age private key."""
        return bool(self.recipients)

    @property
    def has_kubernetes_keys(self) -> bool:
        """The snapshot contains an API server's keys, unlike a snapshot of an application's etcd.

        They need not be under `/registry/`. Source: kube-apiserver, `--etcd-prefix`; every cluster has namespaces.
        """
        return any(p.startswith("/registry/") or p.endswith(("/namespaces", "/registry")) for p in self.prefixes)

    @property
    def verified_at(self) -> float:
        """When this copy was last verified: by the backup itself, or later."""
        return max(self.at, self.reverified_at)

    @property
    def files(self) -> tuple[Part, ...]:
        """All stored files except the record."""
        return (self.data, self.recovery) if self.recovery else (self.data,)


def snapshot_name(cluster: str, at: float, revision: int) -> str:
    return f"{backup_name(cluster, at)}-r{revision}"


def backup_name(cluster: str, at: float) -> str:
    """Return a name that is a valid file name everywhere, and sorts by time within a cluster."""
    sanitized = re.sub(r"[^a-z0-9.-]+", "-", cluster.lower()).strip(".-")
    prefix = sanitized[:80].rstrip(".-") or "cluster"
    return f"{prefix}-{datetime.fromtimestamp(at, UTC):%Y%m%dT%H%M%SZ}"


def split_name(file: str) -> tuple[str, str]:
    """Split a file name at its last `.db`: `prod.db.zst` becomes `prod` and `.zst`."""
    stem, separator, ending = file.rpartition(DATA_SUFFIX)
    return (stem, ending) if separator else (file, "")


def is_snapshot_name(file: str) -> bool:
    """Check whether a file name starts with a name that `snapshot_name` generates."""
    return bool(_NAME.match(file))


def is_later_name(file: str, name: str) -> bool:
    """Check whether a file belongs to a snapshot that was taken after the one with this name."""
    found = _NAME.match(file)
    return found is not None and found[0].split("-")[-2] > name.split("-")[-2]


def is_record(content: bytes) -> bool:
    """Check whether a JSON file is a record, even a damaged one. Other tools write JSON files too."""
    return bool(_RECORD_START.match(content)) or _FORMAT_VERSION_KEY in content


def encode(record: msgspec.Struct) -> bytes:
    return msgspec.json.format(msgspec.json.encode(record), indent=2) + b"\n"


class _RecordVersion(msgspec.Struct):
    """The fields that records of every version have."""

    format_version: int = msgspec.field(name="shape", default=FORMAT_VERSION)
    tool_version: str = msgspec.field(name="tool", default="")


def decode(content: bytes, file: str, where: str) -> Record:
    """Decode a record. Its files must share its name, so that it cannot refer to unrelated files."""
    location = f"{where}/{file}"
    record = decode_as(Record, content, location, "a snapshot")
    stem = file.removesuffix(RECORD_SUFFIX)
    owns_data = _is_valid_part(record.data, stem + DATA_SUFFIX)
    owns_recovery_set = record.recovery is None or _is_valid_part(record.recovery, stem + RECOVERY_SUFFIX)
    if not (_NAME.fullmatch(record.name) and owns_data and owns_recovery_set):
        raise SnapshotInvalid(f"{location} refers to files that do not belong to it", remedy=_REMEDY)
    return record


def _is_valid_part(part: Part, plain_name: str) -> bool:
    return part.size_bytes >= 0 and any(part.file == plain_name + ending for ending in ENDINGS)


def decode_as[T](kind: type[T], content: bytes, where: str, what: str) -> T:
    """Decode the record of a backup. Refuse a record in a newer format."""
    with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError):
        # If even the version cannot be decoded, the full decoding below reports the error.
        header = decoder(_RecordVersion).decode(content)
        if header.format_version > FORMAT_VERSION:
            raise SnapshotInvalid(
                f"{where} was written by a newer version of orchestrator ({header.tool_version})",
                remedy="upgrade to that version or a newer one",
            )
    try:
        return decoder(kind).decode(content)
    except (msgspec.MsgspecError, UnicodeDecodeError) as err:
        raise SnapshotInvalid(f"{where} is not a valid record of {what}: {err}", remedy=_REMEDY) from err
