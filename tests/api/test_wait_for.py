"""Health checks, and what else maintenance reads, on a real API server. kubectl decides what `--for` means."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab import programs
from orchestrator.cluster.connection import Connection, ConnectionSettings
from orchestrator.engine.events import NullSink
from orchestrator.kube.model import LoadBalancer
from tests.api.command import Command
from tests.conftest import API_VERSION
from tests.fakes.manifests import custom_resource
from tests.fakes.wait_cases import CASES, OBJECT

pytestmark = pytest.mark.api


@pytest.fixture(scope="module")
def kubectl(plane):
    def run(*words, given=None):
        argv = [programs.kubectl(API_VERSION), f"--kubeconfig={plane.kubeconfig}", *words]
        return subprocess.run(argv, input=given and json.dumps(given), capture_output=True, text=True, check=False)

    return run


@pytest.fixture(scope="module")
def apply(kubectl):
    def create(*manifests):
        done = kubectl("apply", "-f", "-", given={"apiVersion": "v1", "kind": "List", "items": manifests})
        assert done.returncode == 0, done.stderr

    return create


@pytest.fixture(scope="module", autouse=True)
def database(kubectl, apply):
    apply(custom_resource("example.com", "Database"))
    kubectl("wait", "--for=condition=Established", "crd/databases.example.com")
    manifest = {"apiVersion": "example.com/v1", "kind": "Database", **OBJECT}
    manifest["metadata"] = {key: value for key, value in OBJECT["metadata"].items() if key != "generation"}
    apply(manifest)
    apply({**manifest, "spec": {"makes": "generation 2"}})


@pytest.fixture
def reader(plane):
    return Connection(ConnectionSettings(kubeconfig=str(plane.kubeconfig)), NullSink()).read_client


def checks(command, *listed, code):
    """Return the results of `status --check` by name."""
    path = command.home / "settings.yaml"
    path.write_text(json.dumps({"health-checks": listed}))
    found = command.json("status", "--check", "--config", str(path), code=code)["healthChecks"]
    return {each["name"]: None if each["error"] else each["passed"] for each in found}


def test_kubectl_and_status_agree_on_every_case(kubectl, orchestrator):
    def outcome(text):
        done = kubectl("wait", "database/db", f"--for={text}", "--timeout=0")
        return not done.returncode or (False if "condition not met" in done.stderr else None)

    with ThreadPoolExecutor(4) as pool:
        theirs = list(pool.map(outcome, CASES))
    listed = [{"name": f"c{n}", "objects": "database/db", "for": text} for n, text in enumerate(CASES)]
    ours = checks(orchestrator, *listed, code=20)

    assert dict(zip(CASES, theirs, strict=True)) == CASES
    assert dict(zip(CASES, ours.values(), strict=True)) == CASES


def test_objects_are_selected_by_name_namespace_and_label(orchestrator):
    selections = {
        "all": {"objects": "databases.example.com"},
        "label": {"objects": "Database", "namespace": "default", "selector": "app.kubernetes.io/part-of=shop"},
        "other label": {"objects": "databases", "selector": "a=b"},
        "other name": {"objects": "database/other"},
        "other namespace": {"objects": "databases", "namespace": "kube-system"},
        "unknown type": {"objects": "tables"},
        "optional": {"objects": "tables.example.com", "optional": True},
    }

    found = checks(orchestrator, *({"name": n, "for": "condition=Ready", **s} for n, s in selections.items()), code=20)

    assert found == dict.fromkeys(list(selections)[:-1]) | {"all": True, "label": True}


def test_schema_tells_typos_from_fields_that_are_not_set(orchestrator):
    cases = {
        ("services", "jsonpath={.spec.clusterIp}"): None,
        ("services", "jsonpath={.spec.type}=Clusterip"): None,
        ("services", "jsonpath={.spec.ports[?(@.prot==1)].name}"): None,
        ("services", "jsonpath={.spec.externalName}"): False,
        ("services", "jsonpath={.spec.ports[0].targetPort}=web"): False,
        ("services", "jsonpath={.metadata.labels.any}"): False,
        ("clusterroles", "condition=Ready"): None,
        ("databases", "jsonpath={.status.any.field}"): False,
        ("databases", "jsonpath={.metadata.lables.a}"): None,
    }
    listed = [{"name": f"c{n}", "objects": kind, "for": text} for n, (kind, text) in enumerate(cases)]

    found = checks(orchestrator, *listed, code=20)

    assert dict(zip(cases, found.values(), strict=True)) == cases


def test_command_runs_next_to_its_file_and_kubectl_uses_the_context_of_the_run(plane, kubectl, tmp_path):
    config = json.loads(kubectl("config", "view", "--raw", "--flatten", "-o", "json").stdout)
    context = config["current-context"]
    (tmp_path / "kubeconfig").write_text(json.dumps({**config, "current-context": "another"}))
    script = f"test -f settings.yaml; {programs.kubectl(API_VERSION)} get database/db"
    (tmp_path / "settings.yaml").write_text(json.dumps({"health-checks": [{"name": "own", "command": script}]}))

    command = Command(tmp_path / "kubeconfig", tmp_path)
    status = command.json("status", "--context", context, "--config", str(tmp_path / "settings.yaml"))

    assert status["healthChecks"] == [{"name": "own", "passed": True, "problems": [], "error": ""}]


def test_playbook_passes_its_checks_to_its_steps(orchestrator):
    playbook = {
        "vars": {"wanted": "3"},
        "health-checks": [{"name": "db", "objects": "database/db", "for": "jsonpath={.status.ready}=${wanted}"}],
        "steps": [{"status": {"check": True}}],
    }
    path = orchestrator.home / "playbook.yaml"
    path.write_text(json.dumps(playbook))

    assert "db passes" in orchestrator("play", str(path), "--yes").stderr
    assert "is 3, not 4" in orchestrator("play", str(path), "--yes", "-e", "wanted=4", code=11).stderr


def test_load_balancers_are_read_with_the_nodes_of_their_ready_endpoints(apply, reader):
    def service(name, **spec):
        return {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name},
            "spec": {"ports": [{"port": 80}], **spec},
        }

    endpoints = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "local", "labels": {"kubernetes.io/service-name": "local"}},
        "addressType": "IPv4",
        "endpoints": [
            {"addresses": ["198.19.0.1"], "nodeName": "a"},
            {"addresses": ["198.19.0.2"], "nodeName": "b", "conditions": {"ready": False}},
        ],
    }
    local = service("local", type="LoadBalancer", externalTrafficPolicy="Local")
    announced = service("announced", type="LoadBalancer")
    announced["metadata"]["annotations"] = {"kube-vip.io/vipHost": "a"}
    apply(announced, service("by-class", type="LoadBalancer", loadBalancerClass="kube-vip.io/kube-vip-class"))
    apply(service("any", type="LoadBalancer"), local, service("inside"), endpoints)

    assert reader.load_balancers() == (
        LoadBalancer("default/any"),
        LoadBalancer("default/local", local=True, endpoint_nodes=frozenset({"a"})),
    )


def test_active_deschedulers_are_found_by_their_image(apply, reader):
    def template(image):
        spec = {"containers": [{"name": "main", "image": image}]}
        return {"metadata": {"labels": {"app": "a"}}, "spec": spec}

    def cron_job(name, **spec):
        pod = template("example/descheduler:v0.34.0")
        pod["spec"]["restartPolicy"] = "Never"
        spec |= {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": pod}}}
        return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}

    def deployment(name, image, replicas):
        spec = {
            "replicas": replicas,
            "paused": True,
            "selector": {"matchLabels": {"app": "a"}},
            "template": template(image),
        }
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}

    apply(cron_job("nightly"), cron_job("suspended", suspend=True), deployment("web", "web", 1))
    apply(deployment("always", "descheduler", 1), deployment("stopped", "descheduler", 0))

    assert reader.deschedulers() == ("default/always", "default/nightly")
