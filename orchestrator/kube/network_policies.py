"""Decide whether a network policy of any network plugin can select a pod. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from orchestrator.kube.cilium import without_source
from orchestrator.kube.selectors import Selector
from orchestrator.kube.wire import SelectorObject

#: The plurals of the policies of Kubernetes, Cilium, Calico and Antrea, and of AdminNetworkPolicies.
#: Source: Calico, "Stage, preview impacts, and enforce policy": staged policies are not enforced.
_POLICY_RESOURCE = re.compile(r"(?!staged).*network-?policies")
#: Source: Cilium, `pkg/k8s/apis/cilium.io/const.go`: the labels that it adds to those of a pod.
_CILIUM_NAMESPACE = "io.kubernetes.pod.namespace"
_CILIUM_NAMESPACE_NAME = "io.cilium.k8s.namespace.labels.kubernetes.io/metadata.name"
_CILIUM_OWN_LABELS = "io.cilium."


def is_policy(resource: str) -> bool:
    """Return whether the resource with this plural name is a kind of network policy."""
    return bool(_POLICY_RESOURCE.fullmatch(resource))


def can_select(group: str, policy: Mapping[str, Any], namespace: str, labels: Mapping[str, str]) -> bool:
    """Return whether a policy of the pod's namespace, or of the whole cluster, can apply to a pod with these labels.

    The selectors of Kubernetes and Cilium are evaluated. Any other policy can select any pod.
    """
    spec = policy.get("spec") or {}
    if group == "networking.k8s.io":
        return _selector(spec.get("podSelector") or {}).holds(labels)
    if group == "cilium.io":
        # A rule for hosts has a `nodeSelector` instead.
        rules = (rule for rule in (spec, *(policy.get("specs") or ())) if "endpointSelector" in rule)
        known = {**labels, _CILIUM_NAMESPACE: namespace, _CILIUM_NAMESPACE_NAME: namespace}
        return any(_cilium_can_select(_selector(rule["endpointSelector"] or {}), known) for rule in rules)
    return True


def _selector(selector: Mapping[str, Any]) -> Selector:
    return SelectorObject(selector.get("matchLabels"), selector.get("matchExpressions")).fact()


def _cilium_can_select(selector: Selector, known: Mapping[str, str]) -> bool:
    """Ignore the conditions on labels that only Cilium knows, such as those of the namespace or the cluster."""

    def is_decidable(key: str) -> bool:
        return key in known or not key.startswith(_CILIUM_OWN_LABELS)

    labels = {without_source(key): value for key, value in selector.labels.items()}
    expressions = (replace(each, key=without_source(each.key)) for each in selector.expressions)
    return Selector(
        {key: value for key, value in labels.items() if is_decidable(key)},
        tuple(each for each in expressions if is_decidable(each.key)),
    ).holds(known)
