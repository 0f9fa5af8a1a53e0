"""A valid run that was left for over an hour is shown again, and confirmed."""

import pytest

from orchestrator.engine import runs
from orchestrator.errors import Paused, Refused
from tests.fakes.stored_runs import DRAIN, boots, newest, restore, tokens, without_assumptions

pytestmark = pytest.mark.slow
REFUSED = Refused.exit_code


def use_for_a_month(site):
    site.pass_days(30)
    site.revision = 9_000_000
    site.stored += "lastMonth: written\n"


@pytest.mark.parametrize(("hours", "asks"), [(0.9, False), (1.1, True)])
def test_resume_asks_on_a_terminal_after_an_hour(simulate, hours, asks):
    run = simulate(workers=2)
    run.kill("reboot node-1 node-2 --yes", after="uncordon")
    run.site.pass_time(hours * 3600)
    run.confirm = lambda _plan: False

    run("resume last", code=REFUSED if asks else 0)

    assert boots(run.site)["node-2"] == (1 if asks else 2)


def test_question_shows_what_remains(simulate, screen):
    run = simulate(planes=3)
    killed = restore(run, killed_after="restore_data")
    use_for_a_month(run.site)
    run.confirm = lambda _plan: False

    question = run("resume", killed, code=REFUSED)

    assert (tokens(run.site), run.site.revision) == ({"original"}, 9_000_000)
    assert question.err.replace(killed, "restore-20261118-1106-7f3a") == screen


def test_old_run_that_discards_nothing_continues_without_a_terminal(simulate):
    run = simulate(workers=2)
    run.kill(DRAIN, after="cordon")
    run.site.pass_days(30)

    assert "was left 30d ago" in run("resume last").err
    assert run.site.evictable("node-1") == []


@pytest.mark.parametrize("verb", ["resume", "undo"])
def test_old_run_that_discards_data_needs_yes_without_a_terminal(simulate, verb):
    run = simulate()
    name = restore(run, killed_after="restore_data" if verb == "resume" else "")
    use_for_a_month(run.site)
    data = tokens(run.site)

    refusal = run(verb, name, code=REFUSED)

    assert ("--yes" if verb == "undo" else f"to continue: orchestrator resume {name} --yes") in refusal.err
    assert "Data loss" in refusal.err
    assert (tokens(run.site), run.site.revision) == (data, 9_000_000)


def test_held_removal_continues_without_a_terminal(simulate):
    run = simulate(workers=3)
    run.site.rules.max_unavailable = 2
    run.kill("node remove node-1 node-2 --yes", after="cordon")
    run("hold")
    run("resume last", code=Paused.exit_code)
    run.site.pass_days(30)
    run("continue")

    run("resume last")

    assert list(run.site.nodes) == ["cp-1", "node-3"]


@pytest.mark.parametrize("killed_after", ["save", "restore_data", "stop"])
def test_old_restore_backs_up_the_present_state_and_raises_the_revision_above_it(simulate, killed_after):
    run = simulate(planes=3)
    restore(run, killed_after=killed_after)
    use_for_a_month(run.site)
    assert run.site.serves()

    output = run("resume last --yes")

    assert "has no record" not in output.err
    assert "lastMonth" not in run.site.stored
    assert "lastMonth" in run.site.configurations[9_000_000][1]
    assert run.site.revision > 9_000_000
    assert not any(each.open for each in runs.listing())
    assert list(run.site.kept.glob("staging/*")) == []


def test_old_restore_that_has_kept_the_api_down_just_continues(simulate):
    run = simulate()
    killed = restore(run, killed_after="stop")
    run.site.pass_days(1)

    run("resume last --yes")

    assert (newest(), run.site.serves()) == (killed, True)


def test_old_restore_is_checked_again(simulate):
    run = simulate(planes=3)
    restore(run, killed_after="restore_data")
    use_for_a_month(run.site)
    run.site.machines["cp-3"].stop_component("etcd")

    refusal = run("resume last --yes", code=REFUSED)

    assert tokens(run.site) == {"original"}
    [hint] = [line for line in refusal.err.splitlines() if "to restore again: " in line]
    run(hint.partition(": orchestrator ")[2] + " --yes")


@pytest.mark.parametrize(("answer", "code"), [(None, 0), (False, REFUSED)])
def test_recent_restore_of_an_earlier_release_only_asks_on_a_terminal(simulate, answer, code):
    run = simulate()
    without_assumptions(restore(run, killed_after="restore_data"))
    run.confirm = None if answer is None else lambda _plan: answer

    run("resume last", code=code)


def test_old_playbook_needs_yes_if_a_restore_remains(simulate):
    run = simulate(workers=2)
    (run.home / "p.yaml").write_text("steps:\n  - cordon: node-1\n  - etcd restore: last\n")
    run("etcd backup")
    run.kill("play p.yaml --yes", after="cordon")
    use_for_a_month(run.site)

    run("resume last", code=REFUSED)
    assert tokens(run.site) == {"original"}
    run("resume last --yes")
    assert tokens(run.site) != {"original"}
