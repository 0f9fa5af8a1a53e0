"""Health as a set of named conditions. A plan combines them by name, and the step `cluster.gate` waits for them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic, TypeVar

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.facts.units import UNITS, parse_units
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.actions import Tools
from orchestrator.engine.parallel import run_all
from orchestrator.kube.permissions import LEADERS
from orchestrator.kube.versions import Version
from orchestrator.maintenance.components.static_pods import outdated_static_pods
from orchestrator.maintenance.custom_checks.model import HealthCheck
from orchestrator.maintenance.custom_checks.watch import CheckWatch
from orchestrator.maintenance.health import baseline as compare
from orchestrator.maintenance.health.baseline import Baseline
from orchestrator.maintenance.health.etcd import etcd_problems, find_absent_members
from orchestrator.maintenance.health.leases import LEADER_LEASE_S, LeaseAge, node_problem
from orchestrator.maintenance.health.reachability import (
    KubeletReach,
    PodConnections,
    PodReach,
    kubelet_problems,
    pod_problems,
    read_kubelet,
)
from orchestrator.maintenance.packages.steps import host_facts
from orchestrator.text import elapsed

T = TypeVar("T")

#: A `lasts_s` that does not keep asking.
_ASK_ONCE_S = 0.0
#: The condition that stands for the checks in `Scope.custom`.
CUSTOM = "custom"


@dataclass(frozen=True, slots=True)
class Scope:
    """What the conditions are checked for."""

    node: str
    control_planes: tuple[str, ...]
    version: Version | None = None  # the version that the node's components must run; None for any
    serving: tuple[str, ...] = ()  # the nodes whose pods must be reachable; () for `node`
    step: str = ""  # the ID of the step that waits
    custom: tuple[HealthCheck, ...] = ()  # the user's checks, and the built-in ones for storage
    disrupted: bool = False  # the node was just out of service
    mirrors_may_lag: bool = False  # static pods have to be current, but not their mirror pods


@dataclass(frozen=True, slots=True)
class Comparison(Generic[T]):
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
    leases = LeaseAge(tools.clock)
    connections = tools.shared(PodConnections)  # so that an unreachable host causes only one timeout
    return {
        "node": HealthCondition(partial(_node_problems, leases)),
        "components": HealthCondition(_component_problems),
        "api": HealthCondition(_api_problems),
        "leaders": HealthCondition(partial(_leader_problems, leases)),
        "etcd": HealthCondition(
            lambda reader, scope: etcd_problems(reader, scope.node, scope.control_planes, scope.version),
            Comparison(lambda reader, scope: find_absent_members(reader, scope.control_planes), _lost_members),
        ),
        "owners": HealthCondition(
            comparison=Comparison(
                lambda reader, _: compare.read_pod_shortages(reader),
                lambda shortages, baseline, *_: compare.missing_pods(baseline.ready_by_owner, shortages),
            )
        ),
        "daemons": HealthCondition(
            comparison=Comparison(
                lambda reader, scope: compare.unready_daemons(reader, scope.node), _newly_unready_daemons
            )
        ),
        "budgets": HealthCondition(
            comparison=Comparison(
                lambda reader, _: compare.read_unsatisfied_pdbs(reader),
                lambda budgets, baseline, *_: compare.degraded_pdbs(baseline.ready_by_pdb, budgets),
            )
        ),
        "watches": HealthCondition(
            comparison=Comparison(
                lambda reader, scope: compare.count_watches(reader, scope.control_planes), _missing_watches
            )
        ),
        "kubelet": HealthCondition(
            comparison=Comparison(lambda reader, scope: read_kubelet(reader, scope.node), _unreachable_kubelet)
        ),
        "pods": HealthCondition(comparison=Comparison(partial(_read_pods, connections), _unreachable_pods)),
        CUSTOM: HealthCondition(partial(_custom_check_problems, tools.shared(CheckWatch, tools.clock))),
    }


def _custom_check_problems(watch: CheckWatch, reader: ClusterReader, scope: Scope) -> list[str]:
    return watch.poll(reader, scope.step, scope.custom, disrupted=scope.disrupted)


def _node_problems(leases: LeaseAge, reader: ClusterReader, scope: Scope) -> list[str]:
    problem = node_problem(leases, reader, scope.node, str(scope.version or ""))
    return [problem] if problem else []


def _lost_members(absent: Mapping[str, str], baseline: Baseline, _node: str, _waited_s: float) -> list[str]:
    already_absent = baseline.absent_etcd_members
    return [problem for name, problem in absent.items() if name not in already_absent]


def _newly_unready_daemons(
    unready: list[tuple[str, str]], baseline: Baseline, _node: str, _waited_s: float
) -> list[str]:
    return [problem for owner, problem in unready if owner not in baseline.ignored_daemon_sets]


def _missing_watches(watches: int | None, baseline: Baseline, _node: str, waited_s: float) -> list[str]:
    return compare.missing_watches(baseline.watches, watches, waited_s)


def _unreachable_kubelet(reach: KubeletReach, baseline: Baseline, node: str, _waited_s: float) -> Iterator[str]:
    return kubelet_problems(node, reach, baseline.kubelet)


def _read_pods(connections: PodConnections, reader: ClusterReader, scope: Scope) -> dict[str, PodReach]:
    return {name: connections.read(reader, name, scope.control_planes) for name in scope.serving or (scope.node,)}


def _unreachable_pods(by_node: Mapping[str, PodReach], baseline: Baseline, _node: str, _waited_s: float) -> list[str]:
    return [problem for name, reach in by_node.items() for problem in pod_problems(name, reach, baseline.pods)]


def _component_problems(reader: ClusterReader, scope: Scope) -> list[str]:
    host = host_facts(reader, scope.node)
    problems = []
    if "kube-apiserver" not in host.manifests:
        units = parse_units(reader.ask(scope.node, UNITS))
        if units.has_services_instead_of_static_pods:  # the control plane runs as systemd units
            return units.problems(scope.node, scope.version)
    for name in CONTROL_PLANE:
        manifest = host.manifests.get(name)
        running = host.components.get(name)
        wanted = scope.version or (manifest and manifest.version)
        if name not in host.components or (wanted and running != wanted):
            problems.append(
                f"{name} on {scope.node} is {running or 'not running'}" + (f", not {wanted}" if wanted else "")
            )
    if "etcd" in host.manifests and "etcd" not in host.components:
        problems.append(f"etcd on {scope.node} is not running")
    if problems:
        return problems
    outdated = outdated_static_pods(reader, scope.node, mirrors_may_lag=scope.mirrors_may_lag)
    return [f"{name} on {scope.node}: the pod or mirror pod does not match its manifest yet" for name in outdated]


def _api_problems(reader: ClusterReader, scope: Scope) -> list[str]:
    answers = run_all(scope.control_planes, partial(api_server_problems, reader, _ASK_ONCE_S))
    return [text for problems in answers.values() for text in problems]


def api_server_problems(reader: ClusterReader, lasts_s: float, name: str) -> list[str]:
    """Have a control plane node query its own API server for `lasts_s`. An etcd-only host has none."""
    answer = reader.ask(name, queries.API, f"{lasts_s:g}")
    if "none" in sections(answer):
        return []
    problem, _version = parse_api(answer)
    return [f"API server on {name}: {problem}"] if problem else []


def _leader_problems(leases: LeaseAge, reader: ClusterReader, _: Scope) -> list[str]:
    """Without a controller manager nothing recreates pods, or removes them from their Services."""
    # Seen: 55 requests of 3,026 went to deleted pods, in a drain that began before a controller manager was elected.
    # Nobody deletes a lease, so a component without one holds no elections. Source: k3s, `pkg/cluster/cluster.go`:
    # with SQLite, it has `--leader-elect=false`.
    renewals = {name: lease for name in LEADERS if (lease := reader.leader_lease(name))}
    ages = {name: leases.observe_age_s(name, lease, LEADER_LEASE_S) for name, lease in renewals.items()}
    stale = {name: age_s for name, age_s in ages.items() if age_s > LEADER_LEASE_S}
    return [f"{name} has no leader: its lease is {elapsed(age_s)} old" for name, age_s in stale.items()]
