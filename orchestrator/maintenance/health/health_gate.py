"""The health check: a step that changes nothing, and waits until the cluster is healthy.

A kubelet that starts for the first time with a new minor version restarts all static pods of its node 2 to 5 s later
(seen on three of three control plane nodes). One good response proves nothing, so API servers must stay up for a while.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from orchestrator.cluster.facts import pod_logs, queries
from orchestrator.cluster.facts.host import parse_api, parse_endpoint
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.facts.units import UNITS, parse_units
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import GoalNotReached, OrchestratorError
from orchestrator.kube.model import LeaseRenewal
from orchestrator.maintenance.components.static_pods import (
    describe_static_pods,
    outdated_static_pods,
    recovery_commands,
)
from orchestrator.maintenance.health.baseline import (
    COMPARED,
    missing_pods,
    missing_watches,
    short_budgets,
    waiting_text,
)
from orchestrator.maintenance.health.reachability import PodConnections, kubelet_problems, pod_problems
from orchestrator.maintenance.packages.steps import host_facts, wanted_version
from orchestrator.text import elapsed

#: Source: a kubelet renews its lease every 10 s; the node counts as lost after 40 s.
NODE_LEASE_S = 20.0
#: Source: leader election renews a lease every 2 s, and gives up after 10 s.
LEADER_LEASE_S = 10.0
LEADERS = ("kube-controller-manager", "kube-scheduler")
#: Between two checks.
PAUSE_S = 1.0
#: How many problems a message lists.
MOST_PROBLEMS = 5


class GateParams(Params, frozen=True):
    """What must be true before the plan continues."""

    ACTION = "cluster.gate"

    checks: tuple[str, ...]
    version: str  # the version that components must run; "" for any
    lasts_s: float  # how long API servers must respond without interruption
    noted: str  # the id of the step that recorded the baseline; "" without one
    #: The parameters of a drain: the check passes immediately if that drain has no pods to evict.
    drain: dict[str, Any] | None = None
    rollback: bool = False  # the check belongs to a rollback
    serving: tuple[str, ...] = ()  # the nodes that the `pods` check covers; () for the step's node


class HealthGate:
    """Wait until all checks pass, and API servers have responded for `lasts_s` without interruption."""

    params: type[GateParams] = GateParams

    only_waits = True

    def __init__(
        self,
        clock: Clock,
        check_etcd: Callable[[ClusterReader, Step[GateParams]], list[str]],
        find_absent_members: Callable[[ClusterReader, tuple[str, ...]], dict[str, str]],
        has_pods_to_drain: Callable[[ClusterReader, Step[GateParams], float], bool],
        connections: PodConnections,
    ) -> None:
        self._clock = clock
        self._find_absent_members = find_absent_members
        self._has_pods_to_drain = has_pods_to_drain
        self._healthy_since: dict[str, float] = {}
        self._waiting_since: dict[str, float] = {}
        self._mutex = threading.Lock()
        leases = LeaseAge(clock)
        self._checks: Mapping[str, Callable[[ClusterReader, Step[GateParams]], list[str]]] = {
            "node": partial(_check_node, leases),
            "components": _check_components,
            "api": _check_api_servers,
            "etcd": check_etcd,
            "leaders": partial(_check_leaders, leases),
        }
        self._connections = connections

    def probe(self, reader: ClusterReader, step: Step[GateParams]) -> Facts:
        """Read the problems, what `decide` compares with the baseline, and for how long the cluster was healthy."""
        compared: dict[str, Any] = {"daemons": [], "owners": {}, "budgets": {}, "watches": None, "members": {}}
        compared |= {"kubelet": {}, "pods": {}}
        if step.params.drain is not None and not self._drains(reader, step):
            return {"wrong": [], **compared, "well_s": 0.0, "waited_s": 0.0}
        checks = [check for check in step.params.checks if check not in compared]
        answers = run_all(checks, lambda check: _problems(partial(self._checks[check], reader, step)))
        problems = [text for found in answers.values() for text in found]
        problems = [*_crashes(reader, step, answers), *problems]
        try:
            compared |= {name: read(reader, step) for name, read in COMPARED.items() if name in step.params.checks}
            if "etcd" in step.params.checks:
                compared["members"] = self._find_absent_members(reader, step.params.control_planes)
            if "pods" in step.params.checks:
                read = partial(self._connections.read, reader, control_planes=step.params.control_planes)
                compared["pods"] = {name: read(name) for name in step.params.serving or (step.node,)}
        except OrchestratorError as err:
            problems += waiting_text(err)
        now = self._clock.now()
        with self._mutex:
            if problems:
                self._healthy_since.pop(step.id, None)
            well_s, waited_s = (now - since.get(step.id, now) for since in (self._healthy_since, self._waiting_since))
        return {"wrong": problems, **compared, "well_s": well_s, "waited_s": waited_s}

    def decide(self, facts: Facts, step: Step[GateParams], previous: Previous) -> Decision:
        """Done when nothing is wrong, nothing is worse than in the baseline, and it has lasted."""
        lasts_s = step.params.lasts_s
        if not previous:  # a preview: the cluster is not yet in the state that this step will check
            lasting = f", for {elapsed(lasts_s)}" if lasts_s else ""
            return Needed(f"wait until healthy: {', '.join(step.params.checks)}{lasting}")
        baseline = previous.get(step.params.noted, {})
        known = sorted({owner for owner, _ in facts["daemons"] if owner in baseline.get("unready", ())})
        problems = [
            *facts["wrong"],
            *(text for name, text in facts["members"].items() if name not in baseline.get("members", ())),
            *missing_pods(baseline.get("owners", {}), facts["owners"]),
            *(text for owner, text in facts["daemons"] if owner not in known),
            *short_budgets(baseline.get("budgets"), facts["budgets"]),
            *missing_watches(baseline.get("watches"), facts["watches"], facts["waited_s"]),
            *kubelet_problems(step.node, facts["kubelet"], baseline.get("kubelet")),
            *(text for name, pods in facts["pods"].items() for text in pod_problems(name, pods, baseline.get("pods"))),
        ]
        if problems:
            return Needed("; ".join(problems[:MOST_PROBLEMS]), again=lasts_s > 0)
        if facts["well_s"] < lasts_s:
            return Needed(f"healthy for {elapsed(facts['well_s'])} of {elapsed(lasts_s)}", again=True)
        healthy = f"healthy for {elapsed(facts['well_s'])}" if lasts_s else "healthy"
        return Done(f"{healthy}, except for what was already failing: {', '.join(known)}" if known else healthy)

    def apply(self, writer: ClusterWriter, step: Step[GateParams], facts: Facts, run: StepContext) -> None:
        """Check until everything has been healthy for `lasts_s`."""
        # Each host asks its own API server twice a second. The node asks the cluster's endpoint, and this machine asks
        # the endpoint of the kubeconfig.
        lasts_s, wrong, problems = step.params.lasts_s, facts["wrong"], ["nothing was checked yet"]
        with self._mutex:
            self._waiting_since.setdefault(step.id, self._clock.now())
        while lasts_s and (run.deadline is None or self._clock.now() < run.deadline):
            run.guard()
            problems = wrong or self._interruptions(writer, step)
            if not problems:
                with self._mutex:
                    self._healthy_since[step.id] = self._clock.now() - lasts_s
                return
            run.emit("gate.waiting", why="; ".join(problems[:MOST_PROBLEMS]))
            self._clock.sleep(PAUSE_S)
            wrong = self.probe(writer, step)["wrong"]
        if lasts_s:
            why = "; ".join(problems[:MOST_PROBLEMS])
            raise GoalNotReached(
                f"{step.node}: not healthy after {elapsed(step.timeout_s or 0)}: {why}\n"
                + describe_static_pods(writer, step.node),
                remedy=recovery_commands(step, run.run, control_plane=True),
            )

    def _drains(self, reader: ClusterReader, step: Step[GateParams]) -> bool:
        """Return whether the drain would move a pod. While that is unknown, assume that it would."""
        try:
            return self._has_pods_to_drain(reader, step, self._clock.wall())
        except OrchestratorError as err:
            return bool(waiting_text(err))

    def _interruptions(self, reader: ClusterReader, step: Step[GateParams]) -> list[str]:
        """Ask every API server and both endpoints for `lasts_s`. Return the failures."""
        lasts_s = step.params.lasts_s

        def ask_from_here() -> list[str]:
            end = self._clock.now() + lasts_s
            while self._clock.now() < end:
                reader.ping_api()
                self._clock.sleep(PAUSE_S)
            return []

        def ask_from_node() -> list[str]:
            problem = parse_endpoint(reader.ask(step.node, queries.ENDPOINT, f"{lasts_s:g}"))
            return [f"from {step.node}: {problem}"] if problem else []

        servers = (partial(_check_api_server, reader, lasts_s, name) for name in step.params.control_planes)
        asked: list[Callable[[], list[str]]] = [*servers, ask_from_node, ask_from_here]
        return [text for problems in run_all(asked, _problems).values() for text in problems]


def _problems(check: Callable[[], list[str]]) -> list[str]:
    """Return what a check found, or its error if waiting may help."""
    try:
        return check()
    except OrchestratorError as err:
        return waiting_text(err)


def _crashes(reader: ClusterReader, step: Step[GateParams], answers: Mapping[str, list[str]]) -> list[str]:
    """Quote the static pods that have exited, on the hosts that the failed checks are about."""
    hosts = step.params.control_planes
    if not answers.get("leaders"):
        hosts = (step.node,) if answers.get("components") or answers.get("etcd") else ()
    read = attempt_all(hosts, lambda host: pod_logs.crashes(sections(reader.ask(host, pod_logs.CRASHES))))
    quoted = "\n".join(answers.get("api", ()))
    return [f"{each.item}: {crash}" for each in read for crash in each.value or () if crash not in quoted]


# ---- checks ---------------------------------------------------------------------------------------------------------


class LeaseAge:
    """How long ago leases were renewed, by the clock of the API server.

    The clock of a lease's holder may be wrong: then a lease that was seen to change is fresh. The clock of this machine
    does not matter.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen: dict[str, tuple[float, float]] = {}
        self._mutex = threading.Lock()

    def age_s(self, name: str, lease: LeaseRenewal | None, fresh_s: float) -> float:
        """Return the age of a lease; infinite without one, 0 if its clock is wrong and it changed within `fresh_s`."""
        if lease is None:
            return math.inf
        if abs(lease.age_s) <= fresh_s:
            return max(0.0, lease.age_s)
        now = self._clock.now()
        with self._mutex:
            renewed, changed = self._seen.get(name, (lease.at, -math.inf))
            changed = now if lease.at != renewed else changed
            self._seen[name] = (lease.at, changed)
        return 0.0 if now - changed <= fresh_s else abs(lease.age_s)


