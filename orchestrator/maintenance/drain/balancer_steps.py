"""Steps that take a node out of external load balancers, and put it back.

They set and remove the node label `EXCLUDE_FROM_BALANCERS`. A node's `exclusion` records which run set it, and when.
It identifies the run by the name of its plan, which every step inherits as `params.plan`.

Source: Kubernetes, "Well-Known Labels": service controllers and MetalLB follow the label. Since 1.19 they ignore a
cordon (kubernetes#90823). No API reports when a balancer has noticed, so these steps wait for a fixed time.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from typing import Any

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext, Tools
from orchestrator.engine.plan import Decision, Done, History, Needed, Plan, Step, StepFacts, StepParams, recorded
from orchestrator.errors import ApiNotFound
from orchestrator.kube.model import EXCLUDE_FROM_BALANCERS, BalancerExclusion, LoadBalancer, Node
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages.text import elapsed


def why_still_needed(node: str, nodes: Iterable[Node], balancers: Iterable[LoadBalancer], *, drained: bool) -> str:
    """Return why excluding the node would leave a load balancer without a backend; "" if it would not."""
    backends = {each.name for each in nodes if each.ready and EXCLUDE_FROM_BALANCERS not in each.labels}
    other_backends = backends - {node}
    if not other_backends:
        return "it is the last node that serves"
    for balancer in balancers:
        if not balancer.local:  # without `externalTrafficPolicy: Local`, any other node can serve
            continue
        endpoint_nodes = balancer.endpoint_nodes
        if endpoint_nodes is None:
            if drained:  # no endpoint is left on this node, so the unknown ones do not matter
                continue
            return f"it may be the last node that serves {balancer.service}, whose endpoints cannot be read"
        is_only_backend = node in endpoint_nodes and other_backends.isdisjoint(endpoint_nodes)
        if is_only_backend:
            return f"it is the last node that serves {balancer.service}"
    return ""


class LeaveBalancers(Converge):
    """Label the node, and wait until balancers have noticed.

    A plan has this step before the drain and again after it. The first one only waits if balancers send requests
    straight to pods of this node (`externalTrafficPolicy: Local`). Otherwise the drain counts toward the delay.
    """

    name = "balancer.leave"
    label = "remove from load balancers"

    class Params(StepParams, frozen=True):
        """The delay. `plan` marks the label as this run's."""

        delay_s: float
        drained: bool = False  # this is the step after the drain

    class Facts(StepFacts, frozen=True, kw_only=True):
        labeled: bool = False
        #: How long ago this run set the label; None if it did not.
        labeled_for_s: float | None = msgspec.field(default=None, name="since_s")
        why_must_stay: str = msgspec.field(default="", name="needed_because")
        #: Balancers send requests straight to pods on the node.
        has_local_endpoints: bool = msgspec.field(default=False, name="local")

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._one_at_a_time = threading.Lock()  # or parallel lanes could label the last two nodes

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        nodes = reader.nodes()
        balancers = reader.load_balancers()
        node = next((each for each in nodes if each.name == step.node), None) or reader.node(step.node)
        own = _own_exclusion(node, step)
        return self.Facts(
            labeled=EXCLUDE_FROM_BALANCERS in node.labels,
            labeled_for_s=max(0.0, self.clock.wall() - own.at) if own else None,
            why_must_stay=why_still_needed(step.node, nodes, balancers, drained=step.params.drained),
            has_local_endpoints=any(step.node in (each.endpoint_nodes or ()) for each in balancers),
        )

    def probe_for_preview(self, reader: ClusterReader, step: Step[Params], plan: Plan) -> Facts:
        """Read only the node: which others serve will have changed by the time of this step."""
        return self.Facts(labeled=EXCLUDE_FROM_BALANCERS in reader.node(step.node).labels)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if not facts.labeled:
            if facts.why_must_stay:
                return Done(f"not removed: {facts.why_must_stay}")
            return Needed("set the label, unless it is the last node that serves", again=True)
        if facts.labeled_for_s is None:
            return Done("already excluded, not by this run")
        if _remaining_delay_s(facts, step) > 0:
            return Needed(_waiting_text(step), again=True)
        return Done("excluded")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        with self._one_at_a_time:
            facts = self.probe(writer, step)  # another lane may have labeled its node in the meantime
            if not facts.labeled and not facts.why_must_stay:
                run.guard()
                exclusion = BalancerExclusion(step.params.plan, self.clock.wall())
                writer.exclude_from_balancers(writer.node(step.node), exclusion)
                facts = self.Facts(labeled=True, labeled_for_s=0.0, has_local_endpoints=facts.has_local_endpoints)
        _pause(run, _remaining_delay_s(facts, step), _waiting_text(step))


class RejoinBalancers(Converge):
    """Remove the label if the run named in `params.plan` set it.

    Then wait, so that the next node does not leave before this one receives traffic again.
    """

    name = "balancer.rejoin"
    label = "return to load balancers"
    quick = True

    class Params(StepParams, frozen=True):
        """The delay; 0 if no other node follows."""

        delay_s: float

    class Facts(StepFacts, frozen=True, kw_only=True):
        excluded: bool = False  # by that run
        at: float = 0.0  # the time of the probe, by the wall clock

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            excluded = _own_exclusion(reader.node(step.node), step) is not None
        except ApiNotFound:  # the run has removed the node
            excluded = False
        return self.Facts(excluded=excluded, at=self.clock.wall())

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        # A preview cannot see the label, which `LeaveBalancers` has yet to set. Expect it if this step has a delay:
        # only rolling maintenance plans one, and it always excludes the node first.
        will_be_excluded = not history.has_started and step.params.delay_s > 0
        if facts.excluded or will_be_excluded:
            return Needed("remove the label that the run set")

        before_apply = recorded(history, step.id, self.Facts)
        if before_apply is None or not before_apply.excluded:
            return Done("not excluded by the run")
        delay_ends_at = before_apply.at + step.params.delay_s
        if facts.at < delay_ends_at:
            return Needed(_waiting_text(step))
        return Done("no longer excluded")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.excluded:
            run.guard()
            writer.exclude_from_balancers(writer.node(step.node), None)  # None removes the label
        _pause(run, step.params.delay_s, _waiting_text(step))


def _own_exclusion(node: Node, step: Step[Any]) -> BalancerExclusion | None:
    return node.exclusion if node.exclusion and node.exclusion.run == step.params.plan else None


def _remaining_delay_s(facts: LeaveBalancers.Facts, step: Step[LeaveBalancers.Params]) -> float:
    waits_in_this_step = step.params.drained or facts.has_local_endpoints
    if facts.labeled_for_s is None or not waits_in_this_step:
        return 0.0
    return step.params.delay_s - facts.labeled_for_s


def _waiting_text(step: Step[Any]) -> str:
    return f"giving load balancers {elapsed(step.params.delay_s)} to notice"


def _pause(run: StepContext, seconds: float, why: str) -> None:
    """Sleep, and show `why` as the run's progress meanwhile."""
    end = run.clock.now() + seconds
    poll_until_resolved(run, lambda: why if run.clock.now() < end else "", seconds)
