"""What operators control, finished work, and rejected objects: all of it is exported, and restored or listed."""

import json
import re
import shlex

import pytest

from tests.fakes.resources import item, resource
from tests.fakes.server import said
from tests.scenario.commands.resources.test_restore import GROUPS, SETTINGS, WEB, lose, objects
from tests.scenario.commands.resources.test_restore import cluster as cluster  # noqa: PLC0414  a fixture
from tests.scenario.commands.resources.test_restore import export as export  # noqa: PLC0414  a fixture
from tests.scenario.commands.resources.test_restore import run as run  # noqa: PLC0414  a fixture

CUSTOM = "/apis/example.com/v1"
VPC = f"{CUSTOM}/namespaces/shop/vpcs/prod-x7k2p"
MONITORS = "/api/v1/namespaces/shop/configmaps/monitors"
ROUTER = "/apis/apps/v1/namespaces/shop/deployments/router"
ACCOUNT = "/api/v1/namespaces/shop/serviceaccounts/default"
PULL_SECRETS = [{"name": "registry"}]


def controlled_by(kind, name, version="example.com/v1"):
    owner = {"apiVersion": version, "kind": kind, "name": name, "uid": f"uid-{name}", "controller": True}
    return {"ownerReferences": [owner]}


@pytest.fixture
def kinds():
    return {
        **GROUPS,
        "v1": [*GROUPS["v1"], resource("pods", "Pod"), resource("serviceaccounts", "ServiceAccount")],
        "example.com/v1": [resource("networks", "Network"), resource("vpcs", "VPC"), resource("runs", "PipelineRun")],
    }


@pytest.fixture
def stored():
    """A network whose operator has created a cloud resource, a ConfigMap and a Deployment."""
    made = objects()
    of_network = controlled_by("Network", "prod")
    made[f"{CUSTOM}/networks"] = [item("prod", "shop", spec={})]
    made[f"{CUSTOM}/vpcs"] = [item("prod-x7k2p", "shop", spec={"id": "vpc-0a1b2c"}, metadata=of_network)]
    made["/api/v1/configmaps"].append(item("monitors", "shop", data={"a": "192.0.2.1"}, metadata=of_network))
    made["/apis/apps/v1/deployments"].append(item("router", "shop", spec={}, metadata=of_network))
    made["/api/v1/pods"] = [item("web-1", "shop", metadata=controlled_by("ReplicaSet", "web-5d", "apps/v1"))]
    made["/api/v1/serviceaccounts"] = [item("default", "shop", imagePullSecrets=PULL_SECRETS)]
    return made


def outcomes(done):
    return {found["name"]: (found["outcome"], found["why"]) for found in json.loads(done.out)["resources"]}


def suggested(done):
    """The words of the last command that was suggested."""
    return shlex.split(re.findall(r"(?:to restore them|hint): orchestrator (.*)", done.err)[-1])


def export_again(run, export):
    assert run("resources", "export", export, "--secrets", "plain").code == 0


# ---- what operators control -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("flags", [[], ["--raw"]])
def test_an_operators_state_is_restored_before_its_owner_and_its_workloads_are_listed(cluster, run, tmp_path, flags):
    """velero#9432, crossplane-contrib/provider-gcp#207."""
    assert run("resources", "export", tmp_path / "export", "--secrets", "plain", *flags).code == 0
    lose(cluster, "shop")

    done = run("resources", "restore", tmp_path / "export", "-n", "shop", "--yes")

    assert done.code == 0, done.err
    network = cluster.find(f"{CUSTOM}/namespaces/shop/networks/prod")[0]
    for path in (VPC, MONITORS):
        assert [owner["uid"] for owner in cluster.find(path)[0]["metadata"]["ownerReferences"]] == [
            network["metadata"]["uid"]
        ]
    assert cluster.find(VPC)[0]["spec"] == {"id": "vpc-0a1b2c"}
    created = [r.body["kind"] for r in cluster.changes() if r.method == "POST" and "dryRun" not in r.query]
    assert created.index("VPC") < created.index("Network")
    assert "  deployments.apps shop/router\n" in done.err
    assert (cluster.find(ROUTER)[0], cluster.objects["/api/v1/pods"]) == (None, [])


def test_the_suggested_command_restores_what_was_left_to_an_operator(cluster, run, export):
    lose(cluster, "shop")
    first = run("resources", "restore", export, "-n", "shop", "--rename", "shop=copy", "--yes")

    done = run(*suggested(first), "--yes")

    assert done.code == 0, done.err
    assert cluster.find(ROUTER.replace("shop", "copy"))[0]["metadata"]["ownerReferences"][0]["name"] == "prod"
    assert not cluster.find(ROUTER)[0]


