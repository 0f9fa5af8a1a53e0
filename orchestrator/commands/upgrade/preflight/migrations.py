"""Preflight checks of removed features that only the operator can migrate away from. Pure.

In this module, a number such as 25 means Kubernetes 1.25.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.setting_parsers import (
    manifest_flags,
    parse_feature_gates,
    parse_switches,
    yaml_section,
)
from orchestrator.kube.flags import parse_flags
from orchestrator.kube.model import Node, Pod, Taint
from orchestrator.kube.scheduling import NODE_NAME
from orchestrator.kube.versions import parse
from orchestrator.kube.workloads import Owners, of_daemon_set
from orchestrator.maintenance.drain.rules.placement import REPELLING
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

POD_SECURITY_POLICIES = Check(
    "PodSecurityPolicies",
    Severity.ERROR,
    "1.25 removes PodSecurityPolicies, which the cluster enforces (error) or still has",
    also=(Severity.WARNING, Severity.NOTE),
)
MASTER_ROLE = Check(
    "MasterRole",
    Severity.ERROR,
    "pods (error) or nodes rely on the `master` label or taint, which kubeadm replaces in 1.24 and 1.25",
    also=(Severity.WARNING,),
)
IN_TREE_VOLUMES = Check(
    "InTreeVolumes",
    Severity.ERROR,
    "volumes use an in-tree plugin that the new version removes, or hands over to a CSI driver that is missing",
    also=(Severity.NOTE,),
)
IN_TREE_CLOUD_PROVIDER = Check(
    "InTreeCloudProvider", Severity.ERROR, "components use an in-tree cloud provider that the new version lacks"
)
DOCKERSHIM = Check("Dockershim", Severity.ERROR, "a kubelet uses Docker through dockershim, which 1.24 removes")

#: Source: changelogs of 1.24 and 1.25 (#109798).
DOCKERSHIM_REMOVED_IN = 24
POD_SECURITY_POLICIES_REMOVED_IN = 25
_TASKS = "https://kubernetes.io/docs/tasks"


def reaches(facts: UpgradeFacts, number: int) -> bool:
    """Return whether the upgrade takes the control plane from an older minor version to this one, or beyond."""
    return facts.target is not None and facts.current.major_minor < (1, number) <= facts.target.major_minor


def _arguments(facts: UpgradeFacts, component: str) -> list[list[str]]:
    """Return the arguments of each instance of a control plane component, whether a static pod or a service."""
    static_pods = [manifest_flags(host.manifests.get(component)) for host in facts.control_plane_hosts]
    services = facts.services.units_by_host(component).values()
    return static_pods + [[f"--{name}={value}" for name, value in each.next_flags.items()] for each in services]


def _workload_names(facts: UpgradeFacts, pods: list[Pod]) -> list[str]:
    owners = Owners(facts.workloads)
    return [f"{key.kind} {key.namespace}/{key.name}" for key in sorted({owners.identity(pod) for pod in pods})]


# ---- PodSecurityPolicies --------------------------------------------------------------------------------------------


def pod_security_policies(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find PodSecurityPolicies that would stop protecting the cluster, or that manifests still contain."""
    if not reaches(facts, POD_SECURITY_POLICIES_REMOVED_IN):
        return
    plugins = (parse_switches(each, "--enable-admission-plugins") for each in _arguments(facts, API_SERVER))
    if any("PodSecurityPolicy" in enabled for enabled in plugins):
        text = "the cluster enforces PodSecurityPolicies, which 1.25 removes: they would no longer restrict any pod"
        remedy = f"migrate to Pod Security Admission first: {_TASKS}/configure-pod-container/migrate-from-psp/"
        yield POD_SECURITY_POLICIES.finding(CLUSTER, text, remedy)
    elif facts.pod_security_policies is None:
        text = "cannot count the PodSecurityPolicies, which 1.25 removes: you are not allowed to read /metrics"
        remedy = f"to list them: {suggest.kubectl('get podsecuritypolicies')}"
        yield POD_SECURITY_POLICIES.finding(CLUSTER, text, remedy, severity=Severity.NOTE)
    elif facts.pod_security_policies > 0:
        text = (
            f"the cluster has PodSecurityPolicies ({facts.pod_security_policies}), but does not enforce them. "
            "From 1.25 on, manifests and Helm releases that contain one can no longer be applied"
        )
        remedy = f"remove them from your manifests and charts first: {suggest.kubectl('get podsecuritypolicies')}"
        yield POD_SECURITY_POLICIES.finding(CLUSTER, text, remedy, severity=Severity.WARNING)


