"""The steps that record the run's baseline, try a node before its uncordon, and verify the whole cluster.

The baseline is the cluster's health before the run. The sample is a few healthy nodes that stand for the whole cluster.
A probe pod is a temporary pod that tests a node. It is unrelated to the `probe` method, which reads a step's facts.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Decision, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.errors import ApiError, ApiForbidden
from orchestrator.kube.model import CLUSTER_STOPPED, Node
from orchestrator.maintenance.health.custom.ask import validate_and_run
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from orchestrator.maintenance.health.gates.excuses import InitialRevisions, OldCrashLoops, crash_looping
from orchestrator.maintenance.health.probe.facts import BASELINE_CHECKS, START, ProbeResult, nodes_to_retry
from orchestrator.maintenance.health.probe.prober import sample_of
from orchestrator.maintenance.health.verification import notes
from orchestrator.maintenance.health.verification.comparison import Regression
from orchestrator.maintenance.health.verification.expectations import crash_loops, merge_baselines
from orchestrator.maintenance.health.verification.notes import HealthSummary, NodeProbe, RunBaseline
from orchestrator.maintenance.health.verification.probing import run_probes
from orchestrator.maintenance.health.verification.reading import check_problems, read_health
from orchestrator.maintenance.health.verification.verifier import Verifier

#: To find a node that accepts pods, check this many before listing all nodes.
_FIRST_NODES = 10


class VerifyingParams(StepParams, frozen=True):
    """The base of these steps' parameters."""

    ONLY_VERIFIES = True  # a plan whose other steps have nothing to do does not need these


class ChangedNodes(StepFacts, frozen=True, kw_only=True):
    """`notes.changed_nodes` collects these from the journal."""

    changed_nodes: tuple[str, ...] = ()


