"""Which of a node's saved copies a rollback uses, and what it restores from it."""

import json

import pytest

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.upgrade.rollback.original_steps import Originals, Overwritten
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.edits.objects import KUBELET_CONFIG_MAP
from orchestrator.maintenance.kubeadm.edits.settings import differences
from orchestrator.maintenance.kubeadm.edits.unplanned import ComparedState, Setting

SERVER, SCHEDULER = "kube-apiserver", "kube-scheduler"
OLD, NEW = "v1.36.3", "v1.37.2"


def pod(name, tag, *flags):
    container = {"name": name, "image": f"registry.k8s.io/{name}:{tag}", "command": [name, *flags]}
    return {"metadata": {"name": name}, "spec": {"containers": [container]}}


def saved(flag, server=OLD, scheduler=OLD, etcd="3.6.4-0"):
    """Return the copy of a run that announced to change this flag of every static pod, and the kubelet's `maxPods`."""
    pods = {name: pod(name, tag) for name, tag in {SERVER: server, SCHEDULER: scheduler, "etcd": etcd}.items()}
    announced = (*(Setting(name, (flag,)) for name in pods), Setting("kubelet", ("maxPods",)))
    return ComparedState(pods | {"kubelet": {"maxPods": 200}}, announced=announced)


def restored_flags(originals, name, tag):
    backup = Manifest(name, json.dumps(pod(name, tag, "--first=1", "--second=2")))
    return {edit.flag: edit.value for edit in originals.overwritten_in(backup)}


@pytest.mark.parametrize("tag", [OLD, f"{OLD}@sha256:00", f"{OLD}-vendor.1"])
def test_static_pods_and_kubelet_use_the_newest_copy_of_the_version(tag):
    originals = Originals(parse(OLD), {"/2": saved("--second", server=tag), "/1": saved("--first", server=tag)})

    assert restored_flags(originals, SERVER, tag) == {"--second": ["2"]}
    assert originals.overwritten().kubelet.directory == "/2"


def test_each_component_of_an_interrupted_upgrade_uses_the_copy_of_the_run_that_replaced_it():
    originals = Originals(parse(OLD), {"/2": saved("--second", server=NEW, etcd="3.7.0-0"), "/1": saved("--first")})

    assert restored_flags(originals, "etcd", "3.6.4-0") == restored_flags(originals, SERVER, OLD) == {"--first": ["1"]}
    assert restored_flags(originals, SCHEDULER, OLD) == {"--second": ["2"]}


def test_copy_of_a_later_upgrade_is_not_used_even_if_etcd_is_the_same():
    originals = Originals(parse(OLD), {"/2": saved("--second", server=NEW, scheduler=NEW)})

    assert restored_flags(originals, "etcd", "3.6.4-0") == {}
    assert originals.overwritten() == Overwritten()


def test_damaged_backup_has_no_settings_to_restore():
    originals = Originals(parse(OLD), {"/1": saved("--first", etcd="latest")})

    assert originals.overwritten_in(Manifest("etcd", "{")) == []


RBAC = {"apiGroup": "rbac.authorization.k8s.io"}
BINDING = {
    "kind": "ClusterRoleBinding",
    "metadata": {"name": "kubeadm:node-autoapprove-certificate-rotation"},
    "subjects": [RBAC | {"kind": "Group", "name": "system:nodes"}],
}
CONFIG_MAP = {"kind": "ConfigMap", "metadata": {"name": "kubelet-config"}, "data": {"kubelet": "maxPods: 110"}}


@pytest.mark.parametrize(
    ("target", "kubeadms", "edit"),
    [
        (f"clusterrolebinding/{BINDING['metadata']['name']}", BINDING, {"subjects": [RBAC | {"name": "ops"}]}),
        (f"clusterrolebinding/{BINDING['metadata']['name']}", BINDING, {"subjects": []}),
        (KUBELET_CONFIG_MAP, CONFIG_MAP, {"metadata": {"labels": {"team": "ops"}}}),
    ],
)
def test_object_is_only_restored_from_a_copy_that_has_its_edit(target, kubeadms, edit):
    announced = tuple(Setting(target, each.path) for each in differences(target, kubeadms | edit, kubeadms))

    first_node, later_node = (
        Originals(parse(OLD), {"/1": ComparedState({SERVER: pod(SERVER, OLD), target: document}, announced=announced)})
        for document in (kubeadms | edit, kubeadms)
    )

    assert len(first_node.overwritten().objects.edits) == len(announced)
    assert later_node.overwritten().objects is None
