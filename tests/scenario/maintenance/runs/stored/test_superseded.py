"""A run that the cluster or a later run has overtaken is refused, and can be cleaned up."""

import json

import pytest

from orchestrator.engine import runs
from orchestrator.errors import Paused, Refused
from tests.fakes.stored_runs import (
    DRAIN,
    RESTORE,
    add_control_plane_node,
    boots,
    newest,
    reinstall,
    restore,
    tokens,
    without_assumptions,
)
from tests.scenario.operations.etcd import REPLACE_MEMBER, damage_a_member
from tests.scenario.operations.nodes import FLASH, install_flash

pytestmark = pytest.mark.slow
REFUSED = Refused.exit_code
PAUSED_UPGRADE = "upgrade apply --to 1.37 --yes --pause-after control-planes"
of_any_release = pytest.mark.parametrize("release", [lambda _: None, without_assumptions], ids=["new", "old-journal"])


@of_any_release
def test_upgrade_is_not_resumed_after_somebody_else_has_upgraded_further(simulate, release):
    run = simulate()
    run(PAUSED_UPGRADE, code=Paused.exit_code)
    release(paused := newest())
    run.use_machine("elsewhere")
    run("upgrade apply --to 1.38 --yes")
    run.use_machine("state")
    run.site.changes.clear()

    refusal = run("resume last", code=REFUSED)

    assert run.site.changes == []
    assert "node node-1" in refusal.err
    assert "v1.38.1" in refusal.err
    assert f"orchestrator undo {paused} --abandon" in refusal.err


def test_upgrade_is_not_resumed_after_somebody_else_has_rolled_a_node_back(simulate):
    run = simulate()
    run(PAUSED_UPGRADE, code=Paused.exit_code)
    run.site.change_node("cp-1", kubelet_version="v1.36.3")

    assert "node cp-1 has gone from v1.37.2 to v1.36.3" in run("resume last", code=REFUSED).err


def test_repeated_reboot_is_not_resumed_and_is_not_last(simulate):
    run = simulate(workers=2)
    run.kill("reboot node-1 node-2 --yes", after="uncordon")
    killed = newest()
    run("reboot node-1 node-2 --yes")
    run.site.pass_days(30)
    before = boots(run.site)

    assert "had already finished" in run("resume last").out
    refusal = run("resume", killed, code=REFUSED)

    assert boots(run.site) == before
    assert newest() in refusal.err
    assert "superseded" in run("runs").out
    assert [each.get("superseded", "") != "" for each in json.loads(run("runs -o json").out)["runs"]] == [False, True]


def test_run_stays_valid_while_later_runs_have_done_only_a_part_of_its_work(simulate):
    run = simulate(workers=3)
    run.kill("reboot node-1 node-2 node-3 --yes", after="uncordon")
    killed = newest()
    run("reboot node-2 --yes")

    run("resume", killed)

    assert boots(run.site)["node-3"] == 2


def test_another_command_on_the_same_node_does_not_supersede_node_run(simulate):
    run = simulate()
    install_flash(run)
    run.kill(FLASH, after="cordon")
    killed = newest()
    run(FLASH.replace("-- flash", "-- flash --repair"))

    run("resume", killed)


def test_undo_of_a_repeated_drain_removes_the_cordon_of_the_first_attempt(simulate):
    run = simulate(workers=2)
    run.kill(DRAIN, after="cordon")
    run(DRAIN)

    run("undo last")

    assert not run.site.nodes["node-1"].unschedulable


@of_any_release
def test_machine_that_has_taken_over_a_name_is_left_alone(simulate, screen, release):
    run = simulate(workers=2)
    run.kill("node remove node-1 --yes", after="cordon")
    release(killed := newest())
    run.site.pass_days(30)
    reinstall(run.site, "node-1")
    run.site.changes.clear()

    refusal = run("resume last --yes", code=REFUSED)
    run("undo", killed, "--abandon")

    assert run.site.changes == []
    assert not any(each.open for each in runs.listing())
    assert refusal.err.split("\n", 1)[1].replace(killed, "node-remove-20261118-1106-7f3a") == screen


def test_paused_run_skips_a_worker_that_an_autoscaler_has_deleted(simulate):
    run = simulate(workers=3)
    run(PAUSED_UPGRADE, code=Paused.exit_code)
    run.site.pass_days(7)
    run.site.remove_node("node-3")

    run("resume last")

    assert run.site.machines["node-2"].running == "1.37.2"


@of_any_release
@pytest.mark.parametrize("flags", ["--dry-run", "--yes", "--yes --abandon"])
def test_restore_is_not_undone_after_a_member_has_joined(simulate, release, flags):
    run = simulate()
    release(restored := restore(run))
    add_control_plane_node(run, "new-1")
    data = tokens(run.site)

    refusal = run(f"undo {restored} {flags}", code=REFUSED)

    assert "etcd has 2 members now, not 1" in refusal.err
    assert f"orchestrator etcd cleanup {restored}" in refusal.err
    run(f"etcd cleanup {restored} --yes")
    assert (tokens(run.site), run.site.machines["cp-1"].etcd.old) == (data, None)


