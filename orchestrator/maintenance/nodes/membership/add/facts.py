"""Queries about a host that becomes a node, and about the cluster that it joins. Pure.

The cluster's facts are read on one of its control plane nodes, the source.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from orchestrator.cluster.facts.host import cgroup_version, go_architecture
from orchestrator.cluster.facts.kubeadm import load_yaml_mapping
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.errors import FactUnreadable
from orchestrator.formats.addresses import is_loopback_url
from orchestrator.kube.model import Node
from orchestrator.kube.pem import load_certificates
from orchestrator.kube.versions import CGROUP_V1_FAILS, Version
from orchestrator.maintenance.kubeadm.api_port import DEFAULT_API_PORT
from orchestrator.maintenance.nodes.membership.add.firewalld import blocked_ports
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import size
from orchestrator.shell import script

#: The state of a host, and a plan's progress on it. Argument: the plan's name.
MACHINE = define("new-machine", script(__file__, "describe_machine.sh"), 30.0)
#: Whether a host reaches the API server, and its own address on that route. Arguments: name or address, and port.
ENDPOINT = define("new-machine-endpoint", script(__file__, "reach_endpoint.sh"), 30.0)
#: Flags that the kubelet needs on a host. Arguments: the API server's name or address, the resolv.conf file, and the
#: `dual_stack_addresses` of a node.
KUBELET_FLAGS = define("new-machine-flags", script(__file__, "choose_flags.sh"), 30.0)
#: What a control plane node knows about its cluster and a joining node. Arguments: the token's ID and the node's name.
CLUSTER = define("join-cluster", script(__file__, "describe_cluster.sh"), 30.0)

HOST_IN_USE = Check("HostInUse", Severity.FORBIDDEN, "a new host is or was a node, or is still booting")
NODE_NAME = Check("NodeName", Severity.FORBIDDEN, "a new host's name is invalid, is taken, or changes at the next boot")
HOST_REQUIREMENTS = Check(
    "HostRequirements",
    Severity.FORBIDDEN,
    "a new host lacks something that a node needs, such as memory, cgroup v2, a recent containerd or the right time",
)
HOST_NETWORK = Check(
    "HostNetwork", Severity.FORBIDDEN, "a new host cannot reach the API server, or its firewall blocks a node's ports"
)

#: Source: kubeadm 1.36, `ControlPlaneNumCPU` and `ControlPlaneMem`. It only checks control plane nodes.
CONTROL_PLANE_CPUS = 2
CONTROL_PLANE_BYTES = 1700 << 20
#: For packages, and the images that every node runs.
DISK_BYTES = 2 << 30

_RESET_HINT = "check that it is the right host; on a former node, run `kubeadm reset`, and remove /etc/kubernetes"
_REBOOT_HINT = "reboot that host, or run `ip link delete cni0` on it"
_RENAME_HINT = "give it a unique name: hostnamectl set-hostname NAME"

#: Source: Kubernetes, "Object Names and IDs", DNS subdomain names.
_NODE_NAME = re.compile(r"(?=.{1,253}$)[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")

_CONTAINERD_BEFORE_1_6 = re.compile(r"v?1\.[0-5]\D")


class Route(NamedTuple):
    """A host's route to an API endpoint."""

    is_reachable: bool
    source_address: str


@dataclass(frozen=True, slots=True)
class HostState:
    """The answer to `MACHINE`. "This plan" is the one whose name was passed to that query."""

    host: str  # as it was addressed: its SSH destination, or its node name
    name: str  # the hostname, in lower case as kubeadm uses it
    package_manager: str  # `apt` or `dnf`; "" for other systems
    system_name: str  # for messages
    architecture: str  # as Go names it
    systemd: bool
    enforcing: bool  # SELinux is enforcing
    firewalld_zones: str | None  # those in use; None if firewalld does not run
    cpus: int
    memory_bytes: int
    free_bytes: int  # on the disk of /var
    booting: bool  # it is still booting: cloud-init may still set its name and install packages
    next_name: str  # the hostname after the next boot, in lower case; "" if the network sets it
    cgroup: str  # `v1` or `v2`; "" if unknown
    containerd: str  # the installed version; "" for none
    offered_containerd: str  # the version that its own apt sources offer
    offered_kubeadm_versions: tuple[str, ...]  # the versions of the package that its own apt sources offer
    has_cni_bridge: bool  # it has the network bridge of a former node
    ca_pem: str  # the CA certificates that its kubelet trusts, in PEM; "" if it is not a node
    occupied: tuple[str, ...]  # files and ports that show that the host is in use
    other_plans: tuple[str, ...]  # other plans that started here and did not finish
    claimed: bool  # this plan has begun here
    prepared: bool  # this plan has installed everything
    joining: bool  # this plan has begun to join the host
    joined: bool  # this plan has joined the host


