"""Plans that join fresh hosts to the cluster, and undo that."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from msgspec import structs

from orchestrator.accepting import accepted_subjects
from orchestrator.engine.plan import History, Plan, PlanBuilder, Step
from orchestrator.errors import Refused
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.kubeadm.packages.staging_steps import STAGE_FILES_S, StageFiles
from orchestrator.maintenance.nodes.membership.add.steps import JoinCluster, LabelNode, PrepareMachine, UndoMachine
from orchestrator.maintenance.run_steps import TidyHost
from orchestrator.messages import suggest
from orchestrator.transport.locate import node_at_destination

KIND = "node-add"
WORKER = "worker"
CONTROL_PLANE = "control-plane"
ROLES = (WORKER, CONTROL_PLANE)

#: Seconds. Packages may come over a slow link; kubeadm pulls images, and waits up to four minutes for the kubelet and
#: for each static pod.
PREPARE_S = 1800.0
JOIN_S = 1200.0
GATE_S = 600.0
UNDO_S = 600.0
SHORT_STEP_S = 120.0
#: How long all API servers must respond without interruption before the next control plane node joins.
LASTS_S = 5.0


@dataclass(frozen=True, slots=True)
class NewMachine:
    """A fresh host that becomes a node."""

    name: str  # its hostname, which becomes the name of the node
    address: str  # its address in the network of the cluster
    role: str  # one of `ROLES`
    host: str  # as for ssh: `[user@]host[:port]`
    architecture: str = ""  # as Go names it
    files: StageFiles.Params | None = None  # the binaries and images that it gets instead of packages


@dataclass(frozen=True, slots=True)
class AddRequest:
    """What new nodes get."""

    version: str  # of Kubernetes, such as `v1.36.3`
    #: The cluster's control plane nodes when the machine joins. Settings and certificates come from the first one.
    control_planes: tuple[str, ...]
    labels: tuple[str, ...] = ()  # as `KEY=VALUE`
    taints: tuple[str, ...] = ()  # as `KEY=VALUE:EFFECT` or `KEY:EFFECT`
    accept: tuple[str, ...] = ()  # the values of --accept; see `kubeadm_checks`
    gate_s: float | None = GATE_S  # how long a node may take to become healthy; None for no limit


def kubeadm_checks(accept: Sequence[str]) -> tuple[str, ...]:
    """Return the values of --accept that are meant for kubeadm, and not for a drain."""
    return tuple(value for value in accept if not _is_drain_risk(value))


def _is_drain_risk(value: str) -> bool:
    return bool(accepted_subjects([value], AT_RISK))


def add_nodes(name: str, machines: Sequence[NewMachine], request: AddRequest) -> Plan:
    """Prepare all machines and join the workers in parallel; then join control plane nodes one at a time."""
    build = PlanBuilder(plan=name)
    control_planes = [machine for machine in machines if machine.role == CONTROL_PLANE]
    workers = [machine for machine in machines if machine.role == WORKER]
    build.wave(
        *(prepare_steps(build, machine, request) for machine in control_planes),
        *(prepare_and_join_steps(build, machine, request) for machine in workers),
    )
    for machine in control_planes:
        build.wave(join_steps(build, machine, request))
        request = replace(request, control_planes=(*request.control_planes, machine.name))
    # `with_verification` adds a baseline before these steps, and a check of the cluster after each wave of nodes.
    return build.plan(KIND, f"add {', '.join(machine.name for machine in machines)}")


def prepare_and_join_steps(build: PlanBuilder, machine: NewMachine, request: AddRequest) -> Iterator[Step[Any]]:
    """Yield all steps that turn a fresh host into a Ready node. `build` needs the name of the plan.

    Control plane nodes must not join at the same time: give each its own wave.
    """
    yield from prepare_steps(build, machine, request)
    yield from join_steps(build, machine, request)


def prepare_steps(build: PlanBuilder, machine: NewMachine, request: AddRequest) -> Iterator[Step[Any]]:
    """Yield the steps that install the container runtime and Kubernetes. They do not change the cluster."""
    yield build.step(
        machine.name, PrepareMachine.Params(**_common_params(machine, request), files=bool(machine.files)), PREPARE_S
    )
    if machine.files:
        stage_files: StageFiles.Params = structs.replace(machine.files, **connection_params(machine))
        yield build.step(machine.name, stage_files, STAGE_FILES_S)


def join_steps(build: PlanBuilder, machine: NewMachine, request: AddRequest) -> Iterator[Step[Any]]:
    """Yield the steps that turn a prepared host into a Ready node."""
    common = _common_params(machine, request)
    control_plane = machine.role == CONTROL_PLANE
    join = JoinCluster.Params(**common, taints=request.taints, accept=kubeadm_checks(request.accept))
    yield build.step(machine.name, join, JOIN_S)
    if request.labels:
        yield build.step(machine.name, LabelNode.Params(**common, labels=request.labels), SHORT_STEP_S)
    control_plane_checks = ("components", "static-pods", "api", "etcd") if control_plane else ()
    gate = HealthGate.Params(
        checks=("node", *control_plane_checks, "daemons", "kubelet", "pods"),
        version=request.version,
        control_planes=(*request.control_planes, machine.name) if control_plane else request.control_planes,
        new_node=True,
        api_stable_s=LASTS_S if control_plane else 0.0,
        baseline_step_id="",  # no earlier step has recorded a baseline to compare with
        **connection_params(machine),
    )
    yield build.step(machine.name, gate, request.gate_s)
    yield build.step(machine.name, TidyHost.Params(**connection_params(machine)), SHORT_STEP_S)


def connection_params(machine: NewMachine) -> dict[str, Any]:
    """Return how the host is reached while there is no Node object."""
    # Steps have no field for an SSH destination, so it is encoded as a provider ID.
    return {"address": machine.address, "provider": node_at_destination(machine.name, machine.host).provider_id}


def _common_params(machine: NewMachine, request: AddRequest) -> dict[str, Any]:
    return {
        "version": request.version,
        "control_planes": request.control_planes,
        "control_plane": machine.role == CONTROL_PLANE,
        **connection_params(machine),
    }


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Clean the hosts that have not finished joining, in reverse order, and delete their tokens.

    Refuse if all of them have finished.
    """
    build = PlanBuilder(undone_run=run)
    begun = [step for step in plan.steps_of(PrepareMachine.Params) if step.id in history]
    # Tidying is a host's last step, so it only starts once the node has joined and is healthy.
    joined = {step.node for step in plan.steps_of(TidyHost.Params) if step.id in history}
    if begun and all(step.node in joined for step in begun):
        names = [step.node for step in begun]
        raise Refused(
            f"{run} has finished, and cannot be undone: {', '.join(names)} joined the cluster",
            remedy=suggest.orchestrator("node remove", *names),
        )
    for step in reversed(begun):
        if step.node not in joined:
            build.add(step.node, _undo_params(step.params), UNDO_S)
    return build.plan("release", f"release {run}")  # journals call an undo "release"


def cleanup(run: str, plan: Plan, history: History) -> Plan:
    """Clean the hosts that have not begun to join. The others may have become ordinary nodes since."""
    joining = {step.node for step in plan.steps_of(JoinCluster.Params) if step.id in history}
    build = PlanBuilder(undone_run=run)
    for step in plan.steps_of(PrepareMachine.Params):
        if step.id in history and step.node not in joining:
            build.add(step.node, _undo_params(step.params), UNDO_S)
    return build.plan("release", f"release {run}")


def _undo_params(prepared: PrepareMachine.Params) -> UndoMachine.Params:
    """Copy the parameters of the step that prepared the host, except `undone_run`, which the builder sets."""
    fields = [name for name in UndoMachine.Params.__struct_fields__ if name != "undone_run"]
    return UndoMachine.Params(**{name: getattr(prepared, name) for name in fields})
