"""`--accept Unhealthy=NODE` excuses a worker, but never a control plane node, which etcd may need for its quorum."""

import pytest

from orchestrator.engine.plan import Done, Needed
from orchestrator.errors import ApiUnreachable
from orchestrator.maintenance.health.gates.conditions import CUSTOM, NODE, HealthCondition, Scope
from orchestrator.maintenance.health.gates.current_problems import find_problems
from orchestrator.maintenance.health.gates.excuses import ACCEPTED, AcceptedSubjects
from orchestrator.maintenance.health.gates.steps import HealthGate
from tests.fakes.steps import decision_of, step, stored


@pytest.mark.parametrize(("node", "expected"), [("node-1", Done), ("cp-1", Needed)])
def test_accepted_node_that_is_not_ready_passes_only_if_it_is_a_worker(node, expected):
    gate = step("cluster.gate", node, control_planes=["cp-1", "cp-2", "cp-3"])
    history = {gate.id: {}, ACCEPTED: stored(AcceptedSubjects(subjects=(node,)))}
    facts = HealthGate.Facts(problems=["not Ready"], node_problems=["not Ready"])

    decision = decision_of(HealthGate(), facts, gate, history)

    assert isinstance(decision, expected)


def test_only_what_the_node_condition_has_found_is_a_problem_of_the_node():
    def unreadable(_reader, _scope):
        raise ApiUnreachable("node-1 cannot be read", remedy="wait")

    scope = Scope("node-1", ("cp-1",))
    not_ready = HealthCondition(problems=lambda *_: ["not Ready"])
    custom = HealthCondition(problems=lambda *_: ["node-1 has an alert"])

    found = find_problems(None, scope, {NODE: not_ready, CUSTOM: custom})
    unread = find_problems(None, scope, {NODE: HealthCondition(problems=unreadable)})

    assert found == (["not Ready", "node-1 has an alert"], ["not Ready"])
    assert unread == (["node-1 cannot be read"], [])
