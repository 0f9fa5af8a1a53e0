"""Decide which custom files, such as encryption keys, are deleted from a control plane node that is removed.

These "site files" were added by administrators, so `kubeadm reset` leaves most of them. Keys should not stay on a
former node, but their last copy must not be deleted either.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.kubeadm.site.facts import KUBERNETES_DIRECTORY, SiteInventory, is_below
from orchestrator.maintenance.kubeadm.site.survey import list_paths, read_inventory
from orchestrator.messages.text import names


def find_site_files(reader: ClusterReader, node: str, staying: Sequence[str]) -> tuple[tuple[str, ...], list[str]]:
    """Return the files to delete, and warnings. `staying` lists the remaining control plane nodes."""
    inventory = read_inventory(reader, node)
    config_paths = inventory.config_paths
    listing = list_paths(reader, node, config_paths)
    checksums = listing.checksums
    # What looks like another node's copy of a shared file may be the same file.
    with_copies = _files_with_copies(reader, staying, config_paths, checksums) - listing.shared
    # Files outside of /etc/kubernetes may also be used by other software on the host.
    to_delete = tuple(
        path
        for path in sorted(with_copies)
        if is_below(path, KUBERNETES_DIRECTORY) or path == inventory.encryption_config_path
    )
    skipped = [path for path in sorted(checksums) if path not in to_delete]
    return to_delete, _leftover_warnings(reader, node, inventory, skipped)


def _files_with_copies(
    reader: ClusterReader, staying: Sequence[str], paths: Sequence[str], checksums: Mapping[str, str]
) -> set[str]:
    """Return the files that have the same checksum on a node that stays. Unreachable nodes do not count."""
    copied: set[str] = set()
    for outcome in attempt_all(staying, lambda other: list_paths(reader, other, paths).checksums):
        their_checksums = outcome.value or {}
        copied.update(path for path, checksum in checksums.items() if their_checksums.get(path) == checksum)
    return copied


def _leftover_warnings(reader: ClusterReader, node: str, inventory: SiteInventory, skipped: Sequence[str]) -> list[str]:
    """Say what becomes of the skipped files, of custom static pods, and of the files that those mount."""
    # Source: kubeadm 1.37, `resetConfigDir`: it empties the directories of manifests and certificates.
    deleted_by_reset = [path for path in skipped if is_below(path, reader.layout(node).pki)]
    deleted_by_reset += [pod.path for pod in inventory.pods]
    remaining = [path for path in skipped if path not in deleted_by_reset]
    remaining += list_paths(reader, node, inventory.pod_mount_paths).existing
    warnings = []
    if deleted_by_reset:
        warnings.append(f"kubeadm reset also deletes from {node}: {names(deleted_by_reset)}")
    if remaining:
        warnings.append(f"these files stay on {node}, and may contain keys: {names(remaining)}")
    return warnings
