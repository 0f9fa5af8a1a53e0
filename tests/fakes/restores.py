"""Restore plans, with defaults for what a test does not care about."""

from orchestrator.commands.etcd.restore import plan as planner
from orchestrator.commands.etcd.restore.steps import CompareStates, StageData


def restore_plan(
    planes,
    *,
    source="",
    target="",
    bump=1000,
    file="staging/x.db",
    snapshot="prod-1",
    moved=None,
    version=None,
    **compared,
):
    """A plan that restores a snapshot of the cluster prod."""
    stage = StageData.Params(
        plan="restore-1", cluster_name="prod", file=file, initial_cluster=planner.initial_cluster(planes),
        token="t", bump=bump, trailer=True, new_data_dir=target,
    )  # fmt: skip
    before = "restore-1-before.db" if source else ""
    known = {"trailer": True, "diff_args": (), "skipped_nodes": (), **compared}
    comparison = CompareStates.Params(backup_file=before, restored_file=file, snapshot_name=snapshot, **known)
    return planner.restore(
        planes,
        stage,
        comparison,
        revision=500 + bump,
        backup_node=source,
        moved_manifests=moved,
        keep_version_params=version,
    )
