"""Find out which safeguards a cluster needs while its nodes are taken out of service.

Safeguards are waits around each node: for the user's health checks and those for storage, for load balancers to
remove or add the node, and for its volumes to detach.
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.journal import Contents
from orchestrator.errors import ApiForbidden, BadUsage
from orchestrator.kube.model import Node
from orchestrator.maintenance.health.custom import preflight
from orchestrator.maintenance.health.custom.ask import validate_and_run
from orchestrator.maintenance.health.custom.model import check_names
from orchestrator.maintenance.health.custom.settings import RollSettings
from orchestrator.maintenance.preflight import CLUSTER, Check, Severity
from orchestrator.maintenance.rolling.safeguards import Safeguards
from orchestrator.maintenance.runs.stored.earlier_runs import broken_since
from orchestrator.messages import suggest

STORAGE_AT_RISK = Check("StorageAtRisk", Severity.WARNING, "several nodes with replicas go down at once")
LOAD_BALANCERS_UNKNOWN = Check(
    "LoadBalancersUnknown", Severity.WARNING, "Services cannot be listed, so nodes are not taken out of load balancers"
)


def read_safeguards(
    reader: ClusterReader,
    settings: RollSettings,
    nodes: Iterable[Node],
    *,
    max_unavailable: int = 1,
    unfinished: Contents | None = None,
) -> Safeguards:
    """Run the health checks once, and look for load balancers and attached volumes. Nothing is changed.

    Raise BadUsage, with the check's line, if the cluster does not know its resource type. `unfinished` is an earlier
    run of the same command: checks that have begun to fail since it started are reported as errors.
    """
    results = validate_and_run(reader, settings.enabled_checks)
    if mistakes := [f"{each.check.source}: {each.error}" for each in results if each.is_misconfigured]:
        remedy = "if only some of your clusters have it, add `optional: true`"
        remedy += f"\nto list the types: {suggest.kubectl('api-resources')}"
        raise BadUsage("\n".join(mistakes), remedy=remedy)
    checks = preflight.required_checks(results)
    findings = list(preflight.findings(results))
    if unfinished:
        findings += broken_since(unfinished, results)

    storage_checks = [check for check in checks if check.storage]
    if max_unavailable > 1 and storage_checks:
        text = f"up to {max_unavailable} nodes go down at once, and may hold all replicas of a volume"
        remedy = f"unless the replicas ({check_names(storage_checks)}) allow that, take down one node at a time"
        findings.append(STORAGE_AT_RISK.finding(CLUSTER, text, remedy))

    try:
        balancer_delay_s = _read_balancer_delay_s(reader, settings)
    except ApiForbidden:
        balancer_delay_s = 0.0
        text = "nodes stay in load balancers, if there are any, because Services cannot be listed"
        findings.append(LOAD_BALANCERS_UNKNOWN.finding(CLUSTER, text, "grant `list services`"))

    return Safeguards(
        checks=checks,
        timeout_s=settings.timeout_s or None,
        balancer_delay_s=balancer_delay_s,
        detach=any(node.attached_volumes for node in nodes),
        findings=tuple(findings),
    )


def _read_balancer_delay_s(reader: ClusterReader, settings: RollSettings) -> float:
    """Return the configured delay if the cluster has load balancers. With 0, nodes are not taken out of any."""
    if not settings.balancer_delay_s:
        return 0.0
    return settings.balancer_delay_s if reader.load_balancers() else 0.0
