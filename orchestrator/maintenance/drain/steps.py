"""The step that drains a node: decide about each pod, then evict. `drain.eviction_loop` has the loop.

To *move* a pod is to start its replacement before the eviction. `Drain.Facts` inherits a summary of the drain's
forecast from `Expectations`. A *degradation* is something that the drain has to do without, such as EvictionRequests.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.engine.actions import Converge, Tools
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Plan, Step, recorded
from orchestrator.errors import ApiForbidden, GoalNotReached, Refused
from orchestrator.kube.model import Node, Pod
from orchestrator.kube.protocols import BudgetExhausted, Evicted, EvictionAnswer, KubeDryRun, KubeReader, KubeWriter
from orchestrator.maintenance.drain import interruption
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.cordon_steps import Cordon, Uncordon, UndoCordon
from orchestrator.maintenance.drain.eviction_loop import NodeDrain
from orchestrator.maintenance.drain.eviction_requests import withdraw
from orchestrator.maintenance.drain.expectations import Expectations, expectations
from orchestrator.maintenance.drain.forecast.survey import DrainSurvey, survey_node, survey_plan
from orchestrator.maintenance.drain.moves.give_back import await_adoption
from orchestrator.maintenance.drain.moves.mover import MOVES_DESCRIPTION
from orchestrator.maintenance.drain.order import groups, webhooks_first
from orchestrator.maintenance.drain.outcome import record_start, report_outcome
from orchestrator.maintenance.drain.refusal import refusal
from orchestrator.maintenance.drain.rules.classification import ClassifiedPods, classify_pods
from orchestrator.maintenance.drain.rules.conditions import DrainConditions
from orchestrator.maintenance.drain.rules.eviction_strategy import PLAIN_EVICTION, EvictionStrategy
from orchestrator.maintenance.drain.rules.filters import (
    PodAction,
    PodVerdict,
)
from orchestrator.maintenance.drain.rules.interrupts import is_interrupted, serves_volumes, workload_name
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.drain.rules.placement import ignores_cordon
from orchestrator.maintenance.drain.shared_state import SharedState
from orchestrator.maintenance.drain.stranded import stranded_workloads
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import count

if TYPE_CHECKING:
    from orchestrator.engine.actions import StepContext


def server_dry_run(
    dry_run: KubeDryRun, steps: Iterable[Step[Any]], now: float, *, timeout_s: float
) -> tuple[tuple[str, EvictionAnswer], ...]:
    """Return the API server's answers to the evictions of these steps, by pod. A refused cordon is an error."""
    answers: list[tuple[str, EvictionAnswer]] = []
    for step in steps:
        match step.params:
            case Cordon.Params():
                dry_run.would_cordon(dry_run.node(step.node))
            case Uncordon.Params() | UndoCordon.Params():
                dry_run.would_uncordon(dry_run.node(step.node))
            case DrainParams() as params:
                for verdict in classify_pods(dry_run, step.node, params, now).having(PodAction.EVICT):
                    answer = _dry_run_eviction(dry_run, verdict.pod, params, now, timeout_s)
                    answers.append((verdict.pod.key, answer))
            case _:
                pass
    return tuple(answers)


def _dry_run_eviction(
    dry_run: KubeDryRun, pod: Pod, params: DrainParams, now: float, timeout_s: float
) -> EvictionAnswer:
    deletes = params.disable_eviction or is_interrupted(pod, params.interrupt)
    would_remove = dry_run.would_delete if deletes else dry_run.would_evict
    answer = would_remove(pod, grace_s=params.grace_period_s, timeout_s=timeout_s)
    if isinstance(answer, BudgetExhausted):
        strategies = survey_node(dry_run, pod.node, params, now).strategies_on(pod.node)
        if strategies.get(pod.key, PLAIN_EVICTION).moves_first:  # its replacement will make the PDB allow the eviction
            return Evicted()
    return answer


@dataclass(frozen=True, slots=True)
class _RequestLookup:
    """The result of listing a node's EvictionRequests."""

    count: int | None = None  # None if the drain does not use them
    permission_error: ApiForbidden | None = None


