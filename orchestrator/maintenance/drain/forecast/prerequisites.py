"""Check what a new pod needs besides a node: its PVCs, and its turn in a StatefulSet. Pure.

The old pod proves nothing here: it keeps running with a PVC that was deleted, or next to a pod that has failed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from orchestrator.kube.model import Pod
from orchestrator.maintenance.drain.forecast.facts import Verdict
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.messages import suggest


@dataclass(frozen=True, slots=True)
class Unmet:
    """Something that the old pod has, and its replacement does not get."""

    verdict: Verdict
    why: str
    remedy: str
    comes_back: bool = False  # the replacement starts anyway, with an empty volume


def unmet_prerequisite(lookup: Lookup, pod: Pod) -> Unmet | None:
    """Return the worst thing that the pod's replacement would lack; None if it lacks nothing."""
    return unmet_storage(lookup, pod) or _unmet_order(lookup, pod)


def unmet_storage(lookup: Lookup, pod: Pod) -> Unmet | None:
    """Return why the pod's replacement would not get one of its volumes; None if it gets all."""
    unmet = [*_deleted_claims(lookup, pod), *_unusable_claims(lookup, pod)]
    return unmet[0] if unmet else None


def _is_created_by_stateful_set(pod: Pod, claim: str) -> bool:
    return workload_key_of(pod).kind == "StatefulSet" and claim.endswith(f"-{pod.name}")


def _deleted_claims(lookup: Lookup, pod: Pod) -> Iterator[Unmet]:
    # Source: "Persistent Volumes", "Storage Object in Use Protection": a deleted PVC stays until no pod uses it.
    for name in pod.claims:
        claim = lookup.claim(pod.namespace, name)
        if claim and claim.terminating:
            yield Unmet(
                Verdict.DATA_LOSS,
                f"its PVC {name} is Terminating, and is deleted with the last pod that uses it",
                "back up its data, and set the reclaim policy of its PersistentVolume to Retain",
                comes_back=_is_created_by_stateful_set(pod, name),
            )


def _unusable_claims(lookup: Lookup, pod: Pod) -> Iterator[Unmet]:
    if not pod.ready:  # it may lack them already
        return
    node = lookup.nodes.get(pod.node)
    attached = node.attached_volumes if node else ()
    for name in lookup.replacement(pod).claims:
        claim = lookup.claim(pod.namespace, name)
        volume = lookup.volume(pod.namespace, name)
        is_missing = lookup.facts.claims is not None and claim is None and volume is None
        # Source: kube-scheduler, `plugins/volumebinding`, podHasPVCs.
        if is_missing and not _is_created_by_stateful_set(pod, name):
            yield Unmet(Verdict.BLOCKED, f"its new pod needs the PVC {name}, which does not exist", "create the PVC")
        elif claim and claim.lost:
            why = f"its new pod needs the PVC {name}, whose PersistentVolume no longer exists"
            yield Unmet(Verdict.BLOCKED, why, "create the PersistentVolume again")
        # Source: kubernetes-csi/external-attacher, `csi_handler.go`, csiAttach: "is marked for deletion".
        elif volume and volume.terminating and volume.attached_as in attached:
            why = f"its PersistentVolume {volume.name} is Terminating, so it cannot be attached again"
            yield Unmet(Verdict.BLOCKED, why, "back up its data, and move it to a new volume")


def _unmet_order(lookup: Lookup, pod: Pod) -> Unmet | None:
    failed = lookup.failed_predecessor(pod) if pod.ready else None
    if failed is None:
        return None
    describe = suggest.kubectl("describe pod -n", failed.namespace, failed.name)
    why = f"its StatefulSet creates no new pod while {failed.name} is not Ready (OrderedReady)"
    return Unmet(Verdict.BLOCKED, why, f"fix {failed.name} first: {describe}")
