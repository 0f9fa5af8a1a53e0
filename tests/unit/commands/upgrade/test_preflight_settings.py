"""Preflight checks of settings that the new version no longer supports."""

from dataclasses import replace

import pytest

from orchestrator.cluster.facts.kubeadm import DataDirMismatch, data_dir_remedy
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.kube.model import FieldManagerUse
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.preflight import Severity, unaccepted
from tests.fakes.mentions import Mentions
from tests.fakes.situations import (
    CONFIGURATION,
    ENV,
    V135,
    at,
    found,
    kubelet,
    node,
    only,
    plane,
    situation,
    worker,
)


def test_removed_flag_is_reported_with_its_file():
    host = kubelet(
        files={"/etc/default/kubelet": "# --boot-id-file=/x\nKUBELET_EXTRA_ARGS=--containerd=/run/c.sock --v=2\n"},
        arguments=("--containerd=/run/c.sock", "--machine_id_file=/y", "value", "--v=2"),
    )

    reported = found(situation(plane(), host), "RemovedFlags")

    assert [(f.severity, f.where) for f in reported] == [(Severity.ERROR, "w1")] * 2
    assert [f.text for f in reported] == [Mentions("--containerd"), Mentions("--machine-id-file")]
    assert "from /etc/default/kubelet on w1" in reported[0].remedy
    assert "systemctl cat kubelet" in reported[1].remedy
    assert found(situation(plane(), host, to=(parse("v1.36.9"),)), "RemovedFlags") == []


@pytest.mark.parametrize(
    ("paths", "told"),
    [([ENV], False), (["/etc/default/kubelet"], True), ([ENV, "/etc/default/kubelet"], True)],
)
def test_flag_that_the_upgrade_removes_is_ignored(paths, told):
    flag = "--pod-infra-container-image=registry.k8s.io/pause:3.10"
    host = at(kubelet(files=dict.fromkeys(paths, f'KUBELET_ARGS="--v=2 {flag}"'), arguments=(flag,)), parse("v1.34.1"))

    reported = found(situation(at(plane(), parse("v1.34.1")), host, to=(V135,)), "RemovedFlags")

    assert bool(reported) is told


@pytest.mark.parametrize(
    ("arguments", "to", "gone"),
    [
        ("[{name: experimental-corrupt-check-time, value: 1h}, {name: quota-backend-bytes, value: '1'}]", None,
         ["--experimental-corrupt-check-time"]),
        ("{experimental-corrupt-check-time: 1h}", "v1.36.9", []),
        ("{enable-v2: 'true', experimental-enable-v2v3: /x}", "v1.36.9", ["--enable-v2", "--experimental-enable-v2v3"]),
    ],
)  # fmt: skip
def test_removed_etcd_flags(arguments, to, gone):
    configuration = f"{CONFIGURATION}etcd:\n  local:\n    extraArgs: {arguments}\n"
    version = {"to": (parse(to),)} if to else {}
    made = situation(plane(), worker(), configuration=configuration, **version)

    reported = found(made, "RemovedFlags")

    assert [f.text for f in reported] == [Mentions(f"{flag} ") for flag in gone]
    assert all("etcd flag" in f.text and "ClusterConfiguration" in f.remedy for f in reported)


def with_etcd(*changes):
    """A control plane whose etcd.yaml has, for each pair, the second in the first's place."""
    host = plane()
    text = host.manifests["etcd"].text
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    return replace(host, manifests={**host.manifests, "etcd": replace(host.manifests["etcd"], text=text)})


BACKUP = "/var/lib/etcd-from-backup"
#: What Kubernetes' guide changes when etcd is restored: the volume's path, and nothing else.
RESTORED = ("path: /var/lib/etcd\n", f"path: {BACKUP}\n")
LOCAL = "etcd:\n  local:\n    dataDir: /var/lib/etcd\n"


