"""`--metrics-file` of commands that cron starts, by real processes on an API server in memory."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.installation import CHECKOUT
from orchestrator.cli import run_metrics
from tests.scenario.commands.play.test_windows import hours

BACKUP = """\
# HELP orchestrator_etcd_backup_keys Live keys in the last good snapshot.
# TYPE orchestrator_etcd_backup_keys gauge
orchestrator_etcd_backup_keys{cluster="prod"} 200
"""


@pytest.fixture
def codes(desk):
    """The exit codes in the file, by their labels."""

    def read():
        text = (desk.path / "runs.prom").read_text()
        return dict(re.findall(r"^orchestrator_run_exit_code\{(.*)\} (\d+)$", text, re.MULTILINE))

    return read


def test_the_file_reports_how_the_last_run_of_each_command_and_playbook_ended(desk, codes):
    (desk.path / "runs.prom").write_text(BACKUP)
    for name, line in (("good", "true"), ("bad", "false")):
        (desk.path / f"{name}.yaml").write_text(f"steps:\n  - run: {line}\n")
        desk.run("play", f"{name}.yaml", "--yes", "--metrics-file", "runs.prom")
    drained = desk.run("drain", "n1", "-q", "--metrics-file", "runs.prom")

    text = (desk.path / "runs.prom").read_text()
    assert (drained.code, drained.err) == (0, "")
    assert codes() == {
        'command="play",context="stub",playbook="good"': "0",
        'command="play",context="stub",playbook="bad"': "11",
        'command="drain",context="stub"': "0",
    }
    assert text.startswith(BACKUP)
    assert text.count("# TYPE orchestrator_run_success gauge") == 1
    assert 'orchestrator_run_success{command="play",context="stub",playbook="bad"} 0\n' in text
    assert re.search(
        r'^orchestrator_run_timestamp_seconds\{command="drain",context="stub"\} \d{10}', text, re.MULTILINE
    )
    assert re.search(r'^orchestrator_run_duration_seconds\{command="drain",context="stub"\} \d', text, re.MULTILINE)


def test_resume_updates_the_file_of_the_command(desk, codes):
    (desk.path / "night.yaml").write_text("steps:\n  - run: test -e ready\n")
    desk.run("play", "night.yaml", "--yes", "--metrics-file", "runs.prom")
    failed = codes()
    (desk.path / "ready").touch()

    resumed = desk.run("resume", "last")

    labels = 'command="play",context="stub",playbook="night"'
    assert resumed.code == 0, resumed.err
    assert (failed, codes()) == ({labels: "11"}, {labels: "0"})


def test_a_command_that_ends_before_its_run_and_one_that_pauses_are_in_the_file(desk, codes):
    refused = desk.run("drain", "n3", "--metrics-file", "runs.prom")
    first = codes()
    paused = desk.run("drain", "n1", "--window", hours(3), "--metrics-file", "runs.prom")

    assert (refused.code, paused.code) == (2, 4)
    assert (first, codes()) == ({'command="drain",context="stub"': "2"}, {'command="drain",context="stub"': "4"})


def test_a_dry_run_writes_no_metrics(desk):
    assert desk.run("drain", "n1", "--dry-run", "--metrics-file", "runs.prom").code == 3
    assert not (desk.path / "runs.prom").exists()


def test_a_file_that_cannot_be_written_is_refused_before_anything_is_changed(desk):
    refused = desk.run("drain", "n1", "--metrics-file", "no/runs.prom")

    assert refused.code == 2
    assert 'invalid --metrics-file "no/runs.prom": No such file' in refused.err
    assert desk.cordoned() == []


def test_file_that_became_unwritable_is_only_a_warning(desk):
    (desk.path / "metrics").mkdir()
    (desk.path / "night.yaml").write_text("steps:\n  - run: rmdir metrics\n")

    done = desk.run("play", "night.yaml", "--yes", "-q", "--metrics-file", "metrics/runs.prom")

    assert done.code == 0
    assert re.match(f"warning: .*{desk.path}/metrics/runs.prom: No such file", done.err)


def test_the_metrics_of_the_page_are_those_that_are_written():
    page = (CHECKOUT / "docs/reference/metrics.md").read_text()
    [table] = re.findall(r"\| metric of a run \|.*?\n\n", page, re.DOTALL)

    written = run_metrics.render({"command": "drain"}, ended=1.0, duration_s=1.0, exit_code=0)

    names = re.findall(rf"^{run_metrics.PREFIX}(\w+)", written, re.MULTILINE)
    assert sorted(re.findall(r"^\| `(\w+)`", table, re.MULTILINE)) == sorted(names)
    assert f"`{run_metrics.PREFIX}`" in page


def test_concurrent_runs_keep_each_others_results(tmp_path):
    path = tmp_path / "shared.prom"
    results = [run_metrics.render({"cluster": f"c{n}"}, ended=1, duration_s=1, exit_code=0) for n in range(16)]

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda result: run_metrics.update_file(path, result), results))

    assert path.read_text().count("orchestrator_run_exit_code{") == len(results)
