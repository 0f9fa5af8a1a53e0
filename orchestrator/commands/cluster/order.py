"""Decide in which stage each application stops, whether its pods are deleted, and when it is back. Pure.

A pod is deleted only if the forecast expects it back with its data: its controller creates another one, which waits
for a node. The kubelet then stops the pod as in a drain, and its volumes are detached. All other pods stay in the API
and on their nodes, and only their containers are stopped. Those need neither the scheduler nor admission to restart.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from orchestrator import suggest
from orchestrator.errors import BadUsage
from orchestrator.kube.infrastructure import csi_namespaces, is_system, is_webhook
from orchestrator.kube.model import CLUSTER_STOPPED, Node, Pod, Service, Taint, Workload
from orchestrator.kube.workloads import LISTED as BUILT_IN_CONTROLLERS
from orchestrator.kube.workloads import SYSTEM_NAMESPACE, ApplicationKey, Owners, of_daemon_set
from orchestrator.maintenance.forecast.replacements import ReplacementForecast, Risk, RiskKind
from orchestrator.text import names

CLIENTS = "clients"
STATEFUL = "stateful"
DATABASES = "databases"
STORAGE = "storage"
SYSTEM = "system"
#: In the order in which they stop.
STAGES = (CLIENTS, STATEFUL, DATABASES, STORAGE, SYSTEM)
#: On all nodes from the stop until the start has finished. A taint, so that existing cordons are not affected.
STOPPED = Taint(CLUSTER_STOPPED, "", "NoSchedule")
#: Replaces `STOPPED` on the nodes that a start skips. The toleration that the start gives to pods does not cover it.
LEFT_OUT = Taint(CLUSTER_STOPPED, "left-out", "NoSchedule")
#: The `stay_reason` of all applications in the stages `STORAGE` and `SYSTEM`.
NEEDED_BY_OTHERS = "needed by others"
_LOCAL_DATA = frozenset({RiskKind.HOST_PATH, RiskKind.EPHEMERAL, RiskKind.EMPTY_DIR})


class StagedApplication(msgspec.Struct, frozen=True, omit_defaults=True):
    """An application as it was before the stop."""

    namespace: str
    kind: str
    name: str
    stage: str
    ready_on: tuple[str, ...] = ()  # the node of each ready pod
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


def group_pods(pods: Iterable[Pod], workloads: Iterable[Workload]) -> dict[ApplicationKey, list[Pod]]:
    """Return the pods of each application, except static pods. An operator's StatefulSet is its own application."""

    def has_no_custom_owner(workload: Workload) -> bool:
        owner = workload.controller
        return owner is None or (owner.kind, _api_group(owner.api_version)) in BUILT_IN_CONTROLLERS

    owners = Owners(w if has_no_custom_owner(w) else replace(w, controller=None) for w in workloads)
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
    known = {name for key in groups for name in (key.namespace, f"{key.namespace}/{key.name}")}
    if unknown := sorted(overrides.keys() - known):
        listing = suggest.orchestrator("cluster stop --dry-run").keeping_options(without=("--stage",))
        raise BadUsage(
            f"invalid --stage: no application with pods matches {names(unknown)}",
            remedy=f"to list the applications: {listing}",
        )
    forecast = cluster.forecast.accepting(RiskKind.EMPTY_DIR) if delete_emptydir_data else cluster.forecast
    risks = forecast.by_pod()
    pods_with_local_data = {risk.pod.key for risk in forecast.risks if risk.kind in _LOCAL_DATA}
    nodes = {node.name: node for node in cluster.nodes}
    csi_driver_namespaces = csi_namespaces(cluster.pods)
    ordered = {ApplicationKey(w.namespace, w.kind, w.name) for w in cluster.workloads if w.ordered}
    applications = []
    for key, pods in groups.items():
        stage = overrides.get(f"{key.namespace}/{key.name}") or overrides.get(key.namespace)
        stage = stage or _default_stage(key, pods, cluster.webhooks, csi_driver_namespaces)
        is_needed_by_others = stage in (STORAGE, SYSTEM)
        stay_reason, risk = (NEEDED_BY_OTHERS, "") if is_needed_by_others else _why_pods_stay(pods, risks, nodes)
        applications.append(
            StagedApplication(
                key.namespace,
                key.kind,
                key.name,
                stage,
                ready_on=tuple(pod.node for pod in pods if _is_serving(pod)),
                stay_reason=stay_reason,
                ordered=key in ordered,
                risk=risk,
                node_bound=all(pod.key in forecast.node_bound_pods for pod in pods),
                data_on=tuple(sorted({pod.node for pod in pods if pod.key in pods_with_local_data})),
            )
        )
    return _keep_later_stages_in_place(sorted(applications, key=lambda application: STAGES.index(application.stage)))


def _keep_later_stages_in_place(applications: Iterable[StagedApplication]) -> tuple[StagedApplication, ...]:
    """Keep the stop order within a namespace. `applications` are sorted by stage.

    All deleted pods stop before any pod that stays. So if a client's pods stay, its database's pods must stay too.
    """
    first_staying: dict[str, StagedApplication] = {}  # by namespace
    adjusted = []
    for application in applications:
        earlier = first_staying.get(application.namespace)
        if application.stay_reason:
            first_staying.setdefault(application.namespace, application)
            adjusted.append(application)
        elif earlier and earlier.stage != application.stage:
            adjusted.append(msgspec.structs.replace(application, stay_reason=f"after {earlier.name}"))
        else:
            adjusted.append(application)
    return tuple(adjusted)


