"""The cluster that the tests on real nodes share. It is always removed afterwards."""

import re
from contextlib import ExitStack, contextmanager
from itertools import groupby

import pytest

from lab import cluster, state, versions
from lab.request import Request
from lab.state import Shape
from tests.api.command import Command
from tests.lab.real import NAME, VERSION, Place, Real

pytest.register_assert_rewrite("tests.lab.certifying", "tests.lab.exercises", "tests.lab.imitation_cases")

#: The shared cluster while it is there.
_shared = ExitStack()
_there = []


@contextmanager
def _running():
    """Three real nodes, for one run of the tests at a time."""
    with state.lock(f"tests-{NAME}"):
        if state.load(NAME):
            cluster.down(NAME)  # left by a killed run
        try:
            yield Real(cluster.up(Request(NAME, Shape(1, 2), VERSION, versions.USUAL)))
        finally:
            cluster.down(NAME)


def _end():
    _there.clear()
    _shared.close()


@pytest.fixture(scope="session")
def _ended():
    """However the tests end, the cluster does not outlive them."""
    yield
    _end()


@pytest.fixture(scope="module")
def real(_ended):
    """The cluster that the tests share."""
    if not _there:
        _there.append(_shared.enter_context(_running()))
    return _there[0]


def _uses_shared_cluster(item):
    return "lab" in item.keywords and "real" in item.fixturenames


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """In each module, tests with their own cluster come first, so that it never runs next to the shared one."""
    modules = groupby(items, key=lambda item: item.path)
    items[:] = [item for _, tests in modules for item in sorted(tests, key=_uses_shared_cluster)]


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item, nextitem):
    """Remove the cluster before a module that starts without it: even an idle cluster takes CPU time."""
    if nextitem and nextitem.path != item.path and not _uses_shared_cluster(nextitem):
        _end()


@pytest.fixture(scope="module")
def place(real, request):
    """A namespace for the tests of a module, empty at first."""
    name = re.sub(r"[^a-z]+", "-", request.module.__name__.rpartition(".")[2])
    real.kubectl("create", "namespace", name)
    made = Place(real, name)
    yield made
    made.clear()
    real.kubectl("delete", "namespace", name, "--wait=false")


@pytest.fixture
def orchestrator(real, tmp_path):
    """The command, as a user runs it against the cluster."""
    command = Command(real.cluster.kubeconfig, tmp_path)
    yield command
    command.end()
