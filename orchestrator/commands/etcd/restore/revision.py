"""Choose the revision at which the restored data starts.

A snapshot has an older revision than the one that clients have already seen. So the restore adds a number to it, the
bump. With a snapshot at 500 and a live etcd at 800, the restored data starts at 800 + `MARGIN`.
"""

from __future__ import annotations

from collections.abc import Mapping

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import runs_on
from orchestrator.commands.etcd.restore import plan as planner
from orchestrator.commands.etcd.restore.steps import WaitForQuorum
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.etcd.hosts import (
    EtcdHost,
)

#: Added to the live revision if it is known, to cover what clients have seen since it was read.
MARGIN = 1_000_000


def revision_bump(hosts: Mapping[str, EtcdHost], snapshot: Snapshot, highest_restored: int) -> int:
    """Return what to add to the snapshot's revision, so that it exceeds any revision that clients have seen.

    A kubelet that watches from a higher revision gets no events, and so starts and stops no pods.
    """
    live = [host.status.revision for host in hosts.values() if host.status]
    highest = max(snapshot.revision, highest_restored, *live)
    all_respond = len(live) == len(hosts)
    # An etcd that is behind a known revision may have lost its data and started again at 1.
    live_revision_is_reliable = all_respond and max(live) == highest
    margin = MARGIN if live_revision_is_reliable else planner.LARGE_REVISION_BUMP
    return highest + margin - snapshot.revision


def highest_restored_revision(app: Connection) -> int:
    """Return the highest revision that a restore from this machine gave the cluster; 0 if there was none."""
    # The journal of each restore has the revision that it waited for. That still counts if etcd is down now.
    steps = (step for run in runs_on(app.session) for step in run.plan.steps_of(WaitForQuorum.Params))
    return max((step.params.revision for step in steps), default=0)
