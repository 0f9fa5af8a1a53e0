"""Which volume a restored PVC gets, and which classes objects need."""

import pytest

from orchestrator.commands.resources.restore.needs import (
    ClaimOutcome,
    Storage,
    choose_volume,
    data_source,
    needed_classes,
    why_unbound,
)

FAST = {"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}, "provisioner": "csi"}
BY_HAND = {"metadata": {}, "provisioner": "kubernetes.io/no-provisioner"}
RECREATE = "; delete the PVC, and restore it again"
OWN = {"namespace": "shop", "name": "data", "uid": "old"}


def claim(**spec):
    return {"metadata": {"namespace": "shop", "name": "data"}, "spec": spec}


def volume(claim_ref=None, policy="Retain", **metadata):
    spec = {"persistentVolumeReclaimPolicy": policy, "storageClassName": "slow"}
    return {"metadata": metadata, "spec": {**spec, **({"claimRef": claim_ref} if claim_ref else {})}}


def placed(stored, **spec):
    volumes = {"disk": stored} if stored else {}
    return choose_volume(claim(storageClassName="fast", **spec), Storage(volumes, {"fast": FAST}))


@pytest.mark.parametrize(
    ("stored", "outcome"),
    [
        (volume(), ClaimOutcome(volume="disk")),
        (volume(OWN), ClaimOutcome(volume="disk", claim_ref_uid="old")),
        (volume({**OWN, "uid": None}, "Delete"), ClaimOutcome(volume="disk", claim_ref_uid=None)),
        (None, ClaimOutcome(why_lost="volume disk no longer exists")),
        (volume(OWN, "Delete"), ClaimOutcome(why_lost="volume disk is being deleted")),
        (volume(OWN, deletionTimestamp="now"), ClaimOutcome(why_lost="volume disk is being deleted")),
        (volume({**OWN, "name": "other"}), ClaimOutcome(why_lost="volume disk is bound to PVC shop/other")),
    ],
)
def test_a_pvc_gets_its_volume_back_if_that_is_still_there(stored, outcome):
    assert placed(stored, volumeName="disk") == outcome


def test_a_pvc_without_a_volume_gets_a_new_one():
    assert placed(None) == ClaimOutcome()


def test_a_pvc_with_a_selector_gets_no_new_volume():
    assert "selector" in placed(None, selector={"matchLabels": {"disk": "a"}}).why_pending


@pytest.mark.parametrize("field", ["dataSource", "dataSourceRef"])
def test_a_data_source_is_named(field):
    assert data_source(claim(**{field: {"kind": "VolumeSnapshot", "name": "monday"}})) == "VolumeSnapshot monday"
    assert not data_source(claim())


def test_missing_permission_to_read_volumes_is_reported():
    assert "permission" in choose_volume(claim(volumeName="disk"), None).why_lost
    assert choose_volume(claim(), None) == ClaimOutcome()


@pytest.mark.parametrize(
    ("spec", "volumes", "classes", "why"),
    [
        ({}, {}, {"fast": FAST}, ""),
        ({}, {}, {"manual": BY_HAND}, "the cluster has no default storage class, and no free volume without a class"),
        (
            {"storageClassName": "fast"},
            {},
            {},
            "the cluster has no storage class fast, and no free volume of that class",
        ),
        ({"storageClassName": "slow"}, {"disk": volume()}, {}, ""),
        (
            {"storageClassName": "slow"},
            {"disk": volume(deletionTimestamp="now")},
            {},
            "the cluster has no storage class slow, and no free volume of that class",
        ),
        ({"storageClassName": "slow"}, {"disk": volume(OWN)}, {"slow": FAST}, ""),
        ({"storageClassName": "m"}, {}, {"m": BY_HAND}, "nothing provisions volumes of class m, and none is free"),
        ({"storageClassName": ""}, {}, {}, "nothing provisions volumes without a class, and none is free"),
    ],
)
def test_pending_pvc_is_predicted(spec, volumes, classes, why):
    assert choose_volume(claim(**spec), Storage(volumes, classes)).why_pending == why


@pytest.mark.parametrize(
    ("status", "stored", "why"),
    [
        ({"phase": "Bound"}, None, ""),
        ({"phase": "Lost"}, None, f"its volume was deleted{RECREATE}"),
        ({"phase": "Pending"}, None, f"volume disk no longer exists{RECREATE}"),
        ({"phase": "Pending"}, volume(OWN), f"volume disk is still bound to a deleted PVC{RECREATE}"),
        ({"phase": "Pending"}, volume({**OWN, "uid": "new"}), ""),
        ({"phase": "Pending"}, volume({**OWN, "uid": "new"}, "Delete"), ""),
        (None, None, ""),
    ],
)
def test_existing_unbound_pvc_is_explained(status, stored, why):
    found = {**claim(volumeName="disk", storageClassName="fast"), "status": status}
    found["metadata"]["uid"] = "new"

    assert why_unbound(found, Storage({"disk": stored} if stored else {}, {"fast": FAST})) == why


@pytest.mark.parametrize(
    ("spec", "needed"),
    [
        ({"priorityClassName": "high"}, [("scheduling.k8s.io", "PriorityClass", "high")]),
        ({"template": {"spec": {"runtimeClassName": "gvisor"}}}, [("node.k8s.io", "RuntimeClass", "gvisor")]),
        (
            {"jobTemplate": {"spec": {"template": {"spec": {"priorityClassName": "low"}}}}},
            [("scheduling.k8s.io", "PriorityClass", "low")],
        ),
        ({"ingressClassName": "nginx"}, [("networking.k8s.io", "IngressClass", "nginx")]),
        (None, []),
    ],
)
def test_the_classes_that_objects_need_are_known(spec, needed):
    assert list(needed_classes({"spec": spec})) == needed


@pytest.mark.parametrize("spec", ["text", {"template": "text"}, {"jobTemplate": ["a"]}, {"template": {"spec": "text"}}])
def test_custom_resource_with_other_field_types_needs_no_class(spec):
    assert list(needed_classes({"spec": spec})) == []


@pytest.mark.parametrize(
    ("claim_ref", "binds"),
    [({"namespace": "shop", "name": "data"}, True), ({"namespace": "shop", "name": "other"}, False), (OWN, False)],
)
def test_pvc_binds_to_a_volume_that_is_reserved_for_it(claim_ref, binds):
    outcome = choose_volume(claim(storageClassName="slow"), Storage({"disk": volume(claim_ref)}, {"slow": BY_HAND}))

    assert (outcome.why_pending == "") is binds


def test_missing_permission_is_no_reason_to_delete_a_pvc():
    pending = {**claim(volumeName="disk"), "status": {"phase": "Pending"}}

    assert why_unbound(pending, None) == "no permission to read volume disk"
