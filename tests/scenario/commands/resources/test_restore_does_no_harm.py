"""`resources restore` where a naive one would delete, overwrite or repeat something."""

import json
import re

import pytest

from tests.fakes.resources import item, resource
from tests.fakes.server import said
from tests.scenario.commands.resources.test_restore import GROUPS, WEB, described, lose, objects, write
from tests.scenario.commands.resources.test_restore import cluster as cluster  # noqa: PLC0414  a fixture
from tests.scenario.commands.resources.test_restore import run as run  # noqa: PLC0414  a fixture

CLAIMS = resource("persistentvolumeclaims", "PersistentVolumeClaim", short=["pvc"])
VOLUMES = resource("persistentvolumes", "PersistentVolume", namespaced=False, short=["pv"])
CLASSES = resource("storageclasses", "StorageClass", namespaced=False)
PRIORITIES = resource("priorityclasses", "PriorityClass", namespaced=False)
BLOCKS = resource("ipamblocks", "IPAMBlock", namespaced=False)
CLUSTERS = resource("databases", "Database")
KINDS = {
    **GROUPS,
    "v1": [*GROUPS["v1"], CLAIMS, VOLUMES, resource("pods", "Pod")],
    "apps/v1": [*GROUPS["apps/v1"], resource("statefulsets", "StatefulSet")],
    "batch/v1": [resource("jobs", "Job")],
    "storage.k8s.io/v1": [CLASSES],
    "scheduling.k8s.io/v1": [PRIORITIES],
    "crd.projectcalico.org/v1": [BLOCKS],
    "example.com/v1": [CLUSTERS],
}
CLAIM, DISK = "/api/v1/namespaces/shop/persistentvolumeclaims/data", "/api/v1/persistentvolumes/disk"
DONE = {"conditions": [{"type": "Complete", "status": "True"}]}
FAST = item("fast", provisioner="csi")


@pytest.fixture
def kinds():
    return KINDS


