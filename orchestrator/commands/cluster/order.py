"""Decide in which stage each application stops, whether its pods are deleted, and when it is back. Pure.

A pod stops in one of two ways:

- It is deleted, as in a drain, and its volumes are detached. The taint `STOPPED` keeps its replacement pending until
  the start. This requires that the `ReplacementForecast` predicts a replacement with the same data.
- It stays in the API and on its node, and only its containers are stopped. It then needs neither the scheduler nor
  admission to restart.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from orchestrator.errors import BadUsage
from orchestrator.kube.infrastructure import csi_namespaces, is_system, is_webhook
from orchestrator.kube.model import CLUSTER_STOPPED, Node, Pod, Service, Taint, Toleration, Workload
from orchestrator.kube.workloads import KNOWN_CONTROLLER_KINDS as BUILT_IN_CONTROLLERS
from orchestrator.kube.workloads import SYSTEM_NAMESPACE, ApplicationKey, Owners, of_daemon_set
from orchestrator.maintenance.drain.forecast.replacements import ReplacementForecast, Risk, RiskKind
from orchestrator.messages import suggest
from orchestrator.messages.text import names

CLIENTS = "clients"  # everything that fits no other stage
STATEFUL = "stateful"  # Deployments and the like that have a PVC
DATABASES = "databases"  # StatefulSets, and operators' own kinds that have a PVC
STORAGE = "storage"  # everything in the namespace of a CSI driver, except in kube-system
SYSTEM = "system"  # admission webhooks, and system pods and DaemonSets without a PVC
#: In the order in which they stop.
STAGES = (CLIENTS, STATEFUL, DATABASES, STORAGE, SYSTEM)
#: On all nodes from the stop until the start has finished. A taint, so that existing cordons are not affected.
STOPPED = Taint(CLUSTER_STOPPED, "", "NoSchedule")
#: Replaces `STOPPED` on the nodes that a start skips. The toleration that the start gives to pods does not cover it.
SKIPPED_HOST_TAINT = Taint(CLUSTER_STOPPED, "left-out", "NoSchedule")
#: The `stay_reason` of all applications in the stages `STORAGE` and `SYSTEM`.
NEEDED_BY_OTHERS = "needed by others"
_LOCAL_DATA = frozenset({RiskKind.HOST_PATH, RiskKind.EPHEMERAL, RiskKind.EMPTY_DIR})
#: With a PVC, these kinds are in the stage `STATEFUL`, and all others in `DATABASES`.
_NON_DATABASE_KINDS = ("Deployment", "ReplicaSet", "DaemonSet", "Job", "Pod")
_ANY_NODE = ""
_NO_STAGE = ""


class StagedApplication(msgspec.Struct, frozen=True, omit_defaults=True):
    """An application as it was before the stop."""

    namespace: str
    kind: str
    name: str
    stage: str
    ready_on: tuple[str, ...] = ()  # the node of each ready pod, or `_ANY_NODE` if no stop was recorded
    stay_reason: str = msgspec.field(default="", name="stays")  # why its pods are not deleted; "" if they are
    ordered: bool = False  # its pods stop from the highest ordinal down, and start from the lowest
    #: The forecast's explanation, if that is why its pods stay.
    risk: str = msgspec.field(default="", name="doubt")
    node_bound: bool = msgspec.field(default=False, name="bound")  # each of its pods can only run on its current node
    data_on: tuple[str, ...] = ()  # the nodes with data that a new pod elsewhere would not have

    @property
    def key(self) -> ApplicationKey:
        """The key of its pods in `group_pods`."""
        return ApplicationKey(self.namespace, self.kind, self.name)

    @property
    def ready_before(self) -> int:
        """The number of its pods that were ready."""
        return len(self.ready_on)

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class RunningCluster:
    """What the order is derived from."""

    nodes: Sequence[Node]
    pods: Sequence[Pod]  # without those on skipped hosts
    workloads: Sequence[Workload]
    forecast: ReplacementForecast  # of all `pods`
    webhooks: Sequence[Service] = ()  # the Services of admission webhooks
    #: `namespace/name` of a PVC -> the name of its volume in a node's status.
    volumes: Mapping[str, str] = field(default_factory=dict)


def _api_group(api_version: str) -> str:
    group, _, _version = api_version.rpartition("/")
    return group


def _without_operator_owner(workload: Workload) -> Workload:
    owner = workload.controller
    if owner is None or (owner.kind, _api_group(owner.api_version)) in BUILT_IN_CONTROLLERS:
        return workload
    return replace(workload, controller=None)


def group_pods(pods: Iterable[Pod], workloads: Iterable[Workload]) -> dict[ApplicationKey, list[Pod]]:
    """Return the pods of each application, except static pods. An operator's StatefulSet is its own application."""
    owners = Owners(map(_without_operator_owner, workloads))
    groups: dict[ApplicationKey, list[Pod]] = {}
    for pod in pods:
        if not pod.mirror:
            groups.setdefault(owners.identity(pod), []).append(pod)
    return dict(sorted(groups.items()))


