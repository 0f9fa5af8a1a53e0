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

from orchestrator.maintenance.kubeadm.edits.settings import COREDNS, KUBE_PROXY, Document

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
#: kubeadm replaces a Corefile that has exactly the lines of an older default, whatever its domain and upstream server
#: are. It keeps any other. Source: coredns/corefile-migration 1.0.26 to 1.0.34, `Default` and `versions.go`.
_COMMON_LINES = (
    ".:53", "errors", "health", "ready", "kubernetes *", "pods insecure", "fallthrough in-addr.arpa ip6.arpa", "ttl 30",
    "prometheus :9153", "forward . *", "cache 30", "loop", "reload", "loadbalance",
)  # fmt: skip
_DEFAULT_COREFILES = (
    sorted(_COMMON_LINES),  # CoreDNS 1.6.2
    sorted([*_COMMON_LINES, "lameduck 5s"]),  # 1.6.5
    sorted([*_COMMON_LINES, "lameduck 5s", "max_concurrent 1000"]),  # 1.7.0
)
_DOMAINS_OR_UPSTREAM = re.compile(r"(?<=^kubernetes ).+|(?<=^forward \. )\S+$")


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


def not_yet_created(current: Mapping[str, Document]) -> tuple[str, ...]:
    """Return the objects that a cluster lacks because they still have its version in their names."""
    # Source: kubeadm 1.24, `phases/kubelet/config.go`: they were called `kubelet-config-1.23` and so on.
    if current.get(KUBELET_CONFIG_MAP):
        return ()
    return (KUBELET_CONFIG_MAP, "role/kubeadm:kubelet-config", "rolebinding/kubeadm:kubelet-config")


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
    return sorted(_DOMAINS_OR_UPSTREAM.sub("*", line) for line in _lines(corefile)) in _DEFAULT_COREFILES


def _lines(corefile: str) -> list[str]:
    """Return the lines without comments and braces."""
    lines = (line.partition("#")[0].split() for line in corefile.splitlines())
    return [text for words in lines if (text := " ".join(word for word in words if word not in ("{", "}")))]


def _arguments(corefile: str) -> set[str]:
    """Return the lines with the domains and the upstream server."""
    return {line for line in _lines(corefile) if line.startswith(("kubernetes ", "forward "))}
