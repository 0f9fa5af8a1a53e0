"""Which hosts can become nodes."""

import re
from dataclasses import replace

import pytest

from orchestrator.errors import FactUnreadable
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.kube.versions import parse
from orchestrator.maintenance.nodes.membership.add.facts import (
    ClusterToJoin,
    NodeRequirements,
    dual_stack_addresses,
    machine_findings,
    parse_cluster,
    parse_endpoint,
    parse_flags,
    parse_machine,
)
from tests.fakes.certificates import Certificates
from tests.fakes.joining import kubeconfig_of

BARE = {
    "name": "Node-4", "system": "Debian GNU/Linux 12 (bookworm)", "family": "apt", "init": "systemd", "cpus": "2",
    "memory": "4000000", "free": "9000000000", "authority": "", "others": "", "boot": "running", "next_name": "Node-4",
    "cgroup": "cgroup2fs", "containerd": "", "offered": "1.7.24-1", "kubeadm": "",
}  # fmt: skip

CLUSTER = ClusterToJoin(
    "api.example:6443", "OURS", token_exists=False, node_exists=False, containerd_package="containerd.io"
)
V1 = {"cgroup": "tmpfs"}


def answer(*heads, **changes):
    asked = {**BARE, **changes}
    sections = [f"@@{name}\n" + "".join(f" {line}\n" for line in text.splitlines()) for name, text in asked.items()]
    return "".join((*sections, *(f"@@{head}\n" for head in heads), "@@end\n"))


def problem(*heads, control_plane=False, version="v1.36.3", accept=(), cluster=CLUSTER, files=False, **changes):
    machine = parse_machine("h", answer(*heads, **changes))
    found = machine_findings(
        machine, {"node-1", "node-2"}, cluster, NodeRequirements(parse(version), control_plane, accept, files)
    )
    return "\n".join(finding.text for finding in found)


def test_a_bare_host_can_become_a_worker_or_a_control_plane():
    assert problem() == problem(control_plane=True) == ""


def test_its_hostname_becomes_the_name_of_the_node_in_lower_case():
    assert parse_machine("h", answer()).name == "node-4"


@pytest.mark.parametrize(
    ("changes", "heads", "why"),
    [
        ({"authority": "THEIRS"}, ["occupied /etc/kubernetes/kubelet.conf"], "another cluster"),
        ({"authority": "OURS", "name": "node-1"}, ["occupied x"], "node node-1"),
        ({"authority": "OURS"}, ["occupied /etc/kubernetes/x.conf"], "/etc/kubernetes/x.conf"),
        ({"others": "node-add-1"}, [], "earlier run"),
        ({}, ["occupied /var/lib/etcd/member"], "/var/lib/etcd/member"),
        ({"name": "node-2"}, [], "another node"),
        ({"next_name": "debian"}, [], "debian"),
        ({}, ["bridge"], "cni0"),
        ({"containerd": "1.4.13~ds1"}, [], "containerd 1.4.13~ds1"),
        ({"containerd": "v1.5.9"}, [], "containerd v1.5.9"),
        ({"name": "my_host", "next_name": ""}, [], '"my_host"'),
        ({"system": "openSUSE Leap 16", "family": ""}, [], "openSUSE Leap 16"),
        ({"system": "", "family": ""}, [], "unknown"),
        ({"init": "runit"}, [], "systemd"),
        ({"free": "1000000000"}, [], "1.0 GB"),
    ],
)  # fmt: skip
def test_a_host_is_refused_with_the_reason(changes, heads, why):
    assert why in problem(*heads, **changes)


def test_all_unmet_requirements_are_listed_unless_the_host_is_in_use():
    lacking = {"cpus": "1", "init": "runit", "next_name": "debian"}

    assert len(problem(control_plane=True, **lacking).splitlines()) == 3
    assert problem("occupied x", "bridge", control_plane=True, **lacking) == "it is in use: found x"


@pytest.mark.parametrize(("changes", "why"), [({"cpus": "1"}, "1 CPU"), ({"memory": "1000000"}, "1.0 GB of memory")])
def test_a_control_plane_needs_more_than_a_worker(changes, why):
    assert why in problem(control_plane=True, **changes)
    assert problem(**changes) == ""


@pytest.mark.parametrize("name", ["", "localhost", "localhost.localdomain"])
def test_hostname_from_the_network_needs_no_hostname_file(name):
    assert problem(next_name=name) == ""


def test_host_belongs_to_the_cluster_if_their_ca_bundles_share_a_ca(tmp_path):
    old, new, foreign = (Certificates(tmp_path).ca_file.read_text() for _ in range(3))
    rotating = replace(CLUSTER, ca_pem=old + new)

    for bundle in (old, new + old, f"# our CA\n{new}"):
        assert "already the node" in problem(authority=bundle, name="node-1", cluster=rotating)
    assert "another cluster" in problem(authority=foreign, name="node-1", cluster=rotating)


def test_old_containerd_on_offer_matters_only_if_the_cluster_has_no_other_source():
    assert problem(offered="1.4.13~ds1") == ""
    assert "containerd 1.4.13~ds1" in problem(offered="1.4.13~ds1", cluster=replace(CLUSTER, containerd_package=""))


def test_cgroup_v1_needs_kubelet_support_and_an_accept():
    allowed = replace(CLUSTER, allows_cgroup_v1=True)

    assert problem(version="v1.34.3", **V1) == ""
    assert "1.35" in problem(**V1, accept=("SystemVerification",))
    assert "kubeadm" in problem(**V1, cluster=allowed)
    assert problem(**V1, cluster=allowed, accept=("systemverification",)) == ""