OLD = DataDirMismatch(BACKUP, "/var/lib/etcd", "2026-12-01 08:00 UTC")


def test_an_upgrade_that_would_start_etcd_on_old_data_is_forbidden_whatever_is_accepted():
    made = situation(with_etcd(RESTORED), misplaced_data={"cp1": (str(OLD), "edit")})

    told = only(made, "EtcdData")

    assert told.text == Mentions(BACKUP, "2026-12-01 08:00 UTC")
    assert unaccepted([told], ["EtcdData"]) == (told,)
    assert found(replace(made, hops=()), "EtcdData") == found(replace(made, upgrading=()), "EtcdData") == []


@pytest.mark.parametrize(
    ("configuration", "directories", "line"),
    [
        (LOCAL, (BACKUP, BACKUP), f"sed 's#dataDir: /var/lib/etcd$#dataDir: {BACKUP}#'"),
        ("", (BACKUP,), "etcd.local.dataDir"),
        (LOCAL, (BACKUP, "/var/lib/etcd"), f"mv -T {BACKUP} /var/lib/etcd.new"),  # there is one for all members
    ],
)
def test_hint_keeps_the_data_of_every_member(configuration, directories, line):
    assert line in data_dir_remedy("cp1", OLD, configuration, directories)


@pytest.mark.parametrize(
    ("changes", "directory"),
    [
        ((), "/var/lib/etcd"),
        ((("/var/lib/etcd", "/data"),), "/data"),
        ((("--data-dir=/var/lib/etcd", "--data-dir=/var/lib/etcd/restored"), RESTORED), f"{BACKUP}/restored"),
        ((("--data-dir=/var/lib/etcd", "--data-dir=/only/in/the/container"),), ""),
    ],
)
def test_the_directory_of_etcds_data_on_the_host_follows_from_flag_mount_and_volume(changes, directory):
    assert with_etcd(*changes).manifests["etcd"].data_dir == directory


@pytest.mark.parametrize(
    ("config", "arguments", "gates"),
    [
        ("featureGates:\n  SidecarContainers: true\n  KubeletInUserNamespace: true\n", (), ["SidecarContainers"]),
        ("", ("--feature-gates=APIServerTracing=false,NodeSwap=true",), ["APIServerTracing"]),
        ("featureGates:\n", (), []),
        ("featureGates: {NodeSwap: true}", ("--feature-gates=",), []),
    ],
)
def test_removed_kubelet_feature_gates(config, arguments, gates):
    reported = found(situation(plane(), kubelet(config, arguments=arguments)), "RemovedFeatureGates")

    assert [f.text for f in reported] == [Mentions(gate) for gate in gates]
    place = "systemctl cat kubelet" if arguments else "kubelet-config"
    assert all(f.severity is Severity.ERROR and place in f.remedy for f in reported)


@pytest.mark.parametrize(
    ("config", "arguments", "to", "told"),
    [
        ("featureGates: {KubeletPSI: false}", (), "v1.36.3", "KubeletPSI=false"),
        ("featureGates: {KubeletPSI: false}", (), "v1.35.4", ""),
        ("featureGates: {KubeletPSI: true}", (), "v1.36.3", ""),
        (
            "featureGates: {GitRepoVolumeDriver: true}",
            (),
            "v1.38.0",
            "GitRepoVolumeDriver=true",
        ),
        ("", ("--feature-gates=PodLevelResources=F,NodeLogQuery=1",), "v1.38.0", "PodLevelResources=false"),
        ("featureGates: {KubeletPSI: false}", ("--feature-gates=KubeletPSI=true",), "v1.36.3", ""),
    ],
)
def test_locked_feature_gate_with_the_other_value_is_reported(config, arguments, to, told):
    reported = found(situation(plane(), kubelet(config, arguments=arguments), to=(parse(to),)), "LockedFeatureGates")

    assert [(f.where, f.severity) for f in reported] == ([("w1", Severity.ERROR)] if told else [])
    assert all(f.text == Mentions("kubelet", told) for f in reported)


