"""A cluster in memory: nodes, pods with controllers and kubelets, PDBs, watches. On a fake clock.

It behaves like a real API server with its controllers and kubelets, including their delays, and `tests/contract` checks
that. `reader` returns a KubeReader, and `writer` a KubeWriter.
"""

import heapq
import json
import threading
from collections import deque
from dataclasses import dataclass, replace

from orchestrator.engine.host import Completed
from orchestrator.errors import ApiConflict, ApiForbidden, ApiNotFound, ApiUnreachable, Refused
from orchestrator.kube.admission import NewPod, Refusal, RefusedBy, read_refusal
from orchestrator.kube.model import (
    EXCLUDE_FROM_BALANCERS,
    Budget,
    Claim,
    Deployment,
    Node,
    OwnerRef,
    PersistentVolume,
    Pod,
    PodChange,
    PodList,
    PolicySelector,
    Service,
    Taint,
    WebAnswer,
    Workload,
)
from orchestrator.kube.openapi import OpenApiDocument
from orchestrator.kube.protocols import BudgetExhausted, Evicted, Gone, TryLater
from orchestrator.kube.recent import RecentReads
from orchestrator.kube.selectors import Selector, parse_selector
from tests.fakes.crash import Life
from tests.fakes.eviction_requests import FakeRequests

#: The taint of cordoned nodes.
CORDON = Taint("node.kubernetes.io/unschedulable", "", "NoSchedule")
#: The delay between a change and a controller's reaction.
REACTION_S = 0.05
#: The hash in the names and labels of what belongs to a Deployment.
HASH = "5d9c"
#: Until the pods of a node that is out of service are deleted, and from then until its volumes are detached.
GIVEN_UP_S = 10.0
FIXED_LABELS = "ValidatingAdmissionPolicy 'labels' denied request: labels are immutable"


@dataclass
class _Controller:
    """A controller and its pod template."""

    owner: OwnerRef
    namespace: str
    replicas: int
    pod: dict
    ready_after_s: float
    made: int = 0
    node: str = ""  # the node that its template names
    deployment: OwnerRef | None = None
    on_delete: bool = False  # its update strategy is OnDelete
    revision: str = ""  # change it to deploy another template
    claim_template: str = ""  # each pod has its own PVC, whose name begins with this
    needs: str = ""  # the key of a pod without which its new pods crash


@dataclass
class _Rule:
    """A PDB's spec."""

    selector: Selector
    min_available: int | None
    max_unavailable: int | None
    processed: bool = True
    always_allow_unhealthy: bool = False
    owner: OwnerRef | None = None

    def __str__(self):
        if self.min_available is not None:
            return f"minAvailable: {self.min_available}"
        return f"maxUnavailable: {self.max_unavailable}"


@dataclass
class _Kubelet:
    """How a pod stops: after this many seconds, at most its grace period (None: all of it); `stuck`: never."""

    stops_after_s: float | None = 1.0
    stuck: bool = False


