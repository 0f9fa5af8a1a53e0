"""The step that drains a node: decide about each pod, then evict. `drain.eviction_loop` has the loop."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, fields, replace
from typing import TYPE_CHECKING, Any

from orchestrator.drain.budgets import closed
from orchestrator.drain.conditions import DrainConditions
from orchestrator.drain.cordon import CordonParams, RestoreSchedulingParams, UncordonParams
from orchestrator.drain.eviction_loop import Claims, NodeDrain
from orchestrator.drain.eviction_requests import withdraw
from orchestrator.drain.explanations import stranded
from orchestrator.drain.filters import PodAction, PodVerdict, Rules, daemon_sets, judge
from orchestrator.drain.jobs import runs_job
from orchestrator.drain.moves.candidates import deployment_of
from orchestrator.drain.moves.mover import report_refusal
from orchestrator.drain.moves.survey import MoveFirst, MoveSurvey, parse_exceptions, survey
from orchestrator.drain.order import groups
from orchestrator.drain.placement import ignores_cordon
from orchestrator.drain.stopped_applications import report_stopped_applications
from orchestrator.engine.parallel import Workers
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Past, Step
from orchestrator.errors import ApiForbidden, GoalNotReached, Refused
from orchestrator.kube.model import Budget, Pod, PodList
from orchestrator.kube.protocols import EvictionAnswer, KubeDryRun, KubeReader, KubeWriter
from orchestrator.output.text import count
from orchestrator.text import names

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.engine.runner import StepContext


NO_MOVES = MoveSurvey()
#: For `wait_for_jobs_s`. msgspec leaves a default out of a plan only if the value is this very object.
NO_WAIT = 0.0


@dataclass(frozen=True, slots=True)
class JudgedPods:
    """The pods of a node, and what a drain does with each of them."""

    pods: PodList  # the pods that the selector selects, with the resource version for a watch
    verdicts: tuple[PodVerdict, ...]  # one for each pod
    budgets: tuple[Budget, ...]  # all budgets of the cluster; empty if no pod is evicted
    moves: MoveSurvey = NO_MOVES  # which pods move before they end
    jobs: tuple[str, ...] = ()  # the keys of the pods that end before the drain, by `--wait-for-jobs`
    by_requests: bool = False  # the pods get EvictionRequests

    def having(self, outcome: PodAction) -> tuple[PodVerdict, ...]:
        """Return the verdicts with that outcome."""
        return tuple(v for v in self.verdicts if v.outcome is outcome)


class DrainParams(Params, frozen=True):
    """The flags of `orchestrator drain`, by their names."""

    ACTION = "node.drain"

    force: bool
    ignore_daemonsets: bool
    delete_emptydir_data: bool
    disable_eviction: bool
    skip_wait_for_delete_timeout_s: int
    pod_selector: str
    grace_period_s: int | None  # None keeps each pod's own
    parallel: int  # the number of evictions that are sent at once
    #: How long applications without a budget keep their last ready pods. Runs of earlier versions have none, and do not
    #: wait.
    replacement_timeout_s: float = 0.0
    cordon: str = ""  # the id of the step that makes the node unschedulable
    node_conditions: bool = False  # set the node's conditions `DrainInProgress` and `Drained`
    #: Whether new pods serve before the old ones end: `never`, `auto` or `always`. Runs of earlier versions have "",
    #: which is `never`.
    move_first: str = ""
    move_first_of: tuple[str, ...] = ()  # the same for single Deployments, such as `shop/db=never`
    #: What the forecast may say without stopping the command: `never`, `lost`, or applications as `NAMESPACE/NAME`.
    despite: tuple[str, ...] = ()
    wait_for_jobs_s: float = NO_WAIT  # how long running Jobs may take to end before any pod is evicted; 0 evicts them
    evict_last: tuple[str, ...] = ()  # label selectors of the pods that go after all others, in this order
    eviction_requests: bool = False  # ask by EvictionRequests where the API server serves them

    def rules(self) -> Rules:
        """Return the flags that decide on pods. Both types have the same names."""
        return Rules(**{rule.name: getattr(self, rule.name) for rule in fields(Rules)})


def judge_pods(view: KubeReader, node: str, params: DrainParams, now: float) -> JudgedPods:
    """Read the pods of `node`, and decide about each of them. `now` is wall-clock time."""
    pods = view.pods_on(node, params.pod_selector)
    rules = params.rules()
    missing = {key: view.daemon_set_missing(*key) for key in daemon_sets(pods.pods)}
    verdicts = tuple(judge(p, rules, missing=missing, budgets=(), now=now) for p in pods.pods)
    if all(v.outcome is PodAction.LEAVE for v in verdicts):
        return JudgedPods(pods, verdicts, ())
    budgets = view.budgets()
    verdicts = tuple(judge(p, rules, missing=missing, budgets=budgets, now=now) for p in pods.pods)
    jobs = tuple(p.key for p in pods.pods if params.wait_for_jobs_s and runs_job(p))
    return JudgedPods(pods, verdicts, budgets, jobs=jobs)


def rehearse(
    dry_run: KubeDryRun, steps: Iterable[Step[Any]], now: float, *, timeout_s: float
) -> tuple[tuple[str, EvictionAnswer], ...]:
    """Return the API server's answers to the evictions of these steps, by pod. A refused cordon is an error."""
    answers: list[tuple[str, EvictionAnswer]] = []
    for step in steps:
        match step.params:
            case CordonParams():
                dry_run.would_cordon(dry_run.node(step.node))
            case UncordonParams() | RestoreSchedulingParams():
                dry_run.would_uncordon(dry_run.node(step.node))
            case DrainParams() as params:
                ask = dry_run.would_delete if params.disable_eviction else dry_run.would_evict
                for verdict in judge_pods(dry_run, step.node, params, now).having(PodAction.EVICT):
                    answer = ask(verdict.pod, grace_s=params.grace_period_s, timeout_s=timeout_s)
                    answers.append((verdict.pod.key, answer))
            case _:
                pass
    return tuple(answers)


