"""What people lose when they restore objects, on a real control plane: volumes, addresses, fields, passwords."""

import itertools
import json
import subprocess

import pytest

from lab.api import objects

pytestmark = pytest.mark.api

NUMBERS = itertools.count(1)


def kubectl(plane, *words, document=None):
    done = subprocess.run(
        [plane.kubectl, f"--kubeconfig={plane.kubeconfig}", *words],
        input=json.dumps(document) if document else None, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout


def volume(name, storage_class):
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Mi"}, "hostPath": {"path": f"/tmp/{name}"}}
    spec |= {"storageClassName": storage_class, "persistentVolumeReclaimPolicy": "Retain"}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}


class Shop:
    """A namespace that is exported, lost and restored. Its volumes have a class of the same name."""

    def __init__(self, name, load, orchestrator, directory):
        self.name, self.load, self._run = name, load, orchestrator
        self._export = str(directory / "export")
        load.create(objects.namespace(name))
        objects.ensure_account(load, name)

    def create(self, kind, name, version="v1", **fields):
        place = {"name": name, "namespace": self.name, **fields.pop("metadata", {})}
        return self.load.create({"apiVersion": version, "kind": kind, "metadata": place, **fields})[0]

    def read(self, path, version="api/v1"):
        return self.load.get(f"/{version}/namespaces/{self.name}/{path}")

    def claim(self, name="data", **metadata):
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        spec |= {"storageClassName": self.name}
        self.create("PersistentVolumeClaim", name, spec=spec, metadata=metadata)
        self.load.wait(f"{name} to be bound", lambda: self.bound(name))

    def bound(self, name="data"):
        claim = self.read(f"persistentvolumeclaims/{name}")
        return claim["status"]["phase"] == "Bound" and claim["spec"]["volumeName"]

    def export(self):
        self._run("resources", "export", self._export, "-n", self.name, "--secrets", "plain")

    def delete(self, version, path):
        path = f"/{version}/namespaces/{self.name}/{path}"
        self.load.delete([path])
        self.load.wait(f"{path} to go", lambda: self.load.attempt("GET", path)[0] == 404)

    def lose(self):
        path = f"/api/v1/namespaces/{self.name}"
        self.load.delete([path])
        self.load.wait("the namespace to go", lambda: self.load.attempt("GET", path)[0] == 404)

    def restore(self, *words, code=0):
        return self._run("resources", "restore", self._export, "-n", self.name, "--yes", *words, code=code)


@pytest.fixture
def shop(load, orchestrator, tmp_path):
    made = Shop(f"shop-{next(NUMBERS)}", load, orchestrator, tmp_path)
    yield made
    load.delete([f"/api/v1/namespaces/{made.name}"])


@pytest.fixture
def disks(shop, load):
    """Volumes that go with the test."""
    made = []

    def create(*names):
        made.extend(f"/api/v1/persistentvolumes/{name}" for name in names)
        load.create(*(volume(name, shop.name) for name in names))

    yield create
    load.delete(made)


@pytest.mark.lab_full
def test_a_pvc_gets_back_the_volume_that_was_retained(shop, disks):
    """velero#5141: volume already bound to a different claim after a restore."""
    disks("retained")
    shop.claim()
    shop.export()
    shop.lose()

    shop.restore()

    assert shop.bound() == "retained"


@pytest.mark.lab_full
def test_a_pvc_whose_volume_is_gone_gets_another_one(shop, disks, load):
    """velero#1418: PVC with reclaim policy Retain got Lost status."""
    disks("first", "second")
    shop.claim()
    gone, other = shop.bound(), {"first": "second", "second": "first"}[shop.bound()]
    shop.export()
    shop.lose()
    load.delete([f"/api/v1/persistentvolumes/{gone}"])

    done = shop.restore()

    assert f"volume {gone} no longer exists" in done.stderr
    load.wait("another volume", lambda: shop.bound() == other)


@pytest.mark.lab_full
def test_a_pvc_without_a_volume_is_not_a_success(shop, disks, load):
    disks("only")
    shop.claim()
    shop.export()
    shop.lose()
    load.delete(["/api/v1/persistentvolumes/only"])

    done, again = shop.restore(code=13), shop.restore(code=13)

    assert f"no storage class {shop.name}" in again.stdout
    assert f"no storage class {shop.name}" in done.stdout


