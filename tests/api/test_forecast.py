"""What the command says before it changes anything, of workloads on a real control plane."""

import json
import subprocess

import pytest

from lab.api import objects
from lab.api.client import collection
from lab.api.kubelets import NEVER_READY
from orchestrator.commands.forecast.saved_objects import GET_ALL
from orchestrator.engine import journal
from tests.fakes import manifests as m

pytestmark = pytest.mark.api


@pytest.fixture
def create(world):
    """Creates objects that the world does not clear, and removes them with all pods afterwards."""
    paths = []

    def created(*made):
        paths.extend(f"{collection(each)}/{each['metadata']['name']}" for each in made)
        world.client.create(*made)

    yield created
    world.client.delete(f"{path}?propagationPolicy=Background" for path in paths)
    world.clear()
    world.until("the objects to go", lambda: all(world.client.attempt("GET", path)[0] == 404 for path in paths))


@pytest.fixture
def database(world, create):
    """The only pod of `db`, whose data is on the disk of n1."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "storageClassName": ""}
    metadata = {"name": "data", "namespace": "default"}
    create(objects.local_volume("data", "n1", "data"))
    # A claim whose volume the controller has yet to see would wait for 15 s.
    world.until(
        "the volume", lambda: world.client.get("/api/v1/persistentvolumes/data")["status"]["phase"] != "Pending"
    )
    create({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
    world.deploy("db", 1, spec={"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]})


def verdicts(document):
    return {each["name"]: each["verdict"] for each in document["applications"]}


def one_line(text):
    return " ".join(text.split())


@pytest.mark.essential
def test_a_pdb_that_can_never_open_stops_the_drain_before_any_of_six_pods_is_evicted(world, orchestrator, requests):
    world.deploy("web", 4)
    world.deploy("search", 1, budget={"minAvailable": 1})
    world.put("shell", "n1")
    before = world.names("n1")

    refused = orchestrator("drain", "n1", "--force", code=20)

    assert "default/search (blocked): PDB search" in one_line(refused.stderr)
    assert "--accept ApplicationsAtRisk=default/search" in refused.stderr
    assert (world.names("n1"), len(before), world.cordoned("n1"), requests.changing()) == (before, 6, False, [])


def test_a_pod_that_tolerates_every_taint_stays_and_the_drain_finishes(world, orchestrator):
    world.deploy("op", 1, moves=True, spec={"tolerations": [{"operator": "Exists"}]})

    said = orchestrator.json("forecast", "n1")
    orchestrator("drain", "n1", "--timeout", "5m")

    assert verdicts(said) == {"op": "stays"}
    world.until("its new pod", lambda: world.ready("n1", "op") == 1)


def test_only_pod_of_a_webhook_blocks_the_drain_and_really_would_not_come_back(world, service, create, orchestrator):
    world.deploy("hook", 1)
    service("hook")  # without the webhook's port, so the API server connects to nothing
    create(objects.webhook("hook"))

    refused = orchestrator("drain", "n1", code=20)
    cordoned = world.cordoned("n1")
    orchestrator("drain", "n1", "--accept", "ApplicationsAtRisk=default/hook")

    assert "webhook hook.example.com" in one_line(refused.stderr)
    assert not cordoned
    deployment = "/apis/apps/v1/namespaces/default/deployments/hook"
    world.until("the failure", lambda: "failed calling webhook" in json.dumps(world.client.get(deployment)["status"]))
    assert world.pods() == []


def test_unschedulable_pods_block_the_drain_and_saved_files_give_the_same_forecast(
    world, database, plane, orchestrator
):
    spread = objects.deployment("web", 4, spec={"topologySpreadConstraints": m.spread("web")})
    world.client.create(spread, objects.budget("web", {"minAvailable": 3}))
    world.until("web", lambda: world.healthy("web") == 4)
    name = "cluster.json"
    kubectl = [
        plane.kubectl,
        f"--kubeconfig={plane.kubeconfig}",
        f"--cache-dir={orchestrator.home}",
        *GET_ALL.args,
    ]
    (orchestrator.home / name).write_bytes(subprocess.run(kubectl, capture_output=True, check=True).stdout)
    evicting = ("n1", "--move-first", "never")

    refused = orchestrator("drain", *evicting, code=20)
    live = orchestrator.json("forecast", *evicting, code=20)
    saved = orchestrator.json("forecast", *evicting, "--from", str(orchestrator.home / name), code=20)

    assert "topology spread" in one_line(refused.stderr)
    assert "nodeTaintsPolicy: Honor" in one_line(refused.stderr)
    assert "its volume is on n1" in one_line(refused.stderr)
    assert not world.cordoned("n1")
    assert verdicts(live) == {"web": "never", "db": "down meanwhile"}
    # Unlike a real cluster, this one has nothing in kube-system, so the file looks as if it was saved without -A.
    saved["notes"] = [note for note in saved["notes"] if "only from namespace default" not in note]
    assert saved == live


def test_a_job_that_may_not_fail_stops_the_drain(world, create, orchestrator):
    made = objects.deployment("night", 1, node="n1", spec={"restartPolicy": "Never"}, annotations={NEVER_READY: ""})
    spec = {"backoffLimit": 0, "template": made["spec"]["template"]}
    create(made | {"apiVersion": "batch/v1", "kind": "Job", "spec": spec})
    world.until("the pod of the Job", lambda: world.names("n1"))

    refused = orchestrator("drain", "n1", "--force", code=20)

    assert "default/night (data loss)" in one_line(refused.stderr)
    assert "--wait-for-jobs 2h" in refused.stderr
    assert (len(world.names("n1")), world.cordoned("n1")) == (1, False)


def test_data_on_a_nodes_disk_is_lost_when_the_node_is_removed(database, orchestrator):
    [db] = orchestrator.json("forecast", "n1", "--remove", code=20)["applications"]

    assert (db["verdict"], db["flags"]) == ("lost", ["--despite default/db"])
    assert "PVC data" in db["why"]


def test_nodes_are_drained_together_unless_they_hold_all_pods_of_a_workload(world, create, orchestrator):
    world.client.create(objects.deployment("web", 2, spec={"affinity": m.away_from("web")}))
    world.until("web", lambda: world.ready("n1", "web") == world.ready("n2", "web") == 1)
    more = ["empty", "spare-1", "spare-2"]
    create(*map(objects.node, more))
    objects.ensure_nodes(world.client, more)

    flags = ("--max-unavailable", "2", "--move-first", "never", "--yes", "--log-format", "json")
    done = orchestrator("drain", "n1", "n2", "empty", *flags)

    events = [json.loads(line) for line in done.stderr.splitlines() if line.startswith("{")]
    [run] = (path for path in orchestrator.runs.iterdir() if path.is_dir())
    waves = [[lane.node for lane in wave.lanes] for wave in journal.read(run).plan.waves]
    assert waves[-2:] == [["n1", "empty"], ["n2"]]
    assert [e["node"] for e in events if e["event"] == "pod.evicting"] == ["n1", "n2"]
    world.until("the new pods", lambda: world.ready("spare-1", "web") == world.ready("spare-2", "web") == 1)