class FakeCluster:
    """The cluster. Its methods are the actions of administrators, controllers and kubelets.

    Attributes:
        answers: Pod key -> responses to its next removals, instead of the server's own.
        down: While true, no request gets a response.
        forbidden: Names of the reader's methods that its user has no permission for.
        warnings: UID of an object -> its newest event, where that is a warning.
        pod_refusals: Namespace -> why admission rejects new pods there.
        rollouts: The workloads that were restarted, as `NAMESPACE/KIND/NAME`.
    """

    def __init__(self, clock):
        self.clock = clock
        self.lock = threading.RLock()
        self.answers = {}
        self.down = False
        self.forbidden = set()
        self.nodes = {}
        self.pods = {}
        self.budgets = {}
        self.log = []
        self.warnings = {}
        self.pod_refusals = {}
        self.rollouts = []
        self._rules = {}
        self.deployments = {}
        self.services = []
        self.policies = []
        self.policy_engines = []
        self.fixed_keys = set()  # labels that a policy makes immutable
        self.fixed_labels = set()  # namespaces in which a policy refuses changes of labels
        self.volumes = []
        self.deleted_claims = set()  # the PVCs that are Terminating, as `namespace/name`
        self.last_replicas = {}
        self.webhooks = []
        self.webhook_services = set()
        self.namespaces = {}
        self.autoscaled = False
        self.balancers = []  # the Services of type LoadBalancer
        self.deschedulers = []
        self.start_failure = lambda pod: ""  # why the containers of a new pod do not start
        self.operators = []  # functions that run whenever the controllers do
        self.custom = {}  # resource type -> a function that returns its objects
        self.node_annotations = {}  # node -> those that only its manifest shows
        self.pages = {}  # URL, or NAMESPACE/SERVICE/PATH -> a function that returns its JSON
        self.commands = {}  # the command of a health check -> a function that returns its exit code and output
        self.lifecycle = FakeRequests(self)
        self._endpoints = None
        self._uncounted = set()  # PDBs whose pods have changed without the controller noticing
        self._controllers = {}
        self._kubelets = {}
        self._agenda = []
        self._order = 0
        self._version = 1000
        self._happening = None

    # ---- clients --- --------------------------------------------------------------------------------------------

    def reader(self):
        return FakeView(self)

    def writer(self, life=None):
        return FakeHands(self, life or Life())

    # ---- time ---------------------------------------------------------------------------------------------------

    def wall(self):
        return self.clock.wall() if self._happening is None else self._happening

    def next_at(self):
        """The wall-clock time of the next thing that happens by itself, or None."""
        with self.lock:
            return self._agenda[0][0] if self._agenda else None

    def after(self, seconds, change):
        """Schedule `change` after this many seconds."""
        with self.lock:
            self._order += 1
            heapq.heappush(self._agenda, (self.wall() + seconds, self._order, change))

    def catch_up(self):
        """Apply everything that is due, each at its own time."""
        with self.lock:
            while self._happening is None and self._agenda and self._agenda[0][0] <= self.clock.wall():
                self._happening, _, change = heapq.heappop(self._agenda)
                try:
                    change()
                finally:
                    self._happening = None

    def pass_time(self, seconds):
        """Let time pass without outside changes."""
        self.clock.pass_to(self.clock.now() + seconds)
        self.catch_up()

    def pass_days(self, days):
        """Like `pass_time`, for longer than any command may wait."""
        self.clock.skip(days * 86400.0)
        self.catch_up()

    # ---- what administrators do ---------------------------------------------------------------------------------

    def add_node(self, name, **facts):
        known = {"unschedulable": False, "ready": True, "created": self.wall()} | facts
        self._put_node(Node(name, f"uid-{self._version}-{name}", "", **known))
        return self.nodes[name]

    def change_node(self, name, **facts):
        """Change it as another client would."""
        self._put_node(replace(self.nodes[name], **facts))

    def remove_node(self, name):
        del self.nodes[name]

    def add_pod(self, namespace, name, node, *, stops_after_s=1.0, stuck=False, **facts):
        """Add a pod. By default it has no controller, and is running and ready."""
        with self.lock:
            uid = f"uid-{self._version}-{name}"
            known = {"phase": "Running", "ready": True, "ready_since": self.wall(), "created": self.wall()} | facts
            self._kubelets[uid] = _Kubelet(stops_after_s, stuck)
            self._put_pod(Pod(namespace, name, uid, node, **known))
            return self.pods[f"{namespace}/{name}"]

    def change_pod(self, key, **facts):
        with self.lock:
            self._put_pod(replace(self.pods[key], **facts))

    def remove_pod(self, key):
        """Remove a pod immediately."""
        with self.lock:
            pod = self.pods.pop(key)
            self._record(PodChange(pod, gone=True))
            self._react()

    def add_controller(self, kind, namespace, name, replicas, *, on=(), ready_after_s=2.0, labels=None, **pod):
        """A ReplicaSet, StatefulSet or DaemonSet, with ready pods placed round-robin on the nodes `on`."""
        owner = OwnerRef(kind, name, "apps/v1", f"uid-{kind}-{name}")
        needs, claim_template = pod.pop("needs", ""), pod.pop("claim_template", "")
        template = {"labels": {"app": name} if labels is None else labels, **pod}
        controller = _Controller(
            owner, namespace, replicas, template, ready_after_s, needs=needs, claim_template=claim_template
        )
        controller.node = on[0] if pod.get("pinned") else ""
        with self.lock:
            self._controllers[kind, namespace, name] = controller
            places = on or tuple(self.nodes) if kind == "DaemonSet" else on
            for i in range(len(places) if kind == "DaemonSet" else replicas):
                self._make(controller, self._name(controller), places[i % len(places)], ready=True)
        return controller

    def add_deployment(
        self, namespace, name, replicas, *, strategy="RollingUpdate", max_surge=1, min_ready_s=0.0, **of
    ):
        """Add a Deployment with its ReplicaSet. `of` is passed to `add_controller`."""
        facts = {"strategy": strategy, "max_surge": max_surge, "min_ready_s": min_ready_s}
        facts["max_unavailable"] = of.pop("max_unavailable", 0)
        self.deployments[namespace, name] = Deployment(namespace, name, replicas, replicas, **facts)
        labels = {"app": name, "pod-template-hash": HASH, **of.pop("labels", {})}
        controller = self.add_controller("ReplicaSet", namespace, f"{name}-{HASH}", replicas, labels=labels, **of)
        controller.deployment = OwnerRef("Deployment", name, "apps/v1", f"uid-Deployment-{name}")
        return controller

    def controller_of(self, namespace, kind, name):
        """Return the controller of a workload's pods."""
        key = ("ReplicaSet", namespace, f"{name}-{HASH}") if kind == "Deployment" else (kind, namespace, name)
        return self._controllers[key]

    def restart_workload(self, namespace, kind, name):
        """As `kubectl rollout restart`, except that the new pods are ready at once."""
        controller = self.controller_of(namespace, kind, name)
        if why := self.pod_refusals.get(namespace):
            self.warnings[controller.owner.uid] = f"Error creating: {why}"
            return
        self.rollouts.append(f"{namespace}/{kind}/{name}")
        for pod in self.controlled(controller):
            self.remove_pod(pod.key)
            self._make(controller, self._name(controller), pod.node, ready=True)

    def scale(self, namespace, name, replicas):
        """Scale a Deployment, as an autoscaler does."""
        self.deployments[namespace, name] = replace(self.deployments[namespace, name], replicas=replicas)
        self._controllers["ReplicaSet", namespace, f"{name}-{HASH}"].replicas = replicas
        self._react()

    def remove_deployment(self, namespace, name):
        """Also deletes its ReplicaSet, and all pods that the ReplicaSet owns, controlled or not."""
        del self.deployments[namespace, name]
        controller = self._controllers.pop(("ReplicaSet", namespace, f"{name}-{HASH}"))
        left = [p for p in self.pods.values() if p.move_record and p.move_record.replica_set == controller.owner.name]
        for pod in (*self.controlled(controller), *left):
            self.remove_pod(pod.key)

    def add_service(self, namespace, *, local=False, headless=False, name="", target_ports=(), **selector):
        service = Service(selector, local, headless, namespace, name, target_ports=target_ports)
        self.services.append((namespace, service))

    def add_policy(self, namespace, labels, *allowed):
        """A NetworkPolicy for the pods with these labels, to which pods with the others may connect."""
        self.policies += [
            PolicySelector(f"{namespace}/policy", namespace, Selector(each)) for each in (labels, *allowed)
        ]

    def add_shared_claim(self, namespace, name):
        """Several nodes can mount it."""
        self.volumes.append(PersistentVolume(f"pv-{name}", f"{namespace}/{name}", shared=True))

    def remove_controller(self, kind, namespace, name):
        """Its pods stay, as orphans."""
        del self._controllers[kind, namespace, name]

    def add_budget(
        self, namespace, name, *, min_available=None, max_unavailable=None, processed=True, always=False, **labels
    ):
        """A PDB, which its controller has counted already unless `processed` is false."""
        selector = Selector(labels)
        self._rules[f"{namespace}/{name}"] = _Rule(selector, min_available, max_unavailable, processed, always)
        with self.lock:
            self._count()

    def change_budget(self, key, **spec):
        for name, value in spec.items():
            setattr(self._rules[key], name, value)
        self._react()

    def remove_budget(self, key):
        with self.lock:
            del self._rules[key]
            gone = self.budgets.pop(key)
            self._record(Budget(gone.namespace, gone.name, None, allowed=0, healthy=0, needed=0, expected=0))

    def refuse_pods(self, namespace, why):
        """Reject all new pods there from now on; "" allows them again."""
        with self.lock:
            self.pod_refusals[namespace] = why
            self._react()

    def refusal(self, namespace):
        return read_refusal(why) if (why := self.pod_refusals.get(namespace)) else None

    def break_watches(self, *kinds):
        """The watches of `pods` or `budgets` that are open fail permanently."""
        with self.lock:
            self.log.extend((self._next_version(), f"broken {kind}") for kind in kinds)

    # ---- queries ----- ------------------------------------------------------------------------------------------

    @property
    def version(self):
        return self._version

    def controllers(self):
        return tuple(self._controllers.values())

    def serving(self, namespace, **selector):
        """The names of the pods that a Service with this selector sends connections to."""
        covering = Budget(namespace, "", Selector(selector), allowed=0, healthy=0, needed=0, expected=0)
        return {p.name for p in self.pods.values() if covering.covers(p) and p.ready and p.deleting_since is None}

    def connected(self, namespace):
        """The UIDs of the pods that Services send connections to."""
        if self._endpoints is None:
            mine = [service for space, service in self.services if space == namespace]
            names = {name for service in mine for name in self.serving(namespace, **service.selector)}
            return frozenset(p.uid for p in self.pods.values() if p.namespace == namespace and p.name in names)
        return self._endpoints

    def hold_endpoints(self, namespace):
        """Their controller notices no change from now on."""
        self._endpoints = self.connected(namespace)

    def release_endpoints(self):
        self._endpoints = None

    def has_controller(self, kind, namespace, name):
        return (kind, namespace, name) in self._controllers

    def controlled(self, controller):
        """Its pods that are not finished."""
        return [p for p in self.pods.values() if p.controller == controller.owner and not p.finished]

    def cordons(self):
        """Node -> the owner of its cordon, or None."""
        return {
            n.name: (n.cordon.owner if n.cordon else "somebody") if n.unschedulable else None
            for n in self.nodes.values()
        }

    def state(self):
        """Return everything that a run affects, without timing-dependent names and times."""
        pods = sorted((p.node, p.controller.name if p.controller else p.name, p.ready) for p in self.pods.values())
        return self.cordons(), pods

    # ---- the server ---------------------------------------------------------------------------------------------

    def set_scheduling(self, node, *, unschedulable, record):
        there = self.nodes.get(node.name)
        if there is None:
            raise ApiNotFound(f'nodes "{node.name}" not found', remedy="see `kubectl get nodes`", status=404)
        if (there.uid, there.resource_version) != (node.uid, node.resource_version):
            raise ApiConflict(f"node {node.name} was changed", remedy="look again", status=409)
        self._put_node(replace(there, unschedulable=unschedulable, cordon=record))
        return self.nodes[node.name]

    def set_taints(self, name, taints):
        """An unresponsive node loses its pods and volumes only once it is marked out of service."""
        self._put_node(replace(self.nodes[name], taints=tuple(taints)))
        if any(t.key == "node.kubernetes.io/out-of-service" for t in taints) and not self.nodes[name].ready:
            self.after(GIVEN_UP_S, lambda: self._give_up(name))

    def _give_up(self, name):
        evicted = [t for t in self.nodes[name].taints if t.effect == "NoExecute"]
        for pod in [p for p in self.pods.values() if p.node == name and not p.mirror]:
            if not all(any(toleration.covers(taint) for toleration in pod.tolerations) for taint in evicted):
                self.remove_pod(pod.key)
        self.after(GIVEN_UP_S, lambda: self.change_node(name, attached_volumes=()))

    def judge(self, pod, *, evict):
        """What the server would answer to the removal of `pod`.

        Source: `pkg/registry/core/pod/storage/eviction.go`.
        """
        there = self.pods.get(pod.key)
        if there is None or there.uid != pod.uid:
            return Gone()
        if answers := self.answers.get(pod.key):
            return answers.pop(0)
        if not evict or there.finished or there.phase == "Pending" or there.deleting_since is not None:
            return Evicted()
        covering = [b for b in self.budgets.values() if b.covers(there)]
        if len(covering) > 1:
            text = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support."
            return TryLater(text, overlapping=True)
        return self._judge_by(covering[0], there) if covering else Evicted()

    def remove(self, pod, *, evict, grace_s):
        """The server accepted it."""
        there = self.pods[pod.key]
        budget = next((b for b in self.budgets.values() if b.covers(there)), None)
        if evict and budget and self._counted(there):
            taken = replace(budget, allowed=budget.allowed - 1, disrupted=budget.disrupted | {there.name})
            self.budgets[budget.key] = taken
            self._record(taken)
        grace = there.grace_s if grace_s is None else grace_s
        kubelet = self._kubelets[there.uid]
        if not grace or not there.node or there.finished:
            if kubelet.stuck:
                self._leave(there, 0)
            else:
                self.remove_pod(there.key)
        elif there.deleting_since is None or grace < there.deletion_grace_s:
            self._leave(there, grace)

    def _judge_by(self, budget, pod):
        if not pod.ready and (budget.always_allow_unhealthy or budget.healthy >= budget.needed > 0):
            return Evicted()
        if not budget.observed:
            return BudgetExhausted(
                f"The disruption budget {budget.name} is still being processed by the server.", budget.name, 10
            )
        if budget.allowed > 0:
            return Evicted()
        return BudgetExhausted(
            f"The disruption budget {budget.name} needs {budget.needed} healthy pods and has {budget.healthy} "
            "currently",
            budget.name,
            None,
        )

    def _counted(self, pod):
        return pod.ready and not pod.finished and pod.phase != "Pending" and pod.deleting_since is None

    # ---- kubelets -----------------------------------------------------------------------------------------------

    def _leave(self, pod, grace):
        since = self.wall() if pod.deleting_since is None else pod.deleting_since
        self._put_pod(replace(pod, deleting_since=since, deletion_grace_s=float(grace)))
        kubelet = self._kubelets[pod.uid]
        stops = grace if kubelet.stops_after_s is None else min(grace, kubelet.stops_after_s)
        if not kubelet.stuck:
            self.after(stops, lambda: self._stop(pod))

    def _stop(self, pod):
        if (there := self.pods.get(pod.key)) and there.uid == pod.uid:
            self.remove_pod(pod.key)

    # ---- controllers --------------------------------------------------------------------------------------------

    def _react(self):
        self.after(REACTION_S, self._reconcile)

    def _reconcile(self):
        for operator in self.operators:
            operator()
        for controller in tuple(self._controllers.values()):
            if controller.owner.kind == "DaemonSet":
                continue
            if "pod-template-hash" in controller.pod["labels"]:
                self._claim(controller)
            there = self.controlled(controller)
            if controller.owner.kind == "ReplicaSet":
                there = [p for p in there if p.deleting_since is None]
            missing = controller.replicas - len(there)
            if missing > 0 and (why := self.pod_refusals.get(controller.namespace)):
                self.warnings[controller.owner.uid] = f"Error creating: {why}"
                continue
            for _ in range(missing):
                self._make(controller, self._name(controller), "", ready=False)
                self.warnings.pop(controller.owner.uid, None)
        for pod in [p for p in self.pods.values() if not p.node and p.deleting_since is None]:
            self._schedule(pod)
        self._count()

    def _claim(self, controller):
        """Release pods whose labels no longer match, adopt matching orphans, and delete surplus pods."""
        for pod in tuple(self.pods.values()):
            matches = controller.pod["labels"].items() <= pod.labels.items() and pod.namespace == controller.namespace
            if pod.controller == controller.owner and not matches:
                self._put_pod(replace(pod, controller=None))
            elif pod.controller is None and matches and pod.deleting_since is None:
                self._put_pod(replace(pod, controller=controller.owner))
        there = [p for p in self.controlled(controller) if p.deleting_since is None]
        for pod in sorted(there, key=lambda p: (p.ready, -p.created))[: max(0, len(there) - controller.replicas)]:
            self.remove(pod, evict=False, grace_s=None)

    def _name(self, controller):
        base = controller.owner.name
        if controller.owner.kind != "StatefulSet":
            controller.made += 1
            return f"{base}-{controller.made}"
        return next(n for i in range(99) if f"{controller.namespace}/{(n := f'{base}-{i}')}" not in self.pods)

    def _make(self, controller, name, node, *, ready):
        phase = "Running" if ready else "Pending"
        address = f"198.19.{self._version // 250}.{self._version % 250}"
        own = {"endpoints": () if controller.owner.kind == "DaemonSet" else ((address, 8080),)}
        if controller.claim_template:
            own["claims"] = (f"{controller.claim_template}-{name}",)
        self.add_pod(
            controller.namespace,
            name,
            node,
            controller=controller.owner,
            phase=phase,
            ready=ready,
            ready_since=self.wall() if ready else None,
            **own | controller.pod,
        )

    def _schedule(self, pod):
        """Pick the node with the fewest pods, among those labelled `preferred` if there are any."""
        loads = {node.name: 0 for node in self.nodes.values() if _accepts(node, pod) and self._can_mount(node, pod)}
        if pod.pinned:
            loads = {c.node: 0 for c in self._controllers.values() if c.owner == pod.controller}
        for other in self.pods.values():
            if other.node in loads:
                loads[other.node] += 1
        if loads:
            best = min(loads, key=lambda n: ("preferred" not in self.nodes[n].labels, loads[n], n))
            reported = {"waiting_reason": "", "waiting_message": ""} if pod.waiting_reason == "Unschedulable" else {}
            self._put_pod(replace(pod, node=best, phase="Running", **reported))
            controller = next(c for c in self._controllers.values() if c.owner == pod.controller)
            self.after(controller.ready_after_s, lambda: self._become_ready(pod))
        elif not pod.waiting_reason:
            why = f"0/{len(self.nodes)} nodes are available: {len(self.nodes)} node(s) were unschedulable."
            self._put_pod(replace(pod, waiting_reason="Unschedulable", waiting_message=why))

    def _can_mount(self, node, pod):
        claims = {f"{pod.namespace}/{name}" for name in pod.claims}
        local = (volume for volume in self.volumes if volume.claim in claims and volume.node_terms)
        return all(any(term.holds(node.labels) for term in volume.node_terms) for volume in local)

    def _become_ready(self, pod):
        there = self.pods.get(pod.key)
        if not there or there.uid != pod.uid or there.deleting_since is not None:
            return
        needs = next((c.needs for c in self._controllers.values() if c.owner == pod.controller), "")
        if reason := self.start_failure(there):
            self._put_pod(replace(there, waiting_reason=reason))
        elif needs and not (needs in self.pods and self._counted(self.pods[needs])):
            self._put_pod(replace(there, waiting_reason="CrashLoopBackOff"))
            self.after(10.0, lambda: self._become_ready(pod))
        else:
            reason = "" if needs else there.waiting_reason
            self._put_pod(replace(there, ready=True, ready_since=self.wall(), waiting_reason=reason))

    def _count(self):
        """The disruption controller."""
        for key, rule in self._rules.items():
            if key in self._uncounted:
                continue
            namespace, name = key.split("/")
            known = self.budgets.get(key)
            if known and not rule.processed:
                self._keep_budget(replace(known, observed=False))
                continue
            budget = Budget(namespace, name, rule.selector, allowed=0, healthy=0, needed=0, expected=0)
            pods = [p for p in self.pods.values() if budget.covers(p) and not p.finished]
            leaving = {p.name for p in pods if p.deleting_since is not None}
            disrupted = (known.disrupted if known else frozenset()) & {p.name for p in pods} - leaving
            healthy = sum(p.ready and p.name not in leaving | disrupted for p in pods)
            expected = self._expected(pods) if rule.min_available is None else len(pods)
            needed = rule.min_available if rule.min_available is not None else max(0, expected - rule.max_unavailable)
            self._keep_budget(
                replace(
                    budget,
                    allowed=max(0, healthy - needed) if rule.processed else 0,
                    healthy=healthy,
                    needed=needed,
                    expected=expected,
                    observed=rule.processed,
                    rule=str(rule),
                    owner=rule.owner,
                    always_allow_unhealthy=rule.always_allow_unhealthy,
                    disrupted=disrupted,
                )
            )

    def _expected(self, pods):
        owners = {p.controller for p in pods}
        return sum(c.replicas for c in self._controllers.values() if c.owner in owners)

    def _keep_budget(self, budget):
        if self.budgets.get(budget.key) != budget:
            self.budgets[budget.key] = budget
            self._record(budget)

    # ---- storage ------------------------------------------------------------------------------------------------

    def _next_version(self):
        self._version += 1
        return self._version

    def _put_node(self, node):
        with self.lock:
            self.nodes[node.name] = replace(node, resource_version=str(self._next_version()))
            self._react()

    def _put_pod(self, pod):
        with self.lock:
            before = self.pods.get(pod.key, pod)
            for key, budget in self.budgets.items():
                if budget.covers(pod):
                    self._uncounted.discard(key)
                elif budget.covers(before):  # the disruption controller is not notified
                    self._uncounted.add(key)
            self.pods[pod.key] = pod
            self._record(PodChange(pod, gone=False))
            self._react()

    def _record(self, change):
        self.log.append((self._next_version(), change))


