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
#: `$1` above is this script, which prints the digests of the CAs. If it prints nothing, it is repeated with sudo.
ASK_IDENTITY = tuple(command_line(_ASK, [script(__file__, "facts/ca_certificates.sh")]))


def recognize(session: Session, list_nodes: Callable[[], Sequence[Node]], host: Machine, boot_id: str) -> None:
    """Raise OtherMachine unless the host is the node of its name.

    Called when the host's `boot_id` differs from the one that the Node had. The node may have rebooted since, and
    its kubelet may not have reported yet. In that case, the cluster's CA and the hostname identify the host.
    """
    answer = host.run(ASK_IDENTITY, timeout_s=ASK_S, sudo=False, repeatable=True).text
    first_line, _, digests = answer.partition("\n")
    hostname = first_line.lower()
    expected_name = host.name
    # A host may have files of an earlier installation, too.
    ca_digests = {line.partition(" ")[0] for line in digests.splitlines()} - {""}
    cluster_ca = session.ca_sha256
    if hostname == expected_name and cluster_ca in ca_digests:
        return  # without a request to an API server that may have gone down with this host
    try:
        nodes = list_nodes()
        api_answers = True
    except ApiError:
        nodes = saved_nodes(session)
        api_answers = False
    expected_node = next((n for n in nodes if n.name == expected_name), None)
    if expected_node and expected_node.boot_id == boot_id:
        return
    if ca_digests and cluster_ca:
        in_cluster = cluster_ca in ca_digests
    else:
        # The CAs cannot be compared. The hostname is enough only while the API is down and kubelets cannot report.
        in_cluster = not api_answers and hostname == expected_name
    actual_name = find_node(nodes, hostname, boot_id, ours=in_cluster)
    is_other_node = actual_name and actual_name != expected_name
    if is_other_node or not in_cluster:
        alternative_hint = f"if the cluster's CA was replaced: rm {path_of(session)}"
        if api_answers:
            check = suggest.kubectl("get node", host.name)
            alternative_hint = f"if {host.name} has just rebooted, wait until its kubelet reports; to check: {check}"
        raise _other_machine(host, expected_node, actual_name, alternative_hint)


def find_node(nodes: Sequence[Node], name: str, boot_id: str, *, ours: bool) -> str:
    """Return the node that has this hostname or boot ID; "" if unknown. `ours`: the host is in this cluster."""
    # Nodes in containers share the boot ID of their kernel, so the name comes first. Another cluster can have the same
    # names.
    if ours and any(node.name == name for node in nodes):
        return name
    return next((node.name for node in nodes if node.boot_id == boot_id), "")


def _other_machine(host: Machine, node: Node | None, actual_name: str, alternative_hint: str) -> OtherMachine:
    route = host.transport.description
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
        remedy += f"\n{alternative_hint}"
    return OtherMachine(f"{address} is not {host.name} of this cluster: {what}", remedy=remedy)
