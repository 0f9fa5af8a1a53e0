"""Components that run as systemd services: the query, its parser, and which host runs what. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal

from orchestrator.cluster.facts.etcd_config import config_flags
from orchestrator.cluster.facts.sections import Section, Sections, define, sections
from orchestrator.errors import BadUsage
from orchestrator.formats.addresses import is_loopback, parse_ip, split_url
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version, parse
from orchestrator.shell import script

ETCD = "etcd"
API_SERVER = "kube-apiserver"
KUBELET = "kubelet"
PROXY = "kube-proxy"
CONTROLLER_MANAGER = "kube-controller-manager"
SCHEDULER = "kube-scheduler"
COMPONENTS = (ETCD, API_SERVER, CONTROLLER_MANAGER, SCHEDULER, KUBELET, PROXY)

#: The services of a host. Takes `COMPONENT=UNIT` for known units; after `only`, it searches for no others.
#: The host replaces what may be a secret by `***`, because the answers of queries are recorded.
SERVICES = define("services", script(__file__, "services.sh"), 90.0)

_VERSION = re.compile(r"v?(\d+\.\d+\.\d+\S*)")
_OWN_ADDRESS = re.compile(r"\sinet6? ([0-9a-f.:]+)")
_UNIT = re.compile(r"(?:(?P<host>[^/=\s]+)/)?(?P<component>[^/=\s]+)=(?P<unit>\w[\w@.:\\-]*)")
#: Source: etcd, `embed/config.go`, DefaultListenClientURLs.
_DEFAULT_URL = "http://localhost:2379"
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
#: Source: systemctl(1), `is-enabled`.
_NOT_STARTED_AT_BOOT = ("disabled", "enabled-runtime", "linked", "linked-runtime", "masked", "masked-runtime")


@dataclass(frozen=True, slots=True)
class SystemdService:
    """A component that a unit starts.

    Flags are named without dashes. For etcd, they include its `ETCD_*` variables, or come from its config file.
    """

    component: str
    unit: str  # such as `etcd.service`
    binary_path: str = ""  # the component's binary; the unit's command if that is unknown
    direct: bool = True  # the unit starts the binary directly, not through a shell or a script
    installed_version: Version | None = None  # the version of `binary_path`; None if it is not the component's binary
    running_version: Version | None = None  # the version of the process; None without one
    pid: int = 0  # 0 without a process
    replaced: bool = False  # `binary_path` was replaced after the process started
    state: str = ""  # such as `active (running)` or `activating (auto-restart)`
    enabled: bool = True  # the unit starts at a boot
    restarts: int = 0  # how often systemd has restarted the unit by itself
    user: str = "root"
    group: str = ""
    directory: str = ""  # the working directory; "" for `/`
    files: tuple[str, ...] = ()  # the unit file, its drop-ins and its environment files
    needs_reload: bool = False  # the unit's files have changed since systemd read them
    flags: Mapping[str, str] = field(default_factory=dict)  # those of the process; without one, `next_flags`
    next_flags: Mapping[str, str] = field(default_factory=dict)  # those of the next start, as far as they are known

    @property
    def is_running(self) -> bool:
        """The service has a process."""
        return self.pid != 0

    @property
    def version(self) -> Version | None:
        """The version of the process, or else of the binary."""
        return self.running_version or self.installed_version

    @property
    def config_file(self) -> str:
        """The component's configuration file; "" if it has none."""
        return self.flags.get("config-file" if self.component == ETCD else "config", "")

    def urls(self, flag: str) -> tuple[str, ...]:
        """Return the URLs in a flag such as `etcd-servers`."""
        return tuple(url.strip() for url in self.flags.get(flag, "").split(",") if url.strip())


