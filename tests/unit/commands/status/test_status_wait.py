"""Wait until nothing in the cluster needs attention."""

import pytest

from orchestrator.commands.status.attention import summary
from orchestrator.commands.status.wait import wait_until_clear
from orchestrator.errors import ApiForbidden, ApiUnreachable
from tests.fakes.sink import Recorder
from tests.fakes.statuses import node, pod, status
from tests.fakes.time import FakeClock

CLEAR = status([node()], [pod()])
CORDONED = status([node(unschedulable=True)], [pod()])
SICK = status([node()], [pod(ready=False)])
UNREACHABLE = ApiUnreachable("the server does not answer", remedy="look")


class Cluster:
    """Returns one reading after another, repeats the last one, and records the times."""

    def __init__(self, *readings, takes_s=0.0):
        self.clock = FakeClock()
        self.sink = Recorder()
        self.read_at = []
        self._readings = list(readings)
        self._takes_s = takes_s

    def read(self):
        self.read_at.append(self.clock.now())
        self.clock.pass_to(self.clock.now() + self._takes_s)
        reading = self._readings.pop(0) if len(self._readings) > 1 else self._readings[0]
        if isinstance(reading, Exception):
            raise reading
        return reading

    def wait(self, timeout_s=600.0):
        return wait_until_clear(self.read, self.clock, self.sink, timeout_s)

    def lines(self):
        return [event.fields["why"] for event in self.sink.named("status.waiting")]


def test_a_healthy_cluster_is_read_once():
    cluster = Cluster(CLEAR)

    assert cluster.wait() is CLEAR
    assert (cluster.read_at, cluster.lines()) == ([0.0], [])


def test_each_change_of_what_is_waited_for_is_reported_once():
    cluster = Cluster(CORDONED, CORDONED, SICK, SICK, CLEAR)

    assert cluster.wait() is CLEAR
    assert cluster.read_at == [0.0, 5.0, 10.0, 15.0, 20.0]
    assert cluster.lines() == [summary(CORDONED.overview), summary(SICK.overview)]


def test_when_time_is_up_the_last_reading_is_the_result():
    cluster = Cluster(CORDONED, CORDONED, CORDONED, SICK)

    assert cluster.wait(12.0) is SICK
    assert cluster.read_at == [0.0, 5.0, 10.0, 12.0]


def test_a_zero_timeout_reads_once():
    cluster = Cluster(CORDONED)

    assert cluster.wait(0.0) is CORDONED
    assert (cluster.read_at, cluster.lines()) == ([0.0], [])


def test_a_reading_that_lasts_longer_than_the_time_is_the_last_one():
    cluster = Cluster(CORDONED, takes_s=20.0)

    assert cluster.wait(10.0) is CORDONED
    assert cluster.read_at == [0.0]


def test_an_unreachable_api_server_is_waited_for():
    cluster = Cluster(CORDONED, UNREACHABLE, UNREACHABLE, CLEAR)

    assert cluster.wait() is CLEAR
    assert cluster.lines() == [summary(CORDONED.overview), str(UNREACHABLE)]


def test_an_api_server_that_is_unreachable_at_the_timeout_is_an_error():
    cluster = Cluster(CORDONED, UNREACHABLE)

    with pytest.raises(ApiUnreachable):
        cluster.wait(60.0)
    assert cluster.clock.now() == 60.0


def test_a_permanent_error_is_raised_immediately():
    cluster = Cluster(CORDONED, ApiForbidden("forbidden", remedy="ask"))

    with pytest.raises(ApiForbidden):
        cluster.wait()
    assert cluster.clock.now() == 5.0
