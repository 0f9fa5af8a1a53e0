"""Preflight checks of settings: what the new version removed, and what its kubelet needs to start. Pure.

A hop is one version on the upgrade path; workers may skip it.
An ERROR blocks the upgrade unless the user accepts it; FORBIDDEN always does.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight.api_usage import (
    forbidden_reads,
    unreadable_objects,
    written_in_removed_apis,
)
from orchestrator.commands.upgrade.preflight.kubelet_settings import kubelet_config_location, kubelets, will_be_disabled
from orchestrator.commands.upgrade.preflight.removal_findings import (
    REMOVED_FEATURE_GATES,
    REMOVED_FLAGS,
    removal_finding,
)
from orchestrator.commands.upgrade.setting_parsers import (
    manifest_flags,
    parse_extra_args,
    parse_feature_gates,
    parse_mapping,
    parse_switches,
    yaml_section,
)
from orchestrator.kube.versions import CGROUP_V1_FAILS, CONTAINERD_1_WARNS, KUBEADM_UPGRADE, Version, minor, parse
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.kubeadm.removed_apis import RemovedFeature
from orchestrator.maintenance.kubeadm.requested_apis import requested_api_finding
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

REMOVALS_NOT_CHECKED = Check(
    "RemovalsNotChecked",
    Severity.WARNING,
    "orchestrator does not know what a version on the path removed: it is before 1.21 or after 1.38",
)
CLUSTER_CONFIGURATION = Check("ClusterConfiguration", Severity.ERROR, "kubeadm's configuration is missing or invalid")
ETCD_DATA = Check("EtcdData", Severity.FORBIDDEN, "kubeadm would start etcd on a different data directory")
SWAP_ON = Check("SwapOn", Severity.ERROR, "the new kubelet refuses swap")
RUNTIME = Check("Runtime", Severity.FORBIDDEN, "a control plane node does not use containerd")
CGROUP_V1 = Check(
    "CgroupV1",
    Severity.ERROR,
    "the host uses cgroup v1, which the kubelet refuses by default from 1.35 on; an error if the new one would",
    also=(Severity.WARNING,),
)
PROXY_MODE = Check(
    "ProxyMode",
    Severity.ERROR,
    "kube-proxy's mode was removed (error), or is deprecated, as IPVS is from 1.35 on",
    also=(Severity.WARNING,),
)
CONTAINERD = Check("Containerd", Severity.WARNING, "containerd 1.x is deprecated")
CRI_DOCKERD = Check("CriDockerd", Severity.WARNING, "a node with Docker may need a newer cri-dockerd")
CRI_O = Check("CriO", Severity.WARNING, "CRI-O's minor version is older than that of the new kubelet")
SELINUX_MOUNT = Check(
    "SELinuxMount", Severity.WARNING, "from 1.37 on, pods with different SELinux labels may be unable to share a volume"
)

EDIT_KUBEADM_CONFIG = suggest.kubectl("edit configmap kubeadm-config -n kube-system")
EDIT_PROXY_CONFIG = suggest.kubectl("edit configmap kube-proxy -n kube-system")

_SELINUX_MOUNT_SINCE = (1, 37)
#: Source: changelog of 1.26 (#112133).
_USERSPACE_PROXY_REMOVED_IN = (1, 26)
#: Source: changelog of 1.26 (#110618).
_ONLY_CRI_V1_SINCE = (1, 26)
#: Source: the feature gate NFTablesProxyMode is locked from this version on.
_NFTABLES_STABLE_SINCE = (1, 33)
#: Removed flags that an old kubeadm wrote into manifests, and that a newer one leaves out.
#: Source: `phases/controlplane/manifests.go` of kubeadm 1.20 to 1.23.
_KUBEADM_FLAGS = ("--insecure-port=0", "--port=0")
#: Section of ClusterConfiguration -> component.
_SECTIONS = {
    "apiServer": "kube-apiserver",
    "controllerManager": "kube-controller-manager",
    "scheduler": "kube-scheduler",
}


def unknown_removals(facts: UpgradeFacts) -> Iterator[Finding]:
    """Say so if the upgrade passes minor versions that the tables of removals do not cover."""
    target = facts.target
    if target is None:
        return
    kubelets_now = (parse(node.kubelet_version) for node in facts.nodes if node.name in facts.upgrading)
    servers_now = (host.api_server_version for host in facts.hosts_to_upgrade)
    oldest = min(filter(None, (*kubelets_now, *servers_now)), default=target)
    passed = range(oldest.minor + 1, target.minor + 1)
    if unknown := [f"1.{number}" for number in passed if number not in removed_apis.KNOWN_MINORS]:
        text = f"not checked: the flags, feature gates and APIs that were removed in {names(unknown)}"
        remedy = "read the urgent upgrade notes: https://git.k8s.io/kubernetes/CHANGELOG"
        yield REMOVALS_NOT_CHECKED.finding(CLUSTER, text, remedy)


def proxies(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find feature gates with which the new kube-proxy would not start."""
    # Source: kubeadm does not change the ConfigMap; kube-proxy 1.36 exits with "unrecognized feature gate".
    gates = yaml_section(facts.proxy_config, "featureGates")
    if facts.target is None:
        return
    for removed in removed_apis.rejected_gates(gates, facts.target):
        remedy = f"remove {removed.name}: {EDIT_PROXY_CONFIG}"
        yield removal_finding(REMOVED_FEATURE_GATES, CLUSTER, "kube-proxy feature gate", removed, remedy)