def test_a_copy_of_a_namespace_gets_nothing_whose_deletion_would_delete_a_cloud_resource(cluster, run, export):
    cluster.find(VPC)[0]["spec"]["deletionPolicy"] = "Delete"
    export_again(run, export)

    done = run("resources", "restore", export, "-n", "shop", "--rename", "shop=copy", "--yes", "-o", "json")

    assert outcomes(done)["vpcs.example.com copy/prod-x7k2p"][0] == "left out"


def test_dependents_are_skipped_with_their_owner_and_so_are_theirs(cluster, run, export):
    cluster.find(MONITORS)[0]["metadata"] |= controlled_by("VPC", "prod-x7k2p")
    export_again(run, export)
    lose(cluster, "shop")

    done = run("resources", "restore", export, "--exclude", "networks", "--yes", "-o", "json")

    assert done.code == 0, done.err
    for title in ("vpcs.example.com shop/prod-x7k2p", "configmaps shop/monitors"):
        assert outcomes(done)[title] == ("left out", "whose owner is not restored")


def test_objects_that_own_each_other_are_restored(cluster, run, export):
    cluster.objects[f"{CUSTOM}/networks"][0]["metadata"] |= controlled_by("VPC", "prod-x7k2p")
    export_again(run, export)
    lose(cluster, "shop")

    done = run("resources", "restore", export, "--yes")

    assert done.code == 0, done.err
    assert cluster.find(VPC)[0]


def test_an_object_gets_no_owner_that_is_being_deleted(cluster, run, export):
    lose(cluster, "monitors")
    cluster.objects[f"{CUSTOM}/networks"][0]["metadata"]["deletionTimestamp"] = "2027-01-15T02:00:00Z"

    done = run("resources", "restore", export, "--kind", "configmaps", "--yes")

    assert done.code == 13
    assert "ownerReferences" not in cluster.find(MONITORS)[0]["metadata"]


def test_update_does_not_overwrite_an_operators_newer_state(cluster, run, export):
    cluster.find(MONITORS)[0]["data"] = {"a": "192.0.2.9"}

    done = run("resources", "restore", export, "--existing", "update", "--yes")
    kept = cluster.find(MONITORS)[0]["data"]
    forced = run(*suggested(done), "--yes")

    assert (done.code, forced.code) == (0, 0), done.err + forced.err
    assert (kept, cluster.find(MONITORS)[0]["data"]) == ({"a": "192.0.2.9"}, {"a": "192.0.2.1"})


def test_a_raw_export_says_why_a_deployments_pods_are_not_restored(run, tmp_path):
    assert run("resources", "export", tmp_path / "raw", "--raw").code == 0

    done = run("resources", "restore", tmp_path / "raw", "--kind", "pods", "--yes")

    assert done.code == 2
    assert "Kubernetes recreates" in done.err


def test_what_belongs_to_a_pod_is_exported_but_neither_compared_nor_restored(cluster, run, export):
    cluster.find(MONITORS)[0]["metadata"] |= controlled_by("Pod", "web-1", "v1")
    export_again(run, export)
    lose(cluster, "monitors")

    compared = run("resources", "diff", export, "--live")
    done = run("resources", "restore", export, "--yes", "-o", "json")

    assert (compared.code, done.code) == (0, 0)
    assert "1 object of pods or nodes" in compared.out
    assert outcomes(done)["configmaps shop/monitors"][0] == "left out"


def test_diff_shows_an_operators_state_unless_an_old_release_has_omitted_it(cluster, run, export):
    cluster.find(VPC)[0]["spec"]["id"] = "vpc-new"
    current = run("resources", "diff", export, "--live")
    index = export / "orchestrator.yaml"
    index.write_text(index.read_text().replace("controlledObjects: true\n", ""))
    for path in ("vpcs.example.com/prod-x7k2p", "configmaps/monitors", "deployments.apps/router"):
        (export / f"shop/{path}.yaml").unlink()

    old = run("resources", "diff", export, "--live")
    restored = run("resources", "restore", export, "--dry-run")

    assert (current.code, old.code) == (3, 0)
    assert "vpc-0a1b2c → vpc-new" in current.out
    assert "3 objects of operators" in old.out
    assert "0.3.0 or earlier" in restored.err