def _accepts(node, pod):
    """Whether the scheduler may place a pod on a node."""
    taints = [taint for taint in node.taints if taint.effect != "PreferNoSchedule"]
    if node.unschedulable:
        taints.append(CORDON)
    tolerated = all(any(toleration.covers(taint) for toleration in pod.tolerations) for taint in taints)
    return tolerated and pod.node_selector.items() <= node.labels.items()


class FakeView:
    """Reads the cluster. `requests` lists the requests in order."""

    def __init__(self, cluster):
        self._cluster = cluster
        self.requests = []

    def node(self, name):
        with self._asked("node", name):
            if name not in self._cluster.nodes:
                raise ApiNotFound(f'cannot read node {name}: nodes "{name}" not found', remedy="which?", status=404)
            return self._cluster.nodes[name]

    def nodes(self, selector=""):
        with self._asked("nodes", selector):
            return tuple(n for _, n in sorted(self._cluster.nodes.items()) if _selected(selector, n.labels))

    def schedulable_nodes(self, limit):
        with self._asked("schedulable_nodes"):
            return tuple(n for n in self._cluster.nodes.values() if not n.unschedulable)[:limit]

    def pods_on(self, node, selector=""):
        with self._asked("pods_on", node):
            pods = (p for p in self._cluster.pods.values() if p.node == node and _selected(selector, p.labels))
            return PodList(tuple(sorted(pods, key=lambda p: p.key)), str(self._cluster.version))

    def pods(self):
        with self._asked("pods"):
            return tuple(sorted(self._cluster.pods.values(), key=lambda p: p.key))

    def loose_pods(self):
        with self._asked("loose_pods"):
            return tuple(
                pod for pod in self._cluster.pods.values() if not pod.controller or pod.mirror or pod.move_record
            )

    def budgets(self):
        with self._asked("budgets"):
            return tuple(b for _, b in sorted(self._cluster.budgets.items()))

    def workloads(self):
        with self._asked("workloads"):
            return tuple(self._workload(c) for c in self._cluster.controllers())

    def _workload(self, controller):
        owner = controller.owner
        ready = sum(p.ready for p in self._cluster.controlled(controller))
        selector = Selector(controller.pod["labels"])
        names = (owner.kind, controller.namespace, owner.name, owner.uid)
        ordered = owner.kind == "StatefulSet"
        return Workload(
            *names,
            controller.deployment,
            max(controller.replicas, len(self._cluster.controlled(controller)) * (owner.kind == "DaemonSet")),
            ready,
            selector=selector,
            ordered=ordered,
            revision=controller.revision,
        )

    def deployments(self, namespace):
        with self._asked("deployments", namespace):
            return tuple(d for (space, _), d in self._cluster.deployments.items() if namespace in ("", space))

    def services(self, namespace):
        with self._asked("services", namespace):
            return tuple(service for space, service in self._cluster.services if namespace in ("", space))

    def policies(self):
        with self._asked("policies"):
            return tuple(self._cluster.policies)

    def policy_engines(self):
        with self._asked("policy_engines"):
            return tuple(self._cluster.policy_engines)

    def ready_endpoint_pod_uids(self, namespace):
        with self._asked("ready_endpoint_pod_uids", namespace):
            return self._cluster.connected(namespace)

    def api_server_addresses(self):
        with self._asked("api_server_addresses"):
            return tuple(sorted(n.internal_ip for n in self.nodes() if n.control_plane and n.internal_ip))

    def volumes(self):
        with self._asked("volumes"):
            return tuple(self._cluster.volumes)

    def claims(self):
        with self._asked("claims"):
            used = {f"{pod.namespace}/{name}" for pod in self._cluster.pods.values() for name in pod.claims}
            return tuple(Claim(key, terminating=key in self._cluster.deleted_claims) for key in sorted(used))

    def last_replicas(self):
        with self._asked("last_replicas"):
            return self._cluster.last_replicas

    def webhooks(self):
        with self._asked("webhooks"):
            return tuple(self._cluster.webhooks)

    def webhook_services(self):
        with self._asked("webhook_services"):
            return frozenset({*self._cluster.webhook_services, *((w.namespace, w.service) for w in self.webhooks())})

    def namespaces(self):
        with self._asked("namespaces"):
            return dict(self._cluster.namespaces)

    def has_cluster_autoscaler(self):
        with self._asked("has_cluster_autoscaler"):
            return self._cluster.autoscaled

    def load_balancers(self):
        with self._asked("load_balancers"):
            return tuple(each() if callable(each) else each for each in self._cluster.balancers)

    def deschedulers(self):
        with self._asked("deschedulers"):
            return tuple(self._cluster.deschedulers)

    def api_groups(self):
        with self._asked("api_groups"):
            return frozenset(kind.group for kind in self._cluster.custom)

    def resource_types(self):
        with self._asked("resource_types"):
            return tuple(self._cluster.custom)

    def openapi(self, api_version):
        with self._asked("openapi"):
            return OpenApiDocument()

    def manifests(self, path, *, selector="", name=""):
        with self._asked("manifests"):
            found = next((read() for kind, read in self._cluster.custom.items() if path.endswith(f"/{kind.name}")), [])
            if path == "/api/v1/nodes":
                annotations = self._cluster.node_annotations
                found = [{"metadata": {"name": n, "annotations": annotations.get(n)}} for n in self._cluster.nodes]
            return [each for each in found if name in ("", each["metadata"]["name"])]

    def read_service(self, namespace, service, path):
        return self.read_url(f"{namespace}/{service}{path}")

    def read_url(self, url):
        with self._asked("read_url"):
            if url not in self._cluster.pages:
                raise Refused(f"cannot reach {url}", remedy="check it")
            return WebAnswer(json.dumps(self._cluster.pages[url]()).encode(), self._cluster.wall())

    def run_check(self, command, directory):
        with self._asked("run_check"):
            rc, output = self._cluster.commands[command]()
            return Completed((command,), rc, output.encode(), b"", 0.1)

    def check_relabel(self, pod, labels, record):
        with self._asked("check_relabel", pod.key):
            if "relabel" in self._cluster.forbidden:
                return Refusal(RefusedBy.RBAC, "no permission for relabel")
            return Refusal(RefusedBy.POLICY, FIXED_LABELS) if pod.namespace in self._cluster.fixed_labels else None

    def check_new_pod(self, namespace, controller, kind="ReplicaSet"):
        with self._asked("check_new_pod", f"{namespace}/{controller}"):
            if "create_pod" in self._cluster.forbidden:
                return NewPod(refusal=Refusal(RefusedBy.RBAC, "no permission for create_pod"))
            return NewPod(refusal=self._cluster.refusal(namespace))

    def creation_failure(self, namespace, replica_set):
        with self._asked("creation_failure", f"{namespace}/{replica_set}"):
            failed = f"uid-ReplicaSet-{replica_set}" in self._cluster.warnings
            return self._cluster.refusal(namespace) if failed else None

    def as_of_now(self):
        return self

    def recent_reads(self):
        return RecentReads()

    def newest_warning(self, namespace, uid):
        with self._asked("newest_warning", uid):
            return self._cluster.warnings.get(uid, "")

    def why_daemon_set_missing(self, namespace, name):
        with self._asked("why_daemon_set_missing", f"{namespace}/{name}"):
            if self._cluster.has_controller("DaemonSet", namespace, name):
                return ""
            return f'daemonsets.apps "{name}" not found'

    def pods_covered_by(self, budget):
        with self._asked("pods_covered_by", budget.key):
            return tuple(p for _, p in sorted(self._cluster.pods.items()) if budget.covers(p))

    def eviction_requests(self, node):
        with self._asked("eviction_requests", node):
            return self._cluster.lifecycle.of(node)

    def watch_pods(self, node, since, selector=""):
        def wanted(change):
            on_node = isinstance(change, PodChange) and node in ("", change.pod.node)
            return on_node and _selected(selector, change.pod.labels)

        with self._asked("watch_pods", node):
            return FakeWatch(self._cluster, wanted, "pods", int(since.resource_version))

    def watch_budgets(self):
        with self._asked("watch_budgets"):
            now = tuple(b for _, b in sorted(self._cluster.budgets.items()))
            return FakeWatch(self._cluster, lambda c: isinstance(c, Budget), "budgets", self._cluster.version, now)

    def _asked(self, what, of=""):
        self.requests.append((what, of))
        self._cluster.catch_up()
        if what in self._cluster.forbidden:
            raise ApiForbidden(f"no permission for {what}", remedy="ask for it", status=403)
        if self._cluster.down:
            raise ApiUnreachable("no answer", remedy="wait")
        return self._cluster.lock


