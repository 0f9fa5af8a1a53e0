"""What the reset script removes: everything of this cluster, and nothing else."""

import base64

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.node_membership.remove.steps import LEFTOVERS, RESET, cri_socket
from tests.fakes.shellhost import ShellHost

RULES = r"""*nat
:PREROUTING ACCEPT [0:0]
:KUBE-SERVICES - [0:0]
:CNI-HOSTPORT-DNAT - [0:0]
-A PREROUTING -j KUBE-SERVICES
-A PREROUTING -p tcp --dport 80 -j REDIRECT --to-ports 8080
-A PREROUTING -m comment --comment "DOMAIN\\\\ann" -j ACCEPT
COMMIT
"""


class Host(ShellHost):
    def __init__(self, root):
        super().__init__(root)
        self.program("kubeadm", 'echo "$@" > /kubeadm; exit "$(cat /rc)"')
        self.program("getent", "printf 'root:x:0:0::/root:/bin/sh\\nann:x:1:1::/home/ann:/bin/sh\\n'")
        self.program("iptables-save", "cat /rules")
        self.program("iptables-restore", "cat > /restored")
        self.program("ip6tables-save", "exit 1")  # no IPv6 here
        self.program("ip", 'echo "$@" >> /ip')
        self.program("nft", 'echo "$@" >> /nft; exit 1')  # no such table
        self.write("rc", "0")
        self.write("rules", RULES)
        self.write("etc/kubernetes/pki/ca.crt", "this cluster")
        self.write("etc/cni/net.d/10-net.conflist", "{}")

    def kubeconfig(self, home, *authorities):
        data = [base64.b64encode(text.encode()).decode() for text in authorities]
        self.write(f"{home}/.kube/config", "".join(f"    certificate-authority-data: {each}\n" for each in data))

    def reset(self):
        return self.run(RESET)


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

    host.program("systemctl")

    host.run(RESET, cri_socket(sections(host.ask("cp-1", LEFTOVERS))))

    assert (host.root / "kubeadm").read_text() == "reset --force --cleanup-tmp-dir --cri-socket=unix:///run/x.sock\n"


def test_script_exits_with_kubeadms_exit_code(host):
    host.write("rc", "3")

    assert host.reset().returncode == 3
    assert (host.root / "etc/cni/net.d/10-net.conflist").exists()
