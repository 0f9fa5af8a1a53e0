"""Prepare `node add`: check the cluster and the hosts, refuse what cannot work, and build the plan."""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

import yaml

from orchestrator import suggest
from orchestrator.addresses import join_host_port
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import parse_clock
from orchestrator.cluster.facts.kubeadm import data_dir
from orchestrator.cluster.facts.limits import CLOCK_ERROR_S
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES, parse_available, pattern
from orchestrator.cluster.facts.queries import CLOCK
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.engine import runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage, FactUnreadable, Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version, minor, parse
from orchestrator.maintenance.api_address.facts import KUBE_VIP, ApiAddress
from orchestrator.maintenance.api_address.survey import find_address
from orchestrator.maintenance.components.static_pods import data_dir_mismatches
from orchestrator.maintenance.findings import Severity
from orchestrator.maintenance.node_membership.add import plan as planner
from orchestrator.maintenance.node_membership.add.facts import (
    CLUSTER,
    ENDPOINT,
    ClusterToJoin,
    HostProblem,
    HostState,
    NodeRequirements,
    Route,
    dual_stack_addresses,
    machine_problem,
    parse_cluster,
    parse_endpoint,
)
from orchestrator.maintenance.node_membership.add.inheritance import (
    Inheritance,
    etcd_directory_problem,
    read_etcd_directory,
    read_inheritance,
)
from orchestrator.maintenance.node_membership.add.joinable import find_source_node
from orchestrator.maintenance.node_membership.add.manual_edits import ManualEdits, list_edits, read_manual_edits
from orchestrator.maintenance.node_membership.add.steps import read_api_port, read_kubelet_flags, read_machine
from orchestrator.maintenance.node_membership.distribution import refuse_rancher
from orchestrator.maintenance.packages.checks import expiring_keys, unusable_repository
from orchestrator.maintenance.packages.files.locations import FORMS, ReleaseFiles
from orchestrator.maintenance.packages.sources import DNF, FILES, SOURCES
from orchestrator.maintenance.packages.staging_steps import StageFiles
from orchestrator.maintenance.packages.steps import host_facts
from orchestrator.output.text import count, wrap_to_terminal
from orchestrator.text import elapsed
from orchestrator.transport.locate import node_at_destination, parse_destination

#: Source: Kubernetes, "Labels and Selectors", syntax; "Taints and Tolerations", effects.
_PREFIX = r"[a-z0-9](?:[-a-z0-9.]{0,251}[a-z0-9])?"  # `example.com`
_NAME = r"[A-Za-z0-9](?:[-\w.]{0,61}[A-Za-z0-9])?"  # `disk`
_KEY = f"(?:{_PREFIX}/)?{_NAME}"  # `disk` or `example.com/disk`
_VALUE = f"(?:{_NAME})?"
_LABEL = re.compile(f"{_KEY}={_VALUE}", re.ASCII)
_TAINT = re.compile(f"{_KEY}(?:={_VALUE})?:(?:NoSchedule|PreferNoSchedule|NoExecute)", re.ASCII)

#: A name such as `Port-6443`, but not `all`, which would also hide unexpected failures.
_PREFLIGHT_CHECK = re.compile("(?!(?i:all)$)[A-Za-z][A-Za-z0-9_.-]*")
_PLACEHOLDER_TOKEN_ID = "000000"  # noqa: S105  not a secret
INSTALLING = "https://kubernetes.io/docs/setup/production-environment/tools/kubeadm/install-kubeadm/"


