"""Forecasts of clusters that are given as objects, by the names of their workloads."""

import msgspec

from orchestrator.maintenance.drain.forecast import drains, node_loss, plan
from tests.fakes.manifests import facts
from tests.fakes.world import FLAGS

#: The defaults of the command line.
DEFAULTS = msgspec.structs.replace(FLAGS, move_first="auto", replacement_timeout_s=300.0)


def assert_impact(found, verdict, *terms):
    """Check a workload's verdict, and that the reason contains these objects, numbers or standard terms."""
    assert found.worst_impact.verdict is verdict, found.worst_impact
    assert all(term in found.worst_impact.why for term in terms), found.worst_impact.why


def by_name(forecast):
    return {each.identity.name: each for each in forecast.applications}


def through(stages, *objects, unread=(), **flags):
    return drains.forecast(facts(*objects, unread=unread), stages, msgspec.structs.replace(DEFAULTS, **flags))


def drain(*objects, nodes=("n1",), **how):
    return by_name(through(plan.drain_stages([node] for node in nodes), *objects, **how))


def reboot(*objects, nodes=("n1",), **how):
    return by_name(through(plan.reboot_stages(nodes), *objects, **how))


def remove(*objects, nodes=("n1",), **how):
    return by_name(through(plan.drain_stages(([node] for node in nodes), removed=True), *objects, **how))


def lose(*objects, nodes=("n1",), fenced=False):
    return by_name(node_loss.forecast(facts(*objects), nodes, fenced=fenced))
