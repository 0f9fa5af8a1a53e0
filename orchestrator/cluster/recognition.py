"""Identify a node's machine at the first contact, so that nothing runs on the wrong machine."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from orchestrator import suggest
from orchestrator.cluster.inventory import path_of, saved_nodes
from orchestrator.errors import ApiError, OtherMachine
from orchestrator.kube.model import Node
from orchestrator.kube.session import Session
from orchestrator.shell import command_line, script
from orchestrator.transport.machine import Machine

ASK_S = 30.0
#: The host's name, and its cluster's CA. Only root may read that with k3s and RKE2, and on hardened hosts. No password
#: is sent to a host that is not recognized yet.
_ASK = 'uname -n; set -- sh -c "$1"; { "$@" | grep . || sudo -n "$@"; } 2> /dev/null'
ASK_IDENTITY = tuple(command_line(_ASK, [script(__file__, "facts/ca_certificates.sh")]))


def recognize(session: Session, list_nodes: Callable[[], Sequence[Node]], host: Machine, boot_id: str) -> None:
    """Raise OtherMachine unless the host is the node of its name.

    The host's boot ID differs from the one that the Node had when it was read. The node may have rebooted since, and
    its kubelet may not have reported yet. In that case, the cluster's CA and the hostname identify the host.
    """
    answer = host.run(ASK_IDENTITY, timeout_s=ASK_S, sudo=False, repeatable=True).text
    name, _, digests = answer.partition("\n")
    # A host may have files of an earlier installation, too.
    ca_digests, expected = {line.partition(" ")[0] for line in digests.splitlines()} - {""}, session.ca_sha256
    if name.lower() == host.name and expected in ca_digests:
        return  # without a request to an API server that may have gone down with this host
    try:
        nodes, api_answers = list_nodes(), True
    except ApiError:
        nodes, api_answers = saved_nodes(session), False
    node = next((n for n in nodes if n.name == host.name), None)
    if node and node.boot_id == boot_id:
        return
    # If one of them is unknown, the kubelet's report decides. While the API is down, only the host's name is left.
    ours = expected in ca_digests if ca_digests and expected else not api_answers and name.lower() == host.name
    actual = find_node(nodes, name.lower(), boot_id, ours=ours)
    if not ours or actual not in ("", host.name):
        unless = f"if the cluster's CA was replaced: rm {path_of(session)}"
        if api_answers:
            check = suggest.kubectl("get node", host.name)
            unless = f"if {host.name} has just rebooted, wait until its kubelet reports; to check: {check}"
        raise _other_machine(host, node, actual, unless)


def find_node(nodes: Sequence[Node], name: str, boot_id: str, *, ours: bool) -> str:
    """Return the node that has this hostname or boot ID; "" if that is unknown."""
    # Nodes in containers share the boot ID of their kernel, so the name comes first. Another cluster can have the same
    # names.
    if ours and any(node.name == name for node in nodes):
        return name
    return next((node.name for node in nodes if node.boot_id == boot_id), "")


def _other_machine(host: Machine, node: Node | None, actual: str, unless: str) -> OtherMachine:
    place = host.transport.place
    what = f"it is {actual}" if actual else "it belongs to a different cluster, or has just rebooted"
    address = place.removeprefix("ssh ")
    addresses = [a.address for a in node.addresses] if node else []
    if place == "this machine":
        remedy = "check --kubeconfig and --context"
    elif not place.startswith("ssh "):
        remedy = f"check which machine `{place}` reaches: see DOCKER_HOST and `docker context ls`"
    elif address in addresses:
        remedy = f"check which machine has {address} from here: a VPN or ProxyJump can lead to another network"
    else:
        expected = addresses[0] if addresses else "unknown"
        remedy = f"check `Host {host.name}` in ~/.ssh/config: the address of {host.name} is {expected}"
    if not actual:
        remedy += f"\n{unless}"
    return OtherMachine(f"{address} is not {host.name} of this cluster: {what}", remedy=remedy)