@dataclass(frozen=True, slots=True)
class AddOptions:
    """The command line."""

    hosts: tuple[str, ...]  # written as for ssh
    role: str
    labels: tuple[str, ...] = ()
    taints: tuple[str, ...] = ()
    accept: tuple[str, ...] = ()  # the values of --accept: kubeadm's preflight checks that may fail
    files: tuple[str, ...] = ()  # locations of binaries to install instead of packages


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
    cluster = _read_cluster(reader, source_node, options.role)
    existing_control_plane = None
    if options.role == planner.CONTROL_PLANE:
        existing_control_plane = _read_existing_control_plane(reader, control_planes, source_node, version)

    files = ReleaseFiles(options.files, say)
    checked = _check_hosts(app, options, plan_name, nodes, cluster, _parse_version(version), source_node=source_node)
    machines = [with_files(machine, files, version) for machine in checked.machines]
    request = planner.AddRequest(version, control_planes, options.labels, options.taints, options.accept)
    plan = planner.add_nodes(plan_name, machines, request)
    addition = PreparedAddition(plan, _summary(machines, request), checked.warnings)
    if existing_control_plane is None:
        return addition
    return _with_control_plane_notes(reader, addition, existing_control_plane, machines, nodes=nodes, cluster=cluster)


def _read_existing_control_plane(
    reader: ClusterReader, control_planes: tuple[str, ...], source_node: str, version: str
) -> _ExistingControlPlane:
    data_warnings = _misplaced_data_warnings(reader, control_planes)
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
    text = addition.text + _describe_inheritance(inheritances[0], existing.edits)
    warnings = (
        *existing.warnings,
        *addition.warnings,
        *_skipped_pod_warnings(inheritances),
        *_follow_up_warnings(nodes, machines, cluster, address, api_port),
        *_even_member_count_warnings(reader, nodes, machines),
    )
    return replace(addition, text=text, warnings=warnings)


def _misplaced_data_warnings(reader: ClusterReader, control_planes: Sequence[str]) -> tuple[str, ...]:
    hosts = {name: host_facts(reader, name) for name in control_planes}
    misplaced = data_dir_mismatches(reader, hosts, reader.kubeadm_configuration())
    return tuple(
        f"{name}: {problem}. Fix that before adding a member:\n{remedy}"
        for name, (problem, remedy) in misplaced.items()
    )


def _skipped_pod_warnings(inheritances: Sequence[Inheritance]) -> tuple[str, ...]:
    warnings = []
    for inheritance in inheritances:
        for file, why in inheritance.skipped_pods.items():
            warnings.append(f"the static pod {file} is not copied, because {why}")
    return tuple(dict.fromkeys(warnings))


def _describe_inheritance(inheritance: Inheritance, edits: ManualEdits) -> str:
    items_by_label = {
        "Manual edits": list_edits(edits.kept),
        "Static pods": ", ".join(inheritance.pods),
        "Files": ", ".join(inheritance.files),
    }
    lines = []
    for label, items in items_by_label.items():
        if items:
            lines += wrap_to_terminal(f"{label} from {edits.node}: {items}", indent=2)
    return "".join(f"{line}\n" for line in lines)


def _summary(machines: Sequence[planner.NewMachine], request: planner.AddRequest) -> str:
    """Return the text above the confirmation, without the cluster's name."""
    lines = [f"add {count(len(machines), 'node')} with Kubernetes {request.version}"]
    for machine in machines:
        role = "worker" if machine.role == planner.WORKER else "control plane node"
        lines.append(f"  {machine.host} joins as {role} {machine.name}")
    if accepted := planner.kubeadm_checks(request.accept):
        lines.append(f"Accepted: {', '.join(accepted)}")
    return "\n".join(lines) + "\n"


def read_workers(
    app: Connection, options: AddOptions, plan_name: str, nodes: Sequence[Node], version: str
) -> list[planner.NewMachine]:
    """Check the hosts that will become workers of the cluster with these nodes. Raise the same errors as `prepare`."""
    _check_options(options)
    source_node = find_source_node(app.reader, nodes).name
    cluster = _read_cluster(app.reader, source_node, options.role)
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
    _check_form("--label", options.labels, _LABEL, "disk=ssd")
    _check_form("--taint", options.taints, _TAINT, "gpu=yes:NoSchedule")
    check_accepted(options.accept)


