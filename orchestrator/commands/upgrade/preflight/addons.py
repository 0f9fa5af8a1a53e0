"""Preflight checks of what kubeadm writes into the cluster: CoreDNS, kube-proxy and a test Job. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from orchestrator import suggest
from orchestrator.cluster.facts.kubeadm import disables
from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.maintenance.manifests.compare import compare_objects

#: Settings that an upgrade preserves. Source: kubeadm 1.37, `phases/addons`: it keeps the number of CoreDNS'
#: replicas, and adds the proxies of its environment to kube-proxy.
_KEPT = re.compile(r"replicas|.*\.env\[\w+_proxy\]", re.IGNORECASE)
_RESTARTED = "kubectl.kubernetes.io/restartedAt"
#: Addon -> the target of patches for it. Source: kubeadm 1.31 to 1.37, `util/patches`.
_TARGETS = {"coredns": "corednsdeployment", "kube-proxy": "kubeproxydaemonset"}

#: Addon -> its section in ClusterConfiguration.
_SECTIONS = {"coredns": "dns", "kube-proxy": "proxy"}
#: Source: kubeadm 1.32, `cmd/phases/upgrade/addons.go`. Before, `disabled` had no effect on an upgrade.
_SKIPS_DISABLED_SINCE = (1, 32)


def addons(situation: Situation) -> Iterator[Finding]:
    """Find settings of CoreDNS and kube-proxy that the upgrade replaces, and objects that the API server rejects."""
    parts = sections(situation.addons)
    new = {section.words[0]: section.text for section in parts.get("new", ())}
    for section in parts.get("now", ()):
        name = section.words[0]
        if disables(situation.configuration, _SECTIONS[name]) and _skips_disabled(situation):
            continue  # somebody else installed it, as Kubespray does with CoreDNS
        try:
            then = _spec(new.get(name, ""))
        except ValueError:
            yield _refused("AddonRefused", f"the new {name}", new[name])
            continue
        changes = [c for c in compare_objects(_spec(section.text), then, secret=False) if not _KEPT.fullmatch(c.path)]
        if lines := [
            f"{c.path.removeprefix('template.spec.')}: {c.before or 'unset'} -> {c.after or 'unset'}" for c in changes
        ]:
            text = f"{name} was edited, and kubeadm would overwrite {len(lines)} of its settings: {lines[0]}"
            remedy = (
                f"to keep them, write them to DIR/{_TARGETS[name]}+strategic.yaml on each control plane node, "
                "and use --patches DIR"
            )
            if name == "kube-proxy":
                remedy += "\nkubeadm before 1.37 cannot patch kube-proxy: repeat your edits after the upgrade"
            yield Finding("EditedAddons", Severity.ERROR, CLUSTER, text, remedy, "\n".join(lines))
    # Source: kubeadm 1.33 to 1.37, `cmd/phases/upgrade/addons.go`. kubeadm 1.31 left out what had no ConfigMap.
    for name in [section.words[0] for section in parts.get("absent", ())]:
        if not disables(situation.configuration, _SECTIONS[name]):
            text = f"the cluster has no {name}, and kubeadm would install it alongside its replacement"
            edit = suggest.kubectl("edit configmap kubeadm-config -n kube-system")
            remedy = f"add `{_SECTIONS[name]}: {{disabled: true}}` to the ClusterConfiguration:\n{edit}"
            yield Finding("AddonReturns", Severity.ERROR, CLUSTER, text, remedy)
    if reason := parts.text("job"):
        yield _refused("CreateJob", "kubeadm's health check Job", reason)


def _skips_disabled(situation: Situation) -> bool:
    """Return whether every kubeadm on the upgrade path leaves a disabled addon alone."""
    return all(hop.to.line >= _SKIPS_DISABLED_SINCE for hop in situation.hops)


def _refused(check: str, what: str, reason: str) -> Finding:
    text = f"the API server rejects {what}: {' '.join(reason.split())}"
    remedy = "exempt kube-system from that policy before the upgrade"
    return Finding(check, Severity.ERROR, CLUSTER, text, remedy)


def _spec(text: str) -> dict[str, Any]:
    """Return the `spec` of an object, without the annotation from `kubectl rollout restart`."""
    spec: dict[str, Any] = json.loads(text)["spec"]
    metadata = spec["template"]["metadata"]
    annotations = metadata.pop("annotations", {})
    annotations.pop(_RESTARTED, None)
    return {**spec, "template": {**spec["template"], "metadata": {**metadata, "annotations": annotations}}}


#: The checks of this module, for `all_checks`.
CHECKS = (addons,)