@dataclass(frozen=True, slots=True)
class HostServices:
    """The services of one host."""

    name: str  # the name for `ClusterReader.ask`: the node's, or else the host's own
    services: tuple[SystemdService, ...] = ()  # a component may have several, such as an etcd for events
    static_pods: frozenset[str] = frozenset()  # the components with a manifest of kubeadm
    etcd_servers: tuple[str, ...] = ()  # `--etcd-servers` of the host's API server, service or static pod
    hostname: str = ""
    addresses: tuple[str, ...] = ()
    machine_id: str = ""  # an ID that detects a host that is reached under two names
    architecture: str = ""  # as Go names it
    ca_sha256: str = ""  # SHA-256 of `--client-ca-file` of the API server's service; "" without one
    is_node: bool = True  # the host is a Node of the cluster

    def of(self, component: str) -> SystemdService | None:
        """Return the service of a component. One that runs comes first, then one that starts at a boot."""
        candidates = (service for service in self.services if service.component == component)
        return min(candidates, key=lambda service: (not service.is_running, not service.enabled), default=None)

    def has_address(self, address: str) -> bool:
        """Return whether an address or a name in another host's URL refers to this host."""
        short_names = {name.lower().partition(".")[0] for name in (self.name, self.hostname)}
        matches_name = parse_ip(address) is None and address.lower().partition(".")[0] in short_names
        return not is_loopback(address) and (matches_name or address in (*self.addresses, self.name))


@dataclass(frozen=True, slots=True)
class ClusterServices:
    """The services of a cluster, on nodes and on other hosts."""

    hosts: Mapping[str, HostServices] = field(default_factory=dict)
    #: Name or address -> why the host did not respond, and the hint.
    unreached: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    #: Host -> its Node, or how to reach it if it has none.
    nodes_by_host: Mapping[str, Node] = field(default_factory=dict)

    def units_by_host(self, component: str) -> dict[str, SystemdService]:
        """Return host -> its service of a component."""
        return {name: service for name, host in self.hosts.items() if (service := host.of(component))}

    def hosts_of(self, component: str) -> tuple[str, ...]:
        """Return the hosts that have a component, as a service or as a static pod."""
        return tuple(name for name, host in self.hosts.items() if host.of(component) or component in host.static_pods)

    @property
    def etcd_servers(self) -> tuple[str, ...]:
        """The URLs of etcd that the API servers use."""
        return tuple(dict.fromkeys(url for host in self.hosts.values() for url in host.etcd_servers))


def parse_services(name: str, answer: str) -> HostServices:
    """Parse the answer of `SERVICES`."""
    parts = sections(answer)
    static_pods = frozenset(section.fields[0] for section in parts.get("manifest", ()))
    candidates = (_service(section, parts) for section in parts.get("service", ()))
    # If a component has a static pod, a unit for it without a process is a leftover.
    services = tuple(s for s in candidates if s.is_running or s.component not in static_pods)
    architecture = parts.text("architecture")
    host = HostServices(
        name,
        services,
        static_pods,
        hostname=parts.text("hostname"),
        addresses=_parse_addresses(parts.text("addresses")),
        machine_id=" ".join((parts.text("hostname"), *parts.text("machine").split())),
        architecture=_ARCHITECTURES.get(architecture, architecture),
        ca_sha256=parts.text("authority").partition(" ")[0],
    )
    server = host.of(API_SERVER)
    in_manifest = tuple(url for url in parts.text("servers").split(",") if url)
    return replace(host, etcd_servers=server.urls("etcd-servers") if server else in_manifest)


def _parse_addresses(output: str) -> tuple[str, ...]:
    """Parse the output of `ip -o address`, or else the plain list of `hostname -I`."""
    return tuple(_OWN_ADDRESS.findall(output) or output.split())