def check_accepted(names: Sequence[str]) -> None:
    """Refuse values of --accept that cannot be the name of a kubeadm check."""
    # The `replace` strategy also passes the accepted risks of its drains, which `kubeadm_checks` leaves out.
    _check_form("--accept", planner.kubeadm_checks(names), _PREFLIGHT_CHECK, "SystemVerification")


def _check_form(flag: str, values: Sequence[str], form: re.Pattern[str], example: str) -> None:
    for value in values:
        if not form.fullmatch(value):
            raise BadUsage(f'invalid {flag} "{value}"', remedy=f"for example {flag} {example}")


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


def _read_cluster(reader: ClusterReader, source_node: str, role: str) -> ClusterToJoin:
    # The query also looks up a token and a node, which do not matter here.
    cluster = parse_cluster(source_node, reader.ask(source_node, CLUSTER, _PLACEHOLDER_TOKEN_ID, source_node))
    if not cluster.endpoint:
        raise Refused(
            "new nodes cannot discover the cluster: the ConfigMap kube-public/cluster-info is missing",
            remedy=f"on {source_node}: kubeadm init phase bootstrap-token",
        )
    # Source: kubeadm 1.36, `checkIfReadyForAdditionalControlPlane`.
    if role == planner.CONTROL_PLANE and not _configuration(reader).get("controlPlaneEndpoint"):
        raise Refused(
            "a second control plane node needs a shared address, but kubeadm-config has no controlPlaneEndpoint",
            remedy=f'follow "Shared address" in `{suggest.orchestrator("help nodes")}`',
        )
    return cluster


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
) -> _CheckedHosts:
    """Refuse unsuitable hosts, and return the machines. Afterwards, queries can address them by their node names."""
    reader = app.reader
    hosts = tuple(dict.fromkeys(options.hosts))
    names_taken = [node.name for node in nodes]
    if already_nodes := [host for host in hosts if host in names_taken]:
        raise Refused(f"{', '.join(already_nodes)}: already a node of the cluster", remedy=suggest.kubectl("get nodes"))
    # Queries address hosts by node name. Until its hostname is known, a host goes by its SSH destination.
    app.machines.add_nodes([node_at_destination(host, host) for host in hosts])
    api_port = read_api_port(reader, source_node)
    needs = NodeRequirements(
        version,
        control_plane=options.role == planner.CONTROL_PLANE,
        accept=options.accept,
        installs_binaries=bool(options.files),
        api_port=api_port,
    )
    states = run_all(hosts, lambda host: read_machine(reader, host, plan_name, needs))
    routes = run_all(hosts, lambda host: _read_route(reader, host, cluster.endpoint))
    _refuse_unsuitable_hosts(app, states, routes, needs, cluster, source_node=source_node, names_taken=names_taken)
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
    key_warnings: tuple[str, ...] = ()
    if not needs.installs_binaries:
        key_warnings = _check_package_source(reader, source_node, version, states, app.clock.wall())
    warnings = (
        *key_warnings,
        *_selinux_warnings(states, source_node, cluster),
        *_single_stack_warnings(reader, list(states), source_node, cluster),
    )
    return _CheckedHosts(machines, warnings)


def _selinux_warnings(states: Mapping[str, HostState], source_node: str, cluster: ClusterToJoin) -> list[str]:
    enforcing = [host for host, state in states.items() if state.enforcing]
    if cluster.enforcing or not enforcing:
        return []
    return [f"SELinux becomes permissive on {', '.join(enforcing)}, because {source_node} does not enforce it"]


