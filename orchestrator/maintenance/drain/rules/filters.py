"""Decide which pods a drain evicts, leaves or refuses, with all reasons. Pure.

The result for each pod is kubectl's, except for the differences in `docs/concepts/zero-downtime.md`. All reasons are
listed, not only the last.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING

from orchestrator.kube.model import PROBE_LABEL
from orchestrator.kube.workloads import of_daemon_set
from orchestrator.maintenance.drain.rules.budgets import misconfigured_pdb_blocker

if TYPE_CHECKING:
    from orchestrator.kube.model import Budget, Pod


class PodAction(StrEnum):
    """What a drain does with a pod."""

    EVICT = "evict"
    LEAVE = "leave"
    REFUSE = "refuse"


@dataclass(frozen=True, slots=True)
class Reason:
    """A reason for a verdict."""

    text: str  # the text for messages
    flag: str = ""  # the flag that would change the verdict, or ""
    #: How to unblock the pod without restarting the drain. If it is set, a running drain waits instead of failing.
    remedy: str = ""


# Why a pod blocks the drain
DAEMON_SET = Reason("managed by a DaemonSet", "--ignore-daemonsets")
EMPTY_DIR = Reason("has emptyDir data, which would be deleted", "--delete-emptydir-data")
NO_CONTROLLER = Reason("has no controller, so nothing would recreate it", "--force")

# Why a pod is left on the node
DAEMON_SET_IGNORED = Reason("managed by a DaemonSet; left running")
MIRROR = Reason("static pod; only its kubelet can remove it")
TERMINATING_TOO_LONG = Reason("has been terminating for too long; the drain does not wait for it")

# What an eviction destroys
EMPTY_DIR_DELETED = Reason("its emptyDir data is deleted")
UNMANAGED_POD_DELETED = Reason("has no controller, so it is deleted permanently")

#: How long finalizers usually keep a pod that has ended. Their owners react to the end of the pod.
FINALIZER_GRACE_S = 10.0


@dataclass(frozen=True, slots=True)
class Rules:
    """The flags of a drain that decide about pods, with kubectl's names."""

    force: bool = False
    ignore_daemonsets: bool = False
    delete_emptydir_data: bool = False
    skip_wait_for_delete_timeout_s: int = 0
    disable_eviction: bool = False


@dataclass(frozen=True, slots=True)
class PodVerdict:
    """What happens to a pod, and all reasons."""

    pod: Pod
    outcome: PodAction
    reasons: tuple[Reason, ...] = ()

    @property
    def is_fixable_blocker(self) -> bool:
        """The pod cannot be evicted now, and a drain that has begun waits until somebody fixes that."""
        return self.outcome is PodAction.REFUSE and all(reason.remedy for reason in self.reasons)


def daemon_sets(pods: Iterable[Pod]) -> tuple[tuple[str, str], ...]:
    """Return the namespace and the name of each DaemonSet that controls one of the pods, sorted."""
    # Source: kubectl 1.34 and later also check the owner's API group: only `apps/v1` counts. Finished pods are ignored.
    return tuple(
        sorted({(p.namespace, p.controller.name) for p in pods if p.controller and _is_active_daemon_set_pod(p)})
    )


def classify_pod(
    pod: Pod, rules: Rules, *, daemon_set_errors: Mapping[tuple[str, str], str], budgets: Iterable[Budget], now: float
) -> PodVerdict:
    """Decide what a drain by `rules` does with `pod`.

    `daemon_set_errors` has the API server's error for each of `daemon_sets`; "" if the DaemonSet exists.
    """
    # Source: k8s.io/kubectl `pkg/drain/filters.go` 1.37: the filters run in this order, and the first one that does not
    # delete the pod ends the chain. Here, refusals are collected instead, so that the user sees all of them at once.
    if is_overdue(pod, rules.skip_wait_for_delete_timeout_s, now):
        return PodVerdict(pod, PodAction.LEAVE, (TERMINATING_TOO_LONG,))
    if is_stuck_on_finalizers(pod, now):
        return PodVerdict(pod, PodAction.LEAVE, (Reason(describe_finalizers(pod)),))
    refusals: list[Reason] = []
    notes: list[Reason] = []
    if _is_active_daemon_set_pod(pod) and pod.controller:
        lookup_error = daemon_set_errors[pod.namespace, pod.controller.name]
        if not lookup_error:
            return _daemon_set_verdict(pod, rules)
        orphaned = f"its DaemonSet does not exist ({lookup_error})"
        if rules.force:
            notes.append(Reason(orphaned))
        else:
            refusals.append(Reason(orphaned, "--force"))
    if pod.mirror and not refusals:  # after a refusal, kubectl would not reach its filter for mirror pods
        return PodVerdict(pod, PodAction.LEAVE, (MIRROR,))
    is_disposable = pod.finished or PROBE_LABEL in pod.labels  # probe pods are this tool's own
    if not is_disposable:
        notes += _losses(pod)
        refusals += _refusals(pod, rules, budgets, now)
    if refusals:
        return PodVerdict(pod, PodAction.REFUSE, tuple(refusals))
    return PodVerdict(pod, PodAction.EVICT, tuple(notes))


def _daemon_set_verdict(pod: Pod, rules: Rules) -> PodVerdict:
    if rules.ignore_daemonsets:
        return PodVerdict(pod, PodAction.LEAVE, (DAEMON_SET_IGNORED,))
    return PodVerdict(pod, PodAction.REFUSE, (DAEMON_SET,))


def _losses(pod: Pod) -> Iterator[Reason]:
    """Yield what the eviction of a running pod destroys."""
    if pod.empty_dir:
        yield EMPTY_DIR_DELETED
    if _is_unmanaged(pod):
        yield UNMANAGED_POD_DELETED


def _refusals(pod: Pod, rules: Rules, budgets: Iterable[Budget], now: float) -> Iterator[Reason]:
    """Yield why a running pod must not be evicted."""
    if pod.empty_dir and not rules.delete_emptydir_data:
        yield EMPTY_DIR
    if _is_unmanaged(pod) and not rules.force:
        yield NO_CONTROLLER
    if not rules.disable_eviction and (blocker := misconfigured_pdb_blocker(pod, budgets, now)):
        yield Reason(blocker.why, remedy=blocker.remedy)


def _is_unmanaged(pod: Pod) -> bool:
    is_detached_by_drain = pod.move_record is not None  # then its ReplicaSet creates a replacement
    return pod.controller is None and not is_detached_by_drain


def is_stuck_on_finalizers(pod: Pod, now: float) -> bool:
    """Return whether finalizers keep the object of a terminated pod for longer than usual."""
    kept_s = pod.held_by_finalizers_s(now)
    return kept_s is not None and kept_s > FINALIZER_GRACE_S


def describe_finalizers(pod: Pod) -> str:
    """Describe which finalizers keep the object of a terminated pod."""
    which = "the finalizer" if len(pod.finalizers) == 1 else "the finalizers"
    return f"it has terminated, and only its owner can remove {which} {', '.join(pod.finalizers)}"


def _is_active_daemon_set_pod(pod: Pod) -> bool:
    return of_daemon_set(pod) and not pod.finished


def is_overdue(pod: Pod, skip_wait_s: int, now: float) -> bool:
    """Apply kubectl's `--skip-wait-for-delete-timeout`: whole seconds since the end of the grace period; 0 is off."""
    if skip_wait_s <= 0 or pod.deleting_since is None:
        return False
    return int(now - pod.deleting_since - pod.deletion_grace_s) > skip_wait_s
