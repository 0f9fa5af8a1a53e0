"""Find pods that no controller would replace, and predict what happens to each. Pure.

`pod.move_record` is set if a drain has detached the pod from its ReplicaSet, so that a replacement starts first.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from orchestrator.kube.model import Budget, Pod, Workload
from orchestrator.kube.products import Trait, has_trait
from orchestrator.kube.workloads import KNOWN_CONTROLLER_KINDS, Owners
from orchestrator.maintenance.drain.rules.filters import PodAction, Reason, Rules, classify_pod
from orchestrator.maintenance.drain.rules.moved_pods import reattach_command


class UnmanagedKind(StrEnum):
    """Why no controller would replace a pod."""

    NAKED = "naked"  # it has no controller
    ORPHAN = "orphan"  # its controller no longer exists
    CUSTOM = "custom"  # its controller is of a kind that may not recreate it
    STATIC = "static"


class PodOutcome(StrEnum):
    """What happens to a pod."""

    REFUSED = "refused"  # it blocks the drain
    DELETED = "deleted"  # by the drain
    STAYS = "stays"  # the drain leaves it running
    OWNER_DECIDES = "owner-decides"  # it goes, and its custom controller may recreate it
    LOST = "lost"  # permanently, with its node
    WITH_NODE = "with-node"  # a static pod: it returns if its node does


@dataclass(frozen=True, slots=True)
class Consequence:
    """What a drain or the loss of its node does to a pod."""

    outcome: PodOutcome
    text: str  # the text for messages, with the reason and the flag that would change the outcome
    data_lost: bool = False  # the contents of its emptyDir volumes are lost
    flags: tuple[str, ...] = ()  # the flags that together allow a refused eviction; empty if no flag does


@dataclass(frozen=True, slots=True)
class Unmanaged:
    """A pod that no controller would replace."""

    pod: Pod
    kind: UnmanagedKind
    why: str  # the reason, for messages
    drain: Consequence  # the effect of `drain --ignore-daemonsets`
    forced: Consequence  # the effect of `drain --ignore-daemonsets --force`
    on_node_loss: Consequence


@dataclass(frozen=True, slots=True)
class UnmanagedResult:
    """The result of `unmanaged`."""

    nodes: tuple[str, ...]  # the nodes that were checked; empty for all nodes
    checked: int  # the number of pods that were checked
    pods: tuple[Unmanaged, ...]


def unmanaged(
    pods: Iterable[Pod], workloads: Iterable[Workload], budgets: Iterable[Budget], *, now: float
) -> tuple[Unmanaged, ...]:
    """Return those `pods` that no controller would replace, by node, kind and name, except finished ones."""
    owners = Owners(workloads)
    all_budgets = tuple(budgets)
    without_force = Rules(ignore_daemonsets=True)
    with_force = Rules(ignore_daemonsets=True, force=True)

    def predict(pod: Pod, kind: UnmanagedKind) -> Unmanaged:
        return Unmanaged(
            pod,
            kind,
            _why(kind, pod),
            drain=_after_drain(pod, kind, without_force, all_budgets, now),
            forced=_after_drain(pod, kind, with_force, all_budgets, now),
            on_node_loss=_after_node_loss(pod, kind),
        )

    pods_with_kinds = ((pod, _kind(pod, owners)) for pod in pods if not pod.finished)
    found = [predict(pod, kind) for pod, kind in pods_with_kinds if kind is not None]
    kind_order = list(UnmanagedKind)
    return tuple(sorted(found, key=lambda each: (each.pod.node, kind_order.index(each.kind), each.pod.key)))


def _kind(pod: Pod, owners: Owners) -> UnmanagedKind | None:
    """Return why no controller would replace the pod; None if one would."""
    # Source: the kubelet sets its Node as the controller of a mirror pod, so `mirror` is checked first.
    if pod.mirror:
        return UnmanagedKind.STATIC
    if pod.controller is None:
        return UnmanagedKind.NAKED
    if owners.is_missing(pod.controller):
        return UnmanagedKind.ORPHAN
    group, _, _ = pod.controller.api_version.rpartition("/")
    is_known_workload_kind = (pod.controller.kind, group) in KNOWN_CONTROLLER_KINDS
    return None if is_known_workload_kind or has_trait(pod, Trait.RECREATED) else UnmanagedKind.CUSTOM


def _why(kind: UnmanagedKind, pod: Pod) -> str:
    owner = pod.controller
    if pod.move_record and owner is None:
        record = pod.move_record
        return f"left ReplicaSet {record.replica_set} in run {record.run}; to return it: {reattach_command(pod)}"
    if kind is UnmanagedKind.STATIC:
        return "static pod: its kubelet runs it from a file on the node"
    if owner is None:
        return "no controller"
    if kind is UnmanagedKind.ORPHAN:
        return f"its {owner.kind} {owner.name} no longer exists"
    return f"managed by {owner.kind} {owner.name} ({owner.api_version}), which may not recreate it"


def _after_drain(pod: Pod, kind: UnmanagedKind, rules: Rules, budgets: Sequence[Budget], now: float) -> Consequence:
    """Predict the effect of a drain by `rules`."""
    owner = pod.controller
    # Pods of existing DaemonSets are managed, and never get here. So if the owner is a DaemonSet, it no longer exists.
    daemon_set_errors = {(pod.namespace, owner.name): "not found"} if owner else {}
    verdict = classify_pod(pod, rules, daemon_set_errors=daemon_set_errors, budgets=budgets, now=now)
    if verdict.outcome is PodAction.LEAVE:
        return Consequence(PodOutcome.STAYS, "stays: only its kubelet can remove it")
    if verdict.outcome is PodAction.REFUSE:
        reasons = "; ".join(map(_describe_refusal, verdict.reasons))
        flags = tuple(dict.fromkeys(reason.flag for reason in verdict.reasons))
        each_reason_has_flag = all(flags)
        return Consequence(
            PodOutcome.REFUSED, f"blocks the drain: {reasons}", flags=flags if each_reason_has_flag else ()
        )
    if pod.move_record:
        return Consequence(PodOutcome.DELETED, "deleted, because its ReplicaSet has a new pod")
    if kind is UnmanagedKind.CUSTOM:
        return Consequence(
            PodOutcome.OWNER_DECIDES, f"evicted{_data_note(pod)}; its owner decides whether to recreate it"
        )
    return Consequence(PodOutcome.DELETED, f"deleted permanently{_data_note(pod)}", data_lost=pod.empty_dir)


def _describe_refusal(reason: Reason) -> str:
    return f"{reason.text} ({reason.flag} allows it)" if reason.flag else reason.text


def _data_note(pod: Pod) -> str:
    return ", with its emptyDir data" if pod.empty_dir else ""


def _after_node_loss(pod: Pod, kind: UnmanagedKind) -> Consequence:
    """Predict the effect of the permanent loss of the node."""
    # Source: the controller manager deletes the pods of an unreachable node after their tolerationSeconds (300 by
    # default), and what is left when the Node object goes; only a controller makes new ones. A kubelet that does come
    # back starts its static pods from their files.
    if kind is UnmanagedKind.STATIC:
        return Consequence(PodOutcome.WITH_NODE, "lost with the node; its kubelet restarts it if the node returns")
    if kind is UnmanagedKind.CUSTOM:
        text = f"lost{_data_note(pod)}; its owner decides whether to recreate it"
        return Consequence(PodOutcome.OWNER_DECIDES, text, data_lost=pod.empty_dir)
    return Consequence(PodOutcome.LOST, f"lost permanently{_data_note(pod)}", data_lost=pod.empty_dir)
