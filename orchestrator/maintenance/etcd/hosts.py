"""Parse a host's report on its etcd member: how it runs, its data, files and latencies. Pure."""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

lazy from cryptography import x509

from orchestrator.cluster.facts.emulation import Trial, trial_in_manifests
from orchestrator.cluster.facts.host import Disk
from orchestrator.cluster.facts.host_manifests import STATIC_POD_DIRECTORY
from orchestrator.cluster.facts.manifest import Manifest, parse_manifests
from orchestrator.cluster.facts.sections import Section, Sections, sections
from orchestrator.kube.expiry import of_certificate
from orchestrator.kube.pem import load_certificates
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.etcd import members
from orchestrator.maintenance.etcd.disk_latency import why_disk_is_slow
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, MemberHash, MemberStatus
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

_VERSION = re.compile(r"etcd Version: (\S+)")
#: A Prometheus sample, `NAME{LABELS} VALUE`. The groups are the name and the value.
_METRIC = re.compile(r"^(\w+)(?:\{[^}]*\})? ([0-9.e+-]+)$", re.MULTILINE)
_URL_HOST = re.compile(r"://(\[[^]]+\]|[^:/,]+)")
#: Addresses that are valid on every host.
_ANYWHERE = frozenset({"0.0.0.0", "::"})  # noqa: S104  nothing listens there
#: A line of `ip -o address`.
_INTERFACE_ADDRESS = re.compile(r"\sinet6? ([0-9a-f.:]+)")
#: The hint for a control plane node whose address no longer matches its manifests.
OLD_ADDRESS_HINT = "give the machine its old address back: the data is intact, and a restore would not help"
_ISSUE_AGAIN = "issue new certificates with etcd's CA, then restart the members one at a time"
_SECONDS_PER_UNIT = {"µs": 1e-6, "ms": 1e-3, "s": 1.0}
_LOOPBACK_URL = re.compile(r"//(127\.|localhost|\[::1\])")

MISSING_MANIFEST = Check(
    "MissingManifest", Severity.FORBIDDEN, "a static pod's manifest is missing, and cannot be moved back automatically"
)
FOREIGN_DATA = Check("ForeignData", Severity.FORBIDDEN, "etcd's data directory contains other files, but no etcd data")
SERVICE_SETTINGS = Check(
    "ServiceSettings", Severity.FORBIDDEN, "with its settings, a systemd service would not start on new etcd data"
)


@dataclass(frozen=True, slots=True)
class DataDirectory:
    """A member's data directory."""

    path: str  # the path on the host, not the one in the container, with symlinks resolved
    owner: str  # `uid:gid`
    mode: str  # octal digits
    is_mount_point: bool  # the directory is a mount point, so it cannot be renamed
    disk: Disk
    size_bytes: int
    entries: tuple[str, ...] = ()  # the names in it, except hidden ones

    @property
    def foreign_entries(self) -> tuple[str, ...]:
        """What the directory contains instead of etcd's data. `require_etcd_data.sh` applies the same rule."""
        if any(name.startswith("member") for name in self.entries):
            return ()
        return tuple(name for name in self.entries if name != "lost+found")


@dataclass(frozen=True, slots=True)
class EtcdService:
    """A member that systemd starts."""

    unit: str
    data_dir: str  # with symlinks resolved; it may not exist
    binary_dir: str
    files: tuple[str, ...] = ()  # its --config-file, and its unit's environment files
    missing_files: tuple[str, ...] = ()  # configured certificates and keys that are missing
    forces_new_cluster: bool = False  # it has --force-new-cluster
    wrapped: bool = False  # a shell or script passes --initial-cluster, so a drop-in cannot override it


@dataclass(frozen=True, slots=True)
class MovedManifest:
    """A static pod's manifest outside of the kubelet's directory."""

    component: str
    sha256: str
    path: str


