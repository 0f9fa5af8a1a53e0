"""Find out what a host needs: updates, the user's command, and a reboot if it can have one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.facts.queries import REBOOT
from orchestrator.cluster.facts.reboot import parse_reboot
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.kube.model import Node
from orchestrator.maintenance.nodes.updates import plan as planner
from orchestrator.maintenance.nodes.updates.containerd import (
    CONTAINERD_CONFIG,
    TRY_CONTAINERD,
    changes_minor_version,
    parse_trial,
)
from orchestrator.maintenance.nodes.updates.containers import find_unbootable
from orchestrator.maintenance.nodes.updates.facts import UPDATES, HostUpdates, parse_updates, query_arguments
from orchestrator.maintenance.nodes.updates.host_command import (
    HostCommand,
    has_version,
)
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy
from orchestrator.maintenance.nodes.updates.plan import REBOOT_IF_REQUIRED, RebootDecision
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest

CANNOT_REBOOT = Check(
    "CannotReboot", Severity.FORBIDDEN, "a host that needs a reboot is a container, or runs this very command"
)
REBOOT_UNKNOWN = Check("RebootUnknown", Severity.FORBIDDEN, "`--if-required` cannot tell whether a host needs a reboot")

#: For a host whose packages are not read, because the run installs none.
_NO_UPDATES = HostUpdates(system="")


def find_reboot_refusals(reader: ClusterReader, nodes: Sequence[Node], options: HostOptions) -> dict[str, Finding]:
    """Return the finding for each of these nodes whose host must not be rebooted."""
    no_reboot_flags = ("--reboot", "never") if options.selection or options.command else ()
    containers = find_unbootable(reader, [node.name for node in nodes])
    reboot_refusals = {}
    for node in nodes:
        if node.name in containers:
            problem = "cannot reboot: it is a container that shares its host's kernel"
            remedy = f"exclude it with --skip-node {node.name}"
        elif options.is_local(node):
            problem = "cannot reboot while this command is running on it"
            remedy = f"run the command on another machine, or exclude the node with --skip-node {node.name}"
        else:
            continue
        if no_reboot_flags:
            remedy += "; or update it without a reboot: --reboot never"
        reboot_refusals[node.name] = CANNOT_REBOOT.finding(node.name, problem, remedy, override_flags=no_reboot_flags)
    return reboot_refusals


def read_host_updates(
    reader: ClusterReader, options: HostOptions, reboot_refusals: Mapping[str, Finding], name: str
) -> HostUpdates:
    """Return the host's pending updates, and whether it already needs a reboot."""
    if options.selection:
        host = parse_updates(name, reader.ask(name, UPDATES, *query_arguments(options.selection)))
        return replace(host, findings=(*host.findings, *_try_new_containerd(reader, name, host)))
    if options.policy is not RebootPolicy.IF_REQUIRED or options.command:
        return _NO_UPDATES  # the policy decides about the reboot, or a check after the command does
    answer = parse_reboot(reader.ask(name, REBOOT))
    if answer.required is None:
        if name in reboot_refusals:  # "reboot it anyway" would be the wrong hint
            return replace(_NO_UPDATES, findings=(reboot_refusals[name],))
        text = f"cannot determine whether it needs a reboot: {answer.unknown}"
        remedy = f"fix that on {name}, or reboot it anyway: {suggest.orchestrator('reboot', name)}"
        return replace(_NO_UPDATES, findings=(REBOOT_UNKNOWN.finding(name, text, remedy),))
    return replace(_NO_UPDATES, reboot_pending=answer.required, packages_requiring_reboot=answer.packages)


def _try_new_containerd(reader: ClusterReader, name: str, host: HostUpdates) -> Iterator[Finding]:
    """If the updates include another minor version of containerd, try it with the host's configuration."""
    for update in filter(changes_minor_version, host.updates):
        answer = reader.ask(name, TRY_CONTAINERD, update.name, update.new)
        trial = parse_trial(name, update.name, update.new, answer)
        # The package may only be installable together with the other updates, which were simulated already.
        yield from (finding for finding in trial.findings if finding.check == CONTAINERD_CONFIG.name)


def pending_command(command: HostCommand | None, kubelet_version: str) -> HostCommand | None:
    """Return the user's command, unless the node already has the version that it installs."""
    if command and command.kubelet_version and has_version(kubelet_version, command.kubelet_version):
        return None
    return command


def decide_reboot(host: HostUpdates, options: HostOptions, *, runs_command: bool) -> RebootDecision:
    """Decide whether a host reboots, provided that it can."""
    is_already_upgraded = options.command is not None and not runs_command
    if is_already_upgraded:
        return False
    if runs_command and options.policy is RebootPolicy.IF_REQUIRED:
        return REBOOT_IF_REQUIRED  # only known once the command has run
    return planner.needs_reboot(host, options.policy)
