"""A plan before it runs, and what the server would answer to it."""

import pytest

from orchestrator.engine.plan import Blocked, Done, Needed, Step
from orchestrator.engine.runner import Preview
from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, Gone, TryLater
from orchestrator.output.previews import NAMES, answers_text, step_body, text


def preview(decision, *, action="node.drain", node="n1"):
    return Preview(Step(f"0/{node}/{action}", action, node, {}, None), decision)


def test_plan_has_a_line_for_each_step(screen):
    previews = [
        preview(Needed("mark the node unschedulable"), action="node.cordon"),
        preview(Blocked("cannot drain n1: 1 pod blocks it\n  shop/a: no controller", "x")),
        preview(Done("already schedulable"), action="node.uncordon", node="n2"),
    ]

    assert text(previews) == screen


@pytest.mark.parametrize(
    ("decision", "word"), [(Done("a"), "done"), (Needed("a"), "needed"), (Blocked("a", "b"), "blocked")]
)
def test_json_step_has_its_decision(decision, word):
    assert step_body(preview(decision)) == {
        "id": "0/n1/node.drain",
        "action": "node.drain",
        "node": "n1",
        "decision": word,
        "why": "a",
    }


def test_server_dry_run_groups_pods_by_answer(screen):
    evicted = [(f"shop/web-{i}", Evicted()) for i in range(NAMES + 2)]
    others = [Gone(), BudgetExhausted("needs 2", "web", None), TryLater("busy"), Denied("forbidden", "ask")]

    assert answers_text([*evicted, *((f"shop/db-{i}", answer) for i, answer in enumerate(others))]) == screen