@dataclass(frozen=True, slots=True)
class NodeRequirements:
    """What the host is to become."""

    version: Version  # of Kubernetes
    control_plane: bool  # a control plane node
    accept: tuple[str, ...] = ()  # kubeadm's preflight checks that may fail
    installs_binaries: bool = False  # from --files, instead of Kubernetes packages
    api_port: int = DEFAULT_API_PORT  # where the API server of a control plane node will listen


@dataclass(frozen=True, slots=True)
class ClusterToJoin:
    """What a joining node needs to know about the cluster."""

    endpoint: str  # the host and port of the API server for all nodes; "" if the cluster does not publish it
    ca_pem: str  # the cluster's CA certificates, in PEM
    token_exists: bool  # the joining node's bootstrap token
    node_exists: bool  # its Node object
    containerd_package: str = ""  # on the control plane; "" if it came without one
    allows_cgroup_v1: bool = False
    resolver: str = ""  # `resolvConf` in the kubelet configuration
    cgroupfs: bool = False  # the control plane's kubelet does not use systemd's cgroup driver
    allows_swap: bool = False  # the control plane's kubelet allows swap
    enforcing: bool = False  # the control plane enforces SELinux
    runs_firewalld: bool = False  # on the control plane
    local_proxy: str = ""  # the host and port at which kube-proxy reaches the API server, if that is on loopback


def parse_machine(host: str, output: str) -> HostState:
    """Parse the answer to `MACHINE`."""
    parts = sections(output)
    if "end" not in parts:
        raise FactUnreadable(f"{host}: the output is incomplete", remedy=f"check {host}, then try again")
    text = parts.text
    return HostState(
        host=host,
        name=text("name").lower(),
        package_manager=text("family"),
        system_name=text("system") or "an unknown system",
        architecture=go_architecture(text("architecture")),
        enforcing=text("selinux") == "Enforcing",
        firewalld_zones=text("firewalld") if "firewalld" in parts else None,
        systemd=text("init") == "systemd",
        cpus=int(text("cpus") or 0),
        memory_bytes=int(text("memory") or 0) * 1024,
        free_bytes=int(text("free") or 0),
        booting=text("boot") in ("initializing", "starting"),
        next_name=text("next_name").lower(),
        cgroup=cgroup_version(text("cgroup")),
        containerd=text("containerd"),
        offered_containerd=text("offered"),
        offered_kubeadm_versions=tuple(text("kubeadm").split()),
        has_cni_bridge="bridge" in parts,
        ca_pem=text("authority"),
        occupied=tuple(" ".join(section.fields) for section in parts.get("occupied", ())),
        other_plans=tuple(text("others").split()),
        claimed="own" in parts,
        prepared="prepared" in parts,
        joining="joining" in parts,
        joined="joined" in parts,
    )


def machine_findings(
    machine: HostState, nodes: Collection[str], cluster: ClusterToJoin, role: NodeRequirements
) -> Iterator[Finding]:
    """Report why a host cannot become a node of the cluster. `nodes` are the names of the cluster's nodes."""
    if sign_of_use := next(_signs_of_use(machine, nodes, cluster.ca_pem), None):
        yield sign_of_use  # and nothing else, because it may explain the other problems
        return
    yield from _hostname_problems(machine, nodes)
    yield from _unmet_requirements(machine, control_plane=role.control_plane)
    yield from _cgroup_problems(machine, cluster, role)
    yield from _containerd_problems(machine, cluster)
    yield from _installation_problems(machine, role)
    yield from _firewall_problems(machine, cluster, role)


def _signs_of_use(machine: HostState, nodes: Collection[str], cluster_ca_pem: str) -> Iterator[Finding]:
    """Yield evidence that the host is in use."""
    if machine.booting:
        yield HOST_IN_USE.finding(
            machine.host,
            "it is still booting, which may change its name and packages",
            "on that host: systemctl list-jobs",
        )
    is_node = bool(machine.ca_pem)
    if is_node and not _share_a_ca(machine.ca_pem, cluster_ca_pem):
        yield HOST_IN_USE.finding(machine.host, "it belongs to another cluster", _RESET_HINT)
    if is_node and machine.name in nodes:
        yield HOST_IN_USE.finding(machine.host, f"it is already the node {machine.name}", suggest.kubectl("get nodes"))
    if machine.other_plans:
        yield HOST_IN_USE.finding(
            machine.host,
            "an earlier run did not finish there",
            f"resume or undo that run: {suggest.orchestrator('runs')}",
        )
    if machine.occupied:
        yield HOST_IN_USE.finding(machine.host, f"it is in use: found {', '.join(machine.occupied)}", _RESET_HINT)
    if machine.has_cni_bridge:
        yield HOST_IN_USE.finding(
            machine.host, "it has the network bridge cni0 of a former node, which new pods could not use", _REBOOT_HINT
        )


