"""What only the operator can fix on an old cluster, and the look-alikes that need nothing."""

from dataclasses import replace

import pytest

from orchestrator.kube.model import FieldManagerUse, OwnerRef, PersistentVolume, Taint, Toleration
from orchestrator.kube.scheduling import Scheduling
from orchestrator.kube.selectors import Requirement, Selector
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.preflight import Severity
from tests.fakes.situations import CONFIGURATION, found, kubelet, node, only, plane, pod, situation, worker

MASTER, CONTROL_PLANE = "node-role.kubernetes.io/master", "node-role.kubernetes.io/control-plane"
ERROR, WARNING, NOTE = Severity.ERROR, Severity.WARNING, Severity.NOTE


def upgrade(current, target, *hosts, **changes):
    return situation(*hosts, current=parse(f"1.{current}.3"), to=(parse(f"1.{target}.9"),), **changes)


def severities(facts, check):
    return [finding.severity for finding in found(facts, check)]


def plane_with(component, *flags):
    manifest = plane().manifests[component]
    added = "".join(f"\n    - {flag}" for flag in flags)
    text = manifest.text.replace(f"    - {component}\n", f"    - {component}{added}\n")
    return plane(manifests={**plane().manifests, component: replace(manifest, text=text)})


# ---- PodSecurityPolicies ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("current", "target", "policies", "expected"),
    [(24, 34, 0, []), (24, 34, 2, [WARNING]), (24, 34, None, [NOTE]), (24, 24, 2, []), (25, 34, 2, [])],
)
def test_policies_that_are_not_enforced_do_not_block(current, target, policies, expected):
    assert severities(upgrade(current, target, pod_security_policies=policies), "PodSecurityPolicies") == expected


def test_enforced_policies_block_and_so_does_their_plugin():
    facts = upgrade(24, 25, plane_with("kube-apiserver", "--enable-admission-plugins=PodSecurityPolicy,LimitRanger"))

    assert only(facts, "PodSecurityPolicies").severity is ERROR
    assert "admission plugin PodSecurityPolicy was removed in 1.25" in only(facts, "RemovedFlags").text


@pytest.mark.parametrize(
    ("argument", "expected"),
    [
        ("disable-admission-plugins: PersistentVolumeLabel", [ERROR]),
        ("runtime-config: batch/v2alpha1=true", [ERROR]),
        ("runtime-config: 'batch/v1beta1=true,rbac.authorization.k8s.io/v1alpha1=true'", []),
    ],
)
def test_lists_in_flags_only_block_if_the_api_server_rejects_them(argument, expected):
    configuration = f"{CONFIGURATION}apiServer:\n  extraArgs:\n    {argument}\n"

    assert severities(upgrade(20, 34, configuration=configuration), "RemovedFlags") == expected


@pytest.mark.parametrize(("flag", "expected"), [("--port=0", []), ("--port=10251", [ERROR])])
def test_removed_flag_that_kubeadm_wrote_is_left_to_kubeadm(flag, expected):
    assert severities(upgrade(22, 24, plane_with("kube-scheduler", flag)), "RemovedFlags") == expected


# ---- the `master` label and taint -------------------------------------------------------------------------------


def cluster(labels, taints):
    taints = tuple(Taint(key, "", "NoSchedule") for key in taints)
    return node("cp1", labels=dict.fromkeys(labels, ""), taints=taints), node("w1")


def tolerating(*keys, **changes):
    return pod("a", "cp1", tolerations=tuple(Toleration(key, "Exists", "", "") for key in keys), **changes)


def needing_one_of(*keys):
    return Scheduling(node_terms=tuple(Selector(expressions=(Requirement(key, "Exists"),)) for key in keys))


AT_1_23 = cluster([MASTER, CONTROL_PLANE], [MASTER])
AT_1_24 = cluster([CONTROL_PLANE], [MASTER, CONTROL_PLANE])
AGENT = OwnerRef("DaemonSet", "agent", "apps/v1", uid="agent-uid")


