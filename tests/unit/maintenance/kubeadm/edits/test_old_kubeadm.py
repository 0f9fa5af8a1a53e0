"""What kubeadm 1.24 to 1.30 change by themselves is neither an edit, nor a reason to stop the run."""

import pytest
import yaml

from orchestrator.maintenance.kubeadm.edits import objects, patches
from orchestrator.maintenance.kubeadm.edits.older_manifests import with_kubeadm_defaults_of
from orchestrator.maintenance.kubeadm.edits.settings import KUBECONFIGS, KUBELET_FLAGS, differences
from orchestrator.maintenance.kubeadm.edits.unplanned import ComparedState, find_unplanned
from tests.fakes.static_pods import static_pod

ENDPOINT, SOCKET = "--container-runtime-endpoint", "/run/containerd/containerd.sock"
WATCH_PROGRESS = "--experimental-watch-progress-notify-interval"
ROLE = "role/kubeadm:kubelet-config"


def stops(before, after):
    return bool(find_unplanned(ComparedState(before), ComparedState(after), ()))


def etcd(*flags, **container):
    pod = yaml.safe_load(static_pod("etcd", *flags))
    pod["spec"]["containers"][0] |= container
    return pod


@pytest.mark.parametrize(("registry", "is_unplanned"), [("registry.k8s.io", False), ("mirror.example.org", True)])
def test_only_the_move_to_the_new_registry_is_expected(registry, is_unplanned):
    before, after = etcd(image="k8s.gcr.io/etcd:3.5.3-0"), etcd(image=f"{registry}/etcd:3.5.4-0")

    assert stops({"etcd": before}, {"etcd": after}) is is_unplanned


@pytest.mark.parametrize(
    ("before", "after", "is_unplanned"),
    [
        ({ENDPOINT: SOCKET}, {ENDPOINT: f"unix://{SOCKET}"}, False),
        ({ENDPOINT: SOCKET}, {ENDPOINT: "unix:///run/crio/crio.sock"}, True),
        ({"--container-runtime": "remote", "--v": "2"}, {"--v": "2"}, False),
        ({"--container-runtime": "remote", "--v": "2"}, {"--container-runtime": "remote"}, True),
    ],
)
def test_kubeadm_may_only_change_its_own_kubelet_flags(before, after, is_unplanned):
    assert stops({KUBELET_FLAGS: before}, {KUBELET_FLAGS: after}) is is_unplanned


def test_admin_conf_may_only_change_when_super_admin_conf_is_created():
    edited, written = {"current-context": "prod"}, {"current-context": "kubernetes-admin@kubernetes"}
    both = {"admin.conf": written, "super-admin.conf": written}

    assert not stops({KUBECONFIGS: {"admin.conf": edited}}, {KUBECONFIGS: both})
    assert stops({KUBECONFIGS: {"admin.conf": edited}}, {KUBECONFIGS: {"admin.conf": written}})
    assert stops({KUBECONFIGS: {**both, "admin.conf": edited}}, {KUBECONFIGS: both})


def test_kubelet_config_may_only_be_created_together_with_its_role():
    config_map = {"kind": "ConfigMap", "metadata": {"name": "kubelet-config"}}
    created = {objects.KUBELET_CONFIG_MAP: config_map, ROLE: objects.kubeadm_rbac()[ROLE]}

    assert not stops({objects.KUBELET_CONFIG_MAP: {}, ROLE: {}}, created)
    assert stops({**created, ROLE: {}}, created)


@pytest.mark.parametrize(("flags", "edited"), [((), []), ((f"{WATCH_PROGRESS}=9s",), [WATCH_PROGRESS])])
def test_etcd_that_kubeadm_1_25_has_skipped_has_only_its_own_edits(flags, edited):
    current = etcd(*flags, livenessProbe={"httpGet": {"path": "/health"}})
    rendered = etcd(f"{WATCH_PROGRESS}=5s", livenessProbe={"httpGet": {"path": "/health?exclude=NOSPACE"}})
    rendered["spec"]["priority"] = 2000001000

    assert [edit.name for edit in differences("etcd", current, with_kubeadm_defaults_of(rendered, current))] == edited


def test_priority_that_was_changed_is_an_edit():
    current, rendered = etcd(), etcd()
    current["spec"]["priority"], rendered["spec"]["priority"] = 7, 2000001000

    found = differences("etcd", current, with_kubeadm_defaults_of(rendered, current))

    assert [edit.name for edit in found] == ["priority"]


@pytest.mark.parametrize(
    ("target", "minor", "is_put_back"),
    [("coredns", 30, True), ("coredns", 31, False), ("kube-proxy", 34, True), ("etcd", 24, False)],
)
def test_edits_of_objects_are_put_back_until_kubeadm_can_patch_them(target, minor, is_put_back):
    assert patches.is_put_back(target, (1, minor)) is is_put_back


@pytest.mark.parametrize(("max_surge", "is_unplanned"), [(0, False), (1, True)])
def test_api_server_1_21_may_add_its_default_surge_to_kube_proxy(max_surge, is_unplanned):
    def proxy(**rolling_update):
        strategy = {"rollingUpdate": {"maxUnavailable": 1, **rolling_update}}
        return {"kube-proxy": {"kind": "DaemonSet", "spec": {"updateStrategy": strategy}}}

    assert stops(proxy(), proxy(maxSurge=max_surge)) is is_unplanned