class Drain(Converge):
    """`node.drain`: evict the pods of a node."""

    name = DrainParams.ACTION
    label = "drain"
    progress_label = "draining"
    Params = DrainParams

    class Facts(Expectations, frozen=True, kw_only=True):
        unschedulable: bool = False
        pods_to_evict: list[str] = msgspec.field(default_factory=list, name="evict")
        refused: dict[str, list[str]] = {}  # pod -> why it blocks the drain
        #: The same, for reasons that somebody can remove while the drain waits.
        fixable_blockers: dict[str, list[str]] = msgspec.field(default_factory=dict, name="waits")
        flags: list[str] = []  # the flags that would allow the refused pods to go
        remedies: list[str] = []
        #: UID -> key of the pods that ignore the cordon.
        ignoring_cordon: dict[str, str] = msgspec.field(default_factory=dict, name="returning")
        pinned: list[str] = []  # the pods with `spec.nodeName`
        conditions_missing: bool = False  # the node's conditions do not report the drain yet
        #: The number of the node's EvictionRequests; None if the drain makes none.
        eviction_request_count: int | None = msgspec.field(default=None, name="requests")
        responders: list[str] = []  # who responds to these requests
        #: The pods that finish before the drain, by `--wait-for-jobs`.
        job_pods: list[str] = msgspec.field(default_factory=list, name="jobs")
        #: The size of each group of `--evict-last`.
        evict_last_sizes: list[int] = msgspec.field(default_factory=list, name="last")
        interrupted: dict[str, int] = {}  # workload of `--interrupt` with a pod on the node -> its Ready pods
        stranded: list[str] = []  # those of them that no other node can run
        has_storage_pods: bool = False  # some pods serve the volumes of others, and go last

        @property
        def uses_eviction_requests(self) -> bool:
            return self.eviction_request_count is not None

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._shared = self.tools.shared(SharedState)
        self._reported_move_denials: set[str] = set()
        self._conditions = DrainConditions()

    def probe(self, reader: KubeReader, step: Step[DrainParams]) -> Facts:
        with self._shared.probing(step.node, step.id, self.clock):
            return self._probe(reader, step, lambda: survey_node(reader, step.node, step.params, self.clock.wall()))

    def probe_for_preview(self, reader: KubeReader, step: Step[DrainParams], plan: Plan) -> Facts:
        """Probe with the forecast of the whole plan, which knows about the other nodes."""
        return self._probe(reader, step, lambda: survey_plan(reader, plan, self.clock.wall()))

    def _probe(self, reader: KubeReader, step: Step[DrainParams], read_survey: Callable[[], DrainSurvey]) -> Facts:
        classified = classify_pods(reader, step.node, step.params, self.clock.wall())
        to_evict = [verdict.pod for verdict in classified.having(PodAction.EVICT)]
        node = reader.node(step.node)
        requests = _look_up_requests(reader, step)
        expected = Expectations()
        if to_evict:
            expected = expectations(reader, read_survey(), step.node, to_evict)
            expected = _with_degradations(expected, node, requests.permission_error)

        interrupted = [pod for pod in to_evict if is_interrupted(pod, step.params.interrupt)]
        stranded = _without_other_node(interrupted, read_survey(), step.node) if interrupted else []
        refused_interrupts = interruption.refusals(reader, interrupted, classified.budgets)

        _, *last_groups = groups(to_evict, step.params.evict_last)
        facts = self.Facts(
            **msgspec.structs.asdict(expected),
            unschedulable=node.unschedulable,
            pods_to_evict=[pod.key for pod in to_evict],
            ignoring_cordon=_ignoring_cordon(to_evict),
            pinned=[pod.key for pod in to_evict if pod.pinned],
            conditions_missing=step.params.node_conditions and self._conditions.missing(node),
            eviction_request_count=requests.count,
            responders=sorted({name for pod in to_evict for name in pod.responders}),
            job_pods=list(classified.jobs),
            has_storage_pods=any(map(serves_volumes, to_evict)),
            evict_last_sizes=[len(group) for group in last_groups],
            interrupted=interruption.ready_pods(reader, _workload_names(interrupted)),
            stranded=_workload_names(stranded),
        )
        return _with_blockers(facts, classified, refused_interrupts)

    def decide(self, facts: Facts, step: Step[DrainParams], history: History) -> Decision:
        """Return Blocked if a pod must not be evicted, or if the node is schedulable."""
        if blocking := _blocking_pods(facts, cordon_has_run=step.params.cordon in history):
            return refusal(step.node, blocking, flags=facts.flags, remedies=facts.remedies)
        if facts.unmovable:  # `--move-first always` requires a move that is impossible
            flag = "--move-first-of NAMESPACE/NAME=auto" if step.params.move_first_of else "--move-first auto"
            remedy = f"to evict these pods without replacing them first, use {flag}"
            return refusal(step.node, facts.unmovable, remedies=[remedy])
        recreated = _recreated_on_node(facts.ignoring_cordon, recorded(history, step.id, self.Facts))
        pods_left = _count_pods_left(facts, recreated)
        what = "; ".join(_describe(facts, step.params, pods_left, recreated))
        if not facts.unschedulable:
            return Blocked(
                f"{step.node} is not cordoned, so evicted pods could return to it",
                f"resume the run, or cordon the node yourself: {suggest.orchestrator('cordon', step.node)}",
                unblocked_by=step.params.cordon,
                preview_reason=what,
            )
        unfinished = pods_left or facts.conditions_missing or facts.eviction_request_count
        return Needed(what, again=True) if unfinished else Done(what)

    def apply(self, writer: KubeWriter, step: Step[DrainParams], facts: Facts, run: StepContext) -> None:
        """Remove the pods. Three orderings are nested, from the outside in.

        1. Stages: ordinary pods, then those of `--interrupt`, then storage pods (`_evict_in_three_stages`).
        2. Groups in a stage: the pods of `--evict-last` follow the others (`_evict_groups`).
        3. Phases in a group: the only backend of an admission webhook goes first (`_run_eviction_loops`).
        """
        for what, why in facts.degradations.items():
            run.emit("drain.degraded", level="warning", what=what, why=why)
        sets_conditions = step.params.node_conditions
        conditions = self._conditions.around_drain(writer, step.node, run) if sets_conditions else nullcontext()
        with self._shared.draining(step.node, step.id), conditions:
            if step.params.interrupt or facts.has_storage_pods:
                self._evict_in_three_stages(writer, step, run, facts)
            else:
                self._evict_groups(writer, step, run, facts)
            if facts.uses_eviction_requests:
                withdraw(writer, step.node, run)

    def _evict_in_three_stages(
        self, writer: KubeWriter, step: Step[DrainParams], run: StepContext, facts: Facts
    ) -> None:
        """Remove the ordinary pods, then those of `--interrupt`, and last the pods that serve their volumes."""
        self._evict_groups(writer, step, run, facts, skip_storage_pods=True)
        if step.params.interrupt:
            delete = partial(self._delete_interrupted, writer, step, run, facts)
            self._repeat_for_kept_pods(writer, step.node, run, delete)
        self._evict_groups(writer, step, run, facts)  # only the storage pods are left

    def _evict_groups(
        self,
        writer: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        facts: Facts,
        *,
        skip_storage_pods: bool = False,
    ) -> None:
        """Evict the pods in the order of `--evict-last`, except those of `--interrupt`."""
        for index in range(1 + len(step.params.evict_last)):
            evict = partial(self._evict_group, writer, step, run, facts, index, skip_storage_pods=skip_storage_pods)
            self._repeat_for_kept_pods(writer, step.node, run, evict)

    def _repeat_for_kept_pods(self, reader: KubeReader, node: str, run: StepContext, evict: Callable[[], None]) -> None:
        """Call `evict` until it keeps no pods, so that they leave before the next group does.

        `evict` raises while a move is failing. So if it returns with kept pods, that move has recovered.
        """
        kept = self._shared.kept[node]
        evict()
        while kept.to_retry or kept.without_other_node:
            await_adoption(reader, node, kept.to_retry, run)
            kept.release_for_retry()
            evict()

    def _evict_group(
        self,
        writer: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        facts: Facts,
        index: int,
        *,
        skip_storage_pods: bool,
    ) -> None:
        """Evict one group. Group 0 has the pods that no `--evict-last` matches, and each selector adds a group."""
        selectors = step.params.evict_last
        # List the pods again: they may have changed while the previous group was evicted.
        classified = classify_pods(writer, step.node, step.params, run.clock.wall())
        classified = replace(classified, uses_eviction_requests=facts.uses_eviction_requests)
        remaining = _remaining_pods(classified, step.params, run.first_facts(facts))
        if skip_storage_pods:
            remaining = [pod for pod in remaining if not serves_volumes(pod)]
        pods, *later_groups = groups(remaining, selectors)[index:]
        if not pods:
            return
        if index > 0:
            run.emit("drain.group", selector=selectors[index - 1], pods=len(pods))
        try:
            self._evict_and_report(writer, step, run, classified, pods)
        except (GoalNotReached, Refused) as err:
            if waiting := [pod.key for group in later_groups for pod in group]:
                err.add_note(f"not evicted yet because of --evict-last: {names(waiting)}")
            raise

    def _delete_interrupted(self, writer: KubeWriter, step: Step[DrainParams], run: StepContext, facts: Facts) -> None:
        """Delete the pods of `--interrupt`, now that all others are gone. Each gets its own grace period."""
        classified = classify_pods(writer, step.node, step.params, run.clock.wall())
        remaining = [verdict.pod for verdict in classified.having(PodAction.EVICT)]
        remaining = _without_recreated(remaining, run.first_facts(facts))
        pods = tuple(pod for pod in remaining if is_interrupted(pod, step.params.interrupt))
        if not pods:
            return
        if refused := interruption.refusals(writer, pods, classified.budgets):
            blocked = refusal(step.node, refused)
            raise Refused(blocked.why, remedy=blocked.remedy)
        run.emit("drain.interrupting", workloads=_workload_names(pods))
        deleting = msgspec.structs.replace(step.params, disable_eviction=True, grace_period_s=None)
        strategies = {
            pod.key: EvictionStrategy(fits_elsewhere=workload_name(pod) not in facts.stranded, causes_downtime=True)
            for pod in pods
        }
        self._run_eviction_loops(writer, replace(step, params=deleting), run, classified, pods, strategies)

    def _evict_and_report(
        self,
        writer: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        classified: ClassifiedPods,
        pods: tuple[Pod, ...],
    ) -> None:
        """Move or evict `pods`, wait until they are gone, and report what that has done to their workloads."""
        survey = survey_node(writer, step.node, step.params, run.clock.wall())
        strategies = survey.strategies_on(step.node)
        # Warn once about each permission or admission policy that prevents moves.
        obstacles = (strategies.get(pod.key, PLAIN_EVICTION).obstacle for pod in pods)
        move_denials = {obstacle.why for obstacle in obstacles if obstacle and obstacle.access_denied}
        for why in sorted(move_denials - self._reported_move_denials):
            self._reported_move_denials.add(why)
            run.emit("drain.degraded", level="warning", what=MOVES_DESCRIPTION, why=why)
        start = record_start(survey.facts, run)
        try:
            self._run_eviction_loops(writer, step, run, classified, pods, strategies)
        except GoalNotReached, Refused:  # some pods may still have been evicted
            report_outcome(writer, survey.facts, start, pods, run)
            raise
        report_outcome(writer, survey.facts, start, pods, run)

    def _run_eviction_loops(
        self,
        writer: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        classified: ClassifiedPods,
        pods: tuple[Pod, ...],
        strategies: Mapping[str, EvictionStrategy],
    ) -> None:
        """Evict `pods`, the backends of admission webhooks first. A failed move raises only after all phases."""
        pods_left = len(classified.having(PodAction.EVICT))
        has_groups = bool(step.params.evict_last or step.params.interrupt)  # progress then counts each by itself
        pods_at_first = 0 if has_groups else len(run.first_facts(self.Facts()).pods_to_evict)
        for phase in webhooks_first(pods, strategies):
            with self.tools.make_workers(step.params.parallel) as workers:
                drain = DrainContext(
                    node=step.node,
                    pods=phase,
                    strategies=strategies,
                    params=step.params,
                    started_at=run.clock.now(),
                    writer=writer,
                    run=run,
                    workers=workers,
                    shared=self._shared,
                    pods_gone_earlier=max(0, pods_at_first - pods_left),
                    pods_for_later=pods_left - len(phase),
                )
                NodeDrain(drain, classified).run()
            pods_left -= len(phase)
        self._raise_if_pods_must_stay(writer, step.node, run, strategies)

    def _raise_if_pods_must_stay(
        self, writer: KubeWriter, node: str, run: StepContext, strategies: Mapping[str, EvictionStrategy]
    ) -> None:
        """Raise if a move has failed here, or if one has failed elsewhere and some pods can only run here."""
        kept = self._shared.kept[node]
        if kept.failed or (kept.without_other_node and self._shared.has_failed_move):
            raise kept.error(node, strategies, stranded_workloads(writer, run.read_history()))