@pytest.fixture
def stored():
    """A database with its disk, a Job that has finished, and Calico's addresses."""
    volume = {"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"namespace": "shop", "name": "data", "uid": "x"}}
    return {
        **objects(),
        "/api/v1/persistentvolumeclaims": [
            item("data", "shop", spec={"storageClassName": "fast", "volumeName": "disk"})
        ],
        "/api/v1/persistentvolumes": [item("disk", spec=volume)],
        "/apis/storage.k8s.io/v1/storageclasses": [FAST],
        "/apis/batch/v1/jobs": [item("first-data", "shop", spec={}, status=DONE)],
        "/apis/crd.projectcalico.org/v1/ipamblocks": [item("10-0-0-0-26", spec={"allocations": [0]})],
    }


@pytest.fixture
def export(run, tmp_path):
    assert run("resources", "export", tmp_path / "export", "--secrets", "plain").code == 0
    return tmp_path / "export"


def elsewhere(cluster):
    """The same API server becomes another cluster without volumes."""
    cluster.find("/api/v1/namespaces/kube-system")[0]["metadata"]["uid"] = "another"
    cluster.objects["/api/v1/persistentvolumes"] = []


def outcomes(done):
    return {found["name"]: found["outcome"] for found in json.loads(done.out)["resources"]}


# ---- volumes --------------------------------------------------------------------------------------------------------


def test_a_pvc_of_a_lost_namespace_gets_its_volume_back(cluster, run, export):
    lose(cluster, "shop")

    done = run("resources", "restore", export, "-n", "shop", "--yes")

    assert done.code == 0, done.err
    assert "data back: persistentvolumeclaims shop/data (disk)" in done.err
    assert cluster.find(DISK)[0]["spec"]["claimRef"] == {"namespace": "shop", "name": "data"}
    assert cluster.find(CLAIM)[0]["spec"]["volumeName"] == "disk"


def test_released_volume_is_freed_even_if_it_is_selected_too(cluster, run, export):
    lose(cluster, "shop")

    done = run("resources", "restore", export, "--all", "--yes")

    assert done.code == 0, done.err
    assert cluster.find(DISK)[0]["spec"]["claimRef"] == {"namespace": "shop", "name": "data"}


def test_a_pvc_whose_volume_is_gone_gets_a_new_one_and_the_user_is_reported_before(cluster, run, export):
    lose(cluster, "shop", "disk")

    dry = run("resources", "restore", export, "-n", "shop", "--dry-run")
    done = run("resources", "restore", export, "-n", "shop", "--yes")

    assert re.search(r"empty volume: persistentvolumeclaims shop/data \(volume disk", dry.err)
    assert done.code == 0, done.err
    assert cluster.find(CLAIM)[0]["spec"] == {"storageClassName": "fast"}


def test_pending_pvc_is_announced_and_counts_as_a_failure(cluster, run, export):
    lose(cluster, "shop", "disk", "fast")

    done = run("resources", "restore", export, "-n", "shop", "--yes")

    assert done.code == 13
    assert re.search(r"Pending: .*shop/data \(.*storage class fast", done.err)
    assert "FAILED  persistentvolumeclaims shop/data: the PVC is Pending" in done.out


def test_existing_unbound_pvc_counts_as_a_failure(cluster, run, export):
    """Somebody repeats the command, or had applied the files with kubectl."""
    lose(cluster, "disk")
    cluster.find(CLAIM)[0]["status"] = {"phase": "Pending"}

    done = run("resources", "restore", export, "-n", "shop", "--yes")

    assert done.code == 13
    why = "volume disk no longer exists; delete the PVC, and restore it again"
    assert f": persistentvolumeclaims shop/data ({why})" in done.err
    assert re.search(f"FAILED  persistentvolumeclaims shop/data: .*{why}", done.out)


def test_disks_of_another_cluster_are_left_alone(cluster, run, export):
    lose(cluster, "shop")
    elsewhere(cluster)

    done = run("resources", "restore", export, "--all", "--yes")

    assert done.code == 0, done.err
    assert "another cluster:\n  persistentvolumes disk" in done.err
    assert not cluster.find(DISK)[0]
    assert "volumeName" not in cluster.find(CLAIM)[0]["spec"]


def test_a_volume_that_is_named_is_restored_and_nothing_deletes_its_disk(cluster, run, export):
    lose(cluster, "shop")
    elsewhere(cluster)

    done = run("resources", "restore", export, "--kind", "pv,pvc", "--yes")

    assert done.code == 0, done.err
    assert cluster.find(DISK)[0]["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
    assert cluster.find(CLAIM)[0]["spec"]["volumeName"] == "disk"


def test_a_pvc_that_an_operator_makes_is_only_restored_with_its_volume(cluster, run, tmp_path):
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "uid-db", "controller": True}
    cluster.objects["/apis/example.com/v1/databases"] = [item("db", "shop", spec={})]
    cluster.find(CLAIM)[0]["metadata"]["ownerReferences"] = [owner]
    assert run("resources", "export", tmp_path / "export", "--secrets", "plain").code == 0
    lose(cluster, "shop")

    kept = run("resources", "restore", tmp_path / "export", "-n", "shop", "--yes")
    reference = cluster.find(CLAIM)[0]["metadata"]["ownerReferences"][0]
    lose(cluster, "shop", "disk")
    gone = run("resources", "restore", tmp_path / "export", "-n", "shop", "--yes")

    assert (kept.code, gone.code) == (0, 0), kept.err + gone.err
    assert (reference["controller"], reference["uid"] != "uid-db") == (True, True)
    assert "recreates:\n  persistentvolumeclaims shop/data" in gone.err
    assert not cluster.find(CLAIM)[0]
    assert run("resources", "restore", tmp_path / "export", "--kind", "pvc", "--yes").code == 0
    assert cluster.find(CLAIM)[0]


@pytest.mark.parametrize(("volume", "keeps_source"), [("disk", False), ("", True)])
def test_a_pvc_keeps_its_data_source_only_if_it_never_had_a_volume(cluster, run, tmp_path, volume, keeps_source):
    """velero#6106."""
    source = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "long-gone"}
    cluster.find(CLAIM)[0]["spec"] |= {"volumeName": volume, "dataSource": source, "dataSourceRef": source}
    assert run("resources", "export", tmp_path / "export", "--secrets", "plain").code == 0
    lose(cluster, "data", "disk")

    done = run("resources", "restore", tmp_path / "export", "-n", "shop", "--yes")

    assert done.code == 0, done.err
    assert "shop/data (VolumeSnapshot long-gone)" in done.err
    spec = cluster.find(CLAIM)[0]["spec"]
    assert ("dataSource" in spec, "dataSourceRef" in spec) == (keeps_source, keeps_source)