class FakeHands(FakeView):
    """Reads and changes the cluster, during the `life` of one process."""

    def __init__(self, cluster, life):
        super().__init__(cluster)
        self._life = life

    def cordon(self, node, record):
        with self._asked("cordon", node.name):
            return self._scheduled(node, unschedulable=True, record=record)

    def uncordon(self, node):
        with self._asked("uncordon", node.name):
            return self._scheduled(node, unschedulable=False, record=None)

    def _scheduled(self, node, *, unschedulable, record):
        """Like the real writer, retry after a conflict, unless the conflict is about scheduling."""
        there = self._cluster.nodes.get(node.name, node)
        if (there.uid, there.unschedulable, there.cordon) == (node.uid, node.unschedulable, node.cordon):
            node = replace(node, resource_version=there.resource_version)
        return self._life.effect(
            ("cordon" if unschedulable else "uncordon", node.name),
            lambda: self._cluster.set_scheduling(node, unschedulable=unschedulable, record=record),
        )

    def delete_node(self, node):
        with self._asked("delete_node", node.name):
            there = self._cluster.nodes.get(node.name)
            if there and there.uid == node.uid:
                self._life.effect(("delete_node", node.name), lambda: self._cluster.remove_node(node.name))

    def exclude_from_balancers(self, node, exclusion):
        with self._asked("exclude_from_balancers", node.name):
            labels = {k: v for k, v in self._cluster.nodes[node.name].labels.items() if k != EXCLUDE_FROM_BALANCERS}
            labels |= {EXCLUDE_FROM_BALANCERS: "true"} if exclusion else {}
            self._life.effect(
                ("exclude" if exclusion else "include", node.name),
                lambda: self._cluster.change_node(node.name, labels=labels, exclusion=exclusion),
            )

    def add_taint(self, node, taint):
        self._taint("taint", node, taint, [taint])

    def remove_taint(self, node, taint):
        self._taint("untaint", node, taint, [])

    def _taint(self, verb, node, old, new):
        with self._asked(verb, node.name):
            kept = [t for t in self._cluster.nodes[node.name].taints if (t.key, t.effect) != (old.key, old.effect)]
            self._life.effect((verb, node.name), lambda: self._cluster.set_taints(node.name, [*kept, *new]))

    def set_conditions(self, node, conditions):
        with self._asked("set_conditions", node.name):
            there = {**self._cluster.nodes[node.name].conditions, **conditions}
            self._life.effect(
                ("set_conditions", node.name), lambda: self._cluster.change_node(node.name, conditions=there)
            )

    def relabel(self, pod, labels, record):
        with self._asked("relabel", pod.key):
            there = self._cluster.pods.get(pod.key)
            if there is None or there.uid != pod.uid:
                return None
            if pod.namespace in self._cluster.fixed_labels or self._cluster.fixed_keys & labels.keys():
                raise ApiForbidden(FIXED_LABELS, remedy="ask its owner", status=403)
            after = {key: value for key, value in {**there.labels, **labels}.items() if value is not None}
            change = ("relabel", pod.key)
            self._life.effect(change, lambda: self._cluster.change_pod(pod.key, labels=after, move_record=record))
            return self._cluster.pods.get(pod.key)

    def annotate_replacement(self, pod, old):
        with self._asked("annotate_replacement", pod.key):
            there = self._cluster.pods.get(pod.key)
            if there is None or there.uid != pod.uid:
                return False
            self._cluster.change_pod(pod.key)
            return True

    def would_evict(self, pod, *, grace_s, timeout_s):
        with self._asked("would_evict", pod.key):
            return self._cluster.judge(pod, evict=True)

    def evict(self, pod, *, grace_s, timeout_s):
        return self._removal("evict", pod, grace_s)

    def delete(self, pod, *, grace_s, timeout_s):
        return self._removal("delete", pod, grace_s)

    def request_eviction(self, pod):
        with self._asked("request_eviction", pod.key):
            self._life.effect(("request_eviction", pod.key), lambda: self._cluster.lifecycle.create(pod))

    def withdraw(self, request):
        with self._asked("withdraw", request.name):
            self._life.effect(("withdraw", request.name), lambda: self._cluster.lifecycle.delete(request))

    def _removal(self, verb, pod, grace_s):
        evict = verb == "evict"
        with self._asked(verb, pod.key):
            answer = self._cluster.judge(pod, evict=evict)
            if isinstance(answer, Evicted):
                self._life.effect((verb, pod.key), lambda: self._cluster.remove(pod, evict=evict, grace_s=grace_s))
            return answer

    def _asked(self, what, of=""):
        self._life.check()
        return super()._asked(what, of)


