"""Recognize the objects that Kubernetes creates by itself. `IS_GENERATED` has a predicate for each kind. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from orchestrator.kube.json_maps import map_at

TOKEN_SECRET_TYPE = "kubernetes.io/service-account-token"  # noqa: S105  a type of Secret
#: Source: k8s.io/apimachinery, `pkg/util/rand`: generated names have no vowels, so `ci-token-admin` is a user's.
_RANDOM_SUFFIX = "[bcdfghjklmnpqrstvwxz2456789]{5}"
_RANCHER_SECRET_NAME = re.compile(r".+\.node-password\.(k3s|rke2)|(k3s|rke2)-serving")


def _always(_: Mapping[str, Any]) -> bool:
    return True


def _match_metadata(section: str, key: str, *values: str) -> Callable[[Mapping[str, Any]], bool]:
    """Return a function that looks for a label or an annotation, with one of the values if there are any."""

    def matches(stored: Mapping[str, Any]) -> bool:
        marks = stored["metadata"].get(section) or {}
        return key in marks and (not values or marks[key] in values)

    return matches


def _match_name(*names: str, namespace: str = "") -> Callable[[Mapping[str, Any]], bool]:
    """Return a function that compares the name, and the namespace if there is one."""

    def matches(stored: Mapping[str, Any]) -> bool:
        metadata = stored["metadata"]
        return metadata["name"] in names and (not namespace or metadata.get("namespace") == namespace)

    return matches


def _is_generated_config_map(stored: Mapping[str, Any]) -> bool:
    of_api_server = ("extension-apiserver-authentication", "kube-apiserver-legacy-service-account-token-tracking")
    return _match_name("kube-root-ca.crt")(stored) or _match_name(*of_api_server, namespace="kube-system")(stored)


def _is_default_account(stored: Mapping[str, Any]) -> bool:
    """Recognize an unchanged default ServiceAccount. A changed one may have image pull secrets."""
    added_fields = stored.keys() - {"apiVersion", "kind", "metadata", "secrets"}
    metadata = stored["metadata"]
    is_changed = added_fields or metadata.get("labels") or metadata.get("annotations")
    return metadata["name"] == "default" and not is_changed


def is_generated_token_name(name: str, account: str) -> bool:
    """Whether a Secret has the name that Kubernetes before 1.24 gives to the token of each ServiceAccount."""
    # Source: Kubernetes 1.23, `pkg/controller/serviceaccount/tokens_controller.go`: the name is ACCOUNT-token-xxxxx.
    # k8s.io/apiserver, `storage/names`: at most 58 characters precede the suffix.
    prefix = f"{account}-token-"[:58]
    return bool(re.fullmatch(re.escape(prefix) + _RANDOM_SUFFIX, name))


def _is_generated_token(stored: Mapping[str, Any]) -> bool:
    """Recognize bootstrap tokens and generated token Secrets, but not a user's, which Kubernetes only fills in."""
    metadata = stored["metadata"]
    account = (metadata.get("annotations") or {}).get("kubernetes.io/service-account.name", "")
    if stored.get("type") == TOKEN_SECRET_TYPE:
        return is_generated_token_name(metadata["name"], account)
    return stored.get("type") == "bootstrap.kubernetes.io/token"


def _is_generated_secret(stored: Mapping[str, Any]) -> bool:
    """Recognize tokens, and Secrets that tie k3s and RKE2 to their machines and would lock other nodes out."""
    # Source: k3s, `pkg/nodepassword` and `pkg/cluster/https.go`. Both Secrets are recreated.
    metadata = stored["metadata"]
    is_rancher_secret = metadata.get("namespace") == "kube-system" and _RANCHER_SECRET_NAME.fullmatch(metadata["name"])
    return bool(is_rancher_secret) or _is_generated_token(stored)


def _is_generated_endpoints(stored: Mapping[str, Any]) -> bool:
    """Recognize Endpoints of Services with selectors: by their label since 1.33, and before that by their pods."""
    addresses = [
        address
        for subset in stored.get("subsets") or ()
        for key in ("addresses", "notReadyAddresses")
        for address in subset.get(key) or ()
    ]
    labelled = _match_metadata("labels", "endpoints.kubernetes.io/managed-by", "endpoint-controller")(stored)
    # This includes Endpoints without any address, like those of a Service whose selector matches no pod.
    only_targets_pods = all((address.get("targetRef") or {}).get("kind") == "Pod" for address in addresses)
    return labelled or only_targets_pods or _is_api_server_service(stored)


