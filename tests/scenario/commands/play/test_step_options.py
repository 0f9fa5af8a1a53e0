"""Drain options from the settings file and from `-e`."""

import shlex
from dataclasses import fields

import pytest

from orchestrator.cli.command_line import find_command
from orchestrator.cli.drain_flags import DrainFlags
from orchestrator.cli.drain_settings import DRAIN_VARIABLES
from orchestrator.cli.main import _command_tree
from orchestrator.cli.playbooks import built_in_playbooks, given_variables
from orchestrator.cli.step_hints import as_play_flags
from orchestrator.cli.step_options import with_options
from orchestrator.kube import kubeconfig
from orchestrator.maintenance.automation.playbooks.commands import command_line_of
from orchestrator.maintenance.automation.playbooks.file import parse
from tests.fakes import wire
from tests.fakes.server import ok


def command(name):
    return find_command(_command_tree(), name.split())[0]


def lines(text, *given):
    tasks = with_options(parse(text, {})[0].tasks, given_variables(given), _command_tree())
    return [" ".join(command_line_of(task, _command_tree())[0]) for task in tasks]


@pytest.fixture
def night(desk, api):
    pod = wire.pod("cache", volumes=[{"name": "tmp", "emptyDir": {}}])
    pod["metadata"].pop("ownerReferences", None)
    api.pods["cache"] = pod
    (desk.path / "night.yaml").write_text("steps:\n  - drain: n1\n")
    return ("play", "night.yaml", "--dry-run")


@pytest.fixture
def fleet(desk, api):
    api.on("GET", "/api/v1/namespaces/kube-system", ok({"metadata": {"uid": "one"}}))
    context = kubeconfig.choose(None, None).context
    (desk.path / "fleet.yaml").write_text(f"clusters:\n  one:\n    context: {context}\nstages:\n  - clusters: [one]\n")
    return ("--fleet", "fleet.yaml")


@pytest.mark.lab_full
def test_hint_of_a_refused_step_works(desk, night):
    refused = desk.run(*night)
    hint = refused.err.partition("add to the play command: ")[2].splitlines()[0]

    assert refused.code == 20
    assert "drain.delete-emptydir-data=true" in hint
    assert desk.run(*night, *shlex.split(hint)).code == 3


@pytest.mark.lab_full
def test_settings_reach_a_step_and_can_be_overridden(desk, night):
    (desk.path / "s.yaml").write_text("force-drain: true\ndelete-emptydir-data: true\ngrace-period: 5\n")

    assert desk.run(*night, "--config", "s.yaml").code == 3
    assert desk.run(*night, "--config", "s.yaml", "-e", "drain.delete-emptydir-data=false").code == 20
    assert desk.run("config", "show", "s.yaml").code == 0


@pytest.mark.parametrize("given", ["drain.x=1", "step2.force=true", "step1.force=", "drain.grace-period=x"])
def test_invalid_option_is_rejected(desk, night, given):
    assert desk.run(*night, "-e", given).code == 2


@pytest.mark.parametrize(
    "text", ["drain-timeout: x", "replacement-timeout: x", "interrupt: [x]", "accept-at-risk: [x]"]
)
def test_invalid_setting_is_rejected(desk, text):
    (desk.path / "s.yaml").write_text(text)

    assert desk.run("config", "check", "s.yaml").code == 2


@pytest.mark.parametrize("name", ["drain", "reboot", "os-upgrade", "node run", "node remove", "upgrade apply"])
def test_every_drain_option_is_a_setting(name):
    names = {field.name for field in fields(DrainFlags)} - {"accept", "ignore_daemonsets"}

    assert len(names) == len(DRAIN_VARIABLES)
    assert set(DRAIN_VARIABLES.values()) <= {option.envvar for option in command(name).params}


@pytest.mark.parametrize("name", sorted(set(built_in_playbooks()) - {"nightly-etcd-backup"}))
def test_built_in_playbook_accepts_drain_options(name):
    steps = lines(built_in_playbooks()[name].read_text(), "drain.delete-emptydir-data=true")

    assert sum("--delete-emptydir-data" in step for step in steps) == 1


def test_flag_with_another_meaning_is_not_set():
    steps = lines("steps: [cluster stop, reboot]", "drain.delete-emptydir-data=true")

    assert steps == ["cluster stop", "reboot --delete-emptydir-data"]


def test_lists_are_extended_and_single_values_replaced():
    text = "steps: [{reboot: {accept: A, grace_period: 1}}]"

    steps = lines(text, "step1.accept=B", "step1.accept=C", "step1.grace-period=3", "drain.grace-period=2")

    assert steps == ["reboot --accept=A --accept=B --accept=C --grace-period=3"]


def test_hint_for_other_flags_is_limited_to_the_step():
    hint = as_play_flags(["--accept ApplicationsAtRisk=a/b--c", "--owner", "me"], "step2", command("reboot"))

    assert hint == "-e step2.accept=ApplicationsAtRisk=a/b--c --owner me"


@pytest.mark.lab_full
def test_drain_options_reach_the_clusters_of_a_fleet(desk, night, fleet):
    rollout = (*night, *fleet)

    refused = desk.run(*rollout)
    allowed = desk.run(*rollout, "-e", "drain.force-drain=true", "-e", "drain.delete-emptydir-data=true")

    assert (refused.code, allowed.code) == (20, 3), refused.err + allowed.err
    assert desk.run(*rollout, "-e", "drain.unknown=1").code == 2


@pytest.mark.lab_full
def test_title_of_a_rollout_lists_each_value_of_a_repeated_drain_option(desk, fleet):
    (desk.path / "night.yaml").write_text("steps:\n  - run: exit 1\n  - drain: n1\n")
    options = ("--var=drain.evict-last=app=a", "--var=drain.evict-last=app=b")

    started = desk.run("play", "night.yaml", *fleet, "--yes", *options)

    assert "(drain.evict-last=app=a, drain.evict-last=app=b)" in started.err