@dataclass(frozen=True, slots=True)
class EtcdHost:
    """A host, with its etcd member if it has one."""

    node: str

    # How etcd is installed
    start_method: str = ""  # `static pod`, `service` or `process`; `stopped` without a process; "" if there is no etcd
    version: str = ""  # the version of the running binary
    flags: Mapping[str, str] = field(default_factory=dict)  # name -> value, from the command line or the environment
    manifest: Manifest | None = None  # the static pod's manifest; None if there is none
    service: EtcdService | None = None  # None unless systemd starts etcd
    tools: Mapping[str, str] = field(default_factory=dict)  # `etcdctl` and `etcdutl` -> path, if they exist
    data_directory: DataDirectory | None = None  # None if it does not exist

    # The member's health
    status: MemberStatus | None = None  # the member's own status; None if it does not respond
    problem: str = "not checked"  # "" if the member is healthy, else the reason
    is_stray: bool = False  # it serves a different etcd cluster; only known after `mark_strays`
    health_check_s: float | None = None  # how long the health check took
    #: Mean WAL fsync time and mean commit time since etcd started; None if unknown.
    sync_s: float | None = None
    commit_s: float | None = None
    slow_disk: str = ""  # how its latencies exceed etcd's recommendations; "" if they do not, or are unknown
    #: When this tool last defragmented the member, in seconds since the epoch; None if never.
    defragmented_at: float | None = None
    defrag_count: int = 0  # how often the member was defragmented since it started, by anybody

    # Addresses and certificates
    addresses: tuple[str, ...] = ()  # all addresses of the host, with loopback; empty if unknown
    ca_sha256: str = ""  # SHA-256 of the cluster's CA certificate; "" if there is no such file
    certificate_expires: float | None = None  # when etcd's server certificate expires; None if unknown
    #: The addresses and DNS names in the certificate of etcd's server; empty if unknown.
    certificate_names: tuple[str, ...] = ()

    # The API server on this host
    api_server_etcd_urls: str = ""  # `--etcd-servers` of this host's API server
    api_server_version: Version | None = None  # the version of the API server in its manifest; None if there is none
    etcd_prefix: str = ""  # `--etcd-prefix` of this host's API server
    trial: Trial | None = None  # set while the API server emulates the previous minor version: `upgrade apply --trial`

    # How the control plane components are started
    units: Mapping[str, str] = field(default_factory=dict)  # component -> unit, for components that systemd starts
    stop_drop_ins: tuple[str, ...] = ()  # the drop-ins with which an unfinished run keeps these units stopped
    #: Kubernetes components that are running but are neither static pods nor services.
    unmanaged_components: tuple[str, ...] = ()
    #: Component and path of duplicate static pod manifests, which the kubelet also reads.
    duplicate_manifests: tuple[tuple[str, str], ...] = ()
    #: Component -> the files that may be its manifest, if the kubelet's directory lacks it. Only read for a restore.
    moved_manifests: Mapping[str, tuple[MovedManifest, ...]] = field(default_factory=dict)

    @property
    def certificate_mismatch(self) -> str:
        """Why others cannot connect: the certificate lacks an IP address that etcd advertises. "" if they can."""
        urls = [url for url in self.flags.get("advertise-client-urls", "").split(",") if url.startswith("https:")]
        advertised = _ip_addresses(address.strip("[]") for url in urls for address in _URL_HOST.findall(url))
        valid = _ip_addresses(self.certificate_names)
        missing = [address for address in advertised if address not in valid]
        if not self.certificate_names or not missing:
            return ""
        return f"etcd's certificate on {self.node} is valid for {', '.join(valid) or 'no address'}, not {missing[0]}"

    @property
    def renewal_hint(self) -> str:
        """The hint for an etcd certificate that has expired or lacks an address."""
        return _ISSUE_AGAIN if self.service else str(suggest.orchestrator("certificates renew"))

    @property
    def address_problem(self) -> str:
        """Why etcd cannot listen: its manifest has an address that the host no longer has. "" if it can."""
        # Source: etcd 3.6, `embed/config.go`: URLs to listen on have an IP address, or `localhost`.
        urls = ",".join(self.flags.get(name, "") for name in ("listen-client-urls", "listen-peer-urls"))
        configured = _ip_addresses(address.strip("[]") for address in _URL_HOST.findall(urls))
        unlisted = set(configured) - _ANYWHERE - set(self.addresses)
        # `ip address` lists only 127.0.0.1, but all of 127.0.0.0/8 is local.
        missing = sorted(address for address in unlisted if not address.startswith("127."))
        if not self.addresses or not missing:
            return ""
        routable = [address for address in self.addresses if not address.startswith(("127.", "::1", "fe80:"))]
        return f"etcd is configured to listen on {', '.join(missing)}, but {self.node} has only {names(routable, 3)}"

    @property
    def has_etcd(self) -> bool:
        """Whether the host has a member, running or stopped."""
        return bool(self.start_method)

    @property
    def is_running(self) -> bool:
        return self.start_method not in ("", "stopped")

    @property
    def member_name(self) -> str:
        return self.flags.get("name", "")

    @property
    def binary_version(self) -> Version | None:
        """The version of the running binary, or else the one in the manifest; None if unknown."""
        return parse(self.version) or (self.manifest.version if self.manifest else None)

    @property
    def initial_cluster(self) -> tuple[tuple[str, str], ...]:
        """Name and peer URL of each member in the manifest: this member, and those that existed when it joined."""
        # Source: kubeadm 1.36 and 1.37, `phases/etcd/local.go`: it writes `--initial-cluster` once, when a member
        # joins.
        text = self.manifest.flag("initial-cluster") if self.manifest else self.flags.get("initial-cluster", "")
        pairs = (member.partition("=") for member in text.split(",") if "=" in member)
        return tuple((name, url) for name, _, url in pairs)

    @property
    def peer_urls(self) -> tuple[str, ...]:
        return tuple(filter(None, self.flags.get("initial-advertise-peer-urls", "").split(",")))

    @property
    def is_static_pod_or_service(self) -> bool:
        """Whether this tool can stop and start the member: it is a static pod or a service."""
        return self.manifest is not None or self.service is not None

    @property
    def data_path(self) -> str:
        """The data directory on the host; "" if it is unknown, or if a static pod's directory does not exist."""
        if self.service:
            return self.service.data_dir
        return self.data_directory.path if self.data_directory else ""

    @property
    def stacked(self) -> bool:
        """Whether the host is a kubeadm control plane node with a stacked etcd."""
        return self.manifest is not None and bool(self.api_server_etcd_urls)

    @property
    def config_source(self) -> str:
        """Where etcd's flags are configured, for messages."""
        return self.service.unit if self.service else "etcd.yaml"

    @property
    def unit_args(self) -> tuple[str, ...]:
        """The units as `COMPONENT=UNIT`, the form that steps accept."""
        return tuple(f"{name}={unit}" for name, unit in self.units.items())

    def install_hint(self, binary: str) -> str:
        """Return the hint for a missing etcdctl or etcdutl."""
        # Source: etcd's release archives contain etcd, etcdctl, and since 3.5 etcdutl.
        binary_dir = self.service.binary_dir if self.service else "/usr/local/bin"
        return f"copy {binary} from etcd-v{self.version or 'VERSION'}-linux-*.tar.gz to {binary_dir} on {self.node}"

    def is_foreign(self, known_cas: Collection[str]) -> bool:
        """Whether the host belongs to a different cluster, judging by its CA. False if either side's is unknown."""
        are_both_known = bool(known_cas and self.ca_sha256)
        return are_both_known and self.ca_sha256 not in known_cas

    @property
    def uses_external_etcd(self) -> bool:
        """Whether the API server uses an etcd on other machines."""
        return (
            bool(self.api_server_etcd_urls)
            and not _LOOPBACK_URL.search(self.api_server_etcd_urls)
            and not self.has_etcd
        )


