"""What the user asks of an upgrade."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from orchestrator.drain.maintenance_plan import MaintenanceOptions
from orchestrator.kube.versions import (
    WorkerOrder,
)
from orchestrator.node.replace.plan import Replacement
from orchestrator.system.command import HostOptions
from orchestrator.upgrade import plan as planner
from orchestrator.upgrade.trial.facts import TrialPhase


@dataclass(frozen=True, slots=True)
class HookCommand:
    """A command of the user, before or after each node."""

    argv: tuple[str, ...]
    timeout_s: float
    on_node: bool = False  # run the command on the node, as root, instead of on this machine


@dataclass(frozen=True, slots=True)
class UpgradeOptions(MaintenanceOptions):
    """The options of `upgrade plan`, `upgrade apply` and `upgrade finish`."""

    to: str = ""  # a minor or a patch version; "" for the newest patch of the next minor version
    files: tuple[str, ...] = ()  # where the programs for hosts without packages are
    workers: WorkerOrder = WorkerOrder.EACH_HOP
    pause_after: str = ""  # one of `PAUSES`, or ""
    before: HookCommand | None = None
    after: HookCommand | None = None
    hosts: HostOptions | None = None  # updates and reboots of the hosts; None to leave them alone
    options: tuple[str, ...] = ()  # further options of kubeadm
    renews: bool = True  # kubeadm renews certificates
    close_connections: bool = True  # close connections to servers of a control plane that stop
    kubeadm_timeout_s: float = planner.KUBEADM_S  # kubeadm is ended on a node after this time
    trial: TrialPhase = TrialPhase.NONE
    trusted_keys: tuple[str, ...] = ()  # fingerprints of new signing keys of the package repository
    confirm_key: Callable[[str], bool] | None = None  # asks about another such key; None if nobody can answer
    detour: bool = True  # in a trial, another API server gets the new connections of the one that restarts
    # What `prepare` adds:
    trial_since: float | None = None  # when the trial began
    configuration: str = ""  # kubeadm's ClusterConfiguration, as YAML
    proxy_server: str = ""  # the URL on loopback at which kube-proxy reaches the API, if it does
    replacements: tuple[Replacement, ...] = ()  # the workers that are replaced instead of upgraded
