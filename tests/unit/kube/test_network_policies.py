"""Which network policies can select a pod."""

import pytest

from orchestrator.kube.network_policies import can_select, is_policy

NAMESPACE = "k8s:io.kubernetes.pod.namespace"


def not_in(key, value):
    return {"matchExpressions": [{"key": key, "operator": "NotIn", "values": [value]}]}


@pytest.mark.parametrize(
    ("resource", "counts"),
    [
        ("networkpolicies", True),
        ("globalnetworkpolicies", True),
        ("stagednetworkpolicies", False),
        ("ciliumnodes", False),
    ],
)
def test_only_enforced_network_policies_count(resource, counts):
    assert is_policy(resource) is counts


@pytest.mark.parametrize(
    ("group", "policy", "selects"),
    [
        ("networking.k8s.io", {"spec": {"podSelector": {}}}, True),
        ("networking.k8s.io", {"spec": {"podSelector": {"matchLabels": {"app": "web"}}}}, False),
        ("cilium.io", {"spec": {"endpointSelector": {}}}, True),
        ("cilium.io", {"spec": {"nodeSelector": {}}}, False),
        ("cilium.io", {"specs": [{"endpointSelector": {"matchLabels": {NAMESPACE: "kube-system"}}}]}, True),
        ("cilium.io", {"spec": {"endpointSelector": not_in(NAMESPACE, "kube-system")}}, False),
        ("cilium.io", {"spec": {"endpointSelector": {"matchLabels": {"reserved:health": ""}}}}, False),
        ("cilium.io", {"spec": {"endpointSelector": {"matchLabels": {"io.cilium.k8s.namespace.labels.a": "b"}}}}, True),
        ("crd.projectcalico.org", {"spec": {"selector": "all()"}}, True),
    ],
)
def test_selectors(group, policy, selects):
    assert can_select(group, policy, "kube-system", {"probe": "1"}) is selects