# ---- the stop -------------------------------------------------------------------------------------------------------


def parse_stages(texts: Iterable[str]) -> dict[str, str]:
    """Parse the values of `--stage`."""
    overrides = {}
    for text in texts:
        what, _, stage = text.strip().lower().partition("=")
        if not what or stage not in STAGES:
            raise BadUsage(
                f'invalid --stage "{text}": must be NAMESPACE=STAGE or NAMESPACE/NAME=STAGE',
                remedy=f"the stages are {', '.join(STAGES)}; for example, --stage shop/mysql={DATABASES}",
            )
        overrides[what] = stage
    return overrides


def stage_applications(
    cluster: RunningCluster, overrides: Mapping[str, str], *, delete_emptydir_data: bool
) -> tuple[StagedApplication, ...]:
    """Return all applications that have pods, in the order in which they stop. `overrides` is `--stage`."""
    groups = group_pods((pod for pod in cluster.pods if not pod.finished), cluster.workloads)
    _check_overrides(overrides, groups)
    forecast = cluster.forecast.accepting(RiskKind.EMPTY_DIR) if delete_emptydir_data else cluster.forecast
    classifier = _Classifier(cluster, forecast)
    applications = []
    for key, pods in groups.items():
        override = overrides.get(f"{key.namespace}/{key.name}") or overrides.get(key.namespace)
        stage = override or classifier.default_stage(key, pods)
        applications.append(classifier.describe(key, pods, stage))
    applications.sort(key=_stage_index)
    return _keep_later_stages_in_place(applications)


def _stage_index(application: StagedApplication) -> int:
    return STAGES.index(application.stage)


def _check_overrides(overrides: Mapping[str, str], applications: Iterable[ApplicationKey]) -> None:
    known = {name for key in applications for name in (key.namespace, f"{key.namespace}/{key.name}")}
    if unknown := sorted(overrides.keys() - known):
        listing = suggest.orchestrator("cluster stop --dry-run").keeping_options(without=("--stage",))
        raise BadUsage(
            f"invalid --stage: no application with pods matches {names(unknown)}",
            remedy=f"to list the applications: {listing}",
        )


@dataclass(frozen=True, slots=True)
class _StayReason:
    summary: str
    risk: str = ""  # the forecast's explanation


