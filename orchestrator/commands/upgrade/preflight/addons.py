"""Preflight checks of what kubeadm writes into the cluster: CoreDNS, kube-proxy and a test Job. Pure.

An admission policy that rejects one of these objects would fail the upgrade, so they have been sent to the API server
as a dry run. kubeadm also reinstalls an addon that the user has replaced, such as kube-proxy with Cilium, unless its
configuration disables it. `facts.edits` has the facts for both cases.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from orchestrator.cluster.facts.kubeadm import can_disable_addons
from orchestrator.commands.upgrade.facts import ADDON_SECTIONS, UpgradeFacts
from orchestrator.commands.upgrade.preflight.settings import EDIT_KUBEADM_CONFIG
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

ADDON_RETURNS = Check("AddonReturns", Severity.ERROR, "kubeadm would install an addon that the cluster does not use")
ADDON_REFUSED = Check("AddonRefused", Severity.ERROR, "the API server rejects an addon's object")
CREATE_JOB = Check(
    "CreateJob",
    Severity.ERROR,
    "the API server rejects kubeadm's health check Job. If that Job only times out, kubeadm is retried up to 4 times",
)


def addons(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find addons that the upgrade would install, and objects that the API server rejects."""
    edits = facts.edits
    for name, reason in edits.rejected_addons.items():
        finding = _refused(ADDON_REFUSED, f"the new {name}", reason)
        if name == "service/kube-dns" and "may not change" in reason:
            # Source: kubeadm 1.34, `GetDNSIP`. It always uses the tenth address of the Service range.
            remedy = "to upgrade CoreDNS yourself, add `dns: {disabled: true}` to the ClusterConfiguration:"
            finding = replace(finding, remedy=f"{remedy}\n{EDIT_KUBEADM_CONFIG}")
        yield finding
    for name in edits.absent_addons:
        text = f"the cluster has no {name}, and kubeadm would install it alongside its replacement"
        yield ADDON_RETURNS.finding(CLUSTER, text, _how_to_leave_out(name, facts))
    if edits.rejected_job:
        yield _refused(CREATE_JOB, "kubeadm's health check Job", edits.rejected_job)


def _how_to_leave_out(addon: str, facts: UpgradeFacts) -> str:
    # Source: kubeadm 1.32 to 1.37, `cmd/phases/upgrade/addons.go`. Up to 1.31, it skips an addon without a ConfigMap.
    delete = f"delete its ConfigMap: {suggest.kubectl('-n kube-system delete configmap --ignore-not-found', addon)}"
    disable = f"add `{ADDON_SECTIONS[addon]}: {{disabled: true}}` to the ClusterConfiguration:\n{EDIT_KUBEADM_CONFIG}"
    if all(hop.to.major_minor <= (1, 31) for hop in facts.hops):
        return delete
    if can_disable_addons(facts.configuration):
        return disable
    return f"{delete}\nupgrade to 1.31 first: {suggest.orchestrator('upgrade apply --to 1.31')}\nthen {disable}"


def _refused(check: Check, what: str, reason: str) -> Finding:
    text = f"the API server rejects {what}: {reason}"
    remedy = "exempt kube-system from that policy before the upgrade"
    return check.finding(CLUSTER, text, remedy)


#: The checks of this module, for `all_checks`.
CHECKS = (addons,)
