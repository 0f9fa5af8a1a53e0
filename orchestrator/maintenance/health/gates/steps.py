"""The step that waits until the cluster is as healthy as in its baseline (see `baseline_steps.py`).

A kubelet that starts for the first time with a new minor version restarts all static pods of its node 2 to 5 s later
(seen on three of three control plane nodes). One good response proves nothing, so API servers must stay up for a while.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

import msgspec

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_endpoint
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.actions import StepContext, Tools, Wait
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.errors import GoalNotReached, OrchestratorError
from orchestrator.formats.decoding import convert
from orchestrator.maintenance.drain.rules.classification import classify_pods
from orchestrator.maintenance.drain.rules.filters import PodAction
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.custom.model import HealthCheck, OldProblems, check_names
from orchestrator.maintenance.health.custom.watch import CheckWatch
from orchestrator.maintenance.health.gates.baseline import Baseline, problems_if_temporary, raise_unless_temporary
from orchestrator.maintenance.health.gates.conditions import (
    CUSTOM,
    NODE,
    HealthCondition,
    Scope,
    api_server_problems,
    conditions,
)
from orchestrator.maintenance.health.gates.current_problems import find_problems, run_check
from orchestrator.maintenance.health.gates.excuses import (
    OldCrashLoops,
    accepted_in,
    changed_workloads,
    rollout_fingerprints,
)
from orchestrator.maintenance.health.gates.recurrence import recurring_problems
from orchestrator.maintenance.health.gates.stopwatches import Stopwatches
from orchestrator.maintenance.kubeadm.components.crashes import (
    ALL_COMPONENTS,
    API_COMPONENTS,
    NODE_COMPONENTS,
    Crash,
    CrashWatch,
)
from orchestrator.maintenance.kubeadm.components.static_pods import (
    describe_static_pods,
    recovery_commands,
)
from orchestrator.maintenance.kubeadm.packages.steps import optional_target_version
from orchestrator.messages.text import elapsed

#: Between two checks.
PAUSE_S = 1.0
#: Even a workload that was redeployed during the run gets this long to become Ready before the next drain.
EXCUSE_AFTER_S = 120.0
#: How many problems a message lists.
MAX_PROBLEMS = 5
#: The comparisons that are skipped for a worker that the user has accepted as unhealthy.
_NODE_CONDITIONS = ("daemons", "kubelet", "pods")


class HealthGate(Wait):
    """Wait until all checks pass, and API servers have responded for `api_stable_s` without interruption.

    If `api_stable_s` is 0, the runner simply repeats `probe` and `decide` until nothing is wrong. Otherwise:

    1. `watch` polls the API servers until they have responded for `api_stable_s`, and records since when they have.
    2. `probe` reports the time since then as `healthy_s`, or resets it to 0 if it finds a problem.
    3. `decide` compares the cluster with the baseline, and asks for another `watch` if anything is wrong.
    """

    name = "cluster.gate"
    label = "health check"
    progress_label = "checking the health of"

    class Params(StepParams, frozen=True):
        """What must be true before the plan continues."""

        checks: tuple[str, ...]  # names of health conditions, such as `api` or `etcd`
        version: str  # the version that components must run; "" for any
        api_stable_s: float = msgspec.field(name="lasts_s")  # how long API servers must respond without interruption
        #: The id of the step that recorded the baseline; "" without one.
        baseline_step_id: str = msgspec.field(name="noted")
        #: The parameters of a drain: if it has no pods to evict, only `api` is checked.
        drain: dict[str, Any] | None = None
        rollback: bool = False  # the step belongs to a rollback
        new_node: bool = False  # the node has just joined, so it has no previous version
        #: The nodes that the condition `pods` covers; () for the step's node.
        reachability_nodes: tuple[str, ...] = msgspec.field(default=(), name="serving")
        #: The user's own checks, which make up the condition `custom`.
        custom_checks: tuple[HealthCheck, ...] = msgspec.field(default=(), name="custom")
        disrupted: bool = False  # the node was just out of service
        mirrors_may_lag: bool = False  # static pods have to be current, but not their mirror pods

    class Facts(StepFacts, frozen=True, kw_only=True):
        #: What is wrong, whatever the baseline was.
        problems: list[str] = msgspec.field(name="wrong", default_factory=list)
        node_problems: list[str] = []  # those of `problems` that `--accept Unhealthy=NODE` excuses
        observed: dict[str, Any] = {}  # condition -> what its comparison with the baseline has read
        #: Of all workloads. Empty during the first `EXCUSE_AFTER_S`, so that none is excused as redeployed yet.
        rollout_fingerprints: dict[str, str] = msgspec.field(name="revisions", default_factory=dict)
        healthy_s: float = msgspec.field(name="well_s", default=0.0)
        waited_s: float = 0.0
        #: The problems that custom checks had before the run.
        old_problems: OldProblems = msgspec.field(default_factory=OldProblems)
        crash: Crash | None = None  # on the step's node; it explains the problems

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._conditions = conditions(self.tools)
        self._custom_checks = self.tools.shared(CheckWatch, self.clock)
        self._crashes = CrashWatch(self.clock)
        self._healthy_time = Stopwatches()  # since the API servers have responded without interruption
        self._waiting_time = Stopwatches()  # since the first call of `watch`

    def describe(self, step: Step[Any]) -> str:
        lasting = f", for {elapsed(step.params.api_stable_s)}" if step.params.api_stable_s else ""
        names = (check_names(step.params.custom_checks) if name == CUSTOM else name for name in step.params.checks)
        return f"wait until healthy: {', '.join(names)}{lasting}"

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Read the problems, what `decide` compares with the baseline, and for how long the cluster was healthy."""
        chosen = self._choose_conditions(reader, step)
        scope = _scope(step)
        problems, node_problems = find_problems(reader, scope, chosen)
        observed = {}
        fingerprints = {}
        try:
            if self._may_excuse_redeployed_workloads(step):
                fingerprints = rollout_fingerprints(reader.workloads())
            for name, condition in chosen.items():
                if condition.comparison:
                    observed[name] = condition.comparison.read(reader, scope)
        except OrchestratorError as err:
            problems += problems_if_temporary(err)
        if problems:
            self._healthy_time.clear(step.id)
        kubelet_is_unreachable = "kubelet" in observed and bool(observed["kubelet"].error)
        suspects = _required_components(step, chosen) if problems or kubelet_is_unreachable else ()
        crash = self._crashes.observe(reader, step, suspects) if suspects else None
        now = self.clock.now()
        return self.Facts(
            problems=problems,
            node_problems=node_problems,
            observed=observed,
            rollout_fingerprints=fingerprints,
            healthy_s=self._healthy_time.elapsed_s(step.id, now),
            waited_s=self._waiting_time.elapsed_s(step.id, now),
            old_problems=self._custom_checks.old_problems(step.id),
            crash=crash,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when nothing is wrong or worse than in the baseline, and the API was stable for `api_stable_s`."""
        api_stable_s = step.params.api_stable_s
        if not history.has_started:  # no step has started, so the cluster is not yet in the state that this one checks
            return Needed(self.describe(step))
        baseline = _effective_baseline(facts, step, history)
        if _may_be_unhealthy(step, history):
            facts = _without_node_problems(facts)
        problems = facts.problems + self._regressions(facts, baseline, step.node)
        problems += recurring_problems(facts.old_problems, history)
        if problems:
            must_watch_again = api_stable_s > 0
            if facts.crash:
                problems = facts.crash.explain(problems)
                must_watch_again |= facts.crash.is_permanent
            return Needed("; ".join(problems[:MAX_PROBLEMS]), again=must_watch_again)
        if facts.healthy_s < api_stable_s:
            return Needed(f"healthy for {elapsed(facts.healthy_s)} of {elapsed(api_stable_s)}", again=True)
        return Done(_describe_health(facts, step.params, baseline))

    def watch(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Wait until `probe` finds no problem, and the API then stays up for `api_stable_s`. If 0, return at once.

        The comparisons with the baseline are left to `decide`.
        """
        _raise_if_crash_is_permanent(step, facts, run)
        if not self._waiting_time.is_running(step.id):
            self._waiting_time.start(step.id, at=self.clock.now())
        if step.params.api_stable_s:
            self._wait_for_stable_api(reader, step, facts, run)
            stable_since = self.clock.now() - step.params.api_stable_s
            self._healthy_time.start(step.id, at=stable_since)  # the next `probe` reports it as `healthy_s`

    def _wait_for_stable_api(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Return once the API has just stayed up for `api_stable_s`. Raise GoalNotReached at the deadline."""
        problems = ["nothing was checked yet"]
        while run.deadline is None or self.clock.now() < run.deadline:
            run.guard()
            _raise_if_crash_is_permanent(step, facts, run)
            if facts.problems:
                problems = facts.crash.explain(facts.problems) if facts.crash else facts.problems
            else:
                problems = self._monitor_api(reader, step)  # blocks for `api_stable_s`
                if not problems:
                    return
            run.emit("gate.waiting", why="; ".join(problems[:MAX_PROBLEMS]))
            self.clock.sleep(PAUSE_S)
            facts = self.probe(reader, step)
        why = "; ".join(problems[:MAX_PROBLEMS])
        raise GoalNotReached(
            f"{step.node}: not healthy after {elapsed(step.timeout_s or 0)}: {why}\n"
            + describe_static_pods(reader, step.node),
            remedy=recovery_commands(step, run.run_id, control_plane=True),
        )

    def _regressions(self, facts: Facts, baseline: Baseline, node: str) -> list[str]:
        """Return what is worse than in the baseline."""
        regressions: list[str] = []
        for name, condition in self._conditions.items():
            if condition.comparison and name in facts.observed:
                regressions += condition.comparison.regressions(facts.observed[name], baseline, node, facts.waited_s)
        return regressions

    def _choose_conditions(self, reader: ClusterReader, step: Step[Params]) -> dict[str, HealthCondition]:
        names = step.params.checks
        if step.params.drain is not None and not self._would_evict_pods(reader, step):
            names = tuple(name for name in names if name == "api")
        return {name: self._conditions[name] for name in names}

    def _may_excuse_redeployed_workloads(self, step: Step[Params]) -> bool:
        if not step.params.baseline_step_id:
            return False
        grace_s = EXCUSE_AFTER_S
        if step.timeout_s:
            grace_s = min(grace_s, step.timeout_s / 2)  # a short timeout must not expire first
        return self._waiting_time.elapsed_s(step.id, self.clock.now()) >= grace_s

    def _would_evict_pods(self, reader: ClusterReader, step: Step[Params]) -> bool:
        """Return whether the drain would move a pod. While that is unknown, assume that it would."""
        try:
            pods = classify_pods(reader, step.node, convert(step.params.drain, DrainParams), self.clock.wall())
        except OrchestratorError as err:
            raise_unless_temporary(err)
            return True
        # A finished pod is deleted immediately, without its kubelet: kubeadm's own health check often leaves one.
        # Source: Kubernetes 1.36, `pkg/registry/core/pod/strategy.go`, `CheckGracefulDelete`.
        return any(not verdict.pod.finished for verdict in pods.having(PodAction.EVICT))

    def _monitor_api(self, reader: ClusterReader, step: Step[Params]) -> list[str]:
        """Poll the API for `api_stable_s`, and return the failures.

        Each control plane node polls its own API server, the step's node polls the cluster's endpoint, and this machine
        polls the endpoint in the kubeconfig.
        """
        api_stable_s = step.params.api_stable_s

        def ask_from_here() -> list[str]:
            end = self.clock.now() + api_stable_s
            while self.clock.now() < end:
                reader.ping_api()  # raises on failure, which `run_check` turns into a problem
                self.clock.sleep(PAUSE_S)
            return []

        def ask_from_node() -> list[str]:
            problem = parse_endpoint(reader.ask(step.node, queries.ENDPOINT, f"{api_stable_s:g}"))
            return [f"from {step.node}: {problem}"] if problem else []

        servers = (partial(api_server_problems, reader, api_stable_s, name) for name in step.params.control_planes)
        checks: list[Callable[[], list[str]]] = [*servers, ask_from_node, ask_from_here]
        return [text for problems in run_all(checks, run_check).values() for text in problems]


def _scope(step: Step[HealthGate.Params]) -> Scope:
    params = step.params
    return Scope(
        node=step.node,
        control_planes=params.control_planes,
        version=optional_target_version(step),
        reachability_nodes=params.reachability_nodes,
        step_id=step.id,
        custom_checks=params.custom_checks,
        disrupted=params.disrupted,
        mirrors_may_lag=params.mirrors_may_lag,
        rollback=params.rollback,
    )


def _required_components(step: Step[HealthGate.Params], checks: Collection[str]) -> tuple[str, ...]:
    """Return the components of the step's node without which these checks cannot pass."""
    if "components" in checks:
        return ALL_COMPONENTS
    for_node = NODE_COMPONENTS if NODE in checks else ()
    for_api = API_COMPONENTS if "api" in checks and step.node in step.params.control_planes else ()
    return (*for_node, *for_api)


def _effective_baseline(facts: HealthGate.Facts, step: Step[HealthGate.Params], history: History) -> Baseline:
    """Return the recorded baseline, without old crash loops or workloads that were accepted or redeployed."""
    baseline = recorded(history, step.params.baseline_step_id, Baseline)
    if baseline is None:
        return Baseline()
    if loops := recorded(history, OldCrashLoops.NAME, OldCrashLoops):
        baseline = baseline.without_crash_loops(loops, step.node)
    return baseline.without_excused(accepted_in(history), changed_workloads(history, facts.rollout_fingerprints))


def _may_be_unhealthy(step: Step[HealthGate.Params], history: History) -> bool:
    # A control plane node always has to work, because taking down the next one could cost etcd its quorum.
    return step.node in accepted_in(history) and step.node not in step.params.control_planes


def _raise_if_crash_is_permanent(step: Step[HealthGate.Params], facts: HealthGate.Facts, run: StepContext) -> None:
    crash = facts.crash
    if crash and crash.is_permanent and not _may_be_unhealthy(step, run.read_history()):
        is_control_plane = step.node in step.params.control_planes
        raise crash.error(step.node, recovery_commands(step, run.run_id, control_plane=is_control_plane))


def _without_node_problems(facts: HealthGate.Facts) -> HealthGate.Facts:
    observed = {name: seen for name, seen in facts.observed.items() if name not in _NODE_CONDITIONS}
    problems = [text for text in facts.problems if text not in facts.node_problems]
    return msgspec.structs.replace(facts, observed=observed, problems=problems, crash=None)


def _describe_health(facts: HealthGate.Facts, params: HealthGate.Params, baseline: Baseline) -> str:
    """Return the message of a check that has passed."""
    message = f"healthy for {elapsed(facts.healthy_s)}" if params.api_stable_s else "healthy"
    if params.custom_checks:
        message += f": {check_names(params.custom_checks)}"
    unready_daemon_sets = {owner for owner, _problem in facts.observed.get("daemons", ())}
    preexisting = sorted(unready_daemon_sets.intersection(baseline.ignored_daemon_sets))
    preexisting += list(facts.old_problems.remaining.values())[:MAX_PROBLEMS]
    if preexisting:
        message += f", except for what was already failing: {', '.join(preexisting)}"
    return message
