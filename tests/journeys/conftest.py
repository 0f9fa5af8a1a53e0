"""Each stage of a journey is one test. A module has a `SETUP`, lists its `STAGES`, and passes each to `travel`."""

import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import installation, state
from lab.suites.catalog import JOURNEY_CLUSTER
from lab.suites.runner import FAILED_CHECK
from tests.journeys.journey import Journey

pytest.register_assert_rewrite("tests.journeys.services", "tests.journeys.stages", "tests.journeys.trials")


def pytest_generate_tests(metafunc):
    stages = list(metafunc.module.STAGES)
    names = [stage.__name__ for stage in stages]
    first = metafunc.config.getoption("from_stage") or names[0]
    if first not in names:
        pytest.fail(f"there is no stage {first}; the stages are: {', '.join(names)}", pytrace=False)
    start = names.index(first)
    metafunc.parametrize("stage", stages[start:], ids=names[start:])


@pytest.fixture(scope="module")
def journey(request, tmp_path_factory):
    """The program is installed again each time, so that a continued journey has the latest fix."""
    with state.lock(f"tests-{JOURNEY_CLUSTER}"):
        name = request.path.stem.removeprefix("test_").replace("_", "-")
        venv = tmp_path_factory.mktemp("installed")
        made = Journey(name, venv / "bin", request.module.SETUP)
        with ThreadPoolExecutor(1) as pool:
            installing = pool.submit(installation.install_newest, venv)
            if request.config.getoption("from_stage"):
                made.resume()
            else:
                made.start()
        installing.result()
        failures_before = request.session.testsfailed
        yield made
        if made.finished and request.session.testsfailed == failures_before:
            made.remove_cluster()


@pytest.fixture
def travel(request, journey):
    """Run one stage and its checks. If it fails, the journey stops there, unless `--keep-going` is given."""

    def perform(stage):
        problems = journey.perform(stage)
        if problems:
            checks = dict.fromkeys(problem.check for problem in problems)
            request.node.user_properties += [(FAILED_CHECK, check) for check in checks]
            pytest.fail(_report(request, journey, stage, problems), pytrace=False)
        journey.finished = stage is request.module.STAGES[-1]

    failures_before = request.session.testsfailed
    yield perform
    if request.session.testsfailed > failures_before and not request.config.getoption("keep_going"):
        request.session.shouldfail = "the journey stops at a failed stage"


def _report(request, journey, stage, problems):
    module = request.path.relative_to(request.config.rootpath)
    lines = [f"{problem.check}: {problem.text}" for problem in problems]
    lines += [
        "",
        f"Screens and logs:      {journey.logs_of(stage)}",
        f"The cluster is kept:   export KUBECONFIG={shlex.quote(str(journey.site.real.cluster.kubeconfig))}",
        f"To continue from here: .venv/bin/pytest {module} --from-stage {stage.__name__}",
        f"To remove it:          .venv/bin/python -m lab down --name {JOURNEY_CLUSTER}",
    ]
    return "\n".join(lines)
