"""Recognize the machine of a node at the first contact, so that nothing runs on another machine."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import path_of, saved_nodes
from orchestrator.errors import ApiError, OtherMachine
from orchestrator.hosts.machine import Machine
from orchestrator.kube.model import Node
from orchestrator.shell import script

ASK_S = 30.0
#: The host's name, and its cluster's CA. Only root may read that with k3s and RKE2, and on hardened hosts. No password
#: is sent to a host that is not recognized yet.
_ASK = 'uname -n; set -- sh -c "$1"; { "$@" | grep . || sudo -n "$@"; } 2> /dev/null'
ASK_IDENTITY = ("sh", "-c", _ASK, "sh", script(__file__, "facts/authorities.sh"))


def recognize(app: Connection, host: Machine, boot_id: str) -> None:
    """Raise OtherMachine unless the host is the node of its name.

    The host is in another boot than the node was when it was read. The node may have booted since, and its kubelet may
    not have reported yet. Then the host is recognized by the cluster's certificate authority and by its own name.
    """
    answer = host.run(ASK_IDENTITY, timeout_s=ASK_S, sudo=False, repeatable=True).text
    name, _, digests = answer.partition("\n")
    # A host may have files of an earlier installation, too.
    authorities, expected = {line.partition(" ")[0] for line in digests.splitlines()} - {""}, app.session.authority
    if name.lower() == host.name and expected in authorities:
        return  # without a request to an API server that may have stopped with this host
    try:
        nodes, api_answers = app.read_only.nodes(), True
    except ApiError:
        nodes, api_answers = saved_nodes(app.session), False
    node = next((n for n in nodes if n.name == host.name), None)
    if node and node.boot_id == boot_id:
        return
    # If one of them is unknown, the kubelet's report decides. While the API is down, only the host's name is left.
    ours = expected in authorities if authorities and expected else not api_answers and name.lower() == host.name
    actual = find_node(nodes, name.lower(), boot_id, ours=ours)
    if not ours or actual not in ("", host.name):
        unless = f"if its certificate authority was renewed: rm {path_of(app.session)}"
        if api_answers:
            unless = (
                f"if {host.name} has just booted, wait until its kubelet has reported: kubectl get node {host.name}"
            )
        raise _other_machine(host, node, actual, unless)


def find_node(nodes: Sequence[Node], name: str, boot_id: str, *, ours: bool) -> str:
    """Return the node that a host of this name and boot is; "" if that is unknown."""
    # Nodes in containers share the boot ID of their kernel, so the name comes first. Another cluster can have the same
    # names.
    if ours and any(node.name == name for node in nodes):
        return name
    return next((node.name for node in nodes if node.boot_id == boot_id), "")


def _other_machine(host: Machine, node: Node | None, actual: str, unless: str) -> OtherMachine:
    place = host.transport.place
    what = f"it is {actual}" if actual else "it is a machine of another cluster, or has just booted"
    address = place.removeprefix("ssh ")
    addresses = [a.address for a in node.addresses] if node else []
    if place == "this machine":
        remedy = "check --kubeconfig and --context"
    elif not place.startswith("ssh "):
        remedy = f"see which machine `{place}` reaches: check DOCKER_HOST and `docker context ls`"
    elif address in addresses:
        remedy = (
            f"see what answers at {address} from here: another network can have the same addresses (VPN, ProxyJump)"
        )
    else:
        remedy = (
            f"see `Host {host.name}` in ~/.ssh/config: the address of {host.name} is {next(iter(addresses), 'unknown')}"
        )
    if not actual:
        remedy += f"\n{unless}"
    return OtherMachine(f"{address} is not {host.name} of this cluster: {what}", remedy=remedy)