@dataclass(frozen=True, slots=True)
class Etcd:
    """A cluster's etcd: its members, and the hosts that they run on."""

    cluster: str  # the cluster's name in kubeadm's configuration; "" if unknown
    at: float  # when it was read, in seconds since the epoch
    hosts: Mapping[str, EtcdHost]  # node -> host, for control plane nodes and other nodes with a member
    facts: EtcdFacts
    external: str = ""  # `--etcd-servers` of the API servers, if etcd is on other machines
    queried_from: str = ""  # the control plane node from which an external etcd was queried; "" if none
    unreached: Mapping[str, str] = field(default_factory=dict)  # node -> why its host could not be reached

    def node_of(self, member: Member) -> str:
        """Return the member's node; "" if it is unknown."""
        for name, host in self.hosts.items():
            if set(host.peer_urls) & set(member.peer_urls) or (host.member_name and host.member_name == member.name):
                return name
        return ""

    @property
    def problems(self) -> tuple[str, ...]:
        """All problems of hosts and members, as messages."""
        return (*self._host_problems(), *self._member_problems(self.facts, self.running))

    @property
    def problems_except_strays(self) -> tuple[str, ...]:
        """Like `problems`, but without saying that a member serves a different cluster."""
        health = {url: why for url, why in self.facts.health.items() if url not in self.facts.stray_urls}
        running = [(name, host) for name, host in self.running if not host.is_stray]
        return (*self._host_problems(), *self._member_problems(replace(self.facts, health=health), running))

    def _host_problems(self) -> Iterator[str]:
        expired = []
        for name, host in self.hosts.items():
            if host.address_problem:
                yield f"{host.address_problem}: {OLD_ADDRESS_HINT}"
            if host.certificate_expires and host.certificate_expires <= self.at:
                expired.append(name)
        if expired:
            yield f"etcd's certificates on {', '.join(expired)} have expired: {self.hosts[expired[0]].renewal_hint}"
        # A single member is reached on loopback, so its advertised address does not matter.
        has_several_members = len(self.facts.members or self.hosts) > 1
        for name, host in self.hosts.items():
            if host.certificate_mismatch and has_several_members:
                yield f"{host.certificate_mismatch}: {host.renewal_hint}"
            if host.service and host.is_running and "etcdctl" not in host.tools:
                yield f"{name} has no etcdctl to query its member: {host.install_hint('etcdctl')}"
            if host.stop_drop_ins:
                status = suggest.orchestrator("status")
                yield f"{name}: `cluster stop` or an unfinished run keeps its services stopped; see `{status}`"

    def _member_problems(self, facts: EtcdFacts, running: Iterable[tuple[str, EtcdHost]]) -> Iterator[str]:
        if facts.members:
            yield from members.find_problems(facts)
            return
        # Without a quorum no member lists the others, but each reports its own health.
        for name, host in running:
            yield f"{name}: etcd is running, but: {host.problem or 'it lists no members'}"
        for name, host in self.hosts.items():
            should_have_etcd = not self.external and not host.uses_external_etcd
            if should_have_etcd and not host.has_etcd:
                yield f"{name}: no etcd process or manifest found"

    @property
    def running(self) -> tuple[tuple[str, EtcdHost], ...]:
        return tuple((name, host) for name, host in self.hosts.items() if host.is_running)


