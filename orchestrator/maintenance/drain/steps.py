"""The step that drains a node: decide about each pod, then evict. `drain.eviction_loop` has the loop."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator import suggest
from orchestrator.engine.actions import Converge, Tools
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Plan, Step, recorded
from orchestrator.errors import ApiForbidden, GoalNotReached, Refused
from orchestrator.kube.model import Pod
from orchestrator.kube.protocols import BudgetExhausted, Evicted, EvictionAnswer, KubeDryRun, KubeReader, KubeWriter
from orchestrator.maintenance.drain import interruption
from orchestrator.maintenance.drain.eviction_loop import NodeDrain
from orchestrator.maintenance.drain.eviction_requests import withdraw
from orchestrator.maintenance.drain.expectations import Expectations, expectations
from orchestrator.maintenance.drain.moves.mover import MOVES
from orchestrator.maintenance.drain.order import groups, webhooks_first
from orchestrator.maintenance.drain.outcome import report_outcome
from orchestrator.maintenance.drain.shared_state import SharedState
from orchestrator.maintenance.drain.stranded import stranded_workloads
from orchestrator.maintenance.drain_rules.conditions import DrainConditions
from orchestrator.maintenance.drain_rules.cordon_steps import Cordon, RestoreScheduling, Uncordon
from orchestrator.maintenance.drain_rules.filters import (
    DAEMON_SET,
    EMPTY_DIR,
    NO_CONTROLLER,
    PodAction,
)
from orchestrator.maintenance.drain_rules.handling import EVICTION, Handling
from orchestrator.maintenance.drain_rules.interrupts import is_interrupted, serves_volumes, workload_name
from orchestrator.maintenance.drain_rules.judging import JudgedPods, classify_pods
from orchestrator.maintenance.drain_rules.params import DrainParams
from orchestrator.maintenance.drain_rules.placement import ignores_cordon
from orchestrator.maintenance.forecast.survey import DrainSurvey, survey_node, survey_plan
from orchestrator.output.text import count
from orchestrator.text import names

if TYPE_CHECKING:
    from orchestrator.engine.actions import StepContext

#: What each of kubectl's flags does to the pods that block a drain, the harmless one first.
_EFFECTS = {
    DAEMON_SET.flag: "leaves DaemonSet pods running, which is safe",
    EMPTY_DIR.flag: "permanently deletes the emptyDir data",
    NO_CONTROLLER.flag: "permanently deletes the pods that have no controller",
}
#: Reasons that apply to much of an ordinary node. With more than `_MAX_ALIKE` pods, each gets a single line.
_COMMON_REFUSALS = {DAEMON_SET: "are managed by DaemonSets", EMPTY_DIR: "have emptyDir volumes, which would be deleted"}
_MAX_ALIKE = 4


def server_dry_run(
    dry_run: KubeDryRun, steps: Iterable[Step[Any]], now: float, *, timeout_s: float
) -> tuple[tuple[str, EvictionAnswer], ...]:
    """Return the API server's answers to the evictions of these steps, by pod. A refused cordon is an error."""
    answers: list[tuple[str, EvictionAnswer]] = []
    for step in steps:
        match step.params:
            case Cordon.Params():
                dry_run.would_cordon(dry_run.node(step.node))
            case Uncordon.Params() | RestoreScheduling.Params():
                dry_run.would_uncordon(dry_run.node(step.node))
            case DrainParams() as params:
                for verdict in classify_pods(dry_run, step.node, params, now).having(PodAction.EVICT):
                    key = verdict.pod.key
                    deletes = params.disable_eviction or is_interrupted(verdict.pod, params.interrupt)
                    ask = dry_run.would_delete if deletes else dry_run.would_evict
                    answer = ask(verdict.pod, grace_s=params.grace_period_s, timeout_s=timeout_s)
                    if isinstance(answer, BudgetExhausted):
                        handlings = survey_node(dry_run, step.node, params, now).handlings_on(step.node)
                        if handlings.get(key, EVICTION).moves_first:  # its replacement will open the PDB
                            answer = Evicted()
                    answers.append((key, answer))
            case _:
                pass
    return tuple(answers)


