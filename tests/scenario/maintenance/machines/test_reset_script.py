"""What the reset script removes, in a temporary root: everything of this cluster, and nothing else."""

import base64
import os
import subprocess

import pytest

from orchestrator.maintenance.machines.remove.steps import RESET

PLACES = ("/etc/kubernetes", "/etc/cni", "/var/lib/kubelet", "/var/lib/cni", "/sys/class/net")
RULES = r"""*nat
:PREROUTING ACCEPT [0:0]
:KUBE-SERVICES - [0:0]
:CNI-HOSTPORT-DNAT - [0:0]
-A PREROUTING -j KUBE-SERVICES
-A PREROUTING -p tcp --dport 80 -j REDIRECT --to-ports 8080
-A PREROUTING -m comment --comment "DOMAIN\\\\ann" -j ACCEPT
COMMIT
"""


class Host:
    """The directory, with fake binaries that record their arguments."""

    def __init__(self, root):
        self.root = root
        self.program("kubeadm", 'echo "$@" > ROOT/kubeadm; exit "$(cat ROOT/rc)"')
        self.program("getent", "printf 'root:x:0:0::ROOT/root:/bin/sh\\nann:x:1:1::ROOT/home/ann:/bin/sh\\n'")
        self.program("iptables-save", "cat ROOT/rules")
        self.program("iptables-restore", "cat > ROOT/restored")
        self.program("ip6tables-save", "exit 1")  # no IPv6 here
        self.program("ip", 'echo "$@" >> ROOT/ip')
        self.program("nft", 'echo "$@" >> ROOT/nft; exit 1')  # no such table
        self.write("rc", "0")
        self.write("rules", RULES)
        self.write("etc/kubernetes/pki/ca.crt", "this cluster")
        self.write("etc/cni/net.d/10-net.conflist", "{}")

    def program(self, name, text):
        self.write(f"bin/{name}", f"#!/bin/sh\n{text.replace('ROOT', str(self.root))}\n")
        (self.root / "bin" / name).chmod(0o755)

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def kubeconfig(self, home, *authorities):
        data = [base64.b64encode(text.encode()).decode() for text in authorities]
        self.write(f"{home}/.kube/config", "".join(f"    certificate-authority-data: {each}\n" for each in data))

    def reset(self):
        script = RESET
        for place in PLACES:
            script = script.replace(place, f"{self.root}{place}")
        environ = {**os.environ, "PATH": f"{self.root}/bin:{os.environ['PATH']}"}
        return subprocess.run(["sh", "-c", script], env=environ, capture_output=True, timeout=300, check=False)


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_kube_proxy_rules_and_cni_configuration_are_removed_and_other_rules_stay(host):
    done = host.reset()

    assert done.returncode == 0, done.stderr
    kept = [line for line in RULES.splitlines() if "KUBE-" not in line and "CNI-" not in line]
    assert (host.root / "restored").read_text().splitlines() == kept
    assert list((host.root / "etc/cni/net.d").iterdir()) == []
    assert (host.root / "nft").read_text().splitlines() == ["delete table ip kube-proxy", "delete table ip6 kube-proxy"]


def test_pod_bridge_is_removed_and_host_bridges_stay(host):
    for name in ("cni0", "br0"):
        host.write(f"sys/class/net/{name}/address", "")
    host.write("var/lib/cni/networks/cbr0/10.244.1.2", "")

    host.reset()

    assert (host.root / "ip").read_text() == "link delete cni0\n"
    assert not (host.root / "var/lib/cni").exists()


def test_kubeconfig_is_removed_only_if_it_has_no_other_cluster(host):
    host.kubeconfig("root", "this cluster")
    host.kubeconfig("home/ann", "this cluster", "another one")

    host.reset()

    assert not (host.root / "root/.kube/config").exists()
    assert (host.root / "home/ann/.kube/config").exists()


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("kubeadm-flags.env", 'KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=unix:///run/x.sock --v=2"\n'),
        ("instance-config.yaml", 'containerRuntimeEndpoint: "unix:///run/x.sock"\n'),
    ],
)
def test_kubeadm_gets_the_kubelets_cri_socket(host, file, text):
    host.write(f"var/lib/kubelet/{file}", text)

    host.reset()

    assert (host.root / "kubeadm").read_text() == "reset --force --cleanup-tmp-dir --cri-socket=unix:///run/x.sock\n"


def test_script_exits_with_kubeadms_exit_code(host):
    host.write("rc", "3")

    assert host.reset().returncode == 3
    assert (host.root / "etc/cni/net.d/10-net.conflist").exists()
