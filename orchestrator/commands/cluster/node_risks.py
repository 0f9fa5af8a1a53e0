"""Warnings about nodes that may not come back from a stop, and about the data on those that a start skips."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.cluster.connection import Connection
from orchestrator.commands.cluster import order
from orchestrator.commands.cluster.facts import StopRecord
from orchestrator.engine.parallel import run_all
from orchestrator.kube.model import Node
from orchestrator.maintenance.nodes.updates.readiness import READINESS, host_findings
from orchestrator.maintenance.preflight import Severity
from orchestrator.messages.text import names


def node_warnings(app: Connection, nodes: Sequence[Node], skipped_hosts: Sequence[str]) -> Iterator[str]:
    """Yield the warnings before a stop: about an autoscaler, and about nodes that would not survive a reboot."""
    if app.reader.has_cluster_autoscaler():
        yield "the Cluster Autoscaler may add nodes for the pending pods; scale it to 0 first"
    yield from _boot_warnings(app, [node for node in nodes if node.name not in skipped_hosts])


def _boot_warnings(app: Connection, nodes: Sequence[Node]) -> Iterator[str]:
    """Yield what would keep a node from running after a reboot. Only warn: a power cut cannot be postponed."""
    answers = run_all([node.name for node in nodes], lambda name: app.reader.ask(name, READINESS))
    for node in nodes:
        for finding in host_findings(node, answers[node.name], reboots=True):
            if finding.severity is Severity.ERROR:
                yield f"{node.name}: {finding.text}\n  hint: {finding.remedy}"


def data_warnings(record: StopRecord | None, skipped_hosts: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each application that Kubernetes may move away from its data on a skipped node."""
    # Source: admission plugin DefaultTolerationSeconds: pods tolerate an unreachable node for 300 s.
    for application in record.applications if record else ():
        nodes = [node for node in application.data_on if node in skipped_hosts]
        can_change_node = not application.node_bound
        is_storage_or_system = application.stay_reason == order.NEEDED_BY_OTHERS
        if nodes and can_change_node and not is_storage_or_system:
            yield (
                f"{application} has local data on {names(nodes)}, and Kubernetes may restart it elsewhere without"
                " that data after 5 minutes"
            )