class Drain:
    """`node.drain`: evict the pods of a node."""

    params = DrainParams

    def __init__(self, make_workers: Callable[[int], Workers], clock: Clock) -> None:
        self._make_workers = make_workers
        self._clock = clock
        self._claims = Claims()
        self._moves_refused = False  # this user may not move pods, and knows it
        self._conditions = DrainConditions()

    def probe(self, view: KubeReader, step: Step[DrainParams]) -> Facts:
        judged = judge_pods(view, step.node, step.params, self._clock.wall())
        refused = judged.having(PodAction.REFUSE)
        going = [v.pod for v in judged.having(PodAction.EVICT)]
        returning = {p.uid: p.key for p in going if ignores_cordon(p)}
        away, why_away = stranded(view, step.node, [p for p in going if p.uid not in returning])
        node = view.node(step.node)
        unset = step.params.node_conditions and self._conditions.missing(node)
        requests, unasked = _read_requests(view, step)
        moves = _find_moves(view, step.params, going, {p.key for p in away}, by_requests=requests is not None)
        moving = {pod.uid for pod in moves.pods}
        stay = {pod.key: [why] for pod, why in moves.obstacles if pod.uid in moves.always}
        return {
            "unschedulable": node.unschedulable,
            "evict": [p.key for p in going],
            "refused": {v.pod.key: [r.text for r in v.reasons] for v in refused if not v.waits},
            "waits": {v.pod.key: [r.text for r in v.reasons] for v in refused if v.waits},
            "flags": sorted({r.flag for v in refused for r in v.reasons if r.flag}),
            "remedies": sorted({r.remedy for v in refused for r in v.reasons if r.remedy}),
            "away": [p.key for p in away],
            "returning": returning,
            "notes": []
            if step.params.disable_eviction
            else _never([p for p in going if p.uid not in moving], judged.budgets),
            "without": {
                **({"its kubelet": "pods end once it is back"} if going and node.lost else {}),
                **({f"another node for {count(len(away), 'pod')}": why_away} if away else {}),
                **({"eviction requests": unasked} if going and unasked else {}),
            },
            **({"conditions_missing": True} if unset else {}),
            **({"moves": len(moves.pods)} if moves.pods else {}),
            **({"down": down} if (down := moves.down()) else {}),
            **({"pinned": pinned} if (pinned := [p.key for p in going if p.pinned]) else {}),
            **(
                {}
                if requests is None
                else {"requests": requests, "responders": sorted({name for p in going for name in p.responders})}
            ),
            **({"stay": stay} if stay else {}),
            **({"jobs": list(judged.jobs)} if judged.jobs else {}),
            **({"last": [len(group) for group in last]} if (last := groups(going, step.params.evict_last)[1:]) else {}),
        }

    def decide(self, now: Facts, step: Step[DrainParams], past: Past) -> Decision:
        """Return Blocked if a pod must not be evicted, or if the node is schedulable."""
        # Problems that somebody can solve at any time only prevent the start: a run that has begun waits.
        begun = step.params.cordon in past
        refused = {**now["refused"], **({} if begun else now["waits"])}
        # Pods that have ended by the time of the drain need no flag, and no budget holds them.
        ending = () if begun else now.get("jobs", ())
        if refused := {key: reasons for key, reasons in refused.items() if key not in ending}:
            return _refusal(step.node, refused, now)
        if stay := now.get("stay"):
            flag = "--move-first-of NAMESPACE/NAME=auto" if step.params.move_first_of else "--move-first auto"
            return _refusal(step.node, stay, {"flags": (), "remedies": [f"`{flag}` evicts them as usual"]})
        back = returned(now["returning"], past.get(step.id))
        left = len(now["evict"]) + len(now["waits"]) + len(now["refused"]) - len(back)
        lacks = [f"without {what}: {why}" for what, why in now["without"].items()]
        what = "; ".join(
            [
                f"{count(left, 'pod')} to evict",
                *(_last(step.params.evict_last, now["last"]) if left and "last" in now else ()),
                *(_asking(now["responders"]) if left and "requests" in now else ()),
                *_moving(now),
                *_returning(now, back),
                *lacks,
                *now["notes"],
            ]
        )
        if not now["unschedulable"]:
            return Blocked(
                f"{step.node} takes new pods: evicted pods could return to it",
                f"`orchestrator cordon {step.node}`, or resume: it cordons again",
                until=step.params.cordon,
                then=what,
            )
        unfinished = left or now.get("conditions_missing") or now.get("requests")
        return Needed(what, again=True) if unfinished else Done(what)

    def apply(self, hands: KubeWriter, step: Step[DrainParams], now: Facts, run: StepContext) -> None:
        for what, why in now["without"].items():
            run.emit("drain.degraded", level="warning", what=what, why=why)
        reports = step.params.node_conditions
        with self._conditions.around_drain(hands, step.node, run) if reports else nullcontext():
            for turn, selector in enumerate(("", *step.params.evict_last)):
                judged = judge_pods(hands, step.node, step.params, run.clock.wall())
                going = [v.pod for v in judged.verdicts if v.outcome is PodAction.EVICT or v.waits]
                back = returned({p.uid: p.key for p in going if ignores_cordon(p)}, run.before)
                pods, *later = groups((p for p in going if p.uid not in back), step.params.evict_last)[turn:]
                if not pods:
                    continue
                if selector:
                    run.emit("drain.group", selector=selector, pods=len(pods))
                try:
                    self._evict(hands, step, run, replace(judged, by_requests="requests" in now), pods, now["away"])
                except (GoalNotReached, Refused) as err:
                    if spared := [pod.key for group in later for pod in group]:
                        err.add_note(f"not evicted yet, by --evict-last: {names(spared)}")
                    raise
            if "requests" in now:
                withdraw(hands, step.node, run)

    def _evict(
        self,
        hands: KubeWriter,
        step: Step[DrainParams],
        run: StepContext,
        judged: JudgedPods,
        pods: tuple[Pod, ...],
        away: Collection[str],
    ) -> None:
        """Move or evict `pods`, and wait until they are gone."""
        if not self._moves_refused:
            moves = _find_moves(hands, step.params, pods, away, by_requests=judged.by_requests)
            judged = replace(judged, moves=moves)
            self._moves_refused = bool(moves.forbidden)
            if moves.forbidden:
                report_refusal(run, str(moves.forbidden))
        with self._make_workers(step.params.parallel) as workers:
            drain = NodeDrain(hands, step, run, workers, judged, pods, away, self._claims)
            evicted = drain.run()
        self._moves_refused |= drain.moves.refused
        report_stopped_applications(hands, evicted, run)


