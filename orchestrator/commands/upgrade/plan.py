"""The plan of a Kubernetes upgrade, whichever method installs the versions. Pure.

This module decides the order. The method, such as kubeadm's, adds the waves of each phase to its plan builder.
An upgrade from 1.34 to 1.36 has two stages, 1.35 and 1.36; the workers may skip the first. If the user asks for a soak,
the run watches the cluster's health for a while after the control plane, and after the first workers (the canaries).
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.commands.upgrade.method import UpgradeMethod
from orchestrator.engine.plan import Plan
from orchestrator.kube.versions import Stage


def upgrade(method: UpgradeMethod, path: Sequence[Stage]) -> Plan:
    """Plan each version of the path: first the control plane, then the workers, `--max-unavailable` at a time."""
    # Nothing may ever be newer than an API server. Source: "Version Skew Policy", supported component upgrade order.
    method.begin(path)
    for stage in path:
        workers = method.workers_behind(stage.to) if stage.workers else []
        batches = method.batches(workers)
        method.prepare(stage.to, workers)
        method.upgrade_control_plane(stage.to, first_workers=batches[0].nodes if batches else [])
        if batches:
            method.soak_control_plane()
        for batch in batches:
            method.upgrade_workers(stage.to, batch.nodes, next_workers=batch.following)
            method.pause_if_requested("first-worker", batch.nodes[0])
            method.soak(batch.canaries_to_soak)
    method.end(path)
    # `with_verification` adds a baseline before these steps, and probes and checks of the cluster between them.
    return method.build.plan("upgrade", method.title(path))
