"""An upgrade or a rollback that is planned and checked, and has not started.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.preflight.edits import KEEP_EDITS
from orchestrator.commands.upgrade.schema import TriedData
from orchestrator.commands.upgrade.signing_key.steps import RenewSigningKey
from orchestrator.engine.plan import Plan
from orchestrator.kube.versions import Version
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.packages.steps import MoveRepository
from orchestrator.maintenance.preflight import Finding, worst_first


@dataclass(frozen=True, slots=True)
class PreparedUpgrade:
    """The plan of an upgrade, with the findings of the preflight checks."""

    options: UpgradeOptions
    facts: UpgradeFacts
    plan: Plan
    findings: tuple[Finding, ...]  # worst first
    tried_data: tuple[TriedData, ...] = ()  # the results of `--try-data`, which tests new API servers on a copy of etcd

    def with_findings(self, new_findings: Sequence[Finding]) -> PreparedUpgrade:
        """Add the findings of a later check."""
        return replace(self, findings=worst_first([*self.findings, *new_findings]))

    @property
    def blocking_findings(self) -> tuple[Finding, ...]:
        """The findings that block the upgrade."""
        if self.blocked_by_trial:
            return self.findings
        has_new_version = bool(self.facts.hops or self.facts.etcd_hops)
        return all_checks.blocking(self.findings, self.options.accept, has_new_version=has_new_version)

    @property
    def accepted(self) -> tuple[str, ...]:
        """The checks in `--accept` that have found something."""
        return () if self.blocked_by_trial else all_checks.accepted_with_findings(self.findings, self.options.accept)

    @property
    def loses_edits(self) -> bool:
        """Whether the upgrade is blocked by edits that `--keep-edits` would keep."""
        return any(finding.suggested_flag == KEEP_EDITS for finding in self.blocking_findings)

    @property
    def renews_keys(self) -> bool:
        """Whether the plan gives a host a signing key: a renewed one, or that of a new repository."""
        return any(self.plan.steps_of(RenewSigningKey.Params)) or any(self.plan.steps_of(MoveRepository.Params))

    @property
    def has_nothing_to_do(self) -> bool:
        """Whether there is nothing to do."""
        facts = self.facts
        return not facts.hops and not facts.etcd_hops and facts.host_updates.nothing_to_do and not self.renews_keys

    @property
    def blocked_by_trial(self) -> bool:
        """Whether a trial has to end before this upgrade can start."""
        return self.facts.trial is not None and self.options.trial_phase is TrialPhase.NONE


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
