"""Find the static pods and files that the operator ("the site") has added to kubeadm's, such as kube-vip. Pure.

`node add` copies them, `node remove` deletes them, and `certificates` restarts the pods that read a certificate.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from orchestrator.cluster.facts.kubeadm import BACKUPS, STATIC_PODS
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.errors import FactUnreadable
from orchestrator.messages import suggest
from orchestrator.shell import script

#: The arguments are paths on the host.
PATHS = define("site-paths", script(__file__, "describe_paths.sh"), 60.0)

KUBERNETES_DIRECTORY = "/etc/kubernetes"
ENCRYPTION_FLAG = "encryption-provider-config"
#: What kubeadm writes on each node. Source: its documentation, "Implementation details".
_KUBECONFIG = re.compile(r"/etc/kubernetes/(admin|super-admin|(bootstrap-)?kubelet|controller-manager|scheduler)\.conf")
_KUBEADM_DIRECTORIES = (f"{KUBERNETES_DIRECTORY}/manifests", BACKUPS)
#: kubeadm's certificates and keys, relative to the certificate directory.
_CERTIFICATE = re.compile(
    r"(ca|ca-signer|sa|apiserver(-kubelet-client|-etcd-client)?|front-proxy-(ca|client)"
    r"|etcd/(ca|server|peer|healthcheck-client))\.(crt|key|pub)"
)
#: Never copied: each host has its own.
#: Source: kubeadm, `phases/controlplane/volumes.go`, for the directories with CAs.
_SYSTEM_DIRECTORIES = (
    "/etc/ssl",
    "/etc/pki",
    "/etc/ca-certificates",
    "/usr",
    "/proc",
    "/sys",
    "/dev",
    "/run",
    "/var/run",
)
_HOST_FILES = ("/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/localtime", "/etc/machine-id", "/etc/passwd")
#: The flags of kubeadm's components whose value is a file that they read: `*file` and `*config`, except `log-file`.
_FILE_FLAG = re.compile(r"(?!log-file$).*(file|config)")
#: An absolute path at the start of a text, or after whitespace, `=`, a comma or a quote.
_PATH = re.compile(r"(?:^|(?<=[\s=,\"']))/[^\s=,\"']+")


@dataclass(frozen=True, slots=True)
class SiteInventory:
    """What a control plane node has besides what kubeadm writes. All paths are on the host."""

    pods: tuple[Manifest, ...] = ()
    #: Files and directories that configure the control plane, such as the encryption keys and the audit policy.
    config_paths: tuple[str, ...] = ()
    pod_mount_paths: tuple[str, ...] = ()  # what the site's pods mount from elsewhere in /etc
    directories: tuple[str, ...] = ()  # other mounts of kubeadm's components, such as the audit log's directory
    encryption_config_path: str = ""  # the file with the keys for encryption at rest


def take_inventory(manifests: Sequence[Manifest], pki: str) -> SiteInventory:
    """Return what is the site's own among a host's manifests. `pki` is kubeadm's certificate directory."""
    pods = site_pods(manifests)
    config_paths: set[str] = set()
    directories: set[str] = set()
    pod_mount_paths: set[str] = set()
    encryption = ""
    kubeadm_manifests = [each for each in manifests if each.name in STATIC_PODS and each.path.endswith(".yaml")]
    for manifest in kubeadm_manifests:
        flag_paths = (manifest.host_path(value) for flag, value in manifest.flags if _FILE_FLAG.fullmatch(flag))
        encryption = encryption or manifest.host_path(manifest.flag(ENCRYPTION_FLAG))
        config_paths.update(path for path in flag_paths if path)
        for path in manifest.host_volumes.values():
            if is_below(path, "/etc"):
                config_paths.add(path)
            elif manifest.name != "etcd":  # its data directory is kubeadm's concern
                directories.add(path)
    pod_mounts = [path for pod in pods for path in pod.host_volumes.values()]
    for path in pod_mounts:
        if is_below(path, KUBERNETES_DIRECTORY):
            config_paths.add(path)
        elif is_below(path, "/etc"):
            pod_mount_paths.add(path)

    return SiteInventory(
        pods=pods,
        config_paths=_site_paths(config_paths, pki),
        pod_mount_paths=_site_paths(pod_mount_paths, pki),
        directories=_site_paths(directories - config_paths, pki),
        encryption_config_path=encryption,
    )


def _site_paths(paths: Iterable[str], pki: str) -> tuple[str, ...]:
    """Leave out the paths of kubeadm and of the system, and those whose directory is already listed."""
    site_paths = {path for path in map(posixpath.normpath, paths) if _is_site_path(path, pki)}
    return tuple(sorted(path for path in site_paths if posixpath.dirname(path) not in site_paths))


def site_pods(manifests: Iterable[Manifest]) -> tuple[Manifest, ...]:
    """Return the static pods that are not kubeadm's. A stray copy of one of kubeadm's manifests is not the site's."""
    return tuple(each for each in manifests if each.pod_name and not is_kubeadm_pod(each))


def is_kubeadm_pod(manifest: Manifest) -> bool:
    """Return whether a file defines etcd or a control plane component, under any file name."""
    return manifest.pod_name in STATIC_PODS or manifest.name in STATIC_PODS


def _is_site_path(path: str, pki: str) -> bool:
    contains_etc_kubernetes = is_below(KUBERNETES_DIRECTORY, directory=path)
    if contains_etc_kubernetes or _KUBECONFIG.fullmatch(path):
        return False
    if is_below(path, pki):
        relative = path.removeprefix(pki).lstrip("/")
        is_kubeadm_directory = relative in ("", "etcd")
        return not is_kubeadm_directory and not _CERTIFICATE.fullmatch(relative)
    return not any(is_below(path, other) for other in (*_KUBEADM_DIRECTORIES, *_SYSTEM_DIRECTORIES, *_HOST_FILES))