class _Classifier:
    """Decides when and how a single application stops."""

    def __init__(self, cluster: RunningCluster, forecast: ReplacementForecast) -> None:
        self._risk_by_pod = forecast.by_pod()
        self._pods_with_local_data = {risk.pod.key for risk in forecast.risks if risk.kind in _LOCAL_DATA}
        self._node_bound_pods = forecast.node_bound_pods
        self._nodes = {node.name: node for node in cluster.nodes}
        self._webhooks = cluster.webhooks
        self._csi_namespaces = csi_namespaces(cluster.pods)
        self._ordered = {ApplicationKey(w.namespace, w.kind, w.name) for w in cluster.workloads if w.ordered}

    def default_stage(self, key: ApplicationKey, pods: Sequence[Pod]) -> str:
        if key.namespace in self._csi_namespaces and key.namespace != SYSTEM_NAMESPACE:
            return STORAGE
        if any(is_webhook(pod, self._webhooks) for pod in pods):
            return SYSTEM
        if any(pod.claims for pod in pods):
            return STATEFUL if key.kind in _NON_DATABASE_KINDS else DATABASES
        if any(map(is_system, pods)) or key.kind == "DaemonSet":  # of any API group, such as OpenKruise's
            return SYSTEM
        return DATABASES if key.kind == "StatefulSet" else CLIENTS

    def describe(self, key: ApplicationKey, pods: Sequence[Pod], stage: str) -> StagedApplication:
        reason = self._stay_reason(pods, stage)
        return StagedApplication(
            key.namespace,
            key.kind,
            key.name,
            stage,
            ready_on=tuple(pod.node for pod in pods if _is_serving(pod)),
            stay_reason=reason.summary if reason else "",
            ordered=key in self._ordered,
            risk=reason.risk if reason else "",
            node_bound=all(pod.key in self._node_bound_pods for pod in pods),
            data_on=tuple(sorted({pod.node for pod in pods if pod.key in self._pods_with_local_data})),
        )

    def _stay_reason(self, pods: Sequence[Pod], stage: str) -> _StayReason | None:
        """Return the main reason not to delete an application's pods; None if they can be deleted."""
        if stage in (STORAGE, SYSTEM):
            return _StayReason(NEEDED_BY_OTHERS)
        risk = self._main_risk(pods)
        problems = (_why_not_reschedulable(pod, self._nodes.get(pod.node)) for pod in pods)
        scheduling_problem = next(filter(None, problems), "")
        if risk is None:
            return _StayReason(scheduling_problem) if scheduling_problem else None
        if scheduling_problem and risk.kind is RiskKind.EMPTY_DIR:
            # Reporting the emptyDir would suggest `--delete-emptydir-data`, but the pods would stay anyway.
            return _StayReason(scheduling_problem)
        return _StayReason(risk.summary, risk.why)

    def _main_risk(self, pods: Sequence[Pod]) -> Risk | None:
        """Return the risk whose kind is declared first in `RiskKind`, where `EMPTY_DIR` is the last."""
        risks = [self._risk_by_pod[pod.key] for pod in pods if pod.key in self._risk_by_pod]
        return min(risks, key=lambda risk: risk.kind.value, default=None)


def _why_not_reschedulable(pod: Pod, node: Node | None) -> str:
    """Return why the pod's replacement would not wait for the start, or might find no node then; otherwise ""."""
    if of_daemon_set(pod):
        return "run by a DaemonSet"
    # Ignore the toleration from an earlier `cluster start`: a replacement pod will not have it.
    tolerations = [toleration for toleration in pod.tolerations if toleration.key != STOPPED.key]
    bypasses_scheduler = pod.pinned
    if bypasses_scheduler or _tolerates(tolerations, STOPPED):
        return "ignores taints"
    if node is None:
        return ""
    other_taints = [taint for taint in node.taints if taint.effect == "NoSchedule" and taint.key != STOPPED.key]
    tolerates_node = all(_tolerates(tolerations, taint) for taint in other_taints)
    accepts_pod = tolerates_node and node.ready and not node.unschedulable
    return "" if accepts_pod else f"{node.name} takes no new pods"


def _tolerates(tolerations: Iterable[Toleration], taint: Taint) -> bool:
    return any(toleration.covers(taint) for toleration in tolerations)


def _keep_later_stages_in_place(applications: Iterable[StagedApplication]) -> tuple[StagedApplication, ...]:
    """Keep the stop order within a namespace. `applications` are sorted by stage.

    All deleted pods stop before any pod that stays. So if a client's pods stay, its database's pods must stay too.
    """
    first_staying_by_namespace: dict[str, StagedApplication] = {}
    adjusted = []
    for application in applications:
        first_staying = first_staying_by_namespace.get(application.namespace)
        if application.stay_reason:
            first_staying_by_namespace.setdefault(application.namespace, application)
            adjusted.append(application)
        elif first_staying and _stage_index(first_staying) < _stage_index(application):
            adjusted.append(msgspec.structs.replace(application, stay_reason=f"after {first_staying.name}"))
        else:
            adjusted.append(application)
    return tuple(adjusted)


def with_earlier_ready_pods(
    current: Iterable[StagedApplication], earlier: Iterable[StagedApplication]
) -> tuple[StagedApplication, ...]:
    """Return the applications with the ready pods that an earlier stop found, unless they now have more.

    An interrupted stop has already deleted pods, and the start has to wait for those too.
    """
    earlier_by_key = {application.key: application for application in earlier}
    merged = []
    for application in current:
        found = earlier_by_key.get(application.key)
        if found and found.ready_before > application.ready_before:
            merged.append(msgspec.structs.replace(application, ready_on=found.ready_on, node_bound=found.node_bound))
        else:
            merged.append(application)
    return tuple(merged)


