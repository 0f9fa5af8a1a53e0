"""Work out how the pod that replaces an evicted one differs from it. Pure.

A pod may have been resized, its StatefulSet may have a newer template, and admission may treat new pods differently.
"""

from __future__ import annotations

from dataclasses import replace

from orchestrator.kube.admission import NewPod
from orchestrator.kube.model import REVISION_LABEL, Pod, Workload
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.rules.moved_pods import replica_set_of, workload_key_of
from orchestrator.maintenance.drain.rules.stateful_sets import ordinal_of


def controller_of(pod: Pod) -> ApplicationKey:
    """Return the controller that creates the pod's replacement. During a rollout, a Deployment has several."""
    if pod.move_record:  # it has left its ReplicaSet
        return ApplicationKey(pod.namespace, "ReplicaSet", replica_set_of(pod))
    owner = pod.controller
    return ApplicationKey(pod.namespace, owner.kind, owner.name) if owner else workload_key_of(pod)


def changes_revision(workload: Workload | None, pod: Pod) -> bool:
    """Return whether a StatefulSet recreates the pod from a newer template."""
    # Source: `pkg/controller/statefulset`, newVersionedStatefulSetPod: only ordinals below the partition keep their old
    # revision.
    return workload is not None and _is_outdated(workload, pod) and ordinal_of(pod) >= workload.partition


def _is_outdated(workload: Workload, pod: Pod) -> bool:
    revision = pod.labels.get(REVISION_LABEL)
    return workload.kind == "StatefulSet" and bool(revision and workload.revision) and revision != workload.revision


def replacement_of(old: Pod, new: NewPod, workload: Workload | None) -> Pod:
    """Return the old pod with what its replacement needs from a node, and with its replacement's PVCs."""
    has_newer_template = changes_revision(workload, old)
    keeps_old_template = workload is not None and _is_outdated(workload, old) and not has_newer_template
    if new.pod is None or keeps_old_template:
        return old
    # Source: "StatefulSets", "Stable Storage": each pod has a PVC with the name TEMPLATE-POD.
    own_claims = (f"{template}-{old.name}" for template in new.claim_templates)
    replacement = replace(
        old,
        requests=new.pod.requests,
        node_selector=new.pod.node_selector,
        tolerations=new.pod.tolerations,
        scheduling=new.pod.scheduling,
        gates=new.pod.gates,
        claims=(*own_claims, *new.pod.claims[len(new.claim_templates) :]),
    )
    if new.admitted:
        return replacement

    # A template lacks what admission adds, such as sidecars, tolerations and the priority. The old pod shows that best,
    # so the template only counts where the old pod is known to differ from it.
    larger = {name: amount for name, amount in new.pod.requests.items() if amount > old.requests.get(name, 0.0)}
    requests = {**old.requests, **larger}
    if has_newer_template:
        return replace(
            replacement,
            requests=requests,
            tolerations=(*old.tolerations, *new.pod.tolerations),
            scheduling=replace(new.pod.scheduling, priority=old.scheduling.priority, preempts=old.scheduling.preempts),
        )
    return replace(old, requests=requests if old.spec_changed else old.requests, gates=new.pod.gates)
