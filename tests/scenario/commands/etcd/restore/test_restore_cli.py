"""A restore that fails on the command line: what is undone automatically, and what is not. Also `etcd cleanup`."""

import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.commands.etcd.replace_member.plan import replace as replace_member
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, Step, Wave
from orchestrator.errors import CommandFailed, HostUnreachable, Interrupted, Locked, ResumeHint
from orchestrator.maintenance.etcd.member_changes import MemberParams
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane
from orchestrator.operations import App, RunOutcome
from tests.fakes.pki import SERVER
from tests.fakes.restores import restore_plan
from tests.fakes.terminal import on_terminal

PLANES = [ControlPlane("cp-1", "cp-1", "https://198.18.0.11:2380", "/var/lib/etcd")]
PLAN = restore_plan(PLANES)
DRAIN = Plan("drain", "drain n1", (Wave((Lane("n1", (Step("0/n1/node.drain", "node.drain", "n1", {}, None),)),)),))
RUN = "restore-20261124-0102-7f3a"


class Desk:
    """A run that stopped, and what becomes of it when it is resumed and fails."""

    def __init__(self, capsys):
        self._capsys = capsys
        self.released, self.unreleased = [], None
        self.fails = CommandFailed("cp-1: no", remedy=ResumeHint("fix cp-1"))

    def _make_app(self, *args, **kwargs):
        desk = self

        class Failing(App):
            def resume(self, name):
                return desk._resume()

            def undo(self, name, **_):
                return desk._release(self, name)

        return Failing(*args, **kwargs)

    def _resume(self):
        self.fails.run = RUN
        raise self.fails

    def _release(self, app, name):
        self.released.append((name, app.settings.yes))
        if self.unreleased:
            raise self.unreleased
        return RunOutcome(0, PLAN, "release-1", ())

    def resume(self, *, plan=PLAN, until=""):
        """Resume a run that had started all steps up to the first one with that action."""
        with Journal.create(runs.directory(RUN), RUN, plan, meta={"server": SERVER}) as journal:
            for step in plan.steps():
                journal.started(step.id, {})
                if step.action == until:
                    break
        with pytest.raises(SystemExit) as end:
            main(["resume", RUN], make_app=self._make_app)
        return SimpleNamespace(code=end.value.code, err=self._capsys.readouterr().err)


@pytest.fixture
def desk(kubeconfig, capsys):
    return Desk(capsys)


@pytest.mark.parametrize("until", ["restore.stage", "restore.stop", "restore.swap"])
def test_resumed_restore_that_fails_before_etcd_starts_is_undone(desk, until):
    found = desk.resume(until=until)

    assert desk.released == [(RUN, True)]
    assert found.code == CommandFailed.exit_code
    assert "undone" in found.err
    assert "resume" not in found.err
    assert "hint: fix cp-1, then restore again" in found.err


def test_other_hints_are_kept_after_the_undo(desk):
    desk.fails = CommandFailed("cp-1: its disk is full", remedy="make room on cp-1")

    assert "make room on cp-1" in desk.resume(until="restore.swap").err


def test_failure_after_etcd_started_is_not_undone(desk):
    found = desk.resume(until="restore.quorum")

    assert desk.released == []
    assert "the restore was undone" not in found.err
    assert f"orchestrator resume {RUN}" in found.err
    assert "fix cp-1, then resume" in found.err


@pytest.mark.parametrize(
    "err", [Interrupted("stopped as asked", remedy="resume"), Locked("bo holds the cluster", remedy="wait for it")]
)
def test_interrupted_or_locked_restore_is_not_undone(desk, err):
    desk.fails = err

    assert desk.resume(until="restore.swap").code == err.exit_code
    assert desk.released == []


def test_failed_run_of_another_command_is_not_undone(desk):
    desk.resume(plan=DRAIN)

    assert desk.released == []


def test_failed_undo_is_reported_with_the_undo_command(desk):
    desk.unreleased = HostUnreachable("cp-1: no connection", remedy="see that it is up")

    found = desk.resume(until="restore.swap")

    assert found.code == CommandFailed.exit_code
    assert "cp-1: no connection" in found.err
    assert f"orchestrator undo {RUN}" in found.err


# ---- etcd cleanup -----------------------------------------------------------------------------------------------

MEMBER = MemberParams(
    plan="replace-1", member="cp-3", data_dir="/var/lib/etcd", others=("cp-1", "cp-2"), old_ids=("3",)
)
REPLACEMENT = replace_member("cp-3", MEMBER, "cp-2")


def clean_up(plan, *words, state="ended"):
    """Run a command line on a recorded run. Return the screen, and the actions that it carried out."""
    run, actions = f"{plan.kind}-20261124-0102-7f3a", []
    with Journal.create(runs.directory(run), run, plan, meta={}) as journal:
        journal.mark(state)

    class Cleaning(App):
        cluster_label = "prod"
        session = SimpleNamespace(server="https://cp-1:6443", choice=None)
        read_client = SimpleNamespace(local_path=lambda name: runs.snapshots() / name)

        def use_cluster_of_run(self, run):
            pass

        def perform(self, plan, *, on_ready, **_):
            on_ready()
            actions.extend(step.action for step in plan.steps())
            return RunOutcome(0, plan, "confirm-1", ())

    return on_terminal("etcd", *words, run, make_app=Cleaning), actions


@pytest.mark.parametrize(
    ("plan", "words", "action"),
    [
        (PLAN, ["cleanup"], "restore.forget"),
        (PLAN, ["restore", "--confirm"], "restore.forget"),
        (REPLACEMENT, ["cleanup"], "member.forget"),
        (REPLACEMENT, ["replace-member", "--confirm"], "member.forget"),
    ],
)
def test_cleanup_and_its_old_names_delete_the_old_data_with_the_same_json(kubeconfig, plan, words, action):
    session, actions = clean_up(plan, words[0], "-o", "json", *words[1:])

    result = json.loads(session.text[session.text.index("{") :])
    assert (session.code, actions) == (0, [action])
    assert (result["command"], result["outcome"]) == ("confirm", "confirmed")


@pytest.mark.parametrize(
    ("plan", "words", "state", "code"),
    [
        (DRAIN, ["cleanup"], "ended", 2),
        (REPLACEMENT, ["restore", "--confirm"], "ended", 2),
        (PLAN, ["cleanup"], "failed", 20),
        (PLAN, ["cleanup"], "released", 20),
    ],
)
def test_cleanup_refuses_other_runs_and_those_that_did_not_succeed(kubeconfig, plan, words, state, code):
    session, actions = clean_up(plan, *words, state=state)

    assert (session.code, actions) == (code, [])


def test_screen_of_a_cleanup(kubeconfig, screen):
    assert clean_up(PLAN, "cleanup")[0].text == screen


@pytest.mark.parametrize("flag", ["--data-dir-mode=new-path", "--data-dir=/var/lib/new"])
def test_rebuild_rejects_another_data_directory(kubeconfig, capsys, flag):
    with pytest.raises(SystemExit) as end:
        main(["etcd", "restore", "last", "--onto", "cp-1", flag])

    assert end.value.code == 2
    assert "--onto cannot be combined with --data-dir" in capsys.readouterr().err
