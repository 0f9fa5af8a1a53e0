"""The main screens of `upgrade`, at 80 columns."""

import re

import pytest

from orchestrator.commands.upgrade import result
from orchestrator.engine import runs
from orchestrator.errors import Paused
from orchestrator.maintenance.health.gates.excuses import ACCEPTED, AcceptedSubjects
from orchestrator.operations import RunOutcome
from tests.fakes.application import SiteApp
from tests.fakes.screens import stable
from tests.fakes.site_world import SiteWorld
from tests.fakes.terminal import ROWS, on_terminal
from tests.scenario.commands.upgrade.test_upgrade_cases import upgraded

APPLY = ("upgrade", "apply", "--no-try-data")


class Cluster:
    """A fake cluster that carries out confirmed runs. Their progress is not shown, because its order varies."""

    def __init__(self, directory, **site):
        self.world = SiteWorld(directory, **site)
        self.world.root = runs.root()
        self.site = self.world.site

    def type(self, *words, answer=""):
        world = self.world

        class RunningApp(SiteApp):
            owner = world.site.rules.owner

            def _start(self, plan, metadata):
                run = runs.new_id(plan.kind, world.clock.wall())
                world.meta = metadata or {}
                world.start(plan, run=run)
                return run

            def resume(self, name):
                world.resume(name)
                return RunOutcome(0, world.read(name).plan, name, ())

        def make_app(*args, **kwargs):
            return RunningApp(self.site, *args, asks=True, **kwargs)

        session = on_terminal(*words, make_app=make_app, typed=answer)
        self.code = session.code
        self.site.pass_time(60)
        text = session.text.replace(str(self.site.kept), "/home/ann/.local/state/orchestrator/snapshots")
        return stable(re.sub(r"-\d{8}T\d{6}-[0-9a-f]{4}", "-20261124T015900-6d50", text))


@pytest.fixture
def cluster(tmp_path, kubeconfig):
    return Cluster(tmp_path / "site")


def with_problems(site):
    """Add an error that can be accepted, and a warning."""
    site.machines["node-2"].ahead_s = 60.0
    site.add_controller("StatefulSet", "shop", "cache", 1, on=("node-1",))


def last_lines(text, first_word):
    return text[text.index(f"\n{first_word} ") + 1 :]


def test_plan_ready(cluster, screen):
    assert cluster.type("upgrade", "plan") == screen
    assert cluster.code == 0


def test_plan_blocked(cluster, screen):
    with_problems(cluster.site)

    assert cluster.type("upgrade", "plan", "--to", "1.37") == screen
    assert cluster.code == 20


def test_plan_verbose(cluster, screen):
    assert cluster.type("upgrade", "plan", "-v") == screen


def test_apply_blocked(cluster, screen):
    with_problems(cluster.site)

    assert cluster.type(*APPLY) == screen
    assert cluster.code == 20


def test_confirmation(cluster, screen):
    with_problems(cluster.site)

    text = cluster.type(*APPLY, "--accept", "ClockSkew", answer="n\n")

    assert text == screen
    assert len(text.partition("[y/N]")[0].splitlines()) <= ROWS


@pytest.mark.slow
def test_confirmation_of_two_versions_with_three_control_plane_nodes(tmp_path, kubeconfig, screen):
    large = Cluster(tmp_path / "site", planes=3, workers=6)

    assert large.type(*APPLY, "--to", "1.38", "--max-unavailable", "2", answer="n\n") == screen


@pytest.mark.slow
def test_end(cluster, screen):
    assert last_lines(cluster.type(*APPLY, "--yes"), "Upgraded") == screen
    assert cluster.code == 0


@pytest.mark.slow
def test_resume_ends_with_the_same_lines(cluster):
    cluster.type(*APPLY, "--yes", "--pause-after", "control-planes")
    assert cluster.code == Paused.exit_code

    text = cluster.type("resume", "last")

    assert cluster.code == 0
    assert all(word in last_lines(text, "Upgraded") for word in ("v1.36.3", "v1.37.2", "/snapshots/", "runs show"))


@pytest.mark.slow
def test_time_until_resume_accept_is_not_working_time(cluster):
    cluster.type(*APPLY, "--yes", "--pause-after", "control-planes")
    run = runs.resolve("last")
    with runs.open_journal(run, lambda: cluster.world.clock.wall() + 5 * 3600) as journal:
        journal.note(ACCEPTED, AcceptedSubjects(subjects=("node-1",)))

    assert result._working_time_s(run) < 3600


def test_rollback_is_suggested_while_workers_are_at_the_old_version(cluster):
    assert "orchestrator upgrade rollback\n" in cluster.type(*APPLY, "--yes", "cp-1")


def test_trial_and_its_rollback(cluster, screen):
    started = cluster.type(*APPLY, "--trial", "--yes")
    rolled_back = cluster.type("upgrade", "rollback", answer="y\n")

    assert f"{started}\n{rolled_back}" == screen


@pytest.mark.slow
def test_finish_confirmation(cluster, screen):
    cluster.type(*APPLY, "--trial", "--yes")

    assert cluster.type("upgrade", "finish", "--no-try-data", answer="n\n") == screen


def test_rollback_confirmation_with_data_loss(cluster, screen):
    upgraded(cluster.site, "cp-1")

    assert cluster.type("upgrade", "rollback", "cp-1", answer="n\n") == screen