def _with_degradations(expected: Expectations, node: Node, requests_error: ApiForbidden | None) -> Expectations:
    """Add what the drain has to do without, besides what the forecast has found."""
    degradations = {}
    if node.lost:
        degradations["its kubelet"] = "pods cannot terminate until it is back"
    degradations.update(expected.degradations)
    if requests_error is not None:
        degradations["EvictionRequests"] = str(requests_error)
    return msgspec.structs.replace(expected, degradations=degradations)


def _with_blockers(
    facts: Drain.Facts, classified: ClassifiedPods, refused_interrupts: Mapping[str, list[str]]
) -> Drain.Facts:
    """Add the pods that must not be removed, and the flags and fixes that would change that."""
    blockers = classified.having(PodAction.REFUSE)
    reasons = [reason for verdict in blockers for reason in verdict.reasons]
    refused = _reasons_by_pod(verdict for verdict in blockers if not verdict.is_fixable_blocker)
    return msgspec.structs.replace(
        facts,
        refused={**refused, **refused_interrupts},
        fixable_blockers=_reasons_by_pod(verdict for verdict in blockers if verdict.is_fixable_blocker),
        flags=sorted({reason.flag for reason in reasons if reason.flag}),
        remedies=sorted({reason.remedy for reason in reasons if reason.remedy}),
    )


