"""How planning from facts grows with the cluster: waves, plan and forecast, without an API server."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lab import progress
from lab.bench import large_cluster
from lab.bench.report import table
from orchestrator.commands.forecast.saved import ClusterFiles
from orchestrator.maintenance.drain import plan as drains
from orchestrator.maintenance.drain.forecast.drains import forecast
from orchestrator.maintenance.drain.forecast.plan import stages_of
from orchestrator.maintenance.drain.forecast.survey import read_facts
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.drain.rules.waves import parse_size, waves
from orchestrator.maintenance.nodes.updates import plan as reboots
from orchestrator.maintenance.nodes.updates.options import SystemOptions

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from orchestrator.engine.plan import Plan
    from orchestrator.maintenance.drain.forecast.facts import ClusterFacts

SIZES = (1250, 2500, 5000, 10000, 20000)
#: The defaults of the command line.
_FLAGS = DrainParams(
    force=False, ignore_daemonsets=True, delete_emptydir_data=False, grace_period_s=None, pod_selector="",
    disable_eviction=False, skip_wait_for_delete_timeout_s=0, parallel=16,
    move_first="auto", replacement_timeout_s=300.0,
)  # fmt: skip


def facts_of(nodes: int) -> ClusterFacts:
    """Return the facts of a generated cluster."""
    files = ClusterFiles(("", each) for each in large_cluster.objects(nodes))
    return read_facts(files, time.time(), drained=(), removed=True)


def drain_pool(facts: ClusterFacts) -> Plan:
    """Plan `drain -l pool=blue --max-unavailable 10%`."""
    names = [node.name for node in facts.nodes if node.labels["pool"] == "blue"]
    groups = waves(names, parse_size("10%"), facts.pods)
    return drains.drain(names, owner="", reason="", flags=_FLAGS, timeout_s=None, waves=groups)


def reboot_all(facts: ClusterFacts) -> Plan:
    """Plan a reboot of all nodes, one by one."""
    hosts = [reboots.HostTask(node.name, reboot=True) for node in facts.nodes]
    return reboots.build_plan(hosts, (), SystemOptions("reboot", "", _FLAGS, None))


CASES: Mapping[str, Callable[[ClusterFacts], Plan]] = {"drain": drain_pool, "reboot": reboot_all}


@dataclass(frozen=True, slots=True)
class Planned:
    """What planning cost in a cluster of one size."""

    nodes: int
    cpu_s: Mapping[str, float]  # for each of `CASES`


def measure(sizes: Iterable[int]) -> list[Planned]:
    """Plan and forecast each case once in a cluster of each size."""
    found = []
    for nodes in sizes:
        with progress.step(f"planning for {nodes} nodes"):
            facts = facts_of(nodes)
            found.append(Planned(nodes, {name: _cpu_s(case, facts) for name, case in CASES.items()}))
    return found


def _cpu_s(case: Callable[[ClusterFacts], Plan], facts: ClusterFacts) -> float:
    began = time.process_time()
    forecast(facts, stages_of(case(facts)), _FLAGS)
    return time.process_time() - began


def text(found: Sequence[Planned]) -> str:
    """Return the table, with what was to be reached."""
    first, last = found[0], found[-1]

    def allowed(each: Planned) -> float:
        return each.nodes * math.log(each.nodes) / (first.nodes * math.log(first.nodes))

    def growth(each: Planned, case: str) -> float:
        return each.cpu_s[case] / first.cpu_s[case]

    head = ["nodes", *(cell for case in CASES for cell in (f"{case}, CPU s", "growth")), "n log n"]
    rows = [
        [
            f"{each.nodes:,}",
            *(cell for case in CASES for cell in (f"{each.cpu_s[case]:.2f}", f"**{growth(each, case):.1f}**")),
            f"{allowed(each):.1f}",
        ]
        for each in found
    ]
    verdicts = [f"{case}: {'reached' if growth(last, case) <= allowed(last) else '**missed**'}" for case in CASES]
    return f"{table(head, rows)}\n\nNo worse than n log n: {'; '.join(verdicts)}."
