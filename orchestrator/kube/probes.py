"""Create and delete probe pods and their Services.

A probe pod is a temporary pause container that tests a node. The probe Service is a second Service for the cluster's
DNS servers, which the test connects to. Both are in kube-system, next to those servers.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any
from urllib.parse import quote

from orchestrator.errors import ApiForbidden, ApiNotFound
from orchestrator.formats.decoding import decoder
from orchestrator.kube import discovery, network_policies, wire
from orchestrator.kube.model import DNS_PORT, PROBE_LABEL, PROBE_VOLUME, Backend, DnsService, ProbeService, Service
from orchestrator.kube.objects import ApiObjects
from orchestrator.kube.workloads import SYSTEM_NAMESPACE

_PODS = f"/api/v1/namespaces/{SYSTEM_NAMESPACE}/pods"
_SERVICES = f"/api/v1/namespaces/{SYSTEM_NAMESPACE}/services"
#: The kubelet stops a probe pod after this long, and any later probe deletes it.
LIFETIME_S = 600


class ApiProbes(ApiObjects):
    """Implements `cluster.protocols.ProbeObjects`. The `owner` of an object is the step or command that made it."""

    def dns_service(self) -> DnsService | None:
        # Find it by label, because its name varies: kube-dns in kubeadm and k3s, coredns in Kubespray, and
        # rke2-coredns-rke2-coredns in RKE2.
        services = self.list_objects(_SERVICES, "k8s-app in (kube-dns,coredns)")
        for service in services:
            spec = service["spec"]
            if not spec.get("selector"):
                continue
            for port in spec.get("ports") or ():
                if (port["port"], port["protocol"]) == (DNS_PORT, "TCP"):
                    return DnsService(spec["selector"], port["targetPort"])
        return None

    def create_service(self, owner: str, dns: DnsService) -> ProbeService:
        """Create another Service for the DNS servers."""
        port = {"port": DNS_PORT, "targetPort": dns.target_port}
        spec = {"selector": dict(dns.selector), "ipFamilyPolicy": "PreferDualStack", "ports": [port]}
        created = self._create(_SERVICES, "Service", owner, spec)
        return ProbeService(created["metadata"]["name"], tuple(created["spec"]["clusterIPs"]))

    def create_pod(self, owner: str, node: str, image: str, *, with_mount: bool = False) -> str:
        """Create a probe pod from an image that is already on the node. Return its UID."""
        # Source: "Pod Security Standards": this passes the level `restricted`. The pause image has this user.
        security = {
            "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": True,
            "runAsNonRoot": True,
            "runAsUser": 65535,
            "seccompProfile": {"type": "RuntimeDefault"},
        }
        container = {"name": "pause", "image": image, "imagePullPolicy": "Never", "securityContext": security}
        spec = {
            "nodeName": node,  # bypasses the scheduler, and so the cordon
            "tolerations": [{"operator": "Exists"}],
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "activeDeadlineSeconds": LIFETIME_S,
            "terminationGracePeriodSeconds": 0,  # so that it can be deleted even if its kubelet is dead
            "containers": [container],
        }
        if with_mount:
            # Source: kubernetes#130999: with util-linux 2.41, only mounts with a `subPath` failed. A downward API
            # volume needs no other object, and `restricted` allows it.
            file = {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}
            spec["volumes"] = [{"name": PROBE_VOLUME, "downwardAPI": {"items": [file]}}]
            mount = {"name": PROBE_VOLUME, "mountPath": "/name", "subPath": "name", "readOnly": True}
            spec["containers"] = [{**container, "volumeMounts": [mount]}]
        return str(self._create(_PODS, "Pod", owner, spec)["metadata"]["uid"])

    def backends(self, service: Service, port_name: str) -> tuple[Backend, ...]:
        path = f"/apis/discovery.k8s.io/v1/namespaces/{quote(service.namespace)}/endpointslices"
        query = {"labelSelector": f"kubernetes.io/service-name={service.name}"}
        slices, _ = self._list(path, wire.EndpointSliceObject, query, f"list endpointslices in {service.namespace}")
        # Source: discovery.k8s.io/v1: ports have the names of the Service's, and only the first address is used.
        return tuple(
            Backend(endpoint.addresses[0], port.port, endpoint.node_name)
            for each in slices
            for port in each.ports or ()
            if port.name == port_name and port.port
            for endpoint in each.endpoints or ()
            if endpoint.addresses and endpoint.conditions.ready is not False
        )

    def selecting_policy(self, owner: str) -> str:
        for kind in discovery.discover(self, roots=("/apis",)).types:
            if not network_policies.is_policy(kind.name):
                continue
            with suppress(ApiForbidden, ApiNotFound):  # a policy that cannot be read is not known to exist
                for policy in self.list_objects(kind.path(SYSTEM_NAMESPACE if kind.namespaced else "")):
                    if network_policies.can_select(kind.group, policy, SYSTEM_NAMESPACE, {PROBE_LABEL: owner}):
                        return f"{kind.kind} {policy['metadata']['name']}"
        return ""

    def _create(self, path: str, kind: str, owner: str, spec: Mapping[str, Any]) -> dict[str, Any]:
        metadata = {"generateName": "orchestrator-probe-", "labels": {PROBE_LABEL: owner}}
        body = {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}
        what = f"create a probe {kind}"
        self._require_delete_permission(path, kind)
        answer = self._send_until_answered("POST", path, what, body=body)
        return self._parse(decoder(dict[str, Any]), answer, what)

    def _require_delete_permission(self, path: str, kind: str) -> None:
        """Raise ApiForbidden if the probe would be left behind: some roles may create pods only for dry runs."""
        # The API server checks RBAC first, so a 404 means that deleting is allowed.
        nonexistent = f"{path}/orchestrator-probe"
        self._attempt("DELETE", nonexistent, f"delete a probe {kind}", allow_status=404)

    def delete(self, owner: str) -> None:
        """Delete this owner's probes, and the expired ones of any owner."""
        for path in (_PODS, _SERVICES):
            with suppress(ApiForbidden):  # then this user has not created any
                self._delete_probes_at(path, owner)

    def _delete_probes_at(self, path: str, owner: str) -> None:
        probes = self.list_objects(path, PROBE_LABEL)
        if not probes:
            return
        # This machine's clock may be wrong, so ages are relative to the newest probe.
        newest_created_at = max(map(_created_at, probes))
        for probe in probes:
            metadata = probe["metadata"]
            is_ours = metadata["labels"][PROBE_LABEL] == owner
            is_expired = (newest_created_at - _created_at(probe)).total_seconds() > LIFETIME_S
            if is_ours or is_expired:
                self.remove(f"{path}/{metadata['name']}", metadata["uid"])


def _created_at(probe: Mapping[str, Any]) -> datetime:
    return datetime.fromisoformat(probe["metadata"]["creationTimestamp"])
