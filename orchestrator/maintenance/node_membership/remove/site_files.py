"""Decide which custom files, such as encryption keys, are deleted from a control plane node that is removed.

In a node's inventory, `settings` are the files that configure the control plane, `pods` the static pods that
administrators added, and `pod_settings` what those mount from elsewhere in /etc.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.site.facts import KUBERNETES, is_below
from orchestrator.maintenance.site.survey import list_paths, read_inventory
from orchestrator.text import names


def find_site_files(reader: ClusterReader, node: str, staying: Sequence[str]) -> tuple[tuple[str, ...], list[str]]:
    """Return the files to delete, and warnings. A file only goes if a control plane node that stays has a copy."""
    inventory = read_inventory(reader, node)
    checksums = list_paths(reader, node, inventory.settings).checksums
    outcomes = attempt_all(staying, lambda other: list_paths(reader, other, inventory.settings).checksums)
    copies: set[tuple[str, str]] = set()  # path and checksum
    for outcome in outcomes:
        copies.update((outcome.value or {}).items())
    # Files outside of /etc/kubernetes may also be used by other software on the host.
    deletable = [path for path in sorted(checksums) if is_below(path, KUBERNETES) or path == inventory.encryption]
    deleted = tuple(path for path in deletable if (path, checksums[path]) in copies)
    not_deleted = [path for path in sorted(checksums) if path not in deleted]

    # Source: kubeadm 1.37, `resetConfigDir`: it empties the directories of manifests and certificates.
    deleted_by_reset = [path for path in not_deleted if is_below(path, reader.layout(node).pki)]
    deleted_by_reset += [pod.path for pod in inventory.pods]
    remaining = [path for path in not_deleted if path not in deleted_by_reset]
    remaining += list_paths(reader, node, inventory.pod_settings).existing
    warnings = []
    if deleted_by_reset:
        warnings.append(f"kubeadm reset also deletes from {node}: {names(deleted_by_reset)}")
    if remaining:
        warnings.append(f"these files stay on {node}, and may contain keys: {names(remaining)}")
    return deleted, warnings
