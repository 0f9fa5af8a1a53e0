"""What an upgrade or a rollback will do, on one screen: for its confirmation, and for `upgrade plan`.

An upgrade has one hop for each version on its path.
In a trial, the new control plane emulates the previous minor version, so it can still be rolled back.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple

from orchestrator.accepting import shown_name
from orchestrator.cluster.unfinished import trial_output as trials
from orchestrator.commands.upgrade import output
from orchestrator.commands.upgrade.options import TrialPhase
from orchestrator.commands.upgrade.preflight.all_checks import MAY_HIDE_NEWER_VERSION
from orchestrator.commands.upgrade.preflight.edits import KEEP_EDITS
from orchestrator.commands.upgrade.services import output as services
from orchestrator.commands.upgrade.trial.plan import previous_minor
from orchestrator.maintenance.api_address.output import holders_causing_downtime
from orchestrator.maintenance.api_address.steps import HandOverAddress
from orchestrator.maintenance.drain_rules.params import AT_RISK
from orchestrator.maintenance.edits.steps import VerifyEdits
from orchestrator.maintenance.findings import (
    Finding,
    Severity,
    accept_flags,
    findings_text,
    group_findings,
    is_accepted,
    is_hidden_note,
)
from orchestrator.maintenance.host_updates import output as host_updates_output
from orchestrator.maintenance.rolling import safeguards
from orchestrator.maintenance.rolling.durations import estimated_duration, restarts_api
from orchestrator.maintenance.verification.soak_steps import Soak
from orchestrator.output.text import count, wrap_to_terminal
from orchestrator.text import elapsed, names

if TYPE_CHECKING:
    from orchestrator.commands.upgrade.prepared import PreparedRollback, PreparedUpgrade
    from orchestrator.engine.plan import Lane, Plan
    from orchestrator.maintenance.api_address.facts import ApiAddress
    from orchestrator.maintenance.rolling.durations import Durations
    from orchestrator.suggest import Suggestion

_WIDTH = 80
_MAX_ROWS = 9
_MAX_NAMES = 3
_HANGING_INDENT = 2
_INDENT = " " * len("  1. ")
#: Action -> its words in the outline. Other actions are left out, or are described by `_activities`.
_ACTIVITIES = {
    "packages.key": "renew signing key",
    HandOverAddress.name: "hand over virtual IP",
    "node.drain": "drain",
    "kubelet.upgrade": "upgrade kubelet",
    "kubeadm.rollback": "roll back control plane",
    "system.install": "update OS",
    "system.update": "update OS",
    "system.reboot": "reboot",
    "replace.create": "create machine",
    "machine.join": "join",
    "remove.node": "remove",
    "replace.destroy": "destroy machine",
}
#: Actions that concern the whole cluster, whichever node runs them.
_CLUSTER_ACTIVITIES = {"etcd.snapshot": "Back up etcd", "run.pause": "Pause until you resume the run"}
#: The outline lists new and old machines separately, although the plan alternates between them.
_STRATEGY_NOTES = {"replace": "each worker is drained once its new one is up"}


# ---- screens --------------------------------------------------------------------------------------------------------


def confirmation(upgrade: PreparedUpgrade, durations: Durations, cluster: str, *, verbose: bool) -> str:
    """Return what the user confirms. The findings themselves have been printed above it."""
    lines = _overview(upgrade, durations, cluster)
    if warnings := _finding_names(f for f in upgrade.findings if f.severity is Severity.WARNING):
        lines += _labelled("Warnings", f"{names(warnings)} (see above)")
    return "\n".join(lines if verbose else [*lines, _verbose_hint(upgrade.findings)])


def plan_screen(
    upgrade: PreparedUpgrade, durations: Durations, cluster: str, apply: Suggestion, now: float, *, verbose: bool
) -> str:
    """Return the result of `upgrade plan`. It ends with a verdict and the next command, `apply`."""
    blocks = [trial_status(upgrade, now), services.table(upgrade.services) if upgrade.services else []]
    if upgrade.blocked_by_trial:
        blocks.append([findings_text(upgrade.findings, accepted=())])
    elif upgrade.has_nothing_to_do:
        relevant = [f for f in upgrade.findings if f.check in (*MAY_HIDE_NEWER_VERSION, "RepositoryKey")]
        blocks += [findings_text(relevant, upgrade.accepted).splitlines(), [nothing_to_do(upgrade)]]
    else:
        if verbose:
            blocks.append(["Steps:", *output.waves(upgrade.plan, durations)])
        blocks.append(_overview(upgrade, durations, cluster))
        findings = [_without_workload_list(finding) for finding in upgrade.findings]
        blocks.append(findings_text(findings, upgrade.accepted, verbose=verbose).splitlines())
        blocks.append(_verdict(upgrade, apply, verbose=verbose))
    return "\n\n".join("\n".join(block) for block in blocks if block)


def _without_workload_list(finding: Finding) -> Finding:
    """Leave out a long list of workloads that the overview has already shown."""
    if finding.check == "ApplicationsDown" and len(finding.workloads) > _MAX_NAMES:
        return replace(finding, text=f"downtime for {len(finding.workloads)} workloads (see above)")
    return finding


def rollback_confirmation(rollback: PreparedRollback, cluster: str, accepted: Collection[str]) -> str:
    """Return what the user confirms before a rollback."""
    plan = rollback.plan
    restarted = [step.node for step in plan.steps() if restarts_api(step)]
    if any(step.params.without_api for step in plan.steps()):
        downtime = "the API is already down"
    elif restarted and len(plan.control_planes) == 1:
        downtime = f"yes, while the API server on {restarted[0]} restarts"
    else:
        downtime = ", and ".join(_address_outages(rollback.api_address, plan)) or "none expected"
    title = f"Roll back {names(plan.nodes(), _MAX_NAMES)} in {cluster} to {rollback.to}"
    no_measured_durations: Durations = {}
    lines = [
        *wrap_to_terminal(f"{title} ({estimated_duration(plan, no_measured_durations)})", _HANGING_INDENT),
        *outline(plan),
        *_labelled("API downtime", downtime),
        *_labelled("DATA LOSS" if rollback.losses else "Data loss", ". ".join(rollback.losses) or "none"),
    ]
    if rollback.data_dir:
        lines += _labelled("etcd's data", f"{rollback.data_dir} on {names(plan.nodes())} is moved aside and replaced")
    if accepted:
        lines += _labelled("Accepted", ", ".join(map(shown_name, accepted)))
    return "\n".join(lines)


def trial_status(upgrade: PreparedUpgrade, now: float) -> list[str]:
    """Return a line about the trial in progress, if there is one."""
    return wrap_to_terminal(f"Trial {trials.describe(upgrade.trial, now)}", _HANGING_INDENT) if upgrade.trial else []


def nothing_to_do(upgrade: PreparedUpgrade) -> str:
    """Say that there is nothing to do, unless a failed check may be hiding a newer version."""
    failed = (f for f in upgrade.findings if f.severity in (Severity.FORBIDDEN, Severity.ERROR))
    if hiding := _finding_names(f for f in failed if f.check in MAY_HIDE_NEWER_VERSION):
        return f"The cluster is at {upgrade.current}. Cannot check for a newer version until you fix {names(hiding)}."
    if upgrade.behind:
        return (
            f"Nothing to do: the selected nodes are already at {upgrade.current}. Older nodes: {names(upgrade.behind)}"
        )
    return f"Nothing to do: the cluster is already at {upgrade.current}."


def _overview(upgrade: PreparedUpgrade, durations: Durations, cluster: str) -> list[str]:
    lines = [host_updates_output.text(upgrade.host_updates, durations), ""] if upgrade.host_updates.tasks else []
    lines += wrap_to_terminal(
        f"{_title(upgrade, cluster)} ({estimated_duration(upgrade.plan, durations)})", _HANGING_INDENT
    )
    lines += [*outline(upgrade.plan), *services.etcd_line(upgrade.services, upgrade.etcd)]
    chosen_automatically = bool(upgrade.strategy_reason)
    if chosen_automatically or upgrade.strategy != "rolling":
        note = upgrade.strategy_reason or _STRATEGY_NOTES.get(upgrade.strategy, "")
        lines += _labelled("Strategy", f"{upgrade.strategy} ({note})" if note else upgrade.strategy)
    lines += _labelled("API downtime", _api_downtime(upgrade))
    lines += _labelled("Workload downtime", _workload_downtime(upgrade.findings))
    if losing := _workloads(upgrade.findings, "EmptyDirData"):
        lines += _labelled("DATA LOSS", f"in the emptyDir volumes of {count(len(losing), 'workload')} (EmptyDirData)")
    for label, text in safeguards.describe(upgrade.plan).items():
        lines += _labelled(label, text)
    lines += _soak_lines(upgrade.plan)
    if upgrade.addons:
        lines += _labelled("Add-ons", f"upgraded from {upgrade.addons.listed}")
    if kept := _kept_edits(upgrade.plan):
        lines += _labelled("Manual edits", f"kept for {', '.join(kept)}")
    if upgrade.phase is TrialPhase.BEGIN and upgrade.hops:
        emulated = previous_minor(upgrade.hops[0].to)
        lines += _labelled(
            "Trial", f"the control plane emulates {emulated}; etcd, kubelets and addons are not upgraded"
        )
    if upgrade.phase is TrialPhase.FINISH:
        lines += _labelled("Rollback", "no longer possible without data loss")
    if accepted := _accepted_errors(upgrade):
        lines += _labelled("Accepted errors", ", ".join(accepted))
    return lines


def _soak_lines(plan: Plan) -> list[str]:
    """Describe how long each soak lasts, and what it follows: a canary node, or the control plane."""
    soaks = list(plan.steps_of(Soak.Params))
    if not soaks:
        return []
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
    if at_risk := _workloads((f for f in upgrade.findings if f.severity is Severity.WARNING), AT_RISK):
        accepted.append(f"{AT_RISK} ({names(at_risk, _MAX_NAMES)})")
    return accepted


def _kept_edits(plan: Plan) -> list[str]:
    return list(dict.fromkeys(edit.target for step in plan.steps_of(VerifyEdits.Params) for edit in step.params.edits))


def _title(upgrade: PreparedUpgrade, cluster: str) -> str:
    if not upgrade.hops:
        return f"Update {cluster}; Kubernetes stays at {upgrade.current}"
    *via, to = (str(hop.to) for hop in upgrade.hops)
    if upgrade.phase is TrialPhase.FINISH:
        return f"End the trial and finish upgrading {cluster} to {to}"
    start = "Start a trial upgrade of" if upgrade.phase is TrialPhase.BEGIN else "Upgrade"
    # After a partial upgrade, the API servers already have the target version.
    origin = "" if str(upgrade.current) == to else f" from {upgrade.current}"
    return f"{start} {cluster}{origin} to {to}" + (f" via {', '.join(via)}" if via else "")


def _verdict(upgrade: PreparedUpgrade, apply: Suggestion, *, verbose: bool) -> list[str]:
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
    if flags := accept_flags(upgrade.blocking_findings):
        args = [word for flag in flags for word in flag.split()]
        lines.append(f"To upgrade anyway: {replace(apply, args=(*apply.args, *args))}")
    return lines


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


# ---- downtime and duration ------------------------------------------------------------------------------------------


def _api_downtime(upgrade: PreparedUpgrade) -> str:
    by_check = {finding.check: finding for finding in upgrade.findings}
    restarts = any(map(restarts_api, upgrade.plan.steps()))
    outages = []
    if restarts and (single_control_plane := by_check.get("SingleControlPlane")):
        per_version = " for each version" if len(upgrade.hops) > 1 else ""
        outages.append(f"15-45s{per_version} while {single_control_plane.where} is upgraded")
    elif restarts and "EtcdQuorum" in by_check:
        outages.append("up to a minute each time an etcd member restarts")
    rebooting_nodes = upgrade.host_updates.api_downtime_nodes  # only those whose reboot takes the API down
    if rebooting_nodes:
        outages.append(f"while {names(list(rebooting_nodes), _MAX_NAMES)} reboots")
    outages += _address_outages(upgrade.api_address, upgrade.plan)
    is_single_restart_outage = len(outages) == 1 and not rebooting_nodes  # a reboot also stops the node's pods
    if is_single_restart_outage:
        return f"{outages[0]}; pods keep running"
    return ", and ".join(outages) or "none expected"


def _address_outages(address: ApiAddress | None, plan: Plan) -> list[str]:
    """Describe the downtime of an address on the control plane nodes that cannot be handed over."""
    restarted = {step.node for step in plan.steps() if restarts_api(step)}
    if address and (holders := holders_causing_downtime(address, restarted)):
        return [f"for clients of {address.address} while the API server on {names(holders, _MAX_NAMES)} restarts"]
    return []


def _workload_downtime(findings: Sequence[Finding]) -> str:
    if down := _workloads(findings, "ApplicationsDown", AT_RISK):
        return ", ".join(down)
    if unknown := _workloads(findings, "ApplicationsUnknown"):
        return f"possible for {names(unknown, _MAX_NAMES)}"
    if any(finding.check in ("ForecastIncomplete", "PodsRefused") for finding in findings):
        return "unknown"
    return "none expected"


def _workloads(findings: Iterable[Finding], *checks: str) -> list[str]:
    return [name for finding in findings if finding.check in checks for name in finding.workloads]


# ---- what happens in which order ------------------------------------------------------------------------------------


@dataclass(slots=True)
class _NodeGroup:
    """Nodes that go through the same activities."""

    activities: str
    version: str = ""
    nodes: list[str] = field(default_factory=list)  # empty if the activity concerns the whole cluster
    node_count_by_wave: Counter[int] = field(default_factory=Counter)

    def add(self, node: str, wave_index: int) -> None:
        self.nodes.append(node)
        self.node_count_by_wave[wave_index] += 1

    @property
    def parallel(self) -> int:
        """The largest number of these nodes in one wave."""
        return max(self.node_count_by_wave.values(), default=1)


def outline(plan: Plan) -> list[str]:
    """Return a short numbered list of what the plan does to which nodes."""
    rows = _rows(plan)
    several_versions = len({row.version for row in rows if row.version}) > 1
    shown = rows[:_MAX_ROWS]
    width = max((len(names(row.nodes, _MAX_NAMES)) for row in shown), default=0)
    texts = [_row_text(row, column_width=width, with_version=several_versions) for row in shown]
    if any(len(_INDENT + text) > _WIDTH for text in texts):
        texts = [_row_text(row, column_width=None, with_version=several_versions) for row in shown]
    lines = []
    for number, text in enumerate(texts, start=1):
        lines += f"{number:>3}. {text}".splitlines()
    if len(rows) > _MAX_ROWS:
        lines.append(f"{_INDENT}... and {len(rows) - _MAX_ROWS} more")
    return lines


def _row_text(row: _NodeGroup, *, column_width: int | None, with_version: bool) -> str:
    """Return a row's nodes and activities in two columns, or on two lines if `column_width` is None."""
    nodes = names(row.nodes, _MAX_NAMES)
    if not nodes:
        return row.activities
    remarks = [f"to {row.version}"] if with_version and row.version else []
    if len(row.nodes) > 1:
        remarks.append(_pace(row))
    remark = f" ({', '.join(remarks)})" if remarks else ""
    if column_width is None:
        return f"{nodes}{remark}:\n{_INDENT}  {row.activities}"
    return f"{nodes:<{column_width}}  {row.activities}{remark}"


