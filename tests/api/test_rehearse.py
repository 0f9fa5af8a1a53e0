"""Rehearsals whose copy is a real control plane, with pretended nodes in place of kind's."""

import json
from pathlib import Path

import pytest

from lab.api import objects

pytestmark = pytest.mark.api

CONFIG = "/api/v1/namespaces/kube-system/configmaps"
CONTROL_PLANE = {"node-role.kubernetes.io/control-plane": ""}
COPIES = ("rehearsal-control-plane", "rehearsal-worker", "rehearsal-worker2")
#: Does what a rehearsal asks `kind` and `docker` for, and notes it.
PROGRAM = """#!/bin/sh
echo "$(basename "$0") $1 $2" >> {home}/asked
for word; do case $word in --kubeconfig=*) [ "$1" = delete ] || cp {kubeconfig} "${{word#*=}}" ;; esac; done
cat > /dev/null
"""


@pytest.fixture
def production(tmp_path):
    """A saved cluster with an application of three pods, and a PDB that requires the given number of them."""

    def save(needed):
        spec = {"replicas": 3, "selector": {"matchLabels": {"app": "web"}}}
        spec["template"] = {"metadata": {"labels": {"app": "web"}}, "spec": {}}
        web = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "default", "name": "web"}}
        known = {
            "name": "prod",
            "nodes": [
                {"name": "cp-1", "version": "1.36.3", "labels": CONTROL_PLANE},
                *({"name": name, "version": "1.36.3"} for name in ("w-1", "w-2")),
            ],
            "applications": [{**web, "spec": spec}],
            "budgets": [objects.budget("web", {"minAvailable": needed})],
        }
        (tmp_path / "prod.json").write_text(json.dumps(known))
        return str(tmp_path / "prod.json")

    return save


@pytest.fixture
def copy(world, orchestrator, plane, tmp_path):
    """A cluster that `kind` gives for a copy. Holds what `kind` and `docker` were asked for."""
    for name in ("kind", "docker"):
        (tmp_path / name).write_text(PROGRAM.format(home=tmp_path, kubeconfig=plane.kubeconfig))
        (tmp_path / name).chmod(0o755)
    path = orchestrator.environ["PATH"]
    orchestrator.extra["PATH"] = f"{tmp_path}:{path}"
    objects.ensure_nodes(world.client, COPIES)
    settings = {"ClusterConfiguration": "apiVersion: kubeadm.k8s.io/v1beta4\n"}
    world.client.ask("POST", CONFIG, {"metadata": {"name": "kubeadm-config"}, "data": settings})
    for node in ("n1", "n2"):
        world.client.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}})
    yield lambda: (tmp_path / "asked").read_text().splitlines()
    world.clear()
    world.client.delete([f"{CONFIG}/kubeadm-config", *(f"/api/v1/nodes/{name}" for name in COPIES)])


def playbook(tmp_path, text):
    (tmp_path / "night.yaml").write_text(text)
    return str(tmp_path / "night.yaml")


def test_playbook_runs_on_a_copy_that_is_deleted_afterwards(copy, orchestrator, requests, production, tmp_path):
    steps = playbook(tmp_path, f"steps:\n- name: Tell\n  run: touch {tmp_path}/real\n- drain: w-1\n")
    result = orchestrator.json("rehearse", steps, "--saved", production(2), "--node-image", "node")

    assert result["ok"]
    assert (result["controlPlanes"], result["workers"], result["applications"]) == (1, 2, 1)
    assert [text.partition(":")[0] for text in result["leftOut"]] == ["step `Tell`"]
    assert not (tmp_path / "real").exists()
    assert copy()[0] == copy()[-1] == "kind delete cluster"
    assert not orchestrator.runs.exists()  # `resume last` must not find the rehearsal
    made = [status for verb, path, status in requests() if (verb, path) == ("create", "/api/v1/namespaces")]
    assert made == [409]  # the namespace exists: nothing to try again