class FakeWatch:
    """A watch, and its own context manager. `poll` does not wait; iterating advances the clock."""

    def __init__(self, cluster, wanted, kind, since, first=()):
        self._cluster = cluster
        self._wanted = wanted
        self._kind = kind
        self._first = deque(first)
        self._at = sum(version <= since for version, _ in cluster.log)
        self.closed = False

    def __enter__(self):
        return self

    def __exit__(self, *raised):
        self.closed = True

    def __iter__(self):
        return self

    def __next__(self):
        while not self.closed:
            if (item := self.poll()) is not None:
                return item
            happens = self._cluster.next_at()
            if happens is None:
                raise AssertionError("this watch would wait for ever")
            self._cluster.pass_time(max(0.0, happens - self._cluster.clock.wall()))
        raise StopIteration

    def poll(self):
        """Return the next pending change, or None."""
        self._cluster.catch_up()
        with self._cluster.lock:
            if self._first:
                return self._first.popleft()
            while self._at < len(self._cluster.log):
                _, change = self._cluster.log[self._at]
                self._at += 1
                if change == f"broken {self._kind}":
                    raise ApiUnreachable(f"the watch of {self._kind} broke", remedy="it will be reopened")
                if self._wanted(change):
                    return change
        return None


def _selected(selector, labels):
    return not selector or parse_selector("selector", selector).holds(labels)
