"""Decide whether a node is lost, and what still has to move off it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from orchestrator.kube.model import Answer, LeaseRenewal, Node, Pod, Workload
from orchestrator.kube.workloads import ApplicationKey, Owners
from orchestrator.messages.text import elapsed

#: A kubelet renews its lease every 10 s. It counts as silent after the shorter of Kubernetes' default grace periods.
#: Source: `--node-monitor-grace-period` of kube-controller-manager: 50 s since Kubernetes 1.32, 40 s before.
LEASE_STALE_AFTER_S = 40.0


def signs_of_life(node: Node, lease: LeaseRenewal | None, answers: Iterable[Answer]) -> tuple[str, ...]:
    """Return evidence that the machine may still be running; empty if there is none.

    `answers` are the results of contacting the machine over SSH, and its kubelet.
    """
    signs = [answer.text for answer in answers if answer.alive]
    if lease is not None and lease.age_s < LEASE_STALE_AFTER_S:
        signs.append(f"its kubelet renewed its lease {elapsed(lease.age_s)} ago")
    kubelet_reports = not node.lost
    if kubelet_reports:
        state = "Ready" if node.ready else f"not Ready, but reported by its kubelet ({node.ready_reason})"
        signs.append(f"the node is {state}")
    return tuple(signs)


def why_not_returned(node: Node, lease: LeaseRenewal | None) -> tuple[str, ...]:
    """Return evidence that the node has not returned; empty if it has."""
    if not node.ready:
        return (f"it is not Ready ({node.why_not_ready})",)
    if lease is None or lease.age_s > LEASE_STALE_AFTER_S:
        how_long = "yet" if lease is None else f"for {elapsed(lease.age_s)}"
        return (f"its kubelet has not renewed its lease {how_long}",)
    return ()


def applications(pods: Iterable[Pod], workloads: Sequence[Workload]) -> tuple[str, ...]:
    """Return the controllers that replace these pods elsewhere, as `Kind namespace/name`."""
    owners = Owners(workloads)
    replacing = {_name(w) for w in workloads if w.wanted is not None and w.kind not in ("DaemonSet", "Job")}
    owner_names = {_name(owners.identity(pod)) for pod in pods}
    return tuple(sorted(owner_names & replacing))


def unready(names: Collection[str], workloads: Sequence[Workload], pods: Iterable[Pod]) -> Iterator[str]:
    """Describe each of the applications `names` that has fewer ready pods than it wants, with the reason."""
    degraded = {_name(w): f"{w.ready} of {w.wanted} ready" for w in workloads if w.wanted and w.ready < w.wanted}
    owners = Owners(workloads)
    reasons = {_name(w): f" ({w.failure})" for w in workloads if w.failure}
    for pod in pods:  # the reason of a waiting pod replaces that of its controller
        owner = owners.identity(pod)
        if not pod.ready and pod.deleting_since is None and pod.waiting_reason:
            reasons[_name(owner)] = f" ({pod.waiting_reason_and_message})"
    return (f"{name} has {degraded[name]}{reasons.get(name, '')}" for name in names if name in degraded)


def _name(workload: Workload | ApplicationKey) -> str:
    return f"{workload.kind} {workload.namespace}/{workload.name}"
