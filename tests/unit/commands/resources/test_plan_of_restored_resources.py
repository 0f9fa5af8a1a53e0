"""The plan of a restore, and the plan that ends it."""

import pytest

from orchestrator.commands.resources.restore import plan as planner


@pytest.fixture
def plan():
    counts = {"workloads": 2, "namespaces": 1}
    return planner.restore(counts, existing="skip", name="p", title="restore", created=["shop"])


def test_each_wave_with_objects_has_a_step_and_owners_come_last(plan):
    assert plan.nodes() == ("namespaces", "workloads", "owners")


def test_undo_names_the_namespaces_that_the_run_created(plan):
    first = next(plan.steps()).id

    (begun,) = planner.undo("r", plan, {first: {}}).steps()
    (unchanged,) = planner.undo("r", plan, {}).steps()

    assert (begun.params.plan, begun.params.undone_run, begun.params.created) == ("p", "r", ("shop",))
    assert unchanged.params.created == ()
