"""Check that the keys in the recovery set can decrypt the objects in the snapshot.

This is about encryption at rest: the rebuilt API servers get the set's EncryptionConfiguration, and need its keys to
read Secrets.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.commands.etcd.rebuild.source import RebuildSource, open_decrypted
from orchestrator.maintenance.backups.decryption import check, facts
from orchestrator.maintenance.backups.decryption.facts import StoredObjects
from orchestrator.maintenance.backups.decryption.samples import find_mismatched_keys
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import encryption_config_path
from orchestrator.maintenance.preflight import CLUSTER, Finding


def read_stored_objects(backup: RebuildSource) -> tuple[StoredObjects, ...]:
    """Read how the objects of the snapshot are encrypted."""
    prefix = backup.recovery.info.manifests["kube-apiserver"].flag("etcd-prefix")
    with open_decrypted(backup.snapshot.file.path, backup.snapshot.record, backup.identities) as path:
        return check.stored_in_snapshot(path, has_checksum=backup.has_checksum, prefix=prefix)


def key_findings(recovery: RecoverySet, object_groups: Sequence[StoredObjects]) -> Iterator[Finding]:
    """Yield a finding for each key that is missing, or has a different secret."""
    config_path = encryption_config_path(recovery.info.manifests["kube-apiserver"].text)
    if config_path:
        configuration = facts.parse_configuration(recovery.files[config_path].content)
    else:
        configuration = facts.EncryptionConfiguration()
    problems = facts.find_problems(configuration, config_path, object_groups)
    if configuration is not None:  # otherwise the file is invalid, and has no keys to try
        problems += find_mismatched_keys(configuration, config_path, object_groups)
    for problem in problems:
        yield check.UNDECRYPTABLE_DATA.finding(
            CLUSTER,
            f"the keys in the recovery set cannot decrypt the snapshot: {problem.text}",
            "pass the set that was stored with the snapshot, with --recovery-set FILE",
        )


def kms_warnings(object_groups: Sequence[StoredObjects]) -> tuple[str, ...]:
    """Return a warning for each KMS provider."""
    plugins = {group.cipher for group in object_groups if group.cipher and group.cipher.provider == "kms"}
    return tuple(
        f"the snapshot needs {facts.describe_cipher(cipher)}: its plugin has to run on the new machines"
        for cipher in sorted(plugins)
    )
