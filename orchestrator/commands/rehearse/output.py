"""The result of a rehearsal, as a document and as text."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.commands.rehearse.copy_plan import CopyPlan
from orchestrator.commands.rehearse.production import Production
from orchestrator.maintenance.runs.reports.formatting import SHORTAGE_COLUMNS, shortages
from orchestrator.maintenance.runs.reports.schema import RunDetails, RunShortage
from orchestrator.messages.text import elapsed
from orchestrator.output.bodies import build
from orchestrator.output.schema import Document
from orchestrator.output.text import columns, count

_PDB = "PodDisruptionBudget"


class RehearsalResult(Document):
    """The result of `rehearse`.

    Also printed if the rehearsal failed, with exit code 20.
    """

    cluster: str  # The context of the copied cluster.
    what: str  # `upgrade`, or the playbook.
    ok: bool  # Whether the run succeeded, and no PodDisruptionBudget was violated.
    wrong: list[str]  # What went wrong, as text.
    error: str  # The run's output from its first error onwards. Empty without an error.
    took_s: float  # Seconds that the run took, without the time to create the copy.
    control_planes: int  # The number of control plane nodes in the copy.
    workers: int  # The number of workers in the copy.
    applications: int  # The number of workloads in the copy.
    left_out: list[str]  # The steps, flags and workloads that were not rehearsed, as text.
    availability: list[RunShortage]  # Workloads and PDBs that had fewer ready pods than desired.


def result(
    original: Production, plan: CopyPlan, what: str, run: RunDetails, left_out: Sequence[str]
) -> RehearsalResult:
    """Build the result. A rehearsal passes if the run succeeds without violating a PDB."""
    control_planes = sum(node.control_plane for node in plan.nodes.values())
    not_rehearsed = list(left_out)
    if plan.omitted_workload_count:
        not_rehearsed.append(f"{count(plan.omitted_workload_count, 'workload')} that did not fit; increase --max-nodes")
    problems = [f"the run exited with code {run.exit_code}"] if run.exit_code else []
    # `before`: it was already this low when the run began.
    new_shortages = [each for each in run.availability or () if not each.before]
    problems += [
        f"PDB {each.name} had only {each.lowest} of {each.wanted} required pods for {elapsed(each.below_s)}"
        for each in new_shortages
        if each.kind == _PDB
    ]
    return build(
        RehearsalResult,
        run,
        cluster=original.name,
        what=what,
        ok=not problems,
        wrong=problems,
        control_planes=control_planes,
        workers=len(plan.nodes) - control_planes,
        applications=len(plan.applications),
        left_out=not_rehearsed,
    )


def text(result: RehearsalResult) -> str:
    """Format the result, with the verdict first."""
    verdict = "passed in" if result.ok else "FAILED after"
    nodes = f"{count(result.control_planes, 'control plane node')}, {count(result.workers, 'worker')}"
    lines = [f"Rehearsal of {result.what} {verdict} {elapsed(result.took_s)}."]
    lines += [f"  Problem: {problem}" for problem in result.wrong]
    lines.append(f"  Copy of {result.cluster}: {nodes}, {count(result.applications, 'workload')}")
    lines += [f"  Not rehearsed: {each}" for each in result.left_out]
    rows, omitted_note = shortages(result.availability)
    if rows:
        lines += ["", *columns(SHORTAGE_COLUMNS, rows)]
    if omitted_note:
        lines.append(omitted_note)
    return "\n".join(lines)
