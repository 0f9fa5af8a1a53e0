"""The queue of evictions of one node: which pod is next, when, and what each pod waits for. Pure.

`drain.eviction_loop` reports events and the time to the queue, and sends the evictions that the queue returns.

The queue follows the numbers of each PDB, so the API server rarely refuses an eviction (429), and the
next pod is evicted as soon as its PDB allows it. A workload without a PDB has similar numbers
(`accounts.ApplicationAccount`). They come from a list of the pods in its namespace (`namespaces_to_read`), and then
from a watch if pods have to wait for replacements.
"""

from __future__ import annotations

import heapq
import math
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import TYPE_CHECKING

from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, EvictionAnswer, Gone, TryLater
from orchestrator.maintenance.drain.accounts import (
    PROBE_S,
    ApplicationAccount,
    BudgetAccount,
    Replacing,
    application_accounts,
)
from orchestrator.maintenance.drain.waits import MOVES_FIRST, RESPONSE, TURN, WAITING_FOR, waiting_for_new_pod
from orchestrator.maintenance.drain_rules.budgets import ALLOW_UNHEALTHY, ONE_BUDGET, OVERLAP_S
from orchestrator.maintenance.drain_rules.filters import kept
from orchestrator.maintenance.drain_rules.moved_pods import deployment_of, original_labels

if TYPE_CHECKING:
    from orchestrator.kube.model import Budget, Pod, PodChange

#: The first pause after a temporary failure, in seconds. The pause doubles up to the second value.
RETRY_FIRST_S = 0.5
#: kubectl always pauses for this long.
RETRY_MAX_S = 5.0


class State(StrEnum):
    """The progress of one pod."""

    MOVING = "moving"  # waits for its replacement to become ready
    HELD = "held"  # waits for its turn to leave its Services
    DEFERRED = "deferred"  # its workload will be down, so it waits for the moves, whose new pods may need it
    WAITING = "waiting"
    ASKED = "asked"
    REQUESTED = "requested"  # has an EvictionRequest, and waits for its responders
    QUIET = "quiet"  # out of its Services, until its last requests are answered
    LEAVING = "leaving"
    GONE = "gone"
    DENIED = "denied"
    KEPT = "kept"  # not evicted, because a replacement fails


#: What pods wait for because of moves.
_MOVES = {
    State.HELD: f"{WAITING_FOR}maxSurge to allow another pod to leave its Services",
    State.DEFERRED: MOVES_FIRST,
    State.QUIET: f"{WAITING_FOR}in-flight requests to finish",
}


@dataclass(slots=True, eq=False)
class _Item:
    """A pod to evict. `covers` names the accounts that count the pod, `line` those that have to allow its eviction."""

    pod: Pod
    state: State
    since: float
    application: ApplicationAccount | None
    covers: tuple[str, ...] = ()
    line: tuple[str, ...] = ()
    tries: int = 0
    why: str = ""
    remedy: str = ""
    overlapping_since: float | None = None
    counted: tuple[Budget, ...] = ()  # its PDBs as they were when its eviction began

    def tally(self) -> None:
        """Tell the workload whether this pod is ready and stays."""
        if self.application:
            stays = self.state is State.WAITING and self.pod.ready and self.pod.deleting_since is None
            (self.application.here.add if stays else self.application.here.discard)(self.pod.uid)


@dataclass(frozen=True, slots=True)
class Waiting:
    """Pods that wait for the same thing."""

    why: str  # the text for messages
    budget: str  # `namespace/name` of the PDB that they wait for, or ""
    pods: tuple[str, ...]
    since: float  # when the first pod began to wait
    unready: tuple[Pod, ...] = ()  # unready replacements, if the pods do not wait for a PDB
    application: str = ""  # the key of the workload whose replacements they wait for, or ""
    remedy: str = ""  # what would unblock them, or ""
    until: float = math.inf  # when they are evicted even without a replacement


