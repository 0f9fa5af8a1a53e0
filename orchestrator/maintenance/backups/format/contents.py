"""List what is in a snapshot: Kubernetes objects, identified by the API server's keys.

Values are only checked for their format, and never shown. ConfigMaps that the caller asks for are the exception.
`has_checksum` says whether the file ends with a SHA-256: a snapshot does, and a copy of `member/snap/db` does not.
"""

from __future__ import annotations

import heapq
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import msgspec

from orchestrator.maintenance.backups.format.built_in_resources import BUILT_IN_BY_PATH
from orchestrator.maintenance.backups.format.config_map_protobuf import PROTOBUF_MAGIC, config_map_data
from orchestrator.maintenance.backups.format.snapshot import entries, has_record
from orchestrator.output.schema import Shape

#: The kind of keys that are not Kubernetes', or have an unknown form.
OTHER = "(other)"
#: Where the API server keeps its objects by default. Source: its flag `--etcd-prefix`, which kubeadm does not set.
ROOT = "/registry/"
#: Every cluster has this object, so its key reveals the root.
_SYSTEM_NAMESPACE = "namespaces/kube-system"
_SYSTEM_NAMESPACE_KEY = re.compile(rf"(/|/[ -~]+/){_SYSTEM_NAMESPACE}".encode())
#: Further kinds, namespaces and ciphers are counted as other. A cluster has a few hundred kinds.
MAX_KINDS = 8192
MAX_NAMESPACES = 1 << 17
MAX_CIPHERS = 1024
LARGEST = 10
_ENCRYPTED = re.compile(rb"k8s:enc:([a-z0-9]{1,32}):(v[0-9]{1,3}):([^:]{1,253}):")

# ---- keys -----------------------------------------------------------------------------------------------------


class Key(msgspec.Struct, frozen=True, gc=False):
    """An object, by its key."""

    kind: str  # `Pod`; `RESOURCE.GROUP` of a custom resource; the path in etcd of an unknown resource; or `OTHER`
    group: str  # "" for the core group and unknown resources
    resource: str  # the plural, as in the API's paths; "" for `OTHER`
    namespace: str  # "" without one
    name: str  # for `OTHER` the whole key

    @property
    def custom(self) -> bool:
        """The object is stored like a custom resource, which includes objects of aggregated API servers."""
        return _is_custom(self.kind, self.group, self.resource)


def _is_custom(kind: str, group: str, resource: str) -> bool:
    return bool(group) and kind == f"{resource}.{group}"


def find_root(path: Path, *, has_checksum: bool = True) -> str:
    """Return the `--etcd-prefix` of a snapshot, with a trailing slash; `ROOT` if it has no cluster, or several."""
    if has_record(path, f"{ROOT}{_SYSTEM_NAMESPACE}".encode(), has_checksum=has_checksum):
        return ROOT
    matches = (_SYSTEM_NAMESPACE_KEY.fullmatch(entry.key) for entry in entries(path, has_checksum=has_checksum))
    roots = [match[1].decode() for match in matches if match]
    # Other objects of the same cluster can match too, such as those in a namespace that is called `namespaces`.
    shortest = min(roots, key=len, default=ROOT)
    return shortest if all(root.startswith(shortest) for root in roots) else ROOT


def object_keys(path: Path, below: str = "", *, has_checksum: bool = True) -> Iterator[Key]:
    """Return the objects of a snapshot; with `below`, such as `namespaces/`, only those at that path in the root."""
    root = find_root(path, has_checksum=has_checksum)
    for entry in entries(path, has_checksum=has_checksum, prefix=f"{root}{below}".encode()):
        yield parse_key(entry.key, root)


