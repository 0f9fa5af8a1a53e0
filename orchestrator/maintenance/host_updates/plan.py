"""The plans of `os-upgrade`, `reboot` and `node run`. Pure.

Workers come first, so that a bad update or a node that does not come back never affects the control plane.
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
from orchestrator.maintenance.node_membership.add.plan import place_of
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
    restarts: bool = False  # an update restarts the container runtime, the kubelet or the network
    control_plane: bool = False
    etcd_leader: bool = False
    command: HostCommand | None = None  # it may restart anything, so `restarts` is set too

    @property
    def idle(self) -> bool:
        """Whether there is nothing to do."""
        return not self.updates and self.command is None and self.reboot is False

    @property
    def disturbed(self) -> bool:
        """Whether the work would disrupt pods, so that the node must be drained."""
        return self.restarts or bool(self.reboot)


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
    if host.reboot or host.reboots:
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
    first, others = order[: options.canary], order[options.canary :]
    last = order[-1].name if order else ""
    download(steps, [host for host in todo if host.control_plane or not new], first or others)
    maintain(steps, first, last, new)
    if first and others and options.soak_s:
        replaced = {one.old: one.new.name for one in new.replacements} if new else {}
        soaks = ([steps.soak(replaced.get(host.name, host.name), replaces=host.name)] for host in first)
        steps.build.wave(*soaks)
    maintain(steps, others, last, new)
    what = order[0].name if len(order) == 1 else f"{len(order)} nodes"
    verb = "run a command on" if options.hosts.command else options.kind
    return steps.build.plan(options.kind, f"{verb} {what}" if order else options.kind)


def in_order(hosts: Iterable[HostTask]) -> list[HostTask]:
    """Return workers, then control plane nodes, with the etcd leader last.

    If a command upgrades Kubernetes, the control plane comes first: no kubelet may be newer than an API server.
    """

    def place(host: HostTask) -> tuple[bool, bool]:
        upgrades = host.command is not None and host.command.kubelet_version is not None
        return (not host.control_plane if upgrades else host.control_plane), host.etcd_leader

    return sorted(hosts, key=place)


def download(steps: MaintenanceSteps, hosts: Sequence[HostTask], order: Sequence[HostTask]) -> None:
    """Bring all packages and files to the hosts while they are in service. The first nodes of `order` install, too."""
    first = () if steps.options.hooks.before else _next(steps, order)
    if any(host.updates or host.command for host in hosts):
        steps.build.wave(
            *((*fetch(steps, host), *(install_in_service(steps, host) if host in first else ())) for host in hosts)
        )


def maintain(steps: MaintenanceSteps, hosts: Sequence[HostTask], last: str = "", new: NewWorkers | None = None) -> None:
    """Add workers in batches, and control plane nodes one by one. `last` is the last node that is drained.

    While workers are out of service, the next nodes install their updates. While a control plane node is out of
    service they wait, because etcd may need all of the other members. They also wait for their hook, and for the
    first batch, so that a bad update reaches no other node.
    """
    done, size = 0, steps.options.max_unavailable
    while group := _next(steps, hosts[done : done + size]):
        done += len(group)
        if new and not group[0].control_plane:
            batch = [one for host in group for one in new.replacements if one.old == host.name]
            replace_batch(steps, batch, new.machines, new.request, partial(_update_machine, steps, new))
        else:
            is_first = done == len(group)
            waits = is_first or group[0].control_plane or steps.options.hooks.before
            following = () if waits else _next(steps, hosts[done : done + size])
            nodes = (_node(steps, host, last) for host in group)
            steps.build.wave(*nodes, *(install_in_service(steps, host) for host in following))
    if updated := [host.name for host in hosts if host.command or (host.updates and (host.control_plane or not new))]:
        steps.build.wave(*([steps.build.step(node, TidyHost.Params(), PATCH_S)] for node in updated))


def _next(steps: MaintenanceSteps, hosts: Sequence[HostTask]) -> Sequence[HostTask]:
    """Return the next batch: the nodes that are out of service together."""
    return list(takewhile(lambda host: not host.control_plane, hosts[: steps.options.max_unavailable])) or hosts[:1]


def _node(steps: MaintenanceSteps, host: HostTask, last: str) -> Iterator[Step[Any]]:
    """Install the downloaded updates, and reboot. A node is only drained if its pods would be disrupted."""
    node = host.name
    yield steps.baseline(node)
    if node in steps.control_planes:
        yield steps.gate(node, "before", "api", "etcd")
    yield from steps.begin_node(node)
    yield from install_in_service(steps, host)
    settled = steps.gate(node, "settled", *steps.pod_checks(node, last=node == last))
    if host.disturbed:
        yield from _out_of_service(steps, host, last)
        yield from steps.end_node(node, settled)
        return
    check = steps.build.latest(node, CheckReboot.Params)
    # A node that rebooted has already passed its health checks.
    updated = steps.gate(node, "updated", *steps.node_checks(node), unless=check)
    if check:
        yield from (_only_if(check, step) for step in _out_of_service(steps, host, last))
        yield from steps.end_node(node, _only_if(check, settled), updated)
    else:
        yield from steps.end_node(node, updated, disrupted=False)


def _only_if(check: str, step: Step[Any]) -> Step[Any]:
    return replace(step, params=msgspec.structs.replace(step.params, only_if=check))


def _out_of_service(steps: MaintenanceSteps, host: HostTask, last: str) -> list[Step[Any]]:
    """Drain the node, do what is left to do, and put the node back into service."""
    node = host.name

    def work(_: Step[Any]) -> Iterator[Step[Any]]:
        yield from steps.hand_over(node)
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
        lasting = node in steps.control_planes and node != last
        yield steps.gate(node, "back", *steps.node_checks(node), lasting=lasting)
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
    if not host.restarts:
        yield from install(steps, host)


def install(steps: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Install the updates of a host, unless an earlier step does. Then check whether it needs a reboot."""
    node, build = host.name, steps.build
    if host.updates and not build.latest(node, InstallUpdates.Params):
        control_planes = steps.control_planes if host.restarts else ()
        yield build.step(node, InstallUpdates.Params(updates=host.updates, control_planes=control_planes), INSTALL_S)
    if host.reboot is None and not build.latest(node, CheckReboot.Params):
        yield build.step(node, CheckReboot.Params(), PATCH_S)


