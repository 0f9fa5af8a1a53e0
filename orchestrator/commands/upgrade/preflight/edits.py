"""Preflight checks of manual edits: which ones the upgrade keeps, which it would lose, and which it must not. Pure.

A manual edit is a setting that differs from what kubeadm would write; its `target` is its component. It is keepable if
a kubeadm patch can carry it over. `where` is a node's name, or `CLUSTER` for the addons.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from orchestrator import suggest
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.commands.upgrade.preflight.settings import EDIT_KUBEADM_CONFIG
from orchestrator.maintenance.edits.settings import (
    ADDONS,
    KUBE_PROXY,
    KUBELET,
    Edit,
    as_manifest,
    describe,
    describe_edit,
)
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.output.text import count

KEEP_EDITS = "--keep-edits"
KEEP_HINT = f"to keep them, add {KEEP_EDITS}"
_ENCRYPTION = "encryption-provider-config"
#: Component -> the flags that say where its data is stored, or how. Source: their `--help`.
_DATA_FLAGS = {
    API_SERVER: (_ENCRYPTION, "etcd-prefix", "etcd-servers-overrides", "storage-backend"),
    "etcd": ("wal-dir",),
}


def manual_edits(situation: Situation) -> Iterator[Finding]:
    """List the edits that the upgrade keeps, and those that it would lose."""
    comparisons = {**situation.edits.nodes, CLUSTER: situation.edits.addons}
    keepable = {where: comparison.keepable for where, comparison in comparisons.items()}
    unkeepable = {where: comparison.unkeepable for where, comparison in comparisons.items()}
    for where, edits in _split_by_affected_nodes(keepable):
        if situation.keeps_edits:
            text = f"the upgrade keeps {count(len(edits), 'manual edit')}"
            yield Finding("KeptEdits", Severity.NOTE, where, text, "", "\n".join(describe(edits)))
        else:
            yield from _loss_findings(where, edits, KEEP_HINT)
    for where, edits in _split_by_affected_nodes(unkeepable):
        yield from _loss_findings(where, edits, _unkeepable_hint(edits), ", which no patch can keep")


def _split_by_affected_nodes(by_node: Mapping[str, Sequence[Edit]]) -> Iterator[tuple[str, list[Edit]]]:
    """Give edits that occur on the same nodes their own finding, so that the output can merge it across those nodes.

    For {cp-1: [a, b], cp-2: [a]}, this yields (cp-1, [a]), (cp-1, [b]) and (cp-2, [a]).
    """
    nodes_with_edit: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for where, edits in by_node.items():
        for edit in edits:
            nodes_with_edit[edit.target, describe_edit(edit)].append(where)
    for where, edits in by_node.items():
        groups: defaultdict[tuple[str, ...], list[Edit]] = defaultdict(list)
        for edit in edits:
            shared_by = tuple(nodes_with_edit[edit.target, describe_edit(edit)])
            groups[shared_by].append(edit)
        yield from ((where, group) for group in groups.values())


def _loss_findings(where: str, edits: Sequence[Edit], remedy: str, remark: str = "") -> Iterator[Finding]:
    if settings := [describe_edit(edit) for edit in edits if edit.target == KUBELET]:
        text = f"the upgrade will overwrite this node's own kubelet settings: {', '.join(settings)}"
        yield Finding("KubeletSettings", Severity.WARNING, where, text, remedy)
    if others := [edit for edit in edits if edit.target != KUBELET]:
        check = "EditedAddons" if others[0].target in ADDONS else "EditedManifests"
        text = f"kubeadm would overwrite {count(len(others), 'manual edit')}{remark}"
        yield Finding(check, Severity.ERROR, where, text, remedy, "\n".join(describe(others)))


def _unkeepable_hint(edits: Sequence[Edit]) -> str:
    hints = []
    if any(edit.name == "image" for edit in edits):
        hints.append(f"to use other images, set imageRepository or imageTag:\n{EDIT_KUBEADM_CONFIG}")
    if any(edit.target == KUBE_PROXY for edit in edits):
        hints.append("kubeadm before 1.37 cannot patch kube-proxy: repeat your edits after the upgrade")
    return "\n".join(hints) or "check their spelling, or repeat them after the upgrade"


def not_compared(situation: Situation) -> Iterator[Finding]:
    """Find what could not be checked for edits."""
    for where, comparison in {**situation.edits.nodes, CLUSTER: situation.edits.addons}.items():
        if comparison.problem:
            text = f"cannot check for manual edits, which would be lost: {comparison.problem}"
            remedy = comparison.remedy or "fix that, or look for edits yourself: `kubeadm upgrade diff`"
            yield Finding("ManifestsNotCompared", Severity.ERROR, where, text, remedy)
    if situation.keeps_edits and not situation.edits.kubelets_compared:
        text = "cannot keep the kubelets' own settings: you are not allowed to read the ConfigMap kubelet-config"
        remedy = f"`{suggest.orchestrator('help rbac')}` lists the permission"
        yield Finding("ManifestsNotCompared", Severity.ERROR, CLUSTER, text, remedy)


# ---- settings that the stored data depends on -----------------------------------------------------------------------


def data_settings(situation: Situation) -> Iterator[Finding]:
    """Find settings without which the stored data would be unreadable. No `--accept` can drop them."""
    compared_hosts = [host for host in situation.hosts_to_upgrade if host.node in situation.edits.nodes]
    for host in compared_hosts:
        remedy = _data_remedy(situation, host.node)
        components = [name for name in _DATA_FLAGS if name in host.manifests]
        for component in components:
            changed = list(_changed_data_settings(situation, host, component))
            if changed:
                text = f"{component} needs these settings to read the stored data, but would lose them"
                yield Finding("DataSettings", Severity.FORBIDDEN, host.node, text, remedy, "\n".join(changed))


def _data_remedy(situation: Situation, node: str) -> str:
    keep_edits_may_help = not situation.keeps_edits and any(situation.edits.nodes[node].keepable)
    return KEEP_HINT if keep_edits_may_help else f"give kubeadm's configuration the same values:\n{EDIT_KUBEADM_CONFIG}"


def _changed_data_settings(situation: Situation, host: HostFacts, component: str) -> Iterator[str]:
    """Yield the current form of each setting that kubeadm would change: `no --FLAG` if it would add the flag."""
    current = host.manifests[component]
    flags = _DATA_FLAGS[component]
    document = situation.next_documents(host.node).get(component)
    if document is None:  # kubeadm did not say what it would write, so search the text of its ClusterConfiguration
        yield from (f"--{flag}" for flag in flags if current.flag(flag) and flag not in situation.configuration)
        return
    planned = as_manifest(component, document)
    uses_external_etcd = component == API_SERVER and "etcd" not in host.manifests
    if uses_external_etcd and set(_etcd_servers(current)).isdisjoint(_etcd_servers(planned)):
        yield f"--etcd-servers={current.flag('etcd-servers')}"
    yield from _changed_flags(flags, current, planned)
    if current.flag(_ENCRYPTION):
        yield from _possible_kms_plugins(current, planned)


def _changed_flags(flags: Sequence[str], current: Manifest, planned: Manifest) -> Iterator[str]:
    """Yield the flags that would get another value, or whose path would lead to another file of the host."""
    for flag in flags:
        value = current.flag(flag)
        starts_encrypting = flag == _ENCRYPTION and not value  # allowed: no stored data depends on a key yet
        if value != planned.flag(flag) and not starts_encrypting:
            yield f"--{flag}={value}" if value else f"no --{flag}"
        elif value and _volume_changes(value, current, planned):
            yield f"the volume with {value}"


def _volume_changes(flag_value: str, current: Manifest, planned: Manifest) -> bool:
    """Return whether a flag would refer to a different file of the host. False for a value that is in no volume."""
    return current.host_path(flag_value) != planned.host_path(flag_value)


def _etcd_servers(server: Manifest) -> list[str]:
    return server.flag("etcd-servers").split(",")


def _possible_kms_plugins(current: Manifest, planned: Manifest) -> Iterator[str]:
    """Yield lost sidecars, and lost volumes that no flag refers to. No flag shows where a KMS plugin's socket is."""
    # Source: Kubernetes' documentation, "Using a KMS provider for data encryption".
    planned_names = {container.get("name") for container in planned.spec["containers"]}
    for container in current.spec["containers"]:
        if container is not current.container and container.get("name") not in planned_names:
            yield f"the container {container.get('name')}, which may be a KMS plugin"
    for mount_path, host_path in current.mounts:
        is_for_a_flag = any(f"{value}/".startswith(f"{mount_path}/") for _, value in current.flags)
        if planned.host_path(mount_path) != host_path and not is_for_a_flag:
            yield f"the volume at {mount_path}, which may contain a KMS plugin's socket"


#: The checks of this module, for `all_checks`.
CHECKS = (manual_edits, not_compared, data_settings)
