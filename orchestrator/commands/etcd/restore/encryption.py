"""Refuse a snapshot that the API servers cannot decrypt."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from orchestrator import suggest
from orchestrator.accepting import shown_name
from orchestrator.cluster.connection import Connection
from orchestrator.engine.parallel import run_all
from orchestrator.errors import HostError
from orchestrator.maintenance.backups.decryption import check
from orchestrator.maintenance.backups.decryption.facts import DecryptionProblem
from orchestrator.maintenance.backups.decryption.key_test import KeyTestResult, try_keys
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.findings import Finding, Severity, refuse_unaccepted


class KeyCheck:
    """Compares a snapshot's encryption with the API servers' keys. Both are read once, when it is created."""

    def __init__(self, app: Connection, snapshot: VerifiedSnapshot, hosts: Mapping[str, EtcdHost]) -> None:
        prefix = next((host.prefix for host in hosts.values() if host.prefix), "")
        self._app = app
        self._snapshot = snapshot
        self._servers = [node for node, host in hosts.items() if host.api_server_etcd_urls]
        self._stored_objects = check.stored_in_snapshot(snapshot.path, trailer=snapshot.trailer, prefix=prefix)
        self._providers = {objects.cipher.provider for objects in self._stored_objects if objects.cipher}
        self._keys = check.read_server_keys(app.reader, self._stored_objects, self._servers)

    def missing_keys(self) -> list[Finding]:
        """Return a finding for each key that an API server lacks, judging by the keys' names."""
        return [_finding(node, problem) for node, keys in self._keys.items() for problem in keys.problems]

    def require_decryption(self, say: Callable[[str], None], *, drill: bool) -> list[str]:
        """With `drill`, raise Refused if a temporary API server cannot decrypt. Return warnings about untested keys."""
        if not self._providers:  # nothing in the snapshot is encrypted
            return []
        unknown = [node for node in self._servers if node not in self._keys]
        results = dict.fromkeys(unknown, KeyTestResult(not_tried="its flags are unknown"))
        if drill and self._keys:
            results |= self._test_all(say)
        findings = [_finding(node, result.problem) for node, result in results.items() if result.problem]
        refuse_unaccepted(findings, accepted=(), what="the restore")
        return [
            f"could not test whether the API server of {node} can decrypt the snapshot: {result.not_tried}"
            for node, result in results.items()
            if result.not_tried
        ]

    def _test_all(self, say: Callable[[str], None]) -> dict[str, KeyTestResult]:
        # Hosts with the same file need only one test, unless each has its own KMS plugin.
        groups: dict[str, list[str]] = {}
        for node, keys in self._keys.items():
            group = node if "kms" in self._providers else keys.digest
            groups.setdefault(group, []).append(node)
        tested = [nodes[0] for nodes in groups.values()]
        say(f"Testing the encryption keys on {', '.join(tested)}")
        results = run_all(tested, self._test)
        return {node: results[nodes[0]] for nodes in groups.values() for node in nodes}

    def _test(self, node: str) -> KeyTestResult:
        path = self._keys[node].path
        try:
            return try_keys(self._app.host(node), self._snapshot, ServerLocation(node), self._stored_objects, path)
        except HostError as err:
            return KeyTestResult(not_tried=str(err))


def _finding(node: str, problem: DecryptionProblem) -> Finding:
    text = f"the API server would not be able to read the snapshot: {problem.text}"
    old_keys = f"the snapshot's recovery set contains the old keys: {suggest.orchestrator('help disaster-recovery')}"
    return Finding(shown_name(check.ACCEPT), Severity.ERROR, node, text, f"{problem.remedy}\n{old_keys}")