def test_restore_is_not_undone_after_somebody_else_has_restored(simulate):
    run = simulate()
    restored = restore(run)
    run.use_machine("elsewhere")
    restore(run)
    run.use_machine("state")

    assert "etcd has other members" in run(f"undo {restored} --yes", code=REFUSED).err


@of_any_release
def test_killed_restore_is_only_cleaned_up_after_a_member_has_joined(simulate, release):
    run = simulate()
    release(killed := restore(run, killed_after="restore_data"))
    add_control_plane_node(run, "new-1")
    host = run.site.machines["cp-1"]

    run("resume last --yes", code=REFUSED)
    run(f"undo {killed} --yes", code=REFUSED)
    run(f"undo {killed} --abandon --yes")

    assert (tokens(run.site), host.etcd.staged, host.left) == ({"original"}, None, set())
    assert list(run.site.kept.glob("staging/*")) == []


def test_abandoned_restore_is_never_undone_after_all(simulate):
    run = simulate()
    killed = restore(run, killed_after="start cp-1")
    run("resume last")
    with runs.open_journal(killed, run.site.wall) as journal:  # as if its last check had failed
        journal.mark("stopped")
    add_control_plane_node(run, "new-1")
    run(f"undo {killed} --abandon --yes")
    run("node remove new-1 --yes")
    data = tokens(run.site)

    run(f"undo {killed} --yes")
    run(f"etcd cleanup {killed} --yes")

    assert (tokens(run.site), run.site.machines["cp-1"].etcd.old) == (data, None)


def test_member_that_somebody_else_has_replaced_is_not_replaced_again(simulate):
    run = simulate(planes=3)
    damage_a_member(run)
    run.kill(REPLACE_MEMBER, after="save")
    run.site.pass_days(1)
    run.use_machine("elsewhere")
    run(REPLACE_MEMBER)
    run.use_machine("state")
    run.site.changes.clear()

    refusal = run("resume last --yes", code=REFUSED)

    assert "the etcd member of cp-3 was replaced" in refusal.err
    assert run.site.changes == []


@pytest.mark.parametrize(("killed_after", "code"), [("stop", REFUSED), ("set_data_aside", 0)])
def test_replacement_never_leaves_components_stopped_after_a_node_has_joined(simulate, killed_after, code):
    run = simulate(planes=3)
    damage_a_member(run)
    run.kill(REPLACE_MEMBER, after=killed_after)
    killed = newest()
    run.site.add_node("api-1", roles=("control-plane",))

    if run("resume", killed, code=code).code:
        run("undo", killed, "--abandon", "--yes")

    assert run.site.machines["cp-3"].etcd.aside == {}


def test_run_is_compared_once_the_api_is_back(simulate):
    run = simulate(workers=2)
    run.kill("reboot node-1 --yes", after="cordon")
    reinstall(run.site, "node-1")
    run.site.breaks["here"] = 1

    run("resume last", code=REFUSED)

    assert run.site.machines["node-1"].boots == 1


def test_run_that_is_valid_again_can_be_resumed_by_its_id(simulate):
    run = simulate(workers=2)
    run.kill("reboot node-1 --yes", after="cordon")
    killed = newest()
    add_control_plane_node(run, "new-1")
    run("resume last", code=REFUSED)
    run("node remove new-1 --yes")

    run("resume", killed)

    assert not any(each.superseded for each in runs.listing())


@pytest.mark.parametrize("days", [2, 37])
def test_interrupted_run_of_long_ago_does_not_set_the_baseline(simulate, days):
    run = simulate(workers=2)
    demo = run.site.add_deployment("dev", "demo", 1, on=("cp-1",))
    run.kill("reboot node-1 --yes", after="cordon")
    run("uncordon node-1")
    run.site.pass_days(days - 1)
    for pod in run.site.controlled(demo):
        run.site.change_pod(pod.key, ready=False)
    run.site.pass_days(1)

    assert "still counts" not in run("reboot node-2 --yes").err


def test_superseded_run_does_not_set_the_baseline(simulate):
    run = simulate(workers=2)
    run.kill("reboot node-1 --yes", after="cordon")
    reinstall(run.site, "node-1")

    assert "still counts" not in run("reboot node-2 --yes").err


def test_restore_that_is_killed_and_repeated_is_not_resumed(simulate):
    run = simulate()
    killed = restore(run, killed_after="restore_data")
    run(RESTORE)

    run("resume", killed, "--yes", code=REFUSED)


def test_hints_of_a_finished_run_keep_its_ssh(simulate):
    run = simulate()
    run("etcd backup")
    run(f"{RESTORE} --ssh")

    result = run("resume last").out

    assert "had already finished" in result
    assert "--ssh" in result
