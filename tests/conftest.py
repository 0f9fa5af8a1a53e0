"""Shared fixtures. Real control planes start on first use, and stop at the end of the module or the session."""

import gc
import os
import shutil
import signal
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest
from syrupy.extensions.single_file import SingleFileSnapshotExtension, WriteMode
from xdist.scheduler import LoadScopeScheduling

from lab import forbidden, testtools, versions
from lab.api import objects, tier
from lab.api.client import Client
from lab.processes import usable_cores
from lab.suites.catalog import REAL_NODE_TESTS
from orchestrator.cli import command_line
from tests.api.command import Command

#: The suite `api-newest` repeats the tests of the API on the newest release, with the etcd that its kubeadm starts.
API_VERSION = os.environ.get("LAB_VERSION", versions.API_TIER)
#: Otherwise control planes have a prebuilt etcd 3.4, unless their tests are marked `compiled`. So have old versions.
READY_MADE = "LAB_VERSION" not in os.environ or versions.before(API_VERSION, 31)
#: `make test` leaves out tests with these markers, and API tests that are not `essential`.
OUTSIDE_MAKE_TEST = {"root", "compiled", "lab", "lab_full"}
#: Coverage triples the time of tests with these markers, and they reach no lines that other tests miss.
WITHOUT_COVERAGE = {"matrix", "hypothesis", "scans_source"}
#: The trace functions of coverage, or of a debugger.
TRACERS = pytest.StashKey()
#: Test IDs that begin like this run in one process, so that they use one cluster at a time.
LANES = {
    "real nodes": REAL_NODE_TESTS,
    "control plane": (
        "tests/api/",
        *(f"tests/contract/test_{port}" for port in ("cluster", "hostleases", "leases", "records")),
    ),
}
#: These tests mostly wait, or fill one long module. At the end of a run, they would leave cores idle.
RUN_FIRST = ("tests/scenario/transport/", "tests/scenario/operations/")

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # Started in the background of a shell: commands that the tests start would ignore Ctrl-C as well.
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Always cache bytecode, whatever the environment says: recompiling the tests takes each process 8 s.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

gc.set_threshold(50_000)  # as in `orchestrator.__main__`

# Neither the tests nor the commands that they start may use the developer's own settings.
os.environ["XDG_CONFIG_HOME"] = "/proc/nonexistent"  # not even root can create it
os.environ.pop("XDG_STATE_HOME", None)
os.environ.pop("GITHUB_STEP_SUMMARY", None)
for name in [n for n in os.environ if n.startswith("ORCHESTRATOR_") and not n.startswith("ORCHESTRATOR_LAB")]:
    del os.environ[name]
# Nor may they use the developer's AWS account, or ask the machine's cloud for credentials.
for name in [n for n in os.environ if n.startswith("AWS_")]:
    del os.environ[name]
os.environ.update(
    AWS_CONFIG_FILE=os.devnull,
    AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    BOTO_CONFIG=os.devnull,
    AWS_EC2_METADATA_DISABLED="true",
)


@pytest.fixture(scope="session", autouse=True)
def _openssh():
    """The tool reads its settings from `ssh -G`. All tests use the same OpenSSH, whichever is installed."""
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("PATH", str(testtools.openssh()), prepend=os.pathsep)
        yield


@pytest.fixture(autouse=True)
def _no_command_line():
    """Reset the command line that the previous test recorded."""
    command_line.process.use(None)


class ScreenFile(SingleFileSnapshotExtension):
    """Each screen is a plain text file, so that a change of wording is a readable diff."""

    file_extension = "txt"
    _write_mode = WriteMode.TEXT


@pytest.fixture
def screen(snapshot):
    """The stored screen of this test: `assert text == screen`. `make screens` regenerates all of them."""
    return snapshot.use_extension(ScreenFile)


def pytest_addoption(parser):
    journeys = parser.getgroup("journeys")
    journeys.addoption("--from-stage", metavar="NAME", help="continue at this stage, on the cluster that was kept")
    journeys.addoption("--keep-going", action="store_true", help="run the remaining stages after one has failed")


@contextmanager
def _tracing(this_thread, new_threads):
    """Install these trace functions, and yield the previous ones. None pauses coverage.

    pytest-cov 7.1 has a mark for this, `no_cover`, which does nothing in the processes of xdist.
    """
    previous = sys.gettrace(), threading.gettrace()
    sys.settrace(this_thread)
    threading.settrace(new_threads)
    try:
        yield previous
    finally:
        sys.settrace(previous[0])
        threading.settrace(previous[1])


