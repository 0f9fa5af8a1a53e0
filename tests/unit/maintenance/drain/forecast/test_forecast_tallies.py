"""The scheduler keeps its counts of pods and domains while nodes and pods change."""

import weakref

import pytest

from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.scheduler import Scheduler, Unfit
from tests.fakes.manifests import HOSTNAME, ZONE, away_from, deployment, facts, near, node, spread

NODES = [node("n1", zone="a"), node("n2", zone="a"), node("n3", zone="b"), node("n4", zone="c"), node("n5")]
CHANGES = [
    lambda scheduler, pods: scheduler.set_cordoned("n4", cordoned=True),
    lambda scheduler, pods: scheduler.move(pods[0], ""),
    lambda scheduler, pods: scheduler.move(pods[1], "n5"),
    lambda scheduler, pods: scheduler.set_cordoned("n3", cordoned=True),
    lambda scheduler, pods: scheduler.move(pods[0], "n2"),
    lambda scheduler, pods: scheduler.set_cordoned("n4", cordoned=False),
    lambda scheduler, pods: scheduler.set_present("n3", present=False),
    lambda scheduler, pods: scheduler.set_present("n4", present=False),
    lambda scheduler, pods: scheduler.set_present("n4", present=True),
]


def fitting(scheduler, pod):
    found = scheduler.feasible_nodes(pod)
    return found if isinstance(found, Unfit) else sorted(found)


@pytest.mark.parametrize(
    "rule",
    [
        {"topologySpreadConstraints": spread("web", ZONE)},
        {"topologySpreadConstraints": spread("web", ZONE, nodeTaintsPolicy="Honor")},
        {"topologySpreadConstraints": spread("web", HOSTNAME, nodeTaintsPolicy="Honor")},
        {"affinity": away_from("web", ZONE)},
        {"affinity": near("web", ZONE)},
    ],
)
def test_counts_that_were_kept_give_the_same_nodes_as_new_ones(rule):
    lookup = Lookup(facts(NODES, deployment("web", "n1", "n2", "n3", **rule)))
    kept, pods = Scheduler(lookup), lookup.active_pods

    for done, change in enumerate(CHANGES, start=1):
        kept.feasible_nodes(pods[0])
        change(kept, pods)
        new = Scheduler(lookup)
        for each in CHANGES[:done]:
            each(new, pods)

        assert fitting(kept, pods[0]) == fitting(new, pods[0])


def test_lookup_is_freed_without_the_garbage_collector():
    lookup = Lookup(facts(NODES, deployment("web", "n1", topologySpreadConstraints=spread("web", ZONE))))
    Scheduler(lookup).feasible_nodes(lookup.active_pods[0])
    reference = weakref.ref(lookup)

    del lookup

    assert reference() is None


def test_pods_of_a_large_namespace_are_found_by_label():
    lookup = Lookup(facts(NODES, deployment("web", "n1"), deployment("batch", *["n2"] * 101)))
    [web] = lookup.pods_on["n1"]

    assert (
        lookup.selected_pods(Selector(web.labels), web.namespace) == lookup.selected_pods(Selector(web.labels)) == [web]
    )
