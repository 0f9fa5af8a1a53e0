"""The step that waits until a drained node's volumes are detached.

A host that goes down with a network volume can hang in its shutdown (rook#1506), and the evicted pod cannot start
elsewhere until the volume is detached.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestrator.accepting import accept_flag
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.actions import StepContext, Tools, Wait
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import ApiForbidden, GoalNotReached
from orchestrator.kube.model import Node
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.maintenance.preflight import Check, Severity
from orchestrator.messages.text import elapsed, names

VOLUMES_ATTACHED = Check(
    "VolumesAttached", Severity.ERROR, "a node's volumes do not detach; checked after each drain, not in the plan"
)
#: After this time, the run continues if the user accepts attached volumes, or if they are not expected to detach.
GRACE_S = 120.0
#: Otherwise, the step fails after this time.
DETACH_S = 600.0


class AwaitDetach(Wait):
    """Wait for all volumes, except those of pods that stay, such as those of DaemonSets."""

    name = "node.detach"
    label = "wait for volumes to detach"

    class Params(StepParams, frozen=True):
        """Whether the user accepts volumes that do not detach."""

        accepted: bool = False

    class Facts(StepFacts, frozen=True, kw_only=True):
        attached: list[str] = []  # by their PVC, if it is known
        #: False if waiting may be futile: the volumes may belong to pods that stay, or the CSI controller cannot run.
        detach_expected: bool = msgspec.field(name="expected", default=False)
        waited_s: float = 0.0

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._first_probed_at: dict[str, float] = {}  # by step ID; a resumed run starts counting again

    def describe(self, step: Step[Any]) -> str:
        return "wait until volumes are detached"

    def probe(self, reader: ClusterReader, step: Step[Any]) -> Facts:
        now = self.clock.now()
        self._first_probed_at.setdefault(step.id, now)
        waited_s = now - self._first_probed_at[step.id]
        attached = reader.node(step.node).attached_volumes
        if not attached:
            return self.Facts(waited_s=waited_s)
        pvc_by_attachment = _pvc_by_attachment(reader)
        staying_pods = (pod for pod in reader.pods_on(step.node).pods if not pod.finished)
        pvcs_in_use = {f"{pod.namespace}/{pvc}" for pod in staying_pods for pvc in pod.claims}
        remaining = [volume for volume in attached if pvc_by_attachment.get(volume) not in pvcs_in_use]
        identified = [volume for volume in remaining if volume in pvc_by_attachment]
        return self.Facts(
            attached=[pvc_by_attachment.get(volume, volume) for volume in remaining],
            detach_expected=_is_detach_expected(reader, identified, waited_s),
            waited_s=waited_s,
        )

    def decide(self, facts: Facts, step: Step[Any], history: History) -> Decision:
        if not facts.attached:
            return Done("no volume is left to detach")
        why = f"still attached: {names(facts.attached)}"
        must_detach = facts.detach_expected and not step.params.accepted
        if facts.waited_s < GRACE_S or must_detach:
            return Needed(why)
        return Done(f"continuing after {elapsed(GRACE_S)}; {why}")

    def watch(self, reader: ClusterReader, step: Step[Any], facts: Facts, run: StepContext) -> None:
        """Poll here instead of in the runner, so that the timeout error can suggest `--accept`."""

        def waits_for() -> str:
            decision = self.decide(self.probe(reader, step), step, History())
            return "" if isinstance(decision, Done) else decision.why

        if why := poll_until_resolved(run, waits_for, DETACH_S):
            raise GoalNotReached(
                f"{step.node}: its volumes did not detach within {elapsed(DETACH_S)}; {why}",
                remedy="check the CSI driver's pods and the node's VolumeAttachments, then resume the run",
                with_flags=(accept_flag(VOLUMES_ATTACHED.name),),
            )


def _pvc_by_attachment(reader: ClusterReader) -> dict[str, str]:
    """Map the names in a node's `volumesAttached` to their PVCs, or to their PVs if they are not bound."""
    try:
        return {volume.attached_as: volume.claim or volume.name for volume in reader.volumes()}
    except ApiForbidden:
        return {}


def _is_detach_expected(reader: ClusterReader, identified_volumes: list[str], waited_s: float) -> bool:
    if not identified_volumes:
        return False  # an unidentified volume may belong to a pod that stays
    if waited_s < GRACE_S:
        return True  # the step waits anyway, so save the request below
    # The CSI controller detaches volumes, and needs a node to run on.
    return any(map(_accepts_new_pods, reader.nodes()))


def _accepts_new_pods(node: Node) -> bool:
    repels_pods = node.unschedulable or any(taint.effect != "PreferNoSchedule" for taint in node.taints)
    return node.ready and not repels_pods