@pytest.mark.parametrize(
    ("subject", "is_stranded"),
    [
        (tolerating(MASTER, CONTROL_PLANE, node_selector={MASTER: ""}), True),
        (tolerating("", scheduling=needing_one_of(MASTER)), True),
        (tolerating(MASTER, node_selector={CONTROL_PLANE: ""}), True),
        (tolerating(MASTER, controller=AGENT), True),
        (tolerating(MASTER), False),  # it can move to a worker
        (tolerating(MASTER, pinned=True), False),
        (tolerating(MASTER, CONTROL_PLANE, controller=AGENT), False),
        (tolerating("", scheduling=needing_one_of(MASTER, CONTROL_PLANE)), False),
        (tolerating(MASTER, node_selector={MASTER: ""}, phase="Succeeded"), False),
        (tolerating(MASTER, node_selector={"disk": "ssd"}), False),  # for another reason
        (replace(tolerating(MASTER, controller=AGENT), node="w1"), False),
    ],
)
@pytest.mark.parametrize(("current", "nodes"), [(23, AT_1_23), (24, AT_1_24)])
def test_only_pods_that_lose_their_nodes_are_reported(subject, is_stranded, current, nodes):
    facts = upgrade(current, current + 1, nodes=nodes, pods=(subject,))

    assert severities(facts, "MasterRole") == ([ERROR] if is_stranded else [])


def test_daemon_set_is_judged_by_the_affinity_of_its_template():
    terms = {AGENT.uid: needing_one_of(MASTER).node_terms}
    facts = upgrade(23, 24, nodes=AT_1_23, pods=(tolerating("", controller=AGENT),), daemon_set_terms=terms)

    assert only(facts, "MasterRole").text.endswith("DaemonSet web/agent")


def test_untainted_control_plane_node_stays_untainted():
    nodes = cluster([MASTER, CONTROL_PLANE], [])

    assert found(upgrade(23, 34, nodes=nodes, pods=(tolerating(MASTER, controller=AGENT),)), "MasterRole") == []


@pytest.mark.parametrize(("current", "target", "expected"), [(24, 25, [WARNING]), (23, 25, []), (24, 24, [])])
def test_node_that_would_lose_its_only_taint_is_reported(current, target, expected):
    assert severities(upgrade(current, target, nodes=cluster([CONTROL_PLANE], [MASTER])), "MasterRole") == expected


# ---- in-tree volumes and cloud providers ------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("plugin", "current", "target", "drivers", "text"),
    [
        ("glusterfs", 24, 25, (), None),
        ("glusterfs", 24, 34, (), "cannot be mounted from 1.26 on: PVC db/data"),
        ("rbd", 24, 34, ("rbd.csi.ceph.com",), "cannot be mounted from 1.31 on"),
        ("rbd", 31, 34, (), None),
        ("vsphereVolume", 24, 34, (), "csi.vsphere.vmware.com from 1.25 on, and no node has it"),
        ("vsphereVolume", 25, 26, (), None),
        ("vsphereVolume", 25, 34, (), "from 1.27 on"),
        ("vsphereVolume", 24, 34, ("csi.vsphere.vmware.com",), None),
        ("vsphereVolume", 24, 34, None, "not allowed to list CSINodes"),
    ],
)
def test_in_tree_volume_blocks_the_version_that_cannot_mount_it(plugin, current, target, drivers, text):
    volumes = (
        PersistentVolume("a", "db/data", in_tree_plugin=plugin),
        PersistentVolume("b", "", in_tree_plugin="cephfs"),
    )

    reported = found(upgrade(current, target, volumes=volumes, csi_drivers=drivers), "InTreeVolumes")

    assert [(each.severity, text in each.text) for each in reported] == ([(ERROR, True)] if text else [])


def test_inline_volumes_are_reported_by_workload():
    pods = tuple(pod(name, in_tree_plugins=("cephfs",)) for name in "ab")

    assert only(upgrade(30, 31, pods=pods), "InTreeVolumes").text.endswith("1.31 on: ReplicaSet web/web-1")


def test_volumes_that_may_not_be_listed_are_a_note():
    assert severities(upgrade(30, 31, volumes=None), "InTreeVolumes") == [NOTE]


@pytest.mark.parametrize(
    ("provider", "config", "first_blocked"),
    [
        ("openstack", "", 26),
        ("aws", "", 27),
        ("vsphere", "", 29),
        ("vsphere", "featureGates: {DisableCloudProviders: false}", 30),
        ("gce", "featureGates: {DisableCloudProviders: false}", 31),
        ("external", "", None),
    ],
)
def test_in_tree_cloud_provider_blocks_from_its_own_version(provider, config, first_blocked):
    host = kubelet(config, arguments=("--cloud-provider", provider))

    blocked = (number for number in range(25, 33) if found(upgrade(24, number, plane(), host), "InTreeCloudProvider"))

    assert next(blocked, None) == first_blocked


