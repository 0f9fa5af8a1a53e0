"""Identify a node's machine at the first contact, so that nothing runs on the wrong machine.

A node's address may lead somewhere else from here, because of a VPN or an entry in ~/.ssh/config. A host whose boot ID
matches its Node's is the right one. This module decides about all others.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from orchestrator.cluster.inventory import path_of, saved_nodes
from orchestrator.errors import ApiError, OtherMachine
from orchestrator.kube.model import Node
from orchestrator.kube.session import Session
from orchestrator.messages import suggest
from orchestrator.shell import command_line, script
from orchestrator.transport.machine import Machine

_IDENTITY_TIMEOUT_S = 30.0
#: Prints the hostname, and then the digests of the CAs on the host.
ASK_IDENTITY = tuple(command_line(script(__file__, "identity.sh"), [script(__file__, "facts/ca_certificates.sh")]))


@dataclass(frozen=True, slots=True)
class _Identity:
    hostname: str
    ca_digests: set[str]  # several if the host still has the files of an earlier installation


def recognize(session: Session, list_nodes: Callable[[], Sequence[Node]], host: Machine, boot_id: str) -> None:
    """Raise OtherMachine unless the host really is the node `host.name`.

    Called when the host's `boot_id` differs from the one that the Node had. The node may have rebooted since, and
    its kubelet may not have reported yet. In that case, the cluster's CA and the hostname identify the host.
    """
    identity = _read_identity(host)
    cluster_ca = session.ca_sha256
    if identity.hostname == host.name and cluster_ca in identity.ca_digests:
        return  # checked first, because the API server may have gone down with this host

    try:
        nodes = list_nodes()
        api_is_up = True
    except ApiError:
        nodes = saved_nodes(session)
        api_is_up = False
    expected_node = next((node for node in nodes if node.name == host.name), None)
    if expected_node and expected_node.boot_id == boot_id:
        return  # the kubelet has reported the reboot by now

    in_cluster = _is_in_cluster(identity, cluster_ca, host.name, api_is_up=api_is_up)
    actual_name = _matching_node(nodes, identity.hostname, boot_id, in_cluster=in_cluster)
    if in_cluster and actual_name in ("", host.name):
        return  # it belongs to this cluster, and nothing shows that it is another node

    hint = _false_alarm_hint(session, host.name, api_is_up=api_is_up)
    raise _other_machine_error(host, expected_node, actual_name, hint)


def _read_identity(host: Machine) -> _Identity:
    answer = host.run(ASK_IDENTITY, timeout_s=_IDENTITY_TIMEOUT_S, sudo=False, repeatable=True).text
    hostname, _, digest_lines = answer.partition("\n")
    digests = {line.partition(" ")[0] for line in digest_lines.splitlines()} - {""}
    return _Identity(hostname.lower(), digests)


def _is_in_cluster(identity: _Identity, cluster_ca: str, expected_name: str, *, api_is_up: bool) -> bool:
    if identity.ca_digests and cluster_ca:
        return cluster_ca in identity.ca_digests
    # The CAs cannot be compared. The hostname is enough only while the API is down and kubelets cannot report.
    return not api_is_up and identity.hostname == expected_name


def _matching_node(nodes: Sequence[Node], hostname: str, boot_id: str, *, in_cluster: bool) -> str:
    """Return the name of the node that has this hostname or boot ID; "" if there is none."""
    # The hostname comes first, because nodes in containers share the boot ID of their kernel. It only counts within
    # this cluster, because another one can use the same hostnames.
    if in_cluster and any(node.name == hostname for node in nodes):
        return hostname
    return next((node.name for node in nodes if node.boot_id == boot_id), "")


def _false_alarm_hint(session: Session, node: str, *, api_is_up: bool) -> str:
    """Return what to do if the host is the right one after all."""
    if api_is_up:
        check = suggest.kubectl("get node", node)
        return f"if {node} has just rebooted, wait until its kubelet reports; to check: {check}"
    return f"if the cluster's CA was replaced: rm {path_of(session)}"


def _other_machine_error(host: Machine, node: Node | None, actual_name: str, false_alarm_hint: str) -> OtherMachine:
    route = host.transport.description  # `this machine`, `ssh ADDRESS`, or the command that enters a container
    what = f"it is {actual_name}" if actual_name else "it belongs to a different cluster, or has just rebooted"
    address = route.removeprefix("ssh ")
    addresses = [a.address for a in node.addresses] if node else []
    if route == "this machine":
        remedy = "check --kubeconfig and --context"
    elif not route.startswith("ssh "):
        remedy = f"check which machine `{route}` reaches: see DOCKER_HOST and `docker context ls`"
    elif address in addresses:
        remedy = f"check which machine has {address} from here: a VPN or ProxyJump can lead to another network"
    else:
        expected = addresses[0] if addresses else "unknown"
        remedy = f"check `Host {host.name}` in ~/.ssh/config: the address of {host.name} is {expected}"
    if not actual_name:
        remedy += f"\n{false_alarm_hint}"
    return OtherMachine(f"{address} is not {host.name} of this cluster: {what}", remedy=remedy)
