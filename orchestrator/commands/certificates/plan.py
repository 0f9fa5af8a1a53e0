"""The plans for a renewal and for a CA replacement. Pure.

A replacement has four phases: TRUST adds the new CAs next to the old ones, SWITCH reissues all certificates from them,
PODS restarts workloads, and DROP removes the old CAs. If the API is down, a replacement goes straight to DROP, and
PODS follows.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from orchestrator.commands.certificates.cluster_steps import AwaitHeartbeats, PublishCas, RenewTokens, RestartPods
from orchestrator.commands.certificates.configuration import IssuingPolicy
from orchestrator.commands.certificates.facts import CaKind, Phase
from orchestrator.commands.certificates.steps import (
    BeginPhase,
    FinishReplacement,
    Renewal,
    RestartComponents,
    UpdateKubeconfig,
    WriteFiles,
)
from orchestrator.engine.plan import Plan, PlanBuilder, Step, StepParams
from orchestrator.maintenance.kubeadm.api_address import plan as handover
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.run_steps import TidyHost

RENEW = "certificates-renew"
REPLACE = "certificates-replace-ca"
#: The timeouts of steps that write files, restart components, and wait for the cluster.
FILES_S = 120.0
RESTART_S = 420.0
GATE_S = 300.0
#: The workers restart their kubelets in this many waves at most.
WORKER_WAVES = 10


@dataclass(frozen=True, slots=True)
class NodeRollout:
    """The hosts of a run, and the order of their restarts."""

    name: str  # of the plan
    source: str  # the control plane node that has the CAs
    control_planes: Mapping[str, str]  # control plane node -> `ADDRESS:PORT` of its API server, in restart order
    workers: tuple[str, ...]
    lock_node: str  # the control plane node whose disk holds the run lock
    leader: str = ""  # the node with the etcd leader, which is the last of `control_planes`
    api_is_down: bool = False  # no API server is up, so a rolling restart gains nothing
    detour: bool = True  # redirect the clients of a restarting API server to another one
    service: str = ""  # the address of the `kubernetes` Service
    unready: frozenset[str] = frozenset()  # nodes that are not Ready for a reason other than their certificates
    kubeconfig: UpdateKubeconfig.Params | None = None  # None if the user's kubeconfig is not changed
    policy: IssuingPolicy = field(default_factory=IssuingPolicy)
    #: Node -> path of a certificate -> the names that it gains.
    added_names: Mapping[str, Mapping[str, tuple[str, ...]]] = field(default_factory=dict)
    api_address: ApiAddress | None = None  # None unless control plane nodes hold the API's address


def renew(rollout: NodeRollout, renewals: Mapping[str, tuple[Renewal, ...]], *, verify: bool = True) -> Plan:
    """Renew certificates on the nodes that have some to renew. With `verify`, wait until they are Ready."""
    build = _builder(rollout)
    nodes = [node for node in (*rollout.control_planes, *rollout.workers) if renewals.get(node)]
    control_planes = [node for node in nodes if node in rollout.control_planes]
    writes_by_node = {node: WriteFiles.Params(renewals=renewals[node]) for node in nodes}
    # etcd rereads certificates by itself, and restarting its leader would fail the reads in flight.
    _add_writes_and_restarts(build, rollout, writes_by_node, keep_etcd_on=[rollout.leader])
    if control_planes and rollout.kubeconfig:
        build.add(control_planes[0], rollout.kubeconfig, FILES_S)
    if nodes and verify:
        _add_heartbeat_wait(build, rollout, nodes)
    _add_cleanup(build)
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(RENEW, "renew certificates")


def phases_left(began: Collection[str], *, api_is_down: bool, keep_old: bool) -> tuple[Phase, ...]:
    """Return the phases of a run. `began` names those that earlier runs have begun; the latest is repeated."""
    # With the API down, there are no clients to protect, and pods can only restart after DROP has repaired it.
    pods_may_have_been_postponed = Phase.DROP in began  # the API may have been down in that run
    if api_is_down or pods_may_have_been_postponed:
        return Phase.DROP, Phase.PODS
    phases = list(Phase)
    latest_begun = max(map(Phase, began), key=phases.index, default=Phase.TRUST)
    remaining = phases[phases.index(latest_begun) :]
    postponed = (Phase.PODS, Phase.DROP) if keep_old else ()  # `--keep-old` pauses while both CAs are trusted
    return tuple(phase for phase in remaining if phase not in postponed)


def replace_cas(
    rollout: NodeRollout,
    cas: Sequence[CaKind],
    phases: Sequence[Phase],
    pods: RestartPods.Params,
    *,
    create: bool,
) -> Plan:
    """Take the cluster through these phases. With `create`, the first one creates the new CAs."""
    build = _builder(rollout)
    source = rollout.source
    others = [node for node in rollout.control_planes if node != source]
    for phase in phases:
        created = tuple(cas) if create and phase is phases[0] else ()
        build.add(source, BeginPhase.Params(phase=phase, create=created), FILES_S)
        if others:
            _add_on_each(build, others, BeginPhase.Params(phase=phase))
        if phase is Phase.PODS:
            _add_pod_phase(build, source, cas, pods)
        else:
            _add_host_phase(build, rollout, cas, phase, _restart_order(rollout, phase, phases))
    completes_replacement = Phase.DROP in phases and Phase.PODS in phases
    if completes_replacement:
        for node in (*others, source):
            build.add(node, FinishReplacement.Params(), FILES_S)
    _add_cleanup(build)
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(REPLACE, "replace CAs")


def _restart_order(rollout: NodeRollout, phase: Phase, phases: Collection[Phase]) -> list[str]:
    """Return the control plane nodes, with the one that will be the etcd leader in this phase last."""
    nodes = list(rollout.control_planes)
    if phase is Phase.DROP and Phase.TRUST in phases:
        # The restarts of the trust phase have moved the leader.
        # Source: etcd, `longestConnected`: a leader that stops hands over to the member that restarted first.
        new_leader, *followers = nodes
        return [*followers, new_leader]
    return nodes


def _add_pod_phase(build: PlanBuilder, source: str, cas: Collection[CaKind], pods: RestartPods.Params) -> None:
    if CaKind.SERVICE_ACCOUNTS in cas:
        build.add(source, RenewTokens.Params(), GATE_S)
    if _affects_pods(cas):
        build.add(source, pods, None)  # no timeout: each workload's rollout has its own


def _affects_pods(cas: Collection[CaKind]) -> bool:
    return CaKind.CLUSTER in cas or CaKind.SERVICE_ACCOUNTS in cas


def _add_host_phase(
    build: PlanBuilder, rollout: NodeRollout, cas: Collection[CaKind], phase: Phase, control_planes: Sequence[str]
) -> None:
    """Bring the hosts, the user's kubeconfig and the published CAs to the state of a phase."""
    nodes = list(control_planes)
    if _affects_pods(cas):
        # Kubelets ask for new tokens when they start. Source: `pkg/kubelet/token`: their tokens are only in memory.
        nodes += rollout.workers
    # etcd only needs a restart when the set of trusted CAs changes, and SWITCH does not change it.
    restarts_etcd = CaKind.ETCD in cas and phase is not Phase.SWITCH
    writes_by_node = dict.fromkeys(nodes, WriteFiles.Params(phase=phase))
    _add_writes_and_restarts(build, rollout, writes_by_node, keep_etcd_on=() if restarts_etcd else control_planes)
    if rollout.kubeconfig and CaKind.CLUSTER in cas:
        # The user keeps the old client certificate until all servers trust the new CA.
        # `fingerprint` selects the certificate to replace, and "" selects none.
        fingerprint = "" if phase is Phase.TRUST else rollout.kubeconfig.fingerprint
        build.add(rollout.source, replace(rollout.kubeconfig, phase=phase, fingerprint=fingerprint), FILES_S)
    _add_heartbeat_wait(build, rollout, nodes)
    build.add(rollout.source, PublishCas.Params(), GATE_S)


