"""`abandon`: store the decision to call off a run. The run itself reads it before its next node, and stops."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.cli.decisions import EXITS, Reason, Target, decide
from orchestrator.cli.declare import command
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.options import Common, Owner
from orchestrator.errors import BadUsage
from orchestrator.maintenance.runs.holds.model import HoldState


@command(
    "orchestrator abandon rollout --reason broken-cni", "orchestrator abandon last", own_requests=False, exits=EXITS
)
def abandon(run: Target, *, reason: Reason = "", owner: Owner = "", fleet_flags: FleetFlags, common: Common) -> None:
    """Call off a run or a rollout permanently.

    A run in progress finishes its current nodes first. Neither a timer nor `resume` continues it. Nothing is undone: to
    also uncordon its nodes, use `undo RUN --abandon`.
    """
    if not run:
        raise BadUsage("RUN is empty", remedy="pass the run or the rollout to abandon")
    decide(HoldState.ABANDONED, run, reason, fleet_flags, replace(common, owner=owner))
