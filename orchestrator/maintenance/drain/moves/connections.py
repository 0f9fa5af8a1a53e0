"""Take a pod out of its Services before its eviction, so that a pod that exits immediately loses no requests.

The control plane lists the pods of each Service in EndpointSlices, which can take seconds on a busy cluster. kube-proxy
does not report when it has applied them, so a fixed pause follows.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from orchestrator.errors import ApiForbidden
from orchestrator.maintenance.drain.moves.queue import PROPAGATION_S
from orchestrator.maintenance.drain.rules.moved_pods import DISCONNECTED_VALUE, HASH_LABEL

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from orchestrator.engine.clock import Clock
    from orchestrator.kube.model import MoveRecord, Pod
    from orchestrator.kube.protocols import KubeReader, KubeWriter
    from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy

#: How long a pod keeps running after it has left its Services, so that it can accept its last connections and
#: answer their requests. Overloaded nodes have kept sending connections for another 2 s.
CONNECTION_DRAIN_S = 3.0
#: The same for clients that find pods by DNS. Source: kubeadm's Corefile, `ttl 30`.
DNS_TTL_S = 30.0
#: The shortest pause. Source: kube-proxy's `minSyncPeriod` is 1 s by default.
MIN_CONNECTION_DRAIN_S = 1.2
#: The polling interval for EndpointSlices, and how long to poll before the drain continues anyway.
POLL_S = 0.1
ENDPOINTS_TIMEOUT_S = 10.0


def connection_drain_s(strategy: EvictionStrategy, rounds: int = 1) -> float:
    """Return how long a pod serves after it has left its Services.

    If `maxSurge` makes a Deployment's pods leave in several `rounds`, each round gets a shorter pause.
    """
    if strategy.headless:
        return max(MIN_CONNECTION_DRAIN_S, DNS_TTL_S / rounds)
    return CONNECTION_DRAIN_S if rounds == 1 else MIN_CONNECTION_DRAIN_S


def leave_services(
    writer: KubeWriter, pod: Pod, record: MoveRecord, service_labels: Mapping[str, str], ready_siblings: Iterable[Pod]
) -> bool:
    """Change the labels by which Services select `pod`. Return False if the pod is gone.

    `record` is stored on the pod with the original labels, so that `resume` and `undo` can restore them.
    `ready_siblings` are other ready pods of its Deployment.
    """
    # Without its pod-template-hash, the pod stays out of its ReplicaSet when the Service labels are restored.
    changes = {HASH_LABEL: None, **dict.fromkeys(service_labels, DISCONNECTED_VALUE)}
    original_labels = {**record.labels, **service_labels}
    relabeled = writer.relabel(pod, changes, replace(record, labels=original_labels))
    if relabeled is None:
        return False
    _trigger_pdb_recount(writer, pod, ready_siblings)
    return True


def _trigger_pdb_recount(writer: KubeWriter, pod: Pod, ready_siblings: Iterable[Pod]) -> None:
    """Annotate any one sibling, so that the disruption controller counts the PDB's pods again.

    The change to `pod` itself does not do that: the controller finds a PDB by the new labels, which no longer match.
    """
    for sibling in ready_siblings:
        still_exists = writer.annotate_replacement(sibling, pod)
        if still_exists:
            return


def restore_service_labels(writer: KubeWriter, pod: Pod, record: MoveRecord, labels: Mapping[str, str]) -> None:
    """Undo `leave_services`. A terminating pod needs its labels: ingress-nginx, for example, finds its peers by them.

    This directly follows the eviction. In the opposite order, the pod would be a ready endpoint again for a moment, and
    kube-proxy would send it connections for up to a second after it has stopped.
    """
    writer.relabel(pod, labels, record)


def await_connected(reader: KubeReader, pods: Sequence[Pod], clock: Clock, until: float) -> None:
    """Wait until these ready pods of a namespace get connections, but not beyond `until`."""
    uids = {pod.uid for pod in pods}
    has_waited = _poll_endpoints(reader, pods[0].namespace, lambda connected: uids <= connected, clock, until)
    # kube-proxy needs time to apply new endpoints. For pods that were already listed, `moves.queue` has waited for it.
    if has_waited:
        clock.sleep(max(0.0, min(PROPAGATION_S, until - clock.now())))


def await_disconnected(reader: KubeReader, pod: Pod, clock: Clock) -> None:
    """Wait until no EndpointSlice lists the pod."""
    _poll_endpoints(
        reader, pod.namespace, lambda connected: pod.uid not in connected, clock, clock.now() + ENDPOINTS_TIMEOUT_S
    )


def _poll_endpoints(
    reader: KubeReader, namespace: str, reached: Callable[[frozenset[str]], bool], clock: Clock, until: float
) -> bool:
    """Poll the EndpointSlices until `reached`, if the user may read them. Return whether that took any waiting."""
    ends_at = min(until, clock.now() + ENDPOINTS_TIMEOUT_S)
    waited = False
    try:
        while not reached(reader.ready_endpoint_pod_uids(namespace)) and clock.now() < ends_at:
            waited = True
            clock.sleep(POLL_S)
    except ApiForbidden:
        return False
    return waited
