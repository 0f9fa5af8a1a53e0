"""The site's own static pods and files, from the parsed manifests of a host. Pure.

`node add` copies them, `node remove` deletes them, and `certificates` restarts the pods that read a certificate.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.cluster.facts.kubeadm import BACKUPS, STATIC
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.errors import FactUnreadable
from orchestrator.shell import script

#: The arguments are paths on the host.
PATHS = define("site-paths", script(__file__, "describe_paths.sh"), 60.0)

KUBERNETES = "/etc/kubernetes"
ENCRYPTION_FLAG = "encryption-provider-config"
#: What kubeadm writes on each node. Source: its documentation, "Implementation details".
_KUBECONFIG = re.compile(r"/etc/kubernetes/(admin|super-admin|(bootstrap-)?kubelet|controller-manager|scheduler)\.conf")
_KUBEADM_DIRECTORIES = (f"{KUBERNETES}/manifests", BACKUPS)
_CERTIFICATE = re.compile(
    r"(ca|ca-signer|sa|apiserver(-kubelet-client|-etcd-client)?|front-proxy-(ca|client)"
    r"|etcd/(ca|server|peer|healthcheck-client))\.(crt|key|pub)|etcd|"
)
#: Each host has its own. Source: kubeadm, `phases/controlplane/volumes.go`, for the directories with CAs.
_OF_THE_SYSTEM = ("/etc/ssl", "/etc/pki", "/etc/ca-certificates", "/usr", "/proc", "/sys", "/dev", "/run", "/var/run")
_OF_THE_HOST = ("/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/localtime", "/etc/machine-id", "/etc/passwd")
#: The flags of kubeadm's components whose value is a file that they read.
_FILE_FLAG = re.compile(r"(?!log-file$).*(file|config)")
_PATH = re.compile(r"(?:^|(?<=[\s=,\"']))/[^\s=,\"']+")


@dataclass(frozen=True, slots=True)
class SiteInventory:
    """What a control plane node has besides what kubeadm writes. All paths are on the host."""

    pods: tuple[Manifest, ...] = ()
    #: Files and directories that configure the control plane, such as the encryption keys and the audit policy.
    settings: tuple[str, ...] = ()
    pod_settings: tuple[str, ...] = ()  # what the site's pods mount from elsewhere in /etc
    directories: tuple[str, ...] = ()  # other mounts of kubeadm's components, such as the audit log's directory
    encryption: str = ""  # the file with the keys for encryption at rest


def take_inventory(manifests: Sequence[Manifest], pki: str) -> SiteInventory:
    """Return what is the site's own among a host's manifests. `pki` is kubeadm's certificate directory."""
    pods = site_pods(manifests)
    settings: set[str] = set()
    directories: set[str] = set()
    pod_settings: set[str] = set()
    encryption = ""
    for manifest in (each for each in manifests if each.name in STATIC and each.path.endswith(".yaml")):
        named = (manifest.host_path(value) for flag, value in manifest.flags if _FILE_FLAG.fullmatch(flag))
        encryption = encryption or manifest.host_path(manifest.flag(ENCRYPTION_FLAG))
        settings.update(path for path in named if path)
        for path in manifest.host_volumes.values():
            if is_below(path, "/etc"):
                settings.add(path)
            elif manifest.name != "etcd":  # its data directory is kubeadm's concern
                directories.add(path)
    for path in (path for pod in pods for path in pod.host_volumes.values()):
        if is_below(path, KUBERNETES):
            settings.add(path)
        elif is_below(path, "/etc"):
            pod_settings.add(path)

    def own(paths: Iterable[str]) -> tuple[str, ...]:
        kept = {path for path in map(posixpath.normpath, paths) if _is_the_sites(path, pki)}
        return tuple(sorted(path for path in kept if posixpath.dirname(path) not in kept))

    return SiteInventory(pods, own(settings), own(pod_settings), own(directories - settings), encryption)


def site_pods(manifests: Iterable[Manifest]) -> tuple[Manifest, ...]:
    """Return the static pods that are not kubeadm's. A stray copy of one of kubeadm's manifests is not the site's."""
    return tuple(each for each in manifests if each.pod_name and not {each.pod_name, each.name} & set(STATIC))


