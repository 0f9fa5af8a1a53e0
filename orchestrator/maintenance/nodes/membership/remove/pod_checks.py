"""Check that a removed node's pods can run elsewhere, and will not run twice."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.accepting import accept_flag
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.kube.model import Node, Pod
from orchestrator.maintenance.drain.forecast.facts import NodeStage, Verdict
from orchestrator.maintenance.drain.forecast.findings import APPLICATIONS_AT_RISK
from orchestrator.maintenance.drain.forecast.plan import drain_stages
from orchestrator.maintenance.drain.forecast.survey import read_nodes, survey
from orchestrator.maintenance.drain.rules.fencing import out_of_service, pods_evicted_by_taint
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.drain.rules.placement import why_no_node
from orchestrator.maintenance.nodes.membership.remove.plan import RemoveRequest
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.output.text import count

NOT_FENCED = Check(
    "NotFenced", Severity.FORBIDDEN, "an unreachable node has pods, and `node lost` has not confirmed that it is off"
)


def fencing_findings(reader: ClusterReader, node: Node) -> Iterator[Finding]:
    """Report an unreachable host that was not marked as lost: without its Node object, its pods start elsewhere."""
    if out_of_service(node):  # the taint that `node lost` sets
        return
    evicted_by_taint = pods_evicted_by_taint(reader.pods_on(node.name).pods)
    if pods := [pod for pod in evicted_by_taint if _restarts_elsewhere(pod)]:
        yield NOT_FENCED.finding(
            node.name,
            f"it may still be running, and its {count(len(pods), 'pod')} would start a second time elsewhere",
            remedy=f"turn its power off, run `{suggest.orchestrator('node lost', node.name, '--fenced')}`, and try "
            "again",
        )


def _restarts_elsewhere(pod: Pod) -> bool:
    return not pod.finished and pod.controller is not None and pod.controller.kind != "DaemonSet"


def unschedulable_pod_findings(
    reader: ClusterReader, node: Node, remaining: Sequence[Node], request: RemoveRequest, now: float
) -> Iterator[Finding]:
    """Report evicted pods that fit on no remaining node, unless `--accept ApplicationsAtRisk` allows that.

    This is stricter than the forecast, which does not block if there is an autoscaler or another scheduler.
    """
    forecast = survey(reader, _simulated_removal(reader, node, remaining), request.flags, now).forecast
    accepted = {*request.flags.accepted_risks}
    accepts_all_blocked = Verdict.BLOCKED in accepted  # `--accept ApplicationsAtRisk=blocked`
    unschedulable = []
    for workload in forecast.applications:
        is_accepted = accepts_all_blocked or workload.name in accepted
        if not is_accepted:
            # An impact is one evicted pod. Cordons, taints or selectors can exclude it from every remaining node.
            unschedulable += [impact.name for impact in workload.impacts if impact.excluded_from_all_nodes]
    if unschedulable:
        flag = accept_flag(AT_RISK, "blocked")
        yield APPLICATIONS_AT_RISK.finding(
            node.name,
            f"{count(len(unschedulable), 'pod')} would fit on no other node: "
            f"{', '.join(unschedulable[:5])} ({why_no_node(remaining)})",
            f"uncordon a node, or add one: {suggest.orchestrator('node add HOST --role worker')}\n"
            f"to remove it anyway: {flag}",
            override_flags=(flag,),
        )


def _simulated_removal(reader: ClusterReader, node: Node, remaining: Sequence[Node]) -> tuple[NodeStage, ...]:
    """Return what the forecast simulates: cordon the other nodes that are removed, and then drain this one."""
    remaining_names = {other.name for other in remaining}
    removed_names = [other.name for other in read_nodes(reader) if other.name not in remaining_names]
    cordon_the_others = NodeStage(cordoned=tuple(name for name in removed_names if name != node.name))
    only_batch = [node.name]
    return cordon_the_others, *drain_stages([only_batch], removed=True)