def test_all_users_of_a_cloud_provider_are_in_one_finding():
    hosts = plane_with("kube-controller-manager", "--cloud-provider=aws"), kubelet(arguments=("--cloud-provider=aws",))

    text = only(upgrade(24, 34, *hosts), "InTreeCloudProvider").text

    assert text.endswith("kube-controller-manager, the kubelet of w1")


# ---- Docker, kube-proxy and cgroups -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("runtime", "current", "arguments", "target", "expected"),
    [
        ("docker://20.10.7", 23, (), 24, [ERROR]),
        ("docker://20.10.7", 22, (), 23, []),
        ("docker://20.10.7", 23, ("--container-runtime=remote",), 24, []),  # cri-dockerd
        ("docker://24.0.2", 27, (), 28, []),  # likewise
        ("containerd://1.6.20", 23, (), 24, []),
    ],
)
def test_dockershim_blocks_1_24_but_cri_dockerd_does_not(runtime, current, arguments, target, expected):
    nodes = node("cp1"), node("w1", container_runtime=runtime, kubelet_version=f"v1.{current}.3")

    assert (
        severities(upgrade(current, target, plane(), kubelet(arguments=arguments), nodes=nodes), "Dockershim")
        == expected
    )


@pytest.mark.parametrize(
    ("mode", "target", "expected"),
    [("ipvs", 25, [WARNING]), ("userspace", 25, []), ("userspace", 26, [ERROR]), ("iptables", 34, []), ("''", 34, [])],
)
def test_proxy_modes(mode, target, expected):
    assert severities(upgrade(24, target, proxy_config=f"mode: {mode}"), "ProxyMode") == expected


@pytest.mark.parametrize(("current", "has_to_wait"), [(24, True), (33, False)])
def test_nftables_is_only_suggested_for_versions_that_have_it(current, has_to_wait):
    remedy = only(upgrade(current, 34, proxy_config="mode: ipvs"), "ProxyMode").remedy

    assert ("once the cluster runs 1.33" in remedy) is has_to_wait


def test_cgroup_v1_warning_names_the_version_that_refuses_it():
    finding = only(upgrade(24, 25, plane(), worker(cgroup="v1")), "CgroupV1")

    assert (finding.severity, "1.35" in finding.text) == (WARNING, True)


# ---- APIs that Kubernetes itself uses ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("request_", "current", "expected"),
    [
        ("policy/v1beta1/podsecuritypolicies@1.25", 24, NOTE),
        ("policy/v1beta1/poddisruptionbudgets@1.25", 24, ERROR),
        ("flowcontrol.apiserver.k8s.io/v1beta3/flowschemas@1.32", 29, WARNING),
        ("flowcontrol.apiserver.k8s.io/v1beta3/flowschemas@1.32", 30, ERROR),
    ],
)
def test_requests_of_the_control_plane_do_not_block(request_, current, expected):
    reported = found(upgrade(current, 34, deprecated_requests=(request_,)), "RemovedApis", "DeprecatedApis")

    assert [each.severity for each in reported] == [expected]


@pytest.mark.parametrize(
    ("manager", "expected"), [("api-priority-and-fairness-config-producer-v1", []), ("helm", [WARNING])]
)
def test_objects_that_the_api_server_writes_are_not_reported(manager, expected):
    use = FieldManagerUse("flowcontrol.apiserver.k8s.io/v1beta2/flowschemas", manager, 13, "exempt")

    assert severities(upgrade(24, 34, removed_api_uses=(use,)), "WrittenInRemovedApis") == expected


@pytest.mark.parametrize(("target", "expected"), [(35, []), (36, [ERROR]), (37, [ERROR])])
def test_unreadable_objects_of_the_whole_path_only_block_from_their_version(target, expected):
    kinds = removed_apis.unreadable_kinds(parse("1.34.3"), parse("1.37.2"))
    objects = tuple((kind, 1) for kind in kinds if kind.name.startswith("workloads."))

    assert severities(upgrade(34, target, unreadable_objects=objects), "UnreadableObjects") == expected
