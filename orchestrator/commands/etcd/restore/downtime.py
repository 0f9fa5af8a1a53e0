"""Find the workloads whose running pods a snapshot does not know.

After the restore, kubelets stop such pods, and Services point to the snapshot's addresses until those are corrected.
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import ApiError
from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import replicated_application
from orchestrator.maintenance.backups.format.contents import ROOT, find_root, form_of
from orchestrator.maintenance.backups.format.snapshot import entries
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.messages.text import names

_MAX_NAMES = 12
UNKNOWN = "unknown, because pods cannot be listed. Pods that are newer than the snapshot are replaced"


def workload_downtime(reader: ClusterReader, snapshot: VerifiedSnapshot) -> str:
    """Say which workloads a restore interrupts."""
    try:
        pods = reader.pods()
    except ApiError:
        return UNKNOWN
    root = find_root(snapshot.path, has_checksum=snapshot.has_checksum)
    stored = entries(snapshot.path, has_checksum=snapshot.has_checksum, prefix=f"{root}pods/".encode())
    return describe_downtime(pods, ((entry.key, entry.value) for entry in stored), root)


def describe_downtime(pods: Iterable[Pod], stored: Iterable[tuple[bytes, bytes]], root: str = ROOT) -> str:
    """Compare the running pods with the keys and values of the pods in a snapshot."""
    serving_pods = {f"{root}pods/{pod.key}".encode(): pod for pod in pods if pod.ready and not pod.mirror}
    unchanged_keys = set()
    has_encrypted_pods = False
    for key, value in stored:
        if key not in serving_pods:
            continue
        if form_of(value) == "encrypted":  # only its name can be compared
            has_encrypted_pods = True
            unchanged_keys.add(key)
        elif _has_same_uid_and_addresses(serving_pods[key], value):
            unchanged_keys.add(key)

    workloads_losing_pods = {_workload(pod) for key, pod in serving_pods.items() if key not in unchanged_keys}
    workloads_keeping_pods = {_workload(pod) for key, pod in serving_pods.items() if key in unchanged_keys}
    parts = []
    if down := sorted(workloads_losing_pods - workloads_keeping_pods):
        parts.append(f"{names(down, _MAX_NAMES)} (all pods have changed since the snapshot)")
    if reduced := sorted(workloads_losing_pods & workloads_keeping_pods):
        parts.append(f"some failed requests for {names(reduced, _MAX_NAMES)}")
    if has_encrypted_pods:
        parts.append("unknown for pods that kept their names, because the snapshot's pods are encrypted")
    return "; ".join(parts) or "none expected; the snapshot has all running pods"


def _has_same_uid_and_addresses(pod: Pod, value: bytes) -> bool:
    # A StatefulSet's pods keep their names, and a reboot changes addresses. Protobuf stores these as plain text.
    return pod.uid.encode() in value and all(_contains_address(value, address) for address, _ in pod.endpoints)


def _contains_address(value: bytes, address: str) -> bool:
    """Return whether a stored object has the address as a whole string, and not only as part of a longer one."""
    # Source: Protocol Buffers, "Encoding": a string follows its length, which is one byte if it is less than 128.
    as_protobuf = bytes([len(address)]) + address.encode()
    as_json = f'"{address}"'.encode()
    return as_protobuf in value or as_json in value


def _workload(pod: Pod) -> str:
    # `replicated_application` returns the Deployment instead of the pod's ReplicaSet.
    owner = replicated_application(pod) or pod.controller or pod
    return f"{pod.namespace}/{owner.name}"
