"""The plans of `os-upgrade`, `reboot` and `node run`. Pure.

Workers come first, so that a bad update or a node that does not come back never affects the control plane.

`steps.gate(node, NAME, *checks)` waits for health checks; NAME only tells a node's gates apart. `build.latest(node,
KIND)` is the ID of the node's latest planned step of that kind, or "" if there is none.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.engine.plan import History, PlanBuilder
from orchestrator.maintenance.drain import plan as cordons
from orchestrator.maintenance.host_updates.command_steps import (
    SEND_S,
    AwaitKubeletVersion,
    RemoveCommandFiles,
    RunHostCommand,
    RunPreparation,
    SendCommand,
)
from orchestrator.maintenance.host_updates.host_command import HostCommand
from orchestrator.maintenance.host_updates.options import RebootPolicy
from orchestrator.maintenance.host_updates.package_steps import FetchUpdates, InstallUpdates, UpdateMachine
from orchestrator.maintenance.host_updates.readiness import TRANSIENT
from orchestrator.maintenance.host_updates.reboot_steps import CheckReboot, Reboot
from orchestrator.maintenance.node_membership.add.plan import connection_params
from orchestrator.maintenance.node_membership.replace.plan import replace_batch
from orchestrator.maintenance.rolling.plan import GATE_S, PATCH_S, MaintenanceSteps
from orchestrator.maintenance.rolling.steps import TidyHost

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from orchestrator.engine.plan import Plan, Step
    from orchestrator.maintenance.host_updates.facts import HostUpdates, UpdateSelection
    from orchestrator.maintenance.host_updates.options import SystemOptions
    from orchestrator.maintenance.node_membership.add.plan import AddRequest, NewMachine
    from orchestrator.maintenance.node_membership.replace.plan import Replacement
    from orchestrator.maintenance.rolling.provisioning import Machines

#: Timeouts in seconds.
FETCH_S = 1800.0
INSTALL_S = 3600.0


@dataclass(frozen=True, slots=True)
class HostTask:
    """What is to be done on the host of a node."""

    name: str
    reboot: bool | None  # None: the host is asked after the installation
    updates: tuple[str, ...] = ()  # `NAME=VERSION`
    restarts_node_services: bool = False  # an update restarts the container runtime, the kubelet or the network
    control_plane: bool = False
    etcd_leader: bool = False
    command: HostCommand | None = None  # it may restart anything, so `restarts_node_services` is set too

    @property
    def idle(self) -> bool:
        """Whether there is nothing to do."""
        return not self.updates and self.command is None and self.reboot is False

    @property
    def may_reboot(self) -> bool:
        """Whether the host reboots, or might once its updates are installed."""
        return self.reboot is not False

    @property
    def needs_drain(self) -> bool:
        """Whether the work would disrupt pods, so that the node must be drained."""
        return self.restarts_node_services or bool(self.reboot)


@dataclass(frozen=True, slots=True)
class NewWorkers:
    """The machines that replace workers, and their updates."""

    replacements: tuple[Replacement, ...]  # for each worker that has something to do
    machines: Machines
    request: AddRequest
    selection: UpdateSelection  # the updates that a machine gets before it joins
    reboots: bool  # reboot a machine if its updates require it


def needs_reboot(host: HostUpdates, policy: RebootPolicy) -> bool | None:
    """Return whether a host reboots after its updates; None if that is only known once they are installed."""
    if policy is not RebootPolicy.IF_REQUIRED:
        return policy is RebootPolicy.ALWAYS
    is_already_pending = host.reboot_pending
    updates_requiring_reboot = host.packages_requiring_reboot
    if is_already_pending or updates_requiring_reboot:
        return True
    return None if host.updates else False


def system(
    hosts: Sequence[HostTask],
    control_planes: Sequence[str],
    options: SystemOptions,
    new: NewWorkers | None = None,
) -> Plan:
    """Plan the maintenance of `hosts`; `control_planes` has all of the cluster's. `new` replaces workers."""
    steps = MaintenanceSteps(PlanBuilder(plan=options.name), tuple(control_planes), options, options.reason)
    todo = [host for host in hosts if not host.idle]
    order = in_order(todo)
    canaries = order[: options.canary]
    others = order[options.canary :]
    last_node = order[-1].name if order else ""
    download(steps, [host for host in todo if not _is_replaced(host, new)], order=canaries or others)
    maintain(steps, canaries, last_node, new)
    if canaries and others and options.soak_s:
        replaced = {replacement.old: replacement.new.name for replacement in new.replacements} if new else {}
        soaks = ([steps.soak(replaced.get(host.name, host.name), replaces=host.name)] for host in canaries)
        steps.build.wave(*soaks)
    maintain(steps, others, last_node, new)
    subject = order[0].name if len(order) == 1 else f"{len(order)} nodes"
    verb = "run a command on" if options.hosts.command else options.kind
    return steps.build.plan(options.kind, f"{verb} {subject}" if order else options.kind)