class RecordBaseline(RunOnce):
    """Record the health of the whole cluster, and what a probe pod can do on each node that the run will try."""

    name = "cluster.baseline"
    label = "record the cluster's health"

    class Params(VerifyingParams, frozen=True, kw_only=True):
        probes_enabled: bool = False  # whether any step of the run may start probe pods
        #: None if this step probes nothing, not even the sample: before a restore, the cluster may be broken.
        nodes_to_probe: tuple[str, ...] | None = msgspec.field(name="probed", default=None)
        probes_sample: bool = False  # also probe the nodes that stand for the whole cluster
        api_may_be_down: bool = False
        checks: tuple[HealthCheck, ...] = ()
        displaced: tuple[str, ...] = ()  # workloads for which the drain forecast found no node
        earlier: RunBaseline | None = None  # that of the run which this one repeats or reverses
        skipped_nodes: tuple[str, ...] = ()  # they are down, even if the API still shows them and their pods as Ready

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        params = step.params
        probes = (
            params.probes_enabled
            and params.nodes_to_probe is not None
            and (params.nodes_to_probe or params.probes_sample)
        )
        return Needed("nodes and workloads" + (", and what a probe pod can reach" if probes else ""))

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        baseline = self._read_baseline(writer, step.params, run)
        run.note(notes.BASELINE, replace(baseline, is_repair=step.params.nodes_to_probe is None))

    def _read_baseline(self, writer: ClusterWriter, params: Params, run: StepContext) -> RunBaseline:
        try:
            if params.api_may_be_down:
                writer.ping_api()
            health = read_health(
                writer, lambda pods: crash_looping(pods, self.clock.wall()), skipped_nodes=params.skipped_nodes
            )
        except ApiError as err:
            if isinstance(err, ApiForbidden):
                why = str(err)
            elif params.api_may_be_down:
                why = "the API was not available before the run"
            else:
                raise
            return _baseline_without_api(params, why)

        all_results = self._run_user_checks(writer, params.checks)
        usable_results = [result for result in all_results if not result.error]
        health = replace(health, checks=check_problems(usable_results))
        # If Prometheus' Watchdog alert fires now, later checks require it, as proof that alerting still works.
        checks = tuple(replace(result.check, needs_watchdog=result.has_watchdog) for result in usable_results)
        probes = self._run_probe_pods(writer, params, run)

        changed_nodes: tuple[str, ...] = ()
        unrecovered: tuple[str, ...] = ()
        if params.earlier and params.earlier.health:
            found, health = health, merge_baselines(health, params.earlier.health)
            changed_nodes = params.earlier.changed_nodes
            if params.nodes_to_probe is not None:  # a repair may leave a node out of service
                evicted = params.earlier.evicted
                unrecovered = tuple(key for key in evicted if health.workloads.get(key) != found.workloads.get(key))

        revisions = {key: workload.revision for key, workload in health.workloads.items()}
        run.note(InitialRevisions.NAME, InitialRevisions(revisions=revisions))
        if (loops := crash_loops(health)).ready:
            run.note(OldCrashLoops.NAME, loops)
        return RunBaseline(
            health=health,
            checks=checks,
            skipped_checks={result.check.name: result.error for result in all_results if result.error},
            probes=probes,
            probes_enabled=params.probes_enabled,
            displaced=params.displaced,
            changed_nodes=changed_nodes,
            evicted=unrecovered,
        )

    def _run_user_checks(self, writer: ClusterWriter, checks: Sequence[HealthCheck]) -> list[CheckResult]:
        """Run the checks. Retry once after an error, because it turns off that check for the whole run."""
        results = validate_and_run(writer, checks, self.clock.wall)
        completed = [result for result in results if not result.error]
        to_retry = [result.check for result in results if result.error]
        return completed + validate_and_run(writer, to_retry, self.clock.wall)

    def _run_probe_pods(self, writer: ClusterWriter, params: Params, run: StepContext) -> dict[str, ProbeResult] | None:
        """Return the probe results by node; None if later probes will have no baseline to compare with.

        An earlier run's result is reused if its pod started.
        """
        earlier_results: dict[str, ProbeResult] = {}
        if params.earlier and params.earlier.probes:
            earlier_results = params.earlier.probes
        if not params.probes_enabled or params.nodes_to_probe is None:
            has_tried_a_pod = any(result.passed or result.failed for result in earlier_results.values())
            return earlier_results if has_tried_a_pod else None

        # What fails in a cluster that is half stopped must not be excused when it is started.
        nodes = [node for node in writer.nodes() if node.name not in params.skipped_nodes and not _is_stopped(node)]
        wanted_names = _nodes_to_probe(nodes, params.nodes_to_probe, with_sample=params.probes_sample)
        reused_results = {name: result for name, result in earlier_results.items() if START in result.passed}
        unprobed = [node for node in nodes if node.name in wanted_names and node.name not in reused_results]
        tests_by_node = dict.fromkeys(wanted_names, BASELINE_CHECKS)
        results = reused_results | run_probes(writer, run, unprobed, tests_by_node)

        # Later steps only require what passes now, so one lost packet would turn off a test for the whole run.
        names_to_retry = nodes_to_retry(results)
        results |= run_probes(writer, run, [node for node in unprobed if node.name in names_to_retry], tests_by_node)
        return results or None

    def result(self, facts: StepFacts, step: Step[Any]) -> str:
        return "recorded"


def _is_stopped(node: Node) -> bool:
    return any(taint.key == CLUSTER_STOPPED for taint in node.taints)


def _nodes_to_probe(nodes: Sequence[Node], requested: Sequence[str], *, with_sample: bool) -> set[str]:
    """Return the requested nodes that exist and are healthy, plus nodes of the sample if needed."""
    names = {node.name for node in nodes if not node.problems}.intersection(requested)
    if with_sample:
        names.update(node.name for node in sample_of(nodes))
    elif requested and not names:
        # None of the requested nodes exists yet or is healthy, so probe another one as a reference.
        names.update(node.name for node in sample_of(nodes)[:1])
    return names


def _baseline_without_api(params: RecordBaseline.Params, why: str) -> RunBaseline:
    """Return the earlier run's baseline, or else an empty one that says why the cluster could not be read."""
    earlier = params.earlier
    if earlier and earlier.health:
        still_configured = tuple(check for check in earlier.checks if _as_configured(check) in params.checks)
        configured_names = {check.name for check in params.checks}
        skipped = {name: error for name, error in earlier.skipped_checks.items() if name in configured_names}
        return replace(earlier, probes_enabled=params.probes_enabled, checks=still_configured, skipped_checks=skipped)
    return RunBaseline(probes_enabled=params.probes_enabled, displaced=params.displaced, why_unreadable=why)


def _as_configured(check: HealthCheck) -> HealthCheck:
    """Return a check without the fields that were filled in from the cluster when it first ran."""
    return replace(check, path="", needs_watchdog=False)


