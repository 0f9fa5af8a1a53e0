"""`schedule` on the command line. Only the fake cron is written to: the fake systemd prints what it would get."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from orchestrator.commands.schedule.cli import refuse_cache, replace_schedule, visible_to
from orchestrator.commands.schedule.cron import Cron
from orchestrator.commands.schedule.job import Job
from orchestrator.commands.schedule.systemd import Systemd
from orchestrator.errors import CommandFailed, Refused
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.terminal import on_terminal


def test_a_playbook_is_scheduled_for_the_cluster_of_today_shown_and_removed(run, programs, tmp_path):
    playbook = str(tmp_path / "night.yaml")

    installed = run("install", "night.yaml", "--at", "daily 02:00", "-e", "node=n1")
    line = (programs / "table").read_text()
    shown = run("show")
    removed = run("remove", "night.yaml")

    words = shlex.split(line, comments=True)
    assert installed[0] == 0, installed[2]
    assert re.fullmatch(r"wrote crontab\nnext: \w+ [\d-]+ 02:00:00 .+\n", installed[1])
    assert words[5:9] == ["cd", str(tmp_path), "&&", "env"]
    assert f"KUBECONFIG={tmp_path}/config" in words
    assert words[words.index(sys.executable) :] == [
        sys.executable, "-P", "-m", "orchestrator", "play", playbook, "--context=prod", "--var=node=n1", "--wait=6h",
        "--yes", "--quiet",
    ]  # fmt: skip
    assert re.search(rf"^{re.escape(playbook)} +daily 02:00 ", shown[1], re.MULTILINE)
    assert removed[0] == 0
    assert (programs / "table").read_text() == ""


@pytest.mark.slow
def test_the_line_works_without_the_environment_of_a_login(run, programs, tmp_path, monkeypatch):
    with Api(nodes=[wire.node("n1")]) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
        run("install", "night.yaml", "--at", "daily 02:00", "-e", "node=n1")
        line = (programs / "table").read_text().removeprefix("0 2 * * * ")

        done = subprocess.run(["/bin/sh", "-c", line], env={}, cwd="/", capture_output=True, text=True, check=False)

        assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
        assert api.nodes["n1"]["spec"]["unschedulable"]


@pytest.mark.lab_full
def test_a_scheduled_playbook_writes_metrics(run, programs, tmp_path, monkeypatch):
    with Api(nodes=[wire.node("n1")]) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
        run("install", "night.yaml", "--at", "daily 02:00", "-e", "node=n1", "--metrics-file", "night.prom")
        line = (programs / "table").read_text().removeprefix("0 2 * * * ")

        subprocess.run(["/bin/sh", "-c", line], env={}, cwd="/", capture_output=True, check=True)

    metrics = (tmp_path / "night.prom").read_text()
    assert re.search(r'^orchestrator_run_success\{.*playbook="night"\} 1$', metrics, re.MULTILINE)


@pytest.mark.parametrize(("words", "last"), [((), "LAST"), (("-o", "wide"), "IN")])
def test_table_of_schedules_drops_columns_unless_it_is_wide(run, words, last):
    run("install", "reboot-workers", "--at", "01:00")
    run("install", "nightly-etcd-backup", "--at", "mon,tue,wed,thu 01:00")

    assert on_terminal("schedule", "show", *words).text.splitlines()[1].split()[-1] == last


@pytest.mark.parametrize(
    ("at", "times", "wait"),
    [("*/10 * * * *", "*/10 * * * *", "10m"), ("hourly", "0 * * * *", "1h"), ("@monthly", "0 0 1 * *", "6h")],
)
def test_a_run_from_cron_waits_for_the_lock_only_until_the_next_one_is_due(run, programs, at, times, wait):
    code, out, _ = run("install", "nightly-etcd-backup", "--at", at)

    line = (programs / "table").read_text()
    assert (code, "next: " in out) == (0, True)
    assert line.startswith(f"{times} cd ")
    assert f" --wait={wait} " in line


def test_what_a_timer_cannot_express_is_refused_with_a_command_for_cron(run, programs):
    (programs / "booted").touch()

    code, _, err = run("install", "nightly-etcd-backup", "--at", "@reboot")
    retried = run(*shlex.split(err.splitlines()[-1].removeprefix("hint: orchestrator schedule ")))

    assert code == 2
    assert retried[:2] == (0, "wrote crontab\n")
    assert (programs / "table").read_text().startswith("@reboot cd ")


def test_the_same_playbook_has_one_schedule(run, programs):
    for hour in ("01:00", "02:00"):
        assert run("install", "nightly-etcd-backup", "--at", hour)[0] == 0

    assert re.findall(r"^0 (\d+) .* play nightly-etcd-backup ", (programs / "table").read_text(), re.MULTILINE) == ["2"]


def test_a_schedule_is_removed_by_the_name_of_its_playbook_unless_two_have_it(run, programs, tmp_path):
    (tmp_path / "b").mkdir()
    (tmp_path / "b" / "night.yaml").write_text("steps: [status]")
    run("install", "night.yaml", "--at", "01:00", "-e", "node=n1")
    run("install", "b/night.yaml", "--at", "01:00")

    refused = run("remove", "night")
    run("remove", "b/night.yaml")
    removed = run("remove", "night")

    assert (refused[0], removed[0]) == (2, 0)
    assert f"{tmp_path}/b/night.yaml and {tmp_path}/night.yaml" in refused[2]
    assert (programs / "table").read_text() == ""


def test_program_in_a_cache_directory_is_not_scheduled(tmp_path):
    (tmp_path / "CACHEDIR.TAG").touch()
    (tmp_path / "tools" / "mine").mkdir(parents=True)

    with pytest.raises(Refused, match=f"cache {tmp_path}") as refused:
        refuse_cache(tmp_path / "tools" / "mine")

    assert "uv tool install ." in refused.value.remedy
    refuse_cache(tmp_path)  # the environments of uv themselves have the file, too


def test_everybody_sees_the_timers_of_root():
    system = Systemd.of_system()

    assert [type(each) for each in visible_to(0)] == [Systemd, Cron]
    assert vars(visible_to(1000)[0]) == vars(system)


def test_a_schedule_moves_from_cron_to_systemd_or_stays_where_it_is(programs, tmp_path):
    (programs / "booted").touch()
    cron, systemd = Cron(lambda: 0.0), Systemd(tmp_path / "units", user=True)
    job = Job("night", "daily 02:00", ("/bin/x",), "/", {})
    cron.install(job)
    (programs / "full").touch()

    with pytest.raises(CommandFailed, match="No space left on device"):
        replace_schedule(job, systemd, [cron])
    stayed = cron.scheduled(), systemd.scheduled()
    (programs / "full").unlink()
    replace_schedule(job, systemd, [cron])

    assert [len(schedules) for schedules in stayed] == [1, 0]
    assert [len(schedules) for schedules in (cron.scheduled(), systemd.scheduled())] == [0, 1]


def test_a_dry_run_prints_the_files_and_writes_nothing(run, programs, tmp_path):
    (programs / "booted").touch()
    (tmp_path / "prod.yaml").write_text("owner: night\n")

    code, out, _ = run(
        "install", "night.yaml", "--at", "02:00", "-e", "node=n1", "--context", "test", "--config", "prod.yaml",
        "--dry-run",
    )  # fmt: skip

    assert code == 3
    assert re.findall(r"^# (/.*)", out, re.MULTILINE) == [
        path for path in re.findall(r"\S+", out) if path.endswith(("-night.service", "-night.timer"))
    ]
    assert f'Environment="ORCHESTRATOR_CONFIG={tmp_path}/prod.yaml"' in out
    assert '"--context=test"' in out
    assert not Path(re.findall(r"^# (/.*)", out, re.MULTILINE)[0]).exists()
    assert not (programs / "told").exists()


@pytest.mark.parametrize(
    ("words", "code", "why"),
    [
        (("install", "night.yaml", "--at", "02:00"), 2, "node"),
        (("install", "no.yaml", "--at", "02:00"), 2, "no.yaml"),
        (("install", "nightly-etcd-backup", "--at", "at night"), 2, 'invalid --at "at night"'),
        (("install", "nightly-etcd-backup", "--at", "02:00", "--context", "prd"), 2, "prod"),
        (("install", "nightly-etcd-backup", "--at", "02:00", "--metrics-file", "no/x.prom"), 2, "No such file"),
        (("install", "other.yaml", "--at", "02:00"), 20, "--context other"),
        (("remove", "night.yaml"), 2, "orchestrator schedule show"),
    ],
)
def test_what_would_fail_at_night_is_refused_now(run, programs, tmp_path, words, code, why):
    (tmp_path / "other.yaml").write_text("cluster: other\nsteps:\n  - cordon: n1\n")

    refused = run(*words)

    assert refused[0] == code
    assert why in refused[2]
    assert "hint: " in refused[2]
    assert not (programs / "table").exists()


def test_without_systemd_and_cron_nothing_is_written(run, programs):
    (programs / "crontab").write_text("#!/bin/sh\necho 'you may not use cron' >&2; exit 1\n")

    code, _, err = run("install", "nightly-etcd-backup", "--at", "02:00")

    assert code == 20
    assert re.search("systemd.*cron", err)
    assert run("install", "nightly-etcd-backup", "--at", "02:00", "--cron")[0] == 20
    assert run("show")[:2] == (0, "no schedules yet\n")


def test_repeated_drain_option_is_scheduled_as_it_was_typed(run):
    options = ("--var=drain.interrupt=shop/db", "--var=drain.interrupt=shop/queue")

    code, out, _ = run("install", "reboot-workers", "--at", "03:00", "--dry-run", *options)

    assert code == 3
    assert all(option in out for option in options)
