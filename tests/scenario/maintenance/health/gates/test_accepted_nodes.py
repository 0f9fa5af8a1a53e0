"""`--accept Unhealthy=NODE` excuses a worker, but never a control plane node, which etcd may need for its quorum."""

import pytest

from orchestrator.engine.plan import Done, Needed
from orchestrator.maintenance.health.gates.excuses import ACCEPTED, AcceptedSubjects
from orchestrator.maintenance.health.gates.steps import HealthGate
from tests.fakes.steps import decision_of, step, stored


@pytest.mark.parametrize(("node", "expected"), [("node-1", Done), ("cp-1", Needed)])
def test_accepted_node_that_is_not_ready_passes_only_if_it_is_a_worker(node, expected):
    gate = step("cluster.gate", node, control_planes=["cp-1", "cp-2", "cp-3"])
    history = {gate.id: {}, ACCEPTED: stored(AcceptedSubjects(subjects=(node,)))}

    decision = decision_of(HealthGate(), HealthGate.Facts(problems=[f"{node} is not Ready"]), gate, history)

    assert isinstance(decision, expected)
