"""Check that the API servers can decrypt a snapshot.

The keys for encryption at rest may have been rotated since the snapshot. A quick check compares their names. A slow
one, the `drill`, tries them in a temporary API server; a dry run skips it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import cached_property

from orchestrator.cluster.connection import Connection
from orchestrator.engine.parallel import run_all
from orchestrator.errors import HostError
from orchestrator.maintenance.backups.decryption import check
from orchestrator.maintenance.backups.decryption.check import UNDECRYPTABLE_DATA
from orchestrator.maintenance.backups.decryption.facts import DecryptionProblem
from orchestrator.maintenance.backups.decryption.key_test import KeyTestResult, try_keys
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.preflight import Finding
from orchestrator.messages import suggest


class KeyCheck:
    """Compares a snapshot's encryption with the API servers' keys. Both are read once."""

    def __init__(self, app: Connection, snapshot: VerifiedSnapshot, hosts: Mapping[str, EtcdHost]) -> None:
        prefix = next((host.etcd_prefix for host in hosts.values() if host.etcd_prefix), "")
        self._app = app
        self._snapshot = snapshot
        self._servers = [node for node, host in hosts.items() if host.api_server_etcd_urls]
        self._stored_objects = check.stored_in_snapshot(
            snapshot.path, has_checksum=snapshot.has_checksum, prefix=prefix
        )
        self._providers = {objects.cipher.provider for objects in self._stored_objects if objects.cipher}

    @cached_property
    def _keys_by_node(self) -> dict[str, check.ServerKeys]:
        """The keys of each API server, except those whose flags are unknown."""
        return check.read_server_keys(self._app.reader, self._stored_objects, self._servers)

    def missing_keys(self) -> Iterator[Finding]:
        """Yield a finding for each key that an API server lacks, judging by the keys' names."""
        for node, keys in self._keys_by_node.items():
            yield from (_finding(node, problem) for problem in keys.problems)

    def test_keys(self, say: Callable[[str], None], *, drill: bool) -> tuple[list[Finding], list[str]]:
        """With `drill`, try the keys in a temporary API server. Return findings, and warnings about untested keys."""
        if not self._providers:  # nothing in the snapshot is encrypted
            return [], []
        with_unknown_flags = [node for node in self._servers if node not in self._keys_by_node]
        results = dict.fromkeys(with_unknown_flags, KeyTestResult(why_untested="its flags are unknown"))
        if drill and self._keys_by_node:
            results |= self._test_all(say)
        findings = [_finding(node, result.problem) for node, result in results.items() if result.problem]
        warnings = [
            f"could not test whether the API server of {node} can decrypt the snapshot: {result.why_untested}"
            for node, result in results.items()
            if result.why_untested
        ]
        return findings, warnings

    def _test_all(self, say: Callable[[str], None]) -> dict[str, KeyTestResult]:
        """Test the first host of each group, and return its result for all hosts of that group."""
        groups = self._groups_with_same_keys()
        first_nodes = [group[0] for group in groups]
        say(f"Testing the encryption keys on {', '.join(first_nodes)}")
        result_by_first_node = run_all(first_nodes, self._test)
        results = {}
        for group in groups:
            for node in group:
                results[node] = result_by_first_node[group[0]]
        return results

    def _groups_with_same_keys(self) -> list[list[str]]:
        if "kms" in self._providers:  # each host has its own KMS plugin
            return [[node] for node in self._keys_by_node]
        nodes_by_file_digest: dict[str, list[str]] = {}
        for node, keys in self._keys_by_node.items():
            nodes_by_file_digest.setdefault(keys.digest, []).append(node)
        return list(nodes_by_file_digest.values())

    def _test(self, node: str) -> KeyTestResult:
        path = self._keys_by_node[node].path
        try:
            return try_keys(self._app.host(node), self._snapshot, ServerLocation(node), self._stored_objects, path)
        except HostError as err:
            return KeyTestResult(why_untested=str(err))


def _finding(node: str, problem: DecryptionProblem) -> Finding:
    text = f"the API server would not be able to read the snapshot: {problem.text}"
    old_keys = f"the snapshot's recovery set contains the old keys: {suggest.orchestrator('help disaster-recovery')}"
    return UNDECRYPTABLE_DATA.finding(node, text, f"{problem.remedy}\n{old_keys}")
