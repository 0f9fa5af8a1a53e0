"""The lines of the ATTENTION section of `status`.

`at` is the time at which the cluster was read.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from orchestrator.commands.status.overview import (
    BlockingBudget,
    EtcdHealth,
    MissingPods,
    NodeState,
    Overview,
)
from orchestrator.kube.model import CLUSTER_STOPPED, PROBE_LABEL, Pod
from orchestrator.kube.versions import Skew
from orchestrator.maintenance.drain.rules.moved_pods import reattach_command
from orchestrator.maintenance.drain.rules.placement import OUT_OF_SERVICE
from orchestrator.messages import suggest
from orchestrator.messages.text import names, shorten
from orchestrator.output.text import count, limited, short_duration

#: The longest Kubernetes message in a line. JSON output has the whole message.
_MAX_MESSAGE = 120


SKEW_SUFFIXES = {
    Skew.WITHIN: "",
    Skew.NEWER: " (newer than the API server)",
    Skew.TOO_OLD: " (too old for the API server)",
    Skew.UNKNOWN: " (version skew unknown)",
}


def attention_lines(overview: Overview, stopped_runs: Mapping[str, str], at: float, max_rows: int | None) -> list[str]:
    """Describe each problem. `max_rows` applies to each kind of problem separately."""
    permanent_first = sorted(overview.blocking_budgets, key=lambda pdb: pdb.is_permanent, reverse=True)
    blocking = [_blocking_line(pdb) for pdb in permanent_first if not pdb.opened_by_operator]
    overlapping = [
        f"PDBs {' and '.join(overlap.budgets)} in {overlap.namespace} overlap,"
        f" so {count(len(overlap.pods), 'pod')} cannot be evicted ({names(overlap.pods)})"
        for overlap in overview.overlapping
    ]
    is_etcd_unhealthy = overview.etcd.health in (EtcdHealth.DEGRADED, EtcdHealth.FAILING)
    line_groups = (
        list(_control_plane_problems(overview)),
        list(_node_problems(overview.nodes, stopped_runs, at)),
        [f"etcd is {overview.etcd.health.value}"] if is_etcd_unhealthy else [],
        [f"health check {each.check.name}: {each.failure}" for each in overview.checks if each.failure],
        blocking,
        overlapping,
        [_missing_line(each) for each in overview.missing],
        [_unready_line(pod, at) for pod in overview.unready],
        [_left_behind_line(pod) for pod in overview.left_behind],
    )
    return [line for group in line_groups for line in limited(group, max_rows)]


def _left_behind_line(pod: Pod) -> str:
    if pod.move_record:
        return (
            f"pod {pod.key} on {pod.node} was detached from its ReplicaSet by the unfinished run {pod.move_record.run}."
            f" To reattach it: {reattach_command(pod)}"
        )
    delete = suggest.kubectl("delete pods,services -n", pod.namespace, "-l", f"{PROBE_LABEL}={pod.labels[PROBE_LABEL]}")
    return f"probe pod {pod.key} was left by an unfinished run. To delete it: {delete}"


def _blocking_line(pdb: BlockingBudget) -> str:
    text = f"PDB {pdb.budget.key} ({pdb.budget.rule}) blocks evictions: {pdb.why}"
    return f"{text}; not ready: {names(pdb.unready)}" if pdb.unready else text


def _control_plane_problems(overview: Overview) -> Iterator[str]:
    if overview.etcd_looks_empty:
        yield (
            "the API server that answered has no workloads and no control plane nodes: its etcd member may have lost "
            f"its data, and started an empty cluster. To check: {suggest.orchestrator('etcd status')}"
        )
    for node in overview.etcd.strays:
        repair = suggest.orchestrator("etcd replace-member", node)
        yield f"node {node} serves a different etcd cluster, whose writes will be lost. To repair it: {repair}"
    for node in overview.detached_api_servers:
        if node not in overview.etcd.strays:
            yield (
                f"the API server on {node} is not an endpoint of the kubernetes Service: it has just stopped, or it "
                f"serves a different etcd cluster. To check: {suggest.orchestrator('etcd status')}"
            )
    if overview.outdated_addons:
        yield f"{overview.outdated_addons}. To upgrade them: {overview.outdated_addons.remedy}"


def _advice_on_run(run: str, stopped_runs: Mapping[str, str]) -> str:
    """Return what to do about the run that has cordoned a node; "" unless it is an unfinished one of this machine."""
    if run not in stopped_runs:
        return ""
    if resumed := stopped_runs[run]:
        resume, undo = suggest.orchestrator("resume", resumed), suggest.orchestrator("undo", resumed)
        return f"; its run has not finished: `{resume}` or `{undo}`"
    return f"; its run is superseded or abandoned: `{suggest.orchestrator('undo', run, '--abandon')}`"


def _node_problems(nodes: Iterable[NodeState], stopped_runs: Mapping[str, str], at: float) -> Iterator[str]:
    for state in nodes:
        name = state.node.name
        if not state.node.ready:
            yield f"node {name} {_is_or_has_been('NotReady', state.node.ready_since, at)} ({state.node.ready_reason})"
        if state.cordon:
            text = f"node {name} {_is_or_has_been(str(state.cordon), state.cordon.since, at)}"
            yield text + _advice_on_run(state.cordon.run, stopped_runs)
        if state.left_out_of_balancers:
            yield f"node {name} was left out of load balancers. To return it: {suggest.orchestrator('uncordon', name)}"
        if any(taint.key == CLUSTER_STOPPED for taint in state.node.taints):
            yield f"node {name} was stopped with the cluster. To start it: {suggest.orchestrator('cluster start')}"
        elif state.system_taints_text:
            text = f"node {name} is Ready, but unschedulable: taint {state.system_taints_text}"
            if OUT_OF_SERVICE in state.system_taints_text:
                text += f". To return it to service: {suggest.orchestrator('node found', name)}"
            yield text
        if state.skew in (Skew.NEWER, Skew.TOO_OLD):
            yield f"node {name} has an unsupported kubelet: {state.node.kubelet_version}{SKEW_SUFFIXES[state.skew]}"


def _is_or_has_been(description: str, since: float | None, at: float) -> str:
    return f"is {description}" if since is None else f"has been {description} for {short_duration(at - since)}"


def _unready_line(pod: Pod, at: float) -> str:
    where = f"on {pod.node}" if pod.node else "(no node)"
    text = f"pod {pod.key} {where} is not ready"
    if why := unready_why(pod):
        if pod.waiting_message and pod.deleting_since is None:
            why += f": {shorten(pod.waiting_message, _MAX_MESSAGE)}"
        text += f" ({why})"
    if (since := unready_since(pod)) is not None:
        text += f"; began {short_duration(at - since)} ago"
    return text


def _missing_line(missing: MissingPods) -> str:
    identity = missing.application.identity
    wanted = missing.application.wanted or 0
    why = f": {shorten(missing.why, _MAX_MESSAGE)}" if missing.why else ""
    return f"{identity.kind} {identity.namespace}/{identity.name} has {wanted - missing.count} of {wanted} pods{why}"


def unready_since(pod: Pod) -> float | None:
    """Return since when a pod is not ready: by default since its creation."""
    return pod.ready_since or pod.created or None


def unready_why(pod: Pod) -> str:
    """Return why a pod is not ready, or ""."""
    return "terminating" if pod.deleting_since is not None else pod.waiting_reason
