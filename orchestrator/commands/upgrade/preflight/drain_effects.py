"""Find what would block the drains of an upgrade, and which workloads they would take down. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.kube.model import Pod
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts, NodeForecast
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.on_demand import opens_on_demand
from orchestrator.maintenance.drain.rules.filters import EMPTY_DIR, NO_CONTROLLER, Reason
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import MAX_NAMES
from orchestrator.messages.text import names as format_names

ALL_AT_ONCE = Check("AllAtOnce", Severity.WARNING, "`--strategy all-at-once` causes downtime")
PODS_REFUSED = Check(
    "PodsRefused", Severity.FORBIDDEN, "pods would block a drain; the hint lists the flags that allow it"
)


def blocking_pdbs(facts: UpgradeFacts, affected_pods: list[Pod]) -> Iterator[str]:
    """Describe each PDB that allows no evictions, and covers a pod that has to be evicted."""
    # A pod whose replacement starts first is not blocked: the extra replica makes room in its PDB.
    exempt = _pods_replaced_before_eviction(facts.forecast)
    evicted = [pod for pod in affected_pods if pod.key not in exempt and not _is_daemonset_pod(pod)]

    lookup = Lookup(ClusterFacts(nodes=(), pods=tuple(facts.pods), workloads=tuple(facts.workloads)))
    for budget in facts.budgets:
        blocks = budget.allowed <= 0 and any(budget.covers(pod) for pod in evicted)
        # A PDB that opens on demand allows evictions once the node is cordoned. all-at-once does not wait for that.
        if blocks and (facts.at_once or not opens_on_demand(lookup, budget)):
            yield f"{budget.key} ({budget.healthy} ready, {budget.needed} needed)"


def _is_daemonset_pod(pod: Pod) -> bool:
    """Return whether a DaemonSet controls the pod. A drain leaves such pods running."""
    return pod.controller is not None and pod.controller.kind == "DaemonSet"


def _pods_replaced_before_eviction(forecast: NodeForecast) -> set[str]:
    """Return the pods, as NAMESPACE/NAME, whose replacement starts first, and for which no problem is forecast."""
    harmless: set[str] = set()
    for application in forecast.applications:
        harmless.update(impact.name for impact in application.impacts if impact.has_mild_verdict)
    replaced_first: set[str] = set()
    for strategy_by_pod in forecast.eviction_strategies.values():
        replaced_first.update(pod for pod, strategy in strategy_by_pod.items() if strategy.moves_first)
    return harmless & replaced_first


def all_at_once_downtime(facts: UpgradeFacts, affected_pods: list[Pod]) -> Iterator[Finding]:
    """Find workloads that lose all of their pods when all workers are drained together."""
    if not facts.at_once or not facts.hops:
        return
    control_planes = {host.node for host in facts.control_plane_hosts}
    workers = {name for name in facts.upgrading if name not in control_planes}
    drained_nodes = workers or set(facts.upgrading[:1])  # control plane nodes are still upgraded one at a time
    owners = {(w.kind, w.namespace, w.name): w.controller for w in facts.workloads}

    def workload(pod: Pod) -> str:
        if pod.controller is None:
            return f"Pod {pod.key}"
        owner = owners.get((pod.controller.kind, pod.namespace, pod.controller.name)) or pod.controller
        return f"{owner.kind} {pod.namespace}/{owner.name}"

    on_drained_nodes = [pod for pod in affected_pods if pod.node in drained_nodes]
    deleted = [pod for pod in on_drained_nodes if not _is_daemonset_pod(pod)]
    still_available = {workload(pod) for pod in facts.pods if pod.node not in drained_nodes and pod.node and pod.ready}
    down = sorted({workload(pod) for pod in deleted} - still_available)
    effect = f"these workloads will be down: {format_names(down)}" if down else "every workload keeps some pods"
    text = f"drained at the same time, ignoring PDBs: {format_names(sorted(drained_nodes))}; {effect}"
    detail = "\n".join(down) if len(down) > MAX_NAMES else ""  # `format_names` lists only that many
    yield ALL_AT_ONCE.finding(CLUSTER, text, "to avoid this, use --strategy rolling", detail=detail)


def refused_pods_finding(node: str, refused: dict[str, tuple[Reason, ...]]) -> Finding:
    """Return the finding for pods that would block a node's drain, with the flags or fixes that unblock it."""
    all_reasons = [reason for reasons in refused.values() for reason in reasons]
    if set(all_reasons) == {EMPTY_DIR}:  # the same text for all nodes; `EmptyDirData` lists what would be lost
        text = "pods with emptyDir volumes would block the drain"
        remedy = f"add {EMPTY_DIR.flag}\nto list them: {suggest.orchestrator('forecast --all --reboot -v')}"
        return PODS_REFUSED.finding(node, text, remedy, override_flags=(EMPTY_DIR.flag,))
    listed = [f"{pod} ({'; '.join(reason.text for reason in reasons)})" for pod, reasons in refused.items()]
    text = f"{len(listed)} of its pods would block the drain: {format_names(listed)}"
    detail = "\n".join(listed) if len(listed) > MAX_NAMES else ""
    return PODS_REFUSED.finding(node, text, _drain_remedy(all_reasons), detail=detail)


def _drain_remedy(reasons: Sequence[Reason]) -> str:
    """Return the flags to add, and a line for each distinct manual fix."""
    flags = sorted({reason.flag for reason in reasons if reason.flag})
    flag_lines = [f"add {' '.join(flags)}"] if flags else []
    if NO_CONTROLLER.flag in flags:
        flag_lines.append("--force deletes pods without a controller permanently; recreate them elsewhere first")
    manual_fixes = [reason.remedy or "move or delete these pods manually" for reason in reasons if not reason.flag]
    return "\n".join([*flag_lines, *dict.fromkeys(manual_fixes)])