def parse_key(key: bytes, root: str = ROOT) -> Key:
    """Parse a key. Characters that a terminal would not print are escaped."""
    # Source: Kubernetes' storage: `/registry/RESOURCE/[NAMESPACE/]NAME`, for custom resources with the group before the
    # resource. A group has a dot (validation of CustomResourceDefinitions), the name of a resource has none.
    text = key.decode(errors="backslashreplace")
    if not text.isprintable():
        text = text.encode("unicode_escape").decode()
    parts = text[len(root) :].split("/")
    # The resource's path has two parts in `GROUP/RESOURCE`, `services/specs` and `services/endpoints`.
    depth = 2 if "." in parts[0] or parts[0] == "services" else 1
    names = parts[depth:]  # [NAME] or [NAMESPACE, NAME]
    if not text.startswith(root) or not all(parts) or len(names) not in (1, 2):
        return Key(OTHER, group="", resource="", namespace="", name=text)
    path = "/".join(parts[:depth])
    if path in BUILT_IN_BY_PATH:
        kind, group, resource = BUILT_IN_BY_PATH[path]
    elif "." in parts[0]:
        kind = f"{parts[1]}.{parts[0]}"
        group = parts[0]
        resource = parts[1]
    else:
        kind = path
        group = ""
        resource = path
    return Key(kind, group, resource, "" if len(names) == 1 else names[0], names[-1])


# ---- values ---------------------------------------------------------------------------------------------------


class Cipher(msgspec.Struct, frozen=True, order=True):
    """How values are encrypted at rest."""

    provider: str  # `aescbc`, `aesgcm`, `secretbox` or `kms`; `OTHER` after `MAX_CIPHERS`
    version: str = ""  # `v1`; for KMS also `v2`
    key_name: str = msgspec.field(default="", name="key")  # as in the EncryptionConfiguration; for KMS the plugin's


def parse_cipher(value: bytes) -> Cipher | None:
    """Return how a value is encrypted; None if it is not."""
    # Source: k8s.io/apiserver `storage/value/encrypt`, prefix `k8s:enc:PROVIDER:VERSION:NAME:`.
    match = _ENCRYPTED.match(value)
    return Cipher(*(part.decode(errors="backslashreplace") for part in match.groups())) if match else None


def form_of(value: bytes) -> str:
    """Return the format of a value: `protobuf`, `json` (custom resources), `encrypted`, or `other`."""
    # Source: k8s.io/apimachinery `runtime/serializer/protobuf`: objects begin with `k8s` and a zero byte.
    if value.startswith(PROTOBUF_MAGIC):
        return "protobuf"
    if value.startswith(b"{"):
        return "json"
    return "encrypted" if _ENCRYPTED.match(value) else "other"


# ---- count ----------------------------------------------------------------------------------------------------


class Kind(Shape):
    """The objects of one kind."""

    kind: str  # Such as `Secret`, or `widgets.example.com` for a custom resource.
    group: str  # The API group. Empty for the core group.
    resource: str  # The name in etcd's keys.
    objects: int  # The number of objects.
    size_bytes: int  # The size of their keys and values.
    encrypted: int  # The number of objects that are encrypted at rest.
    namespaces: dict[str, int]  # Namespace to number of objects. Objects without a namespace are under the empty name.


@dataclass(frozen=True, slots=True)
class ObjectCounts:
    """The live keys of a snapshot."""

    objects: int
    size_bytes: int  # the size of keys and values
    kinds: tuple[Kind, ...]  # sorted by name
    forms: Mapping[str, int]  # `form_of` -> number of values
    ciphers: Mapping[Cipher, int]  # cipher -> number of values
    largest: tuple[tuple[Key, int], ...]  # the largest objects with their sizes in bytes, largest first
    groups: Mapping[str, int]  # group of custom resources -> number of objects


def count_objects(path: Path, *, has_checksum: bool = True, max_namespaces: int = MAX_NAMESPACES) -> ObjectCounts:
    """Count the live keys of a snapshot. Checksums are not compared: see `snapshot.examine`, also for `has_checksum`.

    Memory use is bounded, whatever the file contains.
    """
    root = find_root(path, has_checksum=has_checksum)
    counter = _ObjectCounter(root, max_namespaces)
    for entry in entries(path, has_checksum=has_checksum):
        counter.add(entry.key, entry.value)
    return counter.totals()


