"""Which pods a cordon does not keep off a node, by what the API server says of them."""

import msgspec
import pytest

from orchestrator.kube.wirepods import PodObject
from orchestrator.maintenance.drain.rules.placement import ignores_cordon

OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1", "controller": True}
NAMED = {"f:spec": {"f:nodeName": {}}}


def pod(fields, owners=(OWNER,), **spec):
    managed = [{"manager": "kubelet"}, {"manager": "kube-controller-manager", "fieldsV1": fields}] if fields else None
    metadata = {"name": "web-1", "ownerReferences": owners, "managedFields": managed}
    sent = msgspec.json.encode({"metadata": metadata, "spec": {"nodeName": "n1", **spec}})
    return msgspec.json.decode(sent, type=PodObject).fact()


@pytest.mark.parametrize("subject", [pod(NAMED), pod(None, tolerations=[{"operator": "Exists"}])])
def test_a_pod_that_names_its_node_or_tolerates_the_cordon_comes_back(subject):
    assert ignores_cordon(subject)


@pytest.mark.parametrize(
    "subject",
    [
        pod(None),
        pod({"f:spec": {"f:containers": {}}}),
        pod({"f:metadata": {"f:labels": {"f:nodeName": {}}}}),
        pod(NAMED, owners=()),
    ],
)
def test_a_pod_that_was_scheduled_or_that_nobody_replaces_does_not(subject):
    assert not ignores_cordon(subject)