def parse_host(node: str, output: str) -> EtcdHost:
    """Parse the output of describe_host.sh. The member counts as stopped unless there is a section `process`."""
    parts = sections(output)
    text = parts.text
    manifests = parse_manifests(parts.get("manifest", ()))
    server = manifests.get("kube-apiserver")
    manifest = manifests.get("etcd")
    units = {section.fields[0]: section.fields[1] for section in parts.get("unit", ())}
    tools = {section.fields[0]: section.fields[1] for section in parts.get("tool", ())}
    server_binary_version = text("release").rpartition(" ")[2]  # the last word of `kube-apiserver --version`
    host = EtcdHost(
        node=node,
        # How etcd is installed
        start_method="stopped" if manifest or "etcd" in units else "",
        version=parse_etcd_version(text("version")),
        flags=_effective_flags(parts, manifest),
        manifest=manifest,
        service=_parse_service(units["etcd"], parts) if "etcd" in units else None,
        tools=tools,
        data_directory=_parse_data_directory(parts["data"][0], text("entries")) if "data" in parts else None,
        # The member's health
        problem="not running",
        # Addresses and certificates
        addresses=tuple(_INTERFACE_ADDRESS.findall(text("addresses"))),
        ca_sha256=text("authority").partition(" ")[0],
        certificate_expires=of_certificate(text("certificate").encode()),
        certificate_names=_certificate_names(text("certificate")),
        # The API server on this host
        api_server_etcd_urls=text("servers"),
        api_server_version=server.version if server else parse(server_binary_version),
        etcd_prefix=text("prefix"),
        trial=trial_in_manifests(manifests.values()),
        # How the control plane components are started
        units=units,
        stop_drop_ins=tuple(file for section in parts.get("unit", ()) for file in section.text.split()),
        unmanaged_components=tuple(section.fields[0] for section in parts.get("loose", ())),
        duplicate_manifests=tuple((section.fields[0], section.fields[1]) for section in parts.get("copy", ())),
        moved_manifests={section.fields[0]: _moved_manifests(section) for section in parts.get("absent", ())},
    )
    if "process" not in parts:
        return host
    return _with_process_facts(host, parts)