def _without_other_node(pods: Iterable[Pod], survey: DrainSurvey, node: str) -> list[Pod]:
    strategies = survey.strategies_on(node)
    return [pod for pod in pods if not strategies.get(pod.key, PLAIN_EVICTION).fits_elsewhere]


def _remaining_pods(classified: ClassifiedPods, params: DrainParams, first_facts: Drain.Facts) -> list[Pod]:
    """Return the pods that are still to be evicted. Those of `--interrupt` are deleted instead."""
    pods = [each.pod for each in classified.verdicts if each.outcome is PodAction.EVICT or each.is_fixable_blocker]
    return [pod for pod in _without_recreated(pods, first_facts) if not is_interrupted(pod, params.interrupt)]


def _blocking_pods(facts: Drain.Facts, *, cordon_has_run: bool) -> dict[str, list[str]]:
    """Return the pods that make the step refuse the drain, with the reasons.

    Before the cordon, fixable blockers also refuse it. After the cordon, the drain waits for somebody to fix them.
    """
    if cordon_has_run:
        return facts.refused
    blocking = facts.refused | facts.fixable_blockers
    # The wait for Jobs follows the cordon, so it is still ahead: these pods will have finished before the drain.
    for key in facts.job_pods:
        blocking.pop(key, None)
    return blocking


