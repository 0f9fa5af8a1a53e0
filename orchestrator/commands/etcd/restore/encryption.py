"""Refuse a snapshot that the API servers cannot decrypt."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from orchestrator import suggest
from orchestrator.accepting import accept_flag
from orchestrator.cluster.connection import Connection
from orchestrator.engine.parallel import run_all
from orchestrator.errors import HostError
from orchestrator.maintenance.backups.decryption import check
from orchestrator.maintenance.backups.decryption.key_test import KeyTestResult, try_keys
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.etcd.hosts import EtcdHost

_WHAT = "the snapshot; nothing was changed"


def require_decryption(
    app: Connection,
    snapshot: VerifiedSnapshot,
    hosts: Mapping[str, EtcdHost],
    say: Callable[[str], None],
    *,
    drill: bool,
) -> list[str]:
    """Raise Refused if an API server lacks a key. Return warnings about keys that could not be tested.

    Key names are always compared. With `drill`, a temporary API server also decrypts some objects.
    """
    servers = [node for node, host in hosts.items() if host.servers]
    prefix = next((host.prefix for host in hosts.values() if host.prefix), "")
    stored = check.stored_in_snapshot(snapshot.path, trailer=snapshot.trailer, prefix=prefix)
    remedies = (
        f"the snapshot's recovery set contains the old keys: {suggest.orchestrator('help disaster-recovery')}",
        f"to restore anyway, add {accept_flag(check.ACCEPT)}",
    )
    keys = check.require_keys(app.reader, stored, servers, what=_WHAT, more_remedies=remedies)
    providers = {objects.cipher.provider for objects in stored if objects.cipher}
    if not providers:
        return []

    def attempt(node: str) -> KeyTestResult:
        try:
            return try_keys(app.host(node), snapshot, ServerLocation(node), stored, keys[node].path)
        except HostError as err:
            return KeyTestResult(not_tried=str(err))

    # Hosts with the same file need only one test, unless each has its own KMS plugin.
    groups: dict[str, list[str]] = {}
    for node, server in keys.items():
        groups.setdefault(node if "kms" in providers else server.digest, []).append(node)
    results = {node: KeyTestResult(not_tried="its flags are unknown") for node in servers if node not in keys}
    if drill and groups:
        firsts = [nodes[0] for nodes in groups.values()]
        say(f"Testing the encryption keys on {', '.join(firsts)}")
        tried = run_all(firsts, attempt)
        results |= {node: tried[nodes[0]] for nodes in groups.values() for node in nodes}
    problems = {node: [result.problem] for node, result in results.items() if result.problem}
    check.refuse_problems(problems, _WHAT, remedies)
    return [
        f"could not test whether the API server of {node} can decrypt the snapshot: {result.not_tried}"
        for node, result in results.items()
        if result.not_tried
    ]