def _service(section: Section, parts: Sections) -> SystemdService:
    component, unit = section.fields
    lines = section.text.splitlines()
    properties = dict(line.split("=", 1) for line in lines if "=" in line)
    # The script adds Direct, Pid, Program, Installed, Running and Replaced to the properties of `systemctl show`.
    direct = properties.get("Direct") == "yes"
    pid = int(properties.get("Pid") or 0)
    unit_flags = _flags(parts, "unit", component, unit)
    process_flags = _flags(parts, "process", component, unit)
    files = [properties.get("FragmentPath", ""), *properties.get("DropInPaths", "").split(), *_environment_files(lines)]
    return SystemdService(
        component,
        unit,
        binary_path=properties.get("Program", ""),
        direct=direct,
        installed_version=_version(properties.get("Installed", "")),
        running_version=_version(properties.get("Running", "")),
        pid=pid,
        replaced=properties.get("Replaced") == "yes",
        state=f"{properties.get('ActiveState')} ({properties.get('SubState')})",
        enabled=properties.get("UnitFileState") not in _NOT_STARTED_AT_BOOT,
        restarts=int(properties.get("NRestarts") or 0),
        user=properties.get("User") or "root",
        group=properties.get("Group", ""),
        directory=properties.get("WorkingDirectory", "").lstrip("!-"),  # without systemd's prefixes
        files=tuple(file for file in files if file),
        needs_reload=properties.get("NeedDaemonReload") == "yes",
        flags=process_flags if pid else unit_flags,
        # A wrapper may add flags that the unit does not show, so the running process is the better guess.
        next_flags=unit_flags if direct or not pid else process_flags,
    )


def _environment_files(lines: Iterable[str]) -> list[str]:
    values = [line.removeprefix("EnvironmentFiles=") for line in lines if line.startswith("EnvironmentFiles=")]
    return [value.rpartition(" (ignore_errors")[0] for value in values]


def _flags(parts: Sections, kind: Literal["unit", "process"], component: str, unit: str) -> dict[str, str]:
    """Return the flags of a unit or a process."""

    def text(name: str) -> str:
        return next((section.text for section in parts.get(name, ()) if section.fields == (component, unit)), "")

    flags: dict[str, str] = {}
    for name, _, value in (line.partition("=") for line in text(kind).splitlines() if "=" in line):
        # Source: pflag: a flag that takes a list adds to it each time.
        uses_pflag = component != ETCD
        accumulates = uses_pflag and name in ("etcd-servers", "feature-gates")
        flags[name] = f"{flags[name]},{value}" if accumulates and name in flags else value
    etcd_config = text(f"{kind}-file")
    if not etcd_config:
        return flags
    # Source: etcd ignores flags and variables if it has `--config-file`.
    return {"config-file": flags.get("config-file", ""), **config_flags(etcd_config)}


def _version(text: str) -> Version | None:
    match = _VERSION.search(text)
    return parse(match[1]) if match else None


def without_other_etcds(host: HostServices, servers: Iterable[str]) -> HostServices:
    """Drop the etcds of a host that API servers with these URLs do not use, such as an application's.

    API servers may use a load balancer, or only some members. So only ports are compared, and if no etcd has
    a matching port, all stay.
    """
    ports = {port for _, port in map(split_url, servers)}

    def used(service: SystemdService) -> bool:
        urls = service.urls("listen-client-urls") or (_DEFAULT_URL,)
        return any(port in ports for _, port in map(split_url, urls))

    etcds = [service for service in host.services if service.component == ETCD]
    if not any(map(used, etcds)):
        return host
    return replace(host, services=tuple(s for s in host.services if s.component != ETCD or used(s)))


def parse_unit(text: str) -> tuple[str, str, str]:
    """Parse `[HOST/]COMPONENT=UNIT` of the settings. The host is "" for all hosts."""
    match = _UNIT.fullmatch(text.strip())
    if match is None or match["component"] not in COMPONENTS:
        raise BadUsage(
            f'invalid unit "{text}": must be [HOST/]COMPONENT=UNIT, such as etcd=etcd-main.service',
            remedy=f"COMPONENT is one of: {', '.join(COMPONENTS)}",
        )
    return match["host"] or "", match["component"], match["unit"]


def known_units(settings: Iterable[str], *names: str) -> tuple[str, ...]:
    """Return the arguments of `SERVICES` for the host with these names. Host-specific entries win."""
    entries = [parse_unit(text) for text in settings]
    for_all_hosts = {component: unit for host, component, unit in entries if not host}
    for_this_host = {component: unit for host, component, unit in entries if host and host in names}
    chosen = for_all_hosts | for_this_host
    return tuple(f"{component}={unit}" for component, unit in chosen.items())