def _count_pods_left(facts: Drain.Facts, recreated: Mapping[str, str]) -> int:
    """Count the pods that still have to leave the node: now, after a fix, or when their Jobs finish."""
    evictable_count = len(facts.pods_to_evict) - len(recreated)
    awaited_job_pods = [key for key in facts.job_pods if key in facts.refused]
    return evictable_count + len(facts.fixable_blockers) + len(awaited_job_pods)


def _recreated_on_node(ignoring_cordon: Mapping[str, str], before: Drain.Facts | None) -> Mapping[str, str]:
    """Return UID -> key of the pods that were created on the node during its drain. They are not evicted again.

    `before` has the facts from the start of the drain; None if it has not begun.
    """
    if before is None:
        return {}
    return {uid: key for uid, key in ignoring_cordon.items() if uid not in before.ignoring_cordon}


def _ignoring_cordon(pods: Iterable[Pod]) -> dict[str, str]:
    return {pod.uid: pod.key for pod in pods if ignores_cordon(pod)}


def _without_recreated(pods: list[Pod], before: Drain.Facts) -> list[Pod]:
    recreated = _recreated_on_node(_ignoring_cordon(pods), before)
    return [pod for pod in pods if pod.uid not in recreated]


def _workload_names(pods: Iterable[Pod]) -> list[str]:
    return sorted({workload_name(pod) for pod in pods})