def returned(returning: Mapping[str, str], before: Facts | None) -> Mapping[str, str]:
    """Return those pods that ignore the cordon and were created after the drain began: they are not evicted again.

    Args:
        returning: UID -> key of the pods on the node that ignore its cordon.
        before: The facts before the drain first evicted a pod; None if it has not begun.
    """
    known = returning if before is None else before.get("returning", {})
    return {uid: key for uid, key in returning.items() if uid not in known}


def _read_requests(view: KubeReader, step: Step[DrainParams]) -> tuple[int | None, str]:
    """Return how many eviction requests the node has; None if the drain makes none. Also say why it may not."""
    if not step.params.eviction_requests or step.params.disable_eviction:
        return None, ""
    try:
        requests = view.eviction_requests(step.node)
    except ApiForbidden as err:
        return None, str(err)
    return None if requests is None else len(requests), ""


def _find_moves(
    view: KubeReader, params: DrainParams, pods: Collection[Pod], away: Collection[str], *, by_requests: bool
) -> MoveSurvey:
    """Find the pods that move before they end. Those that an earlier run left behind do so in any case."""
    exceptions = parse_exceptions(params.move_first_of)
    wishes = {p.uid: exceptions.get(f"{p.namespace}/{deployment_of(p)}", params.move_first) for p in pods}
    always = frozenset(uid for uid, wish in wishes.items() if wish == MoveFirst.ALWAYS)
    auto = {uid for uid, wish in wishes.items() if wish == MoveFirst.AUTO and params.replacement_timeout_s > 0}
    auto -= {p.uid for p in pods if p.responders and by_requests}  # these decide how the pod goes
    # With a selector for pods, the drain would lose sight of a pod whose labels change.
    wanted = always | auto if not params.pod_selector else frozenset()
    found = survey(view, [p for p in pods if p.move or p.uid in wanted], away, always)
    if found.forbidden and always:
        raise found.forbidden
    return found


