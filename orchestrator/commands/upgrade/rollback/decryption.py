"""Check that the API server can decrypt the data that it will have after a rollback.

`host.current` has a node's current manifests, and `host.copies` has kubeadm's backups from before the upgrade.
"""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.accepting import accept_flag
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.upgrade.rollback.settings import NodeManifests, SettingsChoice
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.backups.decryption import check
from orchestrator.maintenance.backups.recovery_set import encryption_config_path
from orchestrator.maintenance.backups.repository import Repository, open_verified

_API_SERVER = "kube-apiserver"


def check_decryption(
    app: Connection, host: NodeManifests, choice: SettingsChoice, say: Callable[[str], None], *, data: str = ""
) -> None:
    """Raise Refused if a key is missing. `data` is kubeadm's copy of etcd's data, if the rollback restores it."""
    manifest = host.after_rollback(_API_SERVER, keep_settings=choice.keeps)
    config_path = encryption_config_path(manifest)
    if data:
        at_risk = bool(config_path or encryption_config_path(host.copies.get(_API_SERVER, "")))
    else:
        # Even with the current settings: the upgrade may have dropped a manually added flag.
        others = (host.current.get(_API_SERVER), host.copies.get(_API_SERVER))
        at_risk = any(encryption_config_path(other) != config_path for other in others if other)
    if not at_risk or check.ACCEPT in choice.accept:
        return
    prefix = Manifest(_API_SERVER, manifest).flag("etcd-prefix")
    try:
        if data:
            # Unlike a snapshot, a copied database file has no trailer with a checksum.
            with open_verified(Repository(app, (), trailer=False), f"{host.node}:{data}/member/snap/db") as copy:
                stored = check.stored_in_snapshot(copy.path, trailer=False, prefix=prefix)
        else:
            stored = check.stored_in_etcd(app.reader, host.node, prefix=prefix)
    except OrchestratorError as err:  # a rollback may be what brings etcd back
        say(f"warning: cannot check that the API server can decrypt the data: {err}")
        return
    remedies = [f"to roll back anyway: {accept_flag(check.ACCEPT)}"]
    if config_path != encryption_config_path(host.copies.get(_API_SERVER, manifest)):
        remedies.insert(0, f"or use the settings from before the upgrade: {choice.command('--old-settings')}")
    elif config_path != encryption_config_path(host.current.get(_API_SERVER, manifest)):
        remedies.insert(0, f"or keep the current settings: {choice.command('--keep-settings')}")
    what = "the data from before the upgrade" if data else "the cluster's data"
    check.require_keys(
        app.reader, stored, [host.node], what=what, manifests={host.node: manifest}, more_remedies=remedies
    )
