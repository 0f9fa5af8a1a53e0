"""Describe the downtime of the API and of workloads that an upgrade or a rollback causes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from orchestrator.commands.upgrade.preflight.cluster import SINGLE_CONTROL_PLANE
from orchestrator.commands.upgrade.steps import UpgradeKubelet, UpgradeWithKubeadm
from orchestrator.maintenance.drain.forecast.findings import workload_downtime
from orchestrator.maintenance.etcd.checks import ETCD_QUORUM
from orchestrator.maintenance.kubeadm.api_address.output import holders_causing_downtime
from orchestrator.maintenance.rolling.durations import restarts_api
from orchestrator.messages.text import names

if TYPE_CHECKING:
    from orchestrator.commands.upgrade.prepared import PreparedRollback, PreparedUpgrade
    from orchestrator.engine.plan import Plan, Step
    from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress

MAX_NAMES = 3


def restarted_api_nodes(plan: Plan) -> list[str]:
    """Return the node of each step that will restart an API server."""
    return [step.node for step in plan.steps() if restarts_api(step) and not is_already_upgraded(step, plan)]


def is_already_upgraded(step: Step[Any], plan: Plan) -> bool:
    """Return whether this is the kubeadm step of a node that an earlier run has upgraded, including its kubelet."""
    params = step.params
    if not isinstance(params, UpgradeWithKubeadm.Params):
        return False
    if params.mode == "apply" or params.emulated is not None:  # these have work to do whatever the kubelet's version
        return False
    kubelet_steps = plan.steps_of(UpgradeKubelet.Params)
    return not any(each.node == step.node and each.params.version == params.version for each in kubelet_steps)


def upgrade_api_downtime(upgrade: PreparedUpgrade) -> str:
    """Say when the API is down during an upgrade."""
    by_check = {finding.check: finding for finding in upgrade.findings}
    restarts = bool(restarted_api_nodes(upgrade.plan))
    outages = []
    if restarts and (single_control_plane := by_check.get(SINGLE_CONTROL_PLANE.name)):
        per_version = " for each version" if len(upgrade.facts.hops) > 1 else ""
        outages.append(f"15-45s{per_version} while {single_control_plane.where} is upgraded")
    elif restarts and ETCD_QUORUM.name in by_check:
        outages.append("up to a minute each time an etcd member restarts")
    rebooting_nodes = upgrade.facts.host_updates.api_downtime_nodes  # only those whose reboot takes the API down
    if rebooting_nodes:
        outages.append(f"while {names(list(rebooting_nodes), MAX_NAMES)} reboots")
    outages += _address_outages(upgrade.facts.api_address, upgrade.plan)
    is_single_restart_outage = len(outages) == 1 and not rebooting_nodes  # a reboot also stops the node's pods
    if is_single_restart_outage:
        return f"{outages[0]}; pods keep running"
    return ", and ".join(outages) or "none expected"


def rollback_api_downtime(rollback: PreparedRollback) -> str:
    """Say when the API is down during a rollback."""
    plan = rollback.plan
    restarted = restarted_api_nodes(plan)
    if any(step.params.without_api for step in plan.steps()):
        return "the API is already down"
    if restarted and len(plan.control_planes) == 1:
        return f"yes, while the API server on {restarted[0]} restarts"
    return ", and ".join(_address_outages(rollback.api_address, plan)) or "none expected"


def _address_outages(address: ApiAddress | None, plan: Plan) -> list[str]:
    """Describe the downtime of an address on the control plane nodes that cannot be handed over."""
    restarted = set(restarted_api_nodes(plan))
    if address and (holders := holders_causing_downtime(address, restarted)):
        return [f"for clients of {address.address} while the API server on {names(holders, MAX_NAMES)} restarts"]
    return []


def rollback_workload_downtime(rollback: PreparedRollback) -> str:
    """Say which workloads go down during a rollback."""
    if rollback.data_dir:
        return "possible for all applications, because etcd's data is replaced"
    return workload_downtime(rollback.findings)
