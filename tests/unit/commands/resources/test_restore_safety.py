"""What is only restored by name, and what is never deleted."""

import pytest

from orchestrator.commands.resources.restore import safety
from orchestrator.commands.resources.restore.safety import why_left_out, why_not_recreated
from orchestrator.kube.discovery import ResourceType

VOLUME = ("persistentvolumes", "", "PersistentVolume")
SNAPSHOT = ("volumesnapshots", "snapshot.storage.k8s.io", "VolumeSnapshot")
CONTENT = ("volumesnapshotcontents", "snapshot.storage.k8s.io", "VolumeSnapshotContent")
BUCKET = ("buckets", "s3.aws.crossplane.io", "Bucket")
BLOCK = ("ipamblocks", "crd.projectcalico.org", "IPAMBlock")
JOB = ("jobs", "batch", "Job")
WEB = ("deployments", "apps", "Deployment")
SETTINGS = ("configmaps", "", "ConfigMap")
OF_OPERATOR = {
    "origin": "same",
    "ownerReferences": [{"apiVersion": "example.com/v1", "kind": "Node", "controller": True}],
}
OF_POD = {"origin": "same", "ownerReferences": [{"apiVersion": "v1", "kind": "Pod"}]}


def known(name, group, kind):
    return ResourceType(group, "v1", name, kind, namespaced=True, verbs=frozenset())


@pytest.mark.parametrize(
    ("kind", "spec", "facts", "harm"),
    [
        (JOB, {}, {"finished": True}, safety.FINISHED),
        (JOB, {}, {"origin": "other"}, ""),
        (VOLUME, {}, {"origin": "other"}, safety.DISK_IN_USE),
        (VOLUME, {}, {"origin": "same", "reclaimPolicy": "Delete"}, safety.DISK_DELETED),
        (VOLUME, {}, {"origin": "same"}, ""),
        (VOLUME, {}, {}, ""),
        (SNAPSHOT, {"source": {"persistentVolumeClaimName": "data"}}, {"origin": "same"}, safety.TAKES_SNAPSHOT),
        (SNAPSHOT, {"source": {"persistentVolumeClaimName": "data"}}, {}, ""),
        (SNAPSHOT, {"source": {"volumeSnapshotContentName": "c"}}, {"origin": "same"}, ""),
        (CONTENT, {"deletionPolicy": "Delete"}, {"origin": "other"}, safety.SHARED_EXTERNAL_RESOURCE),
        (BUCKET, {"managementPolicies": ["*"]}, {"origin": "other"}, safety.SHARED_EXTERNAL_RESOURCE),
        (BUCKET, {"managementPolicies": ["Observe"]}, {"origin": "other"}, ""),
        (BUCKET, {"deletionPolicy": "Delete"}, {"origin": "same"}, ""),
        (BUCKET, "text", {"origin": "same"}, ""),
        (BLOCK, {"allocations": []}, {"origin": "same"}, safety.OUTDATED_STATE),
        (BLOCK, {"allocations": []}, {}, ""),
        (CONTENT, {"source": {"volumeHandle": "disk"}}, {"origin": "same"}, safety.TAKES_SNAPSHOT),
        (CONTENT, {"source": {"snapshotHandle": "snap"}}, {"origin": "same"}, ""),
        (WEB, {}, OF_OPERATOR, safety.LEFT_TO_OPERATOR),
        (WEB, {}, {**OF_OPERATOR, "origin": None}, ""),
        (BUCKET, {}, OF_OPERATOR, ""),
        (SETTINGS, {}, OF_OPERATOR, ""),
        (SETTINGS, {}, {**OF_OPERATOR, "exists": True}, safety.UPDATED_BY_OPERATOR),
        (("secrets", "", "Secret"), {}, {**OF_OPERATOR, "exists": True}, ""),
        (SETTINGS, {}, OF_POD, safety.OUTDATED_STATE),
    ],
)
def test_harmful_objects_are_skipped_unless_handwritten(kind, spec, facts, harm):
    manifest = {"apiVersion": known(*kind).api_version, "kind": kind[2], "metadata": {"name": "x"}, "spec": spec}

    assert why_left_out(known(*kind), manifest, facts) == harm


@pytest.mark.parametrize(
    ("kind", "stored", "why"),
    [
        (VOLUME, {"uid": "u"}, "its contents would be deleted with it"),
        (BUCKET, {"uid": "u"}, "its operator may delete what belongs to it"),
        (
            ("services", "", "Service"),
            {"uid": "u", "finalizers": ["service.kubernetes.io/load-balancer-cleanup"]},
            "its finalizer service.kubernetes.io/load-balancer-cleanup may delete other resources",
        ),
        (WEB, {"uid": "owner"}, "PersistentVolumeClaim data belongs to it, and would be deleted with it"),
        (WEB, {"uid": "u"}, ""),
    ],
)
def test_object_with_dependents_is_not_deleted(kind, stored, why):
    assert why_not_recreated(known(*kind), stored, lambda: {"owner": "PersistentVolumeClaim data"}) == why