def test_a_user_of_one_namespace_may_not_see_volumes_and_gets_new_ones(cluster, run, export):
    lose(cluster, "shop")
    cluster.objects["/api/v1/persistentvolumes"] = lambda _: said(403, "no permission")

    done = run("resources", "restore", export, "-n", "shop", "--yes")

    assert done.code == 0, done.err
    assert "permission" in done.err


# ---- what would run or be written again -----------------------------------------------------------------------------


def test_a_finished_job_only_runs_again_if_somebody_names_its_kind(cluster, run, export):
    lose(cluster, "first-data")
    path = "/apis/batch/v1/namespaces/shop/jobs/first-data"

    done = run("resources", "restore", export, "--yes", "-o", "json")
    without = cluster.find(path)[0]
    again = run("resources", "restore", export, "--kind", "jobs.batch", "--yes")

    assert done.code == 0, done.err
    assert re.search("finished.*:\n  jobs.batch shop/first-data\n.*--kind jobs.batch\n", done.err)
    assert outcomes(done)["jobs.batch shop/first-data"] == "left out"
    assert (without, again.code) == (None, 0)
    assert cluster.find(path)[0]


def test_an_export_with_nothing_but_finished_jobs_says_how_to_run_them(cluster, run, tmp_path):
    assert run("resources", "export", tmp_path / "jobs", "--kind", "jobs").code == 0
    lose(cluster, "first-data")

    done = run("resources", "restore", tmp_path / "jobs", "--yes")

    assert done.code == 2
    assert re.search("finished.*\nhint: .*--kind", done.err)


@pytest.mark.parametrize("existing", ["skip", "update", "recreate"])
def test_addresses_in_use_are_not_overwritten(cluster, run, export, existing):
    block = cluster.find("/apis/crd.projectcalico.org/v1/ipamblocks/10-0-0-0-26")[0]
    block["spec"]["allocations"] = [0, 1]

    done = run("resources", "restore", export, "--existing", existing, "--yes")

    assert done.code == 0, done.err
    assert cluster.find("/apis/crd.projectcalico.org/v1/ipamblocks/10-0-0-0-26")[0] == block


