"""Check that a new etcd member could start on the host of the one that it replaces."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.checks import SEPARATE_WAL
from orchestrator.commands.etcd.replace_member.hints import MISSING_CERTIFICATES_HINT, moved_manifest_hint
from orchestrator.commands.etcd.replace_member.state import ClusterState
from orchestrator.commands.etcd.replace_member.steps import MEMBER_HOST
from orchestrator.maintenance.etcd import membership
from orchestrator.maintenance.etcd.hosts import MISSING_MANIFEST, SERVICE_SETTINGS, EtcdHost, EtcdService
from orchestrator.maintenance.etcd.member_changes import MemberParams
from orchestrator.maintenance.etcd.members import DEFAULT_STORAGE_VERSION, is_too_old_for
from orchestrator.maintenance.kubeadm import shared_checks  # not by name: --accept would offer them
from orchestrator.maintenance.kubeadm.components.static_pod_steps import parse_static_pods, query_args
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages.text import size

ETCD_TOO_OLD = Check("EtcdTooOld", Severity.FORBIDDEN, "the new member's etcd is too old to read the others' data")
ETCD_CERTIFICATES = Check(
    "EtcdCertificates", Severity.FORBIDDEN, "a host lacks a certificate or key that etcd or its API server needs"
)

#: The free space that a new member must have, as a multiple of the database's size.
_FREE_SPACE_FACTOR = 2
#: The size of etcd's empty write-ahead log: two files of 64 MB.
_LOG_BYTES = 134_217_728


def host_findings(state: ClusterState) -> Iterator[Finding]:
    """Check the member's settings, its version, and the free space."""
    node = state.node
    host = state.host
    manifest_text = host.manifest.text if host.manifest else ""
    if host.flags.get("wal-dir") or "--wal-dir" in manifest_text:
        yield SEPARATE_WAL.finding(node, "etcd has a separate --wal-dir", "replace the member by hand")
    if f"--{membership.FORCE_NEW_CLUSTER}" in manifest_text:
        yield membership.MANIFEST_SETTINGS.finding(
            node,
            f"etcd.yaml has --{membership.FORCE_NEW_CLUSTER}: the member would start as a cluster of its own",
            f"remove that flag from /etc/kubernetes/manifests/etcd.yaml on {node}",
        )
    if host.service:
        yield from _drop_in_findings(host, host.service)
    else:
        yield from membership.join_findings(node, manifest_text)
    yield from _version_findings(state)
    yield from _free_space_findings(state)


def _drop_in_findings(host: EtcdHost, service: EtcdService) -> Iterator[Finding]:
    """Check that a drop-in can set the service's --initial-cluster."""
    if service.wrapped:
        yield SERVICE_SETTINGS.finding(
            host.node,
            "a shell or script passes --initial-cluster to etcd, so a drop-in cannot override it",
            f"in {service.unit}, start etcd directly, or replace the flags with ETCD_INITIAL_CLUSTER and "
            "ETCD_INITIAL_CLUSTER_STATE",
        )
    # Source: etcd, `ErrConflictBootstrapFlags`.
    for name in ("discovery", "discovery-srv"):
        if host.flags.get(name):
            yield SERVICE_SETTINGS.finding(
                host.node,
                f"etcd has --{name}, which cannot be combined with a list of members",
                f"remove that setting on {host.node}; `systemctl cat {service.unit}` shows the unit's files",
            )


def _version_findings(state: ClusterState) -> Iterator[Finding]:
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
        storage = status.storage_version or ("3.4.0" if status.version.startswith("3.4.") else DEFAULT_STORAGE_VERSION)
        if is_too_old_for(version, storage):
            text = f"etcd {version} in {where} cannot read the other members' data ({storage})"
            yield ETCD_TOO_OLD.finding(node, text, remedy)


def _free_space_findings(state: ClusterState) -> Iterator[Finding]:
    directory = state.host.data_directory
    largest_database_bytes = max((status.db_size_bytes for status in state.other_statuses), default=0)
    needed_bytes = _FREE_SPACE_FACTOR * largest_database_bytes + _LOG_BYTES
    if directory and directory.disk.free_bytes < needed_bytes:
        yield shared_checks.DISK_SPACE.finding(
            state.node,
            f"{directory.path} has {size(directory.disk.free_bytes)} free, but the new data needs {size(needed_bytes)}",
            f"free some space on {state.node}",
            severity=Severity.FORBIDDEN,
        )


def missing_file_findings(
    reader: ClusterReader, node: str, member: MemberParams, *, stops_api_server: bool
) -> Iterator[Finding]:
    """Check that the host has the files with which the run starts its components again."""
    output = sections(reader.ask(node, MEMBER_HOST, *query_args(member)))
    if stops_api_server and API_SERVER not in parse_static_pods(output).enabled_components:
        yield MISSING_MANIFEST.finding(node, f"{API_SERVER}.yaml is missing", moved_manifest_hint(node))
    missing = [section.fields[0] for section in output.get("lacks", ())]
    if missing:
        remedy = MISSING_CERTIFICATES_HINT.format(node=node, pki=reader.layout(node).pki)
        yield ETCD_CERTIFICATES.finding(node, f"missing on {node}: {', '.join(missing)}", remedy)
