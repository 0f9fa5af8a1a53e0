"""Suites cover what `make test` leaves out, run on a commit, and keep their results across commits."""

import shlex
import sys
from datetime import UTC, datetime

import pytest

from lab import support
from lab.errors import LabError
from lab.installation import CHECKOUT
from lab.processes import run
from lab.suites import catalog, checkout, due, results
from lab.suites.catalog import SUITES, Suite
from lab.suites.cli import checkout_for, record, table
from lab.suites.results import Result
from lab.suites.runner import run_suite

EXAMPLE = Suite("example", ("tests",), markers="")


def result(outcome, day=1, commit="a" * 12, duration_s=600):
    finished = datetime(2026, 12, day, tzinfo=UTC)
    return Result(outcome=outcome, commit=commit, finished=finished, duration_s=duration_s, tests=3)


def commit(repository, files):
    for name, text in files.items():
        (repository / name).write_text(text)
    run(["git", "add", "."], cwd=repository)
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false"]
    run(["git", *identity, "commit", "--quiet", "--no-verify", "--message", "change"], cwd=repository)
    return checkout.head(repository)


@pytest.fixture
def repository(tmp_path, monkeypatch):
    """A project whose `make setup` installs this pytest, without its plugins."""
    for name in ("GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"):  # set while a pre-commit hook runs
        monkeypatch.delenv(name, raising=False)
    directory = tmp_path / "project"
    (directory / "tests").mkdir(parents=True)
    run(["git", "init", "--quiet"], cwd=directory)
    files = {
        ".gitignore": ".venv\n__pycache__\n.pytest_cache\n",
        "Makefile": "setup:\n\tinstall -D -m 755 pytest.sh .venv/bin/pytest\n",
        "pytest.sh": f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m pytest --disable-plugin-autoload "$@"\n',
    }
    commit(directory, files)
    return directory


def run_on_head(repository):
    clone, head = repository.parent / "clone", checkout.head(repository)
    checkout.prepare(repository, head, clone)
    return run_suite(EXAMPLE, clone, head, repository.parent / "example.log")


def test_every_test_module_belongs_to_a_suite_and_never_runs_twice_in_the_same_way():
    for module in (CHECKOUT / "tests").rglob("test_*.py"):
        suites = [suite for suite in SUITES if any(module.is_relative_to(CHECKOUT / path) for path in suite.paths)]
        ways = {(suite.options, *suite.environment.items()) for suite in suites}

        assert len(suites) == len(ways) > 0, module


def test_every_suite_has_an_area_and_its_paths_exist():
    assert all(suite.area for suite in SUITES)
    assert [path for suite in SUITES for path in (*suite.paths, *suite.area) if not (CHECKOUT / path).exists()] == []


def test_only_suites_without_real_nodes_run_next_to_a_cluster():
    nodes, journey, api, hosts = map(catalog.find, ("drains", "trials", "api-drain", "hosts"))

    assert checkout_for([api, hosts]) != checkout_for([nodes])
    assert checkout_for([api, nodes]) == checkout_for([journey]) == checkout_for([nodes])


def test_tracked_results_belong_to_existing_suites():
    names = [suite.name for suite in SUITES]

    assert len(set(names)) == len(names)
    assert set(results.load(CHECKOUT)) <= set(names)


def test_unknown_suite_is_refused():
    with pytest.raises(LabError, match="no suite 'upgrades'"):
        catalog.find("upgrades")


def test_list_starts_with_what_never_ran_then_failures_then_changed_areas_then_the_oldest():
    suites = [Suite(name, ()) for name in ("recent", "old", "edited", "broken", "new")]
    recorded = {
        "recent": result("passed", 9, duration_s=2700),
        "old": result("passed"),
        "edited": result("passed", 25),
        "broken": result("failed", 20),
    }

    assert table(suites, recorded, {"edited", "broken", "new"}) == [
        "SUITE   RESULT     DATE        COMMIT    MINUTES",
        "new     never ran",
        "broken  failed     2026-12-20  aaaaaaaa       10  never passed",
        "edited  passed     2026-12-25  aaaaaaaa       10  area changed",
        "old     passed     2026-12-01  aaaaaaaa       10",
        "recent  passed     2026-12-09  aaaaaaaa       45  too long",
    ]


def test_suite_is_outdated_unless_it_has_passed_since_its_area_and_its_tests_changed(repository):
    tested = commit(repository, {"drain.py": "", "etcd.py": "", "tests/test_a.py": "", "tests/test_b.py": ""})
    commit(repository, {"drain.py": "edited", "tests/test_b.py": "edited"})
    untouched = {"paths": ("tests/test_a.py",), "area": ("etcd.py",)}
    suites = [
        *(Suite(name, **untouched) for name in ("current", "failed", "new", "unknown-commit")),
        Suite("area", ("tests/test_a.py",), area=("drain.py",)),
        Suite("tests", ("tests/test_b.py",), area=("etcd.py",)),
    ]
    recorded = dict.fromkeys(("current", "area", "tests"), result("passed", commit=tested))
    recorded |= {"failed": result("failed", commit=tested), "unknown-commit": result("passed")}

    assert due.outdated(repository, suites, recorded) == {"failed", "new", "unknown-commit", "area", "tests"}


