"""The records of rollouts must fit into one object."""

from orchestrator.kube.records import CAPACITY_BYTES
from orchestrator.maintenance.automation.fleet.marks import RolloutMark, marks_in, with_mark
from orchestrator.maintenance.runs.holds.model import CLUSTER, blocking_decision


def test_finished_rollouts_make_room_before_open_ones_and_holds_stay():
    records = {"hold.cluster": "damaged", "rollout.other": "damaged"}

    for number, state in enumerate(("waiting", "finished", "waiting")):
        mark = RolloutMark(
            key=f"r{number}", portable_key="", cluster_uid="", at=number, rollout_state=state, state="", why="",
            approved_by="", packed_record=bytes(CAPACITY_BYTES // 3),
        )  # fmt: skip
        records = with_mark(mark, records)

    assert [mark.key for mark in marks_in(records)] == ["r2", "r0"]
    assert blocking_decision(records, CLUSTER)
