"""Refuse to replace an etcd member if the new one could not start on its host."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.replace_member.hints import MISSING_CERTIFICATES_HINT, moved_manifest_hint
from orchestrator.commands.etcd.replace_member.state import ClusterState
from orchestrator.commands.etcd.replace_member.steps import MEMBER_HOST
from orchestrator.errors import Refused
from orchestrator.maintenance.etcd import membership
from orchestrator.maintenance.etcd.hosts import EtcdHost, EtcdService
from orchestrator.maintenance.etcd.member_changes import MemberParams
from orchestrator.maintenance.etcd.members import DEFAULT_STORAGE_VERSION, is_too_old_for
from orchestrator.maintenance.kubeadm.components.static_pod_steps import parse_static_pods, query_args
from orchestrator.messages.text import size

#: The free space that a new member must have, as a multiple of the database's size.
_FREE_SPACE_FACTOR = 2
#: The size of etcd's empty write-ahead log: two files of 64 MB.
_LOG_BYTES = 134_217_728


def check_host(state: ClusterState) -> None:
    node = state.node
    host = state.host
    manifest_text = host.manifest.text if host.manifest else ""
    if host.flags.get("wal-dir") or "--wal-dir" in manifest_text:
        raise Refused(f"{node}: etcd has a separate --wal-dir", remedy="replace the member by hand")
    if f"--{membership.FORCE_NEW_CLUSTER}" in manifest_text:
        raise Refused(
            f"{node}: etcd.yaml has --{membership.FORCE_NEW_CLUSTER}: the member would start as a cluster of its own",
            remedy=f"remove that flag from /etc/kubernetes/manifests/etcd.yaml on {node}",
        )
    if host.service:
        _check_service(host, host.service)
    else:
        _check_manifest_is_editable(manifest_text, node)
    _check_etcd_version(state)
    _check_free_space(state)


def _check_service(host: EtcdHost, service: EtcdService) -> None:
    """Refuse a service whose --initial-cluster cannot be set by a drop-in."""
    if service.wrapped:
        raise Refused(
            f"{host.node}: a shell or script passes --initial-cluster to etcd, so a drop-in cannot override it",
            remedy=f"in {service.unit}, start etcd directly, or replace the flags with ETCD_INITIAL_CLUSTER and "
            "ETCD_INITIAL_CLUSTER_STATE",
        )
    # Source: etcd, `ErrConflictBootstrapFlags`.
    for name in ("discovery", "discovery-srv"):
        if not host.flags.get(name):
            continue
        raise Refused(
            f"{host.node}: etcd has --{name}, which cannot be combined with a list of members",
            remedy=f"remove that setting on {host.node}; `systemctl cat {service.unit}` shows the unit's files",
        )


def _check_manifest_is_editable(manifest_text: str, node: str) -> None:
    """Try the edit that the run will make, so that it is refused before anything stops."""
    placeholder_member_list = node
    membership.manifest_for_join(manifest_text, placeholder_member_list)


def _check_etcd_version(state: ClusterState) -> None:
    node = state.node
    host = state.host
    version = host.manifest.version if host.manifest else host.binary_version
    if version is None:
        return
    if host.service:
        where = host.service.binary_dir
        remedy = f"install the version of the other members on {node}"
    else:
        where = "its manifest"
        remedy = f"in etcd.yaml on {node}, use the same image as the other members"
    for status in state.other_statuses:
        storage = status.storage_version or DEFAULT_STORAGE_VERSION
        if is_too_old_for(version, storage):
            raise Refused(
                f"{node}: etcd {version} in {where} cannot read the other members' data ({storage})", remedy=remedy
            )


def _check_free_space(state: ClusterState) -> None:
    directory = state.host.data_directory
    largest_database_bytes = max(status.db_size_bytes for status in state.other_statuses)
    needed_bytes = _FREE_SPACE_FACTOR * largest_database_bytes + _LOG_BYTES
    if directory and directory.disk.free_bytes < needed_bytes:
        raise Refused(
            f"{state.node}: {directory.path} has {size(directory.disk.free_bytes)} free, "
            f"but the new data needs {size(needed_bytes)}",
            remedy=f"free some space on {state.node}",
        )


def refuse_missing_files(
    reader: ClusterReader, node: str, member: MemberParams, components_to_stop: Sequence[str]
) -> None:
    output = sections(reader.ask(node, MEMBER_HOST, *query_args(member)))
    if components_to_stop and API_SERVER not in parse_static_pods(output).enabled_components:
        raise Refused(f"{node} has no {API_SERVER}.yaml", remedy=moved_manifest_hint(node))
    missing = [section.fields[0] for section in output.get("lacks", ())]
    if missing:
        raise Refused(
            f"missing on {node}: {', '.join(missing)}",
            remedy=MISSING_CERTIFICATES_HINT.format(node=node, pki=reader.layout(node).pki),
        )
