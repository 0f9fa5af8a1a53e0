"""`hosts check` recognizes a node that is this machine."""

import pytest

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.commands.hosts import command as reach
from orchestrator.operations import App
from orchestrator.transport.locate import LocalLocation
from orchestrator.transport.secrets import Secrets
from tests.fakes.sink import Recorder


@pytest.mark.root
def test_a_local_node_is_shown_as_this_machine():
    with reach.open_pool(App(ConnectionSettings(), Recorder()), Secrets(), 0.0) as hosts:
        (found,) = reach.check(hosts, [LocalLocation("cp-1")], at_once=1)

    assert (found.name, found.via, found.error) == ("cp-1", "this machine", "")
    assert found.latency_s is not None