@pytest.mark.lab_full
def test_a_pvc_that_kubectl_restored_is_reported_and_can_be_restored(plane, shop, disks):
    """`kubectl apply` of an export leaves the claim Pending: it names a volume that still belongs to the old one."""
    disks("applied")
    shop.claim()
    claim = shop.read("persistentvolumeclaims/data")
    shop.export()
    shop.lose()
    shop.load.create(objects.namespace(shop.name))
    shop.create("PersistentVolumeClaim", "data", spec=claim["spec"])

    done = shop.restore(code=13)
    shop.load.delete([f"/api/v1/namespaces/{shop.name}/persistentvolumeclaims/data"])
    shop.restore()

    assert "deleted PVC" in done.stdout
    assert shop.bound() == "applied"


def test_the_pvcs_of_a_stateful_set_survive_recreate(shop, disks):
    """velero#7862: the garbage collector deletes claims with an owner."""
    disks("orders")
    labels = {"matchLabels": {"app": "db"}}
    claim = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Mi"}},
        "storageClassName": shop.name,
    }
    spec = {
        "serviceName": "db", "selector": labels, "replicas": 1,
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db"}]}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }  # fmt: skip
    shop.create("StatefulSet", "db", "apps/v1", spec=spec)
    path = "persistentvolumeclaims"
    shop.load.wait("the owner", lambda: [c for c in shop.read(path)["items"] if c["metadata"].get("ownerReferences")])
    before = shop.read(f"{path}/data-db-0")["metadata"]["uid"]
    shop.export()

    done = shop.restore("--existing", "recreate")

    assert "PersistentVolumeClaim data-db-0 belongs to it, and would be deleted with it" in done.stderr
    assert shop.read(f"{path}/data-db-0")["metadata"]["uid"] == before


@pytest.mark.lab_full
def test_service_keeps_a_manually_chosen_address(shop):
    """velero#2810: no pod resolves a name after kube-dns was restored."""
    ports = [{"port": 53}]
    address = shop.create("Service", "any", spec={"ports": ports})["spec"]["clusterIP"].rpartition(".")[0] + ".77"
    shop.create("Service", "dns", spec={"ports": ports, "clusterIP": address})
    shop.export()
    shop.lose()

    shop.restore()

    assert shop.read("services/dns")["spec"]["clusterIP"] == address


def test_a_finished_job_does_not_run_again(shop):
    """velero#5542 and #8800."""
    pod = {"restartPolicy": "Never", "containers": [{"name": "once", "image": "once"}]}
    shop.create("Job", "first-data", "batch/v1", spec={"template": {"spec": pod}})

    def ended():
        return any(
            c["type"] == "Complete"
            for c in shop.read("jobs/first-data", "apis/batch/v1")["status"].get("conditions", ())
        )

    shop.load.wait("the job", ended)
    shop.export()
    shop.lose()

    done = shop.restore()

    assert "--kind jobs.batch" in done.stderr
    assert shop.read("jobs", "apis/batch/v1")["items"] == []


def web(shop, **container):
    """A Deployment that a tool describes."""
    labels = {"app": "web"}
    container = {"name": "web", "image": "web:1", **container}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "namespace": shop.name},
        "spec": spec,
    }


@pytest.mark.parametrize("way", [("--server-side", "--field-manager=helm"), ()], ids=["server", "client"])
@pytest.mark.parametrize("existing", [pytest.param("skip", marks=pytest.mark.lab_full), "update"])
def test_field_manager_can_still_change_and_remove_its_fields(plane, shop, way, existing):
    """Helm 4, Flux and `kubectl apply`: a variable that was taken out of Git has to go."""
    debug = web(shop, env=[{"name": "DEBUG", "value": "1"}])
    kubectl(plane, "apply", *way, "-f", "-", document=debug)
    shop.export()
    if existing == "skip":
        shop.delete("apis/apps/v1", "deployments/web")
    else:
        kubectl(plane, "apply", *way, "-f", "-", document=web(shop))
    shop.restore("--existing", existing)
    assert shop.read("deployments/web", "apis/apps/v1")["spec"]["template"]["spec"]["containers"][0]["env"]

    kubectl(plane, "apply", *way, "-f", "-", document=web(shop, image="web:2"))

    container = shop.read("deployments/web", "apis/apps/v1")["spec"]["template"]["spec"]["containers"][0]
    assert (container["image"], "env" in container) == ("web:2", False)


