"""Messages of Kubernetes on a line of 80 columns."""

import pytest

from orchestrator.messages.text import shorten

#: As Kubernetes 1.37 writes them.
UNPLACED = (
    "0/3 nodes are available: 1 node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }, 1 node(s) were"
    " unschedulable, 2 node(s) didn't match pod topology spread constraints. {}preemption: 0/3 nodes are available:"
    " 3 Preemption is not helpful for scheduling."
)
WEBHOOK = (
    'Internal error occurred: failed calling webhook "policy.example.com": failed to call webhook: Post'
    ' "https://hook.default.svc:8080/?timeout=2s": dial tcp 10.96.0.7:8080: connect: connection refused'
)
QUOTA = (
    'Error creating: pods "web-7d4b9-x2x" is forbidden: exceeded quota: pods, requested: pods=1, used: pods=0, '
    "limited: pods=0"
)


@pytest.mark.parametrize(
    ("message", "begins", "ends"),
    [
        (UNPLACED.replace("{}", ""), "2 node(s) didn't match pod topology spread constraints …", "…"),
        (UNPLACED.replace("{}", "no new claims to deallocate, "), "2 node(s) didn't match pod topology", "…"),
        ("0/3 nodes are available: 3 Insufficient cpu.", "3 Insufficient cpu", "3 Insufficient cpu"),
        (WEBHOOK, 'failed calling webhook "policy.example.com"', "… connection refused"),
        (QUOTA, "exceeded quota: pods", "limited: pods=0"),
        (f"create Pod db-0 in StatefulSet db failed error: {WEBHOOK}", "failed calling webhook", "refused"),
        ("a line\n and another", "a line and another", "another"),
        ("x" * 200, "", "…"),
    ],
)
def test_the_cause_stays_when_a_message_is_shortened(message, begins, ends):
    text = shorten(message, 76)

    assert len(text) <= 76
    assert text.startswith(begins)
    assert text.endswith(ends)
