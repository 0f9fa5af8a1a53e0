"""Refuse a rebuild if the keys in the recovery set cannot decrypt the snapshot.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings. `trailer` says
whether a snapshot ends with its checksum.
"""

from __future__ import annotations

from pathlib import Path

from orchestrator.accepting import accept_flag
from orchestrator.errors import Refused
from orchestrator.maintenance.backups.decryption import check, facts
from orchestrator.maintenance.backups.decryption.samples import find_wrong_secrets
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import encryption_config_path


def require_keys_in_set(recovery: RecoverySet, snapshot: Path, *, trailer: bool) -> tuple[str, ...]:
    """Raise Refused if a key is missing or has a different secret. Return a warning for each KMS provider."""
    server = recovery.info.manifests["kube-apiserver"]
    stored = check.stored_in_snapshot(snapshot, trailer=trailer, prefix=server.flag("etcd-prefix"))
    path = encryption_config_path(server.text)
    configuration = facts.parse_configuration(recovery.files[path].content) if path else facts.EncryptionConfiguration()
    problems = facts.find_problems(configuration, path, stored)
    if configuration:
        problems += find_wrong_secrets(configuration, path, stored)
    if problems:
        lines = [f"  {problem.text}" for problem in problems]
        raise Refused(
            "\n".join(("the keys in the recovery set cannot decrypt the snapshot; nothing was changed", *lines)),
            remedy="pass the set that was stored with the snapshot, with --recovery-set FILE\nto rebuild anyway, run:",
            with_flags=[accept_flag(check.ACCEPT)],
        )
    plugins = {objects.cipher for objects in stored if objects.cipher and objects.cipher.provider == "kms"}
    return tuple(
        f"the snapshot needs {facts.describe_cipher(cipher)}: its plugin has to run on the new machines"
        for cipher in sorted(plugins)
    )
