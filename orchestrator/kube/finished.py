"""Recognize work that has finished: Jobs, Pods, and custom resources such as pipeline runs and backups. Pure.

Only the status says so. A restored object has none, so its controller would do the work again.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from orchestrator.kube.json_maps import map_at

#: Fields of a status that only finished work has. Source: Tekton's PipelineRun and Kubeflow's jobs (`completionTime`),
#: Velero's Backup (`completionTimestamp`), Argo's Workflow (`finishedAt`), Percona's restores (`completedAt`).
_COMPLETION_TIMES = ("completedAt", "completionTime", "completionTimestamp", "finishedAt", "finishTime")
#: The other signs only count for kinds that are named like work, because long-lived objects show them too: OLM's
#: ClusterServiceVersion and KubeVirt's DataVolume have the phase `Succeeded`, and any database can be `Failed`.
_WORK_KIND = re.compile(r"(Backup|Build|Job|Migration|Operation|OpsRequest|Restore|Run|SparkApplication|Workflow)$")
#: Source: RayJob (`endTime`), CloudNativePG's Backup (`stoppedAt`), SparkApplication (`terminationTime`), Percona's
#: backups (`completed`), KubeVirt's VirtualMachineRestore (`complete`).
_END_FIELDS = ("complete", "completed", "endTime", "stoppedAt", "terminationTime")
_FINAL_PHASES = {
    "aborted", "canceled", "cancelled", "complete", "completed", "error", "failed", "failedvalidation", "finished",
    "partiallyfailed", "succeeded", "successful",
}  # fmt: skip
#: Source: Knative, "Error signalling": work that runs to completion has the condition `Succeeded`, which is `Unknown`
#: until it ends. Jobs have `Complete` or `Failed`.
_FINAL_CONDITIONS = (
    ("Complete", "True"), ("Completed", "True"), ("Failed", "True"), ("Succeeded", "True"), ("Succeeded", "False"),
)  # fmt: skip
#: With one of these in the spec, the status describes only the last run. Source: mariadb-operator's Backup.
_SCHEDULES = ("cron", "schedule", "schedules")


def has_finished(stored: Mapping[str, Any]) -> bool:
    """Whether an object describes work that is done once, and has succeeded or failed."""
    status = map_at(stored, "status")
    if (stored.get("apiVersion"), stored.get("kind")) == ("v1", "Pod"):
        return status.get("phase") in ("Succeeded", "Failed")
    if any(map(map_at(stored, "spec").get, _SCHEDULES)):
        return False
    if any(map(status.get, _COMPLETION_TIMES)):
        return True
    return bool(_WORK_KIND.search(str(stored.get("kind")))) and _is_final(status)


def _is_final(status: Mapping[str, Any]) -> bool:
    """Look for any sign of an end. In a custom resource, each field may have any type."""
    has_final_phase = any(str(status.get(name)).lower() in _FINAL_PHASES for name in ("phase", "state"))
    conditions = status.get("conditions")
    has_final_condition = isinstance(conditions, list) and any(
        isinstance(condition, dict) and (condition.get("type"), condition.get("status")) in _FINAL_CONDITIONS
        for condition in conditions
    )
    return has_final_phase or has_final_condition or any(map(status.get, _END_FIELDS))
