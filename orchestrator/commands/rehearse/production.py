"""What a rehearsal knows about a cluster: nodes, workloads, PDBs and control plane flags. Pure.

Images, commands, environments, volumes and annotations are left out, so a saved cluster has no secrets.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Literal

import msgspec
import yaml

from orchestrator.formats.decoding import convert, decoder
from orchestrator.kube.flags import parse_flags
from orchestrator.messages.text import decode_text

#: Kind -> the path that lists it.
APPLICATIONS = {
    "Deployment": "/apis/apps/v1/deployments",
    "StatefulSet": "/apis/apps/v1/statefulsets",
    "DaemonSet": "/apis/apps/v1/daemonsets",
}
BUDGETS = "/apis/policy/v1/poddisruptionbudgets"
#: The path and the label selector that list kubeadm's static pods.
CONTROL_PLANE_PODS = ("/api/v1/namespaces/kube-system/pods", "tier=control-plane")
KUBEADM_CONFIG = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config"

CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
#: Labels that each kubelet sets itself.
_KUBELET_LABELS = re.compile(r"(beta\.)?kubernetes\.io/(hostname|os|arch)")
#: Taints that Kubernetes sets while something is wrong, or a cloud has not started the node yet.
_TRANSIENT_TAINTS = ("node.kubernetes.io/", "node.cloudprovider.kubernetes.io/")
#: The fields that affect scheduling and termination.
_SCHEDULING_FIELDS = (
    "affinity",
    "nodeSelector",
    "terminationGracePeriodSeconds",
    "tolerations",
    "topologySpreadConstraints",
)
_WORKLOAD_FIELDS = ("minReadySeconds", "podManagementPolicy", "replicas", "selector", "serviceName")
#: The component of a static pod -> its entry in kubeadm's ClusterConfiguration.
COMPONENTS = {
    "kube-apiserver": "apiServer",
    "kube-controller-manager": "controllerManager",
    "kube-scheduler": "scheduler",
}
#: Flags that need a file, a server or a network of the real cluster, or that belong together with such a flag.
_NON_PORTABLE_FLAG = re.compile(
    r"(admission-control-config|audit|authentication|cloud|cluster-name|egress|encryption|node-cidr-mask-size|oidc"
    r"|secure-port)\b"
)
#: Admission plugins and authorizers that need a file. Source: kubernetes 1.37,
#: `plugin/pkg/admission/eventratelimit`, `imagepolicy/admission.go`, `pkg/kubeapiserver/options/authorization.go`.
_PLUGINS_NEEDING_FILES = ("EventRateLimit", "ImagePolicyWebhook", "Webhook")
#: Part of a path, a URL, an IPv4 address or an IPv6 address.
_PATH_OR_ADDRESS = re.compile(r"/|\d+\.\d+\.\d+\.\d+|:.*:")


class ProductionNode(msgspec.Struct, frozen=True):
    """A node of the real cluster."""

    name: str
    version: str  # of its kubelet, without the `v`
    labels: dict[str, str] = {}
    taints: list[dict[str, str]] = []
    cordoned: bool = False
    flags: dict[str, dict[str, str]] = {}  # component -> flag -> value, on control plane nodes

    @property
    def control_plane(self) -> bool:
        """Whether it is a control plane node."""
        return CONTROL_PLANE in self.labels


class Production(msgspec.Struct, frozen=True):
    """The real cluster, of which `rehearse` builds a copy with kind. `--save` writes this as JSON."""

    name: str  # the name of its context, or of its cluster
    nodes: list[ProductionNode]
    #: Component -> flag -> value.
    kubeadm_extra_args: dict[str, dict[str, str]] = msgspec.field(default_factory=dict, name="arguments")
    applications: list[dict[str, Any]] = []  # the workloads, without their containers
    budgets: list[dict[str, Any]] = []  # the PDBs


class _SavedName(msgspec.Struct):
    namespace: str
    name: str


class _SavedBudget(msgspec.Struct, rename="camel"):
    api_version: str
    kind: Literal["PodDisruptionBudget"]
    metadata: _SavedName
    spec: dict[str, Any]


class _SavedTemplate(msgspec.Struct):
    spec: dict[str, Any]


class _SavedApplicationSpec(msgspec.Struct):
    template: _SavedTemplate
    replicas: int = 1


class _SavedApplication(msgspec.Struct, rename="camel"):
    api_version: str
    kind: Literal["Deployment", "StatefulSet", "DaemonSet"]
    metadata: _SavedName
    spec: _SavedApplicationSpec


def load(content: bytes) -> Production:
    """Read a saved cluster. Raise ValueError if the content is not one."""
    production = decoder(Production).decode(decode_text(content))
    # Only to validate them: the objects stay dictionaries.
    convert(production.applications, list[_SavedApplication])
    convert(production.budgets, list[_SavedBudget])
    return production


def parse_node(item: Mapping[str, Any], pods: Iterable[Mapping[str, Any]]) -> ProductionNode:
    """Extract what a copy needs from a Node object. `pods` contains the static pods of all control plane nodes."""
    name = item["metadata"]["name"]
    spec = item.get("spec", {})
    labels = item["metadata"].get("labels", {})
    return ProductionNode(
        name=name,
        version=item["status"]["nodeInfo"]["kubeletVersion"].removeprefix("v"),
        labels={label: value for label, value in labels.items() if not _KUBELET_LABELS.fullmatch(label)},
        taints=[
            _pick(taint, ("key", "value", "effect"))
            for taint in spec.get("taints", [])
            if not taint["key"].startswith(_TRANSIENT_TAINTS)
        ],
        cordoned=spec.get("unschedulable", False),
        flags=_control_plane_flags(name, pods),
    )


def _control_plane_flags(node: str, pods: Iterable[Mapping[str, Any]]) -> dict[str, dict[str, str]]:
    """Return component -> flag -> value for the static pods on this node."""
    on_node = [pod for pod in pods if pod["spec"].get("nodeName") == node]
    by_component = {pod["metadata"].get("labels", {}).get("component"): pod for pod in on_node}
    return {
        component: manifest_flags(pod["spec"]["containers"][0].get("command", []))
        for component, pod in by_component.items()
        if component in COMPONENTS
    }


def manifest_flags(command: Iterable[str]) -> dict[str, str]:
    """Return the flags of a static pod's command line that mean the same on another cluster."""
    return _portable(parse_flags(command))


