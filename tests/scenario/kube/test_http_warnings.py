"""Events that explain why a pod or its controller is stuck."""

import pytest

from orchestrator.kube.cluster import ApiReader
from tests.fakes import wire
from tests.fakes.server import ok
from tests.fakes.sink import Recorder

EVENTS = "/api/v1/namespaces/shop/events"
FAILED = {"type": "Warning", "message": "Error creating: exceeded quota", "lastTimestamp": wire.at(100)}
CREATED = {"type": "Normal", "message": "Created pod: web-1", "lastTimestamp": wire.at(200)}
#: As the scheduler writes them.
UNPLACED = {"type": "Warning", "message": "0/2 nodes are available", "lastTimestamp": None}
UNPLACED |= {"eventTime": "1970-01-01T00:01:00.000000Z", "series": {"lastObservedTime": "1970-01-01T00:05:00.000000Z"}}


def late(event, version):
    """At the same second as others: only its version says which is newer."""
    return {**event, "lastTimestamp": wire.at(300), "metadata": {"resourceVersion": str(version)}}


@pytest.fixture
def warning(server, clock, tmp_path):
    def ask(*events):
        server.on("GET", EVENTS, ok(wire.listed(*events)))
        return ApiReader(server.session(tmp_path), clock, Recorder()).newest_warning("shop", "uid-1")

    return ask


@pytest.mark.parametrize(
    ("events", "said"),
    [
        ((), ""),
        ((FAILED,), "Error creating: exceeded quota"),
        ((FAILED, CREATED), ""),
        ((FAILED, CREATED | {"reason": "SandboxChanged"}), "Error creating: exceeded quota"),
        ((CREATED, UNPLACED, FAILED), "0/2 nodes are available"),
        ((late(FAILED, 12), late(CREATED, 9)), "Error creating: exceeded quota"),
        ((late(FAILED, 9), late(CREATED, 12)), ""),
    ],
)
def test_only_the_newest_event_counts_and_a_success_clears_a_failure(warning, events, said):
    assert warning(*events) == said


def test_the_server_selects_the_events_of_the_object(server, warning):
    warning()

    assert server.requests[0].query["fieldSelector"] == "involvedObject.uid=uid-1"
