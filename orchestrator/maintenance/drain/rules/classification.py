"""Read the pods of a node, and decide what a drain does with each."""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator.kube.model import Budget, Pod, PodList
from orchestrator.kube.products import Trait, has_trait
from orchestrator.kube.protocols import KubeReader
from orchestrator.maintenance.drain.rules.filters import PodAction, PodVerdict, classify_pod, daemon_sets
from orchestrator.maintenance.drain.rules.interrupts import is_interrupted, serves_volumes
from orchestrator.maintenance.drain.rules.params import DrainParams

#: Why a Pending pod is not ready while all goes well. Any other reason, such as `ImagePullBackOff`, may last forever.
#: Source: kubelet, `pkg/kubelet/kubelet_pods.go` and `status/generate.go`: a pod is Pending while init containers run.
_STARTING = frozenset({"", "ContainerCreating", "PodInitializing", "ContainersNotReady"})


def runs_job(pod: Pod) -> bool:
    """Return whether this is a running or starting batch pod: that of a Job, a CI runner or a workflow."""
    owner = pod.controller
    never_finishes = pod.mirror or has_trait(pod, Trait.RUNS_FOREVER) or serves_volumes(pod)
    if owner is None or never_finishes:
        return False
    is_batch_pod = pod.completes or (owner.kind, owner.api_version) == ("Job", "batch/v1")
    if not is_batch_pod or pod.deleting_since is not None:
        return False
    is_starting = pod.phase == "Pending" and pod.waiting_reason in _STARTING
    return pod.phase == "Running" or is_starting


@dataclass(frozen=True, slots=True)
class ClassifiedPods:
    """The pods of a node, and what a drain does with each of them."""

    pods: PodList  # the pods that the selector selects, with the resource version for a watch
    verdicts: tuple[PodVerdict, ...]  # one for each pod
    budgets: tuple[Budget, ...]  # all PDBs of the cluster; empty if no pod is evicted
    jobs: tuple[str, ...] = ()  # the keys of the pods that finish before the drain, by `--wait-for-jobs`
    uses_eviction_requests: bool = False  # evict through EvictionRequest objects; the drain step fills this in

    def having(self, outcome: PodAction) -> tuple[PodVerdict, ...]:
        """Return the verdicts with that outcome."""
        return tuple(verdict for verdict in self.verdicts if verdict.outcome is outcome)


def classify_pods(reader: KubeReader, node: str, params: DrainParams, now: float) -> ClassifiedPods:
    """Read the pods of `node`, and decide about each of them. `now` is wall-clock time."""
    pods = reader.pods_on(node, params.pod_selector)
    rules = params.rules()
    daemon_set_errors = {key: reader.why_daemon_set_missing(*key) for key in daemon_sets(pods.pods)}

    def classify(pod: Pod, budgets: tuple[Budget, ...]) -> PodVerdict:
        if is_interrupted(pod, params.interrupt):
            budgets = ()  # `--interrupt` deletes the pod, which bypasses its PDBs
        return classify_pod(pod, rules, daemon_set_errors=daemon_set_errors, budgets=budgets, now=now)

    # PDBs only matter for pods that have to go, so a first pass without them may save the request.
    verdicts = tuple(classify(pod, budgets=()) for pod in pods.pods)
    if all(verdict.outcome is PodAction.LEAVE for verdict in verdicts):
        return ClassifiedPods(pods, verdicts, budgets=())
    budgets = reader.budgets()
    verdicts = tuple(classify(pod, budgets) for pod in pods.pods)
    jobs = tuple(pod.key for pod in pods.pods if params.wait_for_jobs_s and runs_job(pod))
    return ClassifiedPods(pods, verdicts, budgets, jobs=jobs)