def _is_api_server_bundle(stored: Mapping[str, Any]) -> bool:
    """Recognize the API server's CA."""
    # Source: Kubernetes, `pkg/controller/certificates/clustertrustbundlepublisher`.
    return str(map_at(stored, "spec").get("signerName")) == "kubernetes.io/kube-apiserver-serving"


def _is_generated_slice(stored: Mapping[str, Any]) -> bool:
    controllers = ("endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io")
    is_managed = _match_metadata("labels", "endpointslice.kubernetes.io/managed-by", *controllers)
    return is_managed(stored) or _is_api_server_service(stored)


def _managers(stored: Mapping[str, Any]) -> set[str]:
    return {entry.get("manager", "") for entry in stored["metadata"].get("managedFields") or ()}


def _is_default_flow_control(stored: Mapping[str, Any]) -> bool:
    """Recognize the API server's defaults. Seen on 1.20.3: they have no annotation yet, only its field managers."""
    annotations = map_at(stored, "metadata", "annotations")
    if (updates := annotations.get("apf.kubernetes.io/autoupdate-spec")) is not None:
        return bool(updates == "true")
    authors = _managers(stored) - {"api-priority-and-fairness-config-consumer-v1"}  # which writes the status
    return authors == {"api-priority-and-fairness-config-producer-v1"}


def _is_default_rbac(stored: Mapping[str, Any]) -> bool:
    """Recognize unchanged default roles and bindings. The API server would not recreate a user's changes."""
    # Seen on 1.20.3: the aggregation controller appears as kube-controller-manager.
    unchanged = _managers(stored) <= {"kube-apiserver", "clusterrole-aggregation-controller", "kube-controller-manager"}
    return unchanged and _match_metadata("labels", "kubernetes.io/bootstrapping", "rbac-defaults")(stored)


#: Source: k3s, `pkg/cloudprovider/servicelb.go`: it creates one for each LoadBalancer Service, named by its UID.
_is_k3s_service_lb = _match_metadata("labels", "svccontroller.k3s.cattle.io/svcname")
_is_api_server_service = _match_name("kubernetes", namespace="default")

#: API group (`v1` for the core group) and kind -> the function that recognizes what Kubernetes creates.
IS_GENERATED: Mapping[tuple[str, object], Callable[[Mapping[str, Any]], bool]] = {
    ("v1", "ComponentStatus"): _always,
    ("v1", "ConfigMap"): _is_generated_config_map,
    ("v1", "Endpoints"): _is_generated_endpoints,
    ("v1", "Event"): _always,
    ("v1", "Node"): _always,
    ("v1", "Pod"): _match_metadata("annotations", "kubernetes.io/config.mirror"),
    ("v1", "Secret"): _is_generated_secret,
    ("v1", "Service"): _is_api_server_service,
    ("v1", "ServiceAccount"): _is_default_account,
    ("apiregistration.k8s.io", "APIService"): _match_metadata("labels", "kube-aggregator.kubernetes.io/automanaged"),
    ("apps", "DaemonSet"): _is_k3s_service_lb,
    ("certificates.k8s.io", "CertificateSigningRequest"): _always,
    ("certificates.k8s.io", "ClusterTrustBundle"): _is_api_server_bundle,
    ("coordination.k8s.io", "Lease"): _always,
    ("discovery.k8s.io", "EndpointSlice"): _is_generated_slice,
    ("events.k8s.io", "Event"): _always,
    ("flowcontrol.apiserver.k8s.io", "FlowSchema"): _is_default_flow_control,
    ("flowcontrol.apiserver.k8s.io", "PriorityLevelConfiguration"): _is_default_flow_control,
    ("k3s.cattle.io", "Addon"): _always,  # k3s and RKE2 keep these records of files on their servers
    ("k3s.cattle.io", "ETCDSnapshotFile"): _always,
    ("networking.k8s.io", "IPAddress"): _match_metadata("labels", "ipaddress.kubernetes.io/managed-by"),
    ("networking.k8s.io", "ServiceCIDR"): _match_name("kubernetes"),
    ("rbac.authorization.k8s.io", "ClusterRole"): _is_default_rbac,
    ("rbac.authorization.k8s.io", "ClusterRoleBinding"): _is_default_rbac,
    ("rbac.authorization.k8s.io", "Role"): _is_default_rbac,
    ("rbac.authorization.k8s.io", "RoleBinding"): _is_default_rbac,
    ("scheduling.k8s.io", "PriorityClass"): _match_name("system-cluster-critical", "system-node-critical"),
    ("storage.k8s.io", "CSINode"): _always,
    ("storage.k8s.io", "VolumeAttachment"): _always,
}
