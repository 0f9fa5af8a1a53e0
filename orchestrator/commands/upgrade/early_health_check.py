"""Run an upgrade's later health checks once, before anything changes.

The preflight has its own checks of API servers, etcd and nodes. These are the rest: a health check that cannot pass
would otherwise stop the run only after kubeadm has replaced the static pods.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_endpoint
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import OrchestratorError
from orchestrator.kube.permissions import LEADERS
from orchestrator.maintenance.health.gates.leases import MAX_LEADER_LEASE_AGE_S, LeaseTracker
from orchestrator.maintenance.health.gates.steps import PAUSE_S
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.maintenance.preflight import CLUSTER

#: A component that has just restarted gets this long to recover. Source: a leader's lease lasts 15 s by default.
RETRY_TIMEOUT_S = 30.0


def find_failing_checks(
    reader: ClusterReader, clock: Clock, control_planes: Sequence[str]
) -> dict[str, tuple[str, ...]]:
    """Return the checks that keep failing, by control plane node; cluster-wide ones are under `CLUSTER`."""
    lease_ages = LeaseTracker(clock)
    deadline = clock.now() + RETRY_TIMEOUT_S
    while True:
        outcomes = attempt_all(control_planes, partial(_node_problems, reader))
        # Other checks report an unreachable host.
        problems_by_node = {outcome.item: outcome.value or () for outcome in outcomes}
        problems_by_node[CLUSTER] = _leader_problems(reader, lease_ages)
        failing = {where: problems for where, problems in problems_by_node.items() if problems}
        if not failing or clock.now() >= deadline:
            return failing
        clock.sleep(PAUSE_S)


def _node_problems(reader: ClusterReader, node: str) -> tuple[str, ...]:
    host = host_facts(reader, node)
    problems = [
        f"{name} is not running" for name in STATIC_PODS if name in host.manifests and name not in host.components
    ]
    if error := parse_endpoint(reader.ask(node, queries.ENDPOINT, queries.CHECK_ONCE)):
        problems.append(f"this node cannot reach the control plane endpoint: {error}")
    return tuple(problems)


def _leader_problems(reader: ClusterReader, lease_ages: LeaseTracker) -> tuple[str, ...]:
    try:
        leases = {name: reader.leader_lease(name) for name in LEADERS}
    except OrchestratorError as err:
        return (f"cannot read the leader election Leases: {err}",)
    problems = []
    for name, lease in leases.items():
        if lease and lease_ages.observe_age_s(name, lease, MAX_LEADER_LEASE_AGE_S) > MAX_LEADER_LEASE_AGE_S:
            problems.append(f"{name} has no leader")
    return tuple(problems)