def in_order(hosts: Iterable[HostTask]) -> list[HostTask]:
    """Return workers, then control plane nodes, with the etcd leader last.

    If a command upgrades Kubernetes, the control plane comes first: no kubelet may be newer than an API server.
    """

    def sort_key(host: HostTask) -> tuple[bool, bool]:
        upgrades = host.command is not None and host.command.kubelet_version is not None
        goes_late = not host.control_plane if upgrades else host.control_plane
        return goes_late, host.etcd_leader

    return sorted(hosts, key=sort_key)


def download(steps: MaintenanceSteps, hosts: Sequence[HostTask], order: Sequence[HostTask]) -> None:
    """Bring all packages and files to the hosts while they are in service. The first nodes of `order` install, too."""
    if not any(host.updates or host.command for host in hosts):
        return
    # A node's `before` hook must precede its installation, so with such a hook no node installs this early.
    first_batch = () if steps.options.hooks.before else _next_batch(steps, order)

    def lane(host: HostTask) -> Iterator[Step[Any]]:
        yield from fetch(steps, host)
        if host in first_batch:
            yield from install_in_service(steps, host)

    steps.build.wave(*(lane(host) for host in hosts))


def maintain(
    steps: MaintenanceSteps, hosts: Sequence[HostTask], last_node: str = "", new: NewWorkers | None = None
) -> None:
    """Add workers in batches, and control plane nodes one by one. `last_node` is the last one that is drained.

    While workers are out of service, the next nodes install their updates. While a control plane node is out of
    service they wait, because etcd may need all of the other members. They also wait for their hook, and for the
    first batch, so that a bad update reaches no other node.
    """
    remaining = hosts
    is_first = True
    while batch := _next_batch(steps, remaining):
        remaining = remaining[len(batch) :]
        if new and not batch[0].control_plane:
            by_old_name = {replacement.old: replacement for replacement in new.replacements}
            replacements = [by_old_name[host.name] for host in batch]
            replace_batch(steps, replacements, new.machines, new.request, partial(_update_machine, steps, new))
        else:
            lanes = [_node_steps(steps, host, last_node) for host in batch]
            next_batch_waits = is_first or batch[0].control_plane or steps.options.hooks.before
            if not next_batch_waits:
                lanes += [install_in_service(steps, host) for host in _next_batch(steps, remaining)]
            steps.build.wave(*lanes)
        is_first = False

    to_tidy = [host for host in hosts if host.command or (host.updates and not _is_replaced(host, new))]
    if to_tidy:
        steps.build.wave(*([steps.build.step(host.name, TidyHost.Params(), PATCH_S)] for host in to_tidy))


def _is_replaced(host: HostTask, new: NewWorkers | None) -> bool:
    return new is not None and not host.control_plane


def _next_batch(steps: MaintenanceSteps, hosts: Sequence[HostTask]) -> Sequence[HostTask]:
    """Return the next batch: the nodes that are out of service together."""
    leading_workers = list(takewhile(lambda host: not host.control_plane, hosts[: steps.options.max_unavailable]))
    return leading_workers or hosts[:1]  # a control plane node is a batch of its own


def _node_steps(steps: MaintenanceSteps, host: HostTask, last_node: str) -> Iterator[Step[Any]]:
    """Install the downloaded updates, and reboot. A node is only drained if its pods would be disrupted."""
    node = host.name
    yield steps.baseline(node)
    if node in steps.control_planes:
        yield steps.gate(node, "before", "api", "etcd")
    yield from steps.begin_node(node)
    yield from install_in_service(steps, host)
    settled = steps.gate(node, "settled", *steps.pod_checks(node, last=(node == last_node)))
    if host.needs_drain:
        yield from _out_of_service(steps, host, last_node)
        yield from steps.end_node(node, settled)
        return
    # No drain is planned. If the host is asked whether it needs a reboot, it is drained only if it says so.
    reboot_check = steps.build.latest(node, CheckReboot.Params)
    # A node that rebooted has already passed its health checks.
    updated = steps.gate(node, "updated", *steps.node_checks(node), unless=reboot_check)
    if reboot_check:
        yield from (_only_if(reboot_check, step) for step in _out_of_service(steps, host, last_node))
        yield from steps.end_node(node, _only_if(reboot_check, settled), updated)
    else:
        yield from steps.end_node(node, updated, disrupted=False)


def _only_if(reboot_check: str, step: Step[Any]) -> Step[Any]:
    return replace(step, params=msgspec.structs.replace(step.params, only_if=reboot_check))


