"""The plan of a backup, step by step."""

import json

import msgspec
import pytest

from orchestrator.engine.plan import History, Plan
from orchestrator.maintenance.backups.plan import KIND, BackupRequest, backup, undo
from tests.fakes.steps import KINDS

RECIPIENTS = ("age1abc", "age1def")
NAME = "backup-20270115-0200"


def steps(**changes):
    wish = {"name": NAME, "node": "cp-2", "destinations": ("s3://b/prod", "/srv"), "recipients": RECIPIENTS}
    return list(backup(BackupRequest(**(wish | changes))).steps())


def actions(**changes):
    return [step.action for step in steps(**changes)]


def params(action, **changes):
    [step] = [step for step in steps(**changes) if step.action == action]
    return json.loads(json.dumps(msgspec.to_builtins(step.params)))


def test_order_of_the_steps():
    """Verify before storing, store everywhere before deleting anything, and clean up at the end."""
    assert actions(keep="daily=7") == [
        "etcd.snapshot", "etcd.recovery", "etcd.store", "etcd.retain", "etcd.unstage", "host.tidy", "etcd.complete",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("changes", "missing"), [({"keep": ""}, "etcd.retain"), ({"with_recovery_set": False}, "etcd.recovery")]
)
def test_optional_steps_can_be_omitted(changes, missing):
    assert missing in actions(keep="daily=7")
    assert missing not in actions(**({"keep": "daily=7"} | changes))


def test_cleanup_of_failed_runs_comes_first():
    found = steps(superseded_plans=("backup-1", "backup-2"))

    assert [step.action for step in found][:2] == ["etcd.supersede", "etcd.snapshot"]
    assert found[0].params.plans == ("backup-1", "backup-2")
    assert "etcd.supersede" not in actions()


def test_every_step_is_on_the_host_of_the_member_with_an_id_of_its_own():
    found = steps(keep="daily=7")

    assert {step.node for step in found} == {"cp-2"}
    assert [step.id for step in found] == [f"0/cp-2/{step.action}" for step in found]


def test_it_is_one_lane_that_names_the_member():
    plan = backup(BackupRequest(NAME, "cp-2", ("/srv",)))

    assert (plan.kind, plan.nodes()) == (KIND, ("cp-2",))
    assert "cp-2" in plan.title
    assert [len(wave.lanes) for wave in plan.waves] == [1]


def test_snapshot_step_has_the_plan_name_and_the_reason():
    found = params("etcd.snapshot", reason="scheduled")

    assert found == {"plan": NAME, "file": f"staging/{NAME}.db", "reason": "scheduled"}


def test_without_a_writable_api_the_lock_is_on_a_host():
    for action in ("etcd.snapshot", "etcd.recovery"):
        found = params(action, lock_node="cp-1")
        assert (found["without_api"], found["lock"]) == (True, "cp-1")


def test_keys_are_collected_for_the_recipients_only():
    assert params("etcd.recovery") == {
        "plan": NAME, "file": f"staging/{NAME}.recovery.tar", "recipients": ["age1abc", "age1def"],
        "snapshot": f"staging/{NAME}.db", "destinations": ["s3://b/prod", "/srv"],
    }  # fmt: skip


def test_store_step_has_all_destinations_and_options():
    assert params("etcd.store", compression_level=None, pin="before the migration") == {
        "plan": NAME,
        "file": f"staging/{NAME}.db",
        "recovery": f"staging/{NAME}.recovery.tar",
        "destinations": ["s3://b/prod", "/srv"],
        "recipients": ["age1abc", "age1def"],
        "level": None,
        "pin": "before the migration",
    }


def test_store_step_without_a_recovery_set():
    assert params("etcd.store", with_recovery_set=False)["recovery"] == ""


def test_retention_step_covers_the_same_destinations():
    assert params("etcd.retain", keep="daily=7", unfinished_runs=("upgrade-1",)) == {
        "plan": NAME,
        "file": f"staging/{NAME}.db",
        "destinations": ["s3://b/prod", "/srv"],
        "keep": "daily=7",
        "unfinished": ["upgrade-1"],
        "recovery": f"staging/{NAME}.recovery.tar",
    }


def test_every_step_has_a_timeout():
    assert all(step.timeout_s for step in steps(keep="daily=7"))


def test_plan_round_trips_through_the_journal():
    plan = backup(BackupRequest(NAME, "cp-2", ("/srv",), keep="daily=7", lock_node="cp-1"))

    assert Plan.from_json(plan.to_json()).with_typed_params(KINDS) == plan


def test_undo_cleans_up_locally_and_on_the_host():
    plan = backup(BackupRequest("backup-1", "cp-2", ("/backups",)))
    begun = {next(iter(plan.steps())).id: {}}

    released = undo("run-1", plan, History(begun))

    assert [(s.node, s.action, s.params.plan) for s in released.steps()] == [
        ("cp-2", "etcd.unstage", "backup-1"),
        ("cp-2", "host.tidy", "backup-1"),
    ]
    assert released.undone_run == "run-1"
    assert undo("run-1", plan, History()).waves == ()


def test_undo_uses_the_same_lock_as_the_run():
    plan = backup(BackupRequest("backup-1", "cp-2", ("/backups",), lock_node="cp-1"))

    released = undo("run-1", plan, History({next(iter(plan.steps())).id: {}}))

    assert [(s.params.without_api, s.params.lock_node) for s in released.steps()] == [(True, "cp-1")] * 2


def test_drill_runs_before_storing_and_is_checked_at_the_end():
    assert actions(drill=True)[:4] == ["etcd.snapshot", "etcd.drill", "etcd.recovery", "etcd.store"]
    assert actions(drill=True)[-2:] == ["etcd.complete", "etcd.complete"]


def test_files_of_a_killed_backup_are_removed_from_its_node_first():
    first, *_ = steps(leftovers_on_hosts=(("cp-1", "backup-0"),))

    assert (first.node, first.action, first.params.plan) == ("cp-1", "host.tidy", "backup-0")


def test_undo_has_a_separate_step_id_for_the_files_of_each_backup():
    plan = backup(BackupRequest("backup-1", "cp-2", ("/backups",), leftovers_on_hosts=(("cp-2", "backup-0"),)))

    released = undo("run-1", plan, History({next(plan.steps()).id: {}}))

    assert len({step.id for step in released.steps()}) == 3
