"""`undo` is only offered if it undoes something, and never costs a run that it cannot undo."""

import shlex

import pytest

from orchestrator.cli.main import explain
from orchestrator.commands.etcd.replace_member import steps as members
from orchestrator.commands.upgrade.rollback.steps import RestoreKubeadmSettings
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal, read
from orchestrator.engine.plan import PlanBuilder
from orchestrator.errors import GoalNotReached
from orchestrator.kube.model import CordonRecord
from orchestrator.maintenance.automation.playbooks.steps import PlayCommand
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.run_steps import TidyHost
from tests.fakes.pki import SERVER
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.time import FakeClock

CORDON = Cordon.Params(owner="ann@laptop", reason="maintenance")
RETURN = UncordonAfterMaintenance.Params(cordon_step_id="0/node-1/node.cordon", owner="ann@laptop")
HOST_WORK = TidyHost.Params()


@pytest.fixture
def cli(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(), tmp_path, monkeypatch)


def failed_run(kind, *steps, **meta):
    """Write the journal of a run on one node whose last step failed. Return the run, and its error as printed."""
    build, run = PlanBuilder(), f"{kind}-20270114-0200-7f3a"
    build.wave([build.step("node-1", params, 60.0) for params in steps])
    plan, err = build.plan(kind, kind), GoalNotReached("late", remedy="fix the cause")
    *finished, last = plan.steps()
    with Journal.create(
        runs.directory(run), run, plan, meta={"server": SERVER, **meta}, wall=FakeClock().wall
    ) as journal:
        for step in plan.steps():
            journal.started(step.id, {"unschedulable": False})
        for step in finished:
            journal.finished(step.id, "changed")
        journal.failed(err, last.id)
    err.run = run
    return run, explain(err)


@pytest.mark.parametrize(
    ("kind", "steps", "offered"),
    [
        ("drain", (CORDON, HOST_WORK), True),
        ("reboot", (CORDON, HOST_WORK), True),
        ("reboot", (CORDON, RETURN, HOST_WORK), False),
        ("upgrade", (HOST_WORK,), False),
        ("defrag", (HOST_WORK,), False),
        ("certificates-renew", (HOST_WORK,), False),
        ("release", (HOST_WORK,), False),
    ],
)
def test_undo_is_offered_only_if_it_undoes_something(cli, kind, steps, offered):
    run, error = failed_run(kind, *steps)

    for text in (error, cli("runs", "show", run).out):
        assert text.count(f"orchestrator undo {run}") == offered
        assert f"orchestrator resume {run}" in text


@pytest.mark.parametrize(
    ("kind", "steps"), [("upgrade", (HOST_WORK,)), ("reboot", (CORDON, RETURN, HOST_WORK)), ("defrag", (HOST_WORK,))]
)
def test_undo_that_undoes_nothing_keeps_the_run_open_until_it_is_abandoned(cli, kind, steps):
    run, _ = failed_run(kind, *steps)

    kept = cli("undo", run)

    assert (runs.last().id, runs.last().open) == (run, True)
    [abandon] = [line.partition("orchestrator ")[2] for line in kept.out.splitlines() if "--abandon" in line]
    assert f"Run {run} is closed" in cli(*abandon.split()).out
    assert read(runs.directory(run)).state == "released"


def test_drain_whose_node_was_uncordoned_by_hand_is_undone(cli):
    run, _ = failed_run("drain", CORDON, HOST_WORK)

    cli("undo", run)

    assert read(runs.directory(run)).state == "released"


@pytest.mark.parametrize("kind", ["upgrade", "certificates-renew"])
def test_playbook_stays_open_while_its_command_cannot_be_undone(cli, kind):
    command, _ = failed_run(kind, HOST_WORK, playbook=["play-20270114-0200-7f3a", "p 0/node-1/playbook.command"])
    playbook, error = failed_run("play", PlayCommand.Params(plan="p", name=kind, when="ok", variables={}, args=(kind,)))

    assert "orchestrator undo" not in error
    cli("undo", playbook, "--yes", code=20)
    assert [run.open for run in runs.listing()] == [True, True]

    cli("undo", command, "--abandon")
    cli("undo", playbook, "--yes")
    assert [run.open for run in runs.listing()] == [False, False]


def test_member_replacement_that_cannot_be_undone_cannot_be_abandoned(cli):
    member = {"data_dir": "/var/lib/etcd", "member": "node-1", "peers": (), "others": (), "old_ids": ()}
    steps = (
        members.StopComponents.Params(names=("etcd",), **member),
        members.StartComponents.Params(names=("etcd",), set_aside_step_id="", **member),
    )
    run, _ = failed_run("replace-member", *steps, members.PromoteLearner.Params(**member))

    cli("undo", run, "--abandon", code=20)

    assert runs.last().open


def test_rollback_that_cannot_be_undone_is_abandoned_with_its_cordon(cli):
    run, error = failed_run("rollback", CORDON, RestoreKubeadmSettings.Params(version="v1.36.3"))
    cli.site.change_node("node-1", unschedulable=True, cordon=CordonRecord("ann@laptop", "back", run, 0.0))
    [offer] = [line.partition("orchestrator ")[2] for line in error.splitlines() if "--abandon" in line]

    cli(*shlex.split(offer, comments=True))

    assert not cli.site.nodes["node-1"].unschedulable
