"""What the reset script removes: everything of this cluster, and nothing else."""

import base64

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.nodes.membership.remove.steps import LEFTOVERS, RESET, cri_socket
from tests.fakes.shellhost import ShellHost

RULES = r"""*nat
:PREROUTING ACCEPT [0:0]
:KUBE-SERVICES - [0:0]
:CNI-HOSTPORT-DNAT - [0:0]
-A PREROUTING -j KUBE-SERVICES
-A PREROUTING -p tcp --dport 80 -j REDIRECT --to-ports 8080
-A PREROUTING -m comment --comment "DOMAIN\\\\ann" -j ACCEPT
-A PREROUTING -m addrtype --dst-type LOCAL -j CNI-HOSTPORT-DNAT
-A KUBE-SERVICES -j RETURN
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

    def listed(self, name):
        """Return the paths in these sections of the answer to `LEFTOVERS`."""
        self.program("systemctl")
        return [" ".join(each.fields) for each in sections(self.ask("cp-1", LEFTOVERS)).get(name, ())]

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


@pytest.mark.parametrize("others", ["", "- {name: other, cluster: {server: 'https://other.example.org'}}\n"])
def test_kubeconfigs_of_users_stay_and_are_listed(host, others):
    """Even one for this cluster alone may be in a home directory that other hosts share."""
    ca = base64.b64encode(b"this cluster").decode()
    text = f"clusters:\n- {{name: this, cluster: {{certificate-authority-data: {ca}}}}}\n{others}"
    file = host.write("home/ann/.kube/config", text)

    assert host.reset().returncode == 0
    assert file.read_text() == text
    assert host.listed("user-kubeconfig") == ["/home/ann/.kube/config"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("87-podman-bridge.conflist", "{}"),
        ("office.conflist", '{"plugins": [{"type": "macvlan"}]}'),
        ("1st.conflist", '{"plugins": [{"bridge": "cni-podman1"}]}'),
        ("default/nerdctl-web.conflist", '{"nerdctlID": "17f2"}'),
    ],
)
def test_networks_of_other_container_engines_stay_with_their_addresses_and_rules(host, name, text):
    network = host.write(f"etc/cni/net.d/{name}", text)
    address = host.write("var/lib/cni/networks/podman/10.88.0.2")
    host.write("etc/cni/net.d/calico-kubeconfig")

    assert host.reset().returncode == 0

    assert [path for path in host.path("etc/cni/net.d").rglob("*") if path.is_file()] == [network]
    assert address.exists()
    assert host.read("restored").splitlines() == [line for line in RULES.splitlines() if "KUBE-" not in line]
    assert host.listed("other-network") == [f"/etc/cni/net.d/{name.partition('/')[0]}"]
    assert [path for path in host.listed("left") if "cni" in path] == []


def test_bridge_of_another_container_engine_stays(host):
    host.write("sys/class/net/cni0/address")
    host.write("etc/cni/net.d/87-podman-bridge.conflist", '{"plugins": [{"bridge": "cni0"}]}')

    host.reset()

    assert host.calls("ip") == []


def test_rules_that_only_mention_kubernetes_stay(host):
    rules = '*filter\n:ALLOW-KUBE-API - [0:0]\n-A INPUT -m comment --comment "CNI-VXLAN" -j ALLOW-KUBE-API\nCOMMIT\n'
    host.write("rules", rules)

    host.reset()

    assert host.read("restored") == rules


def test_only_virtual_servers_of_kube_proxy_are_removed(host):
    host.write("sys/class/net/kube-ipvs0/address")
    host.write("addresses", "5: kube-ipvs0  inet 10.96.0.1/32 scope global\n5: kube-ipvs0  inet6 fd00::a/128 scope\n")
    host.write(
        "servers",
        "-A -t 10.96.0.1:443 -s rr\n-a -t 10.96.0.1:443 -r 10.0.0.1:6443 -m\n"
        "-A -u [fd00::a]:53 -s rr\n-A -t 10.96.0.10:80 -s wlc\n-A -f 1 -s rr\n",
    )
    host.program("ip", "cat /addresses")
    host.program("ipvsadm", '[ "$1" != --save ] || cat /servers')

    assert host.reset().returncode == 0

    assert host.calls("ipvsadm")[1:] == ["ipvsadm -D -t 10.96.0.1:443", "ipvsadm -D -u [fd00::a]:53"]
    assert "ip link delete kube-ipvs0" in host.calls()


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
