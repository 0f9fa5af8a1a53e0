"""Which objects are work that has finished, and which only look like it."""

import pytest

from orchestrator.kube.finished import has_finished

AT = "2027-01-15T02:00:00Z"


def condition(name, status):
    return {"conditions": [{"type": name, "status": status}]}


@pytest.mark.parametrize(
    ("kind", "status"),
    [
        ("PipelineRun", {"completionTime": AT}),
        ("TaskRun", condition("Succeeded", "False")),
        ("Workflow", {"phase": "Error"}),
        ("Restore", {"phase": "PartiallyFailed"}),
        ("DataUpload", {"completionTimestamp": AT}),
        ("Backup", {"phase": "completed"}),
        ("SystemRestore", {"state": "Completed"}),
        ("PerconaServerMongoDBBackup", {"state": "ready", "completed": AT}),
        ("RayJob", {"endTime": AT}),
        ("SqlJob", condition("Complete", "True")),
    ],
)
def test_finished_work_of_any_kind_is_recognized(kind, status):
    assert has_finished({"apiVersion": "example.com/v1", "kind": kind, "status": status})


@pytest.mark.parametrize(
    ("kind", "spec", "status"),
    [
        ("PipelineRun", {}, condition("Succeeded", "Unknown")),
        ("Workflow", {}, {"phase": "Running", "finishedAt": None}),
        ("ClusterServiceVersion", {}, {"phase": "Succeeded"}),
        ("DataVolume", {}, {"phase": "Succeeded"}),
        ("Cluster", {}, {"phase": "Failed"}),
        ("Plan", {}, condition("Complete", "True")),
        ("Application", {}, {"operationState": {"phase": "Succeeded", "finishedAt": AT}}),
        ("VolumeSnapshot", {}, {"readyToUse": True, "creationTime": AT}),
        ("BackupStorageLocation", {}, {"phase": "Failed"}),
        ("Backup", {"schedule": {"cron": "0 2 * * *"}}, {"completionTime": AT, **condition("Complete", "True")}),
        ("Backup", "text", {"phase": [], "conditions": ["text", {"type": []}]}),
        ("Backup", {}, "text"),
    ],
)
def test_running_recurring_and_long_lived_objects_have_not_finished(kind, spec, status):
    assert not has_finished({"apiVersion": "example.com/v1", "kind": kind, "spec": spec, "status": status})
