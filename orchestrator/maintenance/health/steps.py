"""The step that waits until the cluster is as healthy as in its baseline (see `baseline_steps.py`).

A kubelet that starts for the first time with a new minor version restarts all static pods of its node 2 to 5 s later
(seen on three of three control plane nodes). One good response proves nothing, so API servers must stay up for a while.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec

from orchestrator.cluster.facts import pod_logs, queries
from orchestrator.cluster.facts.host import parse_endpoint
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.decoding import convert
from orchestrator.engine.actions import StepContext, Tools, Wait
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.errors import GoalNotReached, OrchestratorError
from orchestrator.maintenance.components.static_pods import (
    describe_static_pods,
    recovery_commands,
)
from orchestrator.maintenance.custom_checks.model import HealthCheck, OldProblems, check_names
from orchestrator.maintenance.custom_checks.watch import CheckWatch
from orchestrator.maintenance.drain_rules.classification import classify_pods
from orchestrator.maintenance.drain_rules.filters import PodAction
from orchestrator.maintenance.drain_rules.params import DrainParams
from orchestrator.maintenance.health.baseline import Baseline, problems_if_temporary, raise_unless_temporary
from orchestrator.maintenance.health.conditions import (
    CUSTOM,
    HealthCondition,
    Scope,
    api_server_problems,
    conditions,
)
from orchestrator.maintenance.health.excuses import accepted_in, changed_workloads, revisions
from orchestrator.maintenance.packages.steps import wanted_version
from orchestrator.text import elapsed

#: Between two checks.
PAUSE_S = 1.0
#: Even a workload that its owner has changed gets this long to become Ready before the next drain.
EXCUSE_AFTER_S = 120.0
#: How many problems a message lists.
MAX_PROBLEMS = 5
#: The comparisons that are skipped for a worker that the user has accepted as unhealthy.
_NODE_CONDITIONS = ("daemons", "kubelet", "pods")


class HealthGate(Wait):
    """Wait until all checks pass, and API servers have responded for `lasts_s` without interruption."""

    name = "cluster.gate"
    label = "health check"
    doing = "checking the health of"

    class Params(StepParams, frozen=True):
        """What must be true before the plan continues."""

        checks: tuple[str, ...]
        version: str  # the version that components must run; "" for any
        lasts_s: float  # how long API servers must respond without interruption
        #: The id of the step that recorded the baseline; "" without one.
        baseline_step_id: str = msgspec.field(name="noted")
        #: The parameters of a drain: if it has no pods to evict, only `api` is checked.
        drain: dict[str, Any] | None = None
        rollback: bool = False  # the check belongs to a rollback
        serving: tuple[str, ...] = ()  # the nodes that the `pods` check covers; () for the step's node
        custom: tuple[HealthCheck, ...] = ()  # what the `custom` check consists of
        disrupted: bool = False  # the node was just out of service
        mirrors_may_lag: bool = False  # static pods have to be current, but not their mirror pods

    class Facts(StepFacts, frozen=True, kw_only=True):
        #: What is wrong, whatever the baseline was.
        problems: list[str] = msgspec.field(name="wrong", default_factory=list)
        observed: dict[str, Any] = {}  # condition -> what its comparison with the baseline has read
        revisions: dict[str, str] = {}  # of all workloads; only read once the check has had to wait
        healthy_s: float = msgspec.field(name="well_s", default=0.0)
        waited_s: float = 0.0
        #: The problems that custom checks had before the run.
        old_problems: OldProblems = msgspec.field(default_factory=OldProblems)

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._conditions = conditions(self.tools)
        self._custom_checks = self.tools.shared(CheckWatch, self.clock)
        self._healthy_since: dict[str, float] = {}  # by step ID; `watch` sets it, and `probe` clears it on a problem
        self._waiting_since: dict[str, float] = {}  # step ID -> the first call of `watch`
        self._mutex = threading.Lock()

    def describe(self, step: Step[Any]) -> str:
        lasting = f", for {elapsed(step.params.lasts_s)}" if step.params.lasts_s else ""
        names = (check_names(step.params.custom) if name == CUSTOM else name for name in step.params.checks)
        return f"wait until healthy: {', '.join(names)}{lasting}"

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Read the problems, what `decide` compares with the baseline, and for how long the cluster was healthy."""
        params = step.params
        chosen = self._choose_conditions(reader, step)
        scope = Scope(
            node=step.node,
            control_planes=params.control_planes,
            version=wanted_version(step),
            serving=params.serving,
            step=step.id,
            custom=params.custom,
            disrupted=params.disrupted,
            mirrors_may_lag=params.mirrors_may_lag,
        )
        problems = _find_problems(reader, step, scope, chosen)
        observed = {}
        current_revisions = {}
        excuse_after_s = min(EXCUSE_AFTER_S, (step.timeout_s or math.inf) / 2)
        try:
            if params.baseline_step_id and self._has_waited(step, excuse_after_s):
                # With these, `decide` excuses the workloads that their owners have changed during the run.
                current_revisions = revisions(reader.workloads())
            for name, condition in chosen.items():
                if condition.comparison:
                    observed[name] = condition.comparison.read(reader, scope)
        except OrchestratorError as err:
            problems += problems_if_temporary(err)
        now = self.clock.now()
        with self._mutex:
            if problems:
                self._healthy_since.pop(step.id, None)
            healthy_s = now - self._healthy_since.get(step.id, now)
            waited_s = now - self._waiting_since.get(step.id, now)
        old = self._custom_checks.old_problems(step.id)
        return self.Facts(
            problems=problems,
            observed=observed,
            revisions=current_revisions,
            healthy_s=healthy_s,
            waited_s=waited_s,
            old_problems=old,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when nothing is wrong, nothing is worse than in the baseline, and it has lasted."""
        lasts_s = step.params.lasts_s
        if not history.has_started:  # no step has started, so the cluster is not yet in the state that this one checks
            return Needed(self.describe(step))
        baseline = recorded(history, step.params.baseline_step_id, Baseline) or Baseline()
        accepted = accepted_in(history)
        baseline = baseline.without_excused(accepted, changed_workloads(history, facts.revisions))
        # A control plane node always has to work, because the next one could cost etcd its quorum.
        if step.node in accepted and step.node not in step.params.control_planes:
            facts = _without_problems_of(step.node, facts)
        problems = list(facts.problems)
        for name, condition in self._conditions.items():
            if condition.comparison and name in facts.observed:
                problems += condition.comparison.regressions(facts.observed[name], baseline, step.node, facts.waited_s)
        problems += _recurring_problems(facts.old_problems, history)
        if problems:
            return Needed("; ".join(problems[:MAX_PROBLEMS]), again=lasts_s > 0)
        if facts.healthy_s < lasts_s:
            return Needed(f"healthy for {elapsed(facts.healthy_s)} of {elapsed(lasts_s)}", again=True)
        return Done(_describe_health(facts, step.params, baseline))

    def watch(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Check until everything has been healthy for `lasts_s`."""
        # Each host asks its own API server twice a second. The node asks the cluster's endpoint, and this machine asks
        # the endpoint of the kubeconfig.
        lasts_s = step.params.lasts_s
        problems = ["nothing was checked yet"]
        with self._mutex:
            self._waiting_since.setdefault(step.id, self.clock.now())
        if not lasts_s:
            return  # the runner repeats `probe` and `decide`
        while run.deadline is None or self.clock.now() < run.deadline:
            run.guard()
            problems = facts.problems or self._monitor_api(reader, step)  # takes `lasts_s`
            if not problems:
                with self._mutex:
                    self._healthy_since[step.id] = self.clock.now() - lasts_s  # when the monitoring began
                return
            run.emit("gate.waiting", why="; ".join(problems[:MAX_PROBLEMS]))
            self.clock.sleep(PAUSE_S)
            facts = self.probe(reader, step)
        why = "; ".join(problems[:MAX_PROBLEMS])
        raise GoalNotReached(
            f"{step.node}: not healthy after {elapsed(step.timeout_s or 0)}: {why}\n"
            + describe_static_pods(reader, step.node),
            remedy=recovery_commands(step, run.run, control_plane=True),
        )

    def _choose_conditions(self, reader: ClusterReader, step: Step[Params]) -> dict[str, HealthCondition]:
        names = step.params.checks
        if step.params.drain is not None and not self._would_evict_pods(reader, step):
            names = tuple(name for name in names if name == "api")
        return {name: self._conditions[name] for name in names}

    def _has_waited(self, step: Step[Params], duration_s: float) -> bool:
        now = self.clock.now()
        since = self._waiting_since.get(step.id)
        return since is not None and now - since >= duration_s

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
        """Ask every API server and both endpoints for `lasts_s`. Return the failures."""
        lasts_s = step.params.lasts_s

        def ask_from_here() -> list[str]:
            end = self.clock.now() + lasts_s
            while self.clock.now() < end:
                reader.ping_api()
                self.clock.sleep(PAUSE_S)
            return []

        def ask_from_node() -> list[str]:
            problem = parse_endpoint(reader.ask(step.node, queries.ENDPOINT, f"{lasts_s:g}"))
            return [f"from {step.node}: {problem}"] if problem else []

        servers = (partial(api_server_problems, reader, lasts_s, name) for name in step.params.control_planes)
        asked: list[Callable[[], list[str]]] = [*servers, ask_from_node, ask_from_here]
        return [text for problems in run_all(asked, _run_check).values() for text in problems]


def _without_problems_of(node: str, facts: HealthGate.Facts) -> HealthGate.Facts:
    observed = {name: seen for name, seen in facts.observed.items() if name not in _NODE_CONDITIONS}
    problems = [text for text in facts.problems if not text.startswith(f"{node} ")]
    return msgspec.structs.replace(facts, observed=observed, problems=problems)


def _recurring_problems(old_problems: OldProblems, history: History) -> list[str]:
    """Return the problems from before the run that count again, because an earlier step has seen them resolved."""
    if not old_problems.remaining:
        return []
    resolved: set[str] = set()
    for stored_facts in history.values():
        resolved.update(stored_facts.get("old_problems", {}).get("resolved", ()))
    return [text for key, text in old_problems.remaining.items() if key in resolved]


def _describe_health(facts: HealthGate.Facts, params: HealthGate.Params, baseline: Baseline) -> str:
    """Return the message of a check that has passed."""
    message = f"healthy for {elapsed(facts.healthy_s)}" if params.lasts_s else "healthy"
    if params.custom:
        message += f": {check_names(params.custom)}"
    unready_daemon_sets = {owner for owner, _problem in facts.observed.get("daemons", ())}
    preexisting = sorted(unready_daemon_sets.intersection(baseline.ignored_daemon_sets))
    preexisting += list(facts.old_problems.remaining.values())[:MAX_PROBLEMS]
    if preexisting:
        message += f", except for what was already failing: {', '.join(preexisting)}"
    return message


def _find_problems(
    reader: ClusterReader, step: Step[HealthGate.Params], scope: Scope, chosen: Mapping[str, HealthCondition]
) -> list[str]:
    """Run the checks that need no baseline, in parallel. Crashes of static pods are listed first."""
    checks = {name: partial(each.problems, reader, scope) for name, each in chosen.items() if each.problems}
    problems_by_check = run_all(checks, lambda name: _run_check(checks[name]))
    problems = [text for texts in problems_by_check.values() for text in texts]
    return _crashes(reader, step, problems_by_check) + problems


def _run_check(check: Callable[[], list[str]]) -> list[str]:
    """Return what a check found, or its error if waiting may help."""
    try:
        return check()
    except OrchestratorError as err:
        return problems_if_temporary(err)


def _crashes(
    reader: ClusterReader, step: Step[HealthGate.Params], problems_by_check: Mapping[str, list[str]]
) -> list[str]:
    """Quote the static pods that have exited, on the hosts that the failed checks are about."""
    if problems_by_check.get("leaders"):
        hosts = step.params.control_planes
    elif problems_by_check.get("components") or problems_by_check.get("etcd"):
        hosts = (step.node,)
    else:
        hosts = ()
    read = attempt_all(hosts, lambda host: pod_logs.crashes(sections(reader.ask(host, pod_logs.CRASHES))))
    already_quoted = "\n".join(problems_by_check.get("api", ()))
    return [f"{each.item}: {crash}" for each in read for crash in each.value or () if crash not in already_quoted]