def test_pod_that_is_replaced_before_its_eviction_is_not_reported_as_missing(copy, orchestrator, production, tmp_path):
    steps = playbook(tmp_path, "steps:\n- drain: w-1\n")

    result = orchestrator.json("rehearse", steps, "--saved", production(3), "--node-image", "node")

    assert result["ok"]
    assert result["availability"] == []


@pytest.mark.lab_full
def test_pdb_that_never_allows_an_eviction_fails_the_rehearsal(copy, orchestrator, production, tmp_path):
    steps = playbook(tmp_path, "steps:\n- drain: {nodes: w-1, timeout: 2s, move-first: never}\n")
    done = orchestrator("rehearse", steps, "--saved", production(3), "--node-image", "node", code=20)

    assert "FAILED" in done.stdout
    assert "default/web" in done.stderr
    assert copy()[-1] == "kind delete cluster"


@pytest.mark.parametrize("number", ["INT", "TERM"])
def test_signal_stops_the_rehearsal_and_a_second_one_does_not_stop_the_cleanup(
    orchestrator, production, tmp_path, number
):
    began = f"[ $1 = delete ] && [ ! -e {tmp_path}/began ] && touch {tmp_path}/began && exit 0"
    for name, code in (("kind", f"{began}; kill -{number} $PPID; exit 1"), ("docker", "exit 0")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{code}\n")
        (tmp_path / name).chmod(0o755)
    orchestrator.extra["PATH"] = f"{tmp_path}:{orchestrator.environ['PATH']}"
    done = orchestrator("rehearse", "upgrade", "--saved", production(2), "--node-image", "node", code=130)

    assert "warning:" in done.stderr
    assert "kind delete cluster --name rehearsal" in done.stderr


def test_a_cluster_that_kubeadm_cannot_upgrade_is_refused(orchestrator, production, tmp_path):
    (tmp_path / "k3s.json").write_text(Path(production(2)).read_text().replace("1.36.3", "1.36.3+k3s1"))
    done = orchestrator("rehearse", "upgrade", "--saved", str(tmp_path / "k3s.json"), code=20)
    assert "1.36.3+k3s1" in done.stderr


def test_upgrade_of_minikube_is_refused_before_a_copy_is_made(orchestrator, production, tmp_path):
    saved = json.loads(Path(production(2)).read_text())
    saved["nodes"][0]["labels"]["minikube.k8s.io/name"] = "minikube"
    (tmp_path / "minikube.json").write_text(json.dumps(saved))

    done = orchestrator("rehearse", "upgrade", "--saved", str(tmp_path / "minikube.json"), code=20)

    assert "minikube start" in done.stderr
    assert not (tmp_path / "asked").exists()


def test_a_cluster_is_saved_without_secrets(world, orchestrator, tmp_path):
    world.client.create(objects.deployment("web", 1, node="n1", spec={"containers": [
        {"name": "web", "image": "hunter2", "env": [{"name": "PASSWORD", "value": "hunter2"}]}
    ]}))  # fmt: skip
    orchestrator("rehearse", "--save", str(tmp_path / "prod.json"))

    text = (tmp_path / "prod.json").read_text()
    assert "hunter2" not in text
    assert {node["name"] for node in json.loads(text)["nodes"]} >= {"n1", "n2"}
    assert "web" in {app["metadata"]["name"] for app in json.loads(text)["applications"]}


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ([], "rehearse upgrade"),
        (["upgrade", "--saved", "missing.json"], "missing.json"),
        (["upgrade", "--report", "report.pdf"], "report.pdf"),
        (["upgrade", "--", "--max-unavailabel=2"], "--max-unavailabel"),
        (["upgrade", "--", "--kubeconfig=prod"], "--kubeconfig"),
        (["maintenance", "--to", "1.37", "-e", "version=1.37"], "--to"),
    ],
)
def test_usage_error_is_reported_before_the_copy_is_created(orchestrator, words, told):
    done = orchestrator("rehearse", *words, code=2)

    assert told in done.stderr
    assert "hint:" in done.stderr
