"""The Deployment, the labels and the record of a pod that moves."""

from dataclasses import replace

import pytest

from orchestrator.kube.model import MoveRecord, OwnerRef, Pod
from orchestrator.maintenance.drain.rules.moved_pods import (
    deployment_key_of,
    deployment_of,
    reattach_command,
    record_of_move,
    replica_set_of,
    without_hash,
)

OWNER = OwnerRef("ReplicaSet", "web-5d9c", "apps/v1", "u1")
LABELS = {"app": "web", "tier": "front", "pod-template-hash": "5d9c"}
POD = Pod("shop", "web-5d9c-x", "u2", "node-1", "Running", ready=True, controller=OWNER, labels=LABELS)


@pytest.mark.parametrize(
    ("facts", "name"),
    [
        ({}, "web"),
        ({"controller": None}, ""),
        ({"controller": replace(OWNER, kind="StatefulSet")}, ""),
        ({"controller": replace(OWNER, name="by-hand")}, ""),
        ({"labels": {"app": "web", "rollouts-pod-template-hash": "5d9c"}}, ""),
        (
            {
                "controller": None,
                "labels": {},
                "move_record": MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "run-1", 0.0),
            },
            "web",
        ),
    ],
)
def test_the_deployment_of_a_pod_is_known_by_the_hash(facts, name):
    assert deployment_of(replace(POD, **facts)) == name


def test_a_pod_in_its_replica_set_needs_no_relabel_command():
    record = MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "run-1", 0.0)

    assert reattach_command(POD) == ""
    assert (
        reattach_command(replace(POD, move_record=record))
        == "kubectl label --overwrite pod -n shop web-5d9c-x pod-template-hash=5d9c"
    )


def test_the_record_of_an_earlier_run_is_kept_but_for_the_labels_of_services():
    first = record_of_move(POD, 2, "run-1", 5.0)
    out = replace(POD, controller=None, labels={"app": "moved", "tier": "front"})
    out = replace(out, move_record=replace(first, labels={**first.labels, "app": "web"}))

    assert first == MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 2, "run-1", 5.0)
    assert deployment_key_of(out) == "shop/web"
    assert record_of_move(out, 9, "run-2", 7.0) == first
    assert (replica_set_of(out), without_hash(out)) == ("web-5d9c", {"app": "web", "tier": "front"})
