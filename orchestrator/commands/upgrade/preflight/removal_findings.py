"""Describe a setting that the new version has removed or locked. Pure."""

from __future__ import annotations

from orchestrator.maintenance.kubeadm.removed_apis import RemovedFeature
from orchestrator.maintenance.preflight import Check, Finding, Severity

REMOVED_FLAGS = Check(
    "RemovedFlags", Severity.ERROR, "a component would not start with a flag that the new version removed"
)
REMOVED_FEATURE_GATES = Check(
    "RemovedFeatureGates",
    Severity.ERROR,
    "a component would not start with a feature gate that the new version removed",
)
LOCKED_FEATURE_GATES = Check(
    "LockedFeatureGates", Severity.ERROR, "a component would not start with this value of a locked feature gate"
)
FLAGS_NOT_CHECKED = Check(
    "FlagsNotChecked",
    Severity.WARNING,
    "the new binary could not be asked about the flags that `--keep-edits` keeps, or a pinned etcd about kubeadm's",
)


def removal_finding(check: Check, where: str, kind: str, removed: RemovedFeature, remedy: str) -> Finding:
    """Report a setting of a `kind` such as "kubelet flag". A locked gate gets LockedFeatureGates instead of `check`."""
    if removed.locked_value is not None:
        return _locked_gate_finding(where, kind, removed, remedy)
    text = f"{kind} {removed.name} was removed in {removed.since}, and the new version will not start with it"
    return check.finding(where, text, remedy)


def _locked_gate_finding(where: str, kind: str, gate: RemovedFeature, remedy: str) -> Finding:
    """Report a feature gate that still exists, but only accepts one value."""
    locked_value, rejected_value = ("true", "false") if gate.locked_value else ("false", "true")
    text = (
        f"{kind} {gate.name}={rejected_value} prevents the new version from starting: "
        f"it is locked to {locked_value} since {gate.since}"
    )
    return LOCKED_FEATURE_GATES.finding(where, text, remedy)