def test_qualification_continues_on_its_commit_until_the_code_changes(repository):
    earlier, begun = checkout.head(repository), commit(repository, {"code.py": ""})
    suites = [Suite(name, ()) for name in ("done", "failed", "earlier", "new")]
    recorded = {
        "done": result("passed", commit=begun),
        "failed": result("failed", commit=begun),
        "earlier": result("passed", commit=earlier),
    }

    commit(repository, {results.FILE: "{}"})
    assert due.to_qualify(repository, suites, recorded) == (begun, suites[1:])

    fixed = commit(repository, {"code.py": "fixed"})
    assert due.to_qualify(repository, suites, recorded) == (fixed, suites)


def test_failures_keep_the_last_passing_commit_and_the_other_results(tmp_path):
    (tmp_path / "tests").mkdir()
    results.record(tmp_path, "other", result("passed"))

    for outcome, on in (("passed", "good"), ("failed", "bad"), ("failed", "worse")):
        results.record(tmp_path, "example", result(outcome, commit=on))

    recorded = results.load(tmp_path)
    assert (recorded["example"].commit, recorded["example"].last_passed) == ("worse", "good")
    assert recorded["other"] == result("passed")


def test_results_with_a_merge_conflict_are_not_overwritten(tmp_path):
    (tmp_path / "tests").mkdir()
    (tmp_path / results.FILE).write_text("<<<<<<< HEAD\n")

    with pytest.raises(LabError, match="cannot read"):
        results.record(tmp_path, "example", result("passed"))

    assert (tmp_path / results.FILE).read_text() == "<<<<<<< HEAD\n"


def commit_support_pages(repository):
    (repository / support.DETAILS).parent.mkdir(parents=True)
    return commit(repository, dict.fromkeys(support.PAGES, f"# Title\n{support.BEGIN}\n{support.END}\n"))


def test_recording_a_result_updates_the_support_tables_without_changing_the_code(repository):
    tested = commit_support_pages(repository)
    suite = support.suites_of(support.CLAIMS["kubeadm with apt"][0])[0]

    record(repository, suite, result("failed", day=7, commit=tested))

    assert "| drains under traffic | failed |" in (repository / support.README).read_text()
    assert "| kubeadm with apt | failed |" in (repository / support.DETAILS).read_text()
    assert f"| `{suite}` | failed | 2026-12-07 | {tested[:8]} |" in (repository / support.DETAILS).read_text()
    assert not checkout.has_uncommitted_changes(repository)
    assert checkout.same_code(repository, tested, commit(repository, {}))


@pytest.mark.parametrize("page", support.PAGES, ids=str)
def test_text_around_the_support_tables_counts_as_code(repository, page):
    tested = commit_support_pages(repository)

    (repository / page).write_text((repository / page).read_text() + "    orchestrator status\n")

    assert checkout.has_uncommitted_changes(repository)
    assert not checkout.same_code(repository, tested, commit(repository, {}))


def test_committing_results_does_not_count_as_new_code(repository):
    first = checkout.head(repository)
    with_results = commit(repository, {results.FILE: "{}"})
    with_code = commit(repository, {"code.py": ""})

    assert checkout.same_code(repository, first, with_results)
    assert not checkout.same_code(repository, first, with_code)
    assert not checkout.same_code(repository, "f" * 12, with_code)


@pytest.mark.slow
def test_suite_runs_on_the_commit_and_ignores_edits(repository):
    head = commit(repository, {"tests/test_a.py": "def test_a(): pass\n"})
    (repository / "tests/test_a.py").write_text("def test_a(): assert False\n")

    outcome = run_on_head(repository)

    assert checkout.has_uncommitted_changes(repository)
    assert (outcome.outcome, outcome.commit, outcome.tests) == ("passed", head, 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "failures"),
    [
        ("def test_a(): pass\ndef test_b(): assert False\n", ("tests.test_a::test_b",)),
        ("import pytest\ndef test_a(): pytest.skip()\n", ("tests.test_a::test_a",)),
        ("import missing\n", ("tests.test_a",)),
        ("", ()),
    ],
    ids=["failure", "skip", "import error", "no tests"],
)
def test_suite_only_passes_if_its_tests_ran_and_passed(repository, module, failures):
    commit(repository, {"tests/test_a.py": module})

    outcome = run_on_head(repository)

    assert (outcome.outcome, outcome.failures) == ("failed", failures)


@pytest.mark.slow
@pytest.mark.parametrize("end", ["os.kill(os.getpid(), 9)", "raise KeyboardInterrupt"], ids=["killed", "interrupted"])
def test_suite_that_was_stopped_has_no_result(repository, end):
    commit(repository, {"tests/test_a.py": f"import os\ndef test_a(): {end}\n"})

    with pytest.raises(LabError, match="did not finish"):
        run_on_head(repository)
