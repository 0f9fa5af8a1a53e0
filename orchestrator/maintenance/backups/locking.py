"""Choose a backup's lock: usually a Lease, or else a lock on the disk of a control plane node."""

from __future__ import annotations

import contextlib

from orchestrator.cluster.connection import Connection
from orchestrator.engine import runs
from orchestrator.errors import ApiError, Locked
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.messages import suggest


def choose_lock_node(etcd: Etcd, *, api_is_up: bool) -> str:
    """Return the node whose disk holds the run's lock; "" to use a Lease."""
    # A Lease cannot be written during an alarm or without the API. A stray member has lost its data and started a new
    # etcd cluster, so its API server would not see the Lease.
    if etcd.facts.alarms or etcd_status.stray_nodes(etcd) or not api_is_up:
        return min(etcd.hosts)  # every run with an on-disk lock uses the first reachable control plane node
    return ""


def check_no_other_run(app: Connection, *, api_is_up: bool) -> None:
    """Refuse if a run on this machine is active (it may have stopped the API servers), or if one holds the Lease."""
    if busy := runs.active_run(app.session.server):
        raise Locked(
            f"{busy} is active on this cluster", remedy=f"wait for it to finish: {suggest.orchestrator('runs')}"
        )
    if api_is_up:
        with contextlib.suppress(ApiError):  # an API that rejects writes also stops other runs
            app.check_not_locked()
