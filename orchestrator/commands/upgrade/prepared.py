"""An upgrade or a rollback that is planned and checked, and has not started.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster.facts.emulation import Trial
from orchestrator.commands.upgrade.options import TrialPhase
from orchestrator.commands.upgrade.preflight.edits import KEEP_EDITS
from orchestrator.commands.upgrade.schema import TriedData
from orchestrator.commands.upgrade.services.facts import HostService
from orchestrator.commands.upgrade.signing_key.steps import RenewSigningKey
from orchestrator.engine.plan import Plan
from orchestrator.kube.versions import UpgradePath, Version
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.components.addons import OutdatedAddons
from orchestrator.maintenance.nodes.updates.command import HostWork
from orchestrator.maintenance.preflight import Finding, unaccepted, worst_first


@dataclass(frozen=True, slots=True)
class PreparedUpgrade:
    """The plan of an upgrade, with the findings of the preflight checks."""

    current: Version  # the version of the oldest API server
    hops: UpgradePath  # the versions to go through; empty if Kubernetes keeps its version
    findings: tuple[Finding, ...]  # all findings, worst first; `blocking_findings` has those that block the upgrade
    blocking_findings: tuple[Finding, ...]
    accepted: tuple[str, ...]  # the checks in `--accept` that have found something
    strategy: str  # if `auto` chose it, `strategy_reason` has the reason
    strategy_reason: str
    plan: Plan
    #: If there is nothing to do: unselected nodes that are older than `current`, with their versions.
    behind: tuple[str, ...] = ()
    host_updates: HostWork = field(default_factory=HostWork)  # OS updates and reboots
    services: tuple[HostService, ...] = ()  # the components that run as systemd services
    etcd: tuple[Version, ...] = ()  # the upgrade path of etcd, if it runs as a service
    trial: Trial | None = None  # the trial in progress
    phase: TrialPhase = TrialPhase.NONE  # whether the plan starts or finishes a trial
    tried_data: tuple[TriedData, ...] = ()  # the results of `--try-data`, which tests new API servers on a copy of etcd
    addons: OutdatedAddons | None = None  # if they are older than the control plane already
    api_address: ApiAddress | None = None  # None unless control plane nodes hold the API's address
    #: Control plane node -> the flags of its API server after the upgrade, if they are known.
    next_server_flags: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: Component -> the flags that were added to it by hand, and are kept.
    kept_flags: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    diff: str = ""  # what changes in kubeadm's files and objects, as a unified diff
    changed_settings: int = 0  # how many of those changes the new version does not explain

    def with_findings(self, new_findings: Sequence[Finding], accept: Collection[str]) -> PreparedUpgrade:
        """Add the findings of a later check."""
        return replace(
            self,
            findings=worst_first([*self.findings, *new_findings]),
            blocking_findings=worst_first([*self.blocking_findings, *unaccepted(new_findings, accept)]),
            accepted=tuple(
                sorted({*self.accepted, *(finding.check for finding in new_findings if finding.check in accept)})
            ),
        )

    @property
    def loses_edits(self) -> bool:
        """Whether the upgrade is blocked by edits that `--keep-edits` would keep."""
        return any(KEEP_EDITS in finding.remedy for finding in self.blocking_findings)

    @property
    def renews_keys(self) -> bool:
        """Whether the plan renews the package repository's signing key on a host."""
        return any(self.plan.steps_of(RenewSigningKey.Params))

    @property
    def has_nothing_to_do(self) -> bool:
        """Whether there is nothing to do."""
        return not self.hops and not self.etcd and self.host_updates.nothing_to_do and not self.renews_keys

    @property
    def blocked_by_trial(self) -> bool:
        """Whether a trial has to end before this upgrade can start."""
        return self.trial is not None and self.phase is TrialPhase.NONE


@dataclass(frozen=True, slots=True)
class Remainder:
    """A change of an upgrade that its rollback does not revert."""

    text: str  # what stays, and why
    advice: str = ""  # what the operator can do about it; a line for each choice
    is_refused: bool = False  # a node keeps the new version of Kubernetes, so the rollback is incomplete


@dataclass(frozen=True, slots=True)
class PreparedRollback:
    """The plan of a rollback."""

    to: Version
    plan: Plan
    losses: tuple[str, ...]  # descriptions of the data that the rollback loses
    api_address: ApiAddress | None = None  # None unless control plane nodes hold the API's address
    data_dir: str = ""  # etcd's data directory, if its contents are replaced
    findings: tuple[Finding, ...] = ()  # what its drain does to workloads
    remainders: tuple[Remainder, ...] = ()