def _effective_flags(parts: Sections, manifest: Manifest | None) -> dict[str, str]:
    """Return the flags of the running process, or else those of the manifest, or else those of the service."""
    if manifest and "process" not in parts:
        return dict(manifest.flags)
    lines = parts.text("process") or parts.text("configured")
    return dict(line.split("=", 1) for line in lines.splitlines() if "=" in line)


def _with_process_facts(host: EtcdHost, parts: Sections) -> EtcdHost:
    """Add what only a running member reports: its status, health and metrics."""
    text = parts.text
    problem, took_s = _parse_health(text("health"))
    metrics = {name: float(value) for name, value in _METRIC.findall(text("metrics"))}
    statuses = members.parse_status(text("status")) if text("status") else ()
    statuses = members.with_quota(statuses, members.quota_of(host.flags.get("quota-backend-bytes", "")))
    stamp = text("defragmented")
    return replace(
        host,
        start_method=_start_method(text("cgroup"), host.manifest),
        status=statuses[0] if statuses else None,
        problem=problem,
        health_check_s=took_s,
        sync_s=_mean(metrics, "etcd_disk_wal_fsync_duration_seconds"),
        commit_s=_mean(metrics, "etcd_disk_backend_commit_duration_seconds"),
        slow_disk=why_disk_is_slow(text("metrics")),
        defragmented_at=float(stamp) if stamp.isdigit() else None,
        defrag_count=int(metrics.get("etcd_disk_backend_defrag_duration_seconds_count", 0)),
    )


def parse_etcd_version(output: str) -> str:
    """Return the version in the output of `etcd --version`; "" if there is none."""
    match = _VERSION.search(output)
    return match[1] if match else ""


