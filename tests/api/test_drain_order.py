"""What goes when on a real control plane: Jobs, the order of pods, and pods that come back."""

import json
import signal

import pytest

from lab.api import objects
from lab.api.kubelets import GOES_AFTER, NEVER_READY

pytestmark = pytest.mark.api

JOBS = "/apis/batch/v1/namespaces/default/jobs"
PODS = "/api/v1/namespaces/default/pods"


@pytest.fixture
def job(world):
    """The name of the running pod of the Job `night` on n1. The Job may not fail, and has scratch space."""
    spec = {"restartPolicy": "Never", "volumes": [{"name": "scratch", "emptyDir": {}}]}
    made = objects.deployment("night", 1, node="n1", spec=spec, annotations={NEVER_READY: ""})
    made |= {"apiVersion": "batch/v1", "kind": "Job", "spec": {"backoffLimit": 0, "template": made["spec"]["template"]}}
    world.client.ask("POST", JOBS, made)
    world.until("the pod of the Job", lambda: world.names("n1"))
    (name,) = world.names("n1")
    world.client.patch(f"{PODS}/{name}/status", {"status": {"phase": "Running"}})  # the kubelets would end it at once
    yield name
    world.client.ask("DELETE", f"{JOBS}?propagationPolicy=Background")


def test_a_job_that_may_not_fail_completes_though_its_drain_runs_out_of_time_and_is_killed(world, job, orchestrator):
    world.deploy("web", 1)
    before = world.names("n1")
    late = orchestrator("drain", "n1", "--wait-for-jobs", "1s", code=30)
    killed = orchestrator.start("drain", "n1", "--wait-for-jobs", "2h")
    world.until("the wait", lambda: "1 Job to finish: default/night" in orchestrator.stderr)
    killed.send_signal(signal.SIGKILL)
    killed.wait()
    assert world.names("n1") == before

    resumed = orchestrator.start("resume", "last")
    world.until("the wait", lambda: "1 Job to finish: default/night" in orchestrator.stderr)
    world.client.patch(f"{PODS}/{job}/status", {"status": {"phase": "Succeeded"}})

    assert resumed.wait(300) == 0, orchestrator.stderr
    assert "\n  default/night (" in late.stderr
    assert world.names("n1") == set()
    world.until("the Job to succeed", lambda: world.client.get(f"{JOBS}/night")["status"].get("succeeded") == 1)


def test_without_eviction_requests_a_database_is_evicted_after_its_clients(world, orchestrator):
    world.deploy("db", 1)
    world.deploy("web", 1, annotations={GOES_AFTER: "1s"})

    done = orchestrator(
        "drain", "n1", "--evict-last", "app in (db,queue)", "--eviction-requests", "auto", "--log-format", "json"
    )

    events = [json.loads(line) for line in done.stderr.splitlines()]
    order = [(e["event"], e["pod"].partition("-")[0]) for e in events if e["event"].startswith("pod.")]
    assert order == [(event, f"default/{app}") for app in ("web", "db") for event in ("pod.evicting", "pod.gone")]


def test_a_pod_whose_template_sets_node_name_is_evicted_once_and_others_move(world, orchestrator, requests):
    world.deploy("agent", 1, moves=True, spec={"nodeName": "n1"})
    (old,) = world.names("n1")
    world.deploy("web", 1, moves=True)

    done = orchestrator("drain", "n1", "--timeout", "5m", "--log-format", "json")

    world.until("the next pod", lambda: world.names("n1"))
    (new,) = world.names("n1")
    assert new != old
    assert f"nodeName: default/{old}" in done.stderr
    assert "1 of them" in done.stderr
    assert [verb for verb, path, _ in requests.changing() if "/agent-" in path] == ["create"]
