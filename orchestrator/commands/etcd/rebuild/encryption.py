"""Refuse a rebuild if the keys in the recovery set cannot decrypt the objects in the snapshot.

This is about encryption at rest: the rebuilt API servers get the set's EncryptionConfiguration, and need its keys to
read Secrets.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings.
"""

from __future__ import annotations

from pathlib import Path

from orchestrator.accepting import accept_flag
from orchestrator.errors import Refused
from orchestrator.maintenance.backups.decryption import check, facts
from orchestrator.maintenance.backups.decryption.samples import find_mismatched_keys
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import encryption_config_path


def require_keys_in_set(recovery: RecoverySet, snapshot: Path, *, has_checksum: bool) -> tuple[str, ...]:
    """Raise Refused if a key is missing or has a different secret. Return a warning for each KMS provider.

    With `has_checksum`, the snapshot ends with a checksum.
    """
    server = recovery.info.manifests["kube-apiserver"]
    object_groups = check.stored_in_snapshot(snapshot, has_checksum=has_checksum, prefix=server.flag("etcd-prefix"))
    config_path = encryption_config_path(server.text)
    if config_path:
        configuration = facts.parse_configuration(recovery.files[config_path].content)
    else:
        configuration = facts.EncryptionConfiguration()
    problems = facts.find_problems(configuration, config_path, object_groups)
    if configuration is not None:  # otherwise the file is invalid, and has no keys to try
        problems += find_mismatched_keys(configuration, config_path, object_groups)
    if problems:
        lines = [f"  {problem.text}" for problem in problems]
        raise Refused(
            "\n".join(("the keys in the recovery set cannot decrypt the snapshot; nothing was changed", *lines)),
            remedy="pass the set that was stored with the snapshot, with --recovery-set FILE\nto rebuild anyway, run:",
            with_flags=[accept_flag(check.ACCEPT)],
        )
    plugins = {group.cipher for group in object_groups if group.cipher and group.cipher.provider == "kms"}
    return tuple(
        f"the snapshot needs {facts.describe_cipher(cipher)}: its plugin has to run on the new machines"
        for cipher in sorted(plugins)
    )