def _refuse_unsuitable_hosts(
    app: Connection,
    states: Mapping[str, HostState],
    routes: Mapping[str, Route],
    needs: NodeRequirements,
    cluster: ClusterToJoin,
    *,
    source_node: str,
    names_taken: Sequence[str],
) -> None:
    """Raise one error with the first problem of each host. Clocks are compared with that of `source_node`."""
    offsets_s = run_all((source_node, *states), lambda host: _read_clock_offset_s(app, host))
    first_host_by_name: dict[str, str] = {}
    for host, state in states.items():
        first_host_by_name.setdefault(state.name, host)

    def first_problem(host: str, state: HostState) -> HostProblem | None:
        if problem := machine_problem(state, names_taken, cluster, needs):
            return problem
        first_host = first_host_by_name[state.name]
        if first_host != host:
            return HostProblem(
                f"it has the same hostname as {first_host}: {state.name}", "give each host a unique name"
            )
        if not routes[host].is_reachable:
            text = f"it cannot reach the API server at {cluster.endpoint}"
            return HostProblem(text, "check its DNS, routes and firewalls")
        if problem := _role_problem(app.reader, host, cluster, needs):
            return problem
        return _clock_problem(source_node, behind_s=offsets_s[source_node] - offsets_s[host])

    remedy_by_problem: dict[str, str] = {}
    for host, state in states.items():
        if problem := first_problem(host, state):
            remedy_by_problem[f"{host}: {problem.text}"] = problem.remedy
    if remedy_by_problem:
        raise Refused("\n".join(remedy_by_problem), remedy="\n".join(dict.fromkeys(remedy_by_problem.values())))


def _clock_problem(source_node: str, *, behind_s: float) -> HostProblem | None:
    if abs(behind_s) <= CLOCK_ERROR_S:
        return None
    direction = "behind" if behind_s > 0 else "ahead of"
    return HostProblem(
        f"its clock is {elapsed(abs(behind_s))} {direction} {source_node}'s", "on that host: timedatectl set-ntp true"
    )


def _read_route(reader: ClusterReader, host: str, endpoint: str) -> Route:
    """Return whether a host can connect to `HOST[:PORT]`, and its own address on that route."""
    url = urlsplit(f"//{endpoint}")
    return parse_endpoint(reader.ask(host, ENDPOINT, url.hostname or "", str(url.port or 443)))


def _role_problem(
    reader: ClusterReader, host: str, cluster: ClusterToJoin, needs: NodeRequirements
) -> HostProblem | None:
    if needs.control_plane:
        return etcd_directory_problem(*read_etcd_directory(reader, host))
    return _local_proxy_problem(reader, host, cluster)


def _local_proxy_problem(reader: ClusterReader, host: str, cluster: ClusterToJoin) -> HostProblem | None:
    """Return the problem and its remedy if kube-proxy needs a load balancer on each worker, and the host has none."""
    # Source: Kubespray, `kubeadm/tasks/main.yml`: kube-proxy connects to the static pod `nginx-proxy` of its node.
    if not cluster.local_proxy or _read_route(reader, host, cluster.local_proxy).is_reachable:
        return None
    return HostProblem(
        f"kube-proxy connects to the API server at {cluster.local_proxy}, and nothing listens there",
        "first start the local load balancer that the other workers have, or add the node with the cluster's installer",
    )


def _single_stack_warnings(
    reader: ClusterReader, hosts: Sequence[str], source_node: str, cluster: ClusterToJoin
) -> tuple[str, ...]:
    """Warn about hosts that would get only one IP family in a dual-stack cluster."""
    addresses = dual_stack_addresses(reader.node(source_node))
    if not addresses:
        return ()
    flags = run_all(hosts, lambda host: read_kubelet_flags(reader, host, source_node, cluster))
    return tuple(
        f"{host} gets one IP address in a dual-stack cluster: it has no route to one of {', '.join(addresses)}"
        for host, host_flags in flags.items()
        # A cloud provider assigns the addresses itself. Otherwise, --node-ip must list both.
        if "cloud-provider" not in host_flags and "," not in host_flags.get("node-ip", "")
    )


def _read_clock_offset_s(app: Connection, host: str) -> float:
    before = app.clock.wall()
    return parse_clock(host, app.reader.ask(host, CLOCK), (before, app.clock.wall()))


