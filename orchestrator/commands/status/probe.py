"""`status --probe`: start a temporary pod on each node, to test pod startup, the network, DNS and Services."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping

from orchestrator.cli.output import warn
from orchestrator.cluster.connection import Connection
from orchestrator.commands.status.schema import ProbeShape
from orchestrator.maintenance.health.probe.facts import BASIC_CHECKS, ProbeResult
from orchestrator.maintenance.health.probe.prober import Prober
from orchestrator.messages.text import names
from orchestrator.output.text import wrap_to_terminal


def probe_nodes(app: Connection) -> dict[str, ProbeResult]:
    """Probe all nodes that can take pods. `status` reports the others anyway."""
    nodes = [node for node in app.writer.nodes() if not node.problems]
    prober = Prober(app.writer, app.clock, f"status-{secrets.token_hex(8)}")
    results = prober.probe(nodes, {node.name: BASIC_CHECKS for node in nodes})
    if prober.cleanup_warning:
        warn(prober.cleanup_warning)
    return results


def probe_shapes(results: Mapping[str, ProbeResult]) -> list[ProbeShape]:
    """Return the results for the JSON document."""
    return [ProbeShape(node, list(each.passed), each.problem, each.not_checked) for node, each in results.items()]


def probe_lines(results: Mapping[str, ProbeResult]) -> Iterator[str]:
    """Format the results, once for all nodes that share one."""
    nodes_by_outcome: dict[str, list[str]] = {}
    for node, result in results.items():
        parts = [f"passed: {', '.join(result.passed)}"] if result.passed else []
        if result.not_checked:
            parts.append(f"not checked: {result.not_checked}")
        outcome = f"FAILED: {result.problem}" if result.failed else "; ".join(parts)
        nodes_by_outcome.setdefault(outcome, []).append(node)
    yield "PROBE" if results else "PROBE: no node can take pods"
    for outcome in sorted(nodes_by_outcome):
        yield f"  {names(nodes_by_outcome[outcome], max_names=3)}"
        yield from wrap_to_terminal(f"    {outcome}", indent=6)
