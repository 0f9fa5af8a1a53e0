"""How long the answers of hosts are reused."""

from itertools import count

import pytest

from orchestrator.cluster.answer_cache import AnswerCache, QueryKey
from tests.fakes.time import FakeClock


class CountingHost:
    """Answers with the number of queries that have reached it."""

    def __init__(self):
        self.clock = FakeClock()
        self.cache = AnswerCache(self.clock, max_age_s=1.0)
        self._numbers = count(1)

    def ask(self, *, after_s=0.0):
        self.clock.sleep(after_s)
        return int(self.cache.get_or_ask(QueryKey("n1", "look", None, ()), lambda: str(next(self._numbers))))


@pytest.fixture
def host():
    return CountingHost()


def test_an_answer_is_kept_until_the_block_ends(host):
    with host.cache.keeping_answers():
        during = host.ask(), host.ask(after_s=60)

    assert (during, host.ask()) == ((1, 1), 2)


def test_an_answer_that_had_expired_before_the_block_is_not_kept(host):
    host.ask()
    host.clock.sleep(2)

    with host.cache.keeping_answers():
        assert host.ask() == 2


def test_a_change_of_the_host_drops_a_kept_answer(host):
    with host.cache.keeping_answers():
        host.ask()
        host.cache.invalidate("n1")

        assert host.ask() == 2