def _is_the_sites(path: str, pki: str) -> bool:
    if is_below(KUBERNETES, path) or _KUBECONFIG.fullmatch(path):
        return False
    if is_below(path, pki):
        return not _CERTIFICATE.fullmatch(path.removeprefix(pki).lstrip("/"))
    return not any(is_below(path, other) for other in (*_KUBEADM_DIRECTORIES, *_OF_THE_SYSTEM, *_OF_THE_HOST))


def is_below(path: str, directory: str) -> bool:
    """Return whether a path is a directory, or in it."""
    return f"{path.rstrip('/')}/".startswith(f"{directory.rstrip('/')}/")


def paths_in(manifest: Manifest) -> tuple[str, ...]:
    """Return every absolute path that a manifest mentions. Those in its main container become paths on the host."""
    found = [path for text in _texts(manifest.spec) for path in _PATH.findall(text) if not path.startswith("//")]
    return tuple(dict.fromkeys(each for path in found for each in (path, manifest.host_path(path)) if each))


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _texts(item)


def certificate_readers(manifests: Iterable[Manifest], pki: str) -> tuple[Manifest, ...]:
    """Return the site's pods that use one of kubeadm's kubeconfigs or certificates, as kube-vip does."""

    def is_credential(path: str) -> bool:
        in_pki = is_below(path, pki) or is_below(path, f"{KUBERNETES}/pki")
        return in_pki or path.rstrip("/") == KUBERNETES or (is_below(path, KUBERNETES) and path.endswith(".conf"))

    return tuple(pod for pod in site_pods(manifests) if any(map(is_credential, paths_in(pod))))


@dataclass(frozen=True, slots=True)
class Listing:
    """What exists at some paths of a host."""

    existing: tuple[str, ...]
    checksums: Mapping[str, str]  # each small file at or below these paths -> its SHA-256
    entries: Mapping[str, tuple[str, ...]]  # each of these paths that is a directory -> the first names in it


def parse_paths(host: str, answer: str) -> Listing:
    """Parse the answer to `PATHS`."""
    parts = sections(answer)
    if "end" not in parts:
        raise FactUnreadable(f"{host}: the output is incomplete", remedy=suggest.orchestrator("hosts check", host))
    lines = (line.partition("  ") for section in parts.get("path", ()) for line in section.text.splitlines())
    return Listing(
        tuple(" ".join(section.words) for section in parts.get("path", ())),
        {path: checksum for checksum, _, path in lines},
        {
            " ".join(section.words): tuple(map(posixpath.basename, section.text.splitlines()))
            for section in parts.get("directory", ())
        },
    )


def for_new_node(text: str, old_address: str, new_address: str) -> str:
    """Return the text of a manifest with a node's own IP address replaced."""
    if not old_address:
        return text
    ending = r"(?![\w:])" if ":" in old_address else r"(?!\w|\.\d)"
    return re.sub(rf"(?<![\w.]){re.escape(old_address)}{ending}", new_address, text)


def copy_for(peers: Mapping[str, tuple[str, Manifest | None]], address: str) -> tuple[str, str]:
    """Return the manifest of a static pod for a new node with this address; or "", and why it cannot be copied.

    `peers` has the address of each control plane node, and its manifest of that pod.
    """
    pods = {node: pod for node, (_, pod) in peers.items() if pod}
    if len(pods) < len(peers):
        return "", f"it only runs on {', '.join(pods)}"
    first = next(iter(pods.values()))
    if "keepalived" in first.image:
        return "", "each keepalived needs its own priority and peers"
    if any(re.search(rf"(?<![\w/-]){re.escape(node)}(?![\w-])", pod.text) for node, pod in pods.items()):
        return "", "it contains the name of its node"
    # Source: kube-vip/kube-vip#684: the first node often has super-admin.conf in its manifest. No other has that file.
    as_is = {node: pod.text.replace("/super-admin.conf", "/admin.conf") for node, pod in pods.items()}
    adapted = [for_new_node(text, peers[node][0], address) for node, text in as_is.items()]
    for texts in (adapted, list(as_is.values())):
        if all(Manifest("", text).document == Manifest("", texts[0]).document for text in texts):
            return texts[0], ""
    return "", "it differs between the control plane nodes"
