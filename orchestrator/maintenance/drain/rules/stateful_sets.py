"""The pods of StatefulSets: their order, and whether an unready one is worth waiting for. Pure."""

from __future__ import annotations

from orchestrator.kube.model import Pod

#: A pod that is not Ready at this age no longer counts as starting.
STARTING_S = 300.0
#: Why a pod is not Ready while nothing has gone wrong.
#: Source: kubelet, `pkg/kubelet/kubelet_pods.go` and `status/generate.go`.
_STARTING_REASONS = frozenset(
    {"ContainerCreating", "PodInitializing", "ContainersNotInitialized", "ContainersNotReady", "ReadinessGatesNotReady"}
)


def ordinal_of(pod: Pod) -> int:
    """Return the number at the end of the pod's name; -1 without one."""
    suffix = pod.name.rpartition("-")[2]
    return int(suffix) if suffix.isdecimal() else -1


def is_starting(pod: Pod, now: float) -> bool:
    """Return whether an unready pod is new, and shows no sign of a failure. `now` is the wall-clock time."""
    if now - pod.created > STARTING_S or pod.restarts:
        return False
    return pod.waiting_reason in _STARTING_REASONS if pod.waiting_reason else pod.phase == "Pending"