def _certificate_names(pem: str) -> tuple[str, ...]:
    """Return the subject alternative names of a certificate; none if it cannot be parsed."""
    certificates = load_certificates(pem.encode())
    if not certificates:
        return ()
    try:
        names = certificates[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except ValueError, x509.ExtensionNotFound:
        return ()
    return tuple(str(name.value) for name in names)


def _ip_addresses(hosts: Iterable[str]) -> list[str]:
    """Return the IP addresses among these hosts, each in its shortest form."""
    addresses = []
    for host in hosts:
        with contextlib.suppress(ValueError):
            addresses.append(str(ipaddress.ip_address(host)))
    return addresses


def manifests_to_put_back(host: EtcdHost) -> tuple[MovedManifest, ...]:
    """Return the manifests that were moved away by hand, except those with several different copies."""
    return tuple(candidates[0] for candidates in host.moved_manifests.values() if len(candidates) == 1)


def moved_manifest_findings(host: EtcdHost) -> Iterator[Finding]:
    """Check that no manifest that was moved away by hand is ambiguous, or needed and not found."""
    for component, candidates in host.moved_manifests.items():
        paths = [manifest.path for manifest in candidates]
        problem = f"{component}.yaml is missing from {STATIC_POD_DIRECTORY}"
        target = f"{STATIC_POD_DIRECTORY}/{component}.yaml"
        if not paths and component in ("kube-apiserver", "etcd"):
            yield MISSING_MANIFEST.finding(
                host.node,
                f"{problem}, and the restore needs it to start {component} again",
                remedy=f"move it back to {target}, then repeat this command: the restore stops {component} itself\n"
                f"to find it, on {host.node}: find / -xdev -name '*{component}*.y*ml*'",
            )
        if len(paths) > 1:
            moves = (f"  mv {path} {target}" for path in paths)
            yield MISSING_MANIFEST.finding(
                host.node,
                f"{problem}, and there are {len(paths)} different copies of it",
                remedy="\n".join((f"on {host.node}, move the current one back, then repeat this command:", *moves)),
            )


def _moved_manifests(section: Section) -> tuple[MovedManifest, ...]:
    """Parse the lines `SHA256 PATH`."""
    return tuple(MovedManifest(section.fields[0], *line.split()) for line in section.text.splitlines())


def foreign_data_findings(host: EtcdHost) -> Iterator[Finding]:
    """Check that the data directory, which a run is going to move, contains nothing other than etcd's data."""
    if host.data_directory and (entries := host.data_directory.foreign_entries):
        yield FOREIGN_DATA.finding(
            host.node,
            f"{host.data_directory.path} does not look like etcd's data directory: it contains "
            f"{names(entries, 3)}, but no member directory",
            f"correct the data directory in {host.config_source} on {host.node}, or move these files out of it",
        )


def service_findings(host: EtcdHost) -> Iterator[Finding]:
    """Check that the host's services can be stopped, and would start with new data."""
    node = host.node
    service = host.service
    if host.stop_drop_ins:  # normally refused earlier, unless ORCHESTRATOR_IGNORE_STATES is set
        yield SERVICE_SETTINGS.finding(
            node,
            "systemd drop-ins from another run would prevent its services from starting",
            f"on {node}: rm {' '.join(host.stop_drop_ins)}; systemctl daemon-reload",
        )
    if service is None:
        return
    if service.forces_new_cluster:
        yield SERVICE_SETTINGS.finding(
            node,
            f"{service.unit} sets force-new-cluster, so the member would start its own cluster",
            f"remove that setting on {node}; to find it: systemctl cat {service.unit}",
        )
    if service.missing_files:
        yield SERVICE_SETTINGS.finding(
            node,
            f"missing on {node}: {', '.join(service.missing_files)}",
            f"{service.unit} needs them: copy them from a backup, or issue them again with etcd's CA",
        )
    flag_files = (value for name, value in host.flags.items() if name.endswith("-file"))
    for path in (*service.files, f"{service.binary_dir}/etcd", *flag_files):
        if path.startswith(f"{service.data_dir.rstrip('/')}/"):
            yield SERVICE_SETTINGS.finding(
                node,
                f"{path} is in etcd's data directory, which will be moved aside",
                f"move it out of {service.data_dir}, and update the path in {service.unit}",
            )


def _parse_service(unit: str, parts: Sections) -> EtcdService:
    return EtcdService(
        unit,
        data_dir=" ".join(parts["directory"][0].fields),
        binary_dir=" ".join(parts["home"][0].fields),
        files=tuple(filter(None, parts.text("needs").splitlines())),
        missing_files=tuple(dict.fromkeys(" ".join(section.fields) for section in parts.get("lacks", ()))),
        forces_new_cluster="forced" in parts,
        wrapped="wrapped" in parts,
    )


def parse_hash(output: str) -> MemberHash | None:
    text = "".join(section.text for section in sections(output).get("hash", ()))
    hashes = members.parse_hashes(text) if text.strip() else ()
    return hashes[0] if hashes else None


def _start_method(cgroup: str, manifest: Manifest | None) -> str:
    """Return how the process was started. Source: cgroups(7): the path of a control group names the unit or the pod."""
    if "kubepods" in cgroup or "kubelet" in cgroup:
        return "static pod"
    if ".service" in cgroup and manifest is None:
        return "service"
    return "static pod" if manifest else "process"


def _parse_health(text: str) -> tuple[str, float | None]:
    """Return the member's problem ("" if it is healthy), and how many seconds the health check took."""
    if not text:
        return "not responding", None
    problem = next(iter(members.parse_health(text).values()), "not responding")
    match = re.search(r'"took":"([0-9.]+)(µs|ms|s)"', text)
    took_s = float(match[1]) * _SECONDS_PER_UNIT[match[2]] if match else None
    return problem, took_s


def _mean(metrics: Mapping[str, float], name: str) -> float | None:
    count = metrics.get(f"{name}_count", 0.0)
    return metrics.get(f"{name}_sum", 0.0) / count if count else None


def _parse_data_directory(section: Section, entries: str) -> DataDirectory | None:
    """Parse the lines `uid gid mode`, `yes` for a mount point, a line of df, and the disk usage."""
    lines = section.text.splitlines()
    if len(lines) < 4:
        return None
    stat_line, is_mount_point, df_line, used_bytes = lines[:4]
    uid, gid, mode = stat_line.split()[:3]
    _, size, _, free, _, mount = df_line.split(None, 5)
    return DataDirectory(
        path=" ".join(section.fields),
        owner=f"{uid}:{gid}",
        mode=mode,
        is_mount_point=is_mount_point == "yes",
        disk=Disk(mount, int(size), int(free)),
        size_bytes=int(used_bytes),
        entries=tuple(entries.splitlines()),
    )