def test_a_namespace_has_its_labels_also_if_only_some_of_its_objects_are_restored(cluster, run, tmp_path):
    """A label can be what keeps privileged pods out. The next restore would take the namespace for an existing one."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    cluster.find("/api/v1/namespaces/shop")[0]["metadata"]["labels"] = labels
    assert run("resources", "export", tmp_path / "export").code == 0
    lose(cluster, "shop")

    done = run("resources", "restore", tmp_path / "export", "--kind", "deploy", "--rename", "shop=copy", "--yes")

    assert done.code == 0, done.err
    assert cluster.find("/api/v1/namespaces/copy")[0]["metadata"]["labels"] == labels


# ---- existing objects -----------------------------------------------------------------------------------------------


def test_recreate_deletes_nothing_that_takes_data_with_it(cluster, run, tmp_path):
    """A StatefulSet with `whenDeleted: Delete` owns its claims, and an operator deletes what it made."""
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "main", "uid": "uid-main", "controller": True}
    cluster.find(CLAIM)[0]["metadata"]["ownerReferences"] = [owner]
    cluster.objects["/apis/apps/v1/statefulsets"] = [item("main", "shop", spec={"replicas": 1})]
    cluster.objects["/apis/example.com/v1/databases"] = [item("main", "shop", spec={})]
    assert run("resources", "export", tmp_path / "export", "-n", "shop", "--secrets", "plain").code == 0

    done = run("resources", "restore", tmp_path / "export", "--existing", "recreate", "--yes")

    assert done.code == 0, done.err
    assert (
        "PersistentVolumeClaim data belongs to it, and would be deleted with it (see --existing update): state"
        in done.err
    )
    assert "--existing update): databases.example.com" in done.err
    deleted = [
        request.path for request in cluster.changes() if request.method == "DELETE" and "leases" not in request.path
    ]
    assert sorted(path.rpartition("/")[2] for path in deleted) == ["db", "settings"]  # the Secret and the ConfigMap


def test_fields_go_back_to_the_tools_that_own_them(cluster, run, tmp_path):
    """Without that, Helm could neither change nor remove them without a conflict."""
    fields = {"apiVersion": "apps/v1", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:replicas": {}}}}
    helm = {"manager": "helm", "operation": "Apply", **fields}
    metadata = cluster.find(WEB)[0]["metadata"]
    metadata["managedFields"] = [{**helm, "time": "2027-01-15T02:00:00Z"}]
    metadata["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": "{}"}
    assert run("resources", "export", tmp_path / "export", "--secrets", "plain").code == 0
    lose(cluster, "web")

    done = run("resources", "restore", tmp_path / "export", "--yes")

    assert done.code == 0, done.err
    restored = cluster.find(WEB)[0]["metadata"]
    assert restored["managedFields"] == [helm]
    assert restored["annotations"] == metadata["annotations"]


def test_duplicate_ports_and_unusual_characters_are_sent_as_json(cluster, run, tmp_path):
    """An apply refuses the port, and reads the text as YAML, which changes it."""
    ports = [{"containerPort": 8080, "name": "http"}, {"containerPort": 8080, "name": "metrics"}]
    web = described("Deployment", "twice", "apps/v1", spec={"template": {"spec": {"containers": [{"ports": ports}]}}})
    texts = described("ConfigMap", "texts", data={"a": "x\x85y\u2028z\x80"})

    done = run("resources", "restore", write(tmp_path / "manifests", web, texts), "--yes")

    assert done.code == 0, done.err
    assert cluster.find(WEB.replace("web", "twice"))[0]["spec"] == web["spec"]
    assert cluster.find("/api/v1/namespaces/shop/configmaps/texts")[0]["data"] == texts["data"]
    sent = {request.headers["Content-Type"] for request in cluster.changes() if "fieldManager" in request.query}
    assert sent == {"application/json"}


# ---- what the cluster lacks -----------------------------------------------------------------------------------------


def test_an_address_that_the_cluster_does_not_give_is_replaced_and_reported(cluster, run, tmp_path):
    source = write(tmp_path / "manifests", described("Service", "dns", spec={"clusterIP": "10.96.0.10", "ports": []}))
    taken = said(422, "spec.clusterIPs: Invalid value: the network does not match the current range", reason="Invalid")
    cluster.refuses = lambda request: taken if "clusterIP" in request.body.get("spec", {}) else None

    done = run("resources", "restore", source, "--yes")

    assert done.code == 0, done.err
    assert re.search("new cluster IP.*: services shop/dns", done.err)
    assert cluster.find("/api/v1/namespaces/shop/services/dns")[0]["spec"] == {"ports": []}


def test_a_class_without_which_pods_do_not_start_is_reported_and_counted(cluster, run, tmp_path):
    spec = {"template": {"spec": {"priorityClassName": "high"}}}
    web = described("Deployment", "urgent", "apps/v1", spec=spec)
    high = described("PriorityClass", "high", "scheduling.k8s.io/v1", "", value=1)

    alone = run("resources", "restore", write(tmp_path / "alone", web), "--yes", "--rename", "shop=copy")
    both = run("resources", "restore", write(tmp_path / "both", web, high), "--yes")

    assert (alone.code, both.code) == (13, 0), alone.err + both.err
    why = "deployments.apps copy/urgent needs it, but the cluster does not have it"
    assert f"FAILED  priorityclasses.scheduling.k8s.io high: {why}" in alone.out


def test_a_restore_that_has_nothing_to_do_still_says_what_the_export_lacks(cluster, run, tmp_path):
    assert run("resources", "export", tmp_path / "export").code == 0
    lose(cluster, "db")

    done = run("resources", "restore", tmp_path / "export", "--yes")

    assert done.code == 13
    assert "without values: shop/db" in done.err
