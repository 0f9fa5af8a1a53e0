"""The commands that need no hosts, on a real API server with the nodes and objects of a new cluster of k3s.

Source: k3s 1.35, `manifests/`, `pkg/cloudprovider/servicelb.go`, `pkg/nodepassword`; helm-controller's Jobs.
"""

import pytest

from lab.api import objects
from tests.api.command import Command

pytestmark = pytest.mark.api
SYSTEM = "kube-system"
ROLES = {"server-1": ("control-plane", "etcd", "master"), "etcd-1": ("etcd",), "etcd-2": ("etcd",), "n1": (), "n2": ()}
SCRATCH = {"volumes": [{"name": "tmp", "emptyDir": {}}]}


def described(version, kind, name, namespace=SYSTEM, labels=None, **rest):
    metadata = {"name": name, "labels": labels or {}} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **rest}


def report(load, name, *, version="v1.34.3+k3s1", voter=("True", "MemberNotLearner")):
    conditions = [{"type": "EtcdIsVoter", "status": voter[0], "reason": voter[1]}] if "etcd" in ROLES[name] else []
    status = {"status": {"nodeInfo": {"kubeletVersion": version}, "conditions": conditions}}
    load.ask("PATCH", f"/api/v1/nodes/{name}/status", status, content_type="application/strategic-merge-patch+json")


def pods(load, node):
    found = load.get(f"/api/v1/namespaces/{SYSTEM}/pods?fieldSelector=spec.nodeName={node}")["items"]
    return sorted(pod["metadata"]["labels"]["app"] for pod in found)


@pytest.fixture(scope="module", autouse=True)
def k3s(load):
    """All that k3s starts is on n1, and so is the volume of a database."""
    objects.ensure_nodes(load, list(ROLES))
    objects.ensure_account(load, SYSTEM)
    for name, roles in ROLES.items():
        labels = {f"node-role.kubernetes.io/{role}": "true" for role in roles}
        taints = [{"key": "CriticalAddonsOnly", "value": "true", "effect": "NoExecute"}] if roles else []
        spec = {"providerID": f"k3s://{name}", "taints": taints}
        load.patch(f"/api/v1/nodes/{name}", {"metadata": {"labels": labels}, "spec": spec})
        report(load, name)
    metrics = objects.deployment("metrics-server", 1, namespace=SYSTEM, node="n1", spec=SCRATCH)
    balancer = objects.deployment("svclb-traefik-d6875d50", 1, namespace=SYSTEM)["spec"]
    del balancer["replicas"]
    install = objects.deployment("helm-install-traefik", 1, spec={**SCRATCH, "restartPolicy": "OnFailure"}, node="n1")
    of_service = {"svccontroller.k3s.cattle.io/svcname": "traefik"}
    load.create(
        metrics,
        described("apps/v1", "DaemonSet", "svclb-traefik-d6875d50", labels=of_service, spec=balancer),
        described("batch/v1", "Job", "helm-install-traefik", spec={"template": install["spec"]["template"]}),
        described("v1", "Secret", "n1.node-password.k3s", immutable=True, stringData={"hash": "$1:0a1b"}),
        described("v1", "Secret", "k3s-serving", stringData={"tls.key": "key"}),
        described("v1", "ConfigMap", "local-path-config", data={"config.json": "{}"}),
    )
    wanted = ["helm-install-traefik", "metrics-server", "svclb-traefik-d6875d50"]
    load.wait("the pods of k3s", lambda: pods(load, "n1") == wanted)
    sets = f"/apis/apps/v1/namespaces/{SYSTEM}/daemonsets/svclb-traefik-d6875d50"
    load.wait("them to be ready", lambda: load.get(sets)["status"]["numberReady"] == 2)


def test_status_lists_the_etcd_members_and_finds_nothing_wrong(orchestrator: Command):
    said = " ".join(orchestrator("status").stdout.split())

    assert "etcd healthy (3 of 3 members ready" in said
    assert "v1.34.3+k3s1 on 5 nodes" in said
    assert "ATTENTION" not in said


def test_status_reports_a_member_that_k3s_considers_unhealthy(orchestrator, load):
    report(load, "etcd-2", voter=("False", "Unhealthy"))
    etcd = orchestrator.json("status")["etcd"]
    report(load, "etcd-2")

    assert etcd["health"] == "degraded"
    assert [member["node"] for member in etcd["members"] if not member["ready"]] == ["etcd-2"]