class Drain(Converge):
    """`node.drain`: evict the pods of a node."""

    name = DrainParams.ACTION
    label = "drain"
    doing = "draining"
    Params = DrainParams

    class Facts(Expectations, frozen=True, kw_only=True):
        unschedulable: bool = False
        evict: list[str] = []  # the pods that have to go
        refused: dict[str, list[str]] = {}  # pod -> why it blocks the drain
        waits: dict[str, list[str]] = {}  # the same, for reasons that somebody can remove while the drain waits
        flags: list[str] = []  # the flags that would allow the refused pods to go
        remedies: list[str] = []
        returning: dict[str, str] = {}  # UID -> key of the pods that ignore the cordon
        pinned: list[str] = []  # the pods with `spec.nodeName`
        conditions_missing: bool = False  # the node's conditions do not report the drain yet
        requests: int | None = None  # the number of the node's EvictionRequests; None if the drain makes none
        responders: list[str] = []  # who responds to these requests
        jobs: list[str] = []  # the pods that finish before the drain, by `--wait-for-jobs`
        last: list[int] = []  # the size of each group of `--evict-last`
        interrupted: dict[str, int] = {}  # workload of `--interrupt` with a pod on the node -> its Ready pods
        stranded: list[str] = []  # those of them that no other node can run
        has_storage_pods: bool = False  # some pods serve the volumes of others, and go last

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._shared = self.tools.shared(SharedState)
        self._warned: set[str] = set()  # the refusals of moves that have been reported
        self._conditions = DrainConditions()

    def probe(self, reader: KubeReader, step: Step[DrainParams]) -> Facts:
        with self._shared.probing(step.node, step.id, self.clock):
            return self._probe(reader, step, lambda: survey_node(reader, step.node, step.params, self.clock.wall()))

    def probe_in_plan(self, reader: KubeReader, step: Step[DrainParams], plan: Plan) -> Facts:
        """Probe with the forecast of the whole plan, which knows about the other nodes."""
        return self._probe(reader, step, lambda: survey_plan(reader, plan, self.clock.wall()))

    def _probe(self, reader: KubeReader, step: Step[DrainParams], read_survey: Callable[[], DrainSurvey]) -> Facts:
        judged = classify_pods(reader, step.node, step.params, self.clock.wall())
        refused = judged.having(PodAction.REFUSE)
        going = [v.pod for v in judged.having(PodAction.EVICT)]
        returning = {p.uid: p.key for p in going if ignores_cordon(p)}
        node = reader.node(step.node)
        unset = step.params.node_conditions and self._conditions.missing(node)
        requests, unasked = _read_requests(reader, step)
        foreseen = expectations(reader, read_survey(), step.node, going) if going else Expectations()
        interrupted = [pod for pod in going if is_interrupted(pod, step.params.interrupt)]
        handlings = read_survey().handlings_on(step.node) if interrupted else {}
        without = dict(foreseen.without)
        if going and node.lost:
            without = {"its kubelet": "pods cannot terminate until it is back", **without}
        if going and unasked:
            without["EvictionRequests"] = unasked
        return self.Facts(
            **{**msgspec.structs.asdict(foreseen), "without": without},
            unschedulable=node.unschedulable,
            evict=[p.key for p in going],
            refused={v.pod.key: [r.text for r in v.reasons] for v in refused if not v.waits}
            | interruption.refusals(reader, interrupted, judged.budgets),
            waits={v.pod.key: [r.text for r in v.reasons] for v in refused if v.waits},
            flags=sorted({r.flag for v in refused for r in v.reasons if r.flag}),
            remedies=sorted({r.remedy for v in refused for r in v.reasons if r.remedy}),
            returning=returning,
            pinned=[p.key for p in going if p.pinned],
            conditions_missing=bool(unset),
            requests=requests,
            responders=sorted({name for p in going for name in p.responders}),
            jobs=list(judged.jobs),
            has_storage_pods=any(map(serves_volumes, going)),
            last=[len(group) for group in groups(going, step.params.evict_last)[1:]],
            interrupted=interruption.ready_pods(reader, sorted(set(map(workload_name, interrupted)))),
            stranded=sorted({workload_name(p) for p in interrupted if not handlings.get(p.key, EVICTION).has_room}),
        )

    def decide(self, facts: Facts, step: Step[DrainParams], history: History) -> Decision:
        """Return Blocked if a pod must not be evicted, or if the node is schedulable."""
        # Problems that somebody can fix at any time only block the start: a run that has started waits.
        begun = step.params.cordon in history
        refused = {**facts.refused, **({} if begun else facts.waits)}
        # Pods that finish before the drain need no flag, and no PDB blocks them.
        ending = () if begun else facts.jobs
        if refused := {key: reasons for key, reasons in refused.items() if key not in ending}:
            return _refusal(step.node, refused, facts)
        if facts.stay:
            flag = "--move-first-of NAMESPACE/NAME=auto" if step.params.move_first_of else "--move-first auto"
            remedy = f"to evict these pods without replacing them first, use {flag}"
            return _refusal(step.node, facts.stay, self.Facts(remedies=[remedy]))
        back = returned(facts.returning, recorded(history, step.id, self.Facts))
        left = len(facts.evict) + len(facts.waits) + len(facts.refused) - len(back)
        lacks = [f"without {what}: {why}" for what, why in facts.without.items()]
        what = "; ".join(
            [
                f"{count(left, 'pod')} to evict",
                *(_last(step.params.evict_last, facts.last) if left and facts.last else ()),
                *(_asking(facts.responders) if left and facts.requests is not None else ()),
                *([f"deleted last: {names(list(facts.interrupted))}"] if facts.interrupted else ()),
                *_moving(facts),
                *_returning(facts, back),
                *lacks,
                *facts.notes,
            ]
        )
        if not facts.unschedulable:
            return Blocked(
                f"{step.node} is not cordoned, so evicted pods could return to it",
                f"resume the run, or cordon the node yourself: {suggest.orchestrator('cordon', step.node)}",
                until=step.params.cordon,
                then=what,
            )
        unfinished = left or facts.conditions_missing or facts.requests
        return Needed(what, again=True) if unfinished else Done(what)

    def apply(self, writer: KubeWriter, step: Step[DrainParams], facts: Facts, run: StepContext) -> None:
        for what, why in facts.without.items():
            run.emit("drain.degraded", level="warning", what=what, why=why)
        reports = step.params.node_conditions
        conditions = self._conditions.around_drain(writer, step.node, run) if reports else nullcontext()
        with self._shared.draining(step.node, step.id), conditions:
            if step.params.interrupt or facts.has_storage_pods:
                self._evict_groups(writer, step, run, facts, spared=serves_volumes)
            if step.params.interrupt:
                self._interrupt(writer, step, run, facts)
            self._evict_groups(writer, step, run, facts)
            if facts.requests is not None:
                withdraw(writer, step.node, run)

    def _evict_groups(
        self,
        writer: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        facts: Facts,
        spared: Callable[[Pod], bool] = lambda _: False,
    ) -> None:
        """Evict the pods in the order of `--evict-last`, except those of `--interrupt`."""
        for turn, selector in enumerate(("", *step.params.evict_last)):
            judged = classify_pods(writer, step.node, step.params, run.clock.wall())
            going = [v.pod for v in judged.verdicts if v.outcome is PodAction.EVICT or v.waits]
            back = returned({p.uid: p.key for p in going if ignores_cordon(p)}, run.first_facts(facts))
            evicted = (p for p in going if p.uid not in back and not is_interrupted(p, step.params.interrupt))
            pods, *later = groups((pod for pod in evicted if not spared(pod)), step.params.evict_last)[turn:]
            if not pods:
                continue
            if selector:
                run.emit("drain.group", selector=selector, pods=len(pods))
            try:
                self._evict(writer, step, run, replace(judged, by_requests=facts.requests is not None), pods)
            except (GoalNotReached, Refused) as err:
                if waiting := [pod.key for group in later for pod in group]:
                    err.add_note(f"not evicted yet because of --evict-last: {names(waiting)}")
                raise

    def _interrupt(self, writer: KubeWriter, step: Step[DrainParams], run: StepContext, facts: Facts) -> None:
        """Delete the pods of `--interrupt`, now that all others are gone. Each gets its own grace period."""
        judged = classify_pods(writer, step.node, step.params, run.clock.wall())
        going = [v.pod for v in judged.having(PodAction.EVICT) if is_interrupted(v.pod, step.params.interrupt)]
        back = returned({p.uid: p.key for p in going if ignores_cordon(p)}, run.first_facts(facts))
        pods = tuple(pod for pod in going if pod.uid not in back)
        if not pods:
            return
        if refused := interruption.refusals(writer, pods, judged.budgets):
            blocked = _refusal(step.node, refused, self.Facts())
            raise Refused(blocked.why, remedy=blocked.remedy)
        run.emit("drain.interrupting", workloads=sorted(set(map(workload_name, pods))))
        deleting = msgspec.structs.replace(step.params, disable_eviction=True, grace_period_s=None)
        handlings = {
            pod.key: Handling(has_room=workload_name(pod) not in facts.stranded, goes_down=True) for pod in pods
        }
        self._evict_phases(writer, replace(step, params=deleting), run, judged, pods, handlings)

    def _evict(
        self, writer: KubeWriter, step: Step[DrainParams], run: StepContext, judged: JudgedPods, pods: tuple[Pod, ...]
    ) -> None:
        """Move or evict `pods`, wait until they are gone, and report what that has done to their workloads."""
        surveyed = survey_node(writer, step.node, step.params, run.clock.wall())
        handlings = surveyed.handlings_on(step.node)
        obstacles = (handlings.get(pod.key, EVICTION).obstacle for pod in pods)
        for why in sorted({each.why for each in obstacles if each and each.refused} - self._warned):
            self._warned.add(why)
            run.emit("drain.degraded", level="warning", what=MOVES, why=why)
        try:
            self._evict_phases(writer, step, run, judged, pods, handlings)
        except (GoalNotReached, Refused):  # some pods may still have been evicted
            report_outcome(writer, surveyed.facts, pods, run)
            raise
        report_outcome(writer, surveyed.facts, pods, run)

    def _evict_phases(
        self,
        writer: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        judged: JudgedPods,
        pods: tuple[Pod, ...],
        handlings: Mapping[str, Handling],
    ) -> None:
        """Go through all phases, also after a failed move. Then fail if pods have to stay."""
        for phase in webhooks_first(pods, handlings):
            with self.tools.make_workers(step.params.parallel) as workers:
                NodeDrain(writer, step, run, workers, judged, phase, handlings, self._shared).run()
        kept = self._shared.kept[step.node]
        if kept.failed or (kept.spared and self._shared.has_failed_move):
            raise kept.error(step.node, handlings, stranded_workloads(writer, run.history()))
        if spared := tuple(pod for pod in pods if pod.key in kept.spared):  # the replacement has recovered after all
            kept.spared.clear()
            self._evict_phases(writer, step, run, judged, spared, handlings)


