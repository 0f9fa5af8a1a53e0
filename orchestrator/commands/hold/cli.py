"""`hold`: store an operator's decision to pause maintenance. Runs read it, and pause themselves."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.cli.decisions import EXITS, Reason, Target, decide
from orchestrator.cli.declare import command
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.options import Common, Owner
from orchestrator.maintenance.runs.holds.model import HoldState


@command("orchestrator hold --reason incident-412", "orchestrator hold rollout", own_requests=False, exits=EXITS)
def hold(run: Target = "", *, reason: Reason = "", owner: Owner = "", several: FleetFlags, common: Common) -> None:
    """Hold the maintenance of a cluster, or a rollout, until somebody runs `unhold`.

    The run in progress finishes its current nodes and pauses, even if it runs on another machine or as a Job. New
    drains, upgrades and reboots exit with code 4, whoever starts them. Backups, restores and undo still work.

    Without RUN, this holds the current cluster. With a run, it holds the cluster of that run.
    """
    decide(HoldState.HELD, run, reason, several, replace(common, owner=owner))
