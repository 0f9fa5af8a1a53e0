"""The risks that the confirmation of a playbook lists."""

import pytest

from orchestrator.commands.play.risks import describe_risks


@pytest.mark.parametrize(
    ("command", "risk"),
    [
        ("upgrade rollback", "nodes are drained"),
        ("etcd restore --onto=cp-1", "the control plane restarts"),
        ("certificates renew", "the control plane restarts"),
        ("certificates replace-ca", "the control plane restarts"),
        ("cluster stop", "the cluster stops"),
    ],
)
def test_disruptive_command_has_its_risk(command, risk):
    assert risk in describe_risks([command.split()])
