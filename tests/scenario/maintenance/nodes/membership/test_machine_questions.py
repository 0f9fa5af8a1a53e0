"""What a new machine reports about itself."""

import pytest

from orchestrator.kube.versions import parse
from orchestrator.maintenance.nodes.membership.add.facts import (
    KUBELET_FLAGS,
    MACHINE,
    NodeRequirements,
    parse_flags,
    parse_machine,
)
from orchestrator.maintenance.nodes.membership.add.steps import read_machine
from tests.fakes.shellhost import ShellHost

#: Vagrant's first network is the same on all machines: only the second one leads to the others.
ROUTES = """
case "$*" in
  "-o address show") echo "1: a inet 10.0.2.15/24"; echo "2: b inet 192.168.56.12/24" ;;
  "-o -4 address show dev a "*) echo "1: a inet 10.0.2.15/24 scope global a" ;;
  *default) cat /default ;;
  *" 192.168.56.10") echo "192.168.56.10 dev b src 192.168.56.12 uid 0" ;;
  *" fd00::10") cat /route6 ;;
  *) echo "10.0.2.2 dev a src 10.0.2.15 uid 0" ;;
esac
"""


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path / "host")
    made.program("hostname", "echo node-4")
    made.program("uname", "case $1 in -n) echo node-4 ;; *) echo x86_64 ;; esac")
    made.program("ip", ROUTES)
    made.program("getent", 'case "$*" in *files*) cat /hosts ;; *dns*) ;; *) echo "$2 STREAM" ;; esac')
    made.write("/default", "default via 10.0.2.2 dev a proto dhcp\n")
    made.write("/hosts", "127.0.1.1 STREAM node-4\n")
    return made


def flags(host, server, resolver="", dual_stack=()):
    return parse_flags(host.do(KUBELET_FLAGS.script, server, resolver, *dual_stack))


def test_kubelet_gets_node_ip_if_the_default_route_does_not_lead_to_the_cluster(host):
    assert flags(host, "192.168.56.10") == {"node-ip": "192.168.56.12"}
    assert flags(host, "10.0.2.2") == {}


def test_kubelet_gets_node_ip_without_a_default_route(host):
    host.write("/default", "")

    assert flags(host, "10.0.2.2") == {"node-ip": "10.0.2.15"}


def test_address_of_the_hostname_is_kept(host):
    host.write("/hosts", "10.0.2.15 STREAM node-4\n")

    assert flags(host, "192.168.56.10") == {}


@pytest.mark.parametrize(
    ("other_node", "source", "node_ip"),
    [
        (("192.168.56.10", "fd00::10"), "fd00::12", "192.168.56.12,fd00::12"),
        (("fd00::10", "192.168.56.10"), "fd00::12", "fd00::12,192.168.56.12"),
        (("192.168.56.10", "fd00::10"), "fe80::12", "192.168.56.12"),
        (("192.168.56.10", "fd00::10"), "", "192.168.56.12"),
    ],
)
def test_kubelet_gets_both_ip_families_in_the_order_of_the_other_nodes(host, other_node, source, node_ip):
    host.write("/route6", f"fd00::10 from :: dev b src {source} metric 256\n" if source else "")

    assert flags(host, "192.168.56.10", dual_stack=other_node) == {"node-ip": node_ip}


def test_address_of_the_hostname_also_stays_in_a_dual_stack_cluster(host):
    host.write("/hosts", "10.0.2.15 STREAM node-4\n")
    host.write("/route6", "fd00::10 from :: dev b src fd00::12 metric 256\n")

    assert flags(host, "192.168.56.10", dual_stack=("192.168.56.10", "fd00::10")) == {"node-ip": "10.0.2.15,fd00::12"}


def test_kubelet_uses_the_hosts_resolv_conf_if_the_clusters_file_is_missing(host):
    host.write("/resolved.conf")

    assert flags(host, "10.0.2.2", "/resolved.conf") == {}
    assert flags(host, "10.0.2.2", "/run/nowhere.conf") == {"resolv-conf": "/etc/resolv.conf"}


def test_one_query_finds_all_obstacles(host):
    host.program("systemctl", 'case "$*" in *--wait) ;; *) echo starting ;; esac')
    host.program("containerd", "echo containerd github.com/containerd/containerd 1.4.13~ds1 1")
    host.program(
        "apt-cache", 'case "$1" in policy) echo "  Candidate: 1.6.20" ;; *) echo "kubeadm | 1.36.3-1.1 | x" ;; esac'
    )
    host.write("/etc/hostname", "# by hand\nDebian\n")
    host.write("/sys/class/net/cni0/address")
    host.program("stat", "echo cgroup2fs")

    found = parse_machine("h", host.do(MACHINE.script, "add-1"))

    assert (found.booting, found.name, found.next_name, found.has_cni_bridge) == (True, "node-4", "debian", True)
    assert (found.containerd, found.offered_containerd, found.offered_kubeadm_versions) == (
        "1.4.13~ds1",
        "1.6.20",
        ("1.36.3-1.1",),
    )
    assert found.cgroup == "v2"


@pytest.mark.parametrize(
    ("port", "control_plane", "accept", "in_use"),
    [(8443, True, (), True), (6443, True, (), True), (8443, False, (), False), (8443, True, ("Port-8443",), False)],
)
def test_control_plane_node_needs_its_api_port_free(tmp_path, port, control_plane, accept, in_use):
    host = ShellHost(tmp_path)
    host.write("/proc/net/tcp", f"0: 00000000:{port:04X} 00000000:0000 0A 0\n")
    needs = NodeRequirements(parse("1.36.3"), control_plane, accept, api_port=port)

    machine = read_machine(host, "h", "add-1", needs)

    assert machine.occupied == ((f"a process that listens on port {port}",) if in_use else ())
