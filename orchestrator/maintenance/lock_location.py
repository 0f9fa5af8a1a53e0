"""Choose where a run keeps its lock: in the API, on a node's disk, or both."""

from __future__ import annotations

from dataclasses import replace
from enum import StrEnum

import msgspec

from orchestrator.engine.plan import Lane, Plan, Wave


class LockLocation(StrEnum):
    """The values of a step's `LOCK_LOCATION`."""

    API = "api"  # a Lease
    HOST = "host"  # a node's disk
    BOTH = "both"  # a node's disk, and also a Lease while the API server responds


def lock_location(plan: Plan) -> LockLocation:
    """Return the location that suits all steps of the plan."""
    if explicit_lock_node(plan):  # the API may be up for a part of such a run, as in `cluster stop`
        return LockLocation.BOTH
    required = {step.params.LOCK_LOCATION for step in plan.steps()}
    api_cannot_store_lease = LockLocation.HOST in required or any(step.params.without_api for step in plan.steps())
    if api_cannot_store_lease:
        return LockLocation.HOST
    return LockLocation.BOTH if LockLocation.BOTH in required else LockLocation.API


def lock_node(plan: Plan) -> str:
    """Return the node whose disk has the run's lock; "" if the lock is only in the API."""
    if lock_location(plan) is LockLocation.API:
        return ""
    # The first node by name, so that every process with these nodes looks for the lock on the same host.
    return explicit_lock_node(plan) or min(plan.nodes())


def explicit_lock_node(plan: Plan) -> str:
    """Return the node that a step has chosen for the run's lock, or ""."""
    return next((step.params.lock_node for step in plan.steps() if step.params.lock_node), "")


def without_api(plan: Plan) -> Plan:
    """Return the plan for a cluster whose API is down, so that its lock is on a node's disk."""

    def changed(lane: Lane) -> Lane:
        steps = (replace(step, params=msgspec.structs.replace(step.params, without_api=True)) for step in lane.steps)
        return Lane(lane.node, tuple(steps))

    return replace(plan, waves=tuple(Wave(tuple(map(changed, wave.lanes))) for wave in plan.waves))