def test_locked_feature_gates_of_other_components_are_reported():
    extra = "  extraArgs: {feature-gates: 'WatchList=false,PodCertificateRequest=true'}\n"
    sections = "".join(f"{name}:\n{extra}" for name in ("apiServer", "controllerManager", "scheduler"))
    to, proxy = (parse("v1.38.0"),), "featureGates: {WatchList: false}\n"

    reported = found(situation(configuration=CONFIGURATION + sections, proxy_config=proxy, to=to), "LockedFeatureGates")

    components = ("kube-apiserver", "kube-controller-manager", "kube-proxy", "kube-scheduler")
    configmaps = ("kubeadm-config", "kubeadm-config", "kube-proxy", "kubeadm-config")
    assert [f.text for f in reported] == [Mentions(name, "WatchList=false") for name in components]
    assert [f.remedy for f in reported] == [Mentions("WatchList", f"configmap {name}") for name in configmaps]


@pytest.mark.parametrize("config", ["{", "- a\n- b\n", "just text"])
def test_invalid_kubelet_configuration_is_an_error(config):
    one = only(situation(plane(), kubelet(config)), "KubeletConfig")

    assert (one.severity, one.where) == (Severity.ERROR, "w1")


@pytest.mark.parametrize(
    "extra",
    [
        "  extraArgs:\n    feature-gates: AnyVolumeDataSource=true,Other=true\n    concurrent-service-syncs: '2'\n",
        "  extraArgs: [{name: feature-gates, value: AnyVolumeDataSource=1}, {name: concurrent-service-syncs}, 7]\n",
    ],
)
def test_kubeadms_configuration_is_read_in_both_its_forms(extra):
    text = f"{CONFIGURATION}controllerManager:\n{extra}apiServer: {{}}\nscheduler:\n  extraArgs:\n"

    reported = [f for f in found(situation(configuration=text)) if f.check.startswith("Removed")]

    assert [(f.check, f.where, f.severity) for f in reported] == [
        ("RemovedFeatureGates", "cluster", Severity.ERROR),
        ("RemovedFlags", "cluster", Severity.ERROR),
    ]
    assert reported[0].text == Mentions("kube-controller-manager", "AnyVolumeDataSource", "1.37")
    assert "kubectl edit configmap kubeadm-config" in reported[1].remedy


def test_kubeadms_own_feature_gates_are_read():
    text = f"{CONFIGURATION}featureGates:\n  NodeLocalCRISocket: true\n  RootlessControlPlane: true\n"

    assert "NodeLocalCRISocket" in only(situation(configuration=text), "RemovedFeatureGates").text


@pytest.mark.parametrize("text", ["", "{", "- list"])
def test_without_kubeadms_configuration_there_is_no_upgrade(text):
    assert only(situation(configuration=text), "ClusterConfiguration").severity is Severity.ERROR


def test_manifest_is_reported_only_if_kubeadms_configuration_is_not():
    server = plane().manifests["kube-apiserver"]
    text = server.text.replace("- --runtime-config=", '- "--feature-gates=APIServerTracing=true,BtreeWatchCache=true"')
    host = plane(manifests={**plane().manifests, "kube-apiserver": replace(server, text=text)})
    configuration = f"{CONFIGURATION}apiServer:\n  extraArgs:\n    feature-gates: APIServerTracing=true\n"

    reported = found(situation(host, worker(), configuration=configuration), "RemovedFeatureGates")

    assert [(f.where, f.text) for f in reported] == [
        ("cluster", Mentions("APIServerTracing")),
        ("cp1", Mentions("BtreeWatchCache")),
    ]
    assert "/etc/kubernetes/manifests/kube-apiserver.yaml on cp1" in reported[1].remedy


