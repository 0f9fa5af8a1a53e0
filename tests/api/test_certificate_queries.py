"""The scripts with which `replace-ca` reads the cluster, with a real kubectl and a real API server."""

import base64
import json
import os
import subprocess
from types import SimpleNamespace

import pytest

from lab.api import objects
from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.certificates import queries
from orchestrator.commands.certificates.copies import find_copies
from orchestrator.commands.certificates.facts import parse_certificates
from orchestrator.commands.certificates.host_api import HostSession, read_through
from orchestrator.engine.clock import SystemClock
from orchestrator.errors import ApiError
from orchestrator.maintenance.drain.forecast.replacements import RiskKind
from orchestrator.maintenance.drain.forecast.survey import survey_replacements
from orchestrator.shell import command_line
from tests.fakes.pki import Pair, kubeconfig_text

pytestmark = pytest.mark.api

NAMESPACE = "/api/v1/namespaces/default"


class ControlPlaneHost:
    """Runs queries on this machine, where `kubectl` asks the test's API server."""

    def __init__(self, plane, directory):
        kubectl = directory / "kubectl"
        kubectl.write_text(f'#!/bin/sh\nshift 2\nexec {plane.kubectl} --kubeconfig={plane.kubeconfig} "$@"\n')
        (directory / "systemctl").write_text("#!/bin/sh\n")
        for program in directory.iterdir():
            program.chmod(0o755)
        self._environ = {"PATH": f"{directory}:{os.environ['PATH']}", "HOME": str(directory)}

    def ask(self, node, query, *words, stdin=None):
        argv, body = command_line(query.script, words), stdin.read_text() if stdin else ""
        return subprocess.run(argv, env=self._environ, input=body, capture_output=True, text=True, check=True).stdout


@pytest.fixture
def host(plane, tmp_path):
    return ControlPlaneHost(plane, tmp_path)


def secret(name, **values):
    data = {key: base64.b64encode(value).decode() for key, value in values.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "default"}, "data": data}


def test_copies_are_found_in_pem_kubeconfigs_and_json_and_no_key_is_printed(load, host):
    ca = Pair("kubernetes")
    client = Pair("ci", ca)
    with_key = SimpleNamespace(pem=client.pem + client.key, key=client.key)
    settings = {"settings": json.dumps({"ca": ca.pem.decode().replace("\n", "\r\n")})}
    load.create(
        secret("pem", both=client.pem + client.key + ca.pem, binary=bytes(range(256))),
        secret("kubeconfig", config=kubeconfig_text(Pair("other").pem, with_key)),
        secret("foreign", crt=Pair("shop", Pair("company")).pem, text=b"object default/Secret/fake\n"),
        secret("empty"),
        secret("json") | {"kind": "ConfigMap", "data": settings},
    )

    answer = host.ask("cp-1", queries.COPIES)

    copies = find_copies(sections(answer), parse_certificates(ca.pem.decode())[0], None)
    assert copies == ["default/ConfigMap/json", "default/Secret/kubeconfig", "default/Secret/pem"]
    assert "unread" not in sections(answer)
    assert client.key.decode().splitlines()[1] not in answer


@pytest.mark.lab_full
def test_a_pod_that_admission_would_refuse_is_found_through_the_host(world, host):
    world.deploy("legacy", 1)
    api = read_through(SimpleNamespace(reader=host, clock=SystemClock(), sink=None), "cp-1")
    pods = [pod for pod in api.pods() if pod.namespace == objects.NAMESPACE]
    admitted = survey_replacements(api, pods, 0, rollout=True)

    world.client.patch(NAMESPACE, {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
    try:
        world.until("the refusal", lambda: survey_replacements(api, pods, 0, rollout=True).risks)
        [risk] = survey_replacements(api, pods, 0, rollout=True).risks
    finally:
        world.client.patch(NAMESPACE, {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": None}}})

    assert (admitted.risks, risk.kind, len(world.pods())) == ((), RiskKind.NOT_ADMITTED, 1)
    assert "PodSecurity" in risk.why


def test_failures_keep_their_status_and_nothing_but_a_dry_run_is_posted(host):
    session, nameless = HostSession(host, "cp-1"), {"apiVersion": "v1", "kind": "Pod"}

    missing = session.send("GET", f"{NAMESPACE}/configmaps/kubeadm-config")
    invalid = session.send("POST", f"{NAMESPACE}/pods", query={"dryRun": "All"}, body=nameless)

    assert (missing.status, invalid.status) == (404, 422)
    with pytest.raises(ApiError, match="not a dry run"):
        session.send("POST", f"{NAMESPACE}/secrets", body=secret("never"))
