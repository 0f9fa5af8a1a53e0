"""Preflight checks of what kubeadm writes into the cluster: CoreDNS, kube-proxy and a test Job. Pure.

An admission policy that rejects one of these objects would fail the upgrade, so they have been sent to the API server
as a dry run. kubeadm also reinstalls an addon that the user has replaced, such as kube-proxy with Cilium, unless its
configuration disables it. `facts.edits` has the facts for both cases.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from orchestrator.commands.upgrade.facts import ADDON_SECTIONS, UpgradeFacts
from orchestrator.commands.upgrade.preflight.settings import EDIT_KUBEADM_CONFIG
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity


def addons(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find addons that the upgrade would install, and objects that the API server rejects."""
    edits = facts.edits
    for name, reason in edits.rejected_addons.items():
        finding = _refused("AddonRefused", f"the new {name}", reason)
        if name == "service/kube-dns" and "may not change" in reason:
            # Source: kubeadm 1.34, `GetDNSIP`. It always uses the tenth address of the Service range.
            remedy = "to upgrade CoreDNS yourself, add `dns: {disabled: true}` to the ClusterConfiguration:"
            finding = replace(finding, remedy=f"{remedy}\n{EDIT_KUBEADM_CONFIG}")
        yield finding
    # Source: kubeadm 1.33 to 1.37, `cmd/phases/upgrade/addons.go`. 1.31 skipped an addon without a ConfigMap.
    for name in edits.absent_addons:
        text = f"the cluster has no {name}, and kubeadm would install it alongside its replacement"
        remedy = f"add `{ADDON_SECTIONS[name]}: {{disabled: true}}` to the ClusterConfiguration:\n{EDIT_KUBEADM_CONFIG}"
        yield Finding("AddonReturns", Severity.ERROR, CLUSTER, text, remedy)
    if edits.rejected_job:
        yield _refused("CreateJob", "kubeadm's health check Job", edits.rejected_job)


def _refused(check: str, what: str, reason: str) -> Finding:
    text = f"the API server rejects {what}: {reason}"
    remedy = "exempt kube-system from that policy before the upgrade"
    return Finding(check, Severity.ERROR, CLUSTER, text, remedy)


#: The checks of this module, for `all_checks`.
CHECKS = (addons,)