class _ObjectCounter:
    """The running totals of `count_objects`. Past their limits, new kinds, namespaces and ciphers count as `OTHER`."""

    def __init__(self, root: str, max_namespaces: int) -> None:
        self._root = root
        self._namespaces_left = max_namespaces  # for all kinds together
        self._kinds: dict[tuple[str, str, str], Kind] = {}  # by kind, group and resource
        self._forms: Counter[str] = Counter()
        self._ciphers: Counter[Cipher] = Counter()
        self._largest: list[tuple[int, bytes]] = []  # a heap of sizes and keys, with the smallest on top

    def add(self, stored_key: bytes, value: bytes) -> None:
        key = parse_key(stored_key, self._root)
        size_bytes = len(stored_key) + len(value)
        kind = self._kind_of(key)
        kind.objects += 1
        kind.size_bytes += size_bytes
        self._count_namespace(kind, key.namespace)

        self._forms[form_of(value)] += 1
        if cipher := parse_cipher(value):
            kind.encrypted += 1
            self._count_cipher(cipher)

        heapq.heappush(self._largest, (size_bytes, stored_key))
        if len(self._largest) > LARGEST:
            heapq.heappop(self._largest)

    def _kind_of(self, key: Key) -> Kind:
        kind_id = (key.kind, key.group, key.resource)
        if kind_id in self._kinds:
            return self._kinds[kind_id]
        if len(self._kinds) >= MAX_KINDS:
            kind_id = (OTHER, "", "")
        return self._kinds.setdefault(kind_id, Kind(*kind_id, objects=0, size_bytes=0, encrypted=0, namespaces={}))

    def _count_namespace(self, kind: Kind, namespace: str) -> None:
        if namespace not in kind.namespaces:
            if self._namespaces_left > 0:
                self._namespaces_left -= 1
            else:
                namespace = OTHER
        kind.namespaces[namespace] = kind.namespaces.get(namespace, 0) + 1

    def _count_cipher(self, cipher: Cipher) -> None:
        if cipher not in self._ciphers and len(self._ciphers) >= MAX_CIPHERS:
            cipher = Cipher(OTHER)
        self._ciphers[cipher] += 1

    def totals(self) -> ObjectCounts:
        kinds = tuple(self._kinds[kind_id] for kind_id in sorted(self._kinds))
        for kind in kinds:
            kind.namespaces = dict(sorted(kind.namespaces.items()))
        largest = sorted(self._largest, key=_largest_first)
        return ObjectCounts(
            objects=sum(kind.objects for kind in kinds),
            size_bytes=sum(kind.size_bytes for kind in kinds),
            kinds=kinds,
            forms=dict(sorted(self._forms.items())),
            ciphers=dict(sorted(self._ciphers.items())),
            largest=tuple((parse_key(stored_key, self._root), size_bytes) for size_bytes, stored_key in largest),
            groups=_objects_by_custom_group(kinds),
        )


def _largest_first(size_and_key: tuple[int, bytes]) -> tuple[int, bytes]:
    size_bytes, stored_key = size_and_key
    return -size_bytes, stored_key


def _objects_by_custom_group(kinds: Iterable[Kind]) -> dict[str, int]:
    groups: Counter[str] = Counter()
    for kind in kinds:
        if _is_custom(kind.kind, kind.group, kind.resource):
            groups[kind.group] += kind.objects
    return dict(groups)


# ---- ConfigMaps -----------------------------------------------------------------------------------------------


def kubeadm_configuration(path: Path, *, has_checksum: bool = True) -> str:
    """Return kubeadm's ClusterConfiguration out of a snapshot; "" if there is none, or it is encrypted at rest."""
    return config_map(path, "kube-system/kubeadm-config", has_checksum=has_checksum).get("ClusterConfiguration", "")


def config_map(path: Path, name: str, *, has_checksum: bool = True) -> dict[str, str]:
    """Return the data of the ConfigMap `NAMESPACE/NAME`; empty if there is none, or it is encrypted at rest.

    Only for small ConfigMaps: one with `mvcc.MAX_FIELDS` keys or more is treated as damaged, and is empty too.
    """
    root = find_root(path, has_checksum=has_checksum)
    key = f"{root}configmaps/{name}".encode()
    value = next(
        (entry.value for entry in entries(path, has_checksum=has_checksum, prefix=key) if entry.key == key), b""
    )
    try:
        return config_map_data(value) if form_of(value) == "protobuf" else {}
    except ValueError:
        return {}
