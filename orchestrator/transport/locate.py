"""Decide from a Node object how to run commands on its host: in a local container, or over SSH. Pure.

kind's nodes are recognized by their provider ID. orchestrator stores two forms of its own in that field, so that it can
find a host without the API: `ssh://DESTINATION` and `minikube://PROFILE`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from orchestrator.errors import BadUsage, FactUnreadable
from orchestrator.formats.addresses import join_host_port
from orchestrator.kube.model import Node

MINIKUBE = "minikube.k8s.io/name"  # a node label with the name of the profile
#: Types of addresses, the preferred one first. Source: core/v1 NodeAddressType.
ADDRESSES = ("InternalIP", "ExternalIP", "Hostname")

#: Stored provider IDs of hosts that have none from Kubernetes.
_SSH = "ssh://"
_MINIKUBE = "minikube://"
_DESTINATION = re.compile(r"(?:ssh://)?(?:(?P<user>.+)@)?(?P<host>\[[^\]]+\]|[^:/@]+)(?::(?P<port>\d+))?/?")


@dataclass(frozen=True, slots=True)
class ContainerLocation:
    """A container on this machine. `engine` is docker, podman or nerdctl."""

    engine: str
    container: str
    boot_id: str = field(default="", compare=False)  # as the node reports it; "" if unknown

    def __str__(self) -> str:
        return f"{self.engine} exec {self.container}"


@dataclass(frozen=True, slots=True)
class SshLocation:
    """A machine with an SSH server. The settings of `alias` replace what is "" or 0."""

    alias: str  # the name in `~/.ssh/config`
    address: str
    user: str = ""
    port: int = 0
    fallback_addresses: tuple[str, ...] = ()  # to try if `address` does not respond; a dual-stack node has two
    boot_id: str = field(default="", compare=False)  # as the node reports it; "" if unknown, or for other hosts

    def __str__(self) -> str:
        return f"ssh {self.address or self.alias}"


@dataclass(frozen=True, slots=True)
class LocalLocation:
    """This machine, as the node of that name."""

    node: str
    boot_id: str = field(default="", compare=False)  # as the node reports it; "" if unknown

    def __str__(self) -> str:
        return "this machine"


Location = ContainerLocation | SshLocation | LocalLocation


def parse_sftp_url(text: str) -> SshLocation:
    """Return the location in `sftp://[USER@]HOST[:PORT]`. HOST can be a name of `~/.ssh/config`."""
    parts = urlsplit(text)
    if not parts.hostname:
        raise BadUsage(f"{text} has no host", remedy="use sftp://[USER@]HOST[:PORT]/DIR")
    host = parts.netloc.rpartition("@")[2]
    host = host.removesuffix(f":{parts.port}") if parts.port else host
    return SshLocation(host, address="", user=parts.username or "", port=parts.port or 0)


def parse_destination(text: str) -> SshLocation | None:
    """Return the location in `[ssh://][user@]host[:port]`; None if the text has another form. Source: ssh(1)."""
    match = _DESTINATION.fullmatch(text)
    if match is None:
        return None
    return SshLocation(match["host"].strip("[]"), address="", user=match["user"] or "", port=int(match["port"] or 0))


def is_ssh_url(text: str) -> bool:
    """Return whether a destination is written as a URL, whose slashes do not make it a path."""
    return text.startswith(_SSH)


def format_destination(host: str, port: int) -> str:
    """Return `host[:port]` for `parse_destination`."""
    return join_host_port(host, port) if port else host


def node_at_destination(name: str, destination: str, address: str = "") -> Node:
    """Return a host that is reached at `[USER@]HOST[:PORT]`, whatever its name. It does not have to be a node."""
    return Node.at(name, address, _SSH + destination.removeprefix(_SSH))


def destination_of(node: Node) -> str:
    """Return the destination of a host from `node_at_destination`; "" for any other."""
    return node.provider_id.removeprefix(_SSH) if node.provider_id.startswith(_SSH) else ""


def provider_of(node: Node) -> str:
    """Return the provider ID to store next to a node's address, so that it is located the same way without the API."""
    profile = minikube_profile(node)
    return _MINIKUBE + profile if profile else node.provider_id


def minikube_profile(node: Node) -> str:
    """Return the profile of a minikube node that may be a container; "" for any other node."""
    if node.provider_id.startswith(_MINIKUBE):
        return node.provider_id.removeprefix(_MINIKUBE)
    # Source: minikube labels nodes with the profile's name. Its containers run Ubuntu or Debian, its VMs Buildroot.
    return "" if node.os_image.startswith("Buildroot") else node.labels.get(MINIKUBE, "")


def locate(node: Node, minikube_driver: str = "") -> Location:
    """Return the location of a node. If minikube's driver is unknown, its default is assumed: Docker."""
    # Source: kind's provider IDs are `kind://ENGINE/CLUSTER/NODE`, and its nodes are named as their containers.
    if node.provider_id.startswith("kind://"):
        parts = node.provider_id.removeprefix("kind://").split("/")
        if len(parts) != 3 or parts[0] not in ("docker", "podman", "nerdctl"):
            raise FactUnreadable(
                f'{node.name}: invalid provider ID "{node.provider_id}": must be kind://ENGINE/CLUSTER/NODE',
                remedy="use SSH: add the host to ~/.ssh/config, and pass it on the command line",
            )
        engine, _cluster, container = parts
        return ContainerLocation(engine, container, node.boot_id)
    if minikube_profile(node) and minikube_driver in ("", "docker", "podman"):
        return ContainerLocation(minikube_driver or "docker", node.name, node.boot_id)
    return locate_by_ssh(node)


def locate_by_ssh(node: Node) -> SshLocation:
    """Return the SSH location of a node. A host that is not a node yet has its destination as its provider ID."""
    if named := parse_destination(destination_of(node)):
        return named
    if addresses := _addresses(node):
        return SshLocation(node.name, addresses[0], fallback_addresses=addresses[1:], boot_id=node.boot_id)
    raise FactUnreadable(
        f"{node.name}: the Node object has no address", remedy=f"set HostName for {node.name} in ~/.ssh/config"
    )


def network_address(node: Node) -> str:
    """Return the preferred address of a node, or ""."""
    return next(iter(_addresses(node)), "")


def _addresses(node: Node) -> tuple[str, ...]:
    """Return the node's addresses of the most preferred type that it has."""
    by_preference = (node.addresses_of(kind) for kind in ADDRESSES)
    return next(filter(None, by_preference), ())
