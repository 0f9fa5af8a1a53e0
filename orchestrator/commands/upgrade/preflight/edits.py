"""Preflight checks of manual edits: which ones the upgrade keeps, which it would lose, and which it must not. Pure.

A manual edit is a setting that differs from what kubeadm would write; its `target` is its component. It is keepable if
the upgrade can repeat it. `where` is a node's name, or `CLUSTER` for objects.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight.settings import EDIT_KUBEADM_CONFIG
from orchestrator.maintenance.kubeadm.edits.objects import PROXY_CONFIG_MAP
from orchestrator.maintenance.kubeadm.edits.settings import (
    KUBELET,
    UNITS,
    Edit,
    as_manifest,
    describe,
    describe_change,
    describe_edit,
    is_object,
)
from orchestrator.maintenance.kubeadm.edits.survey import SYSTEMD_RESOLV_CONF
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.output.text import count

EDITED_MANIFESTS = Check(
    "EditedManifests", Severity.ERROR, "the upgrade would overwrite [edits](../how-to/manual-edits.md) of static pods"
)
KUBELET_SETTINGS = Check(
    "KubeletSettings",
    Severity.ERROR,
    "the upgrade would overwrite [edits](../how-to/manual-edits.md) of a kubelet's configuration",
)
EDITED_UNITS = Check(
    "EditedUnits",
    Severity.ERROR,
    "the upgrade would overwrite [edits](../how-to/manual-edits.md) of the packages' systemd files",
)
EDITED_ADDONS = Check(
    "EditedAddons",
    Severity.ERROR,
    "the upgrade would overwrite [edits](../how-to/manual-edits.md) of kubeadm's objects",
)
KEPT_EDITS = Check("KeptEdits", Severity.NOTE, "the edits that `--keep-edits` keeps", always_shown=True)
NEW_PROXY = Check("NewProxy", Severity.ERROR, "the host's environment would give a component a new proxy")
NEW_ADDRESS = Check(
    "NewAddress", Severity.ERROR, "kubeadm's configuration would give a component a new address or proxy"
)
WILL_CHANGE = Check("WillChange", Severity.WARNING, "kubeadm's configuration would change a setting")
RESOLV_CONF = Check(
    "ResolvConf", Severity.FORBIDDEN, "a kubelet would read systemd-resolved's file, which its host lacks"
)
MANIFESTS_NOT_COMPARED = Check(
    "ManifestsNotCompared", Severity.ERROR, "a node or an addon could not be checked for edits"
)
DATA_SETTINGS = Check(
    "DataSettings",
    Severity.FORBIDDEN,
    "the API server or etcd would lose a setting that it needs to read the stored data",
)

KEEP_EDITS = "--keep-edits"
_KEEP_HINT = f"to keep them, add {KEEP_EDITS}"
#: Such as `--advertise-address`, `--etcd-servers`, `--initial-advertise-peer-urls` and `clusterDNS`.
_ADDRESS_SETTING = re.compile(r"(address|servers|urls|endpoint|cidr|ip-range|clusterDNS)$", re.IGNORECASE)
_ENCRYPTION = "encryption-provider-config"
#: Component -> the flags that say where its data is stored, or how. Source: their `--help`.
_DATA_FLAGS = {
    API_SERVER: (_ENCRYPTION, "etcd-prefix", "etcd-servers-overrides", "storage-backend"),
    "etcd": ("wal-dir",),
}


def manual_edits(facts: UpgradeFacts) -> Iterator[Finding]:
    """List the edits that the upgrade keeps, and those that it would lose."""
    comparisons = facts.edits.by_place
    keepable = {where: comparison.keepable for where, comparison in comparisons.items()}
    unkeepable = {where: comparison.unkeepable for where, comparison in comparisons.items()}
    for where, edits in _split_by_affected_nodes(keepable):
        if facts.keeps_edits:
            text = f"the upgrade keeps {count(len(edits), 'manual edit')}"
            yield KEPT_EDITS.finding(where, text, "", detail="\n".join(describe(edits)))
        else:
            yield from _loss_findings(where, edits, is_keepable=True)
    for where, edits in _split_by_affected_nodes(unkeepable):
        yield from _loss_findings(where, edits, is_keepable=False)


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


def _loss_findings(where: str, edits: Sequence[Edit], *, is_keepable: bool) -> Iterator[Finding]:
    if is_keepable:
        remark, remedy, flag = "", _KEEP_HINT, KEEP_EDITS
    else:
        remark, remedy, flag = ", which cannot be kept", _unkeepable_hint(edits), ""
    by_check: defaultdict[Check, list[Edit]] = defaultdict(list)
    for edit in edits:
        by_check[_check_of(edit)].append(edit)
    for check, group in by_check.items():
        if check is NEW_PROXY:
            text = "kubeadm would add proxy variables, from the host's environment or from the API server"
            hint = f"to leave them out, add {KEEP_EDITS}"
            detail = "\n".join(describe(group, describe_change))
            yield check.finding(where, text, hint, detail=detail, suggested_flag=KEEP_EDITS)
            continue
        writer = "the new packages" if check is EDITED_UNITS else "kubeadm"
        text = f"{writer} would overwrite {count(len(group), 'manual edit')}{remark}"
        hint = remedy
        if any(edit.target == PROXY_CONFIG_MAP and edit.path[-1] == "server" for edit in group):
            hint += f"\nif kubeadm's address is outdated, fix controlPlaneEndpoint:\n{EDIT_KUBEADM_CONFIG}"
        yield check.finding(where, text, hint, detail="\n".join(describe(group)), suggested_flag=flag)


def _check_of(edit: Edit) -> Check:
    if edit.is_proxy_variable and edit.value is None:
        return NEW_PROXY
    if is_object(edit.target):
        return EDITED_ADDONS
    return {KUBELET: KUBELET_SETTINGS, UNITS: EDITED_UNITS}.get(edit.target, EDITED_MANIFESTS)


def _unkeepable_hint(edits: Sequence[Edit]) -> str:
    if any(edit.name == "image" for edit in edits):
        return f"to use other images, set imageRepository or imageTag:\n{EDIT_KUBEADM_CONFIG}"
    return "check their spelling, or repeat them after the upgrade"


def configuration_changes(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find the settings that kubeadm's configuration or the patches would change, although nobody has edited them."""
    for where, comparison in facts.edits.by_place.items():
        risky = [change for change in comparison.changes if _is_new_address(change) or change.is_proxy_variable]
        if risky:
            text = "kubeadm's configuration would give components a new address or proxy"
            remedy = f"if it is outdated, fix it, or your patches:\n{EDIT_KUBEADM_CONFIG}"
            detail = "\n".join(describe(risky, describe_change))
            yield NEW_ADDRESS.finding(where, text, remedy, detail=detail)
        for line in (f"{each.target} {describe_change(each)}" for each in comparison.changes if each not in risky):
            yield WILL_CHANGE.finding(where, line, "")


