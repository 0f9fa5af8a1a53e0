"""The requests and records of imitations. tests/lab/test_imitations.py checks their traits on real nodes."""

from dataclasses import replace

import pytest

from lab import readdress
from lab.errors import LabError
from lab.like import imitations
from lab.request import Request
from lab.state import Shape


def imitating(like):
    return Request.imitating(like, "c", Shape(1, 1)).cluster(slot=1)


@pytest.mark.parametrize(
    ("like", "context", "policy"),
    [("kind", "kind-c", "on-failure:1"), ("minikube", "c", "no"), ("kubespray", "c", "unless-stopped")],
)
def test_imitation_has_the_context_name_and_restart_policy_of_the_original(like, context, policy):
    cluster = imitating(like)

    assert (cluster.context, imitations.restart_policy(cluster)) == (context, policy)


def test_running_cluster_is_not_reused_for_another_imitation():
    plain = Request("c", Shape(1, 1), "1.33.4", ("1.34.3",), packages="none").cluster(slot=1)

    asked = {cluster.asked() for cluster in (plain, *map(imitating, ("kind", "minikube", "kubespray")))}

    assert len(asked) == 4


@pytest.mark.parametrize(
    ("changes", "remedy"),
    [
        ({"like": "k3d"}, "kind, minikube, kubespray"),
        ({"packages": "apt"}, "--packages"),
        ({"scratch": "mixed"}, "--from-scratch"),
        ({"image": "kindest/node:v1.34.3"}, "--image"),
        ({"shape": Shape(3, 2)}, "--shape 1+2"),
    ],
)
def test_request_that_contradicts_the_imitation_is_refused(changes, remedy):
    request = Request.imitating("minikube", "c", Shape(1, 1))

    with pytest.raises(LabError) as refused:
        replace(request, **changes)

    assert remedy in refused.value.remedy


def test_node_keeps_its_new_address():
    cluster = replace(imitating("kind"), addresses={"c-worker": "198.18.1.64"})

    assert [node.address for node in cluster.nodes()] == ["198.18.1.11", "198.18.1.64"]
    assert cluster.free_address() == "198.18.1.65"


def test_only_nodes_that_imitate_kind_get_a_new_address():
    cluster = imitating("minikube")

    with pytest.raises(LabError) as refused:
        readdress.restart_with_new_address(cluster, cluster.nodes()[0])

    assert "--like kind" in refused.value.remedy
