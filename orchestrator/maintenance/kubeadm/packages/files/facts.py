"""The binaries and image archives that `--files` installs instead of packages. Pure.

Plans store the types. The functions parse a file's version, architecture and checksum.
"""

from __future__ import annotations

import re

import msgspec

from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.kube.versions import Version, parse

ETCD_BINARIES = ("etcd", "etcdctl", "etcdutl")
BINARIES = ("kubeadm", "kubelet", "kubectl", "kube-proxy", *CONTROL_PLANE, *ETCD_BINARIES)
#: Source: elf(5), `e_machine`; the names are Go's.
_MACHINES = {62: "amd64", 183: "arm64", 21: "ppc64le", 22: "s390x"}
#: A version such as `v1.37.2` or `1.38.0-rc.1`, but not a part of an IP address.
_VERSION = re.compile(r"(?<![\d.])v?(\d+\.\d+\.\d+(?:-(?:alpha|beta|rc)\.\d+)?)(?!\.?\d)")
_ANY_ARCHITECTURE = "|".join(_MACHINES.values())
_ARCHITECTURE = re.compile(rf"(?<![a-z])({_ANY_ARCHITECTURE})(?![a-z0-9])")
#: The `-amd64` in `kube-proxy-amd64:v1.37.2`.
_ARCHITECTURE_BEFORE_TAG = re.compile(rf"-(?:{_ANY_ARCHITECTURE})(?=:[^:/]*$)")
#: A SHA-512 or a SHA-256.
_CHECKSUM = re.compile(r"(?<![0-9a-z])([0-9a-f]{128}|[0-9a-f]{64})(?![0-9a-z])", re.IGNORECASE)
#: `SHA256 (PATH) =`. The group is the path.
_TAGGED_PATH = re.compile(r"^SHA\d+ ?\((.*)\) ?=$", re.IGNORECASE)


class BinaryFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """A binary whose checksum was verified."""

    name: str
    version: str
    path: str  # on this machine
    sha256: str
    #: The path of the binary that it replaces on a host; "" to look it up by name.
    host_path: str = msgspec.field(default="", name="place")


class ImageArchive(msgspec.Struct, frozen=True):
    """An archive of container images whose checksum was verified."""

    images: tuple[str, ...]  # the names in the archive
    path: str  # on this machine
    sha256: str

    @property
    def names(self) -> frozenset[str]:
        """The names that the images get on a host: without the architecture, as `import_image.sh` tags them."""
        return frozenset(_ARCHITECTURE_BEFORE_TAG.sub("", name) for name in self.images)

    @property
    def for_workers(self) -> bool:
        """Whether the archive contains an image other than those of the control plane's static pods."""
        return any(_image_basename(name) not in ("etcd", *CONTROL_PLANE) for name in self.names)


def _image_basename(image: str) -> str:
    """Return `etcd` for `registry.k8s.io/etcd:3.6.4-0`."""
    return image.rpartition("/")[2].partition(":")[0]


def version_in(path: str, binary: str) -> Version | None:
    """Return the last version in a path that the binary can have: 1.x for Kubernetes, others for etcd."""
    versions = [parse(text) for text in _VERSION.findall(path)]
    wants_etcd_version = binary in ETCD_BINARIES
    for version in filter(None, reversed(versions)):
        is_etcd_version = version.major != 1
        if is_etcd_version == wants_etcd_version:
            return version
    return None


def qualified_image(name: str) -> str:
    """Return an image's name with its registry. Source: containerd, `ParseDockerRef`: the default is docker.io."""
    first, slash, _ = name.partition("/")
    if not slash:
        return f"docker.io/library/{name}"
    has_registry = first == "localhost" or "." in first or ":" in first
    return name if has_registry else f"docker.io/{name}"


def architecture_in(path: str) -> str:
    """Return the last architecture in a path, or ""."""
    architectures: list[str] = _ARCHITECTURE.findall(path)
    return architectures[-1] if architectures else ""


def architecture_of(header: bytes) -> str:
    """Return the architecture of a Linux binary from its first 20 bytes; "" for any other file.

    An unsupported architecture is returned as "another".
    """
    if header[:4] != b"\x7fELF":
        return ""
    is_big_endian = header[5:6] == b"\x02"  # `EI_DATA`
    e_machine = int.from_bytes(header[18:20], "big" if is_big_endian else "little")
    return _MACHINES.get(e_machine, "another")


def listed_checksum(text: str, path: str, *, ignore_names: bool) -> str:
    """Return the SHA-256 or SHA-512 of `path` in a file of checksums, or "".

    `ignore_names` is for files with a single checksum, such as kubelet.sha256.
    """
    # Source: sha256sum(1): `SUM  PATH`, `SUM *PATH`, and with --tag `SHA256 (PATH) = SUM`. dl.k8s.io has only the sum.
    for line in text.splitlines():
        if match := _CHECKSUM.search(line):
            rest = line.replace(match[0], "", 1).strip()
            if ignore_names or _listed_path(rest) == path:
                return match[0].lower()
    return ""


def _listed_path(line_without_checksum: str) -> str:
    path = _TAGGED_PATH.sub(r"\1", line_without_checksum)
    path = path.removeprefix("*")  # marks binary mode
    return path.replace("\\", "/").removeprefix("./")