def _check_node(leases: LeaseAge, reader: ClusterReader, step: Step[GateParams]) -> list[str]:
    problem = node_problem(leases, reader, step.node, str(wanted_version(step) or ""))
    return [problem] if problem else []


def node_problem(leases: LeaseAge, reader: ClusterReader, name: str, version: str = "") -> str:
    """Return why the node is not Ready with this version of the kubelet, according to fresh reports; "" if it is."""
    node = reader.node(name)
    if not node.ready:
        return f"{name} is not Ready ({node.why_not_ready})"
    if version and node.kubelet_version != version:
        return f"{name} reports kubelet {node.kubelet_version}, not {version} yet"
    age_s = leases.age_s(name, reader.kubelet_lease(name), NODE_LEASE_S)
    if age_s > NODE_LEASE_S:
        return f"{name} has not renewed its lease {f'for {elapsed(age_s)}' if age_s < math.inf else 'yet'}"
    return ""


def _check_components(reader: ClusterReader, step: Step[GateParams]) -> list[str]:
    host = host_facts(reader, step.node)
    problems = []
    if "kube-apiserver" not in host.manifests:
        units = parse_units(reader.ask(step.node, UNITS))
        if units.replace_static_pods:
            return units.problems(step.node, wanted_version(step))
    for name in CONTROL_PLANE:
        manifest, running = host.manifests.get(name), host.components.get(name)
        wanted = wanted_version(step) or (manifest and manifest.version)
        if name not in host.components or (wanted and running != wanted):
            problems.append(
                f"{name} on {step.node} is {running or 'not running'}" + (f", not {wanted}" if wanted else "")
            )
    if "etcd" in host.manifests and "etcd" not in host.components:
        problems.append(f"etcd on {step.node} is not running")
    outdated = () if problems else outdated_static_pods(reader, step.node)
    return problems + [
        f"{name} on {step.node}: the pod or mirror pod does not match its manifest yet" for name in outdated
    ]


