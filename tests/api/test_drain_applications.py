"""What drains do to workloads on a real control plane: without PDBs, with broken ones, and under policies."""

import http.server
import itertools
import json
import subprocess
import threading
from base64 import b64encode

import pytest

from lab.api import objects
from lab.api.kubelets import NEVER_READY
from tests.fakes.certificates import Certificates

pytestmark = pytest.mark.api

HOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"


class Denials(http.server.ThreadingHTTPServer):
    """A webhook that denies evictions of pods whose names begin with `vm`."""

    def __init__(self, certificates, code, message):
        super().__init__(("127.0.0.1", 0), Denial)
        self.socket = certificates.context().wrap_socket(self.socket, server_side=True)
        self.status = {"code": code, "message": message}


class Denial(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["request"]
        answer = {"uid": asked["uid"], "allowed": not asked["name"].startswith("vm"), "status": self.server.status}
        body = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": answer}
        sent = json.dumps(body).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(sent)))
        self.end_headers()
        self.wfile.write(sent)

    def log_message(self, *what):
        """Keep quiet."""


@pytest.fixture
def denials(world, tmp_path):
    """Gives what has evictions of pods called `vm…` denied with a status and a text."""
    servers = []

    def deny(code, message):
        certificates = Certificates(tmp_path)
        server = Denials(certificates, code, message)
        servers.append(server)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods/eviction"]}
        client = {
            "url": f"https://127.0.0.1:{server.server_port}/",
            "caBundle": b64encode(certificates.ca_file.read_bytes()).decode(),
        }
        hook = {
            "name": "say.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": "Fail",
            "clientConfig": client,
            "rules": [rule],
        }
        kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
        world.client.ask("POST", HOOKS, {**kind, "metadata": {"name": "say"}, "webhooks": [hook]})
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "vm-probe"}}
        path = "/api/v1/namespaces/default/pods/vm-probe/eviction?dryRun=All"
        world.until("the webhook to count", lambda: world.client.attempt("POST", path, eviction)[0] == code)

    yield deny
    world.client.delete([f"{HOOKS}/say"])
    for server in servers:
        server.shutdown()
        server.server_close()


JOBS = "/apis/batch/v1/namespaces/default/jobs"
NUMBERS = itertools.count(1)
REPLICA_SETS = "/apis/apps/v1/namespaces/default/replicasets"


@pytest.fixture
def dns(world):
    """Two ready pods on n1 without a PDB, whose replacements do not become ready by themselves. Gives their name.

    It is a new one each time: a ReplicaSet whose predecessor of that name was deleted while it made pods can stand
    still for 5 minutes. Source: kube-controller-manager, `controller_utils.go`, ExpectationsTimeout.
    """
    name = f"dns-{next(NUMBERS)}"
    made = {**objects.deployment(name, 2, node="n1"), "kind": "ReplicaSet"}
    world.client.create(made)
    world.until(f"{name} on n1", lambda: world.ready("n1", name) == 2)
    broken = {"spec": {"template": {"metadata": {"annotations": {NEVER_READY: "yes"}}}}}
    world.client.patch(f"{REPLICA_SETS}/{name}", broken)
    return name


@pytest.mark.essential
def test_a_workload_without_a_pdb_keeps_a_ready_pod_until_another_is_ready(world, dns, orchestrator):
    run = orchestrator.start("drain", "n1")
    world.until("it to wait", lambda: f"new {dns} pod" in orchestrator.stderr)

    assert world.ready("n1", dns) == 1
    for pod in world.names("n2"):
        cure = {"metadata": {"annotations": {NEVER_READY: None}}}
        world.client.patch(f"/api/v1/namespaces/default/pods/{pod}", cure)

    assert run.wait(300) == 0
    assert world.pods("n1") == []
    assert world.ready("n2", dns) == 1


def test_kubectl_causes_downtime_for_a_workload_without_a_pdb(world, dns, plane):
    argv = [plane.kubectl, f"--kubeconfig={plane.kubeconfig}", "drain", "n1"]
    subprocess.run(argv, check=True, capture_output=True)

    assert world.ready("n1", dns) + world.ready("n2", dns) == 0