def returned(returning: Mapping[str, str], before: Drain.Facts | None) -> Mapping[str, str]:
    """Return those pods that ignore the cordon and were created after the drain began: they are not evicted again.

    Args:
        returning: UID -> key of the pods on the node that ignore its cordon.
        before: The facts before the drain first evicted a pod; None if it has not begun.
    """
    known = returning if before is None else before.returning
    return {uid: key for uid, key in returning.items() if uid not in known}


def _read_requests(reader: KubeReader, step: Step[DrainParams]) -> tuple[int | None, str]:
    """Return how many eviction requests the node has; None if the drain makes none. Also say why it may not."""
    if not step.params.eviction_requests or step.params.disable_eviction:
        return None, ""
    try:
        requests = reader.eviction_requests(step.node)
    except ApiForbidden as err:
        return None, str(err)
    return None if requests is None else len(requests), ""


def _last(selectors: Iterable[str], sizes: Iterable[int]) -> list[str]:
    """Describe the groups of pods that go after the others."""
    parts = (f"{count(size, 'pod')} with {selector}" for selector, size in zip(selectors, sizes, strict=True))
    return [f"evicted last: {', then '.join(parts)}"]


def _asking(responders: list[str]) -> list[str]:
    """Report that pods get eviction requests, and who is asked."""
    return ["using EvictionRequests" + (f" (responders: {names(responders)})" if responders else "")]