class ProbeNode(RunOnce):
    """Keep a node cordoned until a new pod works on it as well as before the run."""

    name = "node.probe"
    label = "try a probe pod"
    progress_label = "trying a probe pod on"

    class Params(VerifyingParams, frozen=True):
        """No parameters."""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> ChangedNodes:
        """Only record the node as changed. The probe pod runs in `apply`."""
        return ChangedNodes(changed_nodes=(step.node,))

    def decide(self, facts: ChangedNodes, step: Step[Params], history: History) -> Decision:
        return Needed("a new pod must start, and reach other nodes, DNS and a new Service")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: ChangedNodes, run: StepContext) -> None:
        verifier = Verifier(writer, run, self.tools)
        if not _has_other_schedulable_node(writer, writer.node(step.node)):
            return  # skip the probe: the pod network's own controllers may be Pending until this node is uncordoned
        verifier.wait_until_healthy(lambda: verifier.probes.probe([writer.node(step.node)], cordoned=True))


def _has_other_schedulable_node(reader: ClusterReader, cordoned: Node) -> bool:
    first_nodes = reader.schedulable_nodes(_FIRST_NODES)
    if any(_can_run_pods_of(node, cordoned) for node in first_nodes):
        return True
    return any(_can_run_pods_of(node, cordoned) for node in reader.nodes())


def _can_run_pods_of(node: Node, cordoned: Node) -> bool:
    """Return whether pods that can run on `cordoned` could be scheduled on `node`."""
    is_tolerated = all(taint.effect == "PreferNoSchedule" or taint in cordoned.taints for taint in node.taints)
    return is_tolerated and not node.unschedulable and not node.problems


class VerifyCluster(RunOnce):
    """Wait until the whole cluster is as healthy as in the run's baseline."""

    name = "cluster.verify"
    label = "verify the cluster"

    class Params(VerifyingParams, frozen=True, kw_only=True):
        changed: tuple[str, ...] = ()  # nodes that the run has changed, and that must pass a probe
        #: A node that passed one of these ProbeNode steps is not probed again.
        probe_step_ids: tuple[str, ...] = msgspec.field(name="probes", default=())
        probes_sample: bool = False  # probe the sample instead of `changed`, because the control plane has changed
        may_lack_access: bool = False  # skip the comparison if this machine has no access to the API
        skipped_nodes: tuple[str, ...] = ()  # they are down, even if the baseline or restored data shows them as Ready

    def probe(self, reader: ClusterReader, step: Step[Params]) -> ChangedNodes:
        """Only record the nodes as changed. The probe pods run in `apply`."""
        return ChangedNodes(changed_nodes=step.params.changed)

    def decide(self, facts: ChangedNodes, step: Step[Params], history: History) -> Decision:
        return Needed("compare all nodes and workloads with the baseline")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: ChangedNodes, run: StepContext) -> None:
        # The run may have replaced the certificates in the kubeconfig.
        writer.reload_credentials()
        verifier = Verifier(
            writer, run, self.tools, affects_all=step.params.probes_sample, skipped_nodes=step.params.skipped_nodes
        )
        for node in step.params.changed:
            latest = recorded(run.read_history(), notes.PROBED + node, NodeProbe)
            has_just_passed = latest is not None and latest.step in step.params.probe_step_ids
            if has_just_passed:
                verifier.probes.passed_nodes.add(node)

        def check() -> list[Regression]:
            problems = []
            if step.params.probes_sample:
                problems = verifier.probes.probe(sample_of(writer.nodes()))
            elif unprobed := set(step.params.changed) - verifier.probes.passed_nodes:
                problems = verifier.probes.probe(
                    [node for node in writer.nodes() if node.name in unprobed and node.ready]
                )
            # The probes come first: until a new pod works, the API may still show the state from before a restart.
            return [*problems, *verifier.compare()]

        if step.params.may_lack_access and (why := _why_skip_comparison(writer, verifier.baseline)):
            run.note(notes.SUMMARY, HealthSummary(not_compared=why))
            return
        verifier.wait_until_healthy(check)
        run.note(notes.SUMMARY, verifier.summary)


def _why_skip_comparison(reader: ClusterReader, baseline: RunBaseline) -> str:
    """Return the error if this machine has no access to the API; "" if the cluster should be compared.

    A lack of access can be normal: repairs also work without a kubeconfig, and an old one fails after a CA change.
    """
    try:
        reader.schedulable_nodes(1)  # lists one node, only to test the access
    except ApiError as err:
        is_new_outage = baseline.health is not None and err.retryable
        if is_new_outage:
            return ""  # the comparison waits for the API
        return str(err)
    return ""