def test_doctor_finds_nothing_missing(orchestrator):
    assert "failed" not in orchestrator("doctor").stdout


def test_no_pod_of_k3s_is_unmanaged(orchestrator):
    said = orchestrator("unmanaged").stdout

    assert "svclb" not in said
    assert "helm-install" not in said


def test_the_forecast_counts_members_and_not_control_plane_nodes(orchestrator):
    said = " ".join(orchestrator("forecast", "etcd-1", "etcd-2", "--lost").stdout.split())

    assert "1 of 3 etcd members" in said


@pytest.mark.parametrize(
    ("version", "own"),
    [("v1.34.3+rke2r1", "INSTALL_RKE2_VERSION=VERSION"), ("v1.34.3+k3s1", "INSTALL_K3S_VERSION=VERSION")],
)
def test_the_plan_of_an_upgrade_says_in_three_lines_how_it_is_done(orchestrator, load, version, own):
    for name in ROLES:
        report(load, name, version=version)

    said = orchestrator("upgrade", "plan", code=20).stderr

    before, each, after = said.partition("hint:")[2].splitlines()
    assert ("etcd-snapshot save" in before, own in each, "orchestrator status" in after) == (True, True, True)


def test_an_export_leaves_out_what_ties_k3s_to_its_machines_and_is_restored(orchestrator, load, tmp_path):
    """k3s-io/k3s#3435: with the password of another machine, a node of that name is rejected."""
    export, settings = tmp_path / "export", f"/api/v1/namespaces/{SYSTEM}/configmaps/local-path-config"
    orchestrator("resources", "export", str(export), "--secrets", "plain")
    load.delete([settings])

    orchestrator("resources", "restore", str(export), "--namespace", SYSTEM, "--yes")

    files = " ".join(path.name for path in export.rglob("*"))
    assert [name for name in ("node-password", "k3s-serving", "svclb", "metrics-server") if name in files] == [
        "metrics-server"
    ]
    assert load.get(settings)["data"] == {"config.json": "{}"}


def test_a_drain_asks_about_the_scratch_volume_of_the_metrics_server_only(orchestrator):
    said = orchestrator("drain", "n1", "--ignore-daemonsets", code=20).stderr

    assert ("metrics-server" in said, "helm-install" in said, "--delete-emptydir-data" in said) == (True, False, True)


def test_a_playbook_cordons_and_drains_a_node_and_puts_it_back(orchestrator, load, tmp_path):
    playbook = tmp_path / "node.yaml"
    playbook.write_text(
        "steps:\n- cordon: {nodes: [n1]}\n- drain: {nodes: [n1], ignore-daemonsets: true, delete-emptydir-data: true}\n"
        "- uncordon: {nodes: [n1]}\n- status: {}\n"
    )

    orchestrator("play", str(playbook), "--yes")

    assert pods(load, "n1") == ["svclb-traefik-d6875d50"]
    assert "metrics-server" in pods(load, "n2")


def test_pod_with_a_local_path_volume_is_forecast_to_wait_for_its_node(orchestrator, load):
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]}
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "local-path"}
    volume = common | {
        "capacity": {"storage": "1Gi"},
        "local": {"path": "/var/lib/rancher/k3s/storage/pvc-1_default_data"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
    }
    claim = common | {"volumeName": "pvc-1", "resources": {"requests": {"storage": "1Gi"}}}
    mounts = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
    load.create(described("v1", "PersistentVolume", "pvc-1", namespace="", spec=volume))
    load.wait("the volume", lambda: load.get("/api/v1/persistentvolumes/pvc-1")["status"]["phase"] == "Available")
    load.create(described("v1", "PersistentVolumeClaim", "data", namespace="default", spec=claim))
    bound = "/api/v1/namespaces/default/persistentvolumeclaims/data"
    load.wait("the claim", lambda: load.get(bound)["status"]["phase"] == "Bound")
    load.create(objects.deployment("db", 1, spec=mounts))
    db = "/apis/apps/v1/namespaces/default/deployments/db"
    load.wait("its pod", lambda: load.get(db)["status"].get("readyReplicas"))

    said = " ".join(orchestrator("forecast", "n1", "--reboot", "--delete-emptydir-data").stdout.split())

    assert "default/db" in said
    assert "volume" in said
