"""Worker threads: running tasks in the background, following sources, and collecting all results in one place."""

import queue
import threading
from contextlib import contextmanager

import pytest

from orchestrator.engine.parallel import TaskFailed, Workers

#: Far more than anything here takes: only a test that fails waits for it.
RETRY_TIMEOUT_S = 60.0


@pytest.fixture
def workers():
    with Workers(3) as workers:
        yield workers


def taken(workers, count):
    return [workers.take(RETRY_TIMEOUT_S) for _ in range(count)]


class Source:
    """Items until it is left; `error` is raised by the next."""

    def __init__(self):
        self.items = queue.SimpleQueue()
        self.left = threading.Event()
        self.thread = None

    @contextmanager
    def open(self):
        try:
            yield self._read()
        finally:
            self.left.set()
            self.items.put(StopIteration())

    def _read(self):
        self.thread = threading.current_thread()
        while not isinstance(item := self.items.get(), StopIteration):
            if isinstance(item, Exception):
                raise item
            yield item


def test_result_of_a_task_is_returned(workers):
    for i in range(10):
        workers.submit(str(i), lambda i=i: i * i)

    assert sorted(taken(workers, 10)) == [i * i for i in range(10)]


def test_error_of_a_task_is_returned_with_its_name(workers):
    workers.submit("web-1", lambda: 1 / 0)

    (found,) = taken(workers, 1)
    assert isinstance(found, TaskFailed)
    assert found.name == "web-1"
    assert isinstance(found.error, ZeroDivisionError)


def test_a_thread_continues_after_work_that_failed():
    with Workers(1) as workers:
        workers.submit("bad", lambda: 1 / 0)
        workers.submit("good", lambda: "done")

        assert taken(workers, 2)[1] == "done"


def test_all_workers_run_in_parallel(workers):
    together = threading.Barrier(3)
    for i in range(3):
        workers.submit(str(i), lambda: together.wait(RETRY_TIMEOUT_S))

    assert sorted(taken(workers, 3)) == [0, 1, 2]


def test_parallel_tasks_are_limited_to_the_number_of_workers(workers):
    lock, running, most = threading.Lock(), [], []
    full = threading.Barrier(3)

    def work():
        with lock:
            running.append(1)
            most.append(len(running))
        full.wait(RETRY_TIMEOUT_S)
        with lock:
            running.pop()
        return "done"

    for i in range(12):
        workers.submit(str(i), work)

    assert taken(workers, 12) == ["done"] * 12
    assert max(most) == 3


def test_threads_are_started_only_for_work_that_is_there():
    threads = set()
    with Workers(50) as workers:
        for _ in range(20):
            workers.submit("who", threading.current_thread)
            threads.add(workers.take(RETRY_TIMEOUT_S))

    assert len(threads) == 1


def test_items_of_a_source_arrive_in_their_order(workers):
    source = Source()
    workers.follow("watch", source.open())
    for i in range(5):
        source.items.put(i)

    assert taken(workers, 5) == [0, 1, 2, 3, 4]


def test_a_source_that_breaks_arrives_as_such_with_its_name(workers):
    source = Source()
    workers.follow("watch.pods", source.open())
    source.items.put("first")
    source.items.put(ValueError("broken"))

    first, found = taken(workers, 2)
    assert first == "first"
    assert (found.name, str(found.error)) == ("watch.pods", "broken")


def test_take_with_a_zero_timeout_does_not_wait(workers):
    assert workers.take(0) is None
    assert workers.take(-1) is None


def test_take_respects_its_timeout(workers):
    assert workers.take(0.001) is None


def test_exit_closes_the_sources_and_stops_the_threads():
    source = Source()
    with Workers(2) as workers:
        workers.follow("watch", source.open())
        source.items.put("first")
        workers.submit("who", threading.current_thread)
        found = taken(workers, 2)

    worker = next(item for item in found if isinstance(item, threading.Thread))
    worker.join(RETRY_TIMEOUT_S)
    source.thread.join(RETRY_TIMEOUT_S)
    assert source.left.is_set()
    assert not worker.is_alive()
    assert not source.thread.is_alive()


def test_hanging_request_does_not_block_the_exit():
    hangs = threading.Event()
    with Workers(1) as workers:
        workers.submit("hangs", hangs.wait)
        threads = [t for t in threading.enumerate() if t.name.startswith("worker-")]

    assert threads
    assert all(t.daemon for t in threads)
    hangs.set()
