"""A restore slows down for an overloaded API server."""

import threading

import pytest

from orchestrator.commands.resources.restore.throttle import AT_ONCE, Throttle
from orchestrator.errors import ApiUnreachable


@pytest.mark.parametrize("cause", [{"timed_out": True}, {"status": 504}])
def test_objects_are_sent_one_at_a_time_after_a_timeout(cause):
    throttle, caller, timed_out = Throttle(), threading.current_thread(), []

    def send(entry):
        if threading.current_thread() is not caller:
            timed_out.append(entry)
            raise ApiUnreachable("too slow", remedy="wait", **cause)
        return entry

    sent = [each.value for batch in (range(20), range(20, 40)) for each in throttle.attempt_all(batch, send)]

    assert sent == list(range(40))
    assert 1 <= len(timed_out) <= AT_ONCE


def test_object_that_times_out_on_its_own_fails_before_the_rest_is_sent():
    sent = []

    def send(entry):
        sent.append(entry)
        raise ApiUnreachable("too slow", remedy="wait", timed_out=True)

    first = next(Throttle().attempt_all(range(20), send))

    assert "overloaded" in first.error.remedy
    assert len(sent) <= AT_ONCE + 1
