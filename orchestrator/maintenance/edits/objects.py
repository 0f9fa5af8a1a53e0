"""The API objects that an upgrade writes, and what kubeadm would write into them.

As a target, an object is called `KIND/NAME`. The workloads of the addons are just `coredns` and `kube-proxy`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

import yaml

from orchestrator.maintenance.edits.settings import COREDNS, KUBE_PROXY, Document

KUBEADM_CONFIG = "configmap/kubeadm-config"
KUBELET_CONFIG_MAP = "configmap/kubelet-config"
PROXY_CONFIG_MAP = "configmap/kube-proxy"
COREDNS_CONFIG_MAP = "configmap/coredns"
COREDNS_ROLE = "clusterrole/system:coredns"
#: Source: kubeadm 1.31 to 1.37, `phases/addons`.
ADDON_OBJECTS = {
    COREDNS: (
        COREDNS_CONFIG_MAP,
        "service/kube-dns",
        "serviceaccount/coredns",
        COREDNS_ROLE,
        "clusterrolebinding/system:coredns",
    ),
    KUBE_PROXY: (
        PROXY_CONFIG_MAP,
        "serviceaccount/kube-proxy",
        "clusterrolebinding/kubeadm:node-proxier",
        "role/kube-proxy",
        "rolebinding/kube-proxy",
    ),
}
_WORKLOADS = {COREDNS: "deployment/coredns", KUBE_PROXY: "daemonset/kube-proxy"}
#: kubeadm replaces a Corefile that looks like the default of CoreDNS 1.7 to 1.10, whatever its domain and its upstream
#: server are. It keeps any other. Source: coredns/corefile-migration 1.0.26, `Default` and `versions.go`.
_DEFAULT_COREFILE = (
    r"\.:53 \{", "errors", r"health \{", "lameduck 5s", "ready", r"kubernetes .* \{", "pods insecure",
    r"fallthrough in-addr\.arpa ip6\.arpa", "ttl 30", "prometheus :9153", r"forward \. \S+( \{)?",
    "max_concurrent 1000", "cache 30", "loop", "reload", "loadbalance", r"\}",
)  # fmt: skip
_REQUIRED_IN_DEFAULT = {"errors", "health", "ready", "kubernetes", "prometheus", "forward", "cache", "loop", "reload"}


@cache
def kubeadm_rbac() -> Mapping[str, Document]:
    """Return the RBAC objects that belong to no addon, by target."""
    listed = yaml.safe_load(Path(__file__).with_name("kubeadm_rbac.yaml").read_text())
    return {target_of(each): {"apiVersion": "rbac.authorization.k8s.io/v1", **each} for each in listed}


def target_of(document: Document) -> str:
    reference = f"{document['kind'].lower()}/{document['metadata']['name']}"
    return next((name for name, workload in _WORKLOADS.items() if workload == reference), reference)


def targets_by_namespace() -> dict[str, list[str]]:
    """Return all targets. Cluster-scoped ones are listed under kube-system, because kubectl ignores their namespace."""
    addons = [target for name, objects in ADDON_OBJECTS.items() for target in (name, *objects)]
    targets = {"kube-system": [*addons, KUBEADM_CONFIG, KUBELET_CONFIG_MAP]}
    for target, document in kubeadm_rbac().items():
        targets.setdefault(document["metadata"].get("namespace", "kube-system"), []).append(target)
    return targets


def reference_of(target: str) -> str:
    """Return a target as kubectl accepts it."""
    return _WORKLOADS.get(target, target)


def with_carried_data(planned: Mapping[str, Document], current: Mapping[str, Document]) -> dict[str, Document]:
    """Complete kubeadm's ConfigMaps with what an upgrade takes from the existing ones."""
    result = dict(planned)
    if kubelet := current.get(KUBELET_CONFIG_MAP):
        metadata = {"name": "kubelet-config", "namespace": "kube-system"}
        empty = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
        result[KUBELET_CONFIG_MAP] = _with_key_of(kubelet, "kubelet", empty)
    if PROXY_CONFIG_MAP in planned and current.get(PROXY_CONFIG_MAP):
        result[PROXY_CONFIG_MAP] = _with_key_of(current[PROXY_CONFIG_MAP], "config.conf", planned[PROXY_CONFIG_MAP])
    if COREDNS_CONFIG_MAP in planned and (coredns := current.get(COREDNS_CONFIG_MAP)):
        corefile = corefile_of(coredns)
        if not is_default_corefile(corefile):
            del result[COREDNS_CONFIG_MAP]
        elif _arguments(corefile) == _arguments(corefile_of(planned[COREDNS_CONFIG_MAP])):  # only its version differs
            result[COREDNS_CONFIG_MAP] = _with_key_of(coredns, "Corefile", planned[COREDNS_CONFIG_MAP])
    return result


def _with_key_of(source: Document, key: str, config_map: Document) -> dict[str, Any]:
    data = {**(config_map.get("data") or {}), key: (source.get("data") or {}).get(key, "")}
    return {**config_map, "data": data}


def corefile_of(config_map: Document) -> str:
    return str((config_map.get("data") or {}).get("Corefile", ""))


def is_default_corefile(corefile: str) -> bool:
    lines = _lines(corefile)
    has_only_defaults = all(any(re.fullmatch(pattern, line) for pattern in _DEFAULT_COREFILE) for line in lines)
    return has_only_defaults and {line.split()[0] for line in lines} >= _REQUIRED_IN_DEFAULT


def _lines(corefile: str) -> list[str]:
    return [" ".join(words) for line in corefile.splitlines() if (words := line.partition("#")[0].split())]


def _arguments(corefile: str) -> set[str]:
    """Return the lines with the domains and the upstream server."""
    return {line.removesuffix(" {") for line in _lines(corefile) if line.startswith(("kubernetes ", "forward "))}