def _portable(flags: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the flags that do not depend on a file, an address or a server."""
    portable = {}
    for name, value in flags:
        items = [item for item in value.split(",") if item not in _PLUGINS_NEEDING_FILES]
        has_path_or_address = name != "runtime-config" and _PATH_OR_ADDRESS.search(value)  # not `GROUP/VERSION=true`
        needs_real_cluster = _NON_PORTABLE_FLAG.match(name) or has_path_or_address
        if items and not needs_real_cluster:
            portable[name] = ",".join(items)
    return portable


def kubeadm_extra_args(configuration: str) -> dict[str, dict[str, str]]:
    """Read the flags in kubeadm's ClusterConfiguration. Until v1beta3 they are a mapping, then a list of pairs."""
    config = yaml.safe_load(configuration) or {}
    return {
        component: _portable(_pairs((config.get(entry) or {}).get("extraArgs")))
        for component, entry in COMPONENTS.items()
    }


def with_kubeadm_extra_args(configuration: str, wanted: Mapping[str, Mapping[str, str]]) -> str:
    """Add flags to kubeadm's ClusterConfiguration."""
    config = yaml.safe_load(configuration)
    for component, added in wanted.items():
        entry = config.setdefault(COMPONENTS[component], {})
        merged = {**dict(_pairs(entry.get("extraArgs"))), **added}
        is_list = not config["apiVersion"].endswith("/v1beta3")
        entry["extraArgs"] = [{"name": name, "value": value} for name, value in merged.items()] if is_list else merged
    return yaml.safe_dump(config, sort_keys=False)


def _pairs(extra_args: Any) -> Iterable[tuple[str, str]]:
    """Return the names and values of kubeadm's `extraArgs`, in either of its formats."""
    if isinstance(extra_args, list):
        return [(arg["name"], arg["value"]) for arg in extra_args]
    return list((extra_args or {}).items())


def _pick(fields: Mapping[str, Any], keys: Iterable[str]) -> dict[str, Any]:
    return {key: fields[key] for key in keys if key in fields}


def with_manifest_flags(manifest: str, wanted: Mapping[str, str]) -> str:
    """Set flags on a static pod. Return the text unchanged if it already has them all."""
    pod = yaml.safe_load(manifest)
    command: list[str] = pod["spec"]["containers"][0]["command"]
    wanted_args = {f"--{name}": f"--{name}={value}" for name, value in wanted.items()}
    # Keep unrelated arguments, and flags that already have the wanted value.
    unchanged = [arg for arg in command if arg.partition("=")[0] not in wanted_args or arg in wanted_args.values()]
    missing = [arg for arg in wanted_args.values() if arg not in unchanged]
    if not missing and unchanged == command:
        return manifest
    pod["spec"]["containers"][0]["command"] = unchanged + missing
    return yaml.safe_dump(pod, sort_keys=False)


def manifest_version(manifest: str) -> str:
    """Return the version in the image of a static pod, without the `v`; "" if there is none."""
    match = re.search(r"^ *(?:- )?image: \S+:v(\d+\.\d+\.\d+)", manifest, re.MULTILINE)
    return match[1] if match else ""


def reduce_workload(kind: str, item: Mapping[str, Any]) -> dict[str, Any]:
    """Reduce a workload to its replicas and the fields that affect scheduling and termination."""
    spec = item["spec"]
    template = spec["template"]
    pod = _pick(template["spec"], _SCHEDULING_FIELDS)
    # emptyDir: a drain refuses to delete local data unless that is allowed.
    volumes = template["spec"].get("volumes", [])
    empty_dirs = [{"name": volume["name"], "emptyDir": {}} for volume in volumes if "emptyDir" in volume]
    if empty_dirs:
        pod["volumes"] = empty_dirs
    return {
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": _namespace_and_name(item),
        "spec": {
            **_pick(spec, _WORKLOAD_FIELDS),
            "template": {
                "metadata": {"labels": template["metadata"].get("labels", {})},
                "spec": pod,
            },
        },
    }


def reduce_pdb(item: Mapping[str, Any]) -> dict[str, Any]:
    """Reduce a PDB to its name and spec."""
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": _namespace_and_name(item),
        "spec": item["spec"],
    }


def _namespace_and_name(item: Mapping[str, Any]) -> dict[str, str]:
    return {key: item["metadata"][key] for key in ("namespace", "name")}
