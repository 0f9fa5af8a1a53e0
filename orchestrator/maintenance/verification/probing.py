"""Probe nodes on behalf of one step, and judge the results by the run's baseline.

A probe starts a pod on a node (the check `START`), and tests what that pod can reach.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.actions import StepContext
from orchestrator.kube.model import Node
from orchestrator.maintenance.probe.cleanup_steps import ProbeMark, may_have_objects, probe_owner
from orchestrator.maintenance.probe.facts import (
    BASIC_CHECKS,
    DNS,
    RECORD,
    START,
    ProbeResult,
    required_checks,
    why_checks_are_skipped,
)
from orchestrator.maintenance.probe.prober import START_S, Prober, may_be_blocked_by_policy
from orchestrator.maintenance.verification import notes
from orchestrator.maintenance.verification.facts import Regression
from orchestrator.maintenance.verification.notes import NodeProbe, RunBaseline

#: If no probes ran before the run, a network policy may always have blocked them. Assume that only after this long.
#: Source: client-go's reflectors, such as kube-proxy's, take up to a minute to return to an API server.
POLICY_AFTER_S = 90.0
#: Probes use this timeout if their step has none.
_DEFAULT_TIMEOUT_S = 3600.0


def run_probes(
    writer: ClusterWriter, run: StepContext, nodes: Sequence[Node], checks: Mapping[str, Collection[str]]
) -> dict[str, ProbeResult]:
    """Probe nodes once, with a note in the journal for as long as the objects may exist.

    With no nodes, only remove the objects that an earlier attempt may have left behind.
    """
    owner = probe_owner(run.run_id, run.step.id)
    if not nodes and not may_have_objects(run.read_history(), owner):
        return {}
    run.note(owner, ProbeMark(objects_may_exist=True))
    start_timeout_s = _pod_start_timeout_s(run.step.timeout_s or _DEFAULT_TIMEOUT_S)
    prober = Prober(writer, run.clock, owner, run.raise_if_stopping, start_timeout_s)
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


def _pod_start_timeout_s(step_timeout_s: float) -> float:
    """Return a tenth of the step's timeout, but at least `START_S`, and at most the whole timeout."""
    # It grows with the step's timeout, so that slow nodes only need a longer `recovery-timeout`.
    return min(max(step_timeout_s / 10, START_S), step_timeout_s)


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

    def probe(self, nodes: Sequence[Node], *, cordoned: bool = False) -> list[Regression]:
        """Probe the nodes that have not passed yet. With `cordoned`, tolerate missing DNS or webhook pods."""
        if not self._baseline.probes_enabled:
            return []
        self._skip_exempt_nodes(nodes)
        pending_nodes = [node for node in nodes if node.name not in self.passed_nodes]
        checks_by_node = {node.name: self._required_checks(node.name) for node in pending_nodes}
        # Even without pending nodes, this removes what an earlier attempt has left behind.
        results = run_probes(self._writer, self._run, pending_nodes, checks_by_node)
        for result in results.values():
            self._checks_passed_on_any_node.update(result.passed)
        return self._judge_probes(results, cordoned=cordoned)

    def _judge_probes(self, results: Mapping[str, ProbeResult], *, cordoned: bool) -> list[Regression]:
        """Return a regression for each probe that the run has broken. Record the nodes that need no further probe."""
        baseline_probes = self._baseline.probes or {}
        regressions = []
        for name, result in results.items():
            if cordoned and result.needs_workloads:
                continue  # probe it again later: DNS or webhook pods may be waiting for the uncordon
            became_unreachable = result.unreachable and name in baseline_probes
            if became_unreachable:
                regressions.append(Regression(name, f"{name} can no longer be probed: {result.not_checked}"))
            elif not result.failed:  # it passed, or could not be probed
                self._record_passed_or_skipped(name, result)
            elif self._policy_explains(result):
                excuse = f"{result.problem}; a network policy may be the reason"
                self._record_passed_or_skipped(name, replace(result, not_checked=excuse))
            else:
                regressions.append(Regression(name, f"{name}: {result.problem}"))
        return regressions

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
        should_reach_dns_servers = DNS in checks and not self._baseline_skip_reason(node)
        if self._baseline.is_repair and should_reach_dns_servers:
            return checks | {RECORD}
        return checks

    def _policy_explains(self, result: ProbeResult) -> bool:
        """Return whether a failed probe can be put down to a network policy instead of the run."""
        if self._baseline.probes is not None:  # only checks that passed before the run were tried
            return False
        has_other_cause = START in result.failed or result.needs_workloads
        if has_other_cause:
            return False
        if any(check in self._checks_passed_on_any_node for check in result.failed):
            return False  # all probe pods are alike, so a policy would block the check on every node
        policy_after_s = min(POLICY_AFTER_S, self._run.step.timeout_s or POLICY_AFTER_S)
        waited_s = self._run.clock.now() - self._began
        return waited_s >= policy_after_s and may_be_blocked_by_policy(self._writer)

    def _record_passed_or_skipped(self, node: str, result: ProbeResult) -> None:
        why = result.not_checked or self._baseline_skip_reason(node)
        self._run.note(notes.PROBED + node, NodeProbe(step=self._run.step.id, passed=result.passed, not_checked=why))
        self.passed_nodes.add(node)

    def _baseline_skip_reason(self, node: str) -> str:
        """Return why the baseline makes a node's probes skip checks, or "". A new node uses any other node's reason."""
        baseline_probes = self._baseline.probes or {}
        if node in baseline_probes:
            return why_checks_are_skipped(baseline_probes[node])
        for result in baseline_probes.values():
            if why := why_checks_are_skipped(result):
                return why
        return ""
