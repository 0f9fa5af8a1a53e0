"""The screens and the JSON output of `os-upgrade`, `reboot` and `node run`.

A task's `reboot` is True, False, or `REBOOT_IF_REQUIRED` if that is only known after its updates or its command.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from typing import TYPE_CHECKING

from orchestrator.engine.host import format_command
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.kubeadm.api_address import output as api_address
from orchestrator.maintenance.nodes.updates.host_command import HostCommand
from orchestrator.maintenance.nodes.updates.plan import REBOOT_IF_REQUIRED, in_order
from orchestrator.maintenance.nodes.updates.reboot_steps import Reboot
from orchestrator.maintenance.preflight import Severity
from orchestrator.maintenance.rolling import safeguards
from orchestrator.messages.text import elapsed, names, size, without_passwords
from orchestrator.output.bodies import build
from orchestrator.output.run_result import HostUpdatesShape, UpdateShape
from orchestrator.output.text import columns, count, wrap_to_terminal

if TYPE_CHECKING:
    from orchestrator.maintenance.nodes.updates.command import HostWork, PreparedMaintenance
    from orchestrator.maintenance.nodes.updates.facts import HostUpdates
    from orchestrator.maintenance.nodes.updates.options import SystemOptions
    from orchestrator.maintenance.nodes.updates.plan import HostTask, RebootDecision

#: How long the API is usually down while a host that it depends on reboots.
USUAL_DOWNTIME = "1-3 minutes"
#: Limits that keep the confirmation on one screen: groups of nodes, and names in a list.
_MAX_GROUPS = 6
_MAX_NAMES = 3


def document(work: HostWork) -> list[HostUpdatesShape]:
    """Return the hosts for the JSON document."""
    return [_host_document(work, task) for task in work.tasks]


def _host_document(work: HostWork, task: HostTask) -> HostUpdatesShape:
    host = work.updates_by_host[task.name]
    is_replaced = task.name in work.replaced
    return build(
        HostUpdatesShape,
        host,
        node=task.name,
        updates=[build(UpdateShape, update, old=update.old or None, size_bytes=update.size) for update in host.updates],
        download_bytes=sum(update.size for update in host.updates),
        drain=task.needs_drain or is_replaced,
        reboot=False if is_replaced else task.reboot,
        replaced_by=work.replaced.get(task.name),
    )


def text(work: HostWork, last_durations_s: Mapping[tuple[str, str], float]) -> str:
    """Return the details: each host's packages, and the API downtime. Hosts with the same work share a table.

    `last_durations_s` has the last duration of each step, by step and node.
    """
    lines = []
    for tasks in _group_by_same_work(work):
        lines += _host_details(work.updates_by_host[tasks[0].name], tasks)
    lines += [f"{old}: replace with {new}" for old, new in work.replaced.items()]
    return "\n".join([*lines, *_reboot_downtime_lines(work, last_durations_s)])


def _group_by_same_work(work: HostWork) -> list[list[HostTask]]:
    groups: dict[tuple[HostUpdates, bool, RebootDecision], list[HostTask]] = {}
    for task in work.tasks:
        if task.name not in work.replaced:
            updates_without_os_name = replace(work.updates_by_host[task.name], system="")
            key = (updates_without_os_name, task.needs_drain, task.reboot)
            groups.setdefault(key, []).append(task)
    return list(groups.values())


def release_warnings(work: HostWork) -> list[str]:
    """Warn about hosts that miss updates because they are locked to an older OS release."""
    locked: dict[str, list[str]] = {}
    for name, host in work.updates_by_host.items():
        if newer_release := host.release:
            locked.setdefault(newer_release, []).append(name)
    return [f"{names(nodes)}: {_newer_release(release)}" for release, nodes in locked.items()]


def confirmation(
    prepared: PreparedMaintenance,
    options: SystemOptions,
    cluster: str,
    last_durations_s: Mapping[tuple[str, str], float],
    estimate: str,
) -> str:
    """Return the screen before the question: which nodes, in which order, the downtime, and what was accepted."""
    work = prepared.work
    todo = in_order(task for task in work.tasks if not task.idle)
    verb = {"reboot": "Reboot", "os-upgrade": "Update the OS on"}.get(options.kind, "Run a command on")
    lines = [f"{verb} {count(len(todo), 'node')} of {cluster} ({estimate})"]
    lines += _numbered_groups(work, todo)
    if idle := [task.name for task in work.tasks if task.idle]:
        lines.append(f"Nothing to do on {names(idle, _MAX_NAMES)}.")
    lines += _pace(todo, options, prepared.strategy)
    for label, description in safeguards.describe(prepared.plan).items():
        lines += wrap_to_terminal(f"{label}: {description}", indent=2)
    if options.host_options.command:
        lines += _command_lines(options.host_options.command)
    if work.api_downtime_nodes:
        lines += _reboot_downtime_lines(work, last_durations_s)
    else:
        lines += _api_impact_lines(prepared)
    lines += [f"etcd is backed up before {task.name} reboots." for task in todo if task.needs_snapshot]
    if any(task.updates for task in todo):
        lines.append("Package updates cannot be undone. To list them, add -v.")
    # A run only starts if the user has accepted all errors.
    accepted = _finding_names(prepared, Severity.ERROR)
    accepted_workload_risks = options.drain_params.accepted_risks
    if accepted_workload_risks:
        accepted.append(AT_RISK)
    if accepted:
        lines.append(f"Accepted: {', '.join(accepted)}")
    if warnings := _finding_names(prepared, Severity.WARNING):
        lines.append(f"Warnings: {names(warnings)} (see above)")
    return "\n".join(lines)


def _numbered_groups(work: HostWork, todo: Sequence[HostTask]) -> list[str]:
    """List the nodes in order. Consecutive nodes with the same role and the same work share a line."""
    consecutive = groupby(todo, key=lambda task: (task.control_plane, _summary(work, task)))
    groups = [list(tasks) for _, tasks in consecutive]
    lines = []
    for number, tasks in enumerate(groups[:_MAX_GROUPS], start=1):
        nodes = names([task.name for task in tasks], _MAX_NAMES)
        lines.append(f"  {number}. {nodes}: {_summary(work, tasks[0])}")
    if omitted := sum(len(tasks) for tasks in groups[_MAX_GROUPS:]):
        lines.append(f"  ... and {count(omitted, 'more node')} (-v shows them)")
    return lines


def result(work: HostWork, rebooted: Collection[str], took_s: float | None) -> str:
    """Return the last lines of a finished run: a line for each node, then the total. `took_s` is None if unknown."""
    todo = in_order(task for task in work.tasks if not task.idle)
    lines = []
    for task in todo:
        done = []
        if task.name in work.replaced:
            done.append(f"replaced by {work.replaced[task.name]}")
        elif task.updates:
            done.append(f"updated ({count(len(task.updates), 'package')})")
        elif task.command:
            done.append("ran the command")
        if task.name in rebooted:
            done.append("rebooted")
        lines.append(f"node/{task.name} {', '.join(done) or 'unchanged'}")
    if any(task.command for task in todo):
        verb = "Ran the command on"
    elif work.replaced or any(task.updates for task in todo):
        verb = "Updated"
    else:
        verb = "Rebooted"
    duration = "" if took_s is None else f" in {elapsed(took_s)}"
    lines.append(f"{verb} {count(len(todo), 'node')}{duration}. The health checks passed.")
    return "\n".join(lines)


def _command_lines(command: HostCommand) -> list[str]:
    lines = wrap_to_terminal(
        f"Command, as root: {format_command([*map(without_passwords, command.argv)], most=300)}", indent=2
    )
    if command.prepare:
        preparation = format_command([*map(without_passwords, command.prepare)])
        lines += wrap_to_terminal(f"On all hosts, before the first drain: {preparation}", indent=2)
    if command.files:
        lines += wrap_to_terminal(f"Copied from this machine: {names([file.name for file in command.files])}", indent=2)
    return [*lines, "What the command does cannot be undone."]


def _api_impact_lines(prepared: PreparedMaintenance) -> list[str]:
    """Say what clients of the API may notice in a run whose reboots cause no API downtime."""
    control_planes = prepared.plan.control_planes
    quorum_needs_all = len(control_planes) < 3
    if quorum_needs_all and any(task.command and task.control_plane for task in prepared.work.tasks):
        return [f"The API may be down if the command restarts Kubernetes on {names(control_planes)}."]
    stopping = [task for task in prepared.work.tasks if task.command or task.may_reboot]
    reboots = any(task.control_plane and task.may_reboot for task in stopping)
    notes = api_address.describe(prepared.api_address, [task.name for task in stopping], reboots=reboots)
    lines = [line for note in notes for line in wrap_to_terminal(note, indent=2)]
    if not lines:
        return ["No API downtime is expected."]
    return lines


def _finding_names(prepared: PreparedMaintenance, severity: Severity) -> list[str]:
    return list(dict.fromkeys(finding.check for finding in prepared.findings if finding.severity is severity))


def _pace(todo: Sequence[HostTask], options: SystemOptions, strategy: str) -> list[str]:
    """Say how many nodes are out of service at once."""
    workers = sum(not task.control_plane for task in todo)
    lines = []
    if workers and strategy == "all-at-once":
        lines.append("All workers are drained at once, ignoring PDBs: their workloads will be down.")
    elif workers > 1 and options.max_unavailable > 1:
        lines.append(f"Up to {options.max_unavailable} workers at a time, control plane nodes one at a time.")
    elif len(todo) > 1:
        lines.append("One node at a time.")
    if options.soak_s and 0 < options.canary < len(todo):
        first = count(options.canary, "canary node")
        lines.append(f"After {first}, the cluster must stay healthy for {elapsed(options.soak_s)}.")
    elif len(todo) > 1 and strategy != "all-at-once":
        lines.append("No soak. To watch the first node before the rest, add --canary 1 --soak 10m.")
    return lines


def _reboot_downtime_lines(work: HostWork, last_durations_s: Mapping[tuple[str, str], float]) -> list[str]:
    lines = []
    for name in work.api_downtime_nodes:
        last_s = last_durations_s.get((Reboot.name, name))
        duration = f"about {elapsed(last_s)}" if last_s else USUAL_DOWNTIME
        is_certain = any(task.name == name and task.reboot is True for task in work.tasks)
        when = "while" if is_certain else "if"
        lines.append(f"API downtime: {duration} {when} {name} reboots ({work.outage_reason}).")
    return lines


def _host_details(host: HostUpdates, tasks: list[HostTask]) -> list[str]:
    what = _effect(host, tasks[0])
    if host.updates:
        download = size(sum(update.size for update in host.updates))
        what = f"{count(len(host.updates), 'package')}, {download} to download; {what}"
    lines = [f"{names([t.name for t in tasks])}: {what}"]
    rows = [(u.name, u.old or "none", u.new, "security" if u.security else "") for u in host.updates]
    if rows:
        lines += [f"  {line}" for line in columns(("PACKAGE", "INSTALLED", "NEW", ""), rows, optional=("INSTALLED",))]
    if host.kept:
        lines.append(f"  kept back: {names(host.kept)}")
    if host.release:
        lines.append(f"  {_newer_release(host.release)}")
    return lines


def _newer_release(release: str) -> str:
    return (
        f"locked to an older OS release. To get newer packages, run there: `echo {release} > /etc/dnf/vars/releasever`"
    )


def _summary(work: HostWork, task: HostTask) -> str:
    """Describe the work on one node in a few words."""
    if task.name in work.replaced:
        return "replace with a new machine"
    effect = _effect(work.updates_by_host[task.name], task, max_causes=1)
    return f"{count(len(task.updates), 'package')}; {effect}" if task.updates else effect


def _effect(host: HostUpdates, task: HostTask, max_causes: int = _MAX_NAMES) -> str:
    """Say whether the node is drained and rebooted, with up to `max_causes` packages that require it."""
    if task.idle:
        return "nothing to do"
    if task.command:
        return _command_effect(task)
    if task.reboot is True:
        if causing_packages := host.packages_requiring_reboot:
            return f"drain, reboot (for {names(causing_packages, max_causes)})"
        return "drain, reboot (already pending)" if host.reboot_pending else "drain, reboot"
    if disruptive_packages := host.disruptive_packages:
        reboot = "reboot if required" if task.reboot is REBOOT_IF_REQUIRED else "no reboot"
        return f"drain (for {names(disruptive_packages, max_causes)}), {reboot}"
    return "drain and reboot only if required" if task.reboot is REBOOT_IF_REQUIRED else "no drain, no reboot"


def _command_effect(task: HostTask) -> str:
    if task.reboot is REBOOT_IF_REQUIRED:
        return "drain, run, reboot if required"
    return "drain, run, reboot" if task.reboot else "drain, run"
