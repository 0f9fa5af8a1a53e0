"""The facts of a host, parsed from the answers of `cluster.facts.queries`. Pure.

An answer consists of named sections. A section's `fields` are the words after its name, such as a path or an exit code.
"Plain binaries" were installed as files, without a package manager.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from orchestrator.cluster.facts import kubeadm, packages
from orchestrator.cluster.facts.kubeadm import Certificate
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.manifest import Manifest, parse_manifests
from orchestrator.cluster.facts.packages import Package, RepositoryFile
from orchestrator.cluster.facts.pod_logs import crashes, unreadable_objects
from orchestrator.cluster.facts.sections import Section, Sections, sections
from orchestrator.errors import FactUnreadable
from orchestrator.kube.versions import Version, parse
from orchestrator.messages.text import names

_URL_HOST = re.compile(r"https://\[?([^]/]+?)\]?(?::\d+)?(?:/|$)")
_SOME_VERSION = re.compile(r"v?(\d+\.\d+\.\d+\S*)")
#: Source: kubectl prints a 403 as `(Forbidden)`, curl as `error: 403`.
_FORBIDDEN = re.compile(r"\(Forbidden\)|error: 403")


@dataclass(frozen=True, slots=True)
class Disk:
    """The file system of a directory."""

    mount: str  # the mount point
    size_bytes: int
    free_bytes: int


@dataclass(frozen=True, slots=True)
class HostFacts:
    """One host. A fact is empty if the host does not have it, or was not asked for it."""

    node: str
    boot_id: str = ""
    os: str = ""  # the name in /etc/os-release
    architecture: str = "amd64"  # as Go names it
    install_method: str = "apt"  # where the Kubernetes binaries come from: `apt`, `dnf` or `files`
    kubeadm: Version | None = None  # the version of the installed binary
    kubelet: Version | None = None  # the version of the installed binary
    running_kubelet_version: Version | None = None
    kubelet_binary_replaced: bool = False  # the file of the running kubelet was replaced since it started
    kubelet_args: tuple[str, ...] = ()  # the arguments of the running kubelet
    packages: Mapping[str, Package] = field(default_factory=dict)  # the Kubernetes packages, or its plain binaries
    half_installed_packages: str = ""  # the packages that dpkg did not finish installing, as dpkg reports them
    repository_files: tuple[RepositoryFile, ...] = ()  # the files that configure Kubernetes repositories
    spare_binaries: frozenset[tuple[str, ...]] = frozenset()  # (name, version) of kept copies of plain binaries
    read_only_binaries: tuple[str, ...] = ()  # paths of plain binaries that cannot be replaced
    manifests: Mapping[str, Manifest] = field(default_factory=dict)  # the manifests of static pods by name
    #: The processes of static pods: name -> version, None if unknown.
    components: Mapping[str, Version | None] = field(default_factory=dict)
    services: frozenset[str] = frozenset()  # components that were installed manually, and run outside a pod
    #: Other files next to the manifests that the kubelet reads, mostly copies of manifests.
    stray_manifests: tuple[str, ...] = ()
    #: Binary -> path of another installation that is used instead of the package's.
    shadowing_binaries: Mapping[str, str] = field(default_factory=dict)
    #: Node -> its Cluster API Machine, as a control plane node sees them.
    capi_machines: Mapping[str, str] = field(default_factory=dict)
    disks: Mapping[str, Disk] = field(default_factory=dict)  # the file systems by directory
    sizes_bytes: Mapping[str, int] = field(default_factory=dict)  # directory -> size
    swap: bool = False
    selinux: bool = False  # SELinux is enabled, even if it is permissive
    cgroup: str = ""  # `v1` or `v2`
    containerd_package: str = ""  # the package of the running containerd; "" if it was installed without one
    files: Mapping[str, str] = field(default_factory=dict)  # path -> contents of the files that `examine.sh` lists
    images: frozenset[str] = frozenset()  # the images in the container runtime's store
    certificates: tuple[Certificate, ...] = ()
    certificates_error: str = ""  # the error if the certificates could not be read
    kube_proxy_version: Version | None = None  # the version of the running kube-proxy
    api_server_url: str = ""  # the URL of the API server that the kubelet uses
    missing_binaries: frozenset[str] = frozenset()  # of those that `examine.sh` lists
    layout: HostLayout = field(default_factory=HostLayout)  # only an upgrade's survey fills this in

    @property
    def control_plane(self) -> bool:
        """The host has an API server, or its manifest."""
        return "kube-apiserver" in self.manifests or "kube-apiserver" in self.components

    @property
    def uses_own_api_server(self) -> bool:
        """The kubelet uses the API server of its own host."""
        # Source: kubeadm's feature ControlPlaneKubeletLocalMode, on since 1.33. Before, kubelets used the cluster's
        # endpoint.
        manifest = self.manifests.get("kube-apiserver")
        host = _URL_HOST.match(self.api_server_url)
        return manifest is not None and host is not None and host[1] == manifest.flag("advertise-address")

    @property
    def installed_version(self) -> Version | None:
        """The version of the running kubelet, if all installed packages of Kubernetes have this version."""
        fully_installed = not self.kubelet_binary_replaced and all(p.fully_installed for p in self.packages.values())
        running = self.running_kubelet_version
        package_versions = {
            _without_vendor(p.version) for p in self.packages.values() if p.name in packages.KUBERNETES_BINARIES
        }
        all_match_kubelet = package_versions == {running}
        return running if fully_installed and all_match_kubelet else None

    @property
    def api_server_version(self) -> Version | None:
        """The version of the API server: the older one of its manifest and its process."""
        manifest = self.manifests.get("kube-apiserver")
        versions = [manifest.version if manifest else None, self.components.get("kube-apiserver")]
        return min((v for v in versions if v), default=None)


def parse_host(node: str, answer: str) -> HostFacts:
    """Parse the answer of `queries.HOST_VERSIONS` or `queries.EXAMINE`."""
    parts = sections(answer)
    text = partial(_joined_text, parts)
    running_kubelets = parts.get("running", [])
    # The kernel appends `(deleted)` to the target of /proc/PID/exe.
    kubelet_binary_replaced = any("(deleted)" in section.fields for section in running_kubelets)
    _program, *kubelet_args = text("arguments").split("\n")
    certificates, certificates_error = kubeadm.parse_certificates(parts.get("certificate", ()))
    return HostFacts(
        node,
        # Binaries and packages
        install_method=_install_method(parts),
        kubeadm=_version(text("kubeadm")),
        kubelet=_version(text("kubelet")),
        packages=packages.parse_installed(text("installed")),
        half_installed_packages=text("half-installed"),
        repository_files=packages.parse_sources(parts),
        spare_binaries=frozenset(section.fields for section in parts.get("spare", ())),
        read_only_binaries=_paths(parts, "readonly"),
        shadowing_binaries=_pairs(section.fields for section in parts.get("shadowing", ())),
        missing_binaries=frozenset(_texts_by_subject(parts, "missing-binary")),
        # Processes
        running_kubelet_version=_version(running_kubelets[0].text) if running_kubelets else None,
        kubelet_binary_replaced=kubelet_binary_replaced,
        kubelet_args=tuple(kubelet_args),
        components={name: _version(output) for name, output in _texts_by_subject(parts, "component").items()},
        services=frozenset(_texts_by_subject(parts, "service")),
        kube_proxy_version=_version(text("proxy")),
        # The operating system
        boot_id=text("boot"),
        os=text("os").split("\n")[0],
        architecture=go_architecture(text("architecture")),
        disks=_disks(node, parts.get("disk", ())),
        sizes_bytes=_directory_sizes(node, text("sizes")),
        swap=bool(text("swap")),
        selinux=bool(text("selinux")),
        cgroup=cgroup_version(text("cgroup")),
        containerd_package=text("containerd-package"),
        images=frozenset(text("images").split()),
        # Configuration
        manifests=parse_manifests(parts.get("manifest", ())),
        stray_manifests=_paths(parts, "stray"),
        files=_texts_by_subject(parts, "file"),
        api_server_url=text("server"),
        capi_machines=_pairs(line.split() for line in text("machines").splitlines()),
        certificates=certificates,
        certificates_error=certificates_error,
    )


def _joined_text(parts: Sections, name: str) -> str:
    """Return the text of all sections with this name."""
    return "\n".join(section.text for section in parts.get(name, ())).strip()


def _texts_by_subject(parts: Sections, name: str) -> dict[str, str]:
    """Return the text of each section `@@NAME SUBJECT`."""
    return {section.fields[0]: section.text for section in parts.get(name, ())}


def _paths(parts: Sections, name: str) -> tuple[str, ...]:
    """Return the path of each section `@@NAME PATH`. It may contain spaces."""
    return tuple(" ".join(section.fields) for section in parts.get(name, ()))


def _pairs(rows: Iterable[Sequence[str]]) -> dict[str, str]:
    """Return the rows `KEY VALUE` as a mapping, and skip all others."""
    return {row[0]: row[1] for row in rows if len(row) == 2}


def _install_method(parts: Sections) -> str:
    return parts["install-method"][0].fields[0] if "install-method" in parts else "apt"


def _directory_sizes(node: str, du_output: str) -> dict[str, int]:
    rows = [line.split("\t", 1) for line in du_output.splitlines() if "\t" in line]
    return {path: int(_number(node, "du", size)) for size, path in rows}


def go_architecture(machine: str) -> str:
    """Return Go's name for what `uname -m` prints."""
    return {"": "amd64", "x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)


def cgroup_version(filesystem: str) -> str:
    """Return the version of control groups by the type of the file system at `/sys/fs/cgroup`; "" if not known."""
    version = "v2" if filesystem == "cgroup2fs" else "v1"
    return version if filesystem else ""


def parse_clock(node: str, answer: str, between: tuple[float, float]) -> float:
    """Return how many seconds the host's clock is ahead of this machine's; negative if it is behind.

    `between` is this machine's clock before the query and after the answer. The result is 0 for a time in between.
    """
    host_time = _number(node, "date", sections(answer).text("clock"))
    before, after = between
    closest_local_time = min(max(host_time, before), after)
    return host_time - closest_local_time


def parse_api(answer: str) -> tuple[str, Version | None]:
    """Parse the answer of `queries.API`: the error of the host's own API server ("" if healthy), and its version."""
    parts = sections(answer)
    causes = [*crashes(parts), *unreadable_objects(parts)]
    if failing := parts.text("failing").split():
        return "; ".join([f"not ready (failing: {names(failing, 3)})", *causes]), None
    if causes:
        return "; ".join(causes), None
    if broken := parts.get("broken"):
        request = broken[0].fields[0]
        error = broken[0].text.strip()
        # Source: role `system:public-info-viewer` lets everyone read /readyz, once the server has loaded it.
        if request == "readyz" and _FORBIDDEN.search(error):
            return "still starting (RBAC rules are not loaded yet)", None
        return f"{request}: {error or 'no response'}", None
    version = parts.get("version", [])
    match = re.search(r'"gitVersion":\s*"([^"]+)"', version[0].text) if version else None
    return ("", parse(match[1])) if match else ("no response to /version", None)


def parse_endpoint(answer: str) -> str:
    """Return the error of the cluster's endpoint in the answer of `queries.ENDPOINT`, or ""."""
    broken = sections(answer).get("broken")
    return f"{' '.join(broken[0].fields)}: {broken[0].text.strip() or 'no response'}" if broken else ""


def parse_outdated_static_pods(answer: str, *, mirrors_may_lag: bool = False) -> tuple[str, ...]:
    """Return the components in the answer of `queries.STATIC_PODS` that still run as an earlier pod.

    The kubelet and the API each list the hashes of the pods that should run. A running pod is outdated if either list
    lacks its hash. An empty list is ignored.
    The API's list comes from the mirror pods. With `mirrors_may_lag`, it is only used if the kubelet did not respond.
    """
    parts = sections(answer)
    kubelet_hashes = parts.text("wanted").split()
    ignores_mirrors = mirrors_may_lag and bool(kubelet_hashes)
    mirror_hashes = [] if ignores_mirrors else parts.text("mirror").split()
    outdated = []
    for section in parts.get("pod", ()):
        pod_hash = section.text.strip()
        unknown_to_kubelet = bool(kubelet_hashes) and pod_hash not in kubelet_hashes
        unknown_to_api = bool(mirror_hashes) and pod_hash not in mirror_hashes
        if pod_hash and (unknown_to_kubelet or unknown_to_api):
            outdated.append(section.fields[0])
    return tuple(outdated)


def parse_running_commands(answer: str) -> tuple[str, ...]:
    """Describe the commands that are still running on a host: kubeadm, and those that steps started (`PLAN/STEP`).

    `answer` is from `queries.KUBEADM_BACKUPS`, which lists them in addition to the backups.
    """
    return tuple(f"{section.fields[0]} (process {section.fields[1]})" for section in sections(answer).get("work", ()))


def parse_watches(answer: str) -> int | None:
    """Return the number of watches in the answer of `queries.WATCHES`; None if it is missing or 0."""
    text = sections(answer).text("watches")
    is_number = re.fullmatch(r"\d+(\.\d+)?(e\+?\d+)?", text)  # awk prints large sums with an exponent
    return int(float(text)) if is_number and float(text) != 0 else None


def parse_connections(answer: str) -> dict[tuple[str, int], str]:
    """Return address and port -> the error of the connection, or "", in the answer of `queries.CONNECT`."""
    tried = sections(answer).get("connection", ())
    return {(section.fields[0], int(section.fields[1])): section.text.strip() for section in tried}


def _version(text: str) -> Version | None:
    """Return the first version in the output of a binary's `--version`."""
    match = _SOME_VERSION.search(text)
    return parse(match[1]) if match else None


def _without_vendor(version: Version | None) -> Version | None:
    """Drop the suffix after the version number."""
    return replace(version, vendor="") if version else None


def _number(node: str, what: str, text: str) -> float:
    try:
        return float(text)
    except ValueError as err:
        raise FactUnreadable(f"{node}: {what} printed {text[:80]!r}", remedy=f"run {what} manually on {node}") from err


def _disks(node: str, parts: Sequence[Section]) -> Mapping[str, Disk]:
    disks: dict[str, Disk] = {}
    for section in parts:
        fields = section.text.split(None, 5)
        if len(fields) != 6:
            raise FactUnreadable(f"{node}: df printed {section.text[:80]!r}", remedy=f"run df manually on {node}")
        _device, size, _used, free, _percent, mount = fields
        disks[section.fields[0]] = Disk(
            mount.strip(), size_bytes=int(_number(node, "df", size)), free_bytes=int(_number(node, "df", free))
        )
    return disks