def _pace(row: _NodeGroup) -> str:
    if row.parallel == len(row.nodes):
        return "all at once"
    return "one at a time" if row.parallel == 1 else f"{row.parallel} at a time"


class _RowKey(NamedTuple):
    """What the nodes of a row have in common."""

    activities: str
    version: str
    is_control_plane: bool


def _rows(plan: Plan) -> list[_NodeGroup]:
    """Group nodes with the same activities, version and role. A cluster-wide activity ends all groups."""
    rows: list[_NodeGroup] = []
    open_rows: dict[_RowKey, _NodeGroup] = {}  # the rows that further nodes can join
    control_planes = plan.control_planes
    for wave_index, wave in enumerate(plan.waves):
        for lane in wave.lanes:
            if cluster_rows := _cluster_rows(lane):
                rows += cluster_rows
                open_rows.clear()
            activities = ", ".join(dict.fromkeys(_activities(lane, plan)))
            if not activities:
                continue
            key = _RowKey(activities, _target_version(lane), is_control_plane=lane.node in control_planes)
            row = open_rows.get(key)
            if row is None or lane.node in row.nodes:  # a node's second turn gets a new row
                row = _NodeGroup(activities, key.version)
                rows.append(row)
                open_rows[key] = row
            row.add(lane.node, wave_index)
    return rows


def _cluster_rows(lane: Lane) -> list[_NodeGroup]:
    return [_NodeGroup(_CLUSTER_ACTIVITIES[step.action]) for step in lane.steps if step.action in _CLUSTER_ACTIVITIES]


def _target_version(lane: Lane) -> str:
    return next((s.params.version for s in lane.steps if s.action in ("kubeadm.upgrade", "kubelet.upgrade")), "")


def _activities(lane: Lane, plan: Plan) -> Iterator[str]:
    for step in lane.steps:
        activity = _ACTIVITIES.get(step.action, "")
        if step.action == "kubeadm.upgrade" and restarts_api(step):
            activity = "upgrade control plane"
        elif step.action == "packages.downgrade":
            activity = f"downgrade {step.params.packages[0]}"
        elif step.action == "service.switch":
            verb = "upgrade" if plan.kind == "upgrade" else "roll back"
            _, _, component = step.id.rpartition(":")
            activity = f"{verb} {component}"
        if activity:
            yield f"{activity} if needed" if step.params.only_if else activity
