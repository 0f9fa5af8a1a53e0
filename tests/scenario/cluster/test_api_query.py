"""The script that asks a host's own API server whether it is ready."""

import pytest

from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.queries import API
from tests.fakes.shellhost import ShellHost
from tests.fakes.static_pods import static_pod


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path, "kubectl", "sleep")
    manifest = static_pod("kube-apiserver", "--advertise-address=127.0.0.1")
    made.write("/etc/kubernetes/manifests/kube-apiserver.yaml", manifest)
    made.write("/etc/kubernetes/admin.conf")
    made.program("systemctl", "exit 1")
    return made


@pytest.mark.parametrize("newline", ["\n", "\\n"])
def test_failing_readyz_checks_are_named(host, newline):
    checks = ["[+]ping ok", "[-]etcd failed: reason withheld", "[-]etcd-readiness failed: reason withheld"]
    body = newline.join([*checks, "readyz check failed"])
    host.write("/error", f'an error on the server ("{body}") has prevented the request from succeeding\n')
    host.program("kubectl", "cat /error >&2; exit 1")

    problem, _ = parse_api(host.run(API.script, "0").stdout)

    assert problem == "not ready (failing: etcd, etcd-readiness)"


@pytest.mark.parametrize(("duration_s", "rounds"), [("0", 1), ("5", 3)])
def test_one_stalled_request_does_not_prove_that_the_api_server_is_stable(host, duration_s, rounds):
    host.program("date", "echo $((9 * $(grep -c /readyz /calls)))")  # each round takes 9 s

    host.do(API.script, duration_s)

    assert sum("/readyz" in call for call in host.calls("kubectl")) == rounds
