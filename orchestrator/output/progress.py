"""Track where a run is from its events, and describe that in words. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from orchestrator.engine.event_log import gist
from orchestrator.engine.events import Event
from orchestrator.engine.plan import display_title
from orchestrator.engine.positions import Estimate

API_DOWN = "API down, as expected"
#: The API counts as down for this long after a failed request. Retries are at most 5 s apart.
OUTAGE_S = 8.0
#: A step that takes this much longer than expected, and half as long again, makes the time left unknown.
OVERDUE_S = 60.0
#: For how many steps downtime is expected, once a step has announced that it restarts the API server.
_THIS_STEP_AND_NEXT = 2
#: Time alone never completes a step's part of the bar.
_MAX_ESTIMATED_SHARE = 0.9
_DRAIN = "node.drain"

STEP_ENDS = frozenset({"step.finished", "step.skipped", "step.failed"})
_WAITS = frozenset({"step.waiting", "gate.waiting", "etcd.waiting"})
_ACTIVITIES = frozenset({"step.progress", "kubeadm.said"})
_LOCK_TROUBLE = frozenset({"lease.renewal_failed", "lease.in_doubt"})

#: The first word of a plan's title -> how a headline begins.
_ONGOING = {
    "add": "Adding", "back": "Backing", "cordon": "Cordoning", "defragment": "Defragmenting", "delete": "Deleting",
    "drain": "Draining", "fence": "Fencing", "finish": "Finishing", "os-upgrade": "Updating the OS of",
    "reboot": "Rebooting", "rebuild": "Rebuilding", "recover": "Recovering", "remove": "Removing",
    "renew": "Renewing", "replace": "Replacing", "restore": "Restoring", "roll": "Rolling", "run": "Running",
    "start": "Starting", "stop": "Stopping", "uncordon": "Uncordoning", "undo": "Undoing",
    "upgrade": "Upgrading",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class RunningStep:
    """The step that is running on one node."""

    action: str
    id: str
    since: float
    node_number: int = 0  # its position among the nodes that the run takes out of service; 0 if it has none
    doing: str = ""  # shown instead of the step's label
    needed: str = ""  # what the step is to do
    why: str = ""  # what the step is waiting for
    why_since: float = 0.0
    times_out_at: float | None = None  # when that wait fails, if this is known
    estimate: Estimate = field(default_factory=Estimate)
    drain: Mapping[str, Any] | None = None  # the fields of the latest `drain.progress`
    drain_at: float = 0.0  # when that event arrived
    pods_left_at_first: int = 0  # in the first such event
    #: PDB -> the most pods that have waited for it. A slow PDB sets the pace, however fast the other pods go.
    pods_behind: Mapping[str, int] = field(default_factory=dict)
    progressed_at: float = 0.0  # when the number of pods last changed

    def with_drain(self, fields: Mapping[str, Any], now: float) -> RunningStep:
        """Return the step after the event `drain.progress`."""
        step = self
        if self.drain is None or self.drain["total"] != fields["total"]:  # the first event, or a new group of pods
            step = replace(self, pods_left_at_first=fields["left"], pods_behind={})
        elif self.drain["left"] != fields["left"]:
            step = replace(self, progressed_at=now)
        pods_behind = dict(step.pods_behind)
        for wait in fields["waiting"]:
            if pdb := wait["budget"]:
                pods_behind[pdb] = max(wait["count"], pods_behind.get(pdb, 0))
        return replace(step, drain=fields, drain_at=now, pods_behind=pods_behind)

    def share_done(self, now: float) -> float:
        """Return how much of the step is done: for a drain by its pods, and otherwise by its estimated time."""
        if self.action == _DRAIN:
            return 1 - self.drain["left"] / self.drain["total"] if self.drain and self.drain["total"] else 0.0
        return min(_MAX_ESTIMATED_SHARE, (now - self.since) / self.estimate.step_s) if self.estimate.step_s else 0.0

    def time_left_s(self, now: float) -> float | None:
        """Return how long the step should still take; None if it has long missed its estimate."""
        expected_s = self.estimate.step_s
        if self.drain and (gone := self.pods_left_at_first - self.drain["left"]) > 0:
            expected_s = (self.progressed_at - self.since) * self.pods_left_at_first / gone
        for wait in self.drain["waiting"] if self.drain else ():
            if (released := self.pods_behind.get(wait["budget"], 0) - wait["count"]) > 0:
                pdb_left_s = wait["count"] * wait["for_s"] / (released + 0.5)  # the current round is half over
                expected_s = max(expected_s, self.drain_at - self.since + pdb_left_s)
        left_s = expected_s - (now - self.since)
        is_stalled = self.drain is not None and now - max(self.since, self.progressed_at) > OVERDUE_S
        return None if is_stalled or -left_s > max(OVERDUE_S, expected_s / 2) else max(0.0, left_s)


@dataclass(frozen=True, slots=True)
class RunProgress:
    """Where a run is. Immutable, so the thread that draws the screen needs no lock."""

    title: str = ""
    cluster: str = ""
    since: float = 0.0
    steps: Mapping[str, int] = field(default_factory=dict)  # node -> the number of its steps
    left: Mapping[str, int] = field(default_factory=dict)  # node -> the number of its unfinished steps
    running: Mapping[str, RunningStep] = field(default_factory=dict)
    shares: Mapping[str, float] = field(default_factory=dict)  # node -> how much of its work was done at its last step
    failed: frozenset[str] = frozenset()  # the nodes on which a step has failed
    latest_node: str = ""  # where a step has started last
    rest_s: float = 0.0  # the estimate for what follows the step that has ended last
    node_count: int = 0  # the nodes that the run takes out of service
    node_number: int = 1  # which of them it has reached
    stops_api: bool = False  # API downtime is expected throughout the run
    #: Node -> for how many more of its steps API downtime is expected.
    restarting_api: Mapping[str, int] = field(default_factory=dict)
    outage_at: float | None = None  # when a request last failed during expected downtime
    lock_failing: bool = False  # the cluster's lock cannot be renewed. That is reported only once for each outage

    def after(self, event: Event, now: float) -> RunProgress:
        """Return the progress after an event."""
        fields = event.fields
        node = str(fields.get("node", ""))
        if event.name == "run.started":
            return _started(fields, now)
        if self.is_expected_outage(event):
            return replace(self, outage_at=now, lock_failing=self.lock_failing or event.name == "lease.renewal_failed")
        if event.name == "lease.recovered":
            return replace(self, outage_at=None, lock_failing=False)
        if event.name == "step.started":
            return self._with_started(node, fields, now)
        if event.name in STEP_ENDS:
            return self._with_ended(node, failed=event.name == "step.failed")
        return self._with_update(node, event, now) if node in self.running else self

    def _with_update(self, node: str, event: Event, now: float) -> RunProgress:
        step = self.running[node]
        fields = event.fields
        restarting = self.restarting_api
        if event.name in _WAITS:
            why = str(fields.get("why", ""))
            since = step.why_since if gist(why) == gist(step.why) else now
            times_out_at = None if fields.get("left_s") is None else now + fields["left_s"]
            step = replace(step, why=why, why_since=since, times_out_at=times_out_at)
        elif event.name == "drain.progress":
            step = step.with_drain(fields, now)
        elif event.name in _ACTIVITIES:
            step = replace(step, doing=str(fields.get("doing", step.doing)), why="")
            if fields.get("api_down"):  # the API server may still be starting during the next step
                restarting = {**restarting, node: _THIS_STEP_AND_NEXT}
        return replace(self, running={**self.running, node: step}, restarting_api=restarting)

    def _with_started(self, node: str, fields: Mapping[str, Any], now: float) -> RunProgress:
        step = RunningStep(
            action=fields["action"],
            id=fields.get("step", ""),
            needed=fields.get("why", ""),
            estimate=Estimate(**fields.get("estimate", {})),
            since=now,
            node_number=fields.get("node_number", 0),
        )
        running = {**self.running, node: step}
        number = max(each.node_number for each in running.values()) or self.node_number
        return replace(self, running=running, node_number=number, latest_node=node)

    def _with_ended(self, node: str, *, failed: bool) -> RunProgress:
        left = dict(self.left)
        if left.get(node) and not failed:
            left[node] -= 1
        restarting = {name: steps - 1 if name == node else steps for name, steps in self.restarting_api.items()}
        ended = self.running.get(node)
        shares = {**self.shares, node: ended.estimate.node_to} if ended and not failed else self.shares
        return replace(
            self,
            left=left,
            shares=shares,
            failed=self.failed | {node} if failed else self.failed,
            rest_s=ended.estimate.rest_s if ended else self.rest_s,
            running={name: step for name, step in self.running.items() if name != node},
            restarting_api={name: steps for name, steps in restarting.items() if steps},
        )

    def share_done(self, node: str, now: float) -> float:
        """Return how much of a node's work is done, from 0 to 1."""
        if step := self.running.get(node):
            return step.estimate.node_from + step.share_done(now) * (step.estimate.node_to - step.estimate.node_from)
        return self.shares.get(node, 0.0) if self.left.get(node) else 1.0

    def time_left_s(self, now: float) -> float | None:
        """Return how long the run should still take; None if that is unknown."""
        times = []
        for step in self.running.values():
            step_s = step.time_left_s(now)
            if step_s is None:
                return None
            times.append(step_s + step.estimate.rest_s)
        return max(times, default=self.rest_s)

    def is_expected_outage(self, event: Event) -> bool:
        """Return whether the event only reports that the API is down while the run itself restarts it."""
        if not self.stops_api and not self.restarting_api:
            return False
        # In an activity, `api_down` announces downtime. In any other event, it reports a request that failed.
        failed_request = event.name not in _ACTIVITIES and bool(event.fields.get("api_down"))
        return failed_request or event.name in _LOCK_TROUBLE

    def shows_outage(self, node: str, now: float) -> bool:
        """Return whether the node's row says that the API is down."""
        failed_recently = self.outage_at is not None and now - self.outage_at <= OUTAGE_S
        return (failed_recently or self.lock_failing) and (self.stops_api or node in self.restarting_api)

    def activity(self) -> str:
        """Describe the run, such as `Upgrading prod to v1.34.3` or `Draining node-1 in prod`."""
        title = display_title(self.title)
        verb, _, rest = title.partition(" ")
        ongoing = _ONGOING.get(verb, verb.capitalize())
        lacks_object = not rest or rest.startswith("to ")  # as in `upgrade to v1.34.3`
        if verb in _ONGOING and lacks_object:
            return " ".join(filter(None, [ongoing, self.cluster, rest]))
        in_cluster = f"in {self.cluster}" if self.cluster and self.cluster not in rest.split() else ""
        return " ".join(filter(None, [ongoing, rest, in_cluster]))

    def stage(self) -> str:
        """Return how far the whole run is, such as `node 1 of 3`; "" if the only row says it all."""
        if self.node_count > 1:
            return f"node {self.node_number} of {self.node_count}"
        if len(self.steps) < 2:
            return ""
        total = sum(self.steps.values())
        return f"{total - sum(self.left.values())} of {total} steps done"


def _started(fields: Mapping[str, Any], now: float) -> RunProgress:
    steps = fields.get("steps", {})
    return RunProgress(
        title=fields.get("title", ""),
        cluster=fields.get("cluster", ""),
        since=now,
        steps={node: number["all"] for node, number in steps.items()},
        left={node: number["left"] for node, number in steps.items()},
        node_count=fields.get("node_count", 0),
        stops_api=fields.get("stops_api", False),
    )


def position(fields: Mapping[str, Any]) -> str:
    """Return a step's position among the steps of its node, such as `step 6/14`; "" if it is the only one."""
    total = fields.get("step_count", 0)
    return f"step {fields['step_number']}/{total}" if total > 1 else ""
