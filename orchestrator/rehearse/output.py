"""The result of a rehearsal, as a document and as text."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.output.bodies import build
from orchestrator.output.schema import Document
from orchestrator.output.text import columns, count
from orchestrator.rehearse.copy_plan import CopyPlan
from orchestrator.rehearse.production import Production
from orchestrator.runs.schema import RunDetails, RunShortage
from orchestrator.runs.words import SHORTAGE_COLUMNS, shortages, span

_BUDGET = "PodDisruptionBudget"


class RehearsalResult(Document):
    """The result of `rehearse`.

    Also printed if the rehearsal failed, with exit code 20.
    """

    cluster: str  # The context of the copied cluster.
    what: str  # `upgrade`, or the playbook.
    ok: bool  # Whether the run succeeded, and no application fell below its budget.
    wrong: list[str]  # What went wrong. Texts.
    error: str  # What the run printed from its first error on. Empty without an error.
    took_s: float  # Seconds that the run took, without the time to create the copy.
    control_planes: int  # The number of control planes of the copy.
    workers: int  # The number of workers of the copy.
    applications: int  # The number of applications of the copy.
    left_out: list[str]  # Steps, flags and applications that were not rehearsed. Texts.
    availability: list[RunShortage]  # Applications and budgets that had fewer ready pods than they want.


def result(known: Production, plan: CopyPlan, what: str, run: RunDetails, left_out: Sequence[str]) -> RehearsalResult:
    """Build the result. It went well if the run did, and took no more pods than budgets allow."""
    planes = sum(node.control_plane for node in plan.nodes.values())
    room = f"{count(plan.left_out, 'application')}: no room; raise --max-nodes"
    wrong = [f"the run ended with exit code {run.exit_code}"] if run.exit_code else []
    wrong += [
        f"budget {each.name} had {each.lowest} of {each.wanted} pods that it needs, for {span(each.below_s)}"
        for each in run.availability or ()
        if each.kind == _BUDGET and not each.before
    ]
    return build(
        RehearsalResult,
        run,
        cluster=known.name,
        what=what,
        ok=not wrong,
        wrong=wrong,
        control_planes=planes,
        workers=len(plan.nodes) - planes,
        applications=len(plan.applications),
        left_out=[*left_out, *([room] if plan.left_out else [])],
    )


def text(result: RehearsalResult) -> str:
    """Format the result."""
    copy = f"{count(result.control_planes, 'control plane')}, {count(result.workers, 'worker')}"
    rows, more = shortages(result.availability)
    return "\n".join(
        (
            f"rehearsal of {result.what}: {'went well' if result.ok else 'FAILED'} in {span(result.took_s)}",
            f"  copy of {result.cluster}: {copy}, {count(result.applications, 'application')}",
            *(f"  WRONG: {each}" for each in result.wrong),
            *(f"  not rehearsed: {each}" for each in result.left_out),
            *(["", *columns(SHORTAGE_COLUMNS, rows, most=1 << 20)] if rows else []),
            *([more] if more else []),
        )
    )