def _out_of_service(steps: MaintenanceSteps, host: HostTask, last_node: str) -> list[Step[Any]]:
    """Drain the node, do what is left to do, and put the node back into service."""
    node = host.name

    def work(_drain: Step[Any]) -> Iterator[Step[Any]]:
        yield from steps.hand_over(node)  # the API's virtual IP, if there is one
        if host.command:
            params = RunHostCommand.Params(
                argv=host.command.argv,
                run_timeout_s=host.command.timeout_s,
                variables=host.command.variables,
                control_planes=steps.control_planes,
            )
            yield steps.build.step(node, params, host.command.timeout_s + steps.options.reboot_timeout_s)
        yield from install(steps, host)
        yield from reboot(steps, host)
        if host.command and host.command.kubelet_version:
            yield steps.build.step(node, AwaitKubeletVersion.Params(version=str(host.command.kubelet_version)), GATE_S)
        # The next drain needs a stable API.
        api_must_stay_up = node in steps.control_planes and node != last_node
        yield steps.gate(node, "back", *steps.node_checks(node), lasting=api_must_stay_up)
        yield from steps.take_back(node)

    return steps.out_of_service(node, work)


def fetch(steps: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Download the updates of a host, or send it the command's files and prepare it."""
    if host.command:
        yield steps.build.step(
            host.name,
            SendCommand.Params(program=host.command.program or host.command.argv[0], files=host.command.files),
            SEND_S,
        )
    if host.command and host.command.prepare:
        params = RunPreparation.Params(
            argv=host.command.prepare, run_timeout_s=host.command.timeout_s, variables=host.command.variables
        )
        yield steps.build.step(host.name, params, host.command.timeout_s + GATE_S)
    if host.updates:
        yield steps.build.step(host.name, FetchUpdates.Params(updates=host.updates), FETCH_S)


def install_in_service(steps: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Install the updates of a host before its drain, if they do not disrupt pods."""
    if not host.restarts_node_services:
        yield from install(steps, host)


def install(steps: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Install the updates of a host, unless an earlier step does. Then check whether it needs a reboot."""
    node = host.name
    build = steps.build
    if host.updates and not build.latest(node, InstallUpdates.Params):
        control_planes = steps.control_planes if host.restarts_node_services else ()
        yield build.step(node, InstallUpdates.Params(updates=host.updates, control_planes=control_planes), INSTALL_S)
    if host.reboot is None and not build.latest(node, CheckReboot.Params):
        yield build.step(node, CheckReboot.Params(), PATCH_S)


def reboot(steps: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Reboot a host, if it has to."""
    if host.may_reboot:
        params = Reboot.Params(
            control_planes=steps.control_planes,
            # The step checks again for transient activity, such as a package lock, unless that was accepted.
            accept=tuple(name for name in steps.options.accept if name in TRANSIENT),
            only_if=steps.build.latest(host.name, CheckReboot.Params),
        )
        yield steps.build.step(host.name, params, steps.options.reboot_timeout_s)


def _update_machine(steps: MaintenanceSteps, new: NewWorkers, machine: NewMachine) -> Iterator[Step[Any]]:
    """Update a machine before it joins, and reboot it if it then needs that."""
    build = steps.build
    connection = connection_params(machine)
    selection = new.selection
    params = UpdateMachine.Params(packages=selection.packages, exclude=selection.exclude, **connection)
    yield build.step(machine.name, params, FETCH_S + INSTALL_S)
    if new.reboots:
        reboot_check = build.step(machine.name, CheckReboot.Params(**connection), PATCH_S)
        yield reboot_check
        yield build.step(
            machine.name,
            Reboot.Params(before_join=True, only_if=reboot_check.id, **connection),
            steps.options.reboot_timeout_s,
        )


def undo_command(run: str, plan: Plan, history: History) -> Plan:
    """Return the nodes of `node run` to service, and remove its files. What the command did is not reverted."""
    uncordon_plan = cordons.undo(run, plan, history)
    build = PlanBuilder(of_run=run)
    build.waves += uncordon_plan.waves
    begun = {step.node for step in plan.steps() if step.id in history}
    preparations: dict[str, Step[Any]] = {step.node: step for step in plan.steps_of(RunPreparation.Params)}
    # Until a node's command starts, it is the preparation that may still be running.
    lanes = []
    for command in plan.steps_of(RunHostCommand.Params):
        if command.node in begun:
            job = command if command.id in history else preparations.get(command.node, command)
            removal = RemoveCommandFiles.Params(plan=job.params.plan, step=job.id)
            lanes.append([build.step(job.node, removal, PATCH_S)])
    if lanes:
        build.wave(*lanes)
    return build.plan(uncordon_plan.kind, uncordon_plan.title)
