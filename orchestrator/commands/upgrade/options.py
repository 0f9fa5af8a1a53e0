"""The options of an upgrade."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from orchestrator.commands.upgrade import plan as planner
from orchestrator.commands.upgrade.trial.facts import TrialPhase
from orchestrator.kube.versions import (
    WorkerOrder,
)
from orchestrator.maintenance.machines.replace.plan import Replacement
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.maintenance.system.options import HostOptions


@dataclass(frozen=True, slots=True)
class HookCommand:
    """A user's command that runs before or after each node."""

    argv: tuple[str, ...]
    timeout_s: float
    on_node: bool = False  # run the command on the node, as root, instead of on this machine


@dataclass(frozen=True, slots=True)
class UpgradeOptions(MaintenanceOptions):
    """The options of `upgrade plan`, `upgrade apply` and `upgrade finish`."""

    to: str = ""  # a minor or a patch version; "" for the newest patch of the next minor version
    skipped: tuple[str, ...] = ()  # nodes and other hosts to leave out
    files: tuple[str, ...] = ()  # where to find the binaries for hosts without packages
    workers: WorkerOrder = WorkerOrder.EACH_HOP
    pause_after: str = ""  # one of `PAUSES`, or ""
    before: HookCommand | None = None
    after: HookCommand | None = None
    hosts: HostOptions | None = None  # OS updates and reboots; None for neither
    options: tuple[str, ...] = ()  # extra kubeadm flags
    renews: bool = True  # kubeadm renews certificates
    close_connections: bool = True  # close connections to an API server or etcd that is shutting down
    kubeadm_timeout_s: float = planner.KUBEADM_S  # kubeadm is killed after this time
    trial: TrialPhase = TrialPhase.NONE
    trusted_keys: tuple[str, ...] = ()  # fingerprints of new signing keys of the package repository
    confirm_key: Callable[[str], bool] | None = None  # asks about any other new key; None without a terminal
    detour: bool = True  # in a trial, redirect new connections while an API server restarts
    # Filled in by `prepare`:
    trial_since: float | None = None  # when the trial began
    configuration: str = ""  # kubeadm's ClusterConfiguration, as YAML
    proxy_server: str = ""  # kube-proxy's API server URL, if that is on loopback
    replacements: tuple[Replacement, ...] = ()  # the workers that are replaced instead of upgraded
