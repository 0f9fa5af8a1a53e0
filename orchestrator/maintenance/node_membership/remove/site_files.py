"""Decide which of the site's files are deleted from a control plane node that leaves."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.site.facts import KUBERNETES, is_below
from orchestrator.maintenance.site.survey import list_paths, read_inventory
from orchestrator.text import names


def find_site_files(reader: ClusterReader, node: str, staying: Sequence[str]) -> tuple[tuple[str, ...], list[str]]:
    """Return the files to delete, and warnings. A file only goes if a control plane node that stays has a copy."""
    site = read_inventory(reader, node)
    own = list_paths(reader, node, site.settings).checksums
    answers = attempt_all(staying, lambda other: list_paths(reader, other, site.settings).checksums)
    copies = {item for answer in answers for item in (answer.value or {}).items()}
    # Elsewhere, other programs of the host may use a file too.
    ours = [path for path in sorted(own) if is_below(path, KUBERNETES) or path == site.encryption]
    deleted = tuple(path for path in ours if (path, own[path]) in copies)
    unique = [path for path in sorted(own) if path not in deleted]

    # Source: kubeadm 1.37, `resetConfigDir`: it empties the directories of manifests and certificates.
    reset = [path for path in unique if is_below(path, reader.layout(node).pki)]
    reset += [pod.path for pod in site.pods]
    kept = [*(path for path in unique if path not in reset), *list_paths(reader, node, site.pod_settings).existing]
    warnings = []
    if reset:
        warnings.append(f"kubeadm reset also deletes from {node}: {names(reset)}")
    if kept:
        warnings.append(f"these files stay on {node}, and may contain keys: {names(kept)}")
    return deleted, warnings
