"""`certificates` and `certificates renew` on the shared cluster. The old certificates stay valid."""

import shutil

import pytest

from lab import ssh
from tests.lab.certifying import by_file, status_for, with_own_kubeconfig

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]

ADMIN, SERVER = "/etc/kubernetes/admin.conf", "/etc/kubernetes/pki/apiserver.crt"
NAMES = f"openssl x509 -noout -subject -ext subjectAltName,extendedKeyUsage -in {SERVER}"


def test_all_kubeadm_certificates_are_renewed_and_in_use_afterwards(real, orchestrator):
    command = with_own_kubeconfig(orchestrator)
    (command.home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(real.cluster), command.home / ".ssh" / "config")
    [plane] = [node.name for node in real.cluster.nodes() if node.role == "control-plane"]
    before, names = by_file(command), real.ssh(plane, NAMES)

    command("certificates", "renew", "--yes", "--ssh", timeout_s=600)

    after = by_file(command)
    renewed = {place for place, each in after.items() if each["ends"] > before[place]["ends"]}
    issued = {(node, path) for (node, path), each in before.items() if not each["authority"] and "/var/" not in path}
    assert renewed == issued >= {(plane, ADMIN), (plane, SERVER)}
    assert len({node for node, path in before if path.endswith("kubelet-client-current.pem")}) == 3
    assert real.ssh(plane, NAMES) == names
    assert real.ssh(plane, "ls -d /var/lib/orchestrator/certificates-* 2> /dev/null; true") == ""
    assert status_for(command.kubeconfig) == 200
    assert after[plane, ADMIN]["ends"] in real.ssh(plane, "kubeadm certs check-expiration -o json")
