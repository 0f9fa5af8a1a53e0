"""Prepare `node add`: check the cluster and the hosts, refuse what cannot work, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

import yaml

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.engine import runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage, FactUnreadable, Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance import preflight
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.staging_steps import StageFiles
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.maintenance.nodes.membership.add import plan as planner
from orchestrator.maintenance.nodes.membership.add.control_plane_warnings import (
    api_address_warnings,
    even_member_count_warnings,
    misplaced_data_warnings,
    skipped_pod_warnings,
)
from orchestrator.maintenance.nodes.membership.add.facts import (
    CLUSTER,
    HOST_IN_USE,
    ClusterToJoin,
    HostState,
    NodeRequirements,
    Route,
    parse_cluster,
)
from orchestrator.maintenance.nodes.membership.add.flag_syntax import check_labels_and_taints, check_preflight_names
from orchestrator.maintenance.nodes.membership.add.host_refusals import new_host_findings, read_route
from orchestrator.maintenance.nodes.membership.add.host_warnings import selinux_warnings, single_stack_warnings
from orchestrator.maintenance.nodes.membership.add.inheritance import (
    read_inheritance,
)
from orchestrator.maintenance.nodes.membership.add.joinable import ADDING_NODES, NOT_JOINABLE, find_source_node
from orchestrator.maintenance.nodes.membership.add.manual_edits import ManualEdits, read_manual_edits
from orchestrator.maintenance.nodes.membership.add.package_source import package_source_findings
from orchestrator.maintenance.nodes.membership.add.steps import read_api_port, read_machine
from orchestrator.maintenance.nodes.membership.add.summary import describe_addition, describe_inheritance
from orchestrator.maintenance.nodes.membership.distribution import refuse_rancher
from orchestrator.maintenance.preflight import Finding, refuse_unaccepted
from orchestrator.messages import suggest
from orchestrator.output.text import count
from orchestrator.transport.locate import node_at_destination, parse_destination

_PLACEHOLDER_TOKEN_ID = "000000"  # noqa: S105  not a secret


@dataclass(frozen=True, slots=True)
class AddOptions:
    """The command line."""

    hosts: tuple[str, ...]  # written as for ssh
    role: str
    labels: tuple[str, ...] = ()
    taints: tuple[str, ...] = ()
    accept: tuple[str, ...] = ()  # the values of --accept: kubeadm's preflight checks that may fail
    files: tuple[str, ...] = ()  # locations of binaries to install instead of packages
    gate_s: float | None = planner.GATE_S


@dataclass(frozen=True, slots=True)
class PreparedAddition:
    """The plan, its summary, and warnings."""

    plan: Plan
    text: str
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _ExistingControlPlane:
    """What new control plane nodes join. Workers do not need this."""

    names: tuple[str, ...]
    source_node: str  # the node whose settings are copied
    edits: ManualEdits
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _CheckedHosts:
    machines: list[planner.NewMachine]
    warnings: tuple[str, ...]


def prepare(app: Connection, options: AddOptions, say: Callable[[str], None]) -> PreparedAddition:
    """Run all safety checks, and build the plan."""
    _check_options(options)
    reader = app.reader
    plan_name = runs.plan_name(planner.KIND, app.clock.wall())
    nodes = reader.nodes()
    control_planes = tuple(node.name for node in nodes if node.control_plane and node.ready)
    source_node = find_source_node(reader, nodes).name
    say(f"Checking {count(len(control_planes), 'control plane node')} and {count(len(options.hosts), 'host')}")
    version = joinable_version(reader, control_planes)
    cluster = _read_cluster(reader, source_node)
    existing_control_plane = None
    if options.role == planner.CONTROL_PLANE:
        existing_control_plane = _read_existing_control_plane(reader, control_planes, source_node, version)

    files = ReleaseFiles(options.files, say)
    edits = existing_control_plane.edits if existing_control_plane else None
    checked = _check_hosts(
        app, options, plan_name, nodes, cluster, _parse_version(version), source_node=source_node, edits=edits
    )
    machines = [with_files(machine, files, version) for machine in checked.machines]
    request = planner.AddRequest(
        version, control_planes, options.labels, options.taints, options.accept, options.gate_s
    )
    plan = planner.add_nodes(plan_name, machines, request)
    addition = PreparedAddition(plan, describe_addition(machines, request), checked.warnings)
    if existing_control_plane is None:
        return addition
    return _with_control_plane_notes(reader, addition, existing_control_plane, machines, nodes=nodes, cluster=cluster)


def _read_existing_control_plane(
    reader: ClusterReader, control_planes: tuple[str, ...], source_node: str, version: str
) -> _ExistingControlPlane:
    data_warnings = misplaced_data_warnings(reader, control_planes)
    edits = read_manual_edits(reader, source_node, version)
    return _ExistingControlPlane(control_planes, source_node, edits, warnings=data_warnings + edits.warnings)


def _with_control_plane_notes(
    reader: ClusterReader,
    addition: PreparedAddition,
    existing: _ExistingControlPlane,
    machines: Sequence[planner.NewMachine],
    *,
    nodes: Sequence[Node],
    cluster: ClusterToJoin,
) -> PreparedAddition:
    """Add what new control plane nodes inherit, what they do not, and what the operator has to do afterwards."""
    inheritances = [read_inheritance(reader, existing.names, machine.host, machine.address) for machine in machines]
    address = find_address(reader, existing.names, f"https://{cluster.endpoint}")
    api_port = read_api_port(reader, existing.source_node)
    # All machines copy from the same node, so the summary only shows the first one's.
    text = addition.text + describe_inheritance(inheritances[0], existing.edits)
    warnings = (
        *existing.warnings,
        *addition.warnings,
        *skipped_pod_warnings(inheritances),
        *api_address_warnings(nodes, machines, cluster, address, api_port),
        *even_member_count_warnings(reader, nodes, machines),
    )
    return replace(addition, text=text, warnings=warnings)


def read_workers(
    app: Connection, options: AddOptions, plan_name: str, nodes: Sequence[Node], version: str
) -> list[planner.NewMachine]:
    """Check the hosts that will become workers of the cluster with these nodes. Raise the same errors as `prepare`."""
    _check_options(options)
    source_node = find_source_node(app.reader, nodes).name
    cluster = _read_cluster(app.reader, source_node)
    checked = _check_hosts(app, options, plan_name, nodes, cluster, _parse_version(version), source_node=source_node)
    return checked.machines


def with_files(machine: planner.NewMachine, files: ReleaseFiles, version: str) -> planner.NewMachine:
    """Return the machine with its verified binaries and images, if --files was given."""
    if not files.locations:
        return machine
    wanted = _parse_version(version)
    is_control_plane = machine.role == planner.CONTROL_PLANE
    binaries = tuple(files.binary(name, wanted, machine.architecture) for name in KUBERNETES_BINARIES)
    images = files.images_of_node(wanted, machine.architecture, control_plane=is_control_plane)
    return replace(machine, files=StageFiles.Params(programs=binaries, images=images))


def _check_options(options: AddOptions) -> None:
    roles = f"pass --role {' or --role '.join(planner.ROLES)}"
    if not options.hosts:
        raise BadUsage("no host was given", remedy="pass one or more hosts, written as for ssh")
    if options.role not in planner.ROLES:
        raise BadUsage(f'invalid --role "{options.role}"' if options.role else "--role is missing", remedy=roles)
    for host in options.hosts:
        if host.startswith("-") or not parse_destination(host):
            raise BadUsage(f'invalid host "{host}"', remedy="write it as for ssh: [user@]host[:port]")
    check_labels_and_taints(options.labels, options.taints)
    # The `replace` strategy also passes the accepted risks of its drains, which `kubeadm_checks` leaves out.
    check_preflight_names(planner.kubeadm_checks(options.accept))


def joinable_version(reader: ClusterReader, control_planes: Sequence[str]) -> str:
    """Return the version for new nodes. Refuse k3s and RKE2, unfinished runs, and API servers of mixed versions."""
    nodes = reader.nodes()
    refuse_rancher(nodes)
    refuse_unfinished(reader, "node add", control_planes, nodes)
    hosts = run_all(control_planes, lambda name: host_facts(reader, name))
    versions = {name: host.api_server_version for name, host in hosts.items()}
    distinct = {str(version) for version in versions.values()}
    if len(distinct) > 1 or None in versions.values():
        listed = ", ".join(f"{name} {version or 'unknown'}" for name, version in versions.items())
        raise Refused(f"the API servers run different versions: {listed}", remedy="finish the upgrade first")
    return distinct.pop()


def _parse_version(version: str) -> Version:
    if parsed := parse(version):
        return parsed
    raise FactUnreadable(f'invalid Kubernetes version "{version}"', remedy=suggest.orchestrator("status"))


def _read_cluster(reader: ClusterReader, source_node: str) -> ClusterToJoin:
    # The query also looks up a token and a node, which do not matter here.
    return parse_cluster(source_node, reader.ask(source_node, CLUSTER, _PLACEHOLDER_TOKEN_ID, source_node))


def _cluster_findings(reader: ClusterReader, cluster: ClusterToJoin, source_node: str, role: str) -> Iterator[Finding]:
    if not cluster.endpoint:
        yield NOT_JOINABLE.finding(
            preflight.CLUSTER,
            "new nodes cannot discover the cluster: the ConfigMap kube-public/cluster-info is missing",
            f"on {source_node}: kubeadm init phase bootstrap-token",
        )
    # Source: kubeadm 1.36, `checkIfReadyForAdditionalControlPlane`.
    if role == planner.CONTROL_PLANE and not _configuration(reader).get("controlPlaneEndpoint"):
        yield NOT_JOINABLE.finding(
            preflight.CLUSTER,
            "a second control plane node needs a shared address, but kubeadm-config has no controlPlaneEndpoint",
            f"follow `{suggest.orchestrator('help api-address')}`",
        )


def _configuration(reader: ClusterReader) -> dict[str, object]:
    configuration = yaml.safe_load(reader.kubeadm_configuration())
    return configuration if isinstance(configuration, dict) else {}


def _check_hosts(
    app: Connection,
    options: AddOptions,
    plan_name: str,
    nodes: Sequence[Node],
    cluster: ClusterToJoin,
    version: Version,
    *,
    source_node: str,
    edits: ManualEdits | None = None,
) -> _CheckedHosts:
    """Refuse an unsuitable cluster or hosts. Return the machines, which queries can now address by node name."""
    reader = app.reader
    names_taken = [node.name for node in nodes]
    hosts = [host for host in dict.fromkeys(options.hosts) if host not in names_taken]
    states: dict[str, HostState] = {}
    routes: dict[str, Route] = {}

    def findings() -> Iterator[Finding]:
        yield from _cluster_findings(reader, cluster, source_node, options.role)
        if edits and edits.lost_encryption:
            yield edits.lost_encryption
        for host in options.hosts:
            if host in names_taken:
                yield HOST_IN_USE.finding(host, "already a node of the cluster", suggest.kubectl("get nodes"))
        if not cluster.endpoint or not hosts:
            return
        # Queries address hosts by node name. Until its hostname is known, a host goes by its SSH destination.
        app.machines.add_nodes([node_at_destination(host, host) for host in hosts])
        needs = NodeRequirements(
            version,
            control_plane=options.role == planner.CONTROL_PLANE,
            accept=options.accept,
            installs_binaries=bool(options.files),
            api_port=read_api_port(reader, source_node),
        )
        states.update(run_all(hosts, lambda host: read_machine(reader, host, plan_name, needs)))
        routes.update(run_all(hosts, lambda host: read_route(reader, host, cluster.endpoint)))
        problems = list(
            new_host_findings(app, states, routes, needs, cluster, source_node=source_node, names_taken=names_taken)
        )
        yield from problems
        if not needs.installs_binaries:
            in_use = {problem.where for problem in problems if problem.check == HOST_IN_USE.name}
            fresh = {host: state for host, state in states.items() if state.package_manager and host not in in_use}
            yield from package_source_findings(reader, source_node, version, fresh, app.clock.wall())

    # None of these checks can be accepted, and the only warning is about the repository's key.
    expiring_keys = refuse_unaccepted(findings(), (), ADDING_NODES)
    machines = [
        planner.NewMachine(
            name=state.name,
            address=routes[host].source_address,
            role=options.role,
            host=host,
            architecture=state.architecture,
        )
        for host, state in states.items()
    ]
    app.machines.add_nodes([node_at_destination(machine.name, machine.host, machine.address) for machine in machines])
    warnings = (
        *(f"{key.where}: {key.text}, and new nodes get this key. To renew it: {key.remedy}" for key in expiring_keys),
        *selinux_warnings(states, source_node, cluster),
        *single_stack_warnings(reader, list(states), source_node, cluster),
    )
    return _CheckedHosts(machines, warnings)