@pytest.mark.parametrize(
    ("asked", "check", "severity", "text"),
    [
        ("x.example/v1beta1/ys@1.37", "RemovedApis", Severity.ERROR, "x.example/v1beta1/ys"),
        ("x.example/v1beta1/ys@1.36", "RemovedApis", Severity.ERROR, "1.36"),
        (
            "x.example/v1beta1/ys@1.38",
            "DeprecatedApis",
            Severity.WARNING,
            "1.38",
        ),
        ("/v1/endpoints@", "DeprecatedApis", Severity.NOTE, "v1/endpoints"),
        ("scheduling.k8s.io/v1alpha2/workloads@", "RemovedApis", Severity.ERROR, "1.37"),
    ],
)
def test_api_versions_that_clients_ask_for(asked, check, severity, text):
    one = only(situation(deprecated_requests=(asked,)), check)

    assert (one.severity, one.where) == (severity, "cluster")
    assert text in one.text
    assert "audit log" in one.remedy


def test_the_version_that_replaces_another_is_named_where_it_is_known():
    one = only(situation(deprecated_requests=("storage.k8s.io/v1beta1/volumeattributesclasses@1.37",)), "RemovedApis")

    assert one.remedy.startswith("use storage.k8s.io/v1;")


@pytest.mark.parametrize(
    ("config", "arguments", "told"),
    [
        ("", (), True),
        ("failSwapOn: true", (), True),
        ("failSwapOn: false", (), False),
        ("{", (), True),
        ("", ("--fail-swap-on=false",), False),
        ("failSwapOn: false", ("--fail-swap-on",), True),
    ],
)
def test_swap_is_an_error_unless_the_kubelet_allows_it(config, arguments, told):
    reported = found(situation(plane(), kubelet(config, arguments=arguments, swap=True)), "SwapOn")

    assert [f.severity for f in reported] == ([Severity.ERROR] if told else [])
    assert all("systemctl mask swap.target" in f.remedy for f in reported)  # fstab alone does not last over a boot


@pytest.mark.parametrize(
    ("config", "arguments", "to", "severity"),
    [
        ("", (), "v1.34.9", Severity.WARNING),
        ("", (), "v1.35.0", Severity.ERROR),
        ("failCgroupV1: true", (), "v1.37.2", Severity.ERROR),
        ("failCgroupV1: false", (), "v1.37.2", Severity.WARNING),
        ("", ("--fail-cgroupv1=false",), "v1.37.2", Severity.WARNING),
    ],
)
def test_cgroup_v1_is_an_error_if_the_new_kubelet_refuses_it(config, arguments, to, severity):
    host = kubelet(config, arguments=arguments, cgroup="v1")

    assert only(situation(plane(), host, to=(parse(to),)), "CgroupV1").severity is severity


@pytest.mark.parametrize(
    ("runtime", "to", "severity"),
    [
        ("containerd://1.6.20", "v1.35.4", None),
        ("containerd://1.7.27", "v1.36.3", Severity.WARNING),
        ("containerd://1.6.20", "v1.37.2", Severity.WARNING),
        ("containerd://1.7.27", "v1.38.0", Severity.WARNING),
        ("containerd://2.1.4", "v1.38.0", None),
        ("cri-o://1.36.0", "v1.38.0", None),
        ("", "v1.38.0", None),
    ],
)
def test_old_containerd_is_a_warning(runtime, to, severity):
    made = situation(nodes=(node("cp1"), node("w1", container_runtime=runtime)), to=(parse(to),))

    reported = found(made, "Containerd")

    assert [f.severity for f in reported] == ([severity] if severity else [])
    assert all(runtime in f.text for f in reported)


def test_objects_written_in_a_removed_api_are_reported():
    entry = FieldManagerUse("networking.k8s.io/v1beta1/servicecidrs", "helm", 3, "extra")

    one = only(situation(removed_api_uses=(entry,)), "WrittenInRemovedApis")

    assert one.severity is Severity.WARNING
    assert one.text == Mentions("helm", "3 objects", "networking.k8s.io/v1beta1/servicecidrs", "1.37", "extra")
    assert one.remedy.endswith(" networking.k8s.io/v1")


