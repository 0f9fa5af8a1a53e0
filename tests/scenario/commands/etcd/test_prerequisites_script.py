"""What a host reports to the preflight: the real script, on a host in a temporary directory."""

import base64
import time

from orchestrator.commands.etcd.preflight.facts import PREREQUISITES, api_check_obstacles
from tests.fakes.certificates import Certificates
from tests.fakes.rootedhost import RootedHost


def test_expired_certificates_are_found_and_no_key_leaves_the_host(tmp_path):
    host = RootedHost(tmp_path / "host")
    combined = "".join(file.read_text() for file in Certificates(tmp_path).issue("old", valid_s=-60))
    serving = host.write("/srv/apiserver.pem", combined)
    flags = f"    - --advertise-address=198.18.0.11\n    - --tls-cert-file={serving}\n"
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", flags)
    host.write("/etc/kubernetes/admin.conf", f"client-certificate-data: {base64.b64encode(combined.encode()).decode()}")

    answer = host.run(PREREQUISITES.script, "sh", "kubectl").stdout.decode()

    (obstacle,) = api_check_obstacles("cp-1", answer, "connection refused", now=time.time())
    assert all(name in obstacle.text for name in ("admin.conf", "apiserver.pem"))
    assert [line for line in answer.splitlines() if line.startswith("@@missing")] == ["@@missing kubectl"]
    assert "PRIVATE KEY" not in answer
