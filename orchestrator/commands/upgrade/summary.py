"""What an upgrade or a rollback will do, on one screen: for its confirmation, and for `upgrade plan`.

An upgrade has one hop for each version on its path.
In a trial, the new control plane emulates the previous minor version, so it can still be rolled back.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from itertools import pairwise
from typing import TYPE_CHECKING

from orchestrator.accepting import shown_name
from orchestrator.cluster.unfinished import trial_output as trials
from orchestrator.commands.upgrade import itinerary, output
from orchestrator.commands.upgrade.changes import VERSION_CHANGES, changed_settings
from orchestrator.commands.upgrade.downtime import (
    MAX_NAMES,
    rollback_api_downtime,
    rollback_workload_downtime,
    upgrade_api_downtime,
)
from orchestrator.commands.upgrade.options import TrialPhase
from orchestrator.commands.upgrade.outline_rows import OutlineRow, describe_rollback, outline_rows
from orchestrator.commands.upgrade.preflight.all_checks import MAY_HIDE_NEWER_VERSION
from orchestrator.commands.upgrade.preflight.edits import KEEP_EDITS
from orchestrator.commands.upgrade.services import output as services
from orchestrator.commands.upgrade.trial.plan import previous_minor
from orchestrator.maintenance.drain.forecast.findings import (
    APPLICATIONS_DOWN,
    EMPTY_DIR_DATA,
    affected_workloads,
    workload_downtime,
)
from orchestrator.maintenance.drain.rules.params import AT_RISK, DrainParams
from orchestrator.maintenance.health.verification.soak_steps import Soak
from orchestrator.maintenance.kubeadm.edits.put_back_steps import OverrideUnits
from orchestrator.maintenance.kubeadm.edits.settings import UNITS
from orchestrator.maintenance.kubeadm.edits.steps import VerifyEdits
from orchestrator.maintenance.kubeadm.packages.checks import REPOSITORY_KEY
from orchestrator.maintenance.kubeadm.packages.steps import MoveRepository
from orchestrator.maintenance.nodes.updates import output as host_updates_output
from orchestrator.maintenance.preflight import (
    Finding,
    Severity,
    accept_flags,
    findings_text,
    group_findings,
    is_accepted,
    is_hidden_note,
)
from orchestrator.maintenance.rolling import safeguards
from orchestrator.maintenance.rolling.durations import estimated_duration
from orchestrator.messages.text import elapsed, names, paragraphs
from orchestrator.output.text import count, wrap_to_terminal

if TYPE_CHECKING:
    from orchestrator.commands.upgrade.prepared import PreparedRollback, PreparedUpgrade
    from orchestrator.engine.plan import Plan
    from orchestrator.kube.versions import Version
    from orchestrator.maintenance.rolling.durations import Durations
    from orchestrator.messages.suggest import Suggestion

_WIDTH = 80
_MAX_ROWS = 9
_HANGING_INDENT = 2
_INDENT = " " * len("  1. ")
#: The outline lists new and old machines separately, although the plan alternates between them.
_STRATEGY_NOTES = {"replace": "each worker is drained once its new one is up"}


# ---- screens --------------------------------------------------------------------------------------------------------


def confirmation(upgrade: PreparedUpgrade, durations: Durations, cluster: str, *, verbose: bool) -> str:
    """Return what the user confirms. The findings themselves have been printed above it."""
    lines = _overview(upgrade, itinerary.legs(upgrade), durations, cluster)
    if warnings := _finding_names(f for f in upgrade.findings if f.severity is Severity.WARNING):
        lines += _labelled("Warnings", f"{names(warnings)} (see above)")
    return "\n".join(lines if verbose else [*lines, _verbose_hint(upgrade.findings)])


def plan_screen(
    upgrade: PreparedUpgrade, durations: Durations, cluster: str, apply: Suggestion, now: float, *, verbose: bool
) -> str:
    """Return the result of `upgrade plan`. It ends with a verdict and the next command, `apply`."""
    blocks = [
        trial_status(upgrade, now),
        services.table(upgrade.facts.layout.services) if upgrade.facts.layout.services else [],
    ]
    if upgrade.blocked_by_trial:
        blocks.append([findings_text(upgrade.findings, accepted=())])
    elif upgrade.has_nothing_to_do:
        relevant = [f for f in upgrade.findings if f.check in (*MAY_HIDE_NEWER_VERSION, REPOSITORY_KEY.name)]
        blocks += [findings_text(relevant, upgrade.accepted).splitlines(), [nothing_to_do(upgrade)]]
    else:
        if verbose:
            blocks.append(["Steps:", *output.waves(upgrade.plan, durations)])
        path = itinerary.legs(upgrade)
        blocks.append(_overview(upgrade, path, durations, cluster))
        findings = [_without_workload_list(finding) for finding in upgrade.findings]
        blocks.append(findings_text(findings, upgrade.accepted, verbose=verbose).splitlines())
        blocks.append(_verdict(upgrade, apply, itinerary.furthest_version(path), verbose=verbose))
    return paragraphs(*blocks)


def _without_workload_list(finding: Finding) -> Finding:
    """Leave out a long list of workloads that the overview has already shown."""
    if finding.check == APPLICATIONS_DOWN.name and len(finding.workloads) > MAX_NAMES:
        return replace(finding, text=f"downtime for {len(finding.workloads)} workloads (see above)")
    return finding


def rollback_confirmation(rollback: PreparedRollback, cluster: str, accepted: Collection[str]) -> str:
    """Return what the user confirms before a rollback."""
    plan = rollback.plan
    title = f"Roll back {describe_rollback(plan, cluster)}"
    no_measured_durations: Durations = {}
    lines = [
        *wrap_to_terminal(f"{title} ({estimated_duration(plan, no_measured_durations)})", _HANGING_INDENT),
        *outline(plan),
        *_labelled("API downtime", rollback_api_downtime(rollback)),
        *_labelled("Workload downtime", rollback_workload_downtime(rollback)),
        *_labelled("DATA LOSS" if rollback.losses else "Data loss", ". ".join(rollback.losses) or "none"),
    ]
    if rollback.data_dir:
        lines += _labelled("etcd's data", f"{rollback.data_dir} on {names(plan.nodes())} is moved aside and replaced")
    if accepted:
        lines += _labelled("Accepted", ", ".join(map(shown_name, accepted)))
    return "\n".join([*lines, *remainder_lines(rollback)])


def remainder_lines(rollback: PreparedRollback) -> list[str]:
    """List what a rollback does not revert. The advice is not wrapped, because it has commands to paste."""
    lines = []
    for remainder in rollback.remainders:
        first, *details = remainder.text.splitlines()
        lines += [f"  {line}" for line in wrap_to_terminal(f"- {first}", _HANGING_INDENT)]
        lines += [f"    {line}" for line in (*details, *remainder.advice.splitlines())]
    return ["Not rolled back:", *lines] if lines else []


def trial_status(upgrade: PreparedUpgrade, now: float) -> list[str]:
    """Return a line about the trial in progress, if there is one."""
    return (
        wrap_to_terminal(f"Trial {trials.describe(upgrade.facts.trial, now)}", _HANGING_INDENT)
        if upgrade.facts.trial
        else []
    )


def nothing_to_do(upgrade: PreparedUpgrade) -> str:
    """Say that there is nothing to do, unless a failed check may be hiding a newer version."""
    facts = upgrade.facts
    failed = (f for f in upgrade.findings if f.severity in (Severity.FORBIDDEN, Severity.ERROR))
    if hiding := _finding_names(f for f in failed if f.check in MAY_HIDE_NEWER_VERSION):
        return f"The cluster is at {facts.current}. Cannot check for a newer version until you fix {names(hiding)}."
    if facts.behind:
        return f"Nothing to do: the selected nodes are already at {facts.current}. Older nodes: {names(facts.behind)}"
    return f"Nothing to do: the cluster is already at {facts.current}."


def _overview(upgrade: PreparedUpgrade, path: list[itinerary.Leg], durations: Durations, cluster: str) -> list[str]:
    facts = upgrade.facts
    lines = [host_updates_output.text(facts.host_updates, durations), ""] if facts.host_updates.tasks else []
    lines += wrap_to_terminal(
        f"{_title(upgrade, cluster)} ({estimated_duration(upgrade.plan, durations)})", _HANGING_INDENT
    )
    lines += [*_path_lines(upgrade, path), *services.etcd_line(facts.layout.services, facts.etcd_hops)]
    chosen_automatically = bool(facts.strategy_reason)
    if chosen_automatically or facts.strategy != "rolling":
        note = facts.strategy_reason or _STRATEGY_NOTES.get(facts.strategy, "")
        lines += _labelled("Strategy", f"{facts.strategy} ({note})" if note else facts.strategy)
    lines += _labelled("API downtime", upgrade_api_downtime(upgrade))
    lines += _labelled("Workload downtime", workload_downtime(upgrade.findings))
    if losing := affected_workloads(upgrade.findings, EMPTY_DIR_DATA.name):
        lines += _labelled("DATA LOSS", f"in the emptyDir volumes of {count(len(losing), 'workload')} (EmptyDirData)")
    for label, text in safeguards.describe(upgrade.plan).items():
        lines += _labelled(label, text)
    lines += _soak_lines(upgrade)
    if facts.outdated_addons:
        lines += _labelled("Add-ons", f"upgraded from {facts.outdated_addons.listed}")
    if any(finding.check == VERSION_CHANGES.name for finding in upgrade.findings):
        lines += _labelled("Changes", _changes(upgrade))
    if kept := _kept_edits(upgrade.plan):
        lines += _labelled("Manual edits", f"kept for {', '.join(kept)}")
    if upgrade.options.trial_phase is TrialPhase.BEGIN and facts.hops:
        emulated = previous_minor(facts.hops[0].to)
        lines += _labelled(
            "Trial", f"the control plane emulates {emulated}; etcd, kubelets and addons are not upgraded"
        )
    if upgrade.options.trial_phase is TrialPhase.FINISH:
        lines += _labelled("Rollback", "no longer possible without data loss")
    if accepted := _accepted_errors(upgrade):
        lines += _labelled("Accepted errors", ", ".join(accepted))
    return lines


def _path_lines(upgrade: PreparedUpgrade, path: list[itinerary.Leg]) -> list[str]:
    if len(path) > 1:
        return ["", *itinerary.table(upgrade, path), "", "In each step:", *outline(upgrade.plan, once=True)]
    chores = [chore for leg in path for chore in leg.chores if chore != MoveRepository.label]  # the outline has that
    return [*outline(upgrade.plan), *(_labelled("Also", "; ".join(chores)) if chores else ())]


def _soak_lines(upgrade: PreparedUpgrade) -> list[str]:
    """Describe how long each soak lasts, and what it follows: a canary node, or the control plane."""
    soaks = list(upgrade.plan.steps_of(Soak.Params))
    if not soaks:
        drained = {step.node for step in upgrade.plan.steps_of(DrainParams)}
        workers = drained.difference(upgrade.plan.control_planes)
        has_later_workers = len(workers) > 1 and upgrade.facts.strategy != "all-at-once"
        text = "none; to watch the first worker, add --canary 1 --soak 10m"
        return _labelled("Soak", text) if has_later_workers else []
    subjects = []
    for step in soaks:
        is_canary_soak = "node" in step.params.checks
        subjects.append(step.node if is_canary_soak else "the control plane")
    distinct_subjects = list(dict.fromkeys(subjects))
    return _labelled("Soak", f"{elapsed(soaks[0].params.soak_s)} after {names(distinct_subjects)}")


def _accepted_errors(upgrade: PreparedUpgrade) -> list[str]:
    """Return the errors that the user has accepted."""
    accepted = _finding_names(f for f in upgrade.findings if is_accepted(f, upgrade.accepted))
    # Accepting a workload lowers its finding to a warning, so `is_accepted` misses it.
    if at_risk := affected_workloads((f for f in upgrade.findings if f.severity is Severity.WARNING), AT_RISK):
        accepted.append(f"{AT_RISK} ({names(at_risk, MAX_NAMES)})")
    return accepted


def _changes(upgrade: PreparedUpgrade) -> str:
    if changed := sum(map(len, changed_settings(upgrade.facts).values())):
        return f"the new version's (-v), and {count(changed, 'setting')} (upgrade plan --diff)"
    return "only those of the new version (-v)"


def _kept_edits(plan: Plan) -> list[str]:
    targets = [edit.target for step in plan.steps_of(VerifyEdits.Params) for edit in step.params.edits]
    if any(plan.steps_of(OverrideUnits.Params)):
        targets.append(UNITS)
    return list(dict.fromkeys(targets))


def _title(upgrade: PreparedUpgrade, cluster: str) -> str:
    facts = upgrade.facts
    if not facts.hops:
        return f"Update {cluster}; Kubernetes stays at {facts.current}"
    to = str(facts.target)
    if upgrade.options.trial_phase is TrialPhase.FINISH:
        return f"End the trial and finish upgrading {cluster} to {to}"
    start = "Start a trial upgrade of" if upgrade.options.trial_phase is TrialPhase.BEGIN else "Upgrade"
    # After a partial upgrade, the API servers already have the target version.
    origin = "" if str(facts.current) == to else f" from {facts.current}"
    return f"{start} {cluster}{origin} to {to}" + (f" in {len(facts.hops)} steps" if len(facts.hops) > 1 else "")


def _verdict(upgrade: PreparedUpgrade, apply: Suggestion, furthest: Version | None, *, verbose: bool) -> list[str]:
    lines = [] if verbose else [_verbose_hint(upgrade.findings)]
    if not upgrade.blocking_findings:
        warnings = group_findings(f for f in upgrade.findings if f.severity is Severity.WARNING)
        caveat = f", with {count(len(warnings), 'warning')}" if warnings else ""
        return [*lines, f"Ready to upgrade{caveat}.", f"Next: {apply}"]
    lines += wrap_to_terminal(
        f"Not ready to upgrade: blocked by {', '.join(_finding_names(upgrade.blocking_findings))}.", _HANGING_INDENT
    )
    if upgrade.loses_edits:
        lines.append(f"To keep the edits: {replace(apply, args=(*apply.args, KEEP_EDITS))}")
    else:
        lines.append("Next: fix the problems above, then run this command again.")
    if furthest:
        lines.append(f"To upgrade as far as possible: {_with_target(apply, furthest)}")
    if flags := accept_flags(upgrade.blocking_findings):
        args = [word for flag in flags for word in flag.split()]
        lines.append(f"To upgrade anyway: {replace(apply, args=(*apply.args, *args))}")
    return lines


def _with_target(apply: Suggestion, version: Version) -> Suggestion:
    pairs = pairwise(("", *apply.args))
    others = [word for previous, word in pairs if "--to" not in (previous, word.partition("=")[0])]
    return replace(apply, args=(*others, "--to", str(version).removeprefix("v")))


def _verbose_hint(findings: Iterable[Finding]) -> str:
    notes = group_findings(filter(is_hidden_note, findings))
    return f"Use -v to see all steps and {count(len(notes), 'note')}." if notes else "Use -v to see all steps."


def _labelled(label: str, text: str) -> list[str]:
    """Return `label: text`, wrapped, with the text in the same column for all labels."""
    column = len("Workload downtime: ")
    prefix = f"{label}:".ljust(column)
    # Wrapping would collapse the padding, so wrap with one word of the same width, and then put the prefix back.
    placeholder = "." * (column - 1) + " "
    first, *rest = wrap_to_terminal(placeholder + text, column)
    return [prefix + first[len(placeholder) :], *rest]


def _finding_names(findings: Iterable[Finding]) -> list[str]:
    return list(dict.fromkeys(finding.check for finding in findings))


# ---- what happens in which order ------------------------------------------------------------------------------------


def outline(plan: Plan, *, once: bool = False) -> list[str]:
    """Return a short numbered list of what the plan does to which nodes. With `once`, for any one version."""
    rows = outline_rows(plan)
    if once:
        repeated = (row for row in rows if row.activities != MoveRepository.label)
        rows = list({(row.activities, *row.nodes): replace(row, version="") for row in repeated}.values())
    several_versions = len({row.version for row in rows if row.version}) > 1
    shown = rows[:_MAX_ROWS]
    width = max((len(names(row.nodes, MAX_NAMES)) for row in shown), default=0)
    texts = [_row_text(row, column_width=width, with_version=several_versions) for row in shown]
    if any(len(_INDENT + text) > _WIDTH for text in texts):
        texts = [_row_text(row, column_width=None, with_version=several_versions) for row in shown]
    lines = []
    for number, text in enumerate(texts, start=1):
        lines += f"{number:>3}. {text}".splitlines()
    if len(rows) > _MAX_ROWS:
        lines.append(f"{_INDENT}... and {len(rows) - _MAX_ROWS} more")
    return lines


def _row_text(row: OutlineRow, *, column_width: int | None, with_version: bool) -> str:
    """Return a row's nodes and activities in two columns, or on two lines if `column_width` is None."""
    nodes = names(row.nodes, MAX_NAMES)
    if not nodes:
        return row.activities
    remarks = [f"to {row.version}"] if with_version and row.version else []
    if len(row.nodes) > 1:
        remarks.append(_pace(row))
    remark = f" ({', '.join(remarks)})" if remarks else ""
    if column_width is None:
        return f"{nodes}{remark}:\n{_INDENT}  {row.activities}"
    return f"{nodes:<{column_width}}  {row.activities}{remark}"


def _pace(row: OutlineRow) -> str:
    if row.parallel == len(row.nodes):
        return "all at once"
    return "one at a time" if row.parallel == 1 else f"{row.parallel} at a time"