def _hostname_problems(machine: HostState, nodes: Collection[str]) -> Iterator[Finding]:
    if machine.name in nodes:
        yield NODE_NAME.finding(
            machine.host, f"its hostname is {machine.name}, and another node has that name", _RENAME_HINT
        )
    has_static_hostname = machine.next_name not in ("", "localhost", "localhost.localdomain")
    if has_static_hostname and machine.next_name != machine.name:
        yield NODE_NAME.finding(
            machine.host,
            f"its hostname is {machine.name} now, and {machine.next_name} after the next boot",
            _RENAME_HINT,
        )
    if not _NODE_NAME.fullmatch(machine.name):
        yield NODE_NAME.finding(
            machine.host,
            f'its hostname "{machine.name}" is not a valid node name: use only a-z, 0-9, "-" and "."',
            _RENAME_HINT,
        )


def _share_a_ca(host_pem: str, cluster_pem: str) -> bool:
    """Compare two bundles by their public keys: a CA rotation adds a certificate, and a renewal keeps only the key."""
    if host_pem == cluster_pem:
        return True
    cluster_keys = [ca.public_key() for ca in load_certificates(cluster_pem.encode())]
    return any(ca.public_key() in cluster_keys for ca in load_certificates(host_pem.encode()))


def _unmet_requirements(machine: HostState, *, control_plane: bool) -> Iterator[Finding]:
    """Yield what the host lacks."""
    larger = "use a larger machine"
    if not machine.systemd:
        yield HOST_REQUIREMENTS.finding(machine.host, "it does not use systemd", "use a host with systemd")
    if control_plane and machine.cpus < CONTROL_PLANE_CPUS:
        yield HOST_REQUIREMENTS.finding(
            machine.host, f"it has {machine.cpus} CPU; a control plane node needs {CONTROL_PLANE_CPUS}", larger
        )
    if control_plane and machine.memory_bytes < CONTROL_PLANE_BYTES:
        needed = size(CONTROL_PLANE_BYTES)
        yield HOST_REQUIREMENTS.finding(
            machine.host, f"it has {size(machine.memory_bytes)} of memory; a control plane node needs {needed}", larger
        )
    if machine.free_bytes < DISK_BYTES:
        yield HOST_REQUIREMENTS.finding(
            machine.host,
            f"/var has {size(machine.free_bytes)} free; a node needs {size(DISK_BYTES)}",
            "free some space there",
        )


def _cgroup_problems(machine: HostState, cluster: ClusterToJoin, role: NodeRequirements) -> Iterator[Finding]:
    """With newer kubelets, cgroup v1 needs both `failCgroupV1: false` and `--accept SystemVerification`."""
    if machine.cgroup != "v1" or role.version.major_minor < CGROUP_V1_FAILS:
        return
    if not cluster.allows_cgroup_v1:
        if machine.package_manager == "dnf":
            remedy = "on that host: grubby --update-kernel=ALL --args=systemd.unified_cgroup_hierarchy=1 && reboot"
        else:
            remedy = "boot the host with systemd.unified_cgroup_hierarchy=1, on a system that has cgroup v2"
        yield HOST_REQUIREMENTS.finding(
            machine.host, "it uses cgroup v1, and kubelets of 1.35 and later do not start with it", remedy
        )
    elif "systemverification" not in {name.lower() for name in role.accept}:
        # Source: system-validators 1.12, `cgroup_validator_linux.go`: kubeadm ignores the kubelet's settings.
        yield HOST_REQUIREMENTS.finding(
            machine.host,
            "it uses cgroup v1: the cluster's kubelets start with it, but kubeadm refuses it",
            "add --accept SystemVerification",
        )


