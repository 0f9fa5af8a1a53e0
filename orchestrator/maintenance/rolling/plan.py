"""The steps around the work on a node: take it out of service, check the cluster, and bring the node back. Pure.

A gate is a step that waits for named health conditions. The less obvious names:
- `kubelet`, `pods`: the node's kubelet and pods are reachable.
- `components`, `daemons`: its control plane components and its DaemonSet pods are healthy.
- `owners`, `budgets`: workloads and PDBs have recovered.
- `leaders`, `watches`: the control plane has elected its leaders, and the kubelets watch their pods again.

A soak watches the cluster for a set time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from orchestrator.engine.plan import Plan, PlanBuilder, Step
from orchestrator.maintenance.drain.balancer_steps import LeaveBalancers, RejoinBalancers
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.drain.plan import empty_node, wait_for_interrupted_pods
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.custom.settings import RollSettings
from orchestrator.maintenance.health.gates.baseline_steps import NoteBaseline
from orchestrator.maintenance.health.gates.conditions import CUSTOM
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.verification.soak_steps import Soak
from orchestrator.maintenance.hook_steps import NO_HOOKS, NodeHooks
from orchestrator.maintenance.kubeadm.api_address import plan as handover
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.rolling.provisioning import NO_MACHINES, Machines
from orchestrator.maintenance.rolling.safeguards import NO_SAFEGUARDS, Safeguards
from orchestrator.maintenance.rolling.volume_steps import DETACH_S, VOLUMES_ATTACHED, AwaitDetach

#: Timeouts in seconds.
REBOOT_S = 1200.0
GATE_S = 600.0
QUICK_STEP_S = 60.0  # for short steps, such as patching a Node
#: How long every API server must respond without interruption after a minor upgrade of the kubelet. The new kubelet
#: restarts static pods 2 to 5 s after its first start: this time has to be well above that.
API_STABLE_S = 15.0


@dataclass(frozen=True, slots=True)
class MaintenanceOptions:
    """The options that upgrades of Kubernetes, updates and reboots share."""

    name: str  # the name of the plan, also in files on hosts
    owner: str  # the owner of the cordons
    drain_params: DrainParams
    drain_timeout_s: float | None
    max_unavailable: int = 1  # workers out of service at once
    canary: int = 0  # how many nodes go first; the rest follow once the cluster has been healthy for `soak_s`
    soak_s: float = 0.0
    nodes: tuple[str, ...] = ()  # the selected nodes; for upgrades, () means all
    strategy: str = "rolling"  # for workers; one of `STRATEGIES`
    machines: Machines = NO_MACHINES  # for the strategy `replace`
    accept: tuple[str, ...] = ()  # names of checks that may fail, including kubeadm's
    reboot_timeout_s: float = REBOOT_S
    gate_s: float | None = GATE_S  # how long the cluster may take to recover; None for no limit
    api_stable_s: float = API_STABLE_S  # how long API servers must respond before the next node is touched
    hooks: NodeHooks = NO_HOOKS
    settings: RollSettings = field(default_factory=RollSettings)  # what the user has configured
    safeguards: Safeguards = NO_SAFEGUARDS  # what follows from that for this cluster
    api_address: ApiAddress | None = None  # None unless control plane nodes hold the API's address


@dataclass(frozen=True, slots=True)
class MaintenanceSteps:
    """The steps that upgrades, updates, reboots and replacements of nodes share."""

    build: PlanBuilder
    control_planes: tuple[str, ...]  # all control plane nodes of the cluster
    options: MaintenanceOptions
    reason: str  # for the cordons

    def baseline(self, node: str) -> Step[NoteBaseline.Params]:
        """Record how healthy the cluster is: this node's later health checks do not require more."""
        return self.build.step(node, NoteBaseline.Params(control_planes=self.control_planes), QUICK_STEP_S)

    def out_of_service(self, node: str, work: Callable[[Step[DrainParams]], Iterable[Step[Any]]]) -> list[Step[Any]]:
        """Cordon and drain the node, do the work, and uncordon the node if this run cordoned it.

        `work` gets the drain's step. Its last step should check the node's health.
        """
        owner = self.options.owner
        cordon = self.build.step(
            node, Cordon.Params(owner=owner, reason=self.reason, takes_node_out_of_service=True), QUICK_STEP_S
        )
        emptying = self.drain_steps(node)
        drain = next(step for step in emptying if step.action == DrainParams.ACTION)
        steps = [cordon, *emptying]
        if self.options.safeguards.detach:
            detach = AwaitDetach.Params(accepted=VOLUMES_ATTACHED.is_accepted(self.options.accept))
            steps.append(self.build.step(node, detach, DETACH_S + QUICK_STEP_S))
        steps += work(drain)
        # Before the uncordon, so that balancers already use the node when pods are scheduled on it.
        if delay_s := self.options.safeguards.balancer_delay_s:
            steps.append(self.build.step(node, RejoinBalancers.Params(delay_s=delay_s), delay_s + QUICK_STEP_S))
        uncordon = UncordonAfterMaintenance.Params(cordon_step_id=cordon.id, owner=owner)
        return [*steps, self.build.step(node, uncordon, QUICK_STEP_S)]

    def drain_steps(self, node: str) -> list[Step[Any]]:
        """Drain a cordoned node, and take it out of load balancers."""
        *await_jobs, drain = empty_node(self.build, node, self.options.drain_params, self.options.drain_timeout_s)
        delay_s = self.options.safeguards.balancer_delay_s
        if not delay_s:
            return [*await_jobs, drain]
        # The first step labels the node, so that balancers can notice during the drain. The second waits for the rest
        # of the delay. It also labels a node that was a balancer's last backend until its pods moved.
        before = self.build.step(node, LeaveBalancers.Params(delay_s=delay_s), delay_s + QUICK_STEP_S)
        after = self.build.step(
            node, LeaveBalancers.Params(delay_s=delay_s, drained=True), delay_s + QUICK_STEP_S, id_suffix=":drained"
        )
        return [*await_jobs, before, drain, after]

    def release_virtual_ip(self, node: str, *, stops_host: bool = False) -> list[Step[Any]]:
        """Move the API's virtual IP away from a node whose API server, or any of its services, is about to stop."""
        return handover.hand_over(self.build, node, self.options.api_address, stops_host=stops_host)

    def restore_virtual_ip(self, node: str) -> list[Step[Any]]:
        """Let the node hold the API's virtual IP again. Its API server must be ready."""
        return handover.take_back(self.build, node, self.options.api_address)

    def begin_node(self, node: str) -> list[Step[Any]]:
        """Wait for the user's health checks, then run the hook.

        The checks come first because the hook can make them fail, for example by setting Ceph's `noout` flag.
        """
        return [
            *self.custom_checks(node, "checks-before", precondition=True),
            *self.options.hooks.before_steps(self.build, node),
        ]

    def end_node(self, node: str, *recovery_gates: Step[Any], disrupted: bool = True) -> list[Step[Any]]:
        """Run the hook, which pods may need in order to become Ready. Then wait until the next node may start.

        `recovery_gates` wait for the node's workloads to recover. Work that leaves the pods alone needs none.
        `disrupted`: the node was just out of service, so the user's checks must not trust a status from before.
        """
        steps: list[Step[Any]] = [*self.options.hooks.after_steps(self.build, node)]
        if recovery_gates:
            # The workloads that the drain took down with `--interrupt` are part of that recovery.
            steps += wait_for_interrupted_pods(self.build, node, self.options.drain_params, cordoned=False)
            steps += recovery_gates
        return [*steps, *self.custom_checks(node, "checks-after", disrupted=disrupted)]

    def custom_checks(
        self, node: str, name: str, *, disrupted: bool = False, precondition: bool = False
    ) -> list[Step[Any]]:
        """Wait for the user's health checks and those for storage, if there are any.

        A resumed run repeats a `precondition`, unless the work on the node has begun.
        """
        safeguards = self.options.safeguards
        if not safeguards.checks:
            return []
        gate = self.gate(
            node, name, CUSTOM, custom_checks=safeguards.checks, disrupted=disrupted, precondition=precondition
        )
        return [replace(gate, timeout_s=safeguards.timeout_s)]

    def gate(
        self, node: str, name: str, *checks: str, version: str = "", require_stable_api: bool = False, **more: Any
    ) -> Step[HealthGate.Params]:
        """Wait until the cluster is healthy. Without a `version`, components may have any.

        With `require_stable_api`, every API server must respond for some time without interruption. A Ready node may
        still be unreachable, so the health checks of nodes and workloads also test connections.
        """
        if "node" in checks:
            checks += ("kubelet",)
        if "node" in checks or "owners" in checks:
            checks += ("pods",)
        params = HealthGate.Params(
            checks=checks,
            version=version,
            control_planes=self.control_planes,
            api_stable_s=self.options.api_stable_s if require_stable_api else 0.0,
            baseline_step_id=self.build.latest(node, NoteBaseline.Params),
            **more,
        )
        return self.build.step(node, params, self.options.gate_s, f":{name}")

    def soak(self, node: str, *, replaces: str = "") -> Step[Soak.Params]:
        """Watch a canary and the whole cluster for the soak time. The canary may have replaced another node."""
        checks: tuple[str, ...] = ("node", "kubelet", "pods")
        if node in self.control_planes:
            checks += ("components", "api", "etcd")
        return self._soak(node, checks, baseline_node=replaces or node)

    def soak_control_plane(self, host: str) -> Step[Soak.Params]:
        """Watch the whole cluster before its first worker is upgraded. The host need not be a node."""
        checks = ("api",) if host in self.control_planes else ()
        return self._soak(host, checks, baseline_node=host)

    def _soak(self, node: str, checks: tuple[str, ...], baseline_node: str) -> Step[Soak.Params]:
        custom = self.options.safeguards.checks
        soak_s = self.options.soak_s
        params = Soak.Params(
            checks=(*checks, CUSTOM) if custom else checks,
            custom_checks=custom,
            version="",
            control_planes=self.control_planes,
            api_stable_s=0.0,
            baseline_step_id=self.build.latest(baseline_node, NoteBaseline.Params),
            soak_s=soak_s,
            recovery_s=self.options.gate_s,
        )
        # A problem restarts the timer. If recovery has no time limit, the soak as a whole cannot have one either.
        return self.build.step(node, params, 2 * soak_s + GATE_S if self.options.gate_s else None)

    def node_checks(self, node: str) -> tuple[str, ...]:
        """Return the health checks that follow the work on a node."""
        return ("node", "components", "daemons", "api", "etcd") if node in self.control_planes else ("node", "daemons")

    def recovery_checks(self, node: str, *, last: bool = False) -> tuple[str, ...]:
        """Return the health checks for a node that is back in service. `last`: no other node is drained after it."""
        if node not in self.control_planes:
            return ("owners", "budgets")
        checks = ("leaders", "owners", "budgets")
        # The next drain needs kubelets that watch their pods.
        return checks if last else (*checks, "watches")


def drains_only(options: MaintenanceOptions, nodes: Sequence[str]) -> Plan:
    """Return a plan that drains the nodes in turn and needs no host. It is only forecast, and never runs."""
    builder = PlanBuilder()
    steps = MaintenanceSteps(builder, control_planes=(), options=options, reason="")
    for first in range(0, len(nodes), options.max_unavailable):
        wave = nodes[first : first + options.max_unavailable]
        builder.wave(*(steps.out_of_service(name, work=lambda _drain: ()) for name in wave))
    return builder.plan(kind="drain", title="drain")