def reboot(steps: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Reboot a host, if it has to."""
    if host.reboot is not False:
        params = Reboot.Params(
            control_planes=steps.control_planes,
            accept=tuple(name for name in steps.options.accept if name in TRANSIENT),
            only_if=steps.build.latest(host.name, CheckReboot.Params),
        )
        yield steps.build.step(host.name, params, steps.options.reboot_timeout_s)


def _update_machine(steps: MaintenanceSteps, new: NewWorkers, machine: NewMachine) -> Iterator[Step[Any]]:
    """Update a machine before it joins, and reboot it if it then needs that."""
    build, place, selection = steps.build, place_of(machine), new.selection
    params = UpdateMachine.Params(packages=selection.packages, exclude=selection.exclude, **place)
    yield build.step(machine.name, params, FETCH_S + INSTALL_S)
    if new.reboots:
        check = build.step(machine.name, CheckReboot.Params(**place), PATCH_S)
        yield check
        yield build.step(
            machine.name, Reboot.Params(bare=True, only_if=check.id, **place), steps.options.reboot_timeout_s
        )


def undo_command(run: str, plan: Plan, history: History) -> Plan:
    """Return the nodes of `node run` to service, and remove its files. What the command did is not reverted."""
    undone = cordons.undo(run, plan, history)
    build = PlanBuilder(of_run=run)
    build.waves += undone.waves
    begun = {step.node for step in plan.steps() if step.id in history}
    preparations: dict[str, Step[Any]] = {step.node: step for step in plan.steps_of(RunPreparation.Params)}
    # Until a node's command starts, it is the preparation that may still be running.
    commands = [
        step if step.id in history else preparations.get(step.node, step)
        for step in plan.steps_of(RunHostCommand.Params)
        if step.node in begun
    ]
    if commands:
        removals = ((step.node, RemoveCommandFiles.Params(plan=step.params.plan, step=step.id)) for step in commands)
        build.wave(*([build.step(node, params, PATCH_S)] for node, params in removals))
    return build.plan(undone.kind, undone.title)
