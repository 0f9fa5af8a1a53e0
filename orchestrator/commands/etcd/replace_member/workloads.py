"""What a lost member means for the pods on its node.

Source: kubeadm, `ControlPlaneKubeletLocalMode`: a control plane node's kubelet uses that node's API server. Without it,
the node becomes NotReady after 50 s, and the node controller marks its pods as not ready, so they leave their Services.
"""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.errors import ApiError
from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import applications, of_daemon_set
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.messages.text import names

#: Source: kubelet, `syncFrequency`: it corrects the status of each pod at least once a minute.
RETURN_S = 90.0
PAUSE_S = 1.0


def workloads_with_downtime(reader: ClusterReader, node: str) -> tuple[str, ...]:
    """Return the workloads, as `namespace/name`, that have downtime while the node's API server is stopped."""
    if not host_facts(reader, node).uses_own_api_server:
        return ()
    try:
        pods = [pod for pod in reader.pods() if not (pod.finished or pod.mirror or of_daemon_set(pod))]
        found = applications(pods, reader.workloads())
    except ApiError:
        return (f"those that only run on {node}",)
    only_on_node = []
    for application in found:
        nodes = [name for name, _ in application.nodes]
        if nodes == [node]:
            only_on_node.append(f"{application.identity.namespace}/{application.identity.name}")
    return tuple(only_on_node)


def wait_for_pods(reader: ClusterReader, node: str, clock: Clock, say: Callable[[str], None]) -> str | None:
    """Wait until the node's kubelet has reported its pods as ready again. Return what is still missing, if any."""
    end = clock.now() + RETURN_S
    last_reported = ""
    while (missing := _why_not_ready(reader, node)) and clock.now() < end:
        if missing != last_reported:
            say(f"Waiting for the kubelet on {node}: {missing}")
        last_reported = missing
        clock.sleep(PAUSE_S)
    return missing


def _why_not_ready(reader: ClusterReader, node: str) -> str | None:
    try:
        if not reader.node(node).ready:
            return "the node is not Ready"
        pods = reader.pods_on(node).pods
    except ApiError as err:
        if err.retryable:
            return str(err)
        return None  # such as NotFound: the host is not a Node, so there is nothing to wait for
    stale = [pod.key for pod in pods if not pod.mirror and _marked_unready_by_node_controller(pod)]
    return f"pods are not ready: {names(stale)}" if stale else None


def _marked_unready_by_node_controller(pod: Pod) -> bool:
    has_own_problem = bool(pod.waiting_reason)  # reported by the kubelet, such as CrashLoopBackOff
    return pod.phase == "Running" and not pod.ready and not has_own_problem