def _needs_newer_kubernetes(item):
    """Whether an API test is marked `since` a later version than its control plane has."""
    since = item.get_closest_marker("since")
    if since is None or item.get_closest_marker("api") is None:
        return False
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    version, _ = parameters.get("plane", (API_VERSION, READY_MADE))  # as in test_versions.py
    return versions.before(version, since.args[0])


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    if too_new := [item for item in items if _needs_newer_kubernetes(item)]:
        config.hook.pytest_deselected(items=too_new)
        items[:] = [item for item in items if item not in too_new]
    items.sort(key=lambda item: not item.nodeid.startswith(RUN_FIRST))
    for item in items:
        if "screen" in item.fixturenames:
            item.add_marker("screen")
        markers = {marker.name for marker in item.iter_markers()}
        if markers & OUTSIDE_MAKE_TEST or ("api" in markers and "essential" not in markers):
            item.add_marker("suite")
        elif "api" in markers and not item.nodeid.startswith(LANES["control plane"]):
            # The scheduler only sees test IDs, not markers.
            raise pytest.UsageError(f"{item.nodeid} needs the shared control plane: add its module to LANES")
    with _tracing(None, None):  # Hypothesis parses every imported module here
        return (yield)


def pytest_collection_finish():
    """The modules and the tests live until the end, so the garbage collector need not scan them again."""
    gc.freeze()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """A test that needs more than its markers declare fails everywhere, not only on machines that lack it."""
    markers = {marker.name for marker in item.iter_markers()}
    if "LAB_VERSION" in os.environ:
        markers.add("lab_full")
    actions = [action for action, allowing in forbidden.MARKERS.items() if markers.isdisjoint(allowing)]
    os.environ[forbidden.VARIABLE] = ",".join(actions)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtestloop(session):
    """Trace only fixtures and tests. Under coverage, pytest's own work takes as long as most unit tests do."""
    with _tracing(None, None) as tracers:
        session.stash[TRACERS] = tracers
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(request):
    with _tracing(*request.session.stash[TRACERS]):
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    if WITHOUT_COVERAGE.intersection(marker.name for marker in pyfuncitem.iter_markers()):
        return (yield)
    with _tracing(*pyfuncitem.session.stash[TRACERS]):
        return (yield)


def pytest_xdist_auto_num_workers(config):
    """For `-n auto`: one per core, and one more for tests that wait for real processes, which unit tests rarely do."""
    return usable_cores() if config.args == ["tests/unit"] else usable_cores() + 1


class Lanes(LoadScopeScheduling):
    """Gives each of `LANES` to one process. Other tests are grouped by module."""

    def _split_scope(self, nodeid):
        for lane, prefixes in LANES.items():
            if nodeid.startswith(prefixes):
                return lane
        return super()._split_scope(nodeid)


def pytest_xdist_make_scheduler(config, log):
    """For `--dist loadscope`. Grouping by marks (`loadgroup`) does not work with pytest 9.2 and xdist 3.8."""
    return Lanes(config, log) if config.getoption("dist") == "loadscope" else None


@contextmanager
def control_plane(scratch, version=API_VERSION, *, ready_made=READY_MADE, **features):
    """A fresh control plane with two Ready nodes, n1 and n2, and a namespace that accepts pods."""
    directory = scratch / "api"
    with tier.running(directory, version=version, ready_made=ready_made, **features) as made:
        with Client(made) as client:
            objects.ensure_nodes(client, ["n1", "n2"])
            objects.ensure_account(client)
        yield made
    shutil.rmtree(directory)


@pytest.fixture(scope="session")
def shared_plane(tmp_path_factory):
    """The only control plane of `make test`. What an essential test leaves on it must not affect the others."""
    with control_plane(tmp_path_factory.mktemp("plane")) as made:
        yield made


@pytest.fixture(scope="module")
def plane(request, tmp_path_factory):
    """A control plane for the tests of a module: the shared one, unless a selected test belongs to a suite."""
    selected = [item for item in request.session.items if item.path == request.path]
    if not any(item.get_closest_marker("suite") for item in selected):
        yield request.getfixturevalue("shared_plane")
        return
    ready_made = READY_MADE and not request.node.get_closest_marker("compiled")
    with control_plane(tmp_path_factory.mktemp("plane"), ready_made=ready_made) as made:
        yield made


@pytest.fixture(scope="module")
def load(plane):
    """A client for the test's own requests to the control plane."""
    with Client(plane) as client:
        yield client


@pytest.fixture
def orchestrator(plane, tmp_path):
    """The command, as a user runs it against the control plane."""
    command = Command(plane.kubeconfig, Path(tmp_path))
    yield command
    command.end()
