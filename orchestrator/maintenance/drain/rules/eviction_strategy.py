"""How a drain takes a pod off its node. The forecast decides, and the plan and the drain follow it. Pure.

To move a pod is to detach it from its ReplicaSet, so that its replacement starts before the eviction.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from orchestrator.kube.model import Deployment


@dataclass(frozen=True, slots=True)
class Obstacle:
    """Why a pod's replacement does not start before the eviction."""

    why: str
    overridable: bool = False  # the move is possible, but not known to be safe; `--move-first always` accepts that
    access_denied: bool = False  # the cause is a permission or an admission policy, which deserves a warning


@dataclass(frozen=True, slots=True)
class EvictionStrategy:
    """What the drain does with one pod. By default it evicts the pod, as kubectl does."""

    # Its replacement
    fits_elsewhere: bool = True  # another node can run its replacement, or an autoscaler may add one
    #: Its replacement will not be admitted, or cannot start for another known reason: nothing is waited for.
    replacement_rejected: bool = False
    takes_turns: bool = False  # without a PDB, it waits until the other pods of its StatefulSet are back
    autoscaled: bool = False  # an autoscaler may add a node for its replacement

    # Its move
    moves_first: bool = False  # its replacement starts before the eviction
    move_required: bool = False  # `--move-first always`: it is never evicted before its replacement serves
    obstacle: Obstacle | None = None  # why it does not move first although that would help
    deployment: Deployment | None = None  # its Deployment; None without one, or if relabeling is disabled
    startup_s: float | None = None  # how long a pod of its workload took to become ready
    #: It is the only backend of a webhook that admits pods, so no others start meanwhile.
    is_sole_webhook_backend: bool = False

    # Its Services
    in_service: bool = False  # a Service selects it
    headless: bool = False  # a headless Service selects it
    #: The selector labels to change before the eviction, so that it leaves its Services; empty if it stays in them.
    service_labels: Mapping[str, str] = field(default_factory=dict)
    #: It may exit on SIGTERM before its endpoints are removed, so its eviction may need a pause.
    exits_immediately: bool = False

    # Its availability
    causes_downtime: bool = False  # its eviction leaves its workload without a Ready pod
    accepts_outage: bool = False  # the user accepts the eviction even if its replacement fails
    operator_releases_pdb: bool = False  # an operator keeps its PDB at zero disruptions until the drain

    @property
    def relabels(self) -> bool:
        """Whether the drain changes a label of the pod. A move removes its pod-template-hash."""
        return self.moves_first or bool(self.service_labels)


#: The default: a plain eviction.
PLAIN_EVICTION = EvictionStrategy()