def refusal(*, cluster=CLUSTER, **changes):
    [finding] = machine_findings(
        parse_machine("h", answer(**changes)), (), cluster, NodeRequirements(parse("v1.36.3"), control_plane=False)
    )
    return finding


def test_rhel_8_gets_the_command_that_enables_cgroup_v2():
    assert "grubby --update-kernel=ALL --args=systemd.unified_cgroup_hierarchy=1" in refusal(family="dnf", **V1).remedy


def test_a_system_without_apt_and_dnf_needs_files_and_a_runtime_of_its_own():
    assert "containerd" in problem(family="", files=True)
    assert problem(family="", files=True, containerd="v2.1.4") == ""


#: Lines of `firewall-cmd --list-all` on a new host.
ZONE = "public (active)\n  target: default\n  services: dhcpv6-client ssh\n  ports: \n  rich rules: "


@pytest.mark.parametrize(
    ("old", "new", "worker", "control_plane"),
    [
        ("", "", "10250/tcp", "6443/tcp, 10250/tcp, 2379/tcp, 2380/tcp"),
        ("ports:", "ports: 10250/udp 2379-2380/tcp", "10250/tcp", "6443/tcp, 10250/tcp"),
        ("ports:", "ports: 10248-10260/tcp", "", "6443/tcp, 2379/tcp, 2380/tcp"),
        ("ssh", "ssh etcd-client etcd-server", "10250/tcp", "6443/tcp, 10250/tcp"),
        ("ssh", "ssh kube-worker", "", ""),
        ("default", "ACCEPT", "", ""),
        ("rules:", 'rules:\n\trule family="ipv4" source address="10.0.0.0/8" accept', "", ""),
    ],
)
def test_firewalld_has_to_let_the_cluster_in(old, new, worker, control_plane):
    zones, cluster = ZONE.replace(old, new), replace(CLUSTER, runs_firewalld=True)

    found = [problem(firewalld=zones, cluster=cluster, control_plane=role) for role in (False, True)]

    assert [", ".join(re.findall(r"\d+/tcp", text)) for text in found] == [worker, control_plane]


@pytest.mark.parametrize(
    ("service", "blocked"), [("etcd-client", ["2380/tcp"]), ("etcd-server", ["2379/tcp"]), ("etcd-custom", [])]
)
def test_builtin_etcd_service_opens_only_its_own_port(service, blocked):
    zones = ZONE.replace("ssh", service).replace("ports:", "ports: 6443/tcp 10250/tcp")

    assert re.findall(r"\d+/tcp", problem(firewalld=zones, control_plane=True)) == blocked


def test_firewalld_hint_follows_the_control_planes_setting():
    assert "systemctl disable --now firewalld" in refusal(firewalld=ZONE).remedy
    assert "--add-port=10250/tcp" in refusal(firewalld=ZONE, cluster=replace(CLUSTER, runs_firewalld=True)).remedy


def test_truncated_output_is_an_error():
    with pytest.raises(FactUnreadable):
        parse_machine("h", "@@name\n n\n")
    with pytest.raises(FactUnreadable, match="cp-1"):
        parse_cluster("cp-1", "")


def test_cluster_endpoint_and_settings_are_parsed():
    settings = "@@kubelets\n resolvConf: /run/x.conf\n failCgroupV1: false\n@@runtime\n containerd\n"
    settings += '@@own-kubelet\n {"cgroupDriver": "cgroupfs", "failSwapOn": false}\n'
    endpoint = kubeconfig_of("https://api.example:6443")
    known = parse_cluster("cp-1", f"{settings}@@endpoint\n {endpoint}\n@@authority\n PEM\n@@token\n secret/x\n@@end\n")

    assert (known.endpoint, known.ca_pem, known.token_exists, known.node_exists) == (
        "api.example:6443",
        "PEM",
        True,
        False,
    )
    assert (known.containerd_package, known.allows_cgroup_v1, known.resolver) == ("containerd", True, "/run/x.conf")
    assert (known.cgroupfs, known.allows_swap) == (True, True)


def test_api_server_reachability_is_parsed():
    assert parse_endpoint("@@reached\n@@address\n 10.0.0.4\n") == (True, "10.0.0.4")
    assert parse_endpoint("@@address\n 10.0.0.4\n") == (False, "10.0.0.4")


def test_kubelet_flags_are_parsed():
    assert parse_flags("@@flag node-ip 10.0.0.4\n@@end\n") == {"node-ip": "10.0.0.4"}
    assert parse_flags("@@end\n") == {}


def test_a_host_of_another_cluster_is_refused():
    assert "another cluster" in problem(authority="THEIRS")


def test_a_host_that_still_boots_may_change_its_name():
    assert "booting" in problem(boot="starting")


@pytest.mark.parametrize(
    ("server", "local_proxy"),
    [("https://localhost:6443", "localhost:6443"), ("https://[::1]:6443/", "[::1]:6443"), ("https://api:6443", "")],
)
def test_kube_proxys_server_counts_only_on_loopback(server, local_proxy):
    assert parse_cluster("cp", f"@@proxy\n {kubeconfig_of(server)}\n@@end\n").local_proxy == local_proxy


@pytest.mark.parametrize(
    ("addresses", "found"),
    [(("fd00::1", "10.0.0.1", "10.0.1.1"), ("fd00::1", "10.0.0.1")), (("10.0.0.1", "10.0.1.1"), ())],
)
def test_node_is_dual_stack_only_with_both_ip_families(addresses, found):
    node = replace(Node.at("cp", ""), addresses=tuple(NodeAddress("InternalIP", each) for each in addresses))

    assert dual_stack_addresses(node) == found
