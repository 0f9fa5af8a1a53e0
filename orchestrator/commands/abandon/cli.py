"""`abandon`: store the decision to call off a run. The run itself reads it before its next node, and stops."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.cli.decisions import EXITS, Reason, Target, decide
from orchestrator.cli.declare import command
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.options import Common, Owner
from orchestrator.errors import BadUsage
from orchestrator.maintenance.runs.holds.model import HoldState


@command("orchestrator abandon rollout --reason broken-cni", "orchestrator abandon last", exits=EXITS)
def abandon(run: Target, *, reason: Reason = "", owner: Owner = "", fleet_flags: FleetFlags, common: Common) -> None:
    """Call off a run or a rollout permanently.

    It finishes its current nodes, and neither a timer nor `resume` starts another one. Nothing is undone.
    """
    if not run:
        raise BadUsage("RUN is empty", remedy="pass the run or the rollout to abandon")
    decide(HoldState.ABANDONED, run, reason, fleet_flags, replace(common, owner=owner))