def _last(selectors: Iterable[str], sizes: Iterable[int]) -> list[str]:
    """Describe the groups of pods that go after the others."""
    parts = (f"{count(size, 'pod')} with {selector}" for selector, size in zip(selectors, sizes, strict=True))
    return [f"last: {', then '.join(parts)}"]


def _asking(responders: list[str]) -> list[str]:
    """Say that pods get eviction requests, and who is asked."""
    return ["by eviction requests" + (f", which ask {names(responders)}" if responders else "")]


def _moving(now: Facts) -> list[str]:
    """Describe the pods that move before they end, and the applications that are down because theirs cannot."""
    moves, down = now.get("moves", 0), now.get("down", {})
    return [
        *([f"new pods serve first{'' if moves == len(now['evict']) else f' for {moves} of them'}"] if moves else []),
        *(f"{name} is down until its new pod is ready: {why}" for name, why in sorted(down.items())),
    ]


def _returning(now: Facts, back: Mapping[str, str]) -> list[str]:
    """Describe the pods that ignore the cordon: those that may return to the node, and those that have."""
    found: dict[str, list[str]] = defaultdict(list)
    for uid, key in now["returning"].items():
        what = "on this node again" if uid in back else "may return to this node"
        why = "the template names it" if key in now.get("pinned", ()) else "the cordon is tolerated"
        found[f"{what}, because {why}"].append(key)
    return [f"{text}: {names(keys)}" for text, keys in sorted(found.items())]


def _refusal(node: str, refused: dict[str, list[str]], now: Facts) -> Blocked:
    """List the pods that forbid the drain of `node`, with all reasons, and say what allows the drain."""
    lines = [f"  {key}: {'; '.join(reasons)}" for key, reasons in sorted(refused.items())]
    verb = "forbids" if len(refused) == 1 else "forbid"
    flags = [f"if that is meant, add {' '.join(now['flags'])}"] if now["flags"] else []
    why = "\n".join([f"{node} cannot be drained: {count(len(refused), 'pod')} {verb} it", *lines])
    return Blocked(why, "; ".join([*now["remedies"], *flags]))


def _never(pods: Iterable[Pod], budgets: Iterable[Budget]) -> list[str]:
    """List the budgets of ready pods that can never allow an eviction as they are."""
    subjects = [p for p in pods if p.ready]
    return [
        f"budget {b.key} ({b.rule}): {shut.why}"
        for b in budgets
        if (shut := closed(b)) and shut.never and any(b.covers(p) for p in subjects)
    ]
