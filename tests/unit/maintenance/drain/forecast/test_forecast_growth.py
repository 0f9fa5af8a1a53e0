"""An eviction costs the same, however large the cluster is. Calls are counted, so no machine is too slow."""

import cProfile
from functools import cache

import pytest

from lab.bench import planning
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.plan import stages_of
from orchestrator.maintenance.drain.forecast.simulations import Removal, simulate

facts_of = cache(planning.facts_of)


def calls_for_each_eviction(case, nodes):
    """Count only one simulation: small clusters get more of them than large ones, which would hide the growth."""
    facts = facts_of(nodes)
    removals = {pod.key: Removal.EVICTED for pod in facts.pods if pod.controller.kind != "DaemonSet"}
    with cProfile.Profile() as profile:
        departures = next(simulate(Lookup(facts), stages_of(case(facts)), removals, respects_pdbs=True))
    assert all(each.has_left_node for each in departures)
    return sum(entry.callcount for entry in profile.getstats()) / len(departures)


@pytest.mark.parametrize("case", planning.CASES.values())
def test_an_eviction_takes_no_more_calls_in_a_large_cluster_than_in_a_small_one(case):
    small, large = calls_for_each_eviction(case, 30), calls_for_each_eviction(case, 120)

    assert large / small < 1.05
