"""Describe a setting that the new version has removed or locked. Pure."""

from __future__ import annotations

from orchestrator.commands.upgrade.removed_apis import RemovedFeature
from orchestrator.maintenance.preflight import Finding, Severity


def removal_finding(check: str, where: str, kind: str, removed: RemovedFeature, remedy: str) -> Finding:
    """Report a setting of a `kind` such as "kubelet flag". A locked gate gets LockedFeatureGates instead of `check`."""
    if removed.locked_value is not None:
        return _locked_gate_finding(where, kind, removed, remedy)
    text = f"{kind} {removed.name} was removed in {removed.since}, and the new version will not start with it"
    return Finding(check, Severity.ERROR, where, text, remedy)


def _locked_gate_finding(where: str, kind: str, gate: RemovedFeature, remedy: str) -> Finding:
    """Report a feature gate that still exists, but only accepts one value."""
    locked_value, rejected_value = ("true", "false") if gate.locked_value else ("false", "true")
    text = (
        f"{kind} {gate.name}={rejected_value} prevents the new version from starting: "
        f"it is locked to {locked_value} since {gate.since}"
    )
    return Finding("LockedFeatureGates", Severity.ERROR, where, text, remedy)
