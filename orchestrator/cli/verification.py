"""Add cluster-wide health checks to the plan of a command, and report their result.

A baseline is the cluster's health before a run. The checks compare with it to find what the run has broken.
"""

from __future__ import annotations

from typing import Any

from orchestrator.cli.output import say
from orchestrator.cli.roll_settings import roll_settings
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Plan
from orchestrator.features import Verification, load, run_kind
from orchestrator.maintenance.drain.forecast.command import displaced_workloads
from orchestrator.maintenance.health.verification.notes import RunBaseline
from orchestrator.maintenance.health.verification.output import verification_lines, verification_of
from orchestrator.maintenance.health.verification.plan import VerificationRequest, with_verification
from orchestrator.maintenance.runs.stored.earlier_runs import (
    inherited_baseline,
    refuse_if_pods_failed,
    refuse_if_unverified,
    unfinished_run,
)
from orchestrator.messages import suggest
from orchestrator.operations import App
from orchestrator.output import bodies
from orchestrator.output.run_result import VerificationShape


def add_checks(app: App, plan: Plan, mode: Verification) -> Plan:
    """Return the plan with the checks that the settings ask for."""
    settings = roll_settings()
    request = VerificationRequest(
        mode=mode,
        timeout_s=settings.recovery_timeout_s or None,
        probes_enabled=bool(settings.probe_pods),
        checks=settings.enabled_checks,
        displaced=displaced_workloads(app, plan),  # on nodes that the plan removes, and not simply rescheduled
        earlier=_earlier_baseline(app, plan, mode),
    )
    return with_verification(plan, request)


def _earlier_baseline(app: App, plan: Plan, mode: Verification) -> RunBaseline | None:
    """Return the baseline of an earlier run, if this one reverses or repeats it."""
    if _reverses_another_run(plan):
        return _baseline_of_reversed_run(app, plan)
    if mode in (Verification.AFTER_A_REPAIR, Verification.BY_A_LATER_RUN):
        return None  # a repair may start on a broken cluster, and a run such as `cluster stop` compares nothing
    return _adopt_baseline_of_unfinished_run(app, plan)


def _reverses_another_run(plan: Plan) -> bool:
    """Whether the plan must restore the health from before another run, as `cluster start` after `cluster stop`."""
    return bool(run_kind(plan.kind).find_baseline_run)


def _baseline_of_reversed_run(app: App, plan: Plan) -> RunBaseline | None:
    import_path = run_kind(plan.kind).find_baseline_run  # `module:function`
    find_reversed_run = load(import_path)
    reversed_run = find_reversed_run(plan, app)
    return inherited_baseline(reversed_run) if reversed_run else None


def _adopt_baseline_of_unfinished_run(app: App, plan: Plan) -> RunBaseline | None:
    """If an earlier run of the same kind did not finish, return its baseline, and tell the user that checks use it.

    Refuse an empty plan if that run has not passed its health checks.
    """
    unfinished = unfinished_run(plan.kind, app)
    if unfinished is None:
        return None
    if not plan.nodes():  # "nothing to do" must not hide that the unfinished run left the cluster unhealthy
        refuse_if_unverified(unfinished)
        return None
    refuse_if_pods_failed(unfinished, plan, app)
    earlier = inherited_baseline(unfinished)
    if earlier and not app.settings.quiet:
        say(f"What has broken since run {unfinished.run} began still counts.")
        say(f"To drop that run: {suggest.orchestrator('undo', unfinished.run, '--abandon')}")
    return earlier


def verification_report(run: str, *, only_ignored: bool = False) -> tuple[dict[str, Any], str]:
    """Return what a finished run has checked: as JSON fields, and as text.

    `only_ignored` is for `--quiet`, which still reports what is unhealthy but did not stop the run.
    """
    result = verification_of(journal.read(runs.directory(run)))
    if result is None:
        return {}, ""
    if only_ignored:
        result = VerificationShape(checked=[], ignored=result.ignored, not_checked=[], recovered=[])
    return {"verification": bodies.body(result)}, "\n".join(verification_lines(result))
