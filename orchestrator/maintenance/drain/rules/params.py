"""The flags of a drain, as plans store them. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import msgspec

from orchestrator.engine.plan import StepParams
from orchestrator.errors import BadUsage
from orchestrator.maintenance.drain.rules.filters import Rules

#: Pass this as `wait_for_jobs_s` instead of 0.0: msgspec compares by identity when it omits defaults from a plan.
NO_WAIT = 0.0
#: The name by which `--accept` overrides the refusal to drain workloads that are blocked or would lose data.
AT_RISK = "ApplicationsAtRisk"


class MoveFirst(StrEnum):
    """The values of `--move-first`: whether a pod's replacement starts before its eviction."""

    NEVER = "never"
    AUTO = "auto"  # where that helps, and is known to be safe
    ALWAYS = "always"  # or the node is not drained


class DrainParams(StepParams, frozen=True):
    """The flags of `orchestrator drain`, by their names."""

    ACTION = "node.drain"

    force: bool
    ignore_daemonsets: bool
    delete_emptydir_data: bool
    disable_eviction: bool
    skip_wait_for_delete_timeout_s: int
    pod_selector: str
    grace_period_s: int | None  # None keeps each pod's own
    parallel: int  # the number of evictions that are sent concurrently
    #: How long to wait for a Ready replacement before evicting the last Ready pod of a workload without a PDB.
    #: 0 for no wait, as in the stored plans of older releases.
    replacement_timeout_s: float = 0.0
    cordon: str = ""  # the id of the step that makes the node unschedulable
    node_conditions: bool = False  # set the node's conditions `DrainInProgress` and `Drained`
    #: Whether replacements start before evictions: `never`, `auto` or `always`. Runs of earlier versions have "",
    #: which is `never`.
    move_first: str = ""
    move_first_of: tuple[str, ...] = ()  # the same for single Deployments, such as `shop/db=never`
    #: The values of `--accept ApplicationsAtRisk=…`: `never` (all workloads that block the drain), `lost` (all that
    #: lose data), or one workload as `NAMESPACE/NAME`.
    accepted_risks: tuple[str, ...] = msgspec.field(default=(), name="despite")
    #: How long running Jobs may take to finish before any pod is evicted; 0 evicts them.
    wait_for_jobs_s: float = NO_WAIT
    evict_last: tuple[str, ...] = ()  # label selectors of the pods that go after all others, in this order
    eviction_requests: bool = False  # use EvictionRequests where the API server serves them
    interrupt: tuple[str, ...] = ()  # workloads as `NAMESPACE/NAME`, whose pods are deleted last, despite their PDBs

    def rules(self) -> Rules:
        """Return the flags that decide which pods are evicted."""
        return Rules(
            force=self.force,
            ignore_daemonsets=self.ignore_daemonsets,
            delete_emptydir_data=self.delete_emptydir_data,
            skip_wait_for_delete_timeout_s=self.skip_wait_for_delete_timeout_s,
            disable_eviction=self.disable_eviction,
        )


def parse_move_first_overrides(texts: Iterable[str]) -> dict[str, MoveFirst]:
    """Read values of `--move-first-of`, such as `shop/db=never`, by the key of the Deployment.

    Raises:
        BadUsage: A value has another form.
    """
    found = {}
    for text in texts:
        key, _, when = text.partition("=")
        namespace, _, name = key.partition("/")
        if not (namespace and name) or "/" in name or when not in [*MoveFirst]:
            raise BadUsage(
                f'invalid value "{text}": expected NAMESPACE/DEPLOYMENT=WHEN',
                remedy="use a value such as shop/db=never; WHEN is auto, always or never",
            )
        found[key] = MoveFirst(when)
    return found
