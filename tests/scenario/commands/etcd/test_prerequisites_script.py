"""What a host reports to the preflight: the real script."""

import base64
import time

from orchestrator.commands.etcd.preflight.facts import PREREQUISITES, api_check_obstacles
from tests.fakes.certificates import Certificates
from tests.fakes.shellhost import ShellHost
from tests.fakes.static_pods import static_pod


def test_expired_certificates_are_found_and_no_key_leaves_the_host(tmp_path):
    host = ShellHost(tmp_path / "host")
    combined = "".join(file.read_text() for file in Certificates(tmp_path).issue("old", valid_s=-60))
    host.write("/srv/apiserver.pem", combined)
    manifest = static_pod("kube-apiserver", "--advertise-address=198.18.0.11", "--tls-cert-file=/srv/apiserver.pem")
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", manifest)
    host.write("/etc/kubernetes/admin.conf", f"client-certificate-data: {base64.b64encode(combined.encode()).decode()}")

    answer = host.do(PREREQUISITES.script, "sh", "kubectl")

    (obstacle,) = api_check_obstacles("cp-1", answer, "connection refused", now=time.time())
    assert all(name in obstacle.text for name in ("admin.conf", "apiserver.pem"))
    assert [line for line in answer.splitlines() if line.startswith("@@missing")] == ["@@missing kubectl"]
    assert "PRIVATE KEY" not in answer