def _builder(rollout: NodeRollout) -> PlanBuilder:
    return PlanBuilder(
        plan=rollout.name,
        source=rollout.source,
        lock_node=rollout.lock_node,
        without_api=True,
        policy=rollout.policy,
        control_planes=tuple(sorted(rollout.control_planes)),
    )


def _add_writes_and_restarts(
    build: PlanBuilder,
    rollout: NodeRollout,
    writes_by_node: Mapping[str, WriteFiles.Params],
    *,
    keep_etcd_on: Collection[str],
) -> None:
    """Write the files and restart components: control plane nodes one at a time, then the workers in waves.

    Nodes go in the order of `writes_by_node`. In a rolling restart, etcd keeps running on those in `keep_etcd_on`.
    """

    def restart(node: str) -> RestartComponents.Params:
        if node not in rollout.control_planes or rollout.api_is_down:
            return RestartComponents.Params()  # no running API server stops, so no peer has to take over
        peers = tuple((peer, address) for peer, address in rollout.control_planes.items() if peer != node)
        keep_etcd_running = bool(peers) and node in keep_etcd_on
        return RestartComponents.Params(
            peers=peers, detour=rollout.detour, service=rollout.service, keep_etcd_running=keep_etcd_running
        )

    def lane(node: str) -> list[Step[Any]]:
        write = replace(writes_by_node[node], added_names=tuple(rollout.added_names.get(node, {}).items()))
        # If the node holds the API's address, such as a virtual IP, another node takes it over for the restart.
        return [
            *handover.hand_over(build, node, rollout.api_address),
            build.step(node, write, FILES_S),
            build.step(node, restart(node), RESTART_S),
            *handover.take_back(build, node, rollout.api_address),
        ]

    control_planes = [node for node in writes_by_node if node in rollout.control_planes]
    workers = [node for node in writes_by_node if node not in rollout.control_planes]
    control_plane_waves = _split(control_planes, max_waves=1 if rollout.api_is_down else len(control_planes))
    worker_waves = _split(workers, max_waves=1 if rollout.api_is_down else WORKER_WAVES)
    for nodes in (*control_plane_waves, *worker_waves):
        build.wave(*map(lane, nodes))


def _split(nodes: list[str], *, max_waves: int) -> list[list[str]]:
    """Distribute nodes round-robin: a, b and c in two waves are [a, c] and [b]."""
    waves = min(len(nodes), max_waves)
    return [nodes[first::waves] for first in range(waves)]


def _add_on_each(build: PlanBuilder, nodes: Collection[str], params: StepParams) -> None:
    """Add a wave that runs the same step on all these nodes at once."""
    lanes = [[build.step(node, params, FILES_S)] for node in nodes]
    build.wave(*lanes)


def _add_cleanup(build: PlanBuilder) -> None:
    """Clean up the temporary files of the restarts."""
    steps = (step for wave in build.waves for lane in wave.lanes for step in lane.steps)
    if nodes := dict.fromkeys(step.node for step in steps if step.action == RestartComponents.name):
        _add_on_each(build, nodes, TidyHost.Params())


def _add_heartbeat_wait(build: PlanBuilder, rollout: NodeRollout, nodes: Sequence[str]) -> None:
    ready = tuple(node for node in nodes if node not in rollout.unready)
    leaders = any(node in rollout.control_planes for node in nodes)
    build.add(rollout.source, AwaitHeartbeats.Params(nodes=ready, leaders=leaders), GATE_S)
