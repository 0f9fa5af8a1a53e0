"""Which run `last` means, once timers and old runs are involved."""

import pytest

from orchestrator.errors import Refused
from tests.fakes.stored_runs import DRAIN, newest, restore, tokens

pytestmark = pytest.mark.slow


def back_up(run, *, fails=False, flags="--scheduled"):
    run.site.machines["cp-1"].faults = {"snapshot": "refuses"} if fails else {}
    run(f"etcd backup -q {flags}", code=11 if fails else 0)
    run.site.machines["cp-1"].faults = {}
    run.site.pass_days(1)


def leave_a_reboot(run):
    run.kill("reboot node-2 --yes", after="uncordon")
    run.site.pass_days(1)


BEFORE_AND_AFTER = {
    "a failed backup and a good one before": (lambda run: (back_up(run, fails=True), back_up(run)), None),
    "a failed manual backup before": (lambda run: back_up(run, fails=True, flags=""), None),
    "an old reboot before": (leave_a_reboot, None),
    "a scheduled backup after": (None, back_up),
    "a failed scheduled backup after": (None, lambda run: back_up(run, fails=True)),
}


@pytest.mark.parametrize(("before", "after"), BEFORE_AND_AFTER.values(), ids=BEFORE_AND_AFTER)
def test_undo_last_undoes_the_operators_drain(simulate, before, after):
    run = simulate(workers=2)
    if before:
        before(run)
    run(DRAIN)
    if after:
        after(run)

    run("undo last --yes")

    assert not run.site.nodes["node-1"].unschedulable


def test_undo_last_does_not_reach_past_scheduled_backups_to_an_old_restore(simulate):
    run = simulate()
    restored = restore(run)
    run.site.pass_days(30)
    back_up(run, fails=True)
    data = tokens(run.site)

    refusal = run("undo last --yes", code=Refused.exit_code)

    assert tokens(run.site) == data
    assert f"orchestrator undo {restored}" in refusal.err


def test_resume_last_is_not_taken_by_a_backup_that_a_later_one_has_superseded(simulate):
    run = simulate(workers=2)
    run.kill(DRAIN, after="cordon")
    drain = newest()
    back_up(run, fails=True)
    back_up(run)

    assert drain in run("resume last").out