def is_below(path: str, directory: str) -> bool:
    """Return whether `path` is `directory` itself, or is inside it."""
    return f"{path.rstrip('/')}/".startswith(f"{directory.rstrip('/')}/")


def paths_in(manifest: Manifest) -> tuple[str, ...]:
    """Return every absolute path that a manifest mentions, and the host path behind each one that is mounted."""
    paths = []
    for text in _strings_in(manifest.spec):
        mentioned = [path for path in _PATH.findall(text) if not path.startswith("//")]  # `//` is part of a URL
        for path in mentioned:
            paths += [path, manifest.host_path(path)]
    return tuple(dict.fromkeys(path for path in paths if path))


def _strings_in(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        yield from _strings_in(list(value.values()))
    elif isinstance(value, list):
        for item in value:
            yield from _strings_in(item)


def certificate_readers(manifests: Iterable[Manifest], pki: str) -> tuple[Manifest, ...]:
    """Return the site's pods that use one of kubeadm's kubeconfigs or certificates, as kube-vip does."""

    def is_credential(path: str) -> bool:
        in_pki = is_below(path, pki) or is_below(path, f"{KUBERNETES_DIRECTORY}/pki")
        is_whole_directory = path.rstrip("/") == KUBERNETES_DIRECTORY
        is_kubeconfig = is_below(path, KUBERNETES_DIRECTORY) and path.endswith(".conf")
        return in_pki or is_whole_directory or is_kubeconfig

    return tuple(pod for pod in site_pods(manifests) if any(map(is_credential, paths_in(pod))))


@dataclass(frozen=True, slots=True)
class Listing:
    """What exists at some paths of a host."""

    existing: tuple[str, ...]
    checksums: Mapping[str, str]  # each small file at or below these paths -> its SHA-256
    entries: Mapping[str, tuple[str, ...]]  # each of these paths that is a directory -> the first names in it
    #: The files in `checksums` that are on a network file system, or behind a link that leaves /etc/kubernetes.
    shared: frozenset[str] = frozenset()


def parse_paths(host: str, answer: str) -> Listing:
    """Parse the answer to `PATHS`."""
    parts = sections(answer)
    if "end" not in parts:
        raise FactUnreadable(f"{host}: the output is incomplete", remedy=suggest.orchestrator("hosts check", host))
    checksums = {}
    for section in parts.get("path", ()):
        for line in section.text.splitlines():
            checksum, _, path = line.partition("  ")  # the output of sha256sum
            checksums[path] = checksum
    entries = {}
    for section in parts.get("directory", ()):
        entries[" ".join(section.fields)] = tuple(map(posixpath.basename, section.text.splitlines()))
    return Listing(
        existing=tuple(" ".join(section.fields) for section in parts.get("path", ())),
        checksums=checksums,
        entries=entries,
        shared=frozenset(path for section in parts.get("shared", ()) for path in section.text.splitlines()),
    )


def replace_address(text: str, old_address: str, new_address: str) -> str:
    """Return the text of a manifest with a node's own IP address replaced."""
    if not old_address:
        return text
    # Match only the complete address: 10.0.0.1 must not match in 10.0.0.12.
    is_ipv6 = ":" in old_address
    ending = r"(?![\w:])" if is_ipv6 else r"(?!\w|\.\d)"
    return re.sub(rf"(?<![\w.]){re.escape(old_address)}{ending}", new_address, text)


class ManifestCopy(NamedTuple):
    """A static pod's manifest for a new node."""

    text: str  # "" if it cannot be copied
    problem: str  # why it cannot be copied


def manifest_for_new_node(peers: Mapping[str, tuple[str, Manifest | None]], address: str) -> ManifestCopy:
    """Return the manifest of a static pod for a new node with this address; or "", and why it cannot be copied.

    `peers` has the address of each control plane node, and its manifest of that pod.
    """
    pods = {node: pod for node, (_, pod) in peers.items() if pod}
    if len(pods) < len(peers):
        return ManifestCopy(text="", problem=f"it only runs on {', '.join(pods)}")
    first = next(iter(pods.values()))
    if "keepalived" in first.image:
        return ManifestCopy(text="", problem="each keepalived needs its own priority and peers")
    if any(_mentions_node(pod.text, node) for node, pod in pods.items()):
        return ManifestCopy(text="", problem="it contains the name of its node")
    # Source: kube-vip/kube-vip#684: the first node often has super-admin.conf in its manifest. No other has that file.
    normalized = {node: pod.text.replace("/super-admin.conf", "/admin.conf") for node, pod in pods.items()}
    address_of = {node: peer_address for node, (peer_address, _) in peers.items()}
    adapted = [replace_address(text, address_of[node], address) for node, text in normalized.items()]
    if _are_same_manifest(adapted):  # they only differ in each node's own address
        return ManifestCopy(text=adapted[0], problem="")
    unadapted = list(normalized.values())
    if _are_same_manifest(unadapted):  # they all contain the same addresses
        return ManifestCopy(text=unadapted[0], problem="")
    return ManifestCopy(text="", problem="it differs between the control plane nodes")


def _mentions_node(text: str, node: str) -> bool:
    """Return whether the node's name appears on its own, not inside a longer name or after a slash."""
    return bool(re.search(rf"(?<![\w/-]){re.escape(node)}(?![\w-])", text))


def _are_same_manifest(texts: Sequence[str]) -> bool:
    """Compare the parsed YAML, so that formatting and comments do not matter."""
    first_document = Manifest(path="", text=texts[0]).document
    return all(Manifest(path="", text=text).document == first_document for text in texts)
