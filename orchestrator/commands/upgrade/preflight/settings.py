"""Preflight checks of settings: what the new version removed, and what its kubelet needs to start. Pure.

A hop is one version on the upgrade path; workers may skip it.
An ERROR blocks the upgrade unless the user accepts it; FORBIDDEN always does.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Any

import yaml

from orchestrator import suggest
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.manifest import Manifest, parse_flags
from orchestrator.commands.upgrade.preflight import removed_apis
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.commands.upgrade.preflight.removed_apis import RemovedFeature, flag_name
from orchestrator.kube.versions import CGROUP_V1_FAILS, CONTAINERD_1_WARNS, KUBEADM_UPGRADE, Version, minor, parse
from orchestrator.maintenance.edits.queries import KUBELET_CONFIG
from orchestrator.maintenance.edits.settings import KUBELET
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.text import names

#: The kubelet flags that kubeadm manages. It rewrites this file in each upgrade.
KUBELET_ENV = "/var/lib/kubelet/kubeadm-flags.env"
#: In each upgrade, kubeadm writes `KUBELET_CONFIG` from this ConfigMap.
EDIT_KUBELET_CONFIG = suggest.kubectl("edit configmap kubelet-config -n kube-system")
EDIT_KUBEADM_CONFIG = suggest.kubectl("edit configmap kubeadm-config -n kube-system")

_SELINUX_MOUNT_SINCE = (1, 37)
_UNIT = "the kubelet's unit (`systemctl cat kubelet`)"
#: `--name`, `--name=value` or `--name value` in an environment file. The value may be quoted.
_FLAG = re.compile(
    r"""
    (?<![\w-]) (--[a-zA-Z][\w-]*)   # the name, at the start of a word
    (?:
        (?: = | [ \t]+ ) [\\"']*    # the separator, and opening quotes, which may be escaped
        (?!-) ([^\s\\"']+)          # the value, unless it is the next flag
    )?
    """,
    re.VERBOSE,
)
#: Section of ClusterConfiguration -> component.
_SECTIONS = {
    "apiServer": "kube-apiserver",
    "controllerManager": "kube-controller-manager",
    "scheduler": "kube-scheduler",
}


# ---- flags and feature gates ----------------------------------------------------------------------------------------


def kubelets(situation: Situation) -> Iterator[Finding]:
    """Find flags and feature gates that keep the new kubelet from starting."""
    target = situation.target
    if target is None:
        return
    for host in situation.hosts_to_upgrade:
        files_by_flag = _kubelet_flags(host)
        for removed in removed_apis.removed_flags(files_by_flag.keys(), target):
            files = files_by_flag[removed.name]
            if files == [KUBELET_ENV] and _kubeadm_removes_flag(situation, host, removed.name):
                continue
            remedy = f"remove {removed.name} from {' and '.join(files)} on {host.node}"
            yield _removal_finding("RemovedFlags", host.node, "kubelet flag", removed, remedy)
        if _kubelet_config(host) is None:
            path = host.layout.kubelet_config
            text = f"{path} is not valid YAML, so it cannot be checked for removed settings"
            yield Finding("KubeletConfig", Severity.ERROR, host.node, text, f"fix {path} on {host.node}")
        yield from _kubelet_gates(situation, host, target)


def _kubelet_gates(situation: Situation, host: HostFacts, target: Version) -> Iterator[Finding]:
    """Find feature gates that keep the new kubelet from starting: in its configuration, and in its flags."""
    config_gates = _next_kubelet_config(situation, host).get("featureGates") or {}
    for removed in removed_apis.rejected_gates({**config_gates, **_kubelet_flag_gates(host)}, target):
        remedy = f"remove {removed.name} from {_kubelet_gate_location(situation, host, removed.name)}"
        yield _removal_finding("RemovedFeatureGates", host.node, "kubelet feature gate", removed, remedy)


def _kubelet_flag_gates(host: HostFacts) -> dict[str, bool]:
    gates = _gates(host.kubelet_args)
    # The next start reads the files, which may have changed since the last one.
    for file_gates in _gates_by_env_file(host).values():
        gates |= file_gates
    return gates


def _gates_by_env_file(host: HostFacts) -> dict[str, dict[str, bool]]:
    return {path: _gates(_flags_in(host.files.get(path, ""))) for path in host.layout.kubelet_env_files}


def _kubelet_gate_location(situation: Situation, host: HostFacts, gate: str) -> str:
    """Return where the user has to remove a feature gate."""
    if gate in _kubelet_flag_gates(host):
        files = [path for path, gates in _gates_by_env_file(host).items() if gate in gates]
        return f"{' and '.join(files) or _UNIT} on {host.node}"
    if situation.keeps_edits and gate not in _section(situation.kubelet_config, "featureGates"):
        # The gate is a manual edit of this node's file, which the upgrade would carry over.
        return f"{host.layout.kubelet_config} on {host.node}"
    return _kubelet_config_location(host)


def _reads_kubeadm_config(host: HostFacts) -> bool:
    return host.layout.kubelet_config == KUBELET_CONFIG


def _kubelet_config_location(host: HostFacts) -> str:
    """Return where a setting has to be changed so that the host's kubelet has it after the upgrade."""
    if _reads_kubeadm_config(host):
        return f"the kubelet ConfigMap: {EDIT_KUBELET_CONFIG}"
    return f"{host.layout.kubelet_config} on {host.node}"


def _kubeadm_removes_flag(situation: Situation, host: HostFacts, flag: str) -> bool:
    """Return whether kubeadm will remove a flag from the host's `KUBELET_ENV`.

    Only one minor version of kubeadm removes each flag, and a worker may skip that hop.
    """
    removing_minor = removed_apis.REMOVED_BY_KUBEADM.get(flag)
    hops_of_host = (hop for hop in situation.hops if hop.workers or host.control_plane)
    return any(hop.to.major_minor == removing_minor for hop in hops_of_host)


def proxies(situation: Situation) -> Iterator[Finding]:
    """Find feature gates with which the new kube-proxy would not start."""
    # Source: kubeadm does not change the ConfigMap; kube-proxy 1.36 exits with "unrecognized feature gate".
    gates = _section(situation.proxy_config, "featureGates")
    if situation.target is None:
        return
    for removed in removed_apis.rejected_gates(gates, situation.target):
        remedy = f"remove {removed.name}: {suggest.kubectl('edit configmap kube-proxy -n kube-system')}"
        yield _removal_finding("RemovedFeatureGates", CLUSTER, "kube-proxy feature gate", removed, remedy)


def components(situation: Situation) -> Iterator[Finding]:
    """Find flags, feature gates and API versions with which the new control plane would not start."""
    target = situation.target
    if target is None:
        return
    configuration = _parse_mapping(situation.configuration) or {}
    if not configuration:
        text = "kubeadm's ClusterConfiguration is missing or invalid, and kubeadm cannot upgrade without it"
        remedy = (
            f"to inspect it: {suggest.kubectl('get configmap kubeadm-config -n kube-system -o yaml')}\n"
            "to recreate it, run `kubeadm init phase upload-config` on a control plane node"
        )
        yield Finding("ClusterConfiguration", Severity.ERROR, CLUSTER, text, remedy)
    for removed in removed_apis.rejected_gates(configuration.get("featureGates") or {}, target, kubeadm=True):
        yield _removal_finding("RemovedFeatureGates", CLUSTER, "kubeadm feature gate", removed, _remove_hint(removed))
    for section, component in _SECTIONS.items():
        extra_args = _extra_args(_section(situation.configuration, section).get("extraArgs"))
        yield from _component_findings(situation, component, extra_args, target)


def _component_findings(
    situation: Situation, component: str, extra_args: list[str], target: Version
) -> Iterator[Finding]:
    """Report removed settings in kubeadm's `extraArgs` once, and any others for each manifest that has them."""
    in_configuration: set[str] = set()
    for check, kind, removed in _removed_from(component, extra_args, target):
        in_configuration.add(removed.name)
        yield _removal_finding(check, CLUSTER, kind, removed, _remove_hint(removed))
    for host in situation.hosts_to_upgrade:
        manifest_args = _arguments(host.manifests.get(component))
        for check, kind, removed in _removed_from(component, manifest_args, target):
            if removed.name not in in_configuration:
                remedy = f"remove {removed.name} from /etc/kubernetes/manifests/{component}.yaml on {host.node}"
                yield _removal_finding(check, host.node, kind, removed, remedy)


def _remove_hint(removed: RemovedFeature) -> str:
    return f"remove {removed.name} from the ClusterConfiguration: {EDIT_KUBEADM_CONFIG}"


def _removed_from(component: str, arguments: list[str], target: Version) -> Iterator[tuple[str, str, RemovedFeature]]:
    """Yield (check, kind of setting, removed feature) for each argument that the component rejects at `target`."""
    for removed in removed_apis.removed_flags(arguments, target, component):
        yield "RemovedFlags", f"{component} flag", removed
    for removed in removed_apis.rejected_gates(_gates(arguments), target):
        yield "RemovedFeatureGates", f"{component} feature gate", removed
    # Source: k8s.io/apiserver, `server/resourceconfig`: an unknown API version keeps the API server from starting.
    for removed in removed_apis.apis(_switches(arguments, "--runtime-config"), target):
        yield "RemovedFlags", f"API version in --runtime-config of {component}", removed


def _removal_finding(check: str, where: str, kind: str, removed: RemovedFeature, remedy: str) -> Finding:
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


def _kubelet_flags(host: HostFacts) -> Mapping[str, list[str]]:
    """Return kubelet flag -> the files that set it, or `_UNIT` if it is only among the running kubelet's arguments."""
    files_by_flag: dict[str, list[str]] = {}
    for path in host.layout.kubelet_env_files:
        for flag in _flags_in(host.files.get(path, "")):
            files_by_flag.setdefault(flag_name(flag), []).append(path)
    for argument in host.kubelet_args:
        if argument.startswith("--"):
            files_by_flag.setdefault(flag_name(argument), [_UNIT])
    return files_by_flag


def _flags_in(environment_file: str) -> list[str]:
    lines = (line for line in environment_file.splitlines() if not line.lstrip().startswith("#"))
    text = "\n".join(lines).replace("\\\n", "")  # a backslash continues the line
    return [f"{flag}={value}" if value else flag for flag, value in _FLAG.findall(text)]


def _gates(arguments: Iterable[str]) -> dict[str, bool]:
    # Source: kube-apiserver's reference, `--feature-gates`: a gate may start with its component, by default `kube`.
    return {name.removeprefix("kube:"): value for name, value in _switches(arguments, "--feature-gates").items()}


def _switches(arguments: Iterable[str], flag: str) -> dict[str, bool]:
    """Return the names and values in a flag such as `--feature-gates=A=true,B=false`."""
    values = [value for name, value in parse_flags(arguments) if flag_name(f"--{name}") == flag]
    switches = {}
    for item in filter(None, ",".join(values).split(",")):
        name, _, value = item.partition("=")
        switches[name.strip()] = value.strip().lower() in ("true", "t", "1")
    return switches


def _arguments(manifest: Manifest | None) -> list[str]:
    """Return a static pod's flags, each as `--NAME=VALUE`."""
    return [f"--{name}={value}" for name, value in manifest.flags] if manifest else []


def _extra_args(arguments: Any) -> list[str]:
    """Return the flags of an `extraArgs`."""
    # Source: `extraArgs` is a mapping in kubeadm.k8s.io/v1beta3, and a list of names and values in v1beta4.
    if isinstance(arguments, dict):
        return [f"--{name}={value}" for name, value in arguments.items()]
    return [
        f"--{argument.get('name')}={argument.get('value')}"
        for argument in arguments or ()
        if isinstance(argument, dict)
    ]


def _kubelet_config(host: HostFacts) -> Mapping[str, Any] | None:
    """Return the kubelet's configuration; empty without one, None if it is not valid YAML."""
    return _parse_mapping(host.files.get(host.layout.kubelet_config, ""))


def _next_kubelet_config(situation: Situation, host: HostFacts) -> Mapping[str, Any]:
    """Return the configuration of the new kubelet: the one that kubeadm will write, or else the host's own."""
    if KUBELET in (planned := situation.next_documents(host.node)):
        return planned[KUBELET]
    from_configmap = _parse_mapping(situation.kubelet_config or "") if _reads_kubeadm_config(host) else None
    return from_configmap or _kubelet_config(host) or {}


def _section(yaml_text: str | None, *keys: str) -> Mapping[str, Any]:
    """Return the mapping under these nested keys; {} if it is missing, or the YAML is invalid."""
    section = _parse_mapping(yaml_text or "") or {}
    for key in keys:
        section = section.get(key) or {}
    return section


@cache  # several checks read the same text, and most nodes have the same one
def _parse_mapping(text: str) -> Mapping[str, Any] | None:
    """Parse YAML. Return {} for an empty text, and None if it is invalid or not a mapping."""
    try:
        content = yaml.safe_load(text)
    except yaml.YAMLError:
        return None
    if not content:
        return {}
    return content if isinstance(content, dict) else None


# ---- etcd's manifest ------------------------------------------------------------------------------------------------


def etcd(situation: Situation) -> Iterator[Finding]:
    """Find flags that etcd has removed, in kubeadm's configuration and among the manual edits."""
    if situation.target is None:
        return
    local = _section(situation.configuration, "etcd", "local")
    for removed in removed_apis.removed_flags(_extra_args(local.get("extraArgs")), situation.target, "etcd"):
        yield _removal_finding("RemovedFlags", CLUSTER, "etcd flag", removed, _remove_hint(removed))
    if not situation.keeps_edits:
        return  # kubeadm overwrites manually added flags
    for node, comparison in situation.edits.nodes.items():
        kept = [edit.flag for edit in comparison.keepable if edit.target == "etcd" and edit.flag and edit.value]
        for removed in removed_apis.removed_flags(kept, situation.target, "etcd"):
            remedy = f"remove {removed.name} from /etc/kubernetes/manifests/etcd.yaml on {node}"
            yield _removal_finding("RemovedFlags", node, "etcd flag", removed, remedy)


def etcd_data(situation: Situation) -> Iterator[Finding]:
    """Find etcd members that kubeadm would start on a stale data directory, which would lose all later changes."""
    # Source: kubeadm 1.37, `performEtcdStaticPodUpgrade`: the manifest is rewritten for each version, with
    # `etcd.local.dataDir`. Kubernetes' guide to restore etcd changes only the volume in the manifest.
    for node, (text, remedy) in situation.misplaced_data.items():
        if situation.hops and node in situation.upgrading:
            yield Finding("EtcdData", Severity.FORBIDDEN, node, text, remedy)


# ---- API versions ---------------------------------------------------------------------------------------------------


def apis(situation: Situation) -> Iterator[Finding]:
    """Find API versions that clients request, or objects were written in, and that were removed or will be."""
    # Source: the API server's metric `apiserver_requested_deprecated_apis`. It does not identify the clients.
    target = situation.target
    if target is None:
        return
    yield from _forbidden_reads(situation)
    yield from _unreadable_objects(situation)
    yield from _written_in_removed_apis(situation, target)
    for request in situation.deprecated_requests or ():
        yield _requested(request, target)


def _forbidden_reads(situation: Situation) -> Iterator[Finding]:
    inputs = {
        "the deprecated APIs that clients request (/metrics of the API server)": situation.deprecated_requests,
        "the API versions in which objects were written (list permission)": situation.removed_api_uses,
        "the number of objects that the new version cannot read (/metrics)": situation.unreadable_objects,
    }
    forbidden_inputs = [description for description, facts in inputs.items() if facts is None]
    for description in forbidden_inputs:
        text = f"cannot check for removed APIs: you are not allowed to read {description}"
        remedy = f"`{suggest.orchestrator('help rbac')}` lists the permission"
        yield Finding("ApisUnread", Severity.NOTE, CLUSTER, text, remedy)


def _unreadable_objects(situation: Situation) -> Iterator[Finding]:
    for kind, count in situation.unreadable_objects or ():
        text = f"there are {count} {kind.name}, which {kind.since} cannot read"
        delete = suggest.kubectl("delete", kind.name, "--all", "--all-namespaces")
        remedy = f"delete them now, and recreate them after the upgrade: {delete}"
        yield Finding("UnreadableObjects", Severity.ERROR, CLUSTER, text, remedy)


def _written_in_removed_apis(situation: Situation, target: Version) -> Iterator[Finding]:
    # Only a warning: the objects are still served in other versions, but their client's next write would fail.
    for use in situation.removed_api_uses or ():
        for removed in removed_apis.apis([use.api], target):
            text = (
                f"{use.manager or 'a client'} wrote {use.count} objects as {use.api}, which was removed in "
                f"{removed.since}: {use.example}{' and others' if use.count > 1 else ''}"
            )
            remedy = f"change its manifests to {removed.instead or 'a version that is served'}"
            yield Finding("WrittenInRemovedApis", Severity.WARNING, CLUSTER, text, remedy)


def _requested(request: str, target: Version) -> Finding:
    """Return the finding for an API that clients request: `GROUP/VERSION/RESOURCE@RELEASE`."""
    # RELEASE is the version that removes the API, if the server knows it. The core group is empty.
    name, _, release = request.removeprefix("/").rpartition("@")
    removed = removed_apis.apis([name], target)
    since = removed[0].since if removed else release
    instead = removed[0].instead if removed else ""
    remedy = f"use {instead or 'its newer version'}; to find the clients, search the audit log for k8s.io/deprecated"
    version = parse(since)
    if version is None:
        text = f"clients request {name}, which is deprecated; its removal is not scheduled yet"
        return Finding("DeprecatedApis", Severity.NOTE, CLUSTER, text, remedy)
    if version.major_minor <= target.major_minor:
        text = f"clients request {name}, which was removed in {since}"
        return Finding("RemovedApis", Severity.ERROR, CLUSTER, text, remedy)
    text = f"clients request {name}, which will be removed in {since}; {minor(target)} still serves it"
    return Finding("DeprecatedApis", Severity.WARNING, CLUSTER, text, remedy)


# ---- what the kubelet needs to start --------------------------------------------------------------------------------


def kubelet_requirements(situation: Situation) -> Iterator[Finding]:
    """Check swap, cgroups and the container runtime: the new kubelet may refuse to start."""
    target = situation.target
    if target is None:
        return
    runtimes = {node.name: node.container_runtime for node in situation.nodes}
    for host in situation.hosts_to_upgrade:
        if host.swap and not _disabled(situation, host, "failSwapOn", "--fail-swap-on"):
            text = "swap is enabled, and the kubelet is configured not to start with swap"
            # Source: systemd-gpt-auto-generator(8): swap partitions need no line in /etc/fstab.
            remedy = (
                "run `swapoff -a && systemctl mask swap.target` on the node\n"
                f"or set `failSwapOn: false` in {_kubelet_config_location(host)}"
            )
            yield Finding("SwapOn", Severity.ERROR, host.node, text, remedy)
        runtime = runtimes.get(host.node, "")
        if host.control_plane and runtime and not runtime.startswith("containerd://"):
            text = f"the container runtime is {runtime}, but control plane upgrades require containerd"
            remedy = f"upgrade the control plane with kubeadm, then select only the workers here: {KUBEADM_UPGRADE}"
            yield Finding("Runtime", Severity.FORBIDDEN, host.node, text, remedy)
        if host.cgroup == "v1":
            yield _cgroup_v1(situation, host, target)
        if runtime.startswith("containerd://1.") and target.major_minor >= CONTAINERD_1_WARNS:
            text = f"the container runtime is {runtime}, which Kubernetes has deprecated"
            remedy = "upgrade containerd to 2.x, with `apt-get install containerd.io` or from github.com/containerd"
            yield Finding("Containerd", Severity.WARNING, host.node, text, remedy)
        # Source: CRI-O's README, "Compatibility matrix": its minor versions follow those of Kubernetes.
        cri_o = parse(runtime.removeprefix("cri-o://")) if runtime.startswith("cri-o://") else None
        if cri_o and cri_o.major_minor < target.major_minor:
            wanted = minor(target)
            text = f"the container runtime is {runtime}, but CRI-O's minor version should match Kubernetes {wanted}"
            remedy = f"upgrade CRI-O to {wanted} on the node"
            yield Finding("CriO", Severity.WARNING, host.node, text, remedy)


def _disabled(situation: Situation, host: HostFacts, key: str, flag: str) -> bool:
    """Return whether a setting that defaults to true will be off, by the kubelet's flag or else its configuration."""
    values = [argument.partition("=")[2] for argument in host.kubelet_args if flag_name(argument) == flag]
    if values:
        return values[-1].lower() in ("false", "f", "0")
    return _next_kubelet_config(situation, host).get(key) is False


def _cgroup_v1(situation: Situation, host: HostFacts, target: Version) -> Finding:
    remedy = "boot with systemd.unified_cgroup_hierarchy=1, on an OS that supports cgroup v2"
    # Source: RHEL 8, "Managing, monitoring, and updating the kernel": it boots with v1.
    if host.install_method == "dnf":
        remedy = "run `grubby --update-kernel=ALL --args=systemd.unified_cgroup_hierarchy=1`, then reboot"
    if target.major_minor < CGROUP_V1_FAILS or _disabled(situation, host, "failCgroupV1", "--fail-cgroupv1"):
        text = "the host uses cgroup v1, which Kubernetes has deprecated"
        return Finding("CgroupV1", Severity.WARNING, host.node, text, remedy)
    text = "the host uses cgroup v1, on which kubelet 1.35 and later does not start by default"
    remedy += f"\nor set `failCgroupV1: false` in {_kubelet_config_location(host)}"
    return Finding("CgroupV1", Severity.ERROR, host.node, text, remedy)


def selinux(situation: Situation) -> Iterator[Finding]:
    """Warn once before kubelets on SELinux hosts begin to mount volumes with one label, instead of relabeling them."""
    # Source: Kubernetes 1.37's urgent upgrade notes, and KEP-1710: the feature gate SELinuxMount is on by default.
    if situation.target is None or situation.target.major_minor < _SELINUX_MOUNT_SINCE:
        return
    versions = {node.name: parse(node.kubelet_version) for node in situation.nodes}
    older = {name for name, version in versions.items() if version and version.major_minor < _SELINUX_MOUNT_SINCE}
    if hosts := [host.node for host in situation.hosts_to_upgrade if host.selinux and host.node in older]:
        text = (
            f"SELinux is enabled on {names(hosts, max_names=3)}. From 1.37 on, pods with different SELinux labels "
            "may fail to start if they share a volume"
        )
        remedy = "set `securityContext.seLinuxChangePolicy: Recursive` in such pods"
        yield Finding("SELinuxMount", Severity.WARNING, CLUSTER, text, remedy)


#: The checks of this module, for `all_checks`.
CHECKS = (kubelets, components, proxies, etcd, etcd_data, apis, kubelet_requirements, selinux)
