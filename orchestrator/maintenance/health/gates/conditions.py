"""Health as a set of named conditions. A plan combines them by name, and the step `cluster.gate` waits for them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.facts.units import UNITS, parse_units
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.actions import Tools
from orchestrator.engine.parallel import run_all
from orchestrator.kube.model import Pod
from orchestrator.kube.versions import Version
from orchestrator.maintenance.health.custom.model import HealthCheck
from orchestrator.maintenance.health.custom.watch import CheckWatch
from orchestrator.maintenance.health.gates.baseline import (
    Baseline,
    PdbCounts,
    PodShortage,
    count_watches,
    degraded_pdbs,
    missing_pods,
    missing_watches,
    read_pod_shortages,
    read_unsatisfied_pdbs,
    unready_daemons,
)
from orchestrator.maintenance.health.gates.etcd import etcd_problems, find_absent_members
from orchestrator.maintenance.health.gates.leases import LeaseTracker, leader_problems, node_problem
from orchestrator.maintenance.health.gates.reachability import (
    KubeletReach,
    PodConnections,
    PodReach,
    kubelet_problems,
    pod_problems,
    read_kubelet,
)
from orchestrator.maintenance.kubeadm.components.static_pods import outdated_static_pods
from orchestrator.maintenance.kubeadm.packages.steps import host_facts

#: Polling an API server for this long sends a single request.
_ASK_ONCE_S = 0.0
#: The condition that waits until the step's own node is Ready.
NODE = "node"
#: The condition that stands for the checks in `Scope.custom_checks`.
CUSTOM = "custom"


@dataclass(frozen=True, slots=True)
class Scope:
    """What the conditions are checked for."""

    node: str
    control_planes: tuple[str, ...]
    version: Version | None = None  # the version that the node's components must run; None for any
    reachability_nodes: tuple[str, ...] = ()  # the nodes whose pods must be reachable; () for `node`
    step_id: str = ""  # the ID of the step that waits
    custom_checks: tuple[HealthCheck, ...] = ()  # the user's checks, and the built-in ones for storage
    disrupted: bool = False  # the node was just out of service
    mirrors_may_lag: bool = False  # static pods have to be current, but not their mirror pods
    rollback: bool = False  # etcd members may keep a newer version than their peers


@dataclass(frozen=True, slots=True)
class Comparison[T]:
    """A part of a condition that only requires what held before the node was changed."""

    read: Callable[[ClusterReader, Scope], T]
    #: Pure: (what was read, the baseline, the node, the seconds waited so far) -> what has become worse.
    regressions: Callable[[T, Baseline, str, float], Iterable[str]]


@dataclass(frozen=True, slots=True)
class HealthCondition:
    """One aspect of a cluster's health."""

    problems: Callable[[ClusterReader, Scope], list[str]] | None = None  # what is wrong, whatever the baseline was
    comparison: Comparison[Any] | None = None


def conditions(tools: Tools) -> Mapping[str, HealthCondition]:
    """Return the conditions by name, in the order in which regressions are reported. Plans store these names."""
    leases = LeaseTracker(tools.clock)
    connections = tools.shared(PodConnections)  # so that an unreachable host causes only one timeout
    custom_checks = tools.shared(CheckWatch, tools.clock)
    return {
        NODE: HealthCondition(problems=partial(_node_problems, leases)),
        "components": HealthCondition(problems=_component_problems),
        "static-pods": HealthCondition(problems=_static_pod_problems),
        "api": HealthCondition(problems=_api_problems),
        "leaders": HealthCondition(problems=partial(_leader_problems, leases)),
        "etcd": HealthCondition(problems=_etcd_problems, comparison=Comparison(_read_absent_members, _lost_members)),
        "owners": HealthCondition(comparison=Comparison(_read_shortages, _missing_pods)),
        "daemons": HealthCondition(comparison=Comparison(_read_daemons, _newly_unready_daemons)),
        "budgets": HealthCondition(comparison=Comparison(_read_pdbs, _degraded_pdbs)),
        "watches": HealthCondition(comparison=Comparison(_read_watches, _missing_watches)),
        "kubelet": HealthCondition(comparison=Comparison(_read_kubelet, _unreachable_kubelet)),
        "pods": HealthCondition(comparison=Comparison(partial(_read_pods, connections), _unreachable_pods)),
        CUSTOM: HealthCondition(problems=partial(_custom_check_problems, custom_checks)),
    }


# ---- comparisons with the baseline: what each reads, and what it counts as a regression ------------------------------


def _read_absent_members(reader: ClusterReader, scope: Scope) -> Mapping[str, str]:
    return find_absent_members(reader, scope.control_planes)


def _lost_members(absent: Mapping[str, str], baseline: Baseline, _node: str, _waited_s: float) -> list[str]:
    already_absent = baseline.absent_etcd_members
    return [problem for name, problem in absent.items() if name not in already_absent]


def _read_shortages(reader: ClusterReader, _scope: Scope) -> dict[str, PodShortage]:
    return read_pod_shortages(reader)


def _missing_pods(shortages: dict[str, PodShortage], baseline: Baseline, _node: str, _waited_s: float) -> Iterator[str]:
    return missing_pods(baseline.ready_by_owner, shortages)


def _read_daemons(reader: ClusterReader, scope: Scope) -> list[tuple[str, str]]:
    return unready_daemons(reader, scope.node)


