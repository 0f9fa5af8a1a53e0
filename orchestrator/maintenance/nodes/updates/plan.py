"""The plans of `os-upgrade`, `reboot` and `node run`. Pure.

Workers come first, so that a bad update or a node that does not come back never affects the control plane.

A host installs its updates as early as is safe. The first case that applies decides when:

1. They restart node services: after its drain (`_out_of_service`).
2. There is a `--before-node` hook: after the hook, before its drain (`_node_steps`).
3. It is in the first batch: right after the download (`add_download_wave`).
4. It is in the second batch: once real pods have run on the first, after its drain or a restart of one replica.
5. The previous batch has workers, and is not the second: during that batch (`add_maintenance_waves`).
6. Otherwise: before its drain (`_node_steps`).

Each of these functions uses `install_steps`, which adds nothing for a host whose installation is already in the plan.
So waves must be built in the order in which they run.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final

import msgspec

from orchestrator.engine.plan import History, PlanBuilder
from orchestrator.maintenance.backups.plan import SNAPSHOT_S
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.backups.store.records import PRE_REBOOT
from orchestrator.maintenance.drain import plan as cordons
from orchestrator.maintenance.health.verification.real_pod_steps import RestartSpareReplica
from orchestrator.maintenance.nodes.membership.add.plan import connection_params
from orchestrator.maintenance.nodes.membership.replace.plan import replace_batch
from orchestrator.maintenance.nodes.updates.command_steps import (
    SEND_S,
    AwaitKubeletVersion,
    CopyCommandFiles,
    RemoveCommandFiles,
    RunHostCommand,
    RunPreparation,
)
from orchestrator.maintenance.nodes.updates.host_command import HostCommand
from orchestrator.maintenance.nodes.updates.options import RebootPolicy
from orchestrator.maintenance.nodes.updates.package_steps import FetchUpdates, InstallUpdates, UpdateMachine
from orchestrator.maintenance.nodes.updates.readiness import TRANSIENT
from orchestrator.maintenance.nodes.updates.reboot_steps import CheckReboot, Reboot
from orchestrator.maintenance.rolling.plan import GATE_S, QUICK_STEP_S, MaintenanceSteps
from orchestrator.maintenance.run_steps import TidyHost

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from orchestrator.engine.plan import Plan, Step
    from orchestrator.maintenance.nodes.membership.add.plan import AddRequest, NewMachine
    from orchestrator.maintenance.nodes.membership.replace.plan import Replacement
    from orchestrator.maintenance.nodes.updates.facts import HostUpdates, UpdateSelection
    from orchestrator.maintenance.nodes.updates.options import SystemOptions
    from orchestrator.maintenance.rolling.provisioning import Machines

#: Timeouts in seconds.
FETCH_S = 1800.0
INSTALL_S = 3600.0
#: How many snapshots from before reboots are kept for each cluster.
KEPT_SNAPSHOTS = 3

#: Whether a host reboots: True, False or `REBOOT_IF_REQUIRED`.
RebootDecision = bool | None
#: After the updates or the command, ask the host whether it needs a reboot.
REBOOT_IF_REQUIRED: Final = None


@dataclass(frozen=True, slots=True)
class HostTask:
    """What is to be done on the host of a node."""

    name: str
    reboot: RebootDecision
    updates: tuple[str, ...] = ()  # `NAME=VERSION`
    restarts_node_services: bool = False  # an update restarts the container runtime, the kubelet or the network
    control_plane: bool = False
    etcd_leader: bool = False
    needs_snapshot: bool = False  # it runs the only etcd member, and may reboot
    command: HostCommand | None = None  # it may restart anything, so `restarts_node_services` is set too

    @property
    def idle(self) -> bool:
        """Whether there is nothing to do."""
        return not self.updates and self.command is None and not self.may_reboot

    @property
    def may_reboot(self) -> bool:
        """Whether the host reboots, or might once its updates are installed."""
        return self.reboot in (True, REBOOT_IF_REQUIRED)

    @property
    def needs_drain(self) -> bool:
        """Whether the work would disrupt pods, so that the node must be drained."""
        return self.restarts_node_services or self.reboot is True


@dataclass(frozen=True, slots=True)
class NewWorkers:
    """The machines that replace workers, and their updates."""

    replacements: tuple[Replacement, ...]  # for each worker that has something to do
    machines: Machines
    request: AddRequest
    selection: UpdateSelection  # the updates that a machine gets before it joins
    reboots: bool  # reboot a machine if its updates require it


def needs_reboot(host: HostUpdates, policy: RebootPolicy) -> RebootDecision:
    """Return whether a host reboots after its updates."""
    if policy is not RebootPolicy.IF_REQUIRED:
        return policy is RebootPolicy.ALWAYS
    is_already_pending = host.reboot_pending
    updates_requiring_reboot = host.packages_requiring_reboot
    if is_already_pending or updates_requiring_reboot:
        return True
    return REBOOT_IF_REQUIRED if host.updates else False


def build_plan(
    hosts: Sequence[HostTask],
    control_planes: Sequence[str],
    options: SystemOptions,
    new_workers: NewWorkers | None = None,
) -> Plan:
    """Plan the maintenance of `hosts`; `control_planes` lists all control plane nodes, even those not in `hosts`."""
    maintenance = MaintenanceSteps(PlanBuilder(plan=options.name), tuple(control_planes), options, options.reason)
    hosts_with_work = [host for host in hosts if not host.idle]
    queue = in_order(hosts_with_work)
    canaries = queue[: options.canary]
    others = queue[options.canary :]
    last_node = queue[-1].name if queue else ""
    updated_in_place = [host for host in hosts_with_work if not _is_replaced(host, new_workers)]
    # If there are canaries, the first batch contains no other node.
    add_download_wave(maintenance, updated_in_place, order=canaries or others)
    add_maintenance_waves(maintenance, canaries, last_node, new_workers)
    if canaries and others and options.soak_s:
        _add_soak_wave(maintenance, canaries, new_workers)
    add_maintenance_waves(maintenance, others, last_node, new_workers, canaries)
    # `with_verification` adds a baseline before these steps, and probes and checks of the cluster between them.
    return maintenance.build.plan(options.kind, _title(queue, options))


def _add_soak_wave(maintenance: MaintenanceSteps, canaries: Sequence[HostTask], new_workers: NewWorkers | None) -> None:
    """Watch each canary, or the node that has replaced it."""
    replacements = new_workers.replacements if new_workers else ()
    new_name_by_old = {replacement.old: replacement.new.name for replacement in replacements}
    lanes = [[maintenance.soak(new_name_by_old.get(host.name, host.name), replaces=host.name)] for host in canaries]
    maintenance.build.wave(*lanes)


def _title(hosts: Sequence[HostTask], options: SystemOptions) -> str:
    subject = hosts[0].name if len(hosts) == 1 else f"{len(hosts)} nodes"
    verb = "run a command on" if options.host_options.command else options.kind
    return f"{verb} {subject}" if hosts else options.kind


def in_order(hosts: Iterable[HostTask]) -> list[HostTask]:
    """Return workers, then control plane nodes, with the etcd leader last.

    If a command upgrades Kubernetes, the control plane comes first: no kubelet may be newer than an API server.
    """

    def sort_key(host: HostTask) -> tuple[bool, bool]:
        upgrades_kubernetes = host.command is not None and host.command.kubelet_version is not None
        is_worker = not host.control_plane
        goes_late = is_worker if upgrades_kubernetes else host.control_plane
        return goes_late, host.etcd_leader

    return sorted(hosts, key=sort_key)


def add_download_wave(maintenance: MaintenanceSteps, hosts: Sequence[HostTask], order: Sequence[HostTask]) -> None:
    """Bring all packages and files to the hosts before any drain.

    `order` lists the hosts in the order of their maintenance. Its first batch also installs its updates in this wave.
    """
    if not any(host.updates or host.command for host in hosts):
        return
    # A node's `before` hook must precede its installation, so with such a hook no node installs this early.
    installing_hosts = () if maintenance.options.hooks.before else _next_batch(maintenance, order)

    def lane(host: HostTask) -> Iterator[Step[Any]]:
        yield from fetch_steps(maintenance, host)
        if host in installing_hosts:
            yield from install_in_service(maintenance, host)

    maintenance.build.wave(*(lane(host) for host in hosts))


def add_maintenance_waves(
    maintenance: MaintenanceSteps,
    hosts: Sequence[HostTask],
    last_node: str = "",
    new_workers: NewWorkers | None = None,
    canaries: Sequence[HostTask] = (),
) -> None:
    """Add workers in batches, and control plane nodes one by one. `last_node` is the last one that is drained.

    The `canaries` are done, and count as the first batch.

    To save time, the next batch installs its updates while the current one is out of service, except:

    - during the first two batches, so that a bad update reaches no other node
    - while a control plane node is down, because etcd may need all other members
    - with a `--before-node` hook, which must precede the installation
    """
    remaining = hosts
    finished = [canaries] if canaries else []
    while batch := _next_batch(maintenance, remaining):
        remaining = remaining[len(batch) :]
        is_worker_batch = not batch[0].control_plane
        if new_workers and is_worker_batch:
            _add_replacement_waves(maintenance, batch, new_workers)
        else:
            is_second = len(finished) == 1
            if is_second and not all(host.needs_drain for host in batch):
                _add_real_pod_wave(maintenance, finished[0], batch[0])
            may_install_ahead = is_worker_batch and len(finished) > 1 and not maintenance.options.hooks.before
            installing_ahead = _next_batch(maintenance, remaining) if may_install_ahead else ()
            maintenance.build.wave(
                *(_node_steps(maintenance, host, last_node, drains_first=is_second) for host in batch),
                *(install_in_service(maintenance, host) for host in installing_ahead),
            )
        finished.append(batch)

    _add_tidy_wave(maintenance, hosts, new_workers)


def _add_real_pod_wave(maintenance: MaintenanceSteps, updated: Sequence[HostTask], following: HostTask) -> None:
    """Try a real pod on the updated nodes, because no drain will move one there before the next update."""
    options = maintenance.options
    params = RestartSpareReplica.Params(
        changed=tuple(host.name for host in updated),
        owner=options.owner,
        stage=0,
        control_planes=maintenance.control_planes,
        pod_selector=options.drain_params.pod_selector,
    )
    maintenance.build.wave([maintenance.build.step(following.name, params, options.gate_s)])


def _add_tidy_wave(maintenance: MaintenanceSteps, hosts: Sequence[HostTask], new_workers: NewWorkers | None) -> None:
    """Clean up the hosts that ran a command or were updated in place."""
    to_tidy = [host for host in hosts if host.command or (host.updates and not _is_replaced(host, new_workers))]
    if to_tidy:
        tidy_lanes = [[maintenance.build.step(host.name, TidyHost.Params(), QUICK_STEP_S)] for host in to_tidy]
        maintenance.build.wave(*tidy_lanes)


def _add_replacement_waves(maintenance: MaintenanceSteps, batch: Sequence[HostTask], new_workers: NewWorkers) -> None:
    by_old_name = {replacement.old: replacement for replacement in new_workers.replacements}
    replacements = [by_old_name[host.name] for host in batch]
    update_steps = partial(_update_machine, maintenance, new_workers)
    replace_batch(maintenance, replacements, new_workers.machines, new_workers.request, update_steps)


def _is_replaced(host: HostTask, new_workers: NewWorkers | None) -> bool:
    return new_workers is not None and not host.control_plane


def _next_batch(maintenance: MaintenanceSteps, hosts: Sequence[HostTask]) -> Sequence[HostTask]:
    """Return the next batch: the nodes that are out of service together."""
    leading_workers = list(takewhile(lambda host: not host.control_plane, hosts[: maintenance.options.max_unavailable]))
    return leading_workers or hosts[:1]  # a control plane node is a batch of its own


def _node_steps(
    maintenance: MaintenanceSteps, host: HostTask, last_node: str, *, drains_first: bool
) -> Iterator[Step[Any]]:
    """Install the downloaded updates, and reboot. A node is only drained if its pods would be disrupted."""
    node = host.name
    yield maintenance.baseline(node)
    if node in maintenance.control_planes:
        yield _health_gate(maintenance, node, id_suffix="before", checks=("api", "etcd"))
    yield from maintenance.begin_node(node)
    if not (drains_first and host.needs_drain):
        yield from install_in_service(maintenance, host)  # nothing if an earlier wave installs them
    if host.needs_drain:
        yield from _finish_with_drain(maintenance, host, last_node)
    elif host.reboot is REBOOT_IF_REQUIRED:
        reboot_check_id = maintenance.build.latest(node, CheckReboot.Params)
        yield from _finish_with_drain_if_required(maintenance, host, last_node, reboot_check_id)
    else:
        updated = _health_gate(maintenance, node, id_suffix="updated", checks=maintenance.node_checks(node))
        yield from maintenance.end_node(node, updated, disrupted=False)


def _finish_with_drain(maintenance: MaintenanceSteps, host: HostTask, last_node: str) -> Iterator[Step[Any]]:
    yield from _out_of_service(maintenance, host, last_node)
    yield from maintenance.end_node(host.name, _pods_settled_gate(maintenance, host.name, last_node))


def _finish_with_drain_if_required(
    maintenance: MaintenanceSteps, host: HostTask, last_node: str, reboot_check_id: str
) -> Iterator[Step[Any]]:
    """Plan both outcomes of the reboot check: a drain and a reboot, or only a health check."""
    node = host.name
    for step in _out_of_service(maintenance, host, last_node):
        yield _only_if(reboot_check_id, step)
    gate_after_reboot = _only_if(reboot_check_id, _pods_settled_gate(maintenance, node, last_node))
    gate_without_reboot = _health_gate(
        maintenance, node, id_suffix="updated", checks=maintenance.node_checks(node), unless=reboot_check_id
    )
    yield from maintenance.end_node(node, gate_after_reboot, gate_without_reboot)


def _pods_settled_gate(maintenance: MaintenanceSteps, node: str, last_node: str) -> Step[Any]:
    return _health_gate(
        maintenance, node, id_suffix="settled", checks=maintenance.recovery_checks(node, last=(node == last_node))
    )


def _health_gate(
    maintenance: MaintenanceSteps, node: str, *, id_suffix: str, checks: Iterable[str], **options: Any
) -> Step[Any]:
    return maintenance.gate(node, id_suffix, *checks, **options)


def _only_if(reboot_check_id: str, step: Step[Any]) -> Step[Any]:
    """Make the runner skip the step unless that check has found that the host needs a reboot."""
    return replace(step, params=msgspec.structs.replace(step.params, only_if=reboot_check_id))


def _out_of_service(maintenance: MaintenanceSteps, host: HostTask, last_node: str) -> list[Step[Any]]:
    """Drain the node, do what is left to do, and put the node back into service."""
    node = host.name

    def work(_drain: Step[Any]) -> Iterator[Step[Any]]:
        yield from maintenance.release_virtual_ip(node, stops_host=True)  # the API's virtual IP, if there is one
        if host.command:
            params = RunHostCommand.Params(
                argv=host.command.argv,
                run_timeout_s=host.command.timeout_s,
                variables=host.command.variables,
                control_planes=maintenance.control_planes,
            )
            yield maintenance.build.step(node, params, host.command.timeout_s + maintenance.options.reboot_timeout_s)
        yield from install_steps(maintenance, host)  # unless they were installed in service
        yield from reboot_steps(maintenance, host)
        if host.command and host.command.kubelet_version:
            yield maintenance.build.step(
                node, AwaitKubeletVersion.Params(version=str(host.command.kubelet_version)), GATE_S
            )
        # The next drain needs a stable API.
        api_must_stay_up = node in maintenance.control_planes and node != last_node
        yield _health_gate(
            maintenance,
            node,
            id_suffix="back",
            checks=maintenance.node_checks(node),
            require_stable_api=api_must_stay_up,
        )
        yield from maintenance.restore_virtual_ip(node)

    return [*_snapshot_steps(maintenance, host), *maintenance.out_of_service(node, work)]


def _snapshot_steps(maintenance: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Back up etcd before the drain, so that the snapshot neither prolongs the downtime nor contains the cordon."""
    if host.needs_snapshot:
        params = TakeSnapshot.Params(
            file=f"{maintenance.options.name}.db",
            reason=PRE_REBOOT,
            control_planes=maintenance.control_planes,
            best_effort=True,
            keep=f"last={KEPT_SNAPSHOTS}",
        )
        yield maintenance.build.step(host.name, params, SNAPSHOT_S)


