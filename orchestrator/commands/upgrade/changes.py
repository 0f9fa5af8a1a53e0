"""Show what an upgrade changes in the files of the nodes and in kubeadm's objects. Pure."""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Sequence

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.kube.versions import Version
from orchestrator.maintenance.kubeadm.edits import objects
from orchestrator.maintenance.kubeadm.edits.settings import (
    Document,
    Edit,
    SettingPath,
    leaf_settings,
    leaves_of,
    shown_value,
)
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages.text import names

VERSION_CHANGES = Check("VersionChanges", Severity.NOTE, "what the new version changes")

#: Minor version -> what its kubeadm writes differently from the one before, apart from images.
#: Source: cmd/kubeadm of 1.24 to 1.31, the output of 1.31 to 1.34, and kubernetes#124465, #133778, #136423 and #139777.
_NEW_DEFAULTS = {
    (1, 24): (
        "control plane nodes lose the label node-role.kubernetes.io/master, and get the taint for control-plane",
        "the ConfigMap kubelet-config-1.23 is replaced by kubelet-config",
        "the CRI socket gets the prefix unix://, also in kubeadm-flags.env",
    ),
    (1, 25): (
        "images come from registry.k8s.io instead of k8s.gcr.io, unless imageRepository is another registry",
        "control plane nodes lose the taint node-role.kubernetes.io/master",
        "etcd reports the progress of watches every 5 s, and its liveness probe ignores quorum and the NOSPACE alarm",
        "CoreDNS's pods prefer separate nodes",
    ),
    (1, 26): (
        "kubeadm-flags.env loses --container-runtime",
        "CoreDNS no longer tolerates the taint node-role.kubernetes.io/master",
    ),
    (1, 28): ("CoreDNS may no longer read Nodes",),
    (1, 29): (
        "admin.conf is written again, for the group kubeadm:cluster-admins instead of system:masters",
        "the first control plane node gets super-admin.conf, which bypasses RBAC",
    ),
    (1, 31): (
        "etcd's probes use /livez and /readyz",
        "static pods mount only the CA directories of /etc/pki",
        "kubeadm's ClusterConfiguration is converted to v1beta4, in which extraArgs is a list",
    ),
    (1, 32): (
        "the scheduler's probes use /livez and /readyz",
        "a default Corefile no longer caches the cluster's own domain",
    ),
    (1, 33): ("kubelet.conf on control plane nodes refers to the node's own API server",),
    (1, 34): (
        "the probes of static pods and of CoreDNS refer to their ports by name",
        "etcd's experimental flags get their new names",
        "--container-runtime-endpoint moves from kubeadm-flags.env to the kubelet's configuration",
    ),
    (1, 35): ("kubeadm-flags.env loses --pod-infra-container-image",),
    (1, 36): ("the controller manager loses the FlexVolume directory",),
    (1, 37): ("kube-proxy's mode becomes iptables if it is not set",),
}
#: Minor version -> its first patch whose kubeadm creates the binding `kubeadm:apiserver-kubelet-client`. Later minor
#: versions always do. Source: kubernetes#138957, and its cherry picks #138958, #138959, #138960 and #138964.
_FIRST_PATCH_WITH_BINDING = {(1, 33): 12, (1, 34): 8, (1, 35): 5, (1, 36): 1}


def version_changes(facts: UpgradeFacts) -> list[str]:
    """Return what kubeadm's new versions explain. The exact values are only known once they are installed."""
    if not facts.hops or not facts.uses_kubeadm:
        return []
    lines = []
    if any(host.control_plane for host in facts.hosts_to_upgrade):
        components = "the control plane" if facts.skips_etcd else "the control plane, etcd, CoreDNS and kube-proxy"
        lines.append(f"the images of {components} become those of {facts.target}")
        if facts.renews_certificates:
            lines.append("kubeadm renews the certificates of the control plane, also in its kubeconfigs")
    installed = [host.installed_version for host in facts.hosts_to_upgrade if host.installed_version]
    oldest = min(installed, default=None)
    for hop in facts.hops:
        if oldest is None or oldest.major_minor < hop.to.major_minor:
            lines += _NEW_DEFAULTS.get(hop.to.major_minor, ())
    had_binding = oldest is not None and _creates_kubelet_client_binding(oldest)
    if not had_binding and any(_creates_kubelet_client_binding(hop.to) for hop in facts.hops):
        lines.append("a ClusterRoleBinding gives the API server access to the kubelets")
    return lines


def _creates_kubelet_client_binding(version: Version) -> bool:
    if version.major_minor in _FIRST_PATCH_WITH_BINDING:
        return version.patch >= _FIRST_PATCH_WITH_BINDING[version.major_minor]
    return version.major_minor > max(_FIRST_PATCH_WITH_BINDING)


def version_note(facts: UpgradeFacts) -> Iterator[Finding]:
    """List the changes that come with the new version."""
    if lines := version_changes(facts):
        text = f"changes that come with {facts.target}"
        yield VERSION_CHANGES.finding(CLUSTER, text, "", detail="\n".join(lines))


def changed_settings(facts: UpgradeFacts) -> dict[str, list[Edit]]:
    """Return, by node or for `CLUSTER`, the edits that are not kept, and what kubeadm's configuration changes."""
    changed = {}
    for where, found in facts.edits.by_place.items():
        kept = found.keepable if facts.keeps_edits else ()
        changed[where] = [each for each in (*found.edits, *found.changes) if each not in kept]
    return changed


def unified_diff(facts: UpgradeFacts) -> str:
    """Return the changes with one setting on each line, and without secrets. Nodes with the same ones share a diff."""
    places_by_diff: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for where, changes in changed_settings(facts).items():
        found = facts.edits.by_place[where]
        for target in dict.fromkeys(change.target for change in changes):
            hunks = _hunks(target, found.current[target], [each for each in changes if each.target == target])
            places_by_diff.setdefault((target, hunks), []).append(where)
    lines = [f"# {line}" for line in version_changes(facts)]
    for (target, hunks), places in places_by_diff.items():
        title = f"{names(places)}: {objects.reference_of(target)}"
        lines += [f"--- {title}", f"+++ {title}, after the upgrade", *hunks]
    return "\n".join(lines)


def _hunks(target: str, current: Document, changes: Sequence[Edit]) -> tuple[str, ...]:
    before = {leaf.path: _line(leaf, "***") for leaf in leaf_settings(target, current)}
    after: dict[SettingPath, str] = dict(before)
    for change in changes:
        after = {path: line for path, line in after.items() if path[: len(change.path)] != change.path}
        new_leaves = leaves_of(Edit(target, change.path, change.kubeadm_value))
        after |= {leaf.path: _line(leaf, "*** (new value)") for leaf in new_leaves}
    old_lines, new_lines = ([settings[path] for path in sorted(settings)] for settings in (before, after))
    _old_name, _new_name, *hunks = [*difflib.unified_diff(old_lines, new_lines, n=1, lineterm="")] or ["", ""]
    return tuple(hunks)


def _line(setting: Edit, if_hidden: str) -> str:
    value = shown_value(setting, setting.value) or if_hidden
    return f"{setting.name}={value}" if setting.flag else f"{setting.name}: {value}"
