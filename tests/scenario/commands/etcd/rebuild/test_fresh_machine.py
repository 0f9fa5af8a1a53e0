"""How a machine that is in use is detected, before a control plane node is rebuilt on it."""

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost

OCCUPIED = scripts.using("maintenance/kubeadm/components/occupied.sh", "set -eu; occupied /var/lib/etcd")
HEAD = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"


@pytest.mark.parametrize(
    ("table", "line", "said"),
    [
        ("tcp", "   0: 0100007F:094B 00000000:0000 0A 00000000:00000000", "a process that listens on port 2379\n"),
        (
            "tcp6", "   0: 00000000000000000000000000000000:192B 00000000000000000000000000000000:0000 0A 00000000:0",
            "a process that listens on port 6443\n",
        ),
        ("tcp", "   0: 0100007F:C350 0100007F:094B 01 00000000:00000000", ""),  # a client of an etcd elsewhere
    ],
)  # fmt: skip
def test_listening_control_plane_port_marks_the_machine_as_in_use(tmp_path, table, line, said):
    host = ShellHost(tmp_path)
    host.write(f"/proc/net/{table}", f"{HEAD}{line}\n")

    assert host.do(OCCUPIED) == said


@pytest.mark.parametrize(
    "file",
    [
        "/etc/kubernetes/manifests/etcd.yaml",
        "/etc/kubernetes/kubelet.conf",
        "/etc/kubernetes/pki/ca.key",
        "/var/lib/kubelet/pki/kubelet-client-current.pem",
    ],
)
def test_file_of_a_node_marks_the_machine_as_in_use(tmp_path, file):
    host = ShellHost(tmp_path)
    host.write(file)

    assert host.do(OCCUPIED) == f"{file}\n"
