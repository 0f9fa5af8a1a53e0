"""The patches that give a joining control plane node the manual edits of another."""

import yaml

from orchestrator.maintenance.kubeadm.edits.patches import apply_json_patch
from orchestrator.maintenance.kubeadm.edits.settings import Edit, as_manifest
from orchestrator.maintenance.kubeadm.edits.survey import FoundEdits
from orchestrator.maintenance.nodes.membership.add.manual_edits import ManualEdits
from tests.fakes.static_pods import static_pod

OLD, NEW = "198.18.0.1", "198.18.0.9"


def etcd(*flags):
    return yaml.safe_load(static_pod("etcd", *flags))


def test_patch_fits_the_manifest_of_a_joining_etcd_member():
    planned = etcd("--initial-cluster=cp-1", f"--listen-client-urls=https://{OLD}:2379")
    joining = etcd(
        "--initial-cluster=all", "--initial-cluster-state=existing", f"--listen-client-urls=https://{NEW}:2379"
    )
    edit = Edit("etcd", ("--listen-client-urls",), [f"https://{OLD}:12379"])

    [patch] = ManualEdits(FoundEdits((edit,), planned={"etcd": planned}), "cp-1").patches(OLD, NEW).values()

    patched = as_manifest("etcd", apply_json_patch(joining, yaml.safe_load(patch)))
    assert patched.flag("listen-client-urls") == f"https://{NEW}:12379"
    assert patched.flag("initial-cluster-state") == "existing"


def test_edit_that_no_patch_can_repeat_is_named():
    edit = Edit("etcd", ("command",), ["sh", "-c"])

    [warning] = ManualEdits(FoundEdits((edit,), unkeepable=(edit,)), "cp-1").warnings

    assert "etcd command" in warning


def test_joining_member_gets_no_variable_that_conflicts_with_kubeadms_flag():
    name = "ETCD_INITIAL_CLUSTER_STATE"
    edit = Edit("etcd", ("spec", "containers", "[etcd]", "env", f"[{name}]"), {"name": name, "value": "existing"})

    assert ManualEdits(FoundEdits((edit,)), "cp-1").kept == ()


def test_new_node_does_not_get_edits_that_depend_on_the_environment_of_the_old_one():
    without_proxy = Edit("kube-apiserver", ("spec", "containers", "[kube-apiserver]", "env", "[HTTPS_PROXY]"), None)
    without_volume = Edit("kube-apiserver", ("spec", "volumes", "[ca-certs]"), None)
    flag = Edit("kube-apiserver", ("--v",), ["2"])

    assert ManualEdits(FoundEdits((without_proxy, without_volume, flag)), "cp-1").kept == (flag,)