# ---- the `master` label and taint -----------------------------------------------------------------------------------

# Source: `phases/upgrade/postupgrade.go`. kubeadm 1.24 removes the label `master`, and adds the taint `control-plane`
# to nodes with the taint `master`. kubeadm 1.25 removes the taint `master`.
_MASTER = "node-role.kubernetes.io/master"
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
MASTER_LABEL_REMOVED_IN = 24
MASTER_TAINT_REMOVED_IN = 25


def master_role(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find pods that could not be scheduled again, because they only know control plane nodes as `master`."""
    if not facts.uses_kubeadm or not (
        reaches(facts, MASTER_LABEL_REMOVED_IN) or reaches(facts, MASTER_TAINT_REMOVED_IN)
    ):
        return
    nodes = {
        node.name: _with_new_role(node) if reaches(facts, MASTER_LABEL_REMOVED_IN) else node for node in facts.nodes
    }
    pods = (_with_template_affinity(pod, facts) for pod in facts.pods)
    stranded = [pod for pod in pods if _mentions_master(pod) and _is_stranded(pod, nodes)]
    if workloads := _workload_names(facts, stranded):
        text = f"from 1.24 on, pods that only know {_MASTER} cannot return to their nodes: {names(workloads)}"
        remedy = f"in their pod templates, select {_CONTROL_PLANE} instead, and tolerate both taints"
        yield MASTER_ROLE.finding(CLUSTER, text, remedy, detail="\n".join(workloads))
    for node in nodes.values():
        keys = {taint.key for taint in node.taints}
        loses_taint = _CONTROL_PLANE in node.labels and _MASTER in keys and _CONTROL_PLANE not in keys
        if loses_taint and reaches(facts, MASTER_TAINT_REMOVED_IN):
            text = f"kubeadm 1.25 removes the taint {_MASTER}, and then any pod can be scheduled on this node"
            remedy = f"to prevent that: {suggest.kubectl('taint node', node.name, f'{_CONTROL_PLANE}:NoSchedule')}"
            yield MASTER_ROLE.finding(node.name, text, remedy, severity=Severity.WARNING)


def _with_template_affinity(pod: Pod, facts: UpgradeFacts) -> Pod:
    # Source: `ReplaceDaemonSetPodNodeNameNodeAffinity`: the affinity of a DaemonSet's pod only names its node.
    terms = facts.daemon_set_terms.get(pod.controller.uid) if pod.controller else None
    return replace(pod, scheduling=replace(pod.scheduling, node_terms=terms)) if terms else pod


def _with_new_role(node: Node) -> Node:
    """Return the node as kubeadm 1.24 leaves it."""
    labels = {key: value for key, value in node.labels.items() if (key, value) != (_MASTER, "")}
    gets_taint = _CONTROL_PLANE in labels and any(taint.key == _MASTER for taint in node.taints)
    taints = (*node.taints, Taint(_CONTROL_PLANE, "", "NoSchedule")) if gets_taint else node.taints
    return replace(node, labels=labels, taints=taints)


def _with_old_role(node: Node) -> Node:
    """Return the node as it was before 1.24."""
    if _CONTROL_PLANE not in node.labels:
        return node
    taints = tuple(taint for taint in node.taints if taint.key != _CONTROL_PLANE)
    return replace(node, labels={_MASTER: "", **node.labels}, taints=taints)


def _mentions_master(pod: Pod) -> bool:
    in_affinity = any(_MASTER in term.keys for term in pod.scheduling.node_terms or ())
    return in_affinity or _MASTER in pod.node_selector or any(each.key == _MASTER for each in pod.tolerations)


def _is_stranded(pod: Pod, nodes: Mapping[str, Node]) -> bool:
    """Return whether the new role leaves no node for the pod's replacement."""
    own_node = nodes.get(pod.node)
    if pod.finished or pod.mirror or own_node is None or not _fits(pod, _with_old_role(own_node)):
        return False
    candidates = [own_node] if of_daemon_set(pod) or pod.pinned else nodes.values()
    return not any(_fits(pod, node) for node in candidates)


def _fits(pod: Pod, node: Node) -> bool:
    """Return whether the node's labels and taints allow the pod. Those of a cordon or a condition are temporary."""
    terms = pod.scheduling.node_terms
    labels = {**node.labels, NODE_NAME: node.name}
    is_selected = pod.node_selector.items() <= labels.items() and (terms is None or any(t.holds(labels) for t in terms))
    taints = (
        each for each in node.taints if each.effect in REPELLING and not each.key.startswith("node.kubernetes.io/")
    )
    is_tolerated = all(any(toleration.covers(taint) for toleration in pod.tolerations) for taint in taints)
    return is_selected and (is_tolerated or pod.pinned)  # `nodeName` bypasses the scheduler


# ---- in-tree volume plugins and cloud providers ---------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Retirement:
    """When in-tree code stops working."""

    by_default: int
    always: int  # until then, a feature gate can keep it
    csi_driver: str = ""  # the driver that takes over existing volumes, if there is one


#: The field of a volume's source -> its plugin's retirement.
#: Source: `pkg/volume` and the feature gates `CSIMigration…` and `GitRepoVolumeDriver` of each version, and the driver
#: names in k8s.io/csi-translation-lib.
_VOLUME_PLUGINS = {
    "cinder": _Retirement(21, 24, "cinder.csi.openstack.org"),
    "scaleIO": _Retirement(22, 22),
    "awsElasticBlockStore": _Retirement(23, 25, "ebs.csi.aws.com"),
    "azureDisk": _Retirement(23, 25, "disk.csi.azure.com"),
    "gcePersistentDisk": _Retirement(23, 25, "pd.csi.storage.gke.io"),
    "azureFile": _Retirement(24, 27, "file.csi.azure.com"),
    "flocker": _Retirement(25, 25),
    "quobyte": _Retirement(25, 25),
    "storageos": _Retirement(25, 25),
    "vsphereVolume": _Retirement(25, 27, "csi.vsphere.vmware.com"),
    "glusterfs": _Retirement(26, 26),
    "cephfs": _Retirement(31, 31),
    "rbd": _Retirement(31, 31),
    "portworxVolume": _Retirement(31, 33, "pxd.portworx.com"),
    "gitRepo": _Retirement(33, 36),
}
#: Source: `pkg/cloudprovider/providers` of each version, and the feature gate DisableCloudProviders.
_CLOUD_PROVIDERS = {
    "openstack": _Retirement(26, 26),
    "aws": _Retirement(27, 27),
    "azure": _Retirement(29, 30),
    "vsphere": _Retirement(29, 30),
    "gce": _Retirement(29, 31),
}


def affected_volume_plugins(facts: UpgradeFacts) -> dict[str, int]:
    """Return the in-tree volume plugins that stop working in this upgrade, each with the version."""
    affected = {}
    for plugin, retirement in _VOLUME_PLUGINS.items():
        # If a plugin still works after its default has changed, a feature gate keeps it.
        if reached := [number for number in (retirement.by_default, retirement.always) if reaches(facts, number)]:
            affected[plugin] = reached[0]
    return affected


def in_tree_volume_users(facts: UpgradeFacts) -> dict[str, list[str]]:
    """Return each affected plugin that is in use -> the PVCs and the workloads that use it."""
    users = {}
    pods = [pod for pod in facts.pods if pod.in_tree_plugins and not pod.finished]
    for plugin in affected_volume_plugins(facts):
        claims = [f"PVC {each.claim}" for each in facts.volumes or () if each.claim and each.in_tree_plugin == plugin]
        inline = [pod for pod in pods if plugin in pod.in_tree_plugins]
        if claims or inline:
            users[plugin] = sorted(claims) + _workload_names(facts, inline)
    return users


def in_tree_volumes(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find volumes that the new version could not mount."""
    affected = affected_volume_plugins(facts)
    rbac_hint = f"`{suggest.orchestrator('help rbac')}` lists the permission"
    if affected and facts.volumes is None:
        text = "cannot check for in-tree volumes: you are not allowed to list PersistentVolumes"
        yield IN_TREE_VOLUMES.finding(CLUSTER, text, rbac_hint, severity=Severity.NOTE)
    for plugin, users in in_tree_volume_users(facts).items():
        driver = _VOLUME_PLUGINS[plugin].csi_driver
        needs_driver = f"need the CSI driver {driver} from 1.{affected[plugin]} on"
        if not driver:
            problem = f"cannot be mounted from 1.{affected[plugin]} on"
            remedy = "replace them with volumes of another type first, such as those of a CSI driver"
        elif facts.csi_drivers is None:
            problem = f"{needs_driver}, and you are not allowed to list CSINodes to look for it"
            remedy = rbac_hint
        elif driver not in facts.csi_drivers:
            problem = f"{needs_driver}, and no node has it"
            remedy = f"install {driver} first; it takes over the existing volumes"
        else:
            continue
        text = f"{plugin} volumes {problem}: {names(users)}"
        yield IN_TREE_VOLUMES.finding(CLUSTER, text, remedy, detail="\n".join(users))


def in_tree_cloud_providers(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find components that would not start with their `--cloud-provider`."""
    if facts.target is None:
        return
    users: defaultdict[tuple[str, int], set[str]] = defaultdict(set)
    for component, arguments, gates in _cloud_provider_settings(facts):
        provider = dict(parse_flags(arguments)).get("cloud-provider", "")
        if retirement := _CLOUD_PROVIDERS.get(provider):
            is_kept = {**gates, **parse_feature_gates(arguments)}.get("DisableCloudProviders") is False
            users[provider, retirement.always if is_kept else retirement.by_default].add(component)
    for (provider, since), components in users.items():
        if facts.target.major_minor >= (1, since):
            text = (
                f"from 1.{since} on, these will not start with --cloud-provider={provider}: {names(sorted(components))}"
            )
            remedy = (
                f"install the cloud-controller-manager of {provider}, and set --cloud-provider=external first: "
                f"{_TASKS}/administer-cluster/running-cloud-controller/"
            )
            yield IN_TREE_CLOUD_PROVIDER.finding(CLUSTER, text, remedy)


def _cloud_provider_settings(facts: UpgradeFacts) -> Iterator[tuple[str, list[str], Mapping[str, bool]]]:
    """Yield the name, the arguments and the configuration file's feature gates of all that may use a cloud provider."""
    for component in (API_SERVER, "kube-controller-manager"):
        for arguments in _arguments(facts, component):
            yield component, arguments, {}
    for host in facts.hosts_to_upgrade:
        gates = yaml_section(host.files.get(host.layout.kubelet_config), "featureGates")
        yield f"the kubelet of {host.node}", list(host.kubelet_args), gates


# ---- Docker ---------------------------------------------------------------------------------------------------------


def dockershim(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find kubelets that use Docker through their built-in dockershim."""
    if facts.target is None or facts.target.major_minor < (1, DOCKERSHIM_REMOVED_IN):
        return
    hosts = {host.node: host for host in facts.hosts_to_upgrade}
    for node in (node for node in facts.nodes if node.name in hosts):
        host = hosts[node.name]
        version = parse(node.kubelet_version)
        has_dockershim = version is not None and version.major_minor < (1, DOCKERSHIM_REMOVED_IN)
        # Source: kubelet 1.23: `--container-runtime` defaults to `docker`. cri-dockerd, like any CRI, needs `remote`.
        uses_cri = dict(parse_flags(host.kubelet_args)).get("container-runtime") == "remote"
        if node.container_runtime.startswith("docker://") and has_dockershim and not uses_cri:
            text = "the kubelet uses Docker through dockershim, which was removed in 1.24"
            remedy = (
                "switch the node to containerd first: "
                f"{_TASKS}/administer-cluster/migrating-from-dockershim/change-runtime-containerd/"
            )
            yield DOCKERSHIM.finding(host.node, text, remedy)


#: The checks of this module, for `all_checks`.
CHECKS = (pod_security_policies, master_role, in_tree_volumes, in_tree_cloud_providers, dockershim)
