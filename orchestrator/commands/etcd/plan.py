"""Plans that defragment etcd, and that clear the NOSPACE alarm.

`nodes` are the nodes of all members, with the leader's last. They are defragmented one at a time, in that order.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.commands.etcd.steps import Compact, Defragment, DisarmAlarms
from orchestrator.engine.plan import Plan, PlanBuilder

#: A member rewrites about 100 MB per second, and serves no requests during that time.
DEFRAGMENT_S = 900.0
COMPACT_S = 600.0
DISARM_S = 60.0


def defragment(nodes: Sequence[str], *, share: float, min_bytes: int) -> Plan:
    """Defragment each member whose unused space exceeds both `min_bytes` and the fraction `share` of its file."""
    build = PlanBuilder()
    params = Defragment.Params(
        min_unused_fraction=share, min_unused_bytes=min_bytes, always=False, members=tuple(nodes)
    )
    for node in nodes:
        build.add(node, params, DEFRAGMENT_S)
    return build.plan("defrag", f"defragment etcd on {', '.join(nodes)}")


def disarm(nodes: Sequence[str], *, revision: int) -> Plan:
    """Compact the history before `revision`, defragment each member, then clear the alarm."""
    # Source: etcd's documentation, "Maintenance", space quota.
    members = tuple(nodes)
    build = PlanBuilder()
    build.add(nodes[0], Compact.Params(revision=revision), COMPACT_S)
    params = Defragment.Params(min_unused_fraction=0.0, min_unused_bytes=0, always=True, members=members)
    defragment_step_ids = [build.add(node, params, DEFRAGMENT_S) for node in nodes]
    build.add(
        nodes[0], DisarmAlarms.Params(members=members, after=defragment_step_ids[-1], only_nospace=True), DISARM_S
    )
    return build.plan("disarm", "clear etcd's NOSPACE alarm")
