"""`unhold`."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.cli.decisions import EXITS, Target, decide
from orchestrator.cli.declare import command
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.options import Common, Owner
from orchestrator.maintenance.runs.holds.model import HoldState


@command("orchestrator unhold", "orchestrator unhold rollout", own_requests=False, exits=EXITS)
def unhold(run: Target = "", *, owner: Owner = "", several: FleetFlags, common: Common) -> None:
    """Lift the hold on a cluster or a rollout.

    This starts nothing. A rollout continues with its next call, and a paused run with `resume`.
    """
    decide(HoldState.CONTINUED, target=run, reason="", fleet_flags=several, common=replace(common, owner=owner))
