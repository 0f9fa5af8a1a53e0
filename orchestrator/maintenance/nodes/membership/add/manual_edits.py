"""Repeat the manual edits of a control plane node's static pods on a new one, with patches for `kubeadm join`.

kubeadm generates a new node's manifests from kubeadm-config, so it would miss a flag that somebody added directly to
kube-apiserver.yaml. Comparing an existing node's manifests with the generated ones finds such edits.

In a comparison, `planned` has the pods that kubeadm would write, and `with_edits` the same pods after the patches. An
edit is `keepable` if a patch can repeat it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from orchestrator.cluster.facts.kubeadm import load_yaml_mapping
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.kubeadm.edits.patches import patch_files
from orchestrator.maintenance.kubeadm.edits.queries import read_files
from orchestrator.maintenance.kubeadm.edits.settings import (
    Document,
    Edit,
    as_manifest,
    component_container,
    etcd_variable,
)
from orchestrator.maintenance.kubeadm.edits.survey import FoundEdits, compare_static_pods, kubeadm_of
from orchestrator.maintenance.kubeadm.site.facts import ENCRYPTION_FLAG, replace_address
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

ENCRYPTION_NOT_INHERITED = Check(
    "EncryptionNotInherited",
    Severity.FORBIDDEN,
    "encryption at rest is only set in a manifest, so a new control plane node could not read Secrets",
)
_API_SERVER = "kube-apiserver"
_EXISTING_CLUSTER_FLAG = "--initial-cluster-state=existing"


@dataclass(frozen=True, slots=True)
class ManualEdits:
    """How the static pods of a node differ from those that `kubeadm join` would write."""

    comparison: FoundEdits
    node: str
    lost_encryption: Finding | None = None  # set if a new API server could not read encrypted Secrets

    @property
    def kept(self) -> tuple[Edit, ...]:
        """The edits that a new node gets."""
        # Omit ETCD_INITIAL_CLUSTER_STATE: `kubeadm join` sets the flag, and etcd refuses to have both.
        conflicting = etcd_variable("--initial-cluster-state")
        return tuple(edit for edit in self.comparison.keepable if edit.path != conflicting and not _is_of_host(edit))

    @property
    def warnings(self) -> tuple[str, ...]:
        """What a new node will lack, or may lack."""
        if problem := self.comparison.problem:
            return (f"the new nodes will not get any manual edits of the manifests on {self.node}: {problem}",)
        if lost := self.comparison.unkeepable:
            return (f"the new nodes will not get these manual edits on {self.node}: {list_edits(lost)}",)
        return ()

    def patches(self, old_address: str, new_address: str) -> dict[str, str]:
        """Return the patches for the node with the new address, by file name. They may contain secrets."""

        def readdressed(value: Any) -> Any:
            """Return a copy with the address replaced in every nested string."""
            return json.loads(replace_address(json.dumps(value, default=str), old_address, new_address))

        planned = {target: readdressed(pod) for target, pod in self.comparison.planned.items()}
        if "etcd" in planned:
            _add_cluster_state(planned["etcd"])
        edits = [replace(edit, value=readdressed(edit.value)) for edit in self.kept]
        return patch_files(edits, planned, user_patches={})


def _is_of_host(edit: Edit) -> bool:
    """Whether a patch would refer to list positions that depend on the host's proxies or its CA directories."""
    is_removed_volume = edit.value is None and bool({"volumes", "volumeMounts"} & set(edit.path))
    return edit.is_proxy_variable or is_removed_volume


def list_edits(edits: tuple[Edit, ...]) -> str:
    """Return the names of edits without their values."""
    return ", ".join(f"{edit.target} {edit.name}" for edit in edits)


def read_manual_edits(reader: ClusterReader, node: str, version: str) -> ManualEdits:
    """Compare a node's static pods with kubeadm's."""
    files = read_files(reader, node)
    try:
        comparison = compare_static_pods(kubeadm_of(reader, node, version, files), files)
    except FactUnreadable as err:
        comparison = FoundEdits(problem=str(err))
    encrypts = _API_SERVER in files.manifests and files.manifests[_API_SERVER].flag(ENCRYPTION_FLAG)
    if encrypts and not _new_server_will_encrypt(reader, comparison):
        edit = suggest.kubectl("-n kube-system edit configmap kubeadm-config")
        text = f"--{ENCRYPTION_FLAG} is only set in the manifest on {node}, so a new API server could not read Secrets"
        remedy = f"add it to apiServer.extraArgs and extraVolumes: {edit}"
        return ManualEdits(comparison, node, ENCRYPTION_NOT_INHERITED.finding(CLUSTER, text, remedy))
    return ManualEdits(comparison, node)


def _new_server_will_encrypt(reader: ClusterReader, comparison: FoundEdits) -> bool:
    if _API_SERVER in comparison.with_edits:
        return bool(as_manifest(_API_SERVER, comparison.with_edits[_API_SERVER]).flag(ENCRYPTION_FLAG))
    # Without a patched manifest, kubeadm's configuration decides.
    # Source: kubeadm.k8s.io: `extraArgs` is a mapping in v1beta3, and a list in v1beta4.
    configuration = load_yaml_mapping(reader.kubeadm_configuration()) or {}
    server = configuration.get("apiServer") or {}
    extra_args = server.get("extraArgs") or ()
    if isinstance(extra_args, Mapping):
        return ENCRYPTION_FLAG in extra_args
    return any(isinstance(arg, Mapping) and arg.get("name") == ENCRYPTION_FLAG for arg in extra_args)


def _add_cluster_state(pod: Document) -> None:
    """Give etcd the flag that only a joining member has, because patches refer to flags by their position."""
    # Source: kubeadm, `getEtcdCommand`. The flags are sorted by name.
    command = component_container(pod)["command"]
    names = [arg.partition("=")[0] for arg in command]
    if "--initial-cluster" in names and "--initial-cluster-state" not in names:
        command.insert(names.index("--initial-cluster") + 1, _EXISTING_CLUSTER_FLAG)