def test_replacements_that_never_become_ready_are_not_waited_for_forever(world, dns, orchestrator):
    said = orchestrator("drain", "n1", "--replacement-timeout", "2s")

    assert world.pods("n1") == []
    assert f"ReplicaSet default/{dns}: not Ready: {dns}-" in said.stderr


def test_a_drain_of_fifty_pods_makes_about_eighty_requests(world, orchestrator, requests):
    world.deploy("web", 50)

    orchestrator("drain", "n1")

    assert world.pods("n1") == []
    # The number of watches and lock renewals depends on how long the drain takes.
    assert len([path for verb, path, _ in requests() if verb != "watch" and "/leases" not in path]) <= 85


@pytest.fixture
def nightly(world):
    """A Job whose pods have the label `app: web`."""
    template = objects.deployment("web", 1, node="n2")["spec"]["template"]
    template["spec"]["restartPolicy"] = "Never"
    world.client.ask("POST", JOBS, {"metadata": {"name": "nightly"}, "spec": {"template": template}})
    yield
    world.client.delete([f"{JOBS}/nightly"])


@pytest.mark.lab_full
def test_a_pdb_that_covers_a_job_is_reported_before_anything_changes(world, nightly, orchestrator):
    world.deploy("web", 2)
    world.client.create(objects.budget("web", {"maxUnavailable": 1}))
    world.until("the PDB to fail", lambda: "SyncFailed" in str(world.budget("web")["status"]))

    said = orchestrator("drain", "n1", code=20)
    status = orchestrator("status")

    assert "jobs.batch does not" in said.stderr
    assert "selector" in said.stderr
    assert "disable-eviction" not in said.stderr
    assert not world.cordoned("n1")
    assert "can never allow an eviction" in " ".join(status.stdout.split())


@pytest.mark.lab_full
def test_operator_that_delays_an_eviction_is_reported_and_blocks_no_other_pod(world, orchestrator, denials):
    world.deploy("web", 10)
    world.deploy("vm", 1)
    denials(429, "vm-a has an eviction strategy but cannot be migrated")

    said = orchestrator("drain", "n1", "--timeout", "6s", code=30)

    assert [pod["metadata"]["labels"]["app"] for pod in world.pods("n1")] == ["vm"]
    assert 'webhook "say.example.com" denied the request: vm-a has an eviction strategy' in said.stderr
    assert "throttling" not in said.stderr


def test_a_policy_that_blocks_evictions_is_reported_with_its_message(world, orchestrator, denials):
    world.deploy("vm", 1)
    denials(403, "frozen until Monday, ask platform")

    said = orchestrator("drain", "n1", code=20)

    assert "frozen until Monday, ask platform" in said.stderr
    assert "say.example.com" in said.stderr.partition("hint:")[2]
    assert "permission" not in said.stderr


@pytest.mark.usefixtures("despite_never")
def test_last_schedulable_node_is_reported_up_front(world, orchestrator):
    world.deploy("web", 2)
    orchestrator("cordon", "n2", "--owner", "ann@ops", "--reason", "disk")

    said = orchestrator("drain", "n1", "--dry-run", code=3)

    assert "2 pods: n2: cordoned by ann@ops (disk)" in said.stderr


@pytest.mark.usefixtures("despite_never")
@pytest.mark.lab_full
def test_pdb_over_pods_without_a_controller_is_reported_with_a_remedy(world, orchestrator):
    world.put("alone", "n1", metadata={"labels": {"app": "alone"}})
    world.client.create(objects.budget("alone", {"maxUnavailable": 1}))
    world.until("the PDB to count", lambda: world.budget("alone")["status"].get("currentHealthy") == 1)

    said = orchestrator("drain", "n1", "--force", "--timeout", "2s", code=30)

    assert "no controller" in said.stderr
    assert "`minAvailable`" in said.stderr
