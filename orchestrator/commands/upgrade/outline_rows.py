"""Condense a plan into the rows of its outline. Each row has the nodes that go through the same activities."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from orchestrator.commands.upgrade.downtime import MAX_NAMES, is_already_upgraded
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.commands.upgrade.steps import UpgradeKubelet, UpgradeWithKubeadm
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.drain.cordon_steps import UncordonAfterMaintenance
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.kubeadm.api_address.steps import HandOverAddress
from orchestrator.maintenance.kubeadm.packages.steps import MoveRepository, PackagesParams
from orchestrator.maintenance.nodes.membership.add.steps import JoinCluster
from orchestrator.maintenance.nodes.membership.remove.steps import DeleteNode
from orchestrator.maintenance.nodes.membership.replace.steps import CreateMachine, DestroyMachine
from orchestrator.maintenance.nodes.updates.package_steps import InstallUpdates, UpdateMachine
from orchestrator.maintenance.nodes.updates.reboot_steps import Reboot
from orchestrator.maintenance.rolling.durations import restarts_api
from orchestrator.maintenance.run_steps import PauseRun
from orchestrator.messages.text import names

if TYPE_CHECKING:
    from orchestrator.engine.plan import Lane, Plan

#: Action -> its words in the outline. Other actions are left out, or are described by `_activities`.
_ACTIVITIES = {
    MoveRepository.name: MoveRepository.label,
    "packages.key": "renew signing key",
    HandOverAddress.name: "hand over virtual IP",
    DrainParams.ACTION: "drain",
    UpgradeKubelet.name: "upgrade kubelet",
    "kubeadm.rollback": "roll back control plane",
    InstallUpdates.name: "update OS",
    UpdateMachine.name: "update OS",
    Reboot.name: "reboot",
    CreateMachine.name: "create machine",
    JoinCluster.name: "join",
    DeleteNode.name: "remove",
    DestroyMachine.name: "destroy machine",
}
#: Actions that concern the whole cluster, whichever node runs them.
_CLUSTER_ACTIVITIES = {
    TakeSnapshot.name: "Back up etcd",
    PauseRun.name: "Pause until you resume the run",
    "kubeadm.rollback_proxy": "Roll back kube-proxy",
}
_DOWNGRADE = "packages.downgrade"
#: The actions that give a host its version, in an upgrade or a rollback.
_SET_VERSION = (UpgradeWithKubeadm.name, UpgradeKubelet.name, _DOWNGRADE)


@dataclass(slots=True)
class OutlineRow:
    """Nodes that go through the same activities."""

    activities: str
    version: str = ""
    nodes: list[str] = field(default_factory=list)  # empty if the activity concerns the whole cluster
    node_count_by_wave: Counter[int] = field(default_factory=Counter)

    def add(self, node: str, wave_index: int) -> None:
        """Add a node that goes through the activities in this wave."""
        self.nodes.append(node)
        self.node_count_by_wave[wave_index] += 1

    @property
    def parallel(self) -> int:
        """The largest number of these nodes in one wave."""
        return max(self.node_count_by_wave.values(), default=1)


class _RowKey(NamedTuple):
    """What the nodes of a row have in common."""

    activities: str
    version: str
    is_control_plane: bool


def describe_rollback(plan: Plan, cluster: str) -> str:
    """Return the nodes that a rollback reverts and their versions, as in `node-1, cp-1 in prod to v1.36.3`."""
    downgrades = [step.with_typed_params(PackagesParams) for step in plan.steps() if step.action == _DOWNGRADE]
    # Other nodes may only be uncordoned or cleaned up. Services have no packages.
    nodes = list(dict.fromkeys(step.node for step in downgrades)) or plan.nodes()
    versions = sorted({step.params.version for step in downgrades}) or [plan.title.rpartition(" ")[2]]
    return f"{names(nodes, MAX_NAMES)} in {cluster} to {' and '.join(versions)}"


def outline_rows(plan: Plan) -> list[OutlineRow]:
    """Group nodes with the same activities, version and role. A cluster-wide activity ends all groups."""
    rows: list[OutlineRow] = []
    open_rows: dict[_RowKey, OutlineRow] = {}  # the rows that further nodes can join
    control_planes = plan.control_planes
    for wave_index, wave in enumerate(plan.waves):
        for lane in wave.lanes:
            if cluster_rows := _cluster_rows(lane):
                rows += cluster_rows
                open_rows.clear()
            activities = ", ".join(dict.fromkeys(_activities(lane, plan)))
            if not activities:
                continue
            key = _RowKey(activities, _target_version(lane), is_control_plane=lane.node in control_planes)
            row = open_rows.get(key)
            if row is None or lane.node in row.nodes:  # a node's second turn gets a new row
                row = OutlineRow(activities, key.version)
                rows.append(row)
                open_rows[key] = row
            row.add(lane.node, wave_index)
    return rows


def _cluster_rows(lane: Lane) -> list[OutlineRow]:
    return [OutlineRow(_CLUSTER_ACTIVITIES[step.action]) for step in lane.steps if step.action in _CLUSTER_ACTIVITIES]


def _target_version(lane: Lane) -> str:
    return next((s.params.version for s in lane.steps if s.action in _SET_VERSION), "")


def _activities(lane: Lane, plan: Plan) -> Iterator[str]:
    for step in lane.steps:
        activity = _ACTIVITIES.get(step.action, "")
        if step.action == UpgradeWithKubeadm.name and restarts_api(step) and not is_already_upgraded(step, plan):
            activity = "upgrade control plane"
        elif step.action == _DOWNGRADE:
            activity = f"downgrade {step.params.packages[0]}"
        elif step.action == UncordonAfterMaintenance.name and step.params.inherited_from:
            activity = "uncordon"
        elif step.action == SwitchService.name:
            verb = "upgrade" if plan.kind == "upgrade" else "roll back"
            _, _, component = step.id.rpartition(":")
            activity = f"{verb} {component}"
        if activity:
            yield f"{activity} if needed" if step.params.only_if else activity
