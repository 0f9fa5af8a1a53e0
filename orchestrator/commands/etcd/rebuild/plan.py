"""Plans that rebuild control plane nodes on new machines, and undo the rebuild.

Journals store an undo as the kind `release`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from orchestrator.commands.etcd.rebuild import steps
from orchestrator.commands.etcd.restore.plan import FILE_S, ControlPlaneBuilder
from orchestrator.engine.plan import History, Plan, Step
from orchestrator.maintenance.backups.steps import UnstageFiles
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane, StartStaticPods
from orchestrator.maintenance.run_steps import TidyHost
from orchestrator.maintenance.runs.holds.model import OperatorDecision
from orchestrator.maintenance.runs.holds.steps import KeepHolds

KIND = "rebuild"
#: Seconds to send a large snapshot over a slow link, to pull images, and to restore.
UPLOAD_S = 3600.0
INSTALL_S = 1200.0
DATA_S = 1800.0
KUBELET_S = 120.0
NODES_S = 300.0
UNDO_S = 300.0


def rebuild(
    control_planes: Sequence[ControlPlane],
    upload: steps.UploadFiles.Params,
    data: steps.RestoreMemberData.Params,
    *,
    snapshot: str,
    revision: int,
    local_hold: OperatorDecision | None = None,
) -> Plan:
    """Prepare each machine independently; then start etcd everywhere, then the API servers, then their clients.

    `snapshot` is the name to display. `revision` is what the members must reach afterwards.
    """
    build = ControlPlaneBuilder(upload.plan, control_planes)

    def prepare(node: str) -> Iterator[Step[Any]]:
        yield build.step(node, upload, UPLOAD_S)
        yield build.step(node, steps.InstallFiles.Params(), INSTALL_S)
        yield build.step(node, data, DATA_S)
        yield build.step(node, steps.StartKubelet.Params(), KUBELET_S)

    build.wave(*(prepare(control_plane.name) for control_plane in control_planes))
    build.start_all(revision, KeepHolds.Params(local_hold=local_hold))
    build.on_members(steps.FinishRebuild.Params(), KUBELET_S)
    build.on_first_member(steps.WaitForNodes.Params(expected_nodes=build.etcd_nodes), NODES_S)
    build.clean_up()
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(KIND, f"rebuild {upload.cluster_name} from {snapshot} on new machines")


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Remove what a rebuild installed. Data that etcd ran on is moved aside, because no backup has the later writes."""
    uploads = list(plan.steps_of(steps.UploadFiles.Params))
    if not any(step.id in history for step in uploads):
        return Plan("release", f"release {run}", waves=())
    upload = uploads[0].params  # the names of the plan and the cluster are the same in all of them
    control_planes = [
        ControlPlane(
            name=step.node,
            member="",  # an undo needs neither the member's name nor its peer URL
            peer_url="",
            data_dir=step.params.data_dir,
            address=step.params.address,
            provider_id=step.params.provider,
        )
        for step in uploads
    ]
    build = ControlPlaneBuilder(upload.plan, control_planes, undone_run=run)
    etcd_has_run = any(step.id in history for step in plan.steps_of(StartStaticPods.Params))
    removal = steps.UndoRebuild.Params(keep=etcd_has_run, cluster_name=upload.cluster_name)

    def remove(node: str) -> Iterator[Step[Any]]:
        yield build.step(node, removal, UNDO_S)
        yield build.step(node, TidyHost.Params(), FILE_S)

    build.wave(*(remove(control_plane.name) for control_plane in control_planes))
    build.on_first_member(UnstageFiles.Params(), FILE_S)  # deletes the downloads on the operator's machine
    return build.plan("release", f"release {run}")
