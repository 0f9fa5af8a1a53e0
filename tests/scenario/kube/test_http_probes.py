"""What a probe reads about Services and network policies."""

import pytest

from orchestrator.kube.model import Backend, Service
from orchestrator.kube.probes import ApiProbes
from tests.fakes.server import RETRY_TIMEOUT_S, ok, said
from tests.fakes.sink import Recorder


@pytest.fixture
def probes(server, clock, tmp_path):
    return ApiProbes(server.session(tmp_path), clock, Recorder(), retry_timeout_s=RETRY_TIMEOUT_S)


def test_only_tcp_node_ports_are_listed(server, probes):
    ports = [
        {"name": "http", "nodePort": 30080},
        {"name": "dns", "nodePort": 30053, "protocol": "UDP"},
        {"name": "own"},
    ]
    server.on("GET", "/api/v1/services", ok({"items": [{"spec": {"selector": {"app": "web"}, "ports": ports}}]}))

    assert [service.node_ports for service in probes.services("")] == [{30080: "http"}]


def test_backends_are_the_ready_endpoints_of_one_port(server, probes):
    endpoints = [
        {"addresses": ["198.19.0.1"], "nodeName": "n1"},
        {"addresses": ["198.19.0.2"], "conditions": {"ready": False}},
    ]
    slices = [{"ports": [{"name": "http", "port": 8080}, {"name": "admin", "port": 9090}], "endpoints": endpoints}, {}]
    server.on("GET", "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices", ok({"items": slices}))

    assert probes.backends(Service({}, namespace="shop", name="web"), "http") == (Backend("198.19.0.1", 8080, "n1"),)


@pytest.mark.parametrize(
    ("answer", "policy"),
    [
        (ok({"items": [{"metadata": {"name": "deny"}, "spec": {"endpointSelector": {}}}]}), "CiliumNetworkPolicy deny"),
        (ok({"items": []}), ""),
        (said(403, "forbidden", reason="Forbidden"), ""),
    ],
)
def test_served_kind_of_policy_is_not_enough(server, probes, answer, policy):
    kind = {"kind": "CiliumNetworkPolicy"}
    resource = {"resource": "ciliumnetworkpolicies", "responseKind": kind, "scope": "Namespaced", "verbs": ["list"]}
    group = {"metadata": {"name": "cilium.io"}, "versions": [{"version": "v2", "resources": [resource]}]}
    server.on("GET", "/apis", ok({"kind": "APIGroupDiscoveryList", "items": [group]}))
    server.on("GET", "/readyz", ok())
    server.on("GET", "/apis/cilium.io/v2/namespaces/kube-system/ciliumnetworkpolicies", answer)

    assert probes.selecting_policy("run-1") == policy
