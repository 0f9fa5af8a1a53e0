"""The plan of `cordon`. It is not in `maintenance/drain/plan.py`, which imports every part of a drain."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.maintenance.drain.cordon_steps import PATCH_TIMEOUT_S, Cordon


def cordon(nodes: Sequence[str], *, owner: str, reason: str) -> Plan:
    """Cordon all nodes together."""
    build = PlanBuilder()
    params = Cordon.Params(owner=owner, reason=reason)
    build.wave(*([build.step(node, params, PATCH_TIMEOUT_S)] for node in dict.fromkeys(nodes)))
    return build.plan("cordon", f"cordon {nodes[0]}" if len(nodes) == 1 else f"cordon {len(nodes)} nodes")
