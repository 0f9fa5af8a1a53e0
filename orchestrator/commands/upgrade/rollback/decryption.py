"""Check that the API server can decrypt the data that it will have after a rollback.

With encryption at rest, a rollback can separate the data from its keys in two ways: the API server gets a manifest with
a different EncryptionConfiguration, or etcd gets its old data, whose key may have been removed since.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.upgrade.rollback.settings import NodeManifests, SettingsChoice
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.backups.decryption import check
from orchestrator.maintenance.backups.decryption.check import UNDECRYPTABLE_DATA
from orchestrator.maintenance.backups.decryption.facts import summarize
from orchestrator.maintenance.backups.recovery_set import encryption_config_path
from orchestrator.maintenance.backups.repository import Repository, open_verified
from orchestrator.maintenance.preflight import (
    Finding,
)

_API_SERVER = "kube-apiserver"


@dataclass(frozen=True, slots=True)
class _ConfigPaths:
    """The path of the API server's EncryptionConfiguration over time: "" without encryption, None if unknown."""

    before_upgrade: str | None
    now: str | None
    after_rollback: str

    @property
    def differs_from_old_settings(self) -> bool:
        return self.before_upgrade is not None and self.after_rollback != self.before_upgrade

    @property
    def differs_from_current_settings(self) -> bool:
        return self.now is not None and self.after_rollback != self.now


def check_decryption(
    app: Connection,
    manifests: NodeManifests,
    choice: SettingsChoice,
    say: Callable[[str], None],
    *,
    etcd_data_copy: str = "",
) -> Iterator[Finding]:
    """Report missing keys. `etcd_data_copy` is the path of kubeadm's copy, if that is restored."""
    node = manifests.node
    restores_old_data = bool(etcd_data_copy)
    next_manifest = manifests.after_rollback(_API_SERVER, keep_settings=choice.keeps)
    paths = _ConfigPaths(
        before_upgrade=_config_path(manifests.backups.get(_API_SERVER)),
        now=_config_path(manifests.current.get(_API_SERVER)),
        after_rollback=encryption_config_path(next_manifest),
    )
    user_accepts_risk = UNDECRYPTABLE_DATA.is_accepted(choice.accept)  # reading the data can take long
    if not _may_lack_keys(paths, restores_old_data=restores_old_data) or user_accepts_risk:
        return

    prefix = Manifest(_API_SERVER, next_manifest).flag("etcd-prefix")
    try:
        if restores_old_data:
            what = "the data from before the upgrade"
            # Unlike a snapshot, a copied database file has no trailer with a checksum.
            repository = Repository(app, destinations=(), expects_checksum_trailer=False)
            with open_verified(repository, f"{node}:{etcd_data_copy}/member/snap/db") as copy:
                stored = check.stored_in_snapshot(copy.path, has_checksum=False, prefix=prefix)
        else:
            what = "the cluster's data"
            stored = check.stored_in_etcd(app.reader, node, prefix=prefix)
    except OrchestratorError as err:  # a rollback may be what brings etcd back
        say(f"warning: cannot check that the API server can decrypt the data: {err}")
        return
    servers = check.read_server_keys(app.reader, stored, [node], {node: next_manifest})
    texts, remedies = summarize({name: keys.problems for name, keys in servers.items()})
    if texts:
        yield UNDECRYPTABLE_DATA.finding(
            node,
            f"the API server would not be able to read {what}",
            "\n".join([*remedies, *_alternatives(paths, choice)]),
            detail="\n".join(texts),
        )


def _config_path(manifest: str | None) -> str | None:
    return encryption_config_path(manifest) if manifest else None


def _may_lack_keys(paths: _ConfigPaths, *, restores_old_data: bool) -> bool:
    if restores_old_data:  # the same file may have other keys by now
        return bool(paths.after_rollback or paths.before_upgrade)
    # The old settings matter even with --keep-settings, because the upgrade may have dropped a manually added flag.
    return paths.differs_from_current_settings or paths.differs_from_old_settings


def _alternatives(paths: _ConfigPaths, choice: SettingsChoice) -> list[str]:
    """Return the hints that follow the one about the missing key."""
    if paths.differs_from_old_settings:
        return [f"or use the settings from before the upgrade: {choice.command('--old-settings')}"]
    if paths.differs_from_current_settings:
        return [f"or keep the current settings: {choice.command('--keep-settings')}"]
    return []
