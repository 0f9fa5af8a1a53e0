"""The base class of the three ways to plan an upgrade: with kubeadm, as a trial, and for systemd services. Pure.

Canaries are the first workers to be upgraded. A soak watches the cluster's health for a while before the run continues.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

import msgspec

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.engine.plan import PlanBuilder, Step
from orchestrator.kube.versions import Stage, Version
from orchestrator.maintenance.health.gates.baseline_steps import NoteBaseline
from orchestrator.maintenance.rolling.plan import MaintenanceOptions, MaintenanceSteps
from orchestrator.maintenance.run_steps import PauseRun

Steps = list[Step[Any]]


@dataclass(frozen=True, slots=True)
class WorkerBatch:
    """Workers that are upgraded at the same time."""

    nodes: Sequence[str]
    following: Sequence[str]  # the next batch, if it may be prepared meanwhile
    canaries_to_soak: Sequence[str] = ()  # the canaries, if this is their last batch and others follow


def maintenance_options(options: UpgradeOptions, facts: UpgradeFacts) -> MaintenanceOptions:
    """Return the input of the steps that all node maintenance shares: drains, hooks and health checks."""
    drain_params, max_unavailable = options.drain_params, options.max_unavailable
    if facts.at_once:  # all workers are drained together, ignoring PDBs
        drain_params = msgspec.structs.replace(drain_params, disable_eviction=True)
        max_unavailable = max(1, facts.worker_count)
    return MaintenanceOptions(
        options.name,
        options.owner,
        drain_params,
        options.drain_timeout_s,
        max_unavailable=max_unavailable,
        canary=options.canary,
        soak_s=options.soak_s,
        accept=options.accept,
        gate_s=options.gate_s,
        hooks=options.hooks,
        safeguards=facts.safeguards,
        api_address=facts.api_address,
    )


class UpgradeMethod(ABC):
    """Adds the waves that install a version. `plan.upgrade` decides in which order they are added.

    A step belongs to the wave that is added next, so create steps only right before their wave.
    """

    def __init__(
        self, build: PlanBuilder, options: UpgradeOptions, facts: UpgradeFacts, control_planes: Sequence[str]
    ) -> None:
        self.build = build
        self.options = options
        self.maintenance = MaintenanceSteps(
            build, tuple(control_planes), maintenance_options(options, facts), reason="Kubernetes upgrade"
        )
        self.pause_after = options.pause_after  # "" once the pause is in the plan

    def title(self, path: Sequence[Stage]) -> str:
        """Return the title of the plan."""
        return f"upgrade to {path[-1].to}" if path else "upgrade"

    @abstractmethod
    def begin(self, path: Sequence[Stage]) -> None:
        """Add what comes before the first version of Kubernetes, such as the upgrade of an external etcd."""

    @abstractmethod
    def workers_behind(self, to: Version) -> list[str]:
        """Return the selected workers that need this version, in the order of their upgrade."""

    @abstractmethod
    def prepare(self, to: Version, workers: Sequence[str]) -> None:
        """Back up etcd, and bring the version to the hosts while all nodes are in service."""

    @abstractmethod
    def upgrade_control_plane(self, to: Version, first_workers: Sequence[str]) -> None:
        """Upgrade the control plane nodes one at a time. `first_workers` come next."""

    @abstractmethod
    def upgrade_workers(self, to: Version, workers: Sequence[str], next_workers: Sequence[str]) -> None:
        """Upgrade some workers at the same time."""

    @abstractmethod
    def end(self, path: Sequence[Stage]) -> None:
        """Add what comes after the last version."""

    def batches(self, workers: Sequence[str]) -> list[WorkerBatch]:
        """Split workers into batches of `--max-unavailable`. The canaries have batches of their own."""
        canaries = workers[: self.options.canary]
        others = workers[self.options.canary :]
        canary_batches = self._split(canaries)
        if canaries and others:
            canary_batches[-1] = replace(canary_batches[-1], canaries_to_soak=canaries)
        return canary_batches + self._split(others)

    def _split(self, workers: Sequence[str]) -> list[WorkerBatch]:
        size = self.maintenance.options.max_unavailable
        batches = []
        for start in range(0, len(workers), size):
            end = start + size
            batches.append(WorkerBatch(workers[start:end], following=workers[end : end + size]))
        return batches

    def soak(self, canaries: Sequence[str]) -> None:
        """Add the soak of the canaries, if the user asked for one."""
        if canaries and self.options.soak_s:
            self.build.wave(*([self.maintenance.soak(node)] for node in canaries))

    def soak_control_plane(self) -> None:
        """Add a soak before the first worker, while the control plane can still be rolled back."""
        # The plan records a health baseline for each node that it upgrades.
        upgraded = [host for host in self.maintenance.control_planes if self.build.latest(host, NoteBaseline.Params)]
        if upgraded and self.options.soak_s:
            self.build.wave([self.maintenance.soak_control_plane(upgraded[0])])

    def pause_if_requested(self, after: str, node: str) -> None:
        """Add a pause if `--pause-after` is the stage `after`, such as "first-worker". A plan pauses only once."""
        if self.pause_after == after:
            self.pause_after = ""
            self.build.add(node, PauseRun.Params(why=f"after the {after.replace('-', ' ')}"), timeout_s=None)
