"""A copy gets production's patch version, also where kind has no node image for it."""

from orchestrator.commands.rehearse import copy_plan
from orchestrator.commands.rehearse.copy import ClusterCopy
from orchestrator.commands.rehearse.production import CONTROL_PLANE, Production, ProductionNode
from tests.fakes.time import FakeClock


class NodesOfImage:
    """A kind cluster from the node image of 1.36.1. It records the runs of kubeadm."""

    def __init__(self):
        self.upgrades = []

    def read(self, node, path):
        return "spec:\n  containers:\n  - image: registry.k8s.io/kube-apiserver:v1.36.1\n"

    def upgrade(self, node, version, *, first):
        self.upgrades.append((node, version, first))


def upgrades_for(*versions):
    nodes = [ProductionNode(f"cp-{n}", version, {CONTROL_PLANE: ""}) for n, version in enumerate(versions)]
    known, cluster = Production("prod", [*nodes, ProductionNode("w-1", "1.36.3")]), NodesOfImage()
    copy = ClusterCopy(cluster, None, known, copy_plan.plan(known, "copy", 5), FakeClock())
    copy.match_versions(copy.mismatched_versions())
    return cluster.upgrades


def test_copy_with_productions_version_is_not_upgraded():
    assert upgrades_for("1.36.1") == []


def test_control_plane_nodes_get_their_own_version_oldest_first():
    assert upgrades_for("1.36.10", "1.36.9", "1.36.9") == [
        ("copy-control-plane2", "1.36.9", True),
        ("copy-control-plane3", "1.36.9", False),
        ("copy-control-plane", "1.36.10", True),
    ]
