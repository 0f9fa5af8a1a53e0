"""The names of the files of an export. Pure.

`resources export` writes one file for each object, as NAMESPACE/RESOURCE.GROUP/NAME.yaml. For example:

    shop/deployments.apps/web.yaml
    _cluster/clusterroles.rbac.authorization.k8s.io/system%3Anode.yaml
"""

from __future__ import annotations

import re
from dataclasses import dataclass

#: The file that describes an export.
INDEX = "orchestrator.yaml"
#: Each object has a file with one of these suffixes.
MANIFEST = ".yaml"
ENCRYPTED_SECRET_SUFFIX = ".yaml.age"  # noqa: S105  part of a file name
#: A Secret without its values. `kubectl apply -R` must not apply it, or it would empty the real Secret.
OMITTED_SECRET_SUFFIX = ".left-out"  # noqa: S105  part of a file name
_SUFFIXES = (ENCRYPTED_SECRET_SUFFIX, MANIFEST, OMITTED_SECRET_SUFFIX)

#: The directory of objects without a namespace. No namespace has this name (RFC 1123 labels).
_CLUSTER = "_cluster"
#: The length of a name that all file systems allow, leaving room for a suffix.
_MAX_BYTES = 200
#: A longer name continues in a subdirectory: `FIRST-200-BYTES%/REST.yaml`.
_CONTINUATION = "%/"
_UNSAFE = re.compile(r"[^a-z0-9._-]")
_ESCAPED = re.compile(r"(?:%[0-9A-F]{2})+")
#: Names that Windows reserves for devices, with any suffix. Source: Microsoft, "Naming Files, Paths, and Namespaces".
_DEVICE = re.compile(r"(con|prn|aux|nul|com[0-9]|lpt[0-9])(\.|$)")


@dataclass(frozen=True, slots=True, order=True)
class ObjectPath:
    """The object that a file's path identifies."""

    namespace: str  # "" for objects without a namespace
    resource: str  # such as `deployments`
    group: str  # "" for the core group
    name: str


def path_of(ref: ObjectPath, suffix: str = MANIFEST) -> str:
    """Return the path of an object's file below the directory of an export."""
    resource = f"{ref.resource}.{ref.group}" if ref.group else ref.resource
    return f"{_escape(ref.namespace) or _CLUSTER}/{_escape(resource)}/{_escape(ref.name)}{suffix}"


def parse_path(path: str) -> ObjectPath | None:
    """Return the object of a file, or None if an export does not write such a path."""
    suffix = next(filter(path.endswith, _SUFFIXES), "")
    parts = path.removesuffix(suffix).replace(_CONTINUATION, "").split("/")
    if not suffix or len(parts) != 3:
        return None
    namespace, resource, name = (_ESCAPED.sub(_unescape, part) for part in parts)
    plural, _, group = resource.partition(".")
    ref = ObjectPath("" if namespace == _CLUSTER else namespace, plural, group, name)
    is_canonical = path_of(ref, suffix) == path
    return ref if is_canonical else None


def _escape(name: str) -> str:
    """Escape what a file system may reject or confuse, such as capitals. Long names continue in a subdirectory."""
    safe = _UNSAFE.sub(_percent_encode, name)
    parts = [safe[start : start + _MAX_BYTES] for start in range(0, len(safe), _MAX_BYTES)]
    return _CONTINUATION.join(map(_escape_device_name, parts))


def _escape_device_name(name: str) -> str:
    """Percent-encode the first letter of a name that Windows reserves."""
    return f"%{ord(name[0]):02X}{name[1:]}" if _DEVICE.match(name) else name


def _percent_encode(match: re.Match[str]) -> str:
    return "".join(f"%{byte:02X}" for byte in match[0].encode(errors="surrogateescape"))


def _unescape(match: re.Match[str]) -> str:
    return bytes.fromhex(match[0].replace("%", "")).decode(errors="surrogateescape")
