"""Probe nodes on behalf of one step, and judge the results by the run's baseline.

A probe starts a pod on a node (the check `START`), and tests what that pod can reach.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import StepContext
from orchestrator.errors import ApiError, HostError
from orchestrator.kube.model import Node
from orchestrator.maintenance.health.probe import kube_proxy
from orchestrator.maintenance.health.probe.cleanup_steps import ProbeMark, may_have_objects, probe_owner
from orchestrator.maintenance.health.probe.facts import (
    BASIC_CHECKS,
    CONTROLLED_CHECKS,
    DNS,
    RECORD,
    SERVICE_CHECKS,
    START,
    ProbeResult,
    fail_alike,
    required_checks,
    why_checks_are_skipped,
)
from orchestrator.maintenance.health.probe.prober import START_S, Prober, sample_of
from orchestrator.maintenance.health.verification import notes
from orchestrator.maintenance.health.verification.comparison import Regression
from orchestrator.maintenance.health.verification.notes import NodeProbe, ProbeRecovery, RunBaseline
from orchestrator.messages.text import names

#: If no probes ran before the run, a network policy may always have blocked them. Assume that only after this long.
#: Source: client-go's reflectors, such as kube-proxy's, take up to a minute to return to an API server.
POLICY_AFTER_S = 90.0
#: Probes use this timeout if their step has none.
_DEFAULT_TIMEOUT_S = 3600.0
#: A probe that passes sooner after its first failure is not worth a line at the end.
_BRIEF_FAILURE_S = 10.0
#: A failure is only certain after this many attempts.
_MIN_ATTEMPTS = 3
#: Before one node is blamed, this many others are tried.
_CONTROL_NODES = 2
_MAX_NAMES = 3


def run_probes(
    writer: ClusterWriter,
    run: StepContext,
    nodes: Sequence[Node],
    checks: Mapping[str, Collection[str]],
    before: Mapping[str, ProbeResult] | None = None,
) -> dict[str, ProbeResult]:
    """Probe nodes once, with a note in the journal for as long as the objects may exist.

    With no nodes, only remove the objects that an earlier attempt may have left behind.
    """
    owner = probe_owner(run.run_id, run.step.id)
    if not nodes and not may_have_objects(run.read_history(), owner):
        return {}
    run.note(owner, ProbeMark(objects_may_exist=True))
    prober = Prober(writer, run.clock, owner, run.raise_if_stopping, _patience_s(run), before)
    if nodes:
        results = prober.probe(nodes, checks)
    else:
        prober.clean_up()
        results = {}
    if prober.cleanup_warning:
        run.emit("probe.left", level="warning", why=prober.cleanup_warning)
    else:
        run.note(owner, ProbeMark(objects_may_exist=False))
    return results


def _patience_s(run: StepContext) -> float:
    """Return how long a pod may take to start, and how long a failure has to last to be certain.

    That is a tenth of the step's timeout, but at least `START_S`, and at most the whole timeout.
    """
    step_timeout_s = run.step.timeout_s or _DEFAULT_TIMEOUT_S
    # It grows with the step's timeout, so that slow nodes only need a longer `recovery-timeout`.
    return min(max(step_timeout_s / 10, START_S), step_timeout_s)


def read_kube_proxy_log(reader: ClusterReader, node: str) -> str:
    """Return the answer to `KUBE_PROXY_LOG`; "" if the host does not respond."""
    try:
        return reader.ask(node, kube_proxy.KUBE_PROXY_LOG)
    except HostError:
        return ""


@dataclass(slots=True)
class _FailingProbe:
    """The failed probes of one node since it last passed."""

    result: ProbeResult  # the latest
    began: float
    unchanged_since: float  # since when the same checks have been failing
    attempts: int = 0  # since then
    kube_proxy_log: str = ""  # only read while a new Service is unreachable


class NodeProbes:
    """The probes of one step."""

    def __init__(
        self, writer: ClusterWriter, run: StepContext, baseline: RunBaseline, accepted: Collection[str]
    ) -> None:
        self._writer = writer
        self._run = run
        self._baseline = baseline
        self._accepted = accepted
        self._began = run.clock.now()
        self.passed_nodes: set[str] = set()  # including skipped ones; they are not probed again
        self._checks_passed_on_any_node: set[str] = set()
        self._failures: dict[str, _FailingProbe] = {}  # by node
        self._policy: str | None = None  # one that can select the probe pods; None until it is needed
        #: The latest probe has shown a failure that waiting will not fix.
        self.is_failure_certain = False

    def probe(self, nodes: Sequence[Node], *, cordoned: bool = False) -> list[Regression]:
        """Probe the nodes that have not passed yet. With `cordoned`, tolerate missing DNS or webhook pods."""
        self.is_failure_certain = False
        if not self._baseline.probes_enabled:
            return []
        self._skip_exempt_nodes(nodes)
        pending_nodes = [node for node in nodes if node.name not in self.passed_nodes]
        began = self._run.clock.now()
        # Even without pending nodes, this removes what an earlier attempt has left behind.
        results = self._run_probes(pending_nodes)
        for result in results.values():
            self._checks_passed_on_any_node.update(result.passed)
        return self._judge_probes(results, began, cordoned=cordoned)

    def _run_probes(self, nodes: Sequence[Node]) -> dict[str, ProbeResult]:
        checks_by_node = {node.name: self._required_checks(node.name) for node in nodes}
        return run_probes(self._writer, self._run, nodes, checks_by_node, self._baseline.probes or {})

    def _judge_probes(self, results: Mapping[str, ProbeResult], began: float, *, cordoned: bool) -> list[Regression]:
        """Return a regression for each probe that the run has broken. Record the nodes that need no further probe."""
        baseline_probes = self._baseline.probes or {}
        regressions = []
        failed = {}
        for name, result in results.items():
            if cordoned and result.needs_workloads:
                continue  # probe it again later: DNS or webhook pods may be waiting for the uncordon
            became_unreachable = result.unreachable and name in baseline_probes
            if became_unreachable:
                regressions.append(Regression(name, f"{name} can no longer be probed: {result.not_checked}"))
            elif not result.failed:  # it passed, or could not be probed
                self._record_recovery(name, result, began)
                self._record_passed_or_skipped(name, result)
            elif policy := self._explaining_policy(result):
                excuse = f"{result.problem}; a network policy may be the reason: {policy}"
                self._record_passed_or_skipped(name, replace(result, not_checked=excuse))
            else:
                failed[name] = result

        self._failures = {name: failure for name, failure in self._failures.items() if name in failed}
        for name, result in failed.items():
            self._track_failure(name, result, began)
        shared = self._describe_shared_failure(failed)
        return regressions + [Regression(name, shared or f"{name}: {each.problem}") for name, each in failed.items()]

    def _track_failure(self, node: str, result: ProbeResult, began: float) -> None:
        """Record a failed attempt, and find out whether more of them are pointless."""
        failure = self._failures.setdefault(node, _FailingProbe(result, began, unchanged_since=began))
        if result.failed.keys() != failure.result.failed.keys():
            failure.unchanged_since, failure.attempts = began, 0
        failure.result = result
        failure.attempts += 1

        previous_error = kube_proxy.last_error_line(failure.kube_proxy_log)
        has_stale_rules = not SERVICE_CHECKS.isdisjoint(result.failed) and not result.needs_workloads
        failure.kube_proxy_log = read_kube_proxy_log(self._writer, node) if has_stale_rules else ""
        error = kube_proxy.last_error_line(failure.kube_proxy_log)
        kube_proxy_keeps_failing = bool(previous_error and error) and error != previous_error

        # Anything else may be waiting for a network plugin or a DNS server to start. So may everything after a repair.
        has_known_cause = kube_proxy_keeps_failing or CONTROLLED_CHECKS.issuperset(result.failed)
        has_lasted = failure.attempts >= _MIN_ATTEMPTS and began - failure.unchanged_since >= _patience_s(self._run)
        if has_known_cause and has_lasted and not self._baseline.is_repair:
            self.is_failure_certain = True

    def _describe_shared_failure(self, failed: Mapping[str, ProbeResult]) -> str:
        """Return one text for all nodes if they fail in the same way, and none has passed that check; otherwise ""."""
        if not fail_alike(failed.values()):
            return ""
        first = next(iter(failed.values()))
        if first.first_failed in self._checks_passed_on_any_node:
            return ""
        return f"on every node that was tried ({names(list(failed), _MAX_NAMES)}), {first.problem}"

    def explain(self, problems: Sequence[Regression]) -> list[Regression]:
        """Return the problems for the error that stops the run. If only one node was probed, try others first."""
        if len(self._failures) != 1:
            return list(problems)
        [(node, failure)] = self._failures.items()
        check = failure.result.first_failed
        own = Regression(node, f"{node}: {failure.result.problem}")
        if own not in problems or check in self._checks_passed_on_any_node:
            return list(problems)
        try:
            others = [each for each in sample_of(self._writer.nodes()) if each.name != node]
            results = self._run_probes([each for each in others if self.requires(check, each.name)][:_CONTROL_NODES])
        except ApiError:
            return list(problems)
        shared = self._describe_shared_failure({node: failure.result, **results})
        return [Regression(node, shared) if shared and each == own else each for each in problems]

    @property
    def last_error(self) -> str:
        """A line that quotes kube-proxy on a node that cannot reach a new Service; "" if there is nothing to quote."""
        for node, failure in self._failures.items():
            if quote := kube_proxy.last_error(failure.kube_proxy_log):
                return f"kube-proxy's last error on {node}: {quote}"
        return ""

    def _record_recovery(self, node: str, result: ProbeResult, now: float) -> None:
        failure = self._failures.get(node)
        if failure and failure.result.first_failed in result.passed and now - failure.began >= _BRIEF_FAILURE_S:
            recovery = ProbeRecovery(failed_s=now - failure.began, problem=failure.result.problem)
            self._run.note(notes.RECOVERED + node, recovery)

    def _skip_exempt_nodes(self, nodes: Sequence[Node]) -> None:
        """Record the nodes that need no probe as skipped."""
        for node in nodes:
            if node.name in self.passed_nodes:
                continue
            if node.name in self._accepted:
                self._record_passed_or_skipped(node.name, ProbeResult(not_checked="accepted"))
            elif START not in self._required_checks(node.name):  # the baseline does not show that a pod can start here
                self._record_passed_or_skipped(node.name, ProbeResult())

    def requires(self, check: str, node: str) -> bool:
        """Return whether a probe of the node has to pass this check."""
        return self._baseline.probes_enabled and node not in self._accepted and check in self._required_checks(node)

    def _required_checks(self, node: str) -> Collection[str]:
        checks = BASIC_CHECKS if self._baseline.probes is None else required_checks(self._baseline.probes, node)
        failed_before = {check for result in self._baseline_results(node) for check in result.failed}
        should_reach_dns_servers = DNS in checks and BASIC_CHECKS.isdisjoint(failed_before)
        if self._baseline.is_repair and should_reach_dns_servers:
            return checks | {RECORD}
        return checks

    def _explaining_policy(self, result: ProbeResult) -> str:
        """Return a network policy to which a failed probe can be put down instead of the run; "" if there is none."""
        if self._baseline.probes is not None:  # only checks that passed before the run were tried
            return ""
        has_other_cause = START in result.failed or result.needs_workloads
        if has_other_cause:
            return ""
        if any(check in self._checks_passed_on_any_node for check in result.failed):
            return ""  # all probe pods are alike, so a policy would block the check on every node
        policy_after_s = min(POLICY_AFTER_S, self._run.step.timeout_s or POLICY_AFTER_S)
        if self._run.clock.now() - self._began < policy_after_s:
            return ""
        if self._policy is None:
            self._policy = self._writer.probes().selecting_policy(probe_owner(self._run.run_id, self._run.step.id))
        return self._policy

    def _record_passed_or_skipped(self, node: str, result: ProbeResult) -> None:
        why = result.not_checked or "; ".join(result.left_out) or self._baseline_skip_reason(node)
        self._run.note(notes.PROBED + node, NodeProbe(step=self._run.step.id, passed=result.passed, not_checked=why))
        self.passed_nodes.add(node)

    def _baseline_skip_reason(self, node: str) -> str:
        """Return why the baseline makes a node's probes skip checks, or ""."""
        return next(filter(None, map(why_checks_are_skipped, self._baseline_results(node))), "")

    def _baseline_results(self, node: str) -> list[ProbeResult]:
        """Return the node's result from before the run. For a new node, those of all others stand in."""
        baseline_probes = self._baseline.probes or {}
        return [baseline_probes[node]] if node in baseline_probes else list(baseline_probes.values())
