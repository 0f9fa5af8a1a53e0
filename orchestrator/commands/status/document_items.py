"""Convert nodes, applications and pods to their items in the JSON document of `status`."""

from __future__ import annotations

from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.commands.status import schema
from orchestrator.commands.status.attention_lines import unready_since, unready_why
from orchestrator.commands.status.overview import (
    MissingPods,
    NodeState,
)
from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import Application
from orchestrator.maintenance.drain.rules.placement import NodeCordon
from orchestrator.output.bodies import build, iso


def node_item(state: NodeState, reboot: RebootNeed | None) -> schema.NodeShape:
    """Convert a node. `reboot` is None without `--hosts`."""
    node = state.node
    return build(
        schema.NodeShape,
        state,
        node,
        ready_since=iso(node.ready_since),
        cordon=_cordon(state.cordon) if state.cordon else None,
        empty=state.why_empty or None,
        reboot=reboot,
    )


def _cordon(cordon: NodeCordon) -> schema.CordonShape:
    return schema.CordonShape(
        owner=cordon.owner or None,
        reason=cordon.reason,
        run=cordon.run or None,
        manager=cordon.manager or None,
        since=iso(cordon.since),
    )


def application_item(application: Application) -> schema.ApplicationShape:
    """Convert an application."""
    return build(
        schema.ApplicationShape,
        application,
        application.identity,
        pods=application.pod_count,
        nodes=dict(application.nodes),
    )


def missing_pods_item(missing: MissingPods) -> schema.MissingShape:
    """Convert an application with fewer pods than desired."""
    application = missing.application
    return build(
        schema.MissingShape, missing, application.identity, wanted=application.wanted or 0, missing=missing.count
    )


def unready_pod_item(pod: Pod) -> schema.UnreadyShape:
    """Convert a pod that is not ready."""
    return schema.UnreadyShape(
        pod=pod.key,
        node=pod.node or None,
        phase=pod.phase,
        since=iso(unready_since(pod)),
        why=unready_why(pod),
        message=pod.waiting_message,
    )