def proxy_mode(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find a mode of kube-proxy that the new version has removed, or that a later one will."""
    if facts.target is None:
        return
    mode = yaml_section(facts.proxy_config).get("mode")
    if mode == "userspace" and facts.target.major_minor >= _USERSPACE_PROXY_REMOVED_IN:
        text = "kube-proxy's userspace mode was removed in 1.26, and the new version will not start with it"
        yield PROXY_MODE.finding(CLUSTER, text, f"set `mode: iptables`: {EDIT_PROXY_CONFIG}")
    if mode == "ipvs":
        # Source: KEP-5495, as updated in kubernetes/enhancements#6120.
        text = "kube-proxy uses IPVS mode, which is deprecated as of 1.35, and planned to be off by default in 1.40"
        when = "" if facts.current.major_minor >= _NFTABLES_STABLE_SINCE else " once the cluster runs 1.33"
        remedy = f"plan a switch to `mode: nftables`{when}, or to `mode: iptables`: {EDIT_PROXY_CONFIG}"
        yield PROXY_MODE.finding(CLUSTER, text, remedy, severity=Severity.WARNING)


def components(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find flags, feature gates and API versions with which the new control plane would not start."""
    target = facts.target
    if target is None:
        return
    configuration = parse_mapping(facts.configuration) or {}
    if not configuration:
        text = "kubeadm's ClusterConfiguration is missing or invalid, and kubeadm cannot upgrade without it"
        remedy = (
            f"to inspect it: {suggest.kubectl('get configmap kubeadm-config -n kube-system -o yaml')}\n"
            "to recreate it, run `kubeadm init phase upload-config` on a control plane node"
        )
        yield CLUSTER_CONFIGURATION.finding(CLUSTER, text, remedy)
    for removed in removed_apis.rejected_gates(configuration.get("featureGates") or {}, target, kubeadm=True):
        yield removal_finding(REMOVED_FEATURE_GATES, CLUSTER, "kubeadm feature gate", removed, _remove_hint(removed))
    for section, component in _SECTIONS.items():
        extra_args = parse_extra_args(yaml_section(facts.configuration, section).get("extraArgs"))
        yield from _component_findings(facts, component, extra_args, target)


def _component_findings(
    facts: UpgradeFacts, component: str, extra_args: list[str], target: Version
) -> Iterator[Finding]:
    """Report removed settings in kubeadm's `extraArgs` once, and any others for each manifest that has them."""
    in_configuration: set[str] = set()
    for check, kind, removed in _removed_from(component, extra_args, target):
        in_configuration.add(removed.name)
        yield removal_finding(check, CLUSTER, kind, removed, _remove_hint(removed))
    for host in facts.hosts_to_upgrade:
        manifest_args = [each for each in manifest_flags(host.manifests.get(component)) if each not in _KUBEADM_FLAGS]
        for check, kind, removed in _removed_from(component, manifest_args, target):
            if removed.name not in in_configuration:
                remedy = f"remove {removed.name} from /etc/kubernetes/manifests/{component}.yaml on {host.node}"
                yield removal_finding(check, host.node, kind, removed, remedy)


def _remove_hint(removed: RemovedFeature) -> str:
    return f"remove {removed.name} from the ClusterConfiguration: {EDIT_KUBEADM_CONFIG}"


def _removed_from(component: str, arguments: list[str], target: Version) -> Iterator[tuple[Check, str, RemovedFeature]]:
    """Yield (check, kind of setting, removed feature) for each argument that the component rejects at `target`."""
    for removed in removed_apis.removed_flags(arguments, target, component):
        yield REMOVED_FLAGS, f"{component} flag", removed
    for removed in removed_apis.rejected_gates(parse_feature_gates(arguments), target):
        yield REMOVED_FEATURE_GATES, f"{component} feature gate", removed
    for removed in removed_apis.rejected_runtime_config(parse_switches(arguments, "--runtime-config"), target):
        yield REMOVED_FLAGS, f"API version in --runtime-config of {component}", removed
    for flag in ("--enable-admission-plugins", "--disable-admission-plugins"):
        for removed in removed_apis.removed_admission_plugins(parse_switches(arguments, flag), target):
            yield REMOVED_FLAGS, "admission plugin", removed


# ---- etcd's manifest ------------------------------------------------------------------------------------------------


def etcd(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find flags that etcd has removed, in kubeadm's configuration and among the manual edits."""
    if facts.target is None:
        return
    local = yaml_section(facts.configuration, "etcd", "local")
    target = removed_apis.held_back_by_etcd(facts.target, pinned=parse(str(local.get("imageTag"))))
    for removed in removed_apis.removed_flags(parse_extra_args(local.get("extraArgs")), target, "etcd"):
        yield removal_finding(REMOVED_FLAGS, CLUSTER, "etcd flag", removed, _remove_hint(removed))
    if not facts.keeps_edits:
        return  # kubeadm overwrites manually added flags
    for node, comparison in facts.edits.nodes.items():
        kept = [edit.flag for edit in comparison.keepable if edit.target == "etcd" and edit.flag and edit.value]
        for removed in removed_apis.removed_flags(kept, target, "etcd"):
            remedy = f"remove {removed.name} from /etc/kubernetes/manifests/etcd.yaml on {node}"
            yield removal_finding(REMOVED_FLAGS, node, "etcd flag", removed, remedy)


def etcd_data(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find etcd members that kubeadm would start on a stale data directory, which would lose all later changes."""
    # Source: kubeadm 1.37, `performEtcdStaticPodUpgrade`: the manifest is rewritten for each version, with
    # `etcd.local.dataDir`. Kubernetes' guide to restore etcd changes only the volume in the manifest.
    for node, (text, remedy) in facts.misplaced_data.items():
        if facts.hops and node in facts.upgrading:
            yield ETCD_DATA.finding(node, text, remedy)


# ---- API versions ---------------------------------------------------------------------------------------------------


def apis(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find API versions that clients request, or objects were written in, and that were removed or will be."""
    # Source: the API server's metric `apiserver_requested_deprecated_apis`. It does not identify the clients.
    target = facts.target
    if target is None:
        return
    yield from forbidden_reads(facts)
    yield from unreadable_objects(facts, target)
    yield from written_in_removed_apis(facts, target)
    for request in facts.deprecated_requests or ():
        yield requested_api_finding(request, facts.current, target)


# ---- what the kubelet needs to start --------------------------------------------------------------------------------


def kubelet_requirements(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check swap, cgroups and the container runtime: the new kubelet may refuse to start."""
    target = facts.target
    if target is None:
        return
    runtimes = {node.name: node.container_runtime for node in facts.nodes}
    for host in facts.hosts_to_upgrade:
        if host.swap and not will_be_disabled(facts, host, "failSwapOn", "--fail-swap-on"):
            text = "swap is enabled, and the kubelet is configured not to start with swap"
            # Source: systemd-gpt-auto-generator(8): swap partitions need no line in /etc/fstab.
            remedy = (
                "run `swapoff -a && systemctl mask swap.target` on the node\n"
                f"or set `failSwapOn: false` in {kubelet_config_location(host)}"
            )
            yield SWAP_ON.finding(host.node, text, remedy)
        runtime = runtimes.get(host.node, "")
        if host.control_plane and runtime and not runtime.startswith("containerd://"):
            text = f"the container runtime is {runtime}, but control plane upgrades require containerd"
            remedy = f"upgrade the control plane with kubeadm, then select only the workers here: {KUBEADM_UPGRADE}"
            yield RUNTIME.finding(host.node, text, remedy)
        if host.cgroup == "v1":
            yield _cgroup_v1(facts, host, target)


def old_runtimes(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find container runtimes that are too old for the new version."""
    target = facts.target
    if target is None:
        return
    runtimes = {node.name: node.container_runtime for node in facts.nodes}
    for host in facts.hosts_to_upgrade:
        runtime = runtimes.get(host.node, "")
        if runtime.startswith("containerd://1.") and target.major_minor >= CONTAINERD_1_WARNS:
            text = f"the container runtime is {runtime}, which Kubernetes has deprecated"
            remedy = _containerd_remedy(facts, host.containerd_package)
            yield CONTAINERD.finding(host.node, text, remedy)
        # Source: CRI-O's README, "Compatibility matrix": its minor versions follow those of Kubernetes.
        cri_o = parse(runtime.removeprefix("cri-o://")) if runtime.startswith("cri-o://") else None
        if cri_o and cri_o.major_minor < target.major_minor:
            wanted = minor(target)
            text = f"the container runtime is {runtime}, but CRI-O's minor version should match Kubernetes {wanted}"
            remedy = f"upgrade CRI-O to {wanted} on the node"
            yield CRI_O.finding(host.node, text, remedy)
        # The Node reports only Docker's version. Source: Mirantis/cri-dockerd#136.
        needs_cri_v1 = host.kubelet and host.kubelet.major_minor < _ONLY_CRI_V1_SINCE <= target.major_minor
        if runtime.startswith("docker://") and needs_cri_v1:
            text = "kubelet 1.26 does not start with cri-dockerd before 0.3"
            yield CRI_DOCKERD.finding(host.node, text, "check its version on the node: cri-dockerd --version")


def cgroup_v1_deprecation(host: HostFacts) -> Finding:
    """Return the warning for a host that uses cgroup v1."""
    text = "the host uses cgroup v1, which is deprecated as of 1.35: from then on, the kubelet refuses it by default"
    return CGROUP_V1.finding(host.node, text, _cgroup_v2_hint(host), severity=Severity.WARNING)


def _containerd_remedy(facts: UpgradeFacts, package: str) -> str:
    """Return the command that drains and upgrades all nodes whose containerd 1.x comes from this package."""
    outdated = {node.name for node in facts.nodes if node.container_runtime.startswith("containerd://1.")}
    alike = [
        host.node for host in facts.hosts_to_upgrade if host.node in outdated and host.containerd_package == package
    ]
    selection = ["--all"] if len(alike) == len(facts.nodes) else alike
    if package:
        command = suggest.orchestrator("os-upgrade", *selection, "--packages", package)
        return f"if the nodes' repository has {package} 2.x, upgrade to it: {command}"
    command = suggest.orchestrator("node run", *selection, "--", "./SCRIPT")
    return f"it is not from a package, so write a script that installs 2.x, and run: {command}"


def _cgroup_v1(facts: UpgradeFacts, host: HostFacts, target: Version) -> Finding:
    if target.major_minor < CGROUP_V1_FAILS or will_be_disabled(facts, host, "failCgroupV1", "--fail-cgroupv1"):
        return cgroup_v1_deprecation(host)
    text = "the host uses cgroup v1, on which kubelet 1.35 and later does not start by default"
    remedy = f"{_cgroup_v2_hint(host)}\nor set `failCgroupV1: false` in {kubelet_config_location(host)}"
    return CGROUP_V1.finding(host.node, text, remedy)


def _cgroup_v2_hint(host: HostFacts) -> str:
    # Source: RHEL 8, "Managing, monitoring, and updating the kernel": it boots with v1.
    if host.install_method == "dnf":
        return "run `grubby --update-kernel=ALL --args=systemd.unified_cgroup_hierarchy=1`, then reboot"
    return "boot with systemd.unified_cgroup_hierarchy=1, on an OS that supports cgroup v2"


def selinux(facts: UpgradeFacts) -> Iterator[Finding]:
    """Warn once before kubelets on SELinux hosts begin to mount volumes with one label, instead of relabeling them."""
    # Source: Kubernetes 1.37's urgent upgrade notes, and KEP-1710: the feature gate SELinuxMount is on by default.
    if facts.target is None or facts.target.major_minor < _SELINUX_MOUNT_SINCE:
        return
    versions = {node.name: parse(node.kubelet_version) for node in facts.nodes}
    older = {name for name, version in versions.items() if version and version.major_minor < _SELINUX_MOUNT_SINCE}
    if hosts := [host.node for host in facts.hosts_to_upgrade if host.selinux and host.node in older]:
        text = (
            f"SELinux is enabled on {names(hosts, max_names=3)}. From 1.37 on, pods with different SELinux labels "
            "may fail to start if they share a volume"
        )
        remedy = "set `securityContext.seLinuxChangePolicy: Recursive` in such pods"
        yield SELINUX_MOUNT.finding(CLUSTER, text, remedy)


#: The checks of kubeadm's settings, for `all_checks`.
CHECKS = (kubelets, components, proxies, proxy_mode, etcd, etcd_data, kubelet_requirements, selinux)