@pytest.mark.parametrize("existing", ["skip", "update"])
def test_objects_that_an_apply_would_reject_or_change_are_restored(shop, existing):
    ports = [{"containerPort": 8080, "name": "http"}, {"containerPort": 8080, "name": "metrics"}]
    shop.load.create(web(shop, ports=ports))
    texts = {"folded": "x\x85\x85y\u2028z", "latin": "it\xe2\x80\x99s"}
    shop.create("ConfigMap", "texts", data=texts)
    shop.export()
    if existing == "skip":
        shop.delete("apis/apps/v1", "deployments/web")
        shop.delete("api/v1", "configmaps/texts")
    else:
        shop.load.patch(f"/api/v1/namespaces/{shop.name}/configmaps/texts", {"data": {"latin": "changed"}})

    shop.restore("--existing", existing)

    container = shop.read("deployments/web", "apis/apps/v1")["spec"]["template"]["spec"]["containers"][0]
    assert [port["name"] for port in container["ports"]] == ["http", "metrics"]
    assert shop.read("configmaps/texts")["data"] == texts


@pytest.mark.lab_full
def test_password_generated_by_an_operator_is_restored_with_its_owner(shop):
    """A new one would not open the old database."""
    operator = shop.create("ConfigMap", "operator", data={})
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "operator", "uid": operator["metadata"]["uid"]}
    metadata = {"ownerReferences": [{**owner, "controller": True}]}
    shop.create("Secret", "default-user", data={"password": "c2VjcmV0"}, metadata=metadata)
    shop.export()
    shop.lose()

    shop.restore()

    secret = shop.read("secrets/default-user")
    assert secret["data"] == {"password": "c2VjcmV0"}
    [reference] = secret["metadata"]["ownerReferences"]
    assert reference == {**owner, "controller": True, "uid": shop.read("configmaps/operator")["metadata"]["uid"]}


@pytest.mark.lab_full
def test_objects_come_back_although_they_exceed_their_quotas(shop):
    """velero#2211: a quota that was added later is below what the namespace has."""
    for name in "abc":
        shop.create("Service", name, spec={"ports": [{"port": 80}]})
    shop.load.create(web(shop))
    shop.create("ResourceQuota", "services", spec={"hard": {"services": "2"}})
    shop.create("ResourceQuota", "workloads", spec={"hard": {"count/deployments.apps": "0"}})
    shop.export()
    shop.lose()

    shop.restore()

    assert [len(shop.read(kind)["items"]) for kind in ("services", "resourcequotas")] == [3, 2]
    assert shop.read("deployments/web", "apis/apps/v1")


def test_a_pod_whose_selectors_the_api_server_has_extended_is_restored(shop):
    term = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "web"}}, "matchLabelKeys": ["tenant"]}
    spec = {
        "containers": [{"name": "web", "image": "web:1"}],
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}},
        "topologySpreadConstraints": [{**term, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}],
    }
    before = shop.create("Pod", "bare", spec=spec, metadata={"labels": {"app": "web", "tenant": "a"}})["spec"]
    shop.export()
    shop.delete("api/v1", "pods/bare")

    shop.restore()

    after = shop.read("pods/bare")["spec"]
    for field in ("affinity", "topologySpreadConstraints"):
        assert after[field] == before[field]


def test_the_default_service_account_of_an_existing_namespace_gets_its_pull_secrets_back(shop):
    path = f"/api/v1/namespaces/{shop.name}/serviceaccounts/default"
    shop.load.patch(path, {"imagePullSecrets": [{"name": "registry"}]})
    shop.export()
    shop.load.delete([path])
    objects.ensure_account(shop.load, shop.name)

    shop.restore()

    assert shop.read("serviceaccounts/default")["imagePullSecrets"] == [{"name": "registry"}]