def _reasons_by_pod(verdicts: Iterable[PodVerdict]) -> dict[str, list[str]]:
    return {verdict.pod.key: [reason.text for reason in verdict.reasons] for verdict in verdicts}


def _look_up_requests(reader: KubeReader, step: Step[DrainParams]) -> _RequestLookup:
    if not step.params.eviction_requests or step.params.disable_eviction:
        return _RequestLookup()
    try:
        requests = reader.eviction_requests(step.node)
    except ApiForbidden as err:
        return _RequestLookup(permission_error=err)
    if requests is None:  # the API server does not serve them
        return _RequestLookup()
    return _RequestLookup(count=len(requests))


def _describe(facts: Drain.Facts, params: DrainParams, pods_left: int, recreated: Mapping[str, str]) -> Iterator[str]:
    """Yield the parts of the step's description."""
    yield f"{count(pods_left, 'pod')} to evict"
    if pods_left and facts.evict_last_sizes:
        sizes = zip(params.evict_last, facts.evict_last_sizes, strict=True)
        yield "evicted last: " + ", then ".join(f"{count(size, 'pod')} with {selector}" for selector, size in sizes)
    if pods_left and facts.uses_eviction_requests:
        responders = f" (responders: {names(facts.responders)})" if facts.responders else ""
        yield f"using EvictionRequests{responders}"
    if facts.interrupted:
        yield f"deleted last: {names(list(facts.interrupted))}"
    if facts.moves:
        share = "" if facts.moves == len(facts.pods_to_evict) else f" for {facts.moves} of them"
        yield f"replacements start first{share}"
    for workload, why in sorted(facts.downtime.items()):
        yield f"{workload} is down until its new pod is Ready: {why}"
    yield from _describe_ignoring_cordon(facts, recreated)
    for what, why in facts.degradations.items():
        yield f"without {what}: {why}"
    yield from facts.notes


def _describe_ignoring_cordon(facts: Drain.Facts, recreated: Mapping[str, str]) -> list[str]:
    """Describe the pods that ignore the cordon: those that may return to the node, and those that have."""
    found: dict[str, list[str]] = defaultdict(list)
    for uid, key in facts.ignoring_cordon.items():
        what = "back on this node" if uid in recreated else "may return to this node"
        why = "of spec.nodeName" if key in facts.pinned else "of a toleration for the cordon"
        found[f"{what}, because {why}"].append(key)
    return [f"{text}: {names(keys)}" for text, keys in sorted(found.items())]
