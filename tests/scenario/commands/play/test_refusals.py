"""The `on-end` hook and the metrics file report a command that ends before its run begins."""

import os
import pty
import subprocess
import sys

import pytest

from orchestrator.engine import runs
from tests.fakes.metrics_file import samples
from tests.fakes.server import ok

FLEET = "play night.yaml --fleet fleet.yaml --yes"


@pytest.fixture(autouse=True)
def hook(desk, monkeypatch):
    names = ("EVENT", "OUTCOME", "EXIT_CODE", "TITLE", "CLUSTER", "RUN")
    line = "|".join(f"$ORCHESTRATOR_{name}" for name in names)
    monkeypatch.setenv("ORCHESTRATOR_ON_END", f'echo "{line}" >> told')
    (desk.path / "night.yaml").write_text("steps: [{run: 'true'}]")
    for name in ("broken", "fleet"):
        (desk.path / f"{name}.yaml").write_text("[")


def exit_codes(desk):
    written = samples((desk.path / "m.prom").read_text())
    return {labels: value for (name, labels), value in written.items() if name == "orchestrator_run_exit_code"}


@pytest.mark.parametrize(
    ("command", "told"),
    [
        ("cordon n3", "2|cordon n3|stub"),
        ("cordon n3 --dry-run=none", "2|cordon n3|stub"),
        ("drain n1 n2", "20|drain n1 n2|stub"),
        ("cordon n1 --no-such-flag", "2|cordon|"),
        ("cordon n1 --kubeconfig missing --context prod", "2|cordon n1|prod"),
        ("play broken.yaml -e password=hunter2", "2|play broken.yaml|stub"),
        ("resume last", "2|resume last|stub"),
        (FLEET, "2|play night.yaml|"),
    ],
)
def test_hook_gets_a_refusal_as_a_failure_without_a_run(desk, command, told):
    desk.run(*command.split())

    assert desk.told() == [f"refusal|failed|{told}|"]


@pytest.mark.parametrize(
    "command",
    ["cordon n3 --dry-run", "cordon n3 --dry-run=server", "status --context no", "uncordon n1", "drain --help", "no"],
)
def test_hook_ignores_commands_that_would_change_nothing(desk, command):
    desk.run(*command.split())

    assert desk.told() == []


@pytest.mark.parametrize("variable", [runs.PLAYBOOK_RUN_ENV, runs.ROLLOUT_MEMBER_ENV])
def test_playbooks_and_rollouts_report_for_their_commands(desk, monkeypatch, variable):
    monkeypatch.setenv(variable, "outer")

    assert (desk.run("cordon", "n3").code, desk.told()) == (2, [])


@pytest.mark.lab_full
def test_detached_command_reports_its_refusal_once(desk):
    with desk.start("drain", "n3", "--detach") as process:
        process.communicate()

    assert desk.told() == ["refusal|failed|2|drain n3|stub|"]


@pytest.mark.parametrize(
    ("command", "labels"),
    [
        ("play gone.yaml", 'command="play",context="stub",playbook="gone"'),
        ("play night.yaml --wait soon", 'command="play",context="stub",playbook="night"'),
        ("drain n1 --timeout soon", 'command="drain",context="stub"'),
        (FLEET, 'command="play",fleet="fleet",playbook="night"'),
    ],
)
def test_metrics_file_records_invalid_input(desk, command, labels):
    desk.run(*command.split(), "--metrics-file", "m.prom")

    assert exit_codes(desk) == {labels: 2}


def test_success_replaces_a_refusal_that_had_no_kubeconfig(desk):
    desk.run("drain", "n1", "--metrics-file", "m.prom", "--kubeconfig", "missing")
    assert exit_codes(desk) == {'command="drain",context="unknown"': 2}

    desk.run("drain", "n1", "--metrics-file", "m.prom")

    assert exit_codes(desk) == {'command="drain",context="stub"': 0}


def test_rollout_with_a_repaired_fleet_file_reports_for_itself(desk, api):
    api.on("GET", "/api/v1/namespaces/kube-system", ok({"metadata": {"uid": "one"}}))
    words = ("play", "night.yaml", "--fleet", "fleet.yaml", "--metrics-file", "m.prom")
    desk.run(*words)
    (desk.path / "fleet.yaml").write_text("clusters: {stub: {context: stub}}\nstages: [{name: all, clusters: [stub]}]")

    unconfirmed = desk.run(*words)

    assert [line.partition("|")[0] for line in desk.told()] == ["refusal", "rollout"], unconfirmed.err
    assert exit_codes(desk) == {}


@pytest.mark.lab_full
def test_declined_confirmation_is_not_reported(desk):
    keyboard, terminal = pty.openpty()
    argv = [sys.executable, "-m", "orchestrator", "drain", "n1", "n2", "--metrics-file", "m.prom"]
    os.write(keyboard, b"n\n")

    code = subprocess.run(argv, stdin=terminal, stderr=terminal, check=False).returncode

    os.close(keyboard)
    os.close(terminal)
    assert (code, desk.told(), (desk.path / "m.prom").exists()) == (20, [], False)


def test_timer_reports_a_broken_fleet_file_once_per_change(desk, api):
    api.on("GET", "/api/v1/namespaces/kube-system", ok({"metadata": {"uid": "one"}}))
    repaired = "clusters: {stub: {context: stub}}\nstages: [{name: all, clusters: [stub]}]"

    for text in ("[", "[", "typo: 1", "typo: 1", repaired, "typo: 1", repaired):
        (desk.path / "fleet.yaml").write_text(text)
        desk.run("play", "night.yaml", "--fleet", "fleet.yaml")

    assert [line.partition("|")[0] for line in desk.told()] == ["refusal", "refusal", "rollout", "refusal", "rollout"]


def test_broken_fleet_file_is_reported_until_the_hook_succeeds(desk, monkeypatch):
    for code in (1, 0, 0):
        monkeypatch.setenv("ORCHESTRATOR_ON_END", f"echo {code} >> told; exit {code}")
        desk.run(*FLEET.split())

    assert desk.told() == ["1", "0"]
