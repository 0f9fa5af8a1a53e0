"""What a new control plane node gets from the others, besides what `kubeadm join` writes.

`kubeadm join` knows nothing about the static pods and files that administrators added, such as kube-vip or an
encryption configuration. A node's inventory lists them. This module also checks the new host's etcd data directory.
"""

from __future__ import annotations

import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.kubeadm import data_dir
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.maintenance.kubeadm.api_address.facts import kube_vip_interface
from orchestrator.maintenance.kubeadm.api_address.survey import read_addresses
from orchestrator.maintenance.kubeadm.site.facts import manifest_for_new_node, take_inventory
from orchestrator.maintenance.kubeadm.site.survey import list_paths, read_inventory
from orchestrator.maintenance.nodes.membership.add.facts import HOST_IN_USE
from orchestrator.maintenance.preflight import Finding
from orchestrator.transport.locate import network_address

#: The root of a file system has this directory, so kubeadm rejects a fresh disk. Source: kubernetes/kubeadm#2127.
_LOST_AND_FOUND = "lost+found"


@dataclass(frozen=True, slots=True)
class Inheritance:
    """Static pods and files that administrators added, such as kube-vip. The manifests may contain secrets."""

    pods: Mapping[str, str]  # file name -> manifest
    files: tuple[str, ...]  # the files and directories to copy from the first control plane node
    directories: tuple[str, ...]  # those to create without their contents
    skipped_pods: Mapping[str, str]  # the file name of each static pod that is not copied -> why


def read_inheritance(reader: ClusterReader, peers: Sequence[str], host: str, address: str) -> Inheritance:
    """Return what the host with this address gets from the control plane nodes `peers`."""
    inventories = run_all(peers, lambda node: read_inventory(reader, node))
    pods_by_peer = {node: {pod.pod_name: pod for pod in inventory.pods} for node, inventory in inventories.items()}
    manifest_by_file_name, skipped_pods = _adapt_static_pods(reader, peers, pods_by_peer, host, address)

    source_node = peers[0]
    source_inventory = inventories[source_node]
    copied_pods = [pod for pod in source_inventory.pods if posixpath.basename(pod.path) in manifest_by_file_name]
    files = (*source_inventory.config_paths, *_missing_mounts(reader, copied_pods, source_node, host))
    return Inheritance(manifest_by_file_name, files, source_inventory.directories, skipped_pods)


def _missing_mounts(reader: ClusterReader, pods: Sequence[Manifest], source_node: str, host: str) -> list[str]:
    """Return the paths that the pods mount, and that the new host lacks. Those that it has may be host-specific."""
    inventory_of_pods = take_inventory(pods, pki=reader.layout(source_node).pki)
    mounted_paths = inventory_of_pods.pod_mount_paths
    present = list_paths(reader, host, mounted_paths).existing
    return [path for path in mounted_paths if path not in present]


def _adapt_static_pods(
    reader: ClusterReader,
    peers: Sequence[str],
    pods_by_peer: Mapping[str, Mapping[str, Manifest]],
    host: str,
    address: str,
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the manifests for the new host, and why each other pod is skipped. Both are by file name."""
    peer_addresses = {node: network_address(reader.node(node)) for node in peers}
    manifests = {}
    skipped = {}
    for name, pod in _pods_of_any_peer(peers, pods_by_peer).items():
        # Comparing the peers' manifests shows whether all of them run the pod, and what is specific to each node.
        address_and_pod_by_peer = {node: (peer_addresses[node], pods_by_peer[node].get(name)) for node in peers}
        manifest, why_not_adaptable = manifest_for_new_node(address_and_pod_by_peer, address)
        why_skipped = why_not_adaptable or _interface_problem(reader, host, pod)
        file_name = posixpath.basename(pod.path)
        if why_skipped:
            skipped[file_name] = why_skipped
        else:
            manifests[file_name] = manifest
    return manifests, skipped


def _pods_of_any_peer(peers: Sequence[str], pods_by_peer: Mapping[str, Mapping[str, Manifest]]) -> dict[str, Manifest]:
    """Return each pod by its name, with the manifest of the first peer that runs it."""
    pods: dict[str, Manifest] = {}
    for node in reversed(peers):
        pods.update(pods_by_peer[node])
    return pods


def _interface_problem(reader: ClusterReader, host: str, pod: Manifest) -> str:
    """Return why a kube-vip pod could not put the API's address on this host, or ""."""
    wanted = kube_vip_interface(pod)
    if not wanted:
        return ""
    present = read_addresses(reader, host).interfaces
    if not present or wanted in present:  # without a list of interfaces, nothing can be checked
        return ""
    return f"{host} has no interface {wanted}: copy it yourself, with one of {', '.join(sorted(present - {'lo'}))}"


def read_etcd_directory(reader: ClusterReader, host: str) -> tuple[str, tuple[str, ...]]:
    """Return etcd's data directory, or "" for an external etcd, and a few of its entries on a new host."""
    directory = data_dir(reader.kubeadm_configuration())
    if not directory:
        return "", ()
    return directory, list_paths(reader, host, [directory]).entries.get(directory, ())


def etcd_directory_problem(host: str, directory: str, entries: Sequence[str]) -> Finding | None:
    """Return why kubeadm would reject etcd's data directory."""
    if others := [name for name in entries if name != _LOST_AND_FOUND]:
        text = f"{directory} is not empty: it contains {others[0]}"
        return HOST_IN_USE.finding(host, text, f"on that host, move everything out of {directory}")
    return None


def directory_check(directory: str) -> str:
    """Return the name of kubeadm's check that a directory is empty. Source: kubeadm 1.34, `DirAvailableCheck`."""
    return f"DirAvailable-{directory.replace('/', '-')}"