def _default_stage(
    key: ApplicationKey, pods: Sequence[Pod], webhooks: Sequence[Service], csi_driver_namespaces: Collection[str]
) -> str:
    """Derive the stage of an application."""
    if key.namespace in csi_driver_namespaces and key.namespace != SYSTEM_NAMESPACE:
        return STORAGE
    if any(is_webhook(pod, webhooks) for pod in pods):
        return SYSTEM
    if any(pod.claims for pod in pods):
        # With a PVC, a StatefulSet or an operator's own kind counts as a database.
        return STATEFUL if key.kind in ("Deployment", "ReplicaSet", "DaemonSet", "Job", "Pod") else DATABASES
    if any(map(is_system, pods)) or key.kind == "DaemonSet":  # a custom resource of this name counts too
        return SYSTEM
    return DATABASES if key.kind == "StatefulSet" else CLIENTS


def _why_pods_stay(pods: Sequence[Pod], risks: Mapping[str, Risk], nodes: Mapping[str, Node]) -> tuple[str, str]:
    """Return why an application's pods are not deleted, as a summary and in full; "" if they are deleted."""
    pod_risks = (risks[pod.key] for pod in pods if pod.key in risks)
    risk = min(pod_risks, key=lambda each: each.kind.value, default=None)  # EMPTY_DIR sorts last
    reasons = (_why_not_reschedulable(pod, nodes.get(pod.node)) for pod in pods)
    scheduling_problem = next(filter(None, reasons), "")
    # Reporting an emptyDir suggests `--delete-emptydir-data`, which would not help if there is another reason.
    if risk is None or (scheduling_problem and risk.kind is RiskKind.EMPTY_DIR):
        return scheduling_problem, ""
    return risk.summary, risk.why


def _why_not_reschedulable(pod: Pod, node: Node | None) -> str:
    """Return why the pod's replacement would not wait for the start, or might find no node then; otherwise ""."""
    if of_daemon_set(pod):
        return "run by a DaemonSet"
    # The toleration that a start has added is not in the template.
    tolerations = [toleration for toleration in pod.tolerations if toleration.key != STOPPED.key]
    bypasses_scheduler = pod.pinned
    if bypasses_scheduler or any(toleration.covers(STOPPED) for toleration in tolerations):
        return "ignores taints"
    if node is None:
        return ""
    other_taints = [taint for taint in node.taints if taint.effect == "NoSchedule" and taint.key != STOPPED.key]
    tolerated = all(any(toleration.covers(taint) for toleration in tolerations) for taint in other_taints)
    return "" if tolerated and node.ready and not node.unschedulable else f"{node.name} takes no new pods"


def with_earlier_ready_pods(
    current: Iterable[StagedApplication], earlier: Iterable[StagedApplication]
) -> tuple[StagedApplication, ...]:
    """Return the applications with the ready pods that an earlier stop found, unless they now have more."""
    earlier_by_key = {application.key: application for application in earlier}
    return tuple(_with_earlier_ready_pods(each, earlier_by_key.get(each.key, each)) for each in current)


def _with_earlier_ready_pods(current: StagedApplication, earlier: StagedApplication) -> StagedApplication:
    if len(earlier.ready_on) <= len(current.ready_on):
        return current
    return msgspec.structs.replace(current, ready_on=earlier.ready_on, node_bound=earlier.node_bound)


def next_to_delete(application: StagedApplication, pods: Iterable[Pod]) -> list[Pod]:
    """Return which of the remaining pods to delete next."""
    due = sorted(pods, key=_ordinal)[-1:] if application.ordered else pods
    return [pod for pod in due if pod.deleting_since is None]


def _ordinal(pod: Pod) -> tuple[int, str]:
    """Sort the pods of a StatefulSet. Their names differ only in a number at the end."""
    return len(pod.name), pod.name


# ---- the start ------------------------------------------------------------------------------------------------------


def next_to_admit(pods: Iterable[Pod], *, ordered: bool) -> list[Pod]:
    """Return the pods that get a toleration of the taint now, so that the scheduler places them."""
    unready = sorted((pod for pod in pods if not pod.ready and not pod.finished), key=_ordinal)
    candidates = unready[:1] if ordered else unready
    due = [pod for pod in candidates if not pod.node and pod.deleting_since is None]
    return [pod for pod in due if not any(toleration.covers(STOPPED) for toleration in pod.tolerations)]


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
    current = [pod for pod in pods if not pod.finished and (not pod.node or pod.node in nodes)]
    groups = group_pods(current, workloads)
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
    can_change_node = not application.stay_reason and not application.node_bound
    returning_pods = len([node for node in application.ready_on if can_change_node or node in started_nodes])
    if workload is None or workload.wanted is None:  # it may have been deleted, and a Job or a pod may have finished
        return min(returning_pods, existing_pods)
    if application.kind == "DaemonSet":  # the taint reduces its desired number of pods to 0
        return returning_pods
    return min(returning_pods, workload.wanted)  # it may have been scaled down


def desired_applications(workloads: Iterable[Workload], absent: Collection[str]) -> tuple[StagedApplication, ...]:
    """Return what a start waits for if no stop was recorded, as after a power outage: all desired replicas."""
    listed = tuple(workloads)
    uids = {workload.uid for workload in listed}
    applications = []
    for workload in listed:
        is_owned = workload.controller is not None and workload.controller.uid in uids
        if not workload.wanted or workload.kind == "Job" or is_owned:
            continue
        replicas = workload.wanted
        if workload.kind == "DaemonSet":
            replicas -= len(absent)
        unknown_nodes = ("",) * replicas  # only the length of `ready_on` matters here
        applications.append(
            StagedApplication(workload.namespace, workload.kind, workload.name, stage="", ready_on=unknown_nodes)
        )
    return tuple(applications)


def _is_serving(pod: Pod) -> bool:
    return pod.ready and pod.deleting_since is None
