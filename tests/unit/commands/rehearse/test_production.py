"""What is kept of a cluster, and what is not."""

import json

import msgspec
import pytest
import yaml

from orchestrator.commands.rehearse import production

CONTROL_PLANE = {"node-role.kubernetes.io/control-plane": ""}


def node(name="n1", labels=(), taints=(), **spec):
    return {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, **dict(labels)}},
        "spec": {"taints": list(taints), **spec},
        "status": {"nodeInfo": {"kubeletVersion": "v1.36.3"}},
    }


def static_pod(component, *flags, on="n1"):
    return {
        "metadata": {"labels": {"component": component}},
        "spec": {"nodeName": on, "containers": [{"command": [component, *flags]}]},
    }


def test_node_keeps_user_labels_and_taints_only():
    taints = [
        {"key": "gpu", "value": "yes", "effect": "NoSchedule"},
        {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": "2027-01-01T00:00:00Z"},
    ]
    found = production.parse_node(node(labels={"zone": "a"}, taints=taints, unschedulable=True), ())
    assert (found.version, found.labels, found.taints, found.cordoned) == ("1.36.3", {"zone": "a"}, taints[:1], True)


def test_only_flags_that_mean_the_same_elsewhere_are_taken():
    flags = (
        "--profiling=false", "--advertise-address=10.0.0.1", "--client-ca-file=/etc/kubernetes/pki/ca.crt",
        "--oidc-client-id=shop", "--audit-log-maxage=30", "--etcd-servers=https://[::1]:2379", "--v=2",
    )  # fmt: skip
    pods = [
        static_pod("kube-apiserver", *flags),
        static_pod("kube-apiserver", "--other=1", on="n2"),
        static_pod("etcd"),
    ]
    found = production.parse_node(node(labels=CONTROL_PLANE), pods)
    assert found.control_plane
    assert found.flags == {"kube-apiserver": {"profiling": "false", "v": "2"}}


def test_flags_that_need_a_file_are_left_out():
    flags = (
        "--enable-admission-plugins=NodeRestriction,EventRateLimit", "--admission-control-config-file=/etc/a.yaml",
        "--authorization-mode=Node,RBAC,Webhook", "--secure-port=8443", "--node-cidr-mask-size-ipv6=64",
    )  # fmt: skip
    assert production.manifest_flags(flags) == {
        "enable-admission-plugins": "NodeRestriction", "authorization-mode": "Node,RBAC",
    }  # fmt: skip
    assert production.manifest_flags(["--enable-admission-plugins=EventRateLimit"]) == {}


@pytest.mark.parametrize(
    ("version", "given"),
    [("v1beta3", {"profiling": "false"}), ("v1beta4", [{"name": "profiling", "value": "false"}])],
)
def test_flags_of_kubeadms_settings_are_read_and_written_in_both_forms(version, given):
    settings = {"apiVersion": f"kubeadm.k8s.io/{version}", "scheduler": {}, "apiServer": {"extraArgs": given}}
    text = yaml.safe_dump(settings)
    assert production.kubeadm_extra_args(text)["kube-apiserver"] == {"profiling": "false"}
    changed = production.with_kubeadm_extra_args(
        text, {"kube-apiserver": {"profiling": "true"}, "kube-scheduler": {"v": "2"}}
    )
    assert production.kubeadm_extra_args(changed) == {
        "kube-apiserver": {"profiling": "true"}, "kube-controller-manager": {}, "kube-scheduler": {"v": "2"},
    }  # fmt: skip
    assert type(yaml.safe_load(changed)["apiServer"]["extraArgs"]) is type(given)


def test_a_manifest_gets_the_flags_that_it_lacks_and_stays_the_same_text_if_it_has_them():
    manifest = yaml.safe_dump({"spec": {"containers": [{"command": ["kube-apiserver", "--v=1", "--a=b=c"]}]}})
    assert production.with_manifest_flags(manifest, {"v": "1", "a": "b=c"}) == manifest
    changed = yaml.safe_load(production.with_manifest_flags(manifest, {"v": "2", "new": ""}))
    assert changed["spec"]["containers"][0]["command"] == ["kube-apiserver", "--a=b=c", "--v=2", "--new="]


def test_workload_keeps_its_scheduling_rules_and_none_of_its_secrets():
    pod = {
        "containers": [{"image": "shop", "env": [{"name": "PASSWORD", "value": "hunter2"}]}],
        "tolerations": [{"key": "gpu"}],
        "volumes": [{"name": "cache", "emptyDir": {}}, {"name": "keys", "secret": {"secretName": "hunter2"}}],
    }
    item = {
        "metadata": {"namespace": "shop", "name": "web", "annotations": {"last": "hunter2"}},
        "spec": {"replicas": 3, "selector": {}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod}},
    }
    found = production.reduce_workload("Deployment", item)
    assert "hunter2" not in json.dumps(found)
    assert found["metadata"] == {"namespace": "shop", "name": "web"}
    assert found["spec"]["replicas"] == 3
    assert found["spec"]["template"] == {
        "metadata": {"labels": {"app": "web"}},
        "spec": {"tolerations": [{"key": "gpu"}], "volumes": [{"name": "cache", "emptyDir": {}}]},
    }


def test_a_saved_cluster_loads_in_any_encoding():
    known = production.Production("prod", [production.parse_node(node(), ())], budgets=[
        production.reduce_pdb({"metadata": {"namespace": "shop", "name": "web"}, "spec": {"minAvailable": 1}})
    ])  # fmt: skip
    text = msgspec.json.encode(known)
    assert production.load(text) == known
    assert production.load(text.decode().encode("utf-16")) == known
    with pytest.raises(ValueError, match="name"):
        production.load(b"{}")


@pytest.mark.parametrize("key", ["applications", "budgets"])
def test_saved_cluster_with_an_incomplete_object_is_invalid(key):
    with pytest.raises(ValueError, match="apiVersion"):
        production.load(json.dumps({"name": "prod", "nodes": [], key: [{}]}).encode())


def test_version_of_a_manifest_is_its_image_tag():
    assert production.manifest_version("    image: mirror:5000/kube-apiserver:v1.36.1\n") == "1.36.1"
    assert production.manifest_version("    image: kube-apiserver\n") == ""


def test_a_workload_without_an_empty_dir_gets_no_volumes():
    template = {"metadata": {}, "spec": {"volumes": [{"name": "keys", "secret": {}}]}}
    item = {"metadata": {"namespace": "shop", "name": "web"}, "spec": {"template": template}}

    workload = production.reduce_workload("Deployment", item)

    assert workload["spec"]["template"]["spec"] == {}


def test_bare_flag_is_true_and_a_separate_value_is_kept():
    command = ["kube-apiserver", "--profiling", "--v", "2", "--tls-cert-file", "/a.crt", "--runtime-config="]

    assert production.manifest_flags(command) == {"profiling": "true", "v": "2", "runtime-config": ""}


def test_api_versions_are_not_taken_for_paths():
    assert production.manifest_flags(["--runtime-config=api/beta=true"]) == {"runtime-config": "api/beta=true"}