def _check_package_source(
    reader: ClusterReader, source_node: str, version: Version, states: Mapping[str, HostState], now: float
) -> tuple[str, ...]:
    """Check the source node's repository, which is copied to the hosts whose own repositories lack the version.

    Refuse if they cannot install the version from it. Return a warning if its signing key expires soon.
    """
    minor_version = minor(version)
    lacking_version = _hosts_lacking_version(reader, states, version)
    if not lacking_version:
        return ()
    source_facts = host_facts(reader, source_node)
    package_manager = source_facts.install_method
    if incompatible := [name for name in lacking_version if states[name].package_manager != package_manager]:
        installation = "was installed without packages" if package_manager == FILES.name else f"uses {package_manager}"
        raise Refused(
            f"no repository on {', '.join(incompatible)} has Kubernetes {version}, and {source_node} {installation}",
            remedy=f"add such a repository there: {INSTALLING}\nor pass the binaries with --files: {FORMS}",
        )
    available = parse_available(reader.ask(source_node, SOURCES[package_manager].offers, minor_version))
    if available.error:
        finding = unusable_repository(source_facts, minor_version, available, Severity.ERROR)
        raise Refused(
            f"{', '.join(lacking_version)} would get the packages of {source_node}: {finding.text}",
            remedy=finding.remedy,
        )
    if version not in available.versions:
        raise Refused(
            f"{version} is not in the package repository of {source_node} or of {', '.join(lacking_version)}",
            remedy=f"add a repository with {version} to these hosts, or upgrade first: "
            f"{suggest.orchestrator('upgrade plan')}",
        )
    expiring = expiring_keys(source_facts, available.key_expiry_by_file, minor_version, now)
    return tuple(f"{source_node}: {f.text}, and new nodes get this key. To renew it: {f.remedy}" for f in expiring)


def _hosts_lacking_version(reader: ClusterReader, states: Mapping[str, HostState], version: Version) -> list[str]:
    def offers_version(host: str) -> bool:
        if states[host].package_manager == DNF.name:  # a new machine has no package lists yet
            return version in parse_available(reader.ask(host, DNF.offers, minor(version))).versions
        apt_versions = states[host].offered_kubeadm_versions
        return bool(fnmatch.filter(apt_versions, pattern(version)))

    return [host for host, is_offered in run_all(list(states), offers_version).items() if not is_offered]


def _is_address_of(node: Node, host: str | None) -> bool:
    return host == node.name or any(host == entry.address for entry in node.addresses)


def _follow_up_warnings(
    nodes: Sequence[Node],
    new_control_planes: Sequence[planner.NewMachine],
    cluster: ClusterToJoin,
    address: ApiAddress | None,
    api_port: int,
) -> tuple[str, ...]:
    """Return what the operator has to do about new control plane nodes."""
    warnings = []
    endpoint_host = urlsplit(f"//{cluster.endpoint}").hostname
    endpoint_is_load_balancer = not any(_is_address_of(node, endpoint_host) for node in nodes)
    if address and address.manager_by_node:  # a virtual IP, which kube-vip or keepalived moves between the nodes
        # kube-vip needs no warning, because new nodes inherit it.
        if KUBE_VIP not in address.manager_by_node.values():
            new = ", ".join(machine.name for machine in new_control_planes)
            warnings.append(f"set up keepalived on {new} afterwards, or it cannot hold the API's {address.address}")
    elif endpoint_is_load_balancer:
        new = ", ".join(join_host_port(machine.address, api_port) for machine in new_control_planes)
        warnings.append(f"add {new} to the load balancer at {cluster.endpoint} afterwards")
    return tuple(warnings)


def _even_member_count_warnings(
    reader: ClusterReader, nodes: Sequence[Node], new_control_planes: Sequence[planner.NewMachine]
) -> tuple[str, ...]:
    has_stacked_etcd = bool(data_dir(reader.kubeadm_configuration()))
    total = len(new_control_planes) + sum(node.control_plane for node in nodes)
    if has_stacked_etcd and total % 2 == 0:
        return (f"{total} etcd members tolerate no more failures than {total - 1}: add another one soon",)
    return ()