def _moving(facts: Drain.Facts) -> list[str]:
    """Describe the pods that move first, and the workloads that have downtime because theirs cannot."""
    parts = []
    if moves := facts.moves:
        parts.append("replacements start first" + ("" if moves == len(facts.evict) else f" for {moves} of them"))
    for name, why in sorted(facts.down.items()):
        parts.append(f"{name} is down until its new pod is Ready: {why}")
    return parts


def _returning(facts: Drain.Facts, back: Mapping[str, str]) -> list[str]:
    """Describe the pods that ignore the cordon: those that may return to the node, and those that have."""
    found: dict[str, list[str]] = defaultdict(list)
    for uid, key in facts.returning.items():
        what = "back on this node" if uid in back else "may return to this node"
        why = "of spec.nodeName" if key in facts.pinned else "of a toleration for the cordon"
        found[f"{what}, because {why}"].append(key)
    return [f"{text}: {names(keys)}" for text, keys in sorted(found.items())]


def _refusal(node: str, refused: dict[str, list[str]], facts: Drain.Facts) -> Blocked:
    """List the pods that block the drain of `node`, with all reasons, and what each flag would do to them."""
    lines = [f"cannot drain {node}: {count(len(refused), 'pod')} {'blocks' if len(refused) == 1 else 'block'} it"]
    common = {
        reason: keys
        for reason in _COMMON_REFUSALS
        if len(keys := sorted(key for key in refused if refused[key] == [reason.text])) > _MAX_ALIKE
    }
    summarized = {key for keys in common.values() for key in keys}
    lines += [f"  {key}: {'; '.join(refused[key])}" for key in sorted(refused.keys() - summarized)]
    lines += [f"  {len(keys)} pods {_COMMON_REFUSALS[reason]}: {names(keys, 2)}" for reason, keys in common.items()]
    flags = tuple(flag for flag in _EFFECTS if flag in facts.flags)
    hints = list(facts.remedies)
    if EMPTY_DIR in common:
        hints.append(f"to list each emptyDir: {suggest.orchestrator('forecast', node, '-v')}")
    if set(flags) - {DAEMON_SET.flag}:
        hints.append(f"to keep the pods and only stop new ones: {suggest.orchestrator('cordon', node)}")
    hints += [f"{flag} {_EFFECTS[flag]}" for flag in flags]
    return Blocked("\n".join(lines), "\n".join(hints), with_flags=flags)