def next_to_delete(application: StagedApplication, pods: Iterable[Pod]) -> list[Pod]:
    """Return the pods to delete now. An ordered application has none while its highest ordinal is terminating."""
    if application.ordered:
        pods = heapq.nlargest(1, pods, key=_ordinal_sort_key)
    return [pod for pod in pods if pod.deleting_since is None]


def _ordinal_sort_key(pod: Pod) -> tuple[int, str]:
    """Sort the pods of a StatefulSet. Comparing the length first puts `db-9` before `db-10`."""
    return len(pod.name), pod.name


# ---- the start ------------------------------------------------------------------------------------------------------


def next_to_admit(pods: Iterable[Pod], *, ordered: bool) -> list[Pod]:
    """Return the pods that get a toleration of the taint now, so that the scheduler places them."""
    unready = sorted((pod for pod in pods if not pod.ready and not pod.finished), key=_ordinal_sort_key)
    candidates = unready[:1] if ordered else unready
    due = [pod for pod in candidates if not pod.node and pod.deleting_since is None]
    return [pod for pod in due if not _tolerates(pod.tolerations, STOPPED)]


@dataclass(frozen=True, slots=True)
class ApplicationState:
    """The state of an application after the start, compared with before the stop."""

    application: StagedApplication
    ready: int
    expected: int
    unready: tuple[Pod, ...]
    workload: Workload | None = None  # its controller, if that is built in

    @property
    def is_ready(self) -> bool:
        """Whether all expected pods are ready."""
        return self.ready >= self.expected

    @property
    def lacks_pods(self) -> bool:
        """Whether some of the expected pods do not exist yet."""
        return self.ready + len(self.unready) < self.expected

    def __str__(self) -> str:
        return f"{self.application} {self.ready}/{self.expected}"


def application_states(
    applications: Iterable[StagedApplication],
    pods: Iterable[Pod],
    workloads: Sequence[Workload],
    nodes: Collection[str],
) -> tuple[ApplicationState, ...]:
    """Compare applications with their state before the stop. Only pods on the started `nodes` have a current status."""
    unfinished = (pod for pod in pods if not pod.finished)
    unscheduled_or_on_started_node = [pod for pod in unfinished if not pod.node or pod.node in nodes]
    groups = group_pods(unscheduled_or_on_started_node, workloads)
    controllers = {ApplicationKey(w.namespace, w.kind, w.name): w for w in workloads if w.kind != "Job"}
    states = []
    for application in applications:
        application_pods = groups.get(application.key, [])
        workload = controllers.get(application.key)
        expected = _expected_ready_pods(application, workload, len(application_pods), nodes)
        ready = [pod for pod in application_pods if _is_serving(pod)]
        unready = tuple(pod for pod in application_pods if not pod.ready)
        states.append(ApplicationState(application, len(ready), expected, unready, workload))
    return tuple(states)


def _expected_ready_pods(
    application: StagedApplication, workload: Workload | None, existing_pods: int, started_nodes: Collection[str]
) -> int:
    """Return how many of the pods that were ready before the stop should be ready again."""
    if application.stay_reason or application.node_bound:  # each pod needs its old node
        returning_pods = len([node for node in application.ready_on if node in started_nodes])
    else:
        returning_pods = application.ready_before
    if workload is None or workload.wanted is None:
        # The workload may have been deleted, and a Job or a bare pod may have finished.
        return min(returning_pods, existing_pods)
    if application.kind == "DaemonSet":  # the taint reduces its desired number of pods to 0
        return returning_pods
    return min(returning_pods, workload.wanted)  # the workload may have been scaled down


def desired_applications(
    workloads: Iterable[Workload], skipped_nodes: Collection[str]
) -> tuple[StagedApplication, ...]:
    """Return what a start waits for if no stop was recorded, as after a power outage: all desired replicas."""
    listed = tuple(workloads)
    uids = {workload.uid for workload in listed}
    applications = []
    for workload in listed:
        is_owned = workload.controller is not None and workload.controller.uid in uids
        is_long_running_application = workload.kind != "Job" and not is_owned
        if not is_long_running_application or not workload.wanted:
            continue
        replicas = workload.wanted
        if workload.kind == "DaemonSet":
            replicas -= len(skipped_nodes)
        ready_on = (_ANY_NODE,) * replicas
        applications.append(StagedApplication(workload.namespace, workload.kind, workload.name, _NO_STAGE, ready_on))
    return tuple(applications)


def _is_serving(pod: Pod) -> bool:
    return pod.ready and pod.deleting_since is None
