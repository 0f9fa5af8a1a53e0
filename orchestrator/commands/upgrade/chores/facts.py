"""Find the chores of a node: dead flags in kubeadm-flags.env, and a stale CRI socket. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.commands.upgrade.chores.table import dead_flags
from orchestrator.commands.upgrade.setting_parsers import flags_in_env_file, parse_mapping
from orchestrator.kube.flags import parse_flags
from orchestrator.kube.versions import UpgradePath, Version
from orchestrator.maintenance.kubeadm.removed_apis import flag_name

#: The kubelet flags that kubeadm has written. An upgrade with kubeadm does not write them again.
KUBELET_ENV = "/var/lib/kubelet/kubeadm-flags.env"
#: kubeadm pulls images through this socket. Source: kubeadm 1.27, `GetNodeRegistration`.
SOCKET_ANNOTATION = "kubeadm.alpha.kubernetes.io/cri-socket"
#: Source: kubernetes#129279: an upgrade moves the socket to instance-config.yaml, which older versions do not read.
NO_SOCKET_ANNOTATION_SINCE = (1, 34)

#: `=VALUE` or ` VALUE`, unless that is the next flag. The value may be in single quotes or in escaped double quotes.
_VALUE = r"""(?:(?:=|[ \t]+(?!-))(?:\\"[^"]*\\"|'[^'\n]*'|[^\s"'\\]*))?"""


def flag_names(environment_file: str) -> set[str]:
    """Return the flags in an environment file, without their values."""
    return set(map(flag_name, flags_in_env_file(environment_file)))


def flags_to_remove(host: HostFacts, hops: UpgradePath) -> dict[Version, tuple[str, ...]]:
    """Return the dead flags in `KUBELET_ENV`, by the first version on the host's path that rejects them."""
    remaining = flag_names(host.files.get(KUBELET_ENV, ""))
    by_version = {}
    for hop in hops:
        gets_version = hop.workers or host.control_plane
        if gets_version and (dead := remaining & dead_flags(hop.to)):
            by_version[hop.to] = tuple(sorted(dead))
            remaining -= dead
    return by_version


def without_flags(environment_file: str, flags: Iterable[str]) -> str:
    """Remove flags with their values from an environment file, and leave the rest as it is."""
    names = "|".join(flag.removeprefix("--").replace("-", "[-_]") for flag in flags)
    rest = re.sub(rf"[ \t]*(?<![\w-])--(?:{names})(?![\w-]){_VALUE}", "", environment_file)
    return re.sub(r"""(?m)^(\w+=["']?)[ \t]+""", r"\1", rest)  # the space after a flag that came first


def annotated_socket(node: Mapping[str, Any]) -> str:
    """Return the CRI socket in a Node's manifest; "" if it has none."""
    return str((node["metadata"].get("annotations") or {}).get(SOCKET_ANNOTATION, ""))


def corrected_socket(host: HostFacts, annotated: str) -> str:
    """Return the socket that the kubelet uses if the annotation has another one, as after a move away from Docker."""
    configuration = parse_mapping(host.files.get(host.layout.kubelet_config, "")) or {}
    flags = dict(parse_flags(host.kubelet_args))
    used = _socket_path(flags.get("container-runtime-endpoint") or configuration.get("containerRuntimeEndpoint") or "")
    if not annotated or not used or _is_same_socket(used, _socket_path(annotated)):
        return ""
    return f"unix://{used}"


def _socket_path(endpoint: str) -> str:
    return endpoint.removeprefix("unix://")


def _is_same_socket(one: str, other: str) -> bool:
    return one.removeprefix("/var") == other.removeprefix("/var")  # /var/run is a link to /run