def _is_new_address(change: Edit) -> bool:
    is_any_address = change.kubeadm_value in (["0.0.0.0"], ["::"])  # noqa: S104  a value of a flag
    return bool(_ADDRESS_SETTING.search(change.path[-1])) and not is_any_address


def missing_resolv_conf(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find kubelets that would be told to read a file that their host lacks. They could start no pod."""
    # Source: Kubernetes 1.34, `pkg/kubelet/network/dns/dns.go`, `getDNSConfig`; kubeadm#3034.
    for node, comparison in facts.edits.nodes.items():
        planned = facts.next_documents(node).get(KUBELET, {})
        if planned.get("resolvConf") == SYSTEMD_RESOLV_CONF and not comparison.has_resolved_conf:
            text = f"the kubelet would read {SYSTEMD_RESOLV_CONF}, which does not exist, so no pod could start"
            remove = suggest.kubectl("-n kube-system edit configmap kubelet-config")
            remedy = f"add {KEEP_EDITS}, or remove resolvConf from the ConfigMap: {remove}"
            yield RESOLV_CONF.finding(node, text, remedy, suggested_flag=KEEP_EDITS)


def not_compared(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find what could not be checked for edits."""
    for where, comparison in facts.edits.by_place.items():
        if comparison.problem:
            text = f"cannot check for manual edits, which would be lost: {comparison.problem}"
            remedy = comparison.remedy or "fix that, or look for edits yourself: `kubeadm upgrade diff`"
            yield MANIFESTS_NOT_COMPARED.finding(where, text, remedy)
    if facts.keeps_edits and not facts.edits.kubelets_compared:
        text = "cannot keep the kubelets' own settings: you are not allowed to read the ConfigMap kubelet-config"
        remedy = f"`{suggest.orchestrator('help rbac')}` lists the permission"
        yield MANIFESTS_NOT_COMPARED.finding(CLUSTER, text, remedy)


# ---- settings that the stored data depends on -----------------------------------------------------------------------


def data_settings(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find settings without which the stored data would be unreadable. No `--accept` can drop them."""
    compared_hosts = [host for host in facts.hosts_to_upgrade if host.node in facts.edits.nodes]
    for host in compared_hosts:
        if not facts.keeps_edits and any(facts.edits.nodes[host.node].keepable):
            remedy, flag = _KEEP_HINT, KEEP_EDITS
        else:
            remedy, flag = f"give kubeadm's configuration the same values:\n{EDIT_KUBEADM_CONFIG}", ""
        components = [name for name in _DATA_FLAGS if name in host.manifests]
        for component in components:
            changed = list(_changed_data_settings(facts, host, component))
            if changed:
                text = f"{component} needs these settings to read the stored data, but would lose them"
                yield DATA_SETTINGS.finding(host.node, text, remedy, detail="\n".join(changed), suggested_flag=flag)


def _changed_data_settings(facts: UpgradeFacts, host: HostFacts, component: str) -> Iterator[str]:
    """Yield the current form of each setting that kubeadm would change: `no --FLAG` if it would add the flag."""
    current = host.manifests[component]
    flags = _DATA_FLAGS[component]
    document = facts.next_documents(host.node).get(component)
    if document is None:  # kubeadm did not say what it would write, so search the text of its ClusterConfiguration
        yield from (f"--{flag}" for flag in flags if current.flag(flag) and flag not in facts.configuration)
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
CHECKS = (manual_edits, configuration_changes, missing_resolv_conf, not_compared, data_settings)