def _check_api_servers(reader: ClusterReader, step: Step[GateParams]) -> list[str]:
    answers = run_all(step.params.control_planes, partial(_check_api_server, reader, 0.0))
    return [text for problems in answers.values() for text in problems]


def _check_api_server(reader: ClusterReader, lasts_s: float, name: str) -> list[str]:
    """Have a control plane node query its own API server for `lasts_s`. An etcd-only host has none."""
    answer = reader.ask(name, queries.API, f"{lasts_s:g}")
    problem = "" if "none" in sections(answer) else parse_api(answer)[0]
    return [f"API server on {name}: {problem}"] if problem else []


def _check_leaders(leases: LeaseAge, reader: ClusterReader, _: Step[GateParams]) -> list[str]:
    """Without a controller manager nothing recreates pods, or removes them from their Services."""
    # Seen: 55 requests of 3,026 went to deleted pods, in a drain that began before a controller manager was elected.
    # Nobody deletes a lease, so a component without one holds no elections. Source: k3s, `pkg/cluster/cluster.go`:
    # with SQLite, it has `--leader-elect=false`.
    found = {name: lease for name in LEADERS if (lease := reader.leader_lease(name))}
    ages = {name: leases.age_s(name, lease, LEADER_LEASE_S) for name, lease in found.items()}
    stale = {name: age_s for name, age_s in ages.items() if age_s > LEADER_LEASE_S}
    return [f"{name} has no leader: its lease is {elapsed(age_s)} old" for name, age_s in stale.items()]
