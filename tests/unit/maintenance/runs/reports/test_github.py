"""In GitHub Actions, runs are reported in the job summary, and errors as annotations."""

import pytest

from orchestrator.cli import github
from orchestrator.engine import runs
from orchestrator.maintenance.runs.reports import saved
from tests.fakes import wire
from tests.fakes.api import Api


@pytest.fixture
def summary(home, monkeypatch):
    """The file of the job summary, on a machine with a cluster of the nodes n1 and n2."""
    monkeypatch.setenv(github.SUMMARY, str(home / "summary.md"))
    with Api(nodes=[wire.node("n1"), wire.node("n2")]) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(home)))
        yield home / "summary.md"


def test_each_run_adds_its_report_to_the_summary(run, summary):
    assert run("cordon", "n1").code == run("cordon", "n2").code == 0

    titles = [line for line in summary.read_text().splitlines() if line.startswith("#")]
    assert titles == ["# cordon n1: finished", "# cordon n2: finished"]


def test_refusal_is_an_annotation_without_a_summary(run, summary):
    refused = run("cordon", "n3")

    assert refused.code == 2
    assert any(line.startswith("::error title=orchestrator::") and "n3" in line for line in refused.err.splitlines())
    assert not summary.exists()


def test_a_message_is_escaped_as_the_runner_reads_it():
    assert github.escaped("100 %\r\n::warning::x") == "100 %25%0D%0A::warning::x"


def test_a_summary_without_room_stays_as_it_is(run, summary):
    summary.write_bytes(b"x" * (github.MAX_BYTES - 10))

    done = run("cordon", "n1")

    assert done.code == 0
    assert "orchestrator runs show cordon-" in done.err
    assert summary.stat().st_size == github.MAX_BYTES - 10


def test_a_summary_that_cannot_be_written_changes_no_exit_code(run, summary):
    summary.mkdir()

    done = run("cordon", "n1")

    assert done.code == 0
    assert "GITHUB_STEP_SUMMARY: Is a directory" in done.err


def test_report_that_cannot_be_saved_is_not_an_error(begin):
    run = begin().journal.run
    (runs.directory(run) / saved.FILE).mkdir()

    assert saved.save(run) == saved.save("no such run") == ""


def test_nothing_is_reported_outside_of_github_actions(run, summary, monkeypatch):
    monkeypatch.delenv(github.SUMMARY)

    assert "::error" not in run("cordon", "n3").err
    assert run("cordon", "n1").code == 0
    assert not summary.exists()


def test_report_that_cannot_be_saved_is_not_called_too_large(begin, summary, capsys):
    run = begin().journal.run
    (runs.directory(run) / saved.FILE).mkdir()

    github.report_exit(run, 0, "")

    assert "cannot save the report" in capsys.readouterr().err
    assert not summary.exists()
