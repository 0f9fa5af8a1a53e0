"""The options of an upgrade.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from orchestrator.commands.upgrade.timeouts import KUBEADM_S
from orchestrator.errors import BadUsage
from orchestrator.kube.versions import (
    WorkerOrder,
)
from orchestrator.maintenance.kubeadm.edits.patches import SAVED_PATCH_DIR
from orchestrator.maintenance.nodes.updates.options import HostOptions
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.maintenance.rolling.strategy import check_strategy

PAUSES = ("first-control-plane", "control-planes", "first-worker")


class TrialPhase(StrEnum):
    """What a command does with a trial."""

    NONE = ""
    BEGIN = "begin"
    FINISH = "finish"


@dataclass(frozen=True, slots=True)
class UpgradeOptions(MaintenanceOptions):
    """The options of `upgrade plan`, `upgrade apply` and `upgrade finish`."""

    to: str = ""  # a minor or a patch version; "" for the newest patch of the next minor version
    skipped: tuple[str, ...] = ()  # nodes and other hosts to leave out
    files: tuple[str, ...] = ()  # where to find the binaries for hosts without packages
    workers: WorkerOrder = WorkerOrder.EACH_HOP
    pause_after: str = ""  # one of `PAUSES`, or ""
    host_updates: HostOptions | None = None  # OS updates and reboots; None for neither
    patches: str = ""  # a directory on the nodes with the user's kubeadm patches
    keep_edits_requested: bool = False  # carry manual edits over with patches
    renews_certificates: bool = True  # kubeadm renews certificates
    close_connections: bool = True  # close connections to an API server or etcd that is shutting down
    kubeadm_timeout_s: float = KUBEADM_S  # kubeadm is killed after this time
    trial_phase: TrialPhase = TrialPhase.NONE
    trusted_keys: tuple[str, ...] = ()  # fingerprints of new signing keys of the package repository
    redirect_api_clients: bool = True  # in a trial, redirect new connections while an API server restarts
    #: The flags that the user typed. The options that a trial has saved do not override them.
    explicit_flags: frozenset[str] = frozenset()

    @property
    def keeps_edits(self) -> bool:
        """Whether `--keep-edits` was given, or `--patches` is where an earlier upgrade saved the edits."""
        return self.keep_edits_requested or self.patches == SAVED_PATCH_DIR


def check_strategy_and_pause(strategy: str, pause_after: str) -> None:
    """Validate two options before the cluster is read."""
    check_strategy(strategy)
    if pause_after not in ("", *PAUSES):
        raise BadUsage(f'invalid --pause-after "{pause_after}"', remedy=f"use one of {', '.join(PAUSES)}")


def workers_mode(text: str) -> WorkerOrder:
    """Parse `--workers`."""
    try:
        return WorkerOrder(text)
    except ValueError as err:
        raise BadUsage(f'invalid --workers "{text}"', remedy="use each-hop or last") from err