# ---- finished work --------------------------------------------------------------------------------------------------


def test_finished_work_is_skipped_with_its_dependents_except_secrets(cluster, run, export):
    """velero#8800, canonical/bundle-kubeflow#1197."""
    cluster.objects[f"{CUSTOM}/runs"] = [
        item("deploy-v1", "shop", spec={}, status={"completionTime": "2027-01-15T02:00:00Z"}),
        item("deploy-v2", "shop", spec={}, status={"phase": "Running"}),
    ]
    for path in (MONITORS, "/api/v1/namespaces/shop/secrets/db"):
        cluster.find(path)[0]["metadata"] |= controlled_by("PipelineRun", "deploy-v1")
    export_again(run, export)
    lose(cluster, "shop")

    done = run("resources", "restore", export, "--yes", "-o", "json")
    forced = run("resources", "restore", export, "--kind", "runs.example.com", "--yes", "-o", "json")

    assert (done.code, forced.code) == (0, 0), done.err
    titles = (
        "runs.example.com shop/deploy-v1",
        "runs.example.com shop/deploy-v2",
        "configmaps shop/monitors",
        "secrets shop/db",
    )
    assert [outcomes(done)[title][0] for title in titles] == ["left out", "created", "left out", "created"]
    assert "--kind runs.example.com" in done.err
    assert outcomes(forced)[titles[0]][0] == "created"
    assert re.search(f"run again: {titles[0]}\n", forced.err)


# ---- one object does not stop the rest ------------------------------------------------------------------------------


def test_the_suggested_command_restores_all_but_a_rejected_object(cluster, run, export):
    lose(cluster, "settings", "monitors")
    cluster.refuses = lambda request: said(422, "bad data", reason="Invalid") if request.path == SETTINGS else None

    refused = run("resources", "restore", export, "--yes")
    untouched = cluster.find(MONITORS)[0]
    done = run(*suggested(refused))
    again = run(*suggested(refused), "--kind", "configmaps")

    assert (refused.code, untouched, done.code, again.code) == (20, None, 13, 13)
    assert "FAILED  configmaps shop/settings: bad data" in done.out
    assert cluster.find(MONITORS)[0]


def test_an_object_that_is_being_deleted_is_listed_and_the_rest_is_restored(cluster, run, export):
    lose(cluster, "monitors")
    cluster.find(WEB)[0]["metadata"]["deletionTimestamp"] = "2027-01-15T02:00:00Z"

    done = run("resources", "restore", export, "--yes", "-o", "json")

    assert done.code == 13
    assert outcomes(done)["deployments.apps shop/web"][0] == "failed"
    assert cluster.find(MONITORS)[0]


def test_a_namespace_that_is_being_deleted_can_be_skipped(cluster, run, export):
    lose(cluster, "reader")
    cluster.find("/api/v1/namespaces/shop")[0]["metadata"]["deletionTimestamp"] = "2027-01-15T02:00:00Z"

    done = run("resources", "restore", export, "--all", "--skip-rejected", "--yes", "-o", "json")

    assert done.code == 13
    assert outcomes(done)["deployments.apps shop/web"][0] == "failed"
    assert outcomes(done)["clusterroles.rbac.authorization.k8s.io reader"][0] == "created"


# ---- objects that Kubernetes has created again ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("live", "restored"), [({}, PULL_SECRETS), ({"imagePullSecrets": [{"name": "new"}]}, [{"name": "new"}])]
)
def test_the_default_service_account_gets_its_pull_secrets_back_unless_it_was_changed(
    cluster, run, export, live, restored
):
    cluster.objects["/api/v1/serviceaccounts"] = [item("default", "shop", **live)]

    done = run("resources", "restore", export, "--yes")

    assert done.code == 0, done.err
    assert cluster.find(ACCOUNT)[0]["imagePullSecrets"] == restored


def test_a_changed_default_role_that_is_not_restored_is_listed(cluster, run, export):
    metadata = cluster.find("/apis/rbac.authorization.k8s.io/v1/clusterroles/reader")[0]["metadata"]
    metadata |= {"labels": {"kubernetes.io/bootstrapping": "rbac-defaults"}, "managedFields": [{"manager": "kubectl"}]}
    export_again(run, export)
    metadata["managedFields"] = [{"manager": "kube-apiserver"}]

    done = run("resources", "restore", export, "--all", "--yes")

    assert done.code == 0, done.err
    assert "--existing update): clusterroles.rbac.authorization.k8s.io reader" in done.err