def test_objects_written_in_a_served_api_are_ignored():
    entry = FieldManagerUse("networking.k8s.io/v1/ingresses", "helm", 1, "shop/web")

    assert found(situation(removed_api_uses=(entry,)), "WrittenInRemovedApis") == []


@pytest.mark.parametrize("hidden", [{"deprecated_requests": None}, {"removed_api_uses": None}])
def test_missing_permission_is_a_note(hidden):
    one = only(situation(**hidden), "ApisUnread")

    assert one.severity is Severity.NOTE
    assert "help rbac" in one.remedy


@pytest.mark.parametrize(("name", "told"), [("cp1", True), ("w1", False)])
def test_control_plane_node_requires_containerd(name, told):
    made = situation()
    nodes = tuple(replace(n, container_runtime="cri-o://1.36.0") if n.name == name else n for n in made.nodes)

    reported = found(replace(made, nodes=nodes), "Runtime")

    assert [(f.severity, f.where) for f in reported] == ([(Severity.FORBIDDEN, "cp1")] if told else [])
    assert all("cri-o://1.36.0" in f.text for f in reported)


# ---- what the cluster gives its kubelets ------------------------------------------------------------------------


def test_a_setting_of_the_node_alone_does_not_help_the_new_kubelet():
    host = kubelet("failSwapOn: false\nfailCgroupV1: false\n", swap=True, cgroup="v1")

    lost = found(situation(plane(), host, kubelet_config="maxPods: 110\n"), "SwapOn", "CgroupV1")
    kept = found(
        situation(plane(), host, kubelet_config="failSwapOn: false\nfailCgroupV1: false\n"), "SwapOn", "CgroupV1"
    )

    assert [(f.check, f.severity) for f in lost] == [("CgroupV1", Severity.ERROR), ("SwapOn", Severity.ERROR)]
    assert [(f.check, f.severity) for f in kept] == [("CgroupV1", Severity.WARNING)]


def test_feature_gate_in_the_kubelet_configmap_is_reported():
    made = situation(
        plane(), kubelet("maxPods: 110\n"), kubelet_config="maxPods: 110\nfeatureGates: {SidecarContainers: true}\n"
    )

    assert {f.where for f in found(made, "RemovedFeatureGates")} == {"cp1", "w1"}


def test_kube_proxy_feature_gates_are_checked():
    told = only(situation(proxy_config="featureGates: {TopologyAwareHints: true}\n"), "RemovedFeatureGates")

    assert told.text == Mentions("kube-proxy", "TopologyAwareHints", "1.36")
    assert "configmap kube-proxy" in told.remedy


# ---- objects and API versions that go ---------------------------------------------------------------------------


def test_objects_that_the_new_version_cannot_read_have_to_be_deleted_before():
    kind = removed_apis.RemovedFeature("workloads.scheduling.k8s.io", "1.37")

    told = only(situation(unreadable_objects=((kind, 3),)), "UnreadableObjects")

    assert (told.severity, told.text) == (
        Severity.ERROR,
        Mentions("3 workloads.scheduling.k8s.io", "1.37"),
    )
    assert "kubectl delete workloads.scheduling.k8s.io --all --all-namespaces" in told.remedy


def test_unreadable_object_counts_are_a_note():
    assert "/metrics" in only(situation(unreadable_objects=None), "ApisUnread").text


def test_removed_api_in_runtime_config_is_reported():
    extra = (
        "apiServer:\n  extraArgs:\n  - {name: runtime-config, value: 'api/all=true,scheduling.k8s.io/v1alpha2=true'}\n"
    )

    told = only(situation(configuration=f"{CONFIGURATION}{extra}"), "RemovedFlags")

    assert told.text == Mentions("--runtime-config", "scheduling.k8s.io/v1alpha2", "1.37")


