"""The question before a run, and the line that introduces it."""

import pytest

from orchestrator.cli.context import confirm
from orchestrator.cli.perform import describe_plan
from orchestrator.commands.resources.restore.plan import restore
from orchestrator.engine.plan import PlanBuilder
from orchestrator.features import run_kind
from orchestrator.maintenance.drain.cordon_steps import Cordon
from tests.fakes.terminal import terminal


def plan(kind, title, *nodes, **common):
    build = PlanBuilder(**common)
    build.wave(*([build.step(node, Cordon.Params(owner="ann", reason=""), 60.0)] for node in nodes))
    return build.plan(kind, title)


@pytest.mark.parametrize(
    ("typed", "confirmed"), [("y\n", True), (" YES \n", True), ("\n", False), ("no\n", False), ("", False)]
)
def test_only_yes_confirms(typed, confirmed):
    with terminal(typed) as shown:
        assert confirm(plan("drain", "drain 2 nodes", "n1", "n2")) is confirmed

    assert shown.getvalue() == f"Proceed? [y/N] {typed}"


@pytest.mark.parametrize(("typed", "confirmed"), [("prod\n", True), ("y\n", False), ("Prod\n", False)])
def test_plan_for_a_whole_cluster_is_confirmed_with_its_name(typed, confirmed):
    with terminal(typed):
        assert confirm(plan("restore", "restore", "cp-1", cluster_name="prod")) is confirmed


def test_introduction_names_the_cluster_and_the_nodes():
    line = describe_plan(plan("drain", "drain 2 nodes", "n1", "n2"), "prod")

    assert "prod" in line
    assert line.endswith("(n1, n2)")


def test_introduction_names_each_node_once_and_adds_the_consequence():
    line = describe_plan(plan("node-remove", "remove n1, n2", "n1", "n2"), "prod")

    assert line.count("n1") == 1
    assert line.endswith(f"n2{run_kind('node-remove').prompt_suffix}")


def test_introduction_does_not_list_parts_that_are_not_nodes():
    objects = restore({"namespaces": 1, "workloads": 2}, existing="skip", name="p", title="restore", created=())

    assert "workloads" not in describe_plan(objects, "prod")