def _newly_unready_daemons(
    unready: list[tuple[str, str]], baseline: Baseline, _node: str, _waited_s: float
) -> list[str]:
    return [problem for owner, problem in unready if owner not in baseline.ignored_daemon_sets]


def _read_pdbs(reader: ClusterReader, _scope: Scope) -> dict[str, PdbCounts]:
    return read_unsatisfied_pdbs(reader)


def _degraded_pdbs(pdbs: dict[str, PdbCounts], baseline: Baseline, _node: str, _waited_s: float) -> Iterator[str]:
    return degraded_pdbs(baseline.ready_by_pdb, pdbs)


def _read_watches(reader: ClusterReader, scope: Scope) -> int | None:
    return count_watches(reader, scope.control_planes)


def _missing_watches(watches: int | None, baseline: Baseline, _node: str, waited_s: float) -> list[str]:
    return missing_watches(baseline.watches, watches, waited_s)


def _read_kubelet(reader: ClusterReader, scope: Scope) -> KubeletReach:
    return read_kubelet(reader, scope.node)


def _unreachable_kubelet(reach: KubeletReach, baseline: Baseline, node: str, _waited_s: float) -> Iterator[str]:
    return kubelet_problems(node, reach, baseline.kubelet)


def _read_pods(connections: PodConnections, reader: ClusterReader, scope: Scope) -> dict[str, PodReach]:
    return {
        name: connections.read(reader, name, scope.control_planes) for name in scope.reachability_nodes or (scope.node,)
    }


def _unreachable_pods(by_node: Mapping[str, PodReach], baseline: Baseline, _node: str, _waited_s: float) -> list[str]:
    return [problem for name, reach in by_node.items() for problem in pod_problems(name, reach, baseline.pods)]


# ---- problems that count whatever the baseline was -------------------------------------------------------------------


def _custom_check_problems(watch: CheckWatch, reader: ClusterReader, scope: Scope) -> list[str]:
    return watch.poll(reader, scope.step_id, scope.custom_checks, disrupted=scope.disrupted)


def _node_problems(leases: LeaseTracker, reader: ClusterReader, scope: Scope) -> list[str]:
    problem = node_problem(leases, reader, scope.node, str(scope.version or ""))
    return [problem] if problem else []


def _etcd_problems(reader: ClusterReader, scope: Scope) -> list[str]:
    return etcd_problems(reader, scope.node, scope.control_planes, None if scope.rollback else scope.version)


def _component_problems(reader: ClusterReader, scope: Scope) -> list[str]:
    host = host_facts(reader, scope.node)
    problems = []
    if "kube-apiserver" not in host.manifests:
        units = parse_units(reader.ask(scope.node, UNITS))
        if units.has_services_instead_of_static_pods:  # the control plane runs as systemd units
            return units.problems(scope.node, scope.version)
    for name in CONTROL_PLANE:
        manifest = host.manifests.get(name)
        running_version = host.components.get(name)
        wanted_version = scope.version
        if wanted_version is None and manifest:
            wanted_version = manifest.version
        if wanted_version and running_version != wanted_version:
            problems.append(f"{name} on {scope.node} is {running_version or 'not running'}, not {wanted_version}")
        elif name not in host.components:
            problems.append(f"{name} on {scope.node} is not running")
    if "etcd" in host.manifests and "etcd" not in host.components:
        problems.append(f"etcd on {scope.node} is not running")
    if problems:
        return problems
    outdated = outdated_static_pods(reader, scope.node, mirrors_may_lag=scope.mirrors_may_lag)
    return [f"{name} on {scope.node}: the pod or mirror pod does not match its manifest yet" for name in outdated]


def _static_pod_problems(reader: ClusterReader, scope: Scope) -> list[str]:
    """Report a new node's static pods that have not started, except those that do not start on a peer either."""
    peers = (node for node in scope.control_planes if node != scope.node)
    unstarted_on_peers = {name for peer in peers for name in _unstarted_static_pods(reader, peer)}
    return [
        f"static pod {pod.key} has not started ({pod.waiting_reason_and_message or pod.phase})"
        for name, pod in _unstarted_static_pods(reader, scope.node).items()
        if name not in unstarted_on_peers
    ]


def _unstarted_static_pods(reader: ClusterReader, node: str) -> dict[str, Pod]:
    """Return Pending and Failed mirror pods by `namespace/name`, without the node name that the kubelet appends."""
    mirrors = (pod for pod in reader.pods_on(node).pods if pod.mirror)
    return {pod.key.removesuffix(f"-{node}"): pod for pod in mirrors if pod.phase in ("Pending", "Failed")}


def _api_problems(reader: ClusterReader, scope: Scope) -> list[str]:
    answers = run_all(scope.control_planes, partial(api_server_problems, reader, _ASK_ONCE_S))
    return [text for problems in answers.values() for text in problems]


def api_server_problems(reader: ClusterReader, duration_s: float, node: str) -> list[str]:
    """Have a control plane node poll its own API server, twice a second."""
    answer = reader.ask(node, queries.API, f"{duration_s:g}")
    has_no_api_server = "none" in sections(answer)  # an etcd-only host
    if has_no_api_server:
        return []
    problem, _version = parse_api(answer)
    return [f"API server on {node}: {problem}"] if problem else []


def _leader_problems(leases: LeaseTracker, reader: ClusterReader, _: Scope) -> list[str]:
    return leader_problems(leases, reader)
