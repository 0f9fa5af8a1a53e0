"""Detect the components that run as systemd services, read their binaries, and check their flags with new ones.

An `instance` is one service on one host. To switch it is to replace its binary and restart it.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orchestrator.cluster.facts.services import API_SERVER, COMPONENTS, ETCD, ClusterServices
from orchestrator.cluster.topology import Topology
from orchestrator.commands.upgrade.facts import HostService, RefusalKind, RefusedSetting, ServiceLayout, UpgradeFacts
from orchestrator.commands.upgrade.services.binaries import read_binaries
from orchestrator.commands.upgrade.services.facts import CHECK_FLAGS, etcd_path, leads, parse_flag_check
from orchestrator.commands.upgrade.services.plan import MANAGERS
from orchestrator.engine.parallel import run_all
from orchestrator.errors import FactUnreadable, HostError, OrchestratorError
from orchestrator.kube.versions import Version
from orchestrator.maintenance.backups.store.records import RecordedHost
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.health.gates.leases import MAX_LEADER_LEASE_AGE_S
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.transport.locate import network_address

if TYPE_CHECKING:
    from orchestrator.cluster.connection import Connection
    from orchestrator.cluster.protocols import ClusterReader
    from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile

#: If a Lease has not been renewed for this long, its component no longer uses leader election.
_ABANDONED_LEASE_S = 6 * MAX_LEADER_LEASE_AGE_S
#: Host, component and new version -> the settings that the new binary rejects.
_FlagChecks = dict[tuple[str, str, Version], tuple[RefusedSetting, ...]]


# ---- detection ------------------------------------------------------------------------------------------------------


def discover_services(app: Connection, facts: UpgradeFacts, *, with_files: bool) -> ClusterServices:
    """Find the components that run as systemd services. `with_files` means that `--files` was given.

    - kubeadm with etcd in static pods, or Cluster API: there are none.
    - kubeadm with an external etcd: only etcd, if a node runs it or `--files` may contain a new version.
    - Any other cluster: all components.
    """
    reachable = facts.hosts.values()
    uses_cluster_api = any(host.capi_machines for host in reachable)
    if uses_cluster_api or not reachable:
        return ClusterServices()
    has_static_api_server = any(API_SERVER in host.manifests for host in reachable)
    if has_static_api_server:  # a kubeadm cluster, where only etcd can be a service
        return _discover_external_etcd(app, facts, with_files=with_files)

    has_api_server_service = any(API_SERVER in host.services for host in reachable)
    control_plane_unreachable = any(node.control_plane and node.name in facts.unreachable for node in facts.nodes)
    probably_kubeadm = control_plane_unreachable and not has_api_server_service
    if probably_kubeadm:  # a search for services would only connect to the unreachable node again
        return ClusterServices()
    return Topology(app, facts.nodes).services()


def _discover_external_etcd(app: Connection, facts: UpgradeFacts, *, with_files: bool) -> ClusterServices:
    reachable = facts.hosts.values()
    if any(ETCD in host.manifests for host in reachable):
        return ClusterServices()
    node_runs_etcd_service = any(ETCD in host.services for host in reachable)
    if not with_files and not node_runs_etcd_service:
        return ClusterServices()
    discovered = Topology(app, facts.nodes).services(include_workers=False)
    # In a kubeadm cluster, an API server that runs as a service belongs to some application.
    etcd_only = {}
    for name, host in discovered.hosts.items():
        etcd = host.of(ETCD)
        etcd_only[name] = replace(host, services=(etcd,) if etcd else ())
    return replace(discovered, hosts=etcd_only)


def read_layout(
    reader: ClusterReader,
    discovered: ClusterServices,
    selected: Collection[str],
    components: Collection[str] = COMPONENTS,
) -> tuple[ServiceLayout, EtcdFacts]:
    """Read the binaries of the services, and the etcd members."""
    instances = read_binaries(reader, discovered, components)
    try:
        responding_host, etcd = first_responding_member_list(reader, discovered.hosts_of(ETCD))
    except FactUnreadable, HostError:  # a check reports that
        responding_host = ""
        etcd = EtcdFacts()

    def upgrade_order(instance: HostService) -> tuple[int, bool]:
        is_etcd_leader = instance.component == ETCD and leads(etcd, instance.service)
        return COMPONENTS.index(instance.component), is_etcd_leader

    etcd_hosts = discovered.hosts_of(ETCD)
    servers = discovered.hosts_of(API_SERVER)
    locations = [discovered.nodes_by_host[name] for name in dict.fromkeys((*servers, *etcd_hosts))]
    layout = ServiceLayout(
        tuple(sorted(instances, key=upgrade_order)),
        frozenset(selected),
        nodes=frozenset(name for name, host in discovered.hosts.items() if host.is_node),
        etcd_hosts=etcd_hosts,
        snapshot_host=responding_host,
        api_server_hosts=servers,
        host_addresses=tuple(
            RecordedHost(location.name, network_address(location), location.provider_id) for location in locations
        ),
    )
    return layout, etcd


def with_leaders(reader: ClusterReader, layout: ServiceLayout) -> ServiceLayout:
    """Add which components have a leader: `--leader-elect=false` is common with one control plane node."""
    leases = {component: reader.leader_lease(component) for component in MANAGERS}
    fresh = (name for name, lease in leases.items() if lease and lease.age_s < _ABANDONED_LEASE_S)
    return replace(layout, elected=frozenset(fresh))


def read_services(
    reader: ClusterReader, facts: UpgradeFacts, files: ReleaseFiles, components: Collection[str]
) -> UpgradeFacts:
    """Add the files, the services of these components, and the versions that etcd goes through."""
    discovered = facts.services
    if not discovered.units_by_host(ETCD) and not discovered.units_by_host(API_SERVER):
        return replace(facts, files=files)
    selected = facts.selected_hosts or (*discovered.hosts, *discovered.unreached)
    layout, etcd = read_layout(reader, discovered, selected, components)
    # Without `installed_version`, the binary is not etcd's and cannot be replaced. `version` prefers what is running.
    versions = [
        each.service.version
        for each in layout.of(ETCD)
        if each.host in layout.selected and each.service.installed_version
    ]
    oldest = min(filter(None, versions), default=None)
    etcd_hops = etcd_path(oldest, files.versions(ETCD)) if oldest else ()
    return replace(facts, files=files, layout=layout, service_etcd=etcd, etcd_hops=etcd_hops)


# ---- the new binaries -----------------------------------------------------------------------------------------------


def binary_files(facts: UpgradeFacts, instance: HostService, to: Version) -> tuple[BinaryFile, ...]:
    """Return the verified binary of a service, and those of its client tools that `--files` provides."""
    tools = {name: path for name, path in instance.tools.items() if _provides(facts.files, name, to)}
    host_paths = {instance.component: instance.service.binary_path, **tools}
    architecture = facts.services.hosts[instance.host].architecture
    return tuple(
        msgspec.structs.replace(facts.files.binary(name, to, architecture), host_path=path)
        for name, path in host_paths.items()
    )


def _provides(files: ReleaseFiles, binary: str, version: Version) -> bool:
    # Mirrors cannot be listed, so `versions` has to be told what to look for.
    available = files.versions(binary, wanted=[str(version)])
    return version in available


def has_only_unversioned(files: ReleaseFiles, binary: str) -> bool:
    """Return whether `--files` has the binary, but no path shows its version."""
    if files.versions(binary):
        return False
    # Only a binary of unknown version matches a version that was never released.
    return bool(files.versions(binary, wanted=["0.0.0"]))


def check_all_flags(reader: ClusterReader, facts: UpgradeFacts) -> _FlagChecks:
    """Return the rejected settings by host, component and new version. Hosts are checked in parallel."""
    switches: dict[str, list[tuple[HostService, Version]]] = {}
    for instance, to in facts.switches:
        switches.setdefault(instance.host, []).append((instance, to))

    def check_host(host: str) -> _FlagChecks:
        return {(host, each.component, to): _check_flags(reader, facts, each, to) for each, to in switches[host]}

    flag_checks: _FlagChecks = {}
    for host_checks in run_all(switches, check_host).values():
        flag_checks.update(host_checks)
    return flag_checks


def _check_flags(
    reader: ClusterReader, facts: UpgradeFacts, instance: HostService, to: Version
) -> tuple[RefusedSetting, ...]:
    service = instance.service
    binary_file, *_tools = binary_files(facts, instance, to)
    binary = Path(binary_file.path)
    # If a script starts the binary, only the process has the flags. 0 tells the query to read them from the unit.
    flags_pid = 0 if service.direct else service.pid
    args = (service.component, service.unit, str(flags_pid), service.binary_path)
    try:
        return parse_flag_check(reader.ask(instance.host, CHECK_FLAGS, *args, stdin=binary))
    except OrchestratorError as err:
        # The message may begin with a command in backticks, which means nothing to the user.
        cause = str(err).rpartition("`")[2].strip()
        return (RefusedSetting(RefusalKind.OTHER, name="", file="", message=f"the flag check failed: {cause}"),)