def fetch_steps(maintenance: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Download the updates of a host, or send it the command's files and prepare it."""
    if host.command:
        yield maintenance.build.step(
            host.name,
            CopyCommandFiles.Params(program=host.command.program or host.command.argv[0], files=host.command.files),
            SEND_S,
        )
    if host.command and host.command.prepare:
        params = RunPreparation.Params(
            argv=host.command.prepare, run_timeout_s=host.command.timeout_s, variables=host.command.variables
        )
        yield maintenance.build.step(host.name, params, host.command.timeout_s + GATE_S)
    if host.updates:
        yield maintenance.build.step(host.name, FetchUpdates.Params(updates=host.updates), FETCH_S)


def install_in_service(maintenance: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Install the updates of a host before its drain, if they do not disrupt pods."""
    if not host.restarts_node_services:
        yield from install_steps(maintenance, host)


def install_steps(maintenance: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Install the updates of a host, unless an earlier step does. Then check whether it needs a reboot."""
    node = host.name
    build = maintenance.build
    is_installation_planned = bool(build.latest(node, InstallUpdates.Params))
    if host.updates and not is_installation_planned:
        control_planes = maintenance.control_planes if host.restarts_node_services else ()
        yield build.step(node, InstallUpdates.Params(updates=host.updates, control_planes=control_planes), INSTALL_S)
    is_check_planned = bool(build.latest(node, CheckReboot.Params))
    if host.reboot is REBOOT_IF_REQUIRED and not is_check_planned:
        yield build.step(node, CheckReboot.Params(), QUICK_STEP_S)


def reboot_steps(maintenance: MaintenanceSteps, host: HostTask) -> Iterator[Step[Any]]:
    """Reboot a host, if it has to."""
    if host.may_reboot:
        params = Reboot.Params(
            control_planes=maintenance.control_planes,
            # The step checks again for transient activity, such as a package lock, unless that was accepted.
            accept=tuple(name for name in maintenance.options.accept if name in TRANSIENT),
            only_if=maintenance.build.latest(host.name, CheckReboot.Params),
        )
        yield maintenance.build.step(host.name, params, maintenance.options.reboot_timeout_s)


def _update_machine(maintenance: MaintenanceSteps, new_workers: NewWorkers, machine: NewMachine) -> Iterator[Step[Any]]:
    """Update a machine before it joins, and reboot it if it then needs that."""
    build = maintenance.build
    connection = connection_params(machine)
    selection = new_workers.selection
    params = UpdateMachine.Params(packages=selection.packages, exclude=selection.exclude, **connection)
    yield build.step(machine.name, params, FETCH_S + INSTALL_S)
    if new_workers.reboots:
        reboot_check = build.step(machine.name, CheckReboot.Params(**connection), QUICK_STEP_S)
        yield reboot_check
        yield build.step(
            machine.name,
            Reboot.Params(before_join=True, only_if=reboot_check.id, **connection),
            maintenance.options.reboot_timeout_s,
        )


def undo_command(run: str, plan: Plan, history: History) -> Plan:
    """Return the nodes of `node run` to service, and remove its files. What the command did is not reverted."""
    uncordon_plan = cordons.undo(run, plan, history)
    build = PlanBuilder(undone_run=run)
    build.waves += uncordon_plan.waves
    started_nodes = {step.node for step in plan.steps() if step.id in history}
    preparations: dict[str, Step[Any]] = {step.node: step for step in plan.steps_of(RunPreparation.Params)}
    lanes = []
    for command in plan.steps_of(RunHostCommand.Params):
        if command.node in started_nodes:
            # Until a node's command starts, it is the preparation, if any, that may still be running.
            may_be_preparing = command.id not in history and command.node in preparations
            job = preparations[command.node] if may_be_preparing else command
            removal = RemoveCommandFiles.Params(plan=job.params.plan, step=job.id)
            lanes.append([build.step(job.node, removal, QUICK_STEP_S)])
    if lanes:
        build.wave(*lanes)
    return build.plan(uncordon_plan.kind, uncordon_plan.title)
