"""Refuse a restore or a rollback after which an API server could not decrypt etcd's data.

With encryption at rest, each value starts with the name of its key, such as `k8s:enc:aescbc:v1:key1:`. After a key
rotation, older data and newer keys may not match, or the reverse. Only names are compared, so no secret is read.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.backups.decryption import facts
from orchestrator.maintenance.backups.decryption.facts import (
    DEFAULT_PREFIX,
    DecryptionProblem,
    EncryptionConfiguration,
    StoredObjects,
)
from orchestrator.maintenance.backups.format.snapshot import entries
from orchestrator.maintenance.backups.recovery_set import encryption_config_path
from orchestrator.maintenance.preflight import Check, Severity
from orchestrator.messages import suggest

UNDECRYPTABLE_DATA = Check(
    "UndecryptableData", Severity.ERROR, "an API server would lack a key that it needs to decrypt etcd's data"
)


@dataclass(frozen=True, slots=True)
class ServerKeys:
    """What an API server will be able to decrypt at its next start."""

    path: str  # the EncryptionConfiguration on the host; "" if there is none
    digest: str  # equal for equal files, within one call of `read_server_keys`
    problems: tuple[DecryptionProblem, ...]


def stored_in_snapshot(path: Path, *, has_checksum: bool = True, prefix: str = "") -> tuple[StoredObjects, ...]:
    """Read how the objects of a snapshot are encrypted.

    `has_checksum` is whether the file ends with a checksum. `prefix` is the API server's `--etcd-prefix`, if it has
    one.
    """
    prefix = _normalize_prefix(prefix)
    live = entries(path, has_checksum=has_checksum, prefix=f"{prefix}/".encode())
    return facts.group_stored(((entry.key, entry.value) for entry in live), prefix)


def stored_in_etcd(reader: ClusterReader, node: str, *, prefix: str = "") -> tuple[StoredObjects, ...]:
    """Read how the objects in a node's running etcd are encrypted. Raise FactUnreadable if etcd does not respond."""
    prefix = _normalize_prefix(prefix)
    parts = sections(reader.ask(node, facts.LIST_STORED, prefix))
    if "end" not in parts:
        raise FactUnreadable(f"{node}: etcd did not list its keys", remedy=suggest.orchestrator("etcd status"))
    value_starts = {}  # by key, because each page repeats the last key of the one before
    for line in parts.text("keys").splitlines():
        value_start, _, key = line.partition(" ")
        value_starts[key.encode()] = value_start.encode()
    return facts.group_stored(value_starts.items(), prefix)


def _normalize_prefix(prefix: str) -> str:
    # Source: k8s.io/apiserver, `storage/etcd3/store.go`: the prefix is joined to `/`.
    return f"/{prefix.strip('/')}".rstrip("/") if prefix else DEFAULT_PREFIX


def read_server_keys(
    reader: ClusterReader, stored: Sequence[StoredObjects], nodes: Sequence[str], manifests: Mapping[str, str] = {}
) -> dict[str, ServerKeys]:
    """Compare the data with the keys of these nodes' API servers. This needs neither the API nor a running server.

    `manifests` contains, by node, the manifest that the server will start with instead of its current one.
    A host is left out if it has no API server, or if its flags are unknown: a wrapper script hides them while the
    server is stopped.
    """
    salt = secrets.token_hex(16)  # for the digest of the file, which contains secrets
    words = facts.visible_words(stored)  # the host masks all other words of the file, so that no secret leaves it

    def read(node: str) -> ServerKeys | None:
        path = encryption_config_path(manifests[node]) if node in manifests else _configuration_path(reader, node)
        if path is None:  # the server's flags are unknown
            return None
        if not path:  # the server has no --encryption-provider-config
            problems = facts.find_problems(EncryptionConfiguration(), path, stored)
            return ServerKeys(path, digest="", problems=tuple(problems))
        parts = sections(reader.ask(node, facts.READ_CONFIGURATION, path, salt, *words))
        configuration = facts.parse_configuration(parts["configuration"][0].text) if "configuration" in parts else None
        return ServerKeys(path, parts.text("digest"), tuple(facts.find_problems(configuration, path, stored)))

    return {node: keys for node, keys in run_all(list(nodes), read).items() if keys}


def _configuration_path(reader: ClusterReader, node: str) -> str | None:
    """Return the path of the EncryptionConfiguration; "" if the API server has none, None if that is unknown."""
    parts = sections(reader.ask(node, facts.FIND_CONFIGURATION))
    if "manifest" in parts:
        return encryption_config_path(parts["manifest"][0].text)
    return parts.text("service") if "service" in parts else None
