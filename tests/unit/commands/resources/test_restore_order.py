"""The order in which objects are restored."""

import pytest

from orchestrator.commands.resources.restore.order import WAVES, wave_of

DEFAULT_CLASS = {"ingressclass.kubernetes.io/is-default-class": "true"}


def quota(*limits):
    return "", "ResourceQuota", {"spec": {"hard": dict.fromkeys(limits, "1")}}


def position(group, kind, manifest=None):
    return WAVES.index(wave_of(group, kind, manifest or {}))


@pytest.mark.parametrize(
    ("first", "then"),
    [
        (("apiextensions.k8s.io", "CustomResourceDefinition"), ("example.com", "Widget")),
        (("", "Namespace"), ("", "ServiceAccount")),
        (("", "ServiceAccount"), ("", "Secret")),
        (("storage.k8s.io", "StorageClass"), ("", "PersistentVolumeClaim")),
        (("", "PersistentVolumeClaim"), ("apps", "StatefulSet")),
        (("", "Service"), ("apps", "Deployment")),
        (("networking.k8s.io", "NetworkPolicy"), ("", "Pod")),
        (("apps", "Deployment"), ("example.com", "Widget")),
        (
            ("networking.k8s.io", "Ingress"),
            ("networking.k8s.io", "IngressClass", {"metadata": {"annotations": DEFAULT_CLASS}}),
        ),
        (("", "Service"), ("", "Endpoints")),
        (("", "Service"), quota("services")),
        (("", "PersistentVolumeClaim"), ("", "LimitRange")),
        (("", "LimitRange"), ("", "Pod")),
        (quota("pods", "requests.nvidia.com/gpu", "count/ingresses.networking.k8s.io"), ("apps", "Deployment")),
        (("apps", "Deployment"), quota("pods", "count/deployments.apps")),
        (("", "ReplicationController"), quota("replicationcontrollers")),
        (("example.com", "Widget"), quota("count/widgets.example.com")),
        (("apps", "Deployment"), ("apiregistration.k8s.io", "APIService")),
        (("apiregistration.k8s.io", "APIService"), ("example.com", "ObjectOfAnAggregatedApi")),
        (("example.com", "Widget"), ("admissionregistration.k8s.io", "ValidatingWebhookConfiguration")),
    ],
)
def test_dependencies_come_first(first, then):
    assert position(*first) < position(*then)