KUBESPRAY = HostLayout(
    kubelet_config="/etc/kubernetes/kubelet-config.yaml", kubelet_env_files=("/etc/kubernetes/kubelet.env",)
)


def test_kubelet_is_checked_by_the_files_that_it_reads():
    config, [environment] = KUBESPRAY.kubelet_config, KUBESPRAY.kubelet_env_files
    files = {
        config: "featureGates: {SidecarContainers: true}\nmaxPods: 250\nfailSwapOn: false",
        environment: 'KUBELET_ARGS="--containerd=/run/c.sock \\\n--feature-gates=APIServerTracing=true"',
    }
    host = kubelet("maxPods: 1", files=files, layout=KUBESPRAY, swap=True)

    reported = found(
        situation(plane(), host, kubelet_config="featureGates: {PodDisruptionConditions: true}\nmaxPods: 110")
    )

    assert sorted((f.check, f.remedy) for f in reported if f.where == "w1") == [
        ("RemovedFeatureGates", Mentions("APIServerTracing", environment)),
        ("RemovedFeatureGates", Mentions("SidecarContainers", config)),
        ("RemovedFlags", Mentions("--containerd", environment)),
    ]


def test_kubespray_gets_a_warning_with_its_own_command():
    finding = only(situation(plane(), worker(layout=KUBESPRAY)), "Kubespray")

    assert finding.severity is Severity.WARNING
    assert "upgrade-cluster.yml -b -i INVENTORY -e kube_version=1.37.2" in finding.remedy


@pytest.mark.parametrize(("to", "warnings"), [("v1.36.9", 0), ("v1.37.2", 1)])
def test_selinux_hosts_get_one_warning_before_1_37(to, warnings):
    hosts = (plane(selinux=True), worker(selinux=True))

    assert len(found(situation(*hosts, to=(parse(to),)), "SELinuxMount")) == warnings


@pytest.mark.parametrize(("version", "warnings"), [("1.31.0", 1), ("1.36.9", 1), ("1.37.0", 0), ("unknown", 0)])
def test_cri_o_older_than_the_new_kubelet_is_a_warning(version, warnings):
    made = situation(nodes=(node("cp1"), node("w1", container_runtime=f"cri-o://{version}")), to=(parse("v1.37.2"),))

    assert [f.severity for f in found(made, "CriO")] == [Severity.WARNING] * warnings


def test_removed_gate_with_the_kube_prefix_is_reported():
    gates = "kube:APIServerTracing=true,other:BtreeWatchCache=true"
    configuration = f"{CONFIGURATION}apiServer:\n  extraArgs:\n    feature-gates: {gates}\n"

    assert only(situation(configuration=configuration), "RemovedFeatureGates").text == Mentions("APIServerTracing")


@pytest.mark.parametrize("form", [" {}", " \\\n  {}", "='{}'", " '{}'", '=\\"{}\\"'])
def test_separate_or_quoted_gate_in_an_environment_file_is_reported(form):
    [environment] = KUBESPRAY.kubelet_env_files
    value = form.format("APIServerTracing=true")
    host = kubelet("", files={environment: f'ARGS="--fail-swap-on --feature-gates{value}"'}, layout=KUBESPRAY)

    assert only(situation(plane(), host), "RemovedFeatureGates").remedy == Mentions("APIServerTracing", environment)


def test_separate_gate_of_the_running_kubelet_is_reported():
    host = kubelet("", arguments=("--feature-gates", "APIServerTracing=true"))

    assert only(situation(plane(), host), "RemovedFeatureGates").text == Mentions("APIServerTracing")


def test_feature_gates_that_are_not_a_mapping_are_skipped():
    assert not found(situation(proxy_config="featureGates: [TopologyAwareHints: true]\n"), "RemovedFeatureGates")
