"""`play` for one cluster of a rollout. However often it is started, the playbook runs once.

A rollout (`play --fleet`) starts a `play` process or Job for each cluster, and starts it again after an interruption.
Environment variables tell that process which rollout (`key`) and which cluster it belongs to.
"""

from __future__ import annotations

import os

from orchestrator.cluster.connection import Connection
from orchestrator.engine import runs
from orchestrator.errors import Refused
from orchestrator.kube.objects import ApiObjects

#: The identity of the cluster that the rollout has planned and checked.
EXPECTED_CLUSTER = "ORCHESTRATOR_ROLLOUT_CLUSTER"


def member_environment(key: str, cluster: str, identity: str) -> dict[str, str]:
    """Return the variables that make `play` a part of a rollout."""
    return {runs.ROLLOUT_MEMBER_ENV: f"{key} {cluster}", EXPECTED_CLUSTER: identity}


def identity_of(cluster: Connection) -> str:
    """Return the UID of kube-system, which identifies a cluster at any address."""
    retry_timeout_s = cluster.settings.retry_timeout_s
    return ApiObjects(cluster.session, cluster.clock, cluster.sink, retry_timeout_s=retry_timeout_s).identity()


def earlier_run() -> runs.RunSummary | None:
    """Return the run that this rollout has already started on the cluster, or None if a new one is needed."""
    key, cluster = runs.rollout_member()
    if not key:
        return None
    newest = next((run for run in runs.of_rollout(key) if run.cluster == cluster), None)
    if newest is None:
        return None
    if newest.open:  # running or resumable
        return newest
    # There is nothing to resume. After a failure or an undo, the playbook starts again.
    return newest if newest.state in ("stopped", "finished") else None


def check_identity(app: Connection) -> None:
    """Refuse credentials that lead to another cluster, such as a Secret with the wrong kubeconfig."""
    _, cluster = runs.rollout_member()
    expected = os.environ.get(EXPECTED_CLUSTER, "")
    if cluster and expected and identity_of(app) != expected:
        raise Refused(
            f"{app.session.server} is not the cluster that the rollout knows as {cluster}",
            remedy="check its context in the fleet file and, with --on, the kubeconfig in its Secret",
        )
