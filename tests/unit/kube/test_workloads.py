"""Which application a pod belongs to."""

from orchestrator.kube.model import MoveRecord, Pod
from orchestrator.kube.workloads import ApplicationKey, Owners


def test_pod_that_a_drain_has_detached_still_belongs_to_its_deployment():
    record = MoveRecord("web-shop-5d9c", {"pod-template-hash": "5d9c"}, 1, "drain-1", 0.0)
    pod = Pod("shop", "web-shop-5d9c-x7k2p", "uid", "n1", "Running", ready=True, move_record=record)

    assert Owners([]).identity(pod) == ApplicationKey("shop", "Deployment", "web-shop")