def _containerd_problems(machine: HostState, cluster: ClusterToJoin) -> Iterator[Finding]:
    # Source: the kubelet 1.26 needs CRI v1, which containerd has since 1.6. What the host's own sources offer does
    # not matter if the cluster uses another package, such as containerd.io: the host then gets that repository too.
    uses_distribution_package = cluster.containerd_package in ("", "containerd")
    offered = machine.offered_containerd if uses_distribution_package else ""
    version = machine.containerd or offered
    if _CONTAINERD_BEFORE_1_6.match(version):
        yield HOST_REQUIREMENTS.finding(
            machine.host,
            f"containerd {version} is too old: a node needs 1.6 or later",
            "upgrade the system, or add a repository with a newer containerd, such as Docker's",
        )


def _installation_problems(machine: HostState, role: NodeRequirements) -> Iterator[Finding]:
    """Yield what cannot be installed on a host without apt or dnf."""
    if not machine.package_manager and not role.installs_binaries:
        yield HOST_REQUIREMENTS.finding(
            machine.host,
            f"it runs {machine.system_name}, without apt or dnf",
            "pass the binaries with --files, or use a host of the Debian or RHEL family",
        )
    if not machine.package_manager and not machine.containerd:
        yield HOST_REQUIREMENTS.finding(
            machine.host, f"it runs {machine.system_name}, and has no containerd", "install containerd there"
        )


def _firewall_problems(machine: HostState, cluster: ClusterToJoin, role: NodeRequirements) -> Iterator[Finding]:
    blocked = blocked_ports(machine.firewalld_zones, control_plane=role.control_plane, api_port=role.api_port)
    if not blocked:
        return
    text = f"firewalld blocks {', '.join(blocked)}"
    if cluster.runs_firewalld:
        flags = " ".join(f"--add-port={port}" for port in blocked)
        yield HOST_NETWORK.finding(
            machine.host,
            text,
            f"on that host: firewall-cmd --permanent {flags} && firewall-cmd --reload\n"
            "the network plugin needs more: see `firewall-cmd --list-all-zones` on a node that works",
        )
    else:
        yield HOST_NETWORK.finding(
            machine.host, f"{text}; it is off on the control plane", "on that host: systemctl disable --now firewalld"
        )


def parse_cluster(node: str, output: str) -> ClusterToJoin:
    """Parse the answer to `CLUSTER`."""
    parts = sections(output)
    if "end" not in parts:
        raise FactUnreadable(f"{node}: its API server does not respond", remedy=suggest.orchestrator("status"))
    cluster_kubelet_config = load_yaml_mapping(parts.text("kubelets")) or {}
    source_kubelet_config = load_yaml_mapping(parts.text("own-kubelet")) or {}
    proxy = _server_in(parts.text("proxy"))
    return ClusterToJoin(
        endpoint=_server_in(parts.text("endpoint")).removeprefix("https://").rstrip("/"),
        ca_pem=parts.text("authority"),
        token_exists=bool(parts.text("token")),
        node_exists=bool(parts.text("node")),
        containerd_package=parts.text("runtime"),
        allows_cgroup_v1=cluster_kubelet_config.get("failCgroupV1") is False,
        resolver=str(cluster_kubelet_config.get("resolvConf") or ""),
        cgroupfs=source_kubelet_config.get("cgroupDriver") == "cgroupfs",
        allows_swap=source_kubelet_config.get("failSwapOn") is False,
        enforcing=parts.text("selinux") == "Enforcing",
        runs_firewalld="firewalld" in parts,
        local_proxy=proxy.removeprefix("https://").rstrip("/") if is_loopback_url(proxy) else "",
    )


def _server_in(kubeconfig: str) -> str:
    try:
        return str((load_yaml_mapping(kubeconfig) or {})["clusters"][0]["cluster"]["server"])
    except LookupError, TypeError:
        return ""


def dual_stack_addresses(node: Node) -> tuple[str, ...]:
    """Return a node's first InternalIP of each IP family, the primary one first; none unless it has both families."""
    by_family: dict[bool, str] = {}
    for address in node.addresses_of("InternalIP"):
        is_ipv6 = ":" in address
        by_family.setdefault(is_ipv6, address)
    return tuple(by_family.values()) if len(by_family) == 2 else ()


def parse_endpoint(output: str) -> Route:
    """Parse the answer to `ENDPOINT`: whether the API server is reached, and the host's address."""
    parts = sections(output)
    return Route(is_reachable="reached" in parts, source_address=parts.text("address"))


def parse_flags(output: str) -> dict[str, str]:
    """Parse the answer to `KUBELET_FLAGS`: flag of the kubelet, without dashes -> value."""
    return {section.fields[0]: section.fields[1] for section in sections(output).get("flag", ())}