@dataclass(frozen=True, slots=True)
class Progress:
    """The progress of a drain."""

    total: int  # the number of pods to evict
    gone: int  # the number of pods that are gone
    leaving: tuple[str, ...]  # pods that are terminating
    leaving_until: float | None  # the wall-clock time at which the last grace period ends; None without one
    waiting: tuple[Waiting, ...]  # what the other pods wait for
    denied: tuple[tuple[str, str, str], ...]  # pods that the API server refuses to evict: key, reason, remedy

    @property
    def left(self) -> int:
        """The number of pods that are not gone."""
        return self.total - self.gone


class EvictionQueue:
    """The evictions of one node. `now` is always on the same clock."""

    def __init__(
        self,
        pods: Iterable[Pod],
        *,
        budgets: Iterable[Budget],  # all PDBs; empty if the drain ignores PDBs
        parallel: int,  # the largest number of concurrent evictions
        ask_again: bool = False,  # also evict pods that are terminating, to change their grace period
        skip_wait_s: int = 0,  # do not wait for pods whose grace period ended longer ago than this; 0 waits for all
        replacing: Replacing | None = None,
        held: Mapping[str, State] | None = None,  # UID -> the state of the pods that stay until `let_go`
        now: float,
    ) -> None:
        self._items: dict[str, _Item] = {}
        self._queues: dict[tuple[str, ...], deque[_Item]] = {}
        self._delayed: list[tuple[float, int, _Item]] = []
        self._budgets = {b.key: BudgetAccount(b) for b in budgets}
        self._parallel = parallel
        self._limit = parallel
        self._ask_again = ask_again
        self._skip_wait_s = skip_wait_s
        self._order = 0
        self._count = dict.fromkeys(State, 0)
        self.wants_budgets = False  # an unknown PDB refused an eviction, so the caller has to watch PDBs
        self.wants_replacements = False  # so the caller has to watch the pods of all nodes
        #: What moving pods wait for: new pods that are not ready. The caller sets them.
        self.new_pods: dict[str, tuple[Pod, ...]] = {State.MOVING: ()}
        #: Workloads whose last ready pods are evicted without replacements. The caller removes entries.
        self.unreplaced: list[ApplicationAccount] = []
        #: Pods that count as gone while finalizers keep their objects, with the reason. The caller removes entries.
        self.kept: list[tuple[str, str]] = []
        self._held_back = held or {}
        self.held_until = now  # the last eviction that this program, and not a PDB, has delayed
        self._had_no_room: set[tuple[str, ...]] = set()
        self._ended: dict[str, _Item] = {}
        subjects = tuple(pods)
        accounts = tuple(self._budgets.values())
        self._applications = application_accounts(subjects, accounts, replacing or Replacing(), now)
        self._looks = dict.fromkeys((a.identity.namespace for a in self._applications.values()), now)
        for pod in subjects:
            leaving = pod.deleting_since is not None and not ask_again
            application = next((a for a in self._applications.values() if a.covers(pod)), None)
            waiting = self._held_back.get(pod.uid, State.WAITING)
            item = _Item(pod, State.LEAVING if leaving else waiting, now, application)
            self._items[pod.uid] = item
            self._count[item.state] += 1
            item.tally()
            self._note_end(item)
            if item.state is State.WAITING:
                self._enqueue(item)

    def let_go(self, uid: str, now: float, *, waits: bool = True) -> None:
        """Evict a pod that was moving, held or deferred, as soon as its PDB allows it.

        Unless it `waits`, it does not wait for replacements of its workload: it has already done so.
        """
        item = self._items[uid]
        if item.state in (State.MOVING, State.HELD, State.DEFERRED):
            if not waits:
                item.application = None
            self._move(item, State.WAITING, now)
            self._enqueue(item)

    def keep(self, uid: str) -> None:
        """Do not evict a pod that was moving or deferred."""
        if self._items[uid].state in (State.MOVING, State.DEFERRED):
            self._move(self._items[uid], State.KEPT)

    def next_phase(self) -> list[Pod]:
        """Return the deferred pods, once no pod waits for its replacement. Each needs `let_go` or `keep`."""
        return [] if self._count[State.MOVING] else self.pods_in(State.DEFERRED)

    def pods_in(self, state: State) -> list[Pod]:
        """Return the latest versions of the pods that are in this state."""
        return [item.pod for item in self._items.values() if item.state is state] if self._count[state] else []

    def waited_for_replacement(self, pod: Pod) -> bool:
        """Return whether the pod had to wait for its PDB or its workload, until a new pod became ready."""
        return self._items[pod.uid].line in self._had_no_room

    def budgets_covering(self, pod: Pod) -> tuple[Budget, ...]:
        """Return the latest state of the PDBs that covered a pod when it was queued."""
        return tuple(account.budget for account in self._budgets_of(self._items[pod.uid].covers))

    def quiet(self, uid: str) -> None:
        """Record that a pod has left its Services, and is evicted soon. It does not count toward `parallel`."""
        if self._items[uid].state is State.ASKED:
            self._move(self._items[uid], State.QUIET)

    def request_sent(self, uid: str, now: float) -> None:
        """Record that a pod has an EvictionRequest. Its accounts count it as evicted, unless `answered` says no."""
        item = self._items[uid]
        if item.state in (State.ASKED, State.QUIET):
            item.why = ""
            self._move(item, State.REQUESTED if item.pod.deleting_since is None else State.LEAVING, now)

    def requested(self) -> tuple[Pod, ...]:
        """Return the pods that wait for their responders."""
        return tuple(self.pods_in(State.REQUESTED))

    def explain(self, uid: str, why: str) -> None:
        """Record what a pod with an EvictionRequest waits for."""
        self._items[uid].why = why

    def next_evictions(self, now: float) -> Iterator[Pod]:
        """Yield the pods to evict now. The caller reports each result with `answered`."""
        while self._delayed and self._delayed[0][0] <= now:
            self._enqueue(heapq.heappop(self._delayed)[2])
        for line, queue in tuple(self._queues.items()):
            while queue and self._count[State.ASKED] < self._limit:
                if queue[0].state is not State.WAITING:
                    queue.popleft()
                    continue
                if not self._has_room(line, now):
                    break
                item = queue.popleft()
                self._move(item, State.ASKED)
                item.tries += 1
                item.counted = self.budgets_covering(item.pod)
                for account in self._budgets_of(line):
                    account.unseen.add(item.pod.name)
                yield item.pod

    def namespaces_to_read(self, now: float) -> Iterator[str]:
        """Yield the namespaces whose pods have to be read now. The caller reports them with `namespace_read`."""
        for namespace, at in self._looks.items():
            if at <= now:
                self._looks[namespace] = math.inf
                yield namespace

    def namespace_read(self, namespace: str, pods: Iterable[Pod] | None, now: float) -> None:
        """Record all pods of `namespace`; None if the request failed."""
        if pods is None:
            self._looks[namespace] = now + RETRY_MAX_S
            return
        seen = tuple(pods)
        for application in self._applications.values():
            if application.identity.namespace == namespace:
                application.set_pods(seen, now)
                self.wants_replacements |= application.short

    def next_at(self, now: float) -> float | None:
        """Return the time of the next eviction or read; None if only an event can allow one."""
        times = [at for at in self._looks.values() if at < math.inf]
        if self._count[State.ASKED] < self._limit:
            times += [self._delayed[0][0]] if self._delayed else []
            for line, queue in self._queues.items():
                if queue:
                    probes = (self._account(key).probe_at for key in line)
                    times.append(max((at for at in probes if at is not None), default=now))
        return max(now, min(times)) if times else None

    @property
    def asking(self) -> bool:
        """Whether evictions are in progress."""
        return self._count[State.ASKED] + self._count[State.QUIET] > 0

    @property
    def finished(self) -> bool:
        """Whether every pod is gone, denied or kept."""
        return self._count[State.GONE] + self._count[State.DENIED] + self._count[State.KEPT] == len(self._items)

    @property
    def only_terminating(self) -> bool:
        """Whether all pods that are left have been evicted."""
        return self._count[State.GONE] + self._count[State.LEAVING] == len(self._items)

    def unanswered(self, key: str) -> None:
        """Record that a request about a pod has failed, so that nobody waits for its answer."""
        for item in self._items.values():
            if item.pod.key == key and item.state in (State.ASKED, State.QUIET):
                self._move(item, State.WAITING)

    def answered(self, uid: str, answer: EvictionAnswer, now: float) -> None:
        """Record the API server's answer to an eviction."""
        item = self._items[uid]
        if not isinstance(answer, Evicted):
            self._uncount(item)
        if item.state not in (State.ASKED, State.QUIET, State.REQUESTED):
            return
        match answer:
            case Evicted():
                self._limit = min(self._parallel, self._limit + 1)
                self._granted(item, now)
            case Gone():
                self._move(item, State.GONE, now)
            case BudgetExhausted():
                self._exhausted(item, answer, now)
            case TryLater():
                self._put_off(item, answer, now)
            case Denied():  # pragma: no branch  no other answer is left
                item.why, item.remedy = answer.why, answer.remedy
                self._move(item, State.DENIED, now)

    def pod_changed(self, change: PodChange, now: float) -> bool:
        """Record a change of a pod. Return True if a pod of this queue is gone."""
        item = self._items.get(change.pod.uid)
        if item is None or item.state is State.GONE:
            for application in self._applications.values():
                application.note(change.pod, now, gone=change.gone)
            return False
        item.pod = change.pod
        item.tally()
        self._note_end(item)
        if change.gone:
            self._uncount(item)
            self._move(item, State.GONE, now)
            return True
        if item.state in (State.REQUESTED, State.QUIET) and change.pod.deleting_since is not None:
            self._granted(item, now)
        elif item.state in (State.WAITING, State.MOVING, State.HELD, State.DEFERRED, State.KEPT):
            if change.pod.deleting_since is not None and not self._ask_again:
                self._move(item, State.LEAVING, now)
            elif item.state is State.WAITING:
                self._requeue(item)
        return False

    def budget_changed(self, budget: Budget) -> None:
        """Record a change of a PDB."""
        account = self._budgets.get(budget.key)
        if account is None or account.budget.selector != budget.selector:
            self._budgets[budget.key] = BudgetAccount(budget)
            queued = [item for queue in self._queues.values() for item in queue]
            self._queues = {}
            for item in queued:
                self._enqueue(item)
        else:
            account.update(budget)

    def expire_overdue(self, wall: float) -> None:
        """Stop waiting for ended pods that finalizers keep and, with `skip_wait_s`, for overdue pods."""
        for uid, item in tuple(self._ended.items()):
            if item.state is State.LEAVING and (why := kept(item.pod, wall)):
                del self._ended[uid]
                self.kept.append((item.pod.key, why))
                self._uncount(item)
                self._move(item, State.GONE)
        if self._skip_wait_s <= 0:
            return
        for item in self._items.values():
            pod = item.pod
            if item.state is State.LEAVING and pod.deleting_since is not None:
                overdue = wall - pod.deleting_since - pod.deletion_grace_s
                if int(overdue) > self._skip_wait_s:
                    self._uncount(item)
                    self._move(item, State.GONE)

    def progress(self) -> Progress:
        """Return the progress."""
        leaving = [i.pod for i in self._items.values() if i.state is State.LEAVING]
        ends = [p.deleting_since + p.deletion_grace_s for p in leaving if p.deleting_since is not None]
        return Progress(
            total=len(self._items),
            gone=self._count[State.GONE],
            leaving=tuple(p.key for p in leaving),
            leaving_until=max(ends, default=None),
            waiting=self._waiting(),
            denied=tuple((i.pod.key, i.why, i.remedy) for i in self._items.values() if i.state is State.DENIED),
        )

    def budget(self, key: str) -> Budget | None:
        """Return the latest state of a PDB."""
        account = self._budgets.get(key)
        return account.budget if account else None

    def granted_at(self, key: str) -> float:
        """Return when a PDB last allowed an eviction; minus infinity if never."""
        account = self._budgets.get(key)
        return account.granted_at if account else -math.inf

    def _waiting(self) -> tuple[Waiting, ...]:
        groups: dict[tuple[str, str], list[_Item]] = defaultdict(list)
        texts: dict[str, str] = {}
        for item in self._items.values():
            if item.state in (*_MOVES, State.MOVING, State.WAITING, State.ASKED, State.REQUESTED):
                groups[self._reason(item, texts)].append(item)
        return tuple(
            Waiting(
                why,
                key if key in self._budgets else "",
                tuple(i.pod.key for i in items),
                min(i.since for i in items),
                self._applications[key].unready if key in self._applications else self.new_pods.get(key, ()),
                key if key in self._applications or key in self.new_pods else "",
                next((i.remedy for i in items if i.remedy), ""),
                self._applications[key].ends_at if key in self._applications else math.inf,
            )
            for (why, key), items in groups.items()
        )

    def _reason(self, item: _Item, texts: dict[str, str]) -> tuple[str, str]:
        """Return what a pod waits for, and the key of the account. `texts` caches the text of each account."""
        if item.state is State.MOVING:
            if State.MOVING not in texts:
                moving = {deployment_of(i.pod) for i in self._items.values() if i.state is State.MOVING}
                texts[State.MOVING] = waiting_for_new_pod(sorted(moving), "the old one")
            return texts[State.MOVING], item.state
        if item.state in _MOVES:
            return _MOVES[item.state], item.state
        for key in self._line(item):
            account = self._account(key)
            if item.state is State.WAITING and not account.room():
                if key not in texts:
                    budget = self.budget(key)
                    texts[key] = account.why + (self._cut_short(budget) if budget else "")
                return texts[key], key
        if item.why:
            return item.why, ""
        return (TURN if item.state is State.WAITING else RESPONSE), ""

    def _cut_short(self, budget: Budget) -> str:
        """Explain pods that a PDB counts as gone though nobody deletes them; "" without such pods."""
        # Source: eviction.go: the server subtracts a pod from its PDB, then deletes the pod. A client that dies in
        # between ends the request. The disruption controller adds the pod again after `DeletionTimeout`, 2 minutes.
        waiting = (i.pod for i in self._items.values() if i.state is State.WAITING and i.pod.deleting_since is None)
        count = sum(pod.namespace == budget.namespace and pod.name in budget.disrupted for pod in waiting)
        if not count:
            return ""
        evictions = "1 interrupted eviction" if count == 1 else f"{count} interrupted evictions"
        return f"; it still counts {evictions}, which Kubernetes corrects within 2 minutes"

    def _account(self, key: str) -> BudgetAccount | ApplicationAccount:
        return self._budgets.get(key) or self._applications[key]

    def _budgets_of(self, keys: Iterable[str]) -> Iterator[BudgetAccount]:
        return (self._budgets[key] for key in keys if key in self._budgets)

    def _enqueue(self, item: _Item) -> None:
        pod = replace(item.pod, labels=original_labels(item.pod)) if item.pod.move else item.pod
        item.covers = tuple(key for key, account in self._budgets.items() if account.budget.covers(pod))
        item.covers += (item.application.key,) if item.application else ()
        item.line = self._line(item)
        self._queues.setdefault(item.line, deque()).append(item)

    def _requeue(self, item: _Item) -> None:
        """Move an item to the right queue after a change. Delayed items are queued when their time comes."""
        queue = self._queues.get(item.line, deque())
        if self._line(item) != item.line and item in queue:
            queue.remove(item)
            self._enqueue(item)

    def _note_end(self, item: _Item) -> None:
        if item.pod.kept_s(0.0) is not None:
            self._ended[item.pod.uid] = item

    def _move(self, item: _Item, state: State, now: float | None = None) -> None:
        self._count[item.state] -= 1
        self._count[state] += 1
        item.state = state
        item.tally()
        if now is not None:
            item.since = now

    def _line(self, item: _Item) -> tuple[str, ...]:
        """Return the accounts that have to allow the eviction; none if the API server ignores PDBs for this pod."""
        # Source: `eviction.go`: pending, finished and terminating pods bypass PDBs; pods that are not ready go when the
        # PDB is met, whatever it allows.
        pod = item.pod
        return item.covers if pod.ready and not pod.finished and pod.deleting_since is None else ()

    def _has_room(self, line: tuple[str, ...], now: float) -> bool:
        shut = [account for key in line if not (account := self._account(key)).room()]
        if max((account.tried_at(now) for account in shut), default=now) > now:
            self.wants_replacements |= any(isinstance(a, ApplicationAccount) and a.short for a in shut)
            if any(isinstance(a, BudgetAccount) or a.short for a in shut):  # otherwise its namespace is being read
                self._had_no_room.add(line)
            return False
        for account in shut:
            account.tried(now)
            if isinstance(account, ApplicationAccount):
                self.unreplaced.append(account)
        return True

    def _uncount(self, item: _Item) -> None:
        for account in self._budgets_of(item.covers):
            account.uncount(item.pod.name)

    def _granted(self, item: _Item, now: float) -> None:
        # A PDB never lists a pod without its labels as disrupted. It has counted again if it has changed.
        if item.state is State.QUIET and item.counted != self.budgets_covering(item.pod):
            self._uncount(item)
        for account in self._budgets_of(item.covers):
            account.granted_at = now
        if item.application or item.pod.uid in self._held_back:
            self.held_until = now
        self._move(item, State.LEAVING, now)

    def _exhausted(self, item: _Item, answer: BudgetExhausted, now: float) -> None:
        item.overlapping_since = None
        key = f"{item.pod.namespace}/{answer.budget}"
        account = self._budgets.get(key)
        if account is None:
            self.wants_budgets = True
        else:
            account.shut = True
            account.probe_at = now + (answer.retry_after_s or PROBE_S)
        if answer.retry_after_s is None and key in self._line(item):
            self._move(item, State.WAITING)
            self._enqueue(item)
        else:
            if not item.pod.ready:
                item.remedy = f"PDB {key}: {ALLOW_UNHEALTHY}"
            self._delay(item, answer.message, answer.retry_after_s, now)

    def _put_off(self, item: _Item, answer: TryLater, now: float) -> None:
        why = answer.why
        if answer.overloaded:
            self._limit = max(1, self._limit // 2)
        if answer.overlapping:  # several PDBs cover the pod: retry for a while, in case somebody replaces a PDB
            if item.overlapping_since is None:
                item.overlapping_since = now
            names = ", ".join(account.budget.name for account in self._budgets_of(item.covers))
            why = f"matched by several PDBs ({names}), so the API server refuses to evict it" if names else why
            if now - item.overlapping_since > OVERLAP_S:
                item.why, item.remedy = why, ONE_BUDGET
                self._move(item, State.DENIED, now)
                return
        self._delay(item, why, answer.retry_after_s, now)

    def _delay(self, item: _Item, why: str, retry_after_s: float | None, now: float) -> None:
        item.why = why
        self._move(item, State.WAITING)
        pause = retry_after_s if retry_after_s is not None else min(RETRY_MAX_S, RETRY_FIRST_S * 2 ** (item.tries - 1))
        self._order += 1
        heapq.heappush(self._delayed, (now + pause, self._order, item))
