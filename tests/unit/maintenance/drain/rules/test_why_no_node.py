"""What keeps pods off the other nodes."""

from orchestrator.kube.model import CordonRecord, Node, Taint
from orchestrator.maintenance.drain.rules.placement import why_no_node


def node(name, **fields):
    return Node(name, name, "1", **{"unschedulable": False, "ready": True, **fields})


def test_what_keeps_pods_off_the_others_is_reported_by_node():
    others = [
        node("n2", unschedulable=True, cordon=CordonRecord("root@vm", "disk", "run-1", 1.0)),
        node("n3", taints=(Taint("gpu", "", "NoSchedule"),)),
        node("n4"),
    ]

    cordoned, tainted, free = why_no_node(others).split(", ")

    assert cordoned.startswith("n2: cordoned")
    assert "root@vm (disk)" in cordoned
    assert tainted == "n3: taint gpu:NoSchedule"
    assert free.startswith("n4: ")
    assert why_no_node([])
