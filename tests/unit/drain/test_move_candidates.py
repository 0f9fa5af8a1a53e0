"""Which pods can move before they end, and why the others cannot."""

from dataclasses import replace

import pytest

from orchestrator.drain.moves.candidates import Namespace, deployment_of, obstacle, service_labels, way_back
from orchestrator.kube.model import Deployment, MoveRecord, OwnerRef, Pod, Service, Toleration
from orchestrator.kube.scheduling import HostPort, Scheduling
from orchestrator.kube.selectors import Selector

OWNER = OwnerRef("ReplicaSet", "web-5d9c", "apps/v1", "u1")
LABELS = {"app": "web", "tier": "front", "pod-template-hash": "5d9c"}
POD = Pod("shop", "web-5d9c-x", "u2", "node-1", "Running", ready=True, controller=OWNER, labels=LABELS)
WEB = Deployment("shop", "web", replicas=4, pods=4, max_surge=1)


def around(deployment=WEB, **more):
    return Namespace({deployment.name: deployment}, **more)


def test_a_pod_of_a_deployment_that_allows_one_more_can_move():
    assert obstacle(POD, around(services=(Service({"app": "web"}),))) == ""


@pytest.mark.parametrize(
    ("deployment", "why"),
    [
        (replace(WEB, strategy="Recreate", max_surge=0), "its strategy is Recreate"),
        (replace(WEB, max_surge=0), "its maxSurge is 0"),
        (replace(WEB, pods=5), "a rollout uses its maxSurge"),
        (replace(WEB, name="other"), "its Deployment does not exist"),
    ],
)
def test_the_deployment_has_to_allow_more_pods_for_a_moment(deployment, why):
    assert obstacle(POD, around(deployment)) == why


@pytest.mark.parametrize(
    ("facts", "why"),
    [
        ({"claims": ("photos", "data")}, "only one node can mount its volume data"),
        ({"scheduling": Scheduling(ports=(HostPort(80),))}, "it has a port of its node"),
        ({"tolerations": (Toleration("", "Exists", "", ""),)}, "it tolerates the cordon"),
    ],
)
def test_some_pods_are_tied_to_their_node(facts, why):
    assert obstacle(replace(POD, **facts), around(shared_claims=frozenset({"photos"}))) == why


def test_a_service_that_selects_by_the_hash_would_lose_the_pod_too_early():
    services = (Service({"app": "web", "pod-template-hash": "5d9c"}),)

    assert obstacle(POD, around(services=services)) == "a Service selects it by pod-template-hash"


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
                "move": MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "run-1", 0.0),
            },
            "web",
        ),
    ],
)
def test_the_deployment_of_a_pod_is_known_by_the_hash(facts, name):
    assert deployment_of(replace(POD, **facts)) == name


def test_a_pod_that_has_its_replica_set_needs_no_way_back():
    record = MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "run-1", 0.0)

    assert way_back(POD) == ""
    assert (
        way_back(replace(POD, move=record)) == "kubectl label --overwrite pod -n shop web-5d9c-x pod-template-hash=5d9c"
    )


@pytest.mark.parametrize(
    ("services", "labels"),
    [
        ((), {}),
        (({"app": "other"},), {}),
        (({"app": "web"}, {"app": "web", "tier": "front"}), {"app": "web"}),
        (({"app": "web"}, {"tier": "front"}), {"app": "web", "tier": "front"}),
        (({"app": "web"}, {"app": "web", "local": True}), {}),
    ],
)
def test_a_pod_leaves_all_its_services_with_as_few_labels_as_possible(services, labels):
    found = [Service(selector, local=bool(selector.pop("local", False))) for selector in map(dict, services)]

    assert service_labels(POD, around(services=tuple(found))) == labels


@pytest.mark.parametrize(
    ("services", "labels"),
    [
        (({"app": "web"},), {}),
        (({"app": "web", "tier": "front"},), {"tier": "front"}),
        (({"tier": "front"}, {"app": "web"}), {}),
    ],
)
def test_a_pod_keeps_the_labels_by_which_network_policies_know_it(services, labels):
    policies = Selector(), Selector({"app": "web"}), Selector({"tier": "back"})

    assert service_labels(POD, around(services=tuple(map(Service, services)), policies=policies)) == labels


def test_a_pod_that_has_begun_to_move_goes_on():
    moving = replace(POD, move=MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "run-1", 0.0))

    assert obstacle(moving, around(replace(WEB, max_surge=0))) == ""
